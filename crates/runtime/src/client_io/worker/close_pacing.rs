//! The pace at which clients are seen off that have closed their sessions.
//!
//! To close a connection is the most work that the kernel does for a client. When thousands go at once, a worker that does it as fast
//! as it can never sleeps. On a machine with few cores it then waits for the processor like any busy thread, and so do the clients
//! that stay. So the pace begins slowly, and grows with the number that have gone lately. It soon outgrows any steady flow.

use std::collections::VecDeque;

use ostler_engine::{ConnId, Millis};

/// So many that wait are no crowd, and go at once.
const MAX_UNPACED: usize = 64;
/// One goes in a millisecond, and one more for so many that have gone in this second and the one before. So 5,000 take less than a
/// second, and ten times as many less than two.
const CLOSES_PER_RATE_STEP: u64 = 256;

/// Connections that wait for the answer to their closeSession.
#[derive(Debug, Default)]
pub(super) struct ClosePacer {
    waiting: VecDeque<ConnId>,
    /// When the last one went.
    last: Millis,
    /// How many went in that millisecond, in its second, and in the second before.
    closed: [u64; 3],
}

impl ClosePacer {
    pub(super) fn push(&mut self, id: ConnId) {
        self.waiting.push_back(id);
    }

    /// Who goes now, if it is time for one.
    pub(super) fn next(&mut self, now: Millis) -> Option<ConnId> {
        if self.due()? > now {
            return None;
        }
        let [in_ms, in_second, before] = self.closed;
        self.closed = match now / 1_000 - self.last / 1_000 {
            0 if now == self.last => [in_ms + 1, in_second + 1, before],
            0 => [1, in_second + 1, before],
            1 => [1, 1, in_second],
            _ => [1, 1, 0],
        };
        self.last = now;
        self.waiting.pop_front()
    }

    /// When it is time for the next one, if anybody waits.
    pub(super) fn due(&self) -> Option<Millis> {
        let [in_ms, in_second, before] = self.closed;
        let is_within_rate =
            in_ms <= (in_second + before) / CLOSES_PER_RATE_STEP || self.waiting.len() <= MAX_UNPACED;
        (!self.waiting.is_empty()).then_some(self.last + Millis::from(!is_within_rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets so many come, and returns how many go in that millisecond.
    fn close_batch(close_pacer: &mut ClosePacer, count: u32, now: Millis) -> usize {
        (0..count).for_each(|id| close_pacer.push(ConnId(id)));
        let closed = std::iter::from_fn(|| close_pacer.next(now)).count();
        assert!(close_pacer.due().is_none_or(|due| due == now + 1), "the worker may sleep until then");
        closed
    }

    /// How many go in each millisecond, when so many come at once.
    fn pace(close_pacer: &mut ClosePacer, count: u32, from: Millis) -> Vec<usize> {
        let mut closed = vec![close_batch(close_pacer, count, from)];
        while close_pacer.due().is_some() {
            closed.push(close_batch(close_pacer, 0, from + closed.len() as Millis));
        }
        assert_eq!(closed.iter().sum::<usize>(), count as usize);
        closed
    }

    #[test]
    fn a_few_go_at_once() {
        assert_eq!(pace(&mut ClosePacer::default(), 64, 7_000), [64]);
    }

    #[test]
    fn a_crowd_goes_slowly_at_first_and_then_ever_faster() {
        let mut close_pacer = ClosePacer::default();
        for (count, from, most_ms) in [(5_000, 7_000, 1_000), (50_000, 20_900, 2_000), (5_000, 30_500, 1_000)]
        {
            let closed = pace(&mut close_pacer, count, from);
            assert_eq!([closed[0], closed[200], closed[300]], [1, 1, 2]);
            assert!(closed.len() < most_ms, "{count} in {} ms", closed.len());
        }
    }

    #[test]
    fn a_steady_flow_soon_waits_no_more() {
        let mut close_pacer = ClosePacer::default();
        for now in 0..6_000 {
            close_batch(&mut close_pacer, if now % 10 == 0 { 100 } else { 0 }, now);
            assert!(now < 1_500 || close_pacer.due().is_none(), "{now}");
        }
    }
}
