//! Servers report shortages of memory or [disk space](super::disk_space) to each other.
//!
//! All servers apply the same log and hold the same tree. If the tree outgrew one server's memory, that server would be
//! killed, and killed again at every start. The tree may therefore grow only while every voter has free memory. The
//! check happens before a write enters the log, because every server must apply every entry.

use std::collections::BTreeMap;

use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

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

    pub(super) fn expire_reports(&mut self, now: MonoTime) {
        self.others.retain(|_, at| now.since(*at) <= REPORT_TTL_MS);
    }

    /// Returns one of these nodes that has reported a shortage.
    pub(super) fn any_of(&self, nodes: &[NodeId]) -> Option<NodeId> {
        self.others.keys().copied().find(|node| nodes.contains(node))
    }
}
