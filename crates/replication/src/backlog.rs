//! Applying entries that a majority has persisted while they still wait for the local disk (decision 22).
//!
//! The library returns only locally durable entries. The others are taken from the log in memory, as long as the rounds
//! that wait for the disk stay within [`Settings::backlog_bytes`](crate::Settings::backlog_bytes).

use std::collections::VecDeque;

use raft::GetEntriesContext;
use raft::eraftpb::Entry;

use crate::entry::from_raft;
use crate::{LogEntry, MAX_ROUND_BYTES, Replicator};

/// Approximate memory of a waiting entry or message, beyond the entry's data.
const ITEM_BYTES: usize = 256;

/// The rounds that wait for the disk.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Number and size of each round, oldest first.
    rounds: VecDeque<(u64, usize)>,
    bytes: usize,
    pub(crate) is_out_of_space: bool,
}

impl Backlog {
    pub(crate) fn submitted(&mut self, round: u64, entries: &[LogEntry], messages: usize) {
        let data: usize = entries.iter().map(|entry| entry.data.len()).sum();
        let bytes = data + (entries.len() + messages) * ITEM_BYTES;
        if bytes > 0 {
            self.rounds.push_back((round, bytes));
            self.bytes += bytes;
        }
    }

    pub(crate) fn persisted(&mut self, round: u64) {
        while let Some((_, bytes)) = self.rounds.pop_front_if(|&mut (number, _)| number <= round) {
            self.bytes -= bytes;
        }
    }
}

impl Replicator {
    /// Whether a majority has persisted entries that this node has not.
    pub fn is_disk_behind(&self) -> bool {
        self.committed() > self.durable()
    }

    /// Whether the backlog may not grow, so that this node proceeds only at the speed of its disk.
    pub fn is_backlog_full(&self) -> bool {
        self.backlog.bytes >= self.settings.backlog_bytes || self.backlog.is_out_of_space
    }

    /// Sets whether the log is out of disk space. It gets no backlog then, because that might never fit.
    pub fn set_out_of_space(&mut self, is_out_of_space: bool) {
        self.backlog.is_out_of_space = is_out_of_space;
    }

    /// Whether the disk has spent so long on one round that it must be full or unresponsive.
    pub fn is_disk_stuck(&self) -> bool {
        self.timing.is_disk_stuck(self.settings.election_ticks)
    }

    /// Whether the next entry to return is committed, and may be applied before it is locally durable.
    pub(crate) fn can_apply_ahead(&self) -> bool {
        let log = &self.node.raft.raft_log;
        (log.persisted..log.committed).contains(&self.returned)
            && self.installing.is_none()
            && !self.is_backlog_full()
    }

    /// Returns the next committed entries. `durable` are those that the library has returned in this round.
    pub(crate) fn take_committed(&mut self, durable: &[Entry]) -> Vec<LogEntry> {
        let new = durable.iter().filter(|entry| entry.index > self.returned);
        let mut entries: Vec<LogEntry> = new.map(from_raft).collect();
        if entries.is_empty() && self.can_apply_ahead() {
            let log = &self.node.raft.raft_log;
            let context = GetEntriesContext::empty(false);
            let ahead = log.slice(self.returned + 1, log.committed + 1, MAX_ROUND_BYTES, context);
            entries.extend(ahead.expect("unapplied entries are in memory").iter().map(from_raft));
        }
        self.returned = entries.last().map_or(self.returned, |entry| entry.index.0);
        entries
    }
}
