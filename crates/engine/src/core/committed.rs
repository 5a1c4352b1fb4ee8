//! The committed entries that wait to be applied.
//!
//! Invariant: entries are applied in the order of the log, and only a snapshot skips any.

use std::collections::VecDeque;

use ostler_replication::LogEntry;
use ostler_types::LogIndex;

pub(super) struct CommittedEntries {
    applied: LogIndex,
    queue: VecDeque<LogEntry>,
}

impl CommittedEntries {
    pub(super) fn after(applied: LogIndex) -> CommittedEntries {
        CommittedEntries { applied, queue: VecDeque::new() }
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn extend(&mut self, entries: Vec<LogEntry>) {
        entries.into_iter().for_each(|entry| self.queue.push_back(entry));
    }

    /// Returns the entry to apply, which stays in the queue until it is [complete](Self::complete).
    pub(super) fn front(&self) -> Option<&LogEntry> {
        self.queue
            .front()
            .inspect(|entry| assert!(entry.index.0 == self.applied.0 + 1, "entries are applied in order"))
    }

    pub(super) fn complete(&mut self) {
        self.applied = self.queue.pop_front().expect("an entry was being applied").index;
    }

    /// Drops the entries, because a snapshot includes them.
    pub(super) fn discard(&mut self) {
        self.queue.clear();
    }

    pub(super) fn skip_to(&mut self, snapshot: LogIndex) {
        assert!(snapshot >= self.applied, "a snapshot reverts no applied entry");
        self.applied = snapshot;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "applied in order")]
    fn a_gap_stops_the_server() {
        let mut entries = CommittedEntries::after(LogIndex(4));
        entries.extend(vec![LogEntry { index: LogIndex(6), ..LogEntry::default() }]);
        entries.front();
    }
}
