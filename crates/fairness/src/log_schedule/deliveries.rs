//! Holds applied writes until the followers that send their watch events have caught up.
//!
//! A commit needs only a majority, so nothing else would slow a writer whose watchers are on one follower. A follower cannot apply
//! while its frontends build events, and then stops acknowledging entries. Its acknowledgements therefore show its progress.

use std::collections::VecDeque;

use ostler_types::LogIndex;
use ostler_types::time::MonoTime;

use crate::Ticket;

/// A follower gets this many times the estimated cost of the events. So one that is slow for another reason only limits their rate.
const TIMEOUT_FACTOR: u64 = 16;
/// A follower that needs longer for one write has lost its clients anyway.
const MAX_TIMEOUT_US: u64 = 10_000_000;

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    writes: VecDeque<(Ticket, LogIndex)>,
    /// The start of the oldest write's timeout.
    since_us: u64,
}

impl Deliveries {
    pub(super) fn push(&mut self, ticket: Ticket, index: LogIndex, now: MonoTime) {
        if self.is_empty() {
            self.since_us = now.get() * 1_000;
        }
        self.writes.push_back((ticket, index));
    }

    /// Removes the oldest write if it is acknowledged or has timed out.
    pub(super) fn pop(&mut self, acknowledged: LogIndex, now: MonoTime) -> Option<Ticket> {
        let (due_us, now_us) = (self.due_us()?, now.get() * 1_000);
        let (ticket, _) =
            self.writes.pop_front_if(|(_, index)| *index <= acknowledged || due_us <= now_us)?;
        self.since_us = due_us.min(now_us);
        Some(ticket)
    }

    pub(super) fn deadline(&self) -> Option<MonoTime> {
        Some(MonoTime(self.due_us()?.div_ceil(1_000)))
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    fn due_us(&self) -> Option<u64> {
        let (oldest, _) = self.writes.front()?;
        Some(self.since_us + (TIMEOUT_FACTOR * u64::from(oldest.event_cost)).min(MAX_TIMEOUT_US))
    }
}
