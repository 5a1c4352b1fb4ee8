//! The servers with which this one is *linked*: each process has reached the other. A wrong line on one side makes no such link.

use std::collections::BTreeMap;

use ostler_types::{NodeId, ServerId};

use super::introduction::{Introduction, QuorumAddress};

#[derive(Debug, Default)]
pub(super) struct Links {
    outbound: BTreeMap<ServerId, Outbound>,
    /// The last process of each server that has had an inbound link.
    inbound: BTreeMap<ServerId, Introduction>,
    /// The last node that has answered for each id, empty or not, with its address unless it has offered the connection.
    answers: BTreeMap<ServerId, (NodeId, Option<QuorumAddress>)>,
}

#[derive(Debug)]
struct Outbound {
    incarnation: u64,
    address: QuorumAddress,
    /// Whether the peer has offered the connection, because it does not answer at that address.
    is_offered: bool,
}

impl Links {
    pub(super) fn reached(&mut self, peer: &Introduction, address: QuorumAddress, is_offered: bool) {
        self.outbound.insert(peer.server, Outbound { incarnation: peer.incarnation, address, is_offered });
    }

    pub(super) fn answered(&mut self, peer: &Introduction, address: Option<QuorumAddress>) {
        self.answers.insert(peer.server, (peer.node, address));
    }

    pub(super) fn last_answer(&self, server: ServerId) -> Option<&(NodeId, Option<QuorumAddress>)> {
        self.answers.get(&server)
    }

    pub(super) fn called(&mut self, peer: Introduction) {
        self.inbound.insert(peer.server, peer);
    }

    pub(super) fn lost(&mut self, server: ServerId) {
        self.outbound.remove(&server);
    }

    /// Returns what a linked server has stated when it called.
    pub(super) fn caller(&self, server: ServerId) -> Option<&Introduction> {
        let incarnation = self.outbound.get(&server)?.incarnation;
        self.inbound.get(&server).filter(|caller| caller.incarnation == incarnation)
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = &Introduction> {
        self.outbound.keys().filter_map(|&server| self.caller(server))
    }

    /// Returns the address at which a linked server has answered.
    pub(super) fn dialed(&self, server: ServerId) -> Option<&QuorumAddress> {
        self.caller(server).and(self.outbound.get(&server)).map(|link| &link.address)
    }

    /// Returns the address at which a server has answered, whether or not it has called.
    pub(super) fn outbound(&self, server: ServerId) -> Option<&QuorumAddress> {
        self.outbound.get(&server).filter(|link| !link.is_offered).map(|link| &link.address)
    }
}
