//! Servers report memory shortages to each other.
//!
//! All servers apply the same log and hold the same tree. If the tree outgrew one server's memory, that server would be
//! killed, and killed again at every start. The tree may therefore grow only while every voter has free memory. The
//! check happens before a write enters the log, because every server must apply every entry.

use std::collections::BTreeMap;

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use super::Core;
use crate::peer::{MEMORY_REPORT_VERSION, PeerFrame};

/// Interval at which a server repeats its shortage report.
const REPORT_INTERVAL_MS: Millis = Millis(1_000);
/// Validity period of a shortage report. A server that is down cannot withdraw its report.
const REPORT_TTL_MS: Millis = Millis(3_000);

/// The servers that are short of one resource: memory, or disk space.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// Time of this server's next report, while its shortage lasts.
    next_report: Option<MonoTime>,
    /// Other servers with a shortage, and the time of their last report.
    others: BTreeMap<NodeId, MonoTime>,
}

impl Shortage {
    /// Records another server's report.
    pub(super) fn record_report(&mut self, node: NodeId, is_short: bool, now: MonoTime) {
        if is_short {
            self.others.insert(node, now);
        } else {
            self.others.remove(&node);
        }
    }

    /// Returns whether this server must report its state now, and schedules the next report.
    pub(super) fn should_report(&mut self, is_short: bool, now: MonoTime) -> bool {
        let should_report = match self.next_report {
            Some(at) => !is_short || now >= at,
            None => is_short,
        };
        if should_report {
            self.next_report = is_short.then_some(now + REPORT_INTERVAL_MS);
        }
        should_report
    }

    /// Whether another server has recently reported a shortage.
    pub(super) fn is_reported_by(&self, node: NodeId, now: MonoTime) -> bool {
        self.others.get(&node).is_some_and(|&at| now.since(at) <= REPORT_TTL_MS)
    }
}

impl Core {
    /// Records whether this server lacks memory for a larger tree, and reports it to the other servers. Call on every
    /// tick.
    pub fn update_memory_shortage(&mut self, is_short: bool, now: MonoTime) {
        if self.shortage.should_report(is_short, now) {
            self.broadcast(MEMORY_REPORT_VERSION, &PeerFrame::Memory { is_short });
        }
        self.shortage.others.retain(|_, at| now.since(*at) <= REPORT_TTL_MS);
    }

    /// Sets the memory, in bytes, for the old znodes that a running snapshot keeps. Beyond it, writes of this server's clients wait.
    pub fn set_stash_budget(&mut self, bytes: u64) {
        self.replica.set_stash_budget(bytes);
    }

    /// Returns another voter that is short of memory, in which case the tree must not grow. Observers are ignored: if
    /// one is killed, its clients move to another server and the quorum is unaffected.
    pub fn short_of_memory(&self) -> Option<ServerId> {
        let node = self.shortage.others.keys().find(|node| self.membership.voters.contains(node))?;
        let slot = self.slot_of(*node)?;
        Some(self.replica.state().read().membership().id_of(slot))
    }
}
