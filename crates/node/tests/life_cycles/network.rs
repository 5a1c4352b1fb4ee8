//! A model of the peer transport: dials, handshakes, and links that carry frames in one direction.

use std::collections::VecDeque;

use bytes::Bytes;
use ostler_engine::PEER_VERSION;
use ostler_engine::address_book::{Introduction, Place, QuorumAddress};
use ostler_node::PeerStatus;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId};

use crate::Outcome;
use crate::host::{Host, Log, Process};
use crate::world::{World, host_at};

const HANDSHAKE_TIMEOUT_MS: Millis = Millis(5_000);
const MAX_BACKOFF_MS: u64 = 500;

pub struct Link {
    pub host: usize,
    pub node: NodeId,
    pub frames: VecDeque<Bytes>,
    incarnation: u64,
    /// The dialer's statements and their time, until the peer has found the dialer at its address.
    waiting: Option<(Introduction, MonoTime)>,
}

impl World {
    fn process(&mut self, host: usize) -> &mut Process {
        self.hosts[host].process.as_mut().unwrap()
    }

    /// Delivers the frames of a running host, and dials the servers with which it has no link.
    pub fn run_transport(&mut self, from: usize) -> Outcome {
        for server in Vec::from_iter(self.process(from).links.keys().copied()) {
            let mut link = self.process(from).links.remove(&server).unwrap();
            let peer = self.hosts[link.host].process.as_ref();
            let is_gone = peer.is_none_or(|it| it.incarnation != link.incarnation);
            let is_open = !is_gone && self.are_connected(from, link.host) && !self.has_moved(from, server);
            if is_open && self.deliver(from, &mut link)? {
                self.process(from).links.insert(server, link);
                continue;
            }
            let now = self.now;
            let book = self.process(from).book.clone();
            book.lock().lost(server);
            if is_gone {
                book.lock().exited(server);
            }
            self.hosts[from].core().unwrap().link_down(link.node, is_gone, now);
        }
        let now = self.now;
        let Process { targets, links, next_dial, .. } = self.process(from);
        let is_due = |it: &ServerId| !links.contains_key(it) && next_dial.get(it).is_none_or(|&at| at <= now);
        for (server, addresses) in Vec::from_iter(
            targets.iter().filter(|it| is_due(it.0)).map(|it| (*it.0, Vec::from_iter(it.1.all().cloned()))),
        ) {
            let pause = Millis(self.rng.u64(..MAX_BACKOFF_MS));
            self.process(from).next_dial.insert(server, now + pause);
            for address in addresses {
                self.check_use(from, "dials", &address)?;
                let to = self.answering(from, server, &address).filter(|&to| to != from);
                if to.is_some_and(|to| self.shake_hands(from, to, address)) {
                    break;
                }
            }
        }
        Ok(())
    }

    fn are_connected(&self, from: usize, to: usize) -> bool {
        let side = |host: usize| {
            let Host { id, site, .. } = &self.hosts[host];
            self.sites[*site].partition.as_ref().filter(|(servers, _)| servers.contains(id)).map(|_| *site)
        };
        let [ours, theirs] = [from, to].map(|host| self.hosts[host].site);
        side(from) == side(to)
            && (ours == theirs || !self.sites[ours].is_walled && !self.sites[theirs].is_walled)
    }

    fn answering(&self, from: usize, server: ServerId, address: &QuorumAddress) -> Option<usize> {
        let is_server = |host: &Host| host.process.is_some() && host.id == server;
        host_at(&address.host).filter(|&to| is_server(&self.hosts[to]) && self.are_connected(from, to))
    }

    /// Whether the table has dropped the link's address, or a process answers at the one that replaces it.
    fn has_moved(&mut self, from: usize, server: ServerId) -> bool {
        let Process { located, targets, .. } = self.hosts[from].process.as_ref().unwrap();
        let has_moved = located.get(&server).is_none_or(|(_, address)| {
            targets[&server].former.contains(address)
                && targets[&server].addresses.iter().any(|it| self.answering(from, server, it).is_some())
        });
        if has_moved {
            self.process(from).located.remove(&server);
        }
        has_moved
    }

    /// Returns whether the link stays open.
    fn deliver(&mut self, from: usize, link: &mut Link) -> Result<bool, String> {
        let (server, incarnation) = (self.hosts[from].id, self.process(from).incarnation);
        let (node, now) = (self.hosts[from].disk.node, self.now);
        if self.process(link.host).located.get(&server).is_none_or(|it| it.0 != incarnation) {
            return Ok(link
                .waiting
                .as_ref()
                .is_some_and(|(_, since)| now.since(*since) < HANDSHAKE_TIMEOUT_MS));
        }
        self.check_link(from, link.host)?;
        if let Some((caller, _)) = link.waiting.take() {
            self.process(link.host).book.lock().called(caller);
        }
        let core = self.hosts[link.host].core().unwrap();
        let delivered = link.frames.drain(..).try_for_each(|frame| core.frame(node, frame, now));
        delivered.map(|()| true).map_err(|error| format!("host {} stops: {error}", link.host))
    }

    /// Returns whether neither side has refused the other.
    fn shake_hands(&mut self, from: usize, to: usize, address: QuorumAddress) -> bool {
        let caller = self.hosts[from].introduce(Some((self.hosts[to].id, &address)));
        let answer = self.hosts[to].introduce(None);
        let [ours, theirs] = [from, to].map(|host| self.hosts[host].running().map(|it| it.state.clone()));
        let (our_book, their_book) = (self.process(from).book.clone(), self.process(to).book.clone());
        let is_refused =
            theirs.as_ref().is_some_and(|it| their_book.lock().check_peer(&caller, &it.read()).is_err())
                || ours.as_ref().is_some_and(|state| {
                    let (state, mut book) = (state.read(), our_book.lock());
                    book.check_answer(&answer, Some(&address), &state).is_err()
                        || book.check_peer(&answer, &state).is_err()
                });
        if is_refused {
            return false;
        }
        self.process(from).located.insert(answer.server, (answer.incarnation, address.clone()));
        let status = theirs.map(|it| PeerStatus::of(caller.server, caller.node, ours.is_some(), &it.read()));
        match (ours, status) {
            (None, None) => {}
            (None, Some(status)) => {
                let Process { targets, located, .. } = self.process(to);
                let is_trusted = if targets.contains_key(&caller.server) {
                    located.get(&caller.server).is_some_and(|it| it.0 == caller.incarnation)
                } else {
                    !their_book.lock().is_stranger(&caller.lines, answer.server)
                };
                self.hear_empty(to, &caller, is_trusted);
                if status == PeerStatus::Member {
                    self.joining.push(from);
                }
            }
            (Some(_), None) => {
                let is_trusted = !our_book.lock().is_stranger(&answer.lines, answer.server);
                our_book.lock().reached(answer.clone(), Place::Dialed(address), PEER_VERSION);
                self.hosts[from].core().unwrap().peer_without_cluster(answer.server);
                self.hear_empty(from, &answer, is_trusted);
            }
            (Some(_), Some(status)) => self.open_link((from, caller), (to, &answer), address, &status),
        }
        true
    }

    fn hear_empty(&mut self, host: usize, peer: &Introduction, is_trusted: bool) {
        let now = self.now;
        let core = self.hosts[host].core().unwrap();
        if is_trusted {
            core.uninitialized_peer(peer.server, peer.node, now);
        } else {
            core.unauthenticated_peer(peer.server, now);
        }
    }

    fn open_link(
        &mut self,
        (from, caller): (usize, Introduction),
        (to, answer): (usize, &Introduction),
        address: QuorumAddress,
        status: &PeerStatus,
    ) {
        let (now, &Introduction { server, node, incarnation, .. }) = (self.now, answer);
        self.process(to).book.lock().met(&caller);
        self.process(to).next_dial.remove(&caller.server);
        let process = self.process(from);
        process.book.lock().reached(answer.clone(), Place::Dialed(address), PEER_VERSION);
        let (frames, waiting) = (VecDeque::new(), Some((caller, now)));
        process.links.insert(server, Link { host: to, node, frames, incarnation, waiting });
        let core = self.hosts[from].core().unwrap();
        core.link_up(node, server, PEER_VERSION, now);
        if let PeerStatus::NotMember { index } = *status {
            core.handle_not_member(node, LogIndex(index));
        }
    }

    /// Gives the cluster id to the empty servers that a member has accepted.
    pub fn finish_joining(&mut self) {
        for host in std::mem::take(&mut self.joining) {
            self.hosts[host].disk.log.get_or_insert_with(Log::default);
            self.start(host);
        }
    }
}
