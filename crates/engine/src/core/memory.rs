//! Servers that are short of memory say so to the others.
//!
//! All servers apply the same log, and so have the same tree. If it grew on beyond the memory of one of them, that server
//! would be killed, and again at each start. So the tree may grow only while there is memory on every server that votes.
//! This is judged before a write gets into the log, because an entry must be applied by everybody.

use std::collections::BTreeMap;

use ostler_types::{NodeId, ServerId};

use super::Core;
use crate::Millis;
use crate::peer::{PeerFrame, TELLS_MEMORY};

/// How often a server says that it is short of memory.
const TELL_MS: Millis = 1_000;
/// How long that counts. A server that is gone may not say when it is over.
const FRESH_MS: Millis = 3_000;

/// The servers that are short of one resource: memory, or disk space.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// When this server is to say again that it is, while it is.
    tell_at: Option<Millis>,
    /// Other servers that are, and when they said so.
    others: BTreeMap<NodeId, Millis>,
}

impl Shortage {
    /// Another server has said whether it is short of memory.
    pub(super) fn told(&mut self, node: NodeId, is_short: bool, now: Millis) {
        if is_short {
            self.others.insert(node, now);
        } else {
            self.others.remove(&node);
        }
    }

    /// Whether the others are to be told now what this server has noticed.
    pub(super) fn is_news(&mut self, is_short: bool, now: Millis) -> bool {
        let is_news = match self.tell_at {
            Some(at) => !is_short || now >= at,
            None => is_short,
        };
        if is_news {
            self.tell_at = is_short.then_some(now + TELL_MS);
        }
        is_news
    }

    /// Whether another server has recently reported a shortage.
    pub(super) fn is_reported_by(&self, node: NodeId, now: Millis) -> bool {
        self.others.get(&node).is_some_and(|&at| now.saturating_sub(at) <= FRESH_MS)
    }
}

impl Core {
    /// Takes whether this server has memory for a larger tree, and tells the others. To be called with each tick.
    pub fn judge_memory(&mut self, is_short: bool, now: Millis) {
        if self.shortage.is_news(is_short, now) {
            let up = self.links.iter().filter(|(_, link)| link.up && link.version >= TELLS_MEMORY);
            for node in up.map(|(&node, _)| node).collect::<Vec<_>>() {
                self.send(node, &PeerFrame::Memory { is_short }, false);
            }
        }
        self.shortage.others.retain(|_, at| now.saturating_sub(*at) <= FRESH_MS);
    }

    /// So many bytes of memory will be left for the log after the newest snapshot when this server starts again. A snapshot is
    /// due before the log needs more.
    pub fn limit_replay(&mut self, bytes: u64) {
        self.replica.limit_replay(bytes);
    }

    /// Another server for which the tree must not grow. It is one that votes: the clients of an observer find another server
    /// if it is killed, and the ensemble keeps its majority.
    pub fn short_of_memory(&self) -> Option<ServerId> {
        let node = self.shortage.others.keys().find(|node| self.membership.voters.contains(node))?;
        let slot = self.slot_of(*node)?;
        Some(self.replica.state().read().membership().id_of(slot))
    }
}
