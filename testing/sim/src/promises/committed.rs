//! History of the commit index, as known to any server. The checkers of leases and barriers compare with it.

use std::collections::VecDeque;

use crate::Micros;

/// Retention time of the history.
const KEPT_US: Micros = 30_000_000;

#[derive(Debug, Default)]
pub(crate) struct Committed {
    /// Committed indexes, each with the time at which the first server knew it, oldest first.
    known: VecDeque<(Micros, u64)>,
    forgotten: u64,
}

impl Committed {
    /// Records that a server knows `index` to be committed. Returns whether it is the first.
    pub(crate) fn is_known(&mut self, index: u64, now: Micros) -> bool {
        let is_first = self.known.back().is_none_or(|&(_, last)| last < index);
        if is_first {
            self.known.push_back((now, index));
        }
        while let Some(&(at, index)) = self.known.front()
            && at + KEPT_US < now
            && self.known.len() > 1
        {
            self.forgotten = index;
            self.known.pop_front();
        }
        is_first
    }

    /// The last index that any server knew to be committed at `at`.
    pub(crate) fn at(&self, at: Micros) -> u64 {
        let after = self.known.partition_point(|&(when, _)| when <= at);
        if after == 0 { self.forgotten } else { self.known[after - 1].1 }
    }
}
