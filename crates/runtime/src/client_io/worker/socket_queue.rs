//! Orders connections when not all can be served at once.

use std::collections::VecDeque;

/// Batch size per iteration while no urgent items are queued: a fraction of a millisecond of work.
pub(super) const SHORT_BATCH: usize = 16;
/// Clients are counted in this many buckets, by their hash.
const BUCKETS: usize = 1 << 10;
/// A client is sparse while it has fewer items queued than this.
const SPARSE_ITEMS: u32 = 4;

#[derive(Clone, Copy)]
enum Lane {
    Urgent,
    Ordinary,
    /// The first few items of each client while the queue is long. They do not wait for the thousand connections of another.
    Sparse,
    /// Connections that are closing. The heartbeat of an idle client does not wait for thousands of them.
    Teardown,
}

#[derive(Debug)]
struct Entry<T> {
    sequence: u64,
    bucket: usize,
    item: T,
}

/// One FIFO queue for each [`Lane`].
///
/// The lanes are served in turn. So no item starves, and a burst of ten thousand items in one lane hardly delays the others.
#[derive(Debug)]
pub(super) struct SocketQueue<T> {
    lanes: [VecDeque<Entry<T>>; 4],
    /// Number of queued items in each bucket. The last one has the closing connections, which count for no client.
    queued: Box<[u32; BUCKETS + 1]>,
    pushed: u64,
    next_lane: usize,
}

impl<T> SocketQueue<T> {
    pub(super) fn new() -> SocketQueue<T> {
        SocketQueue { lanes: Default::default(), queued: Box::new([0; BUCKETS + 1]), pushed: 0, next_lane: 0 }
    }

    /// `client` is a hash that the connections of one client have in common.
    pub(super) fn push(&mut self, item: T, client: u64, is_urgent: bool) {
        let bucket = client as usize % BUCKETS;
        let mut lane = if is_urgent { Lane::Urgent } else { Lane::Ordinary };
        let ahead = |lane: Lane| self.lanes[lane as usize].len();
        if self.queued[bucket] < SPARSE_ITEMS && ahead(lane) >= SHORT_BATCH + ahead(Lane::Sparse) {
            lane = Lane::Sparse;
        }
        self.push_to(lane, item, bucket);
    }

    pub(super) fn push_teardown(&mut self, item: T) {
        self.push_to(Lane::Teardown, item, BUCKETS);
    }

    fn push_to(&mut self, lane: Lane, item: T, bucket: usize) {
        self.lanes[lane as usize].push_back(Entry { sequence: self.pushed, bucket, item });
        self.queued[bucket] += 1;
        self.pushed += 1;
    }

    pub(super) fn next(&mut self) -> Option<T> {
        let lanes = self.lanes.len();
        let entry = (0..lanes).find_map(|_| {
            let lane = self.next_lane;
            self.next_lane = (lane + 1) % lanes;
            self.lanes[lane].pop_front()
        })?;
        self.queued[entry.bucket] -= 1;
        Some(entry.item)
    }

    /// Returns the next item of a batch that already has `taken` items. The batch ends at `max`, or at `SHORT_BATCH` if
    /// no urgent item is queued, because only the next poll can discover new urgent items.
    pub(super) fn next_of_batch(&mut self, taken: usize, max: usize) -> Option<T> {
        let continues = taken < if self.lanes[Lane::Urgent as usize].is_empty() { SHORT_BATCH } else { max };
        continues.then(|| self.next()).flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.iter().all(VecDeque::is_empty)
    }

    /// Returns the current position, for [`has_served`](Self::has_served).
    pub(super) fn mark(&self) -> u64 {
        self.pushed
    }

    /// Returns whether all items pushed before `mark` have been served.
    pub(super) fn has_served(&self, mark: u64) -> bool {
        self.lanes.iter().all(|lane| lane.front().is_none_or(|entry| entry.sequence >= mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_and_ordinary_items_alternate() {
        let mut queue = SocketQueue::new();
        for (item, is_urgent) in [(0, false), (1, false), (2, false), (3, true), (4, true)] {
            queue.push(item, 0, is_urgent);
        }
        assert_eq!(std::iter::from_fn(|| queue.next()).collect::<Vec<_>>(), [3, 0, 4, 1, 2]);
        assert!(queue.is_empty());
    }

    #[test]
    fn urgent_items_do_not_starve_the_others() {
        let mut queue = SocketQueue::new();
        for item in 0..100 {
            queue.push(item, 0, false);
        }
        let mark = queue.mark();
        let mut waited = 0;
        while !queue.has_served(mark) {
            // More than can be served.
            for _ in 0..8 {
                queue.push(100, 0, true);
            }
            for _ in 0..4 {
                queue.next();
            }
            waited += 1;
        }
        assert_eq!(waited, 50);
    }

    #[test]
    fn a_batch_is_long_only_while_urgent_ones_wait() {
        let batch = |urgent, others| {
            let mut queue = SocketQueue::new();
            (0..urgent + others).for_each(|item| queue.push(item, 0, item < urgent));
            (0..).map_while(|taken| queue.next_of_batch(taken, 100)).count()
        };
        assert_eq!([batch(0, 5), batch(1, 500), batch(30, 500), batch(500, 500)], [5, SHORT_BATCH, 59, 100]);
    }

    #[test]
    fn a_client_does_not_wait_for_the_many_connections_of_another() {
        for is_urgent in [true, false] {
            let mut queue = SocketQueue::new();
            (0..1_000).for_each(|_| queue.push("flood", 1, is_urgent));
            for _ in 0..100 {
                queue.push("quiet", 2, is_urgent);
                assert_eq!([queue.next(), queue.next()], [Some("flood"), Some("quiet")]);
            }
        }
    }

    #[test]
    fn a_mark_covers_only_earlier_items() {
        for is_urgent in [true, false] {
            let mut queue = SocketQueue::new();
            assert!(queue.has_served(queue.mark()));
            queue.push('a', 0, is_urgent);
            let mark = queue.mark();
            queue.push('b', 0, true);
            assert!(!queue.has_served(mark));
            while queue.next() != Some('a') {}
            assert!(queue.has_served(mark));
        }
    }

    #[test]
    fn an_idle_client_does_not_wait_for_closing_connections() {
        let mut queue = SocketQueue::new();
        (0..1_000).for_each(|item| queue.push_teardown(item));
        (1_000..1_100).for_each(|item| queue.push(item, 0, false));
        let mark = queue.mark();
        assert_eq!((0..200).filter(|_| queue.next() >= Some(1_000)).count(), 100);
        assert!(!queue.has_served(mark));
    }
}
