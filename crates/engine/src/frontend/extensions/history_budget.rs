//! Limits the work on the change history in one iteration. Replays and pages of the history share the limit.

use ostler_types::threshold::scaled;

/// Number of changes that a frontend replays in one iteration, which takes about a millisecond. A transaction is never split.
const CHANGES_PER_ITERATION: usize = 16_384;

#[derive(Debug, Default)]
pub(in crate::frontend) struct HistoryBudget {
    /// Number of changes that were replayed, or examined for pages of the history, in this iteration.
    spent: usize,
    is_paused: bool,
}

impl HistoryBudget {
    /// Whether a request waits for the next iteration.
    #[inline]
    pub(in crate::frontend) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Renews the budget. Returns whether a request has waited for that.
    #[inline]
    pub(in crate::frontend) fn begin_iteration(&mut self) -> bool {
        std::mem::take(self).is_paused
    }

    pub(in crate::frontend) fn spend(&mut self, changes: usize) {
        self.spent += changes;
    }

    /// Requests another iteration.
    pub(in crate::frontend) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Returns whether this iteration has read enough of the history, and requests another iteration if so.
    pub(in crate::frontend) fn must_pause(&mut self) -> bool {
        let is_spent = self.spent >= scaled(CHANGES_PER_ITERATION);
        self.is_paused |= is_spent;
        is_spent
    }
}
