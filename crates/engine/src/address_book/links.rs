//! The process that has last answered for each server, and what it has stated.

use std::collections::{BTreeMap, BTreeSet};

use ostler_tree::ServerLines;
use ostler_types::member::ServerSpec;
use ostler_types::{LogIndex, NodeId, ServerId};

use super::introduction::{Introduction, QuorumAddress};

/// The way in which a process was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// It has answered at this address.
    Dialed(QuorumAddress),
    /// It has offered a connection from the host of its line, where no process answers.
    ListedHost,
    /// It has offered one from another address.
    Elsewhere,
}

/// A server's table, as it reports it to the linked servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableReport {
    pub lines: ServerLines,
    /// The servers that are linked at these lines.
    pub linked: BTreeSet<ServerId>,
    /// The last pending change whose lines are in its files.
    pub rewritten: LogIndex,
}

impl TableReport {
    /// First version of the peer protocol that has these reports.
    pub(crate) const SINCE_VERSION: u16 = 13;
}

#[derive(Debug, Default)]
pub(super) struct Links(BTreeMap<ServerId, Link>);

#[derive(Debug)]
struct Link {
    answer: Introduction,
    place: Place,
    /// Whether this server can send to the process. It never can to an empty one.
    is_up: bool,
    /// The negotiated version of the peer protocol.
    version: u16,
    /// The statements with which the process has called back.
    call: Option<Introduction>,
    report: Option<TableReport>,
}

impl Links {
    pub(super) fn answered(&mut self, answer: Introduction, place: Place, version: u16) {
        let before = self.0.remove(&answer.server).filter(|it| it.answer.incarnation == answer.incarnation);
        let (call, report) = before.map(|it| (it.call, it.report)).unwrap_or_default();
        let is_up = answer.claim.is_some();
        self.0.insert(answer.server, Link { answer, place, is_up, version, call, report });
    }

    pub(super) fn called(&mut self, call: Introduction) {
        if let Some(link) =
            self.0.get_mut(&call.server).filter(|it| it.answer.incarnation == call.incarnation)
        {
            link.call = Some(call);
        }
    }

    pub(super) fn reported(&mut self, node: NodeId, report: TableReport) {
        if let Some(link) = self.0.values_mut().find(|link| link.answer.node == node) {
            link.report = Some(report);
        }
    }

    pub(super) fn lost(&mut self, server: ServerId) {
        if let Some(link) = self.0.get_mut(&server) {
            link.is_up = false;
        }
    }

    pub(super) fn server_of(&self, node: NodeId) -> Option<ServerId> {
        self.0.values().find(|link| link.answer.node == node).map(|link| link.answer.server)
    }

    pub(super) fn place(&self, server: ServerId) -> Option<&Place> {
        self.0.get(&server).map(|link| &link.place)
    }

    /// Returns the answer of each server to which a link is up, and the place of its process.
    pub(super) fn up(&self) -> impl Iterator<Item = (&Introduction, &Place)> {
        self.0.values().filter(|link| link.is_up).map(|link| (&link.answer, &link.place))
    }

    pub(super) fn node(&self, server: ServerId) -> Option<NodeId> {
        self.0.get(&server).filter(|link| link.is_up).map(|link| link.answer.node)
    }

    /// Returns the address of a link that is up, unless the peer has offered the connection.
    pub(super) fn dialed(&self, server: ServerId) -> Option<&QuorumAddress> {
        match self.0.get(&server)? {
            Link { place: Place::Dialed(address), is_up: true, .. } => Some(address),
            _ => None,
        }
    }

    /// Returns the servers to which a link is up, and whose processes have called back and stated their lines.
    pub(super) fn mutual(&self) -> impl Iterator<Item = ServerId> {
        let has_lines = |link: &Link| {
            link.report.is_some() || link.call.is_some() && link.version < TableReport::SINCE_VERSION
        };
        self.0.values().filter(move |link| link.is_up && has_lines(link)).map(|link| link.answer.server)
    }

    /// Returns the process of a mutual link, with the address that was dialed.
    pub(super) fn process(&self, server: ServerId) -> Option<(u64, &QuorumAddress)> {
        Some((self.call(server)?.incarnation, self.dialed(server)?))
    }

    pub(super) fn call(&self, server: ServerId) -> Option<&Introduction> {
        self.0.get(&server)?.call.as_ref()
    }

    pub(super) fn report(&self, server: ServerId) -> Option<&TableReport> {
        self.0.get(&server)?.report.as_ref()
    }

    /// Returns the table of a server, or the lines of its file if it reports none.
    pub(super) fn lines_of(&self, server: ServerId) -> impl Iterator<Item = (&ServerId, &ServerSpec)> {
        let lines = self.report(server).map(|it| &it.lines).or_else(|| Some(&self.call(server)?.lines));
        lines.into_iter().flatten()
    }

    /// Whether this node has answered, and is empty or has called back.
    pub(super) fn has_confirmed(&self, server: ServerId, node: NodeId) -> bool {
        self.0
            .get(&server)
            .is_some_and(|it| it.answer.node == node && (it.answer.claim.is_none() || it.call.is_some()))
    }
}
