//! A two-class queue that orders connections when not all can be served at once.

use std::collections::VecDeque;

/// Batch size per iteration while no urgent items are queued: a fraction of a millisecond of work.
const SHORT_BATCH: usize = 16;

/// Two FIFO queues, one for urgent items and one for the rest.
///
/// While both are non-empty, they are served alternately. So no item starves, and a burst of ten thousand ordinary
/// items hardly delays the urgent ones.
#[derive(Debug)]
pub(super) struct FairQueue<T> {
    /// Items with their sequence numbers, oldest first.
    urgent: VecDeque<(u64, T)>,
    others: VecDeque<(u64, T)>,
    pushed: u64,
    is_urgent_next: bool,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> FairQueue<T> {
        FairQueue { urgent: VecDeque::new(), others: VecDeque::new(), pushed: 0, is_urgent_next: false }
    }

    pub(super) fn push(&mut self, item: T, is_urgent: bool) {
        let queue = if is_urgent { &mut self.urgent } else { &mut self.others };
        queue.push_back((self.pushed, item));
        self.pushed += 1;
    }

    pub(super) fn next(&mut self) -> Option<T> {
        self.is_urgent_next = !self.is_urgent_next;
        let [first, second] = match self.is_urgent_next {
            true => [&mut self.urgent, &mut self.others],
            false => [&mut self.others, &mut self.urgent],
        };
        first.pop_front().or_else(|| second.pop_front()).map(|(_, item)| item)
    }

    /// Returns the next item of a batch that already has `taken` items. The batch ends at `max`, or at `SHORT_BATCH` if
    /// no urgent item is queued, because only the next poll can discover new urgent items.
    pub(super) fn next_of_batch(&mut self, taken: usize, max: usize) -> Option<T> {
        let continues = taken < if self.urgent.is_empty() { SHORT_BATCH } else { max };
        continues.then(|| self.next()).flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.others.is_empty()
    }

    /// Returns the current position, for [`has_served`](Self::has_served).
    pub(super) fn mark(&self) -> u64 {
        self.pushed
    }

    /// Returns whether all items pushed before `mark` have been served.
    pub(super) fn has_served(&self, mark: u64) -> bool {
        [&self.urgent, &self.others]
            .iter()
            .all(|queue| queue.front().is_none_or(|&(pushed, _)| pushed >= mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_and_ordinary_items_alternate() {
        let mut turns = FairQueue::new();
        for (item, is_urgent) in [(0, false), (1, false), (2, false), (3, true), (4, true)] {
            turns.push(item, is_urgent);
        }
        assert_eq!(std::iter::from_fn(|| turns.next()).collect::<Vec<_>>(), [3, 0, 4, 1, 2]);
        assert!(turns.is_empty());
    }

    #[test]
    fn urgent_items_do_not_starve_the_others() {
        let mut turns = FairQueue::new();
        for item in 0..100 {
            turns.push(item, false);
        }
        let mark = turns.mark();
        let mut waited = 0;
        while !turns.has_served(mark) {
            // More than can be served.
            for _ in 0..8 {
                turns.push(100, true);
            }
            for _ in 0..4 {
                turns.next();
            }
            waited += 1;
        }
        assert_eq!(waited, 50);
    }

    #[test]
    fn a_batch_is_long_only_while_urgent_ones_wait() {
        let batch = |urgent, others| {
            let mut turns = FairQueue::new();
            (0..urgent + others).for_each(|item| turns.push(item, item < urgent));
            (0..).map_while(|taken| turns.next_of_batch(taken, 100)).count()
        };
        assert_eq!([batch(0, 5), batch(1, 500), batch(30, 500), batch(500, 500)], [5, SHORT_BATCH, 59, 100]);
    }

    #[test]
    fn a_mark_covers_only_earlier_items() {
        for is_urgent in [true, false] {
            let mut turns = FairQueue::new();
            assert!(turns.has_served(turns.mark()));
            turns.push('a', is_urgent);
            let mark = turns.mark();
            turns.push('b', true);
            assert!(!turns.has_served(mark));
            while turns.next() != Some('a') {}
            assert!(turns.has_served(mark));
        }
    }
}
