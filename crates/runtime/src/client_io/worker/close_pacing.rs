//! Limits the rate at which connections of closed sessions are shut down.
//!
//! Closing a connection is the most expensive thing that the kernel does for a client. When thousands close at once, an
//! unpaced worker never sleeps. On a machine with few cores it then competes for the CPU like any busy thread, which
//! delays the remaining clients. So the rate starts low and grows with the number of recent closes, until it exceeds
//! any steady load.

use std::collections::VecDeque;

use ostler_engine::ConnId;
use ostler_types::time::{Millis, MonoTime};

/// A queue of at most this length is not paced.
const MAX_UNPACED: usize = 64;
/// The rate is one close per millisecond, plus one for this many closes in the current and the previous second. So
/// 5,000 take less than a second, and 50,000 less than two.
const CLOSES_PER_RATE_STEP: u64 = 256;

/// Connections that wait for the reply to their closeSession.
#[derive(Debug, Default)]
pub(super) struct ClosePacer {
    waiting: VecDeque<ConnId>,
    /// Time of the last close.
    last: MonoTime,
    /// Number of closes in that millisecond, in that second, and in the previous second.
    closed: [u64; 3],
}

impl ClosePacer {
    pub(super) fn push(&mut self, id: ConnId) {
        self.waiting.push_back(id);
    }

    /// Returns the next connection to close, if the rate allows one.
    pub(super) fn next(&mut self, now: MonoTime) -> Option<ConnId> {
        if self.due()? > now {
            return None;
        }
        let [in_ms, in_second, before] = self.closed;
        self.closed = match now.get() / 1_000 - self.last.get() / 1_000 {
            0 if now == self.last => [in_ms + 1, in_second + 1, before],
            0 => [1, in_second + 1, before],
            1 => [1, 1, in_second],
            _ => [1, 1, 0],
        };
        self.last = now;
        self.waiting.pop_front()
    }

    /// Returns the time of the next close, or `None` if the queue is empty.
    pub(super) fn due(&self) -> Option<MonoTime> {
        let [in_ms, in_second, before] = self.closed;
        let is_within_rate =
            in_ms <= (in_second + before) / CLOSES_PER_RATE_STEP || self.waiting.len() <= MAX_UNPACED;
        (!self.waiting.is_empty()).then_some(self.last + Millis(u64::from(!is_within_rate)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues `count` connections, and returns how many are closed in that millisecond.
    fn close_batch(close_pacer: &mut ClosePacer, count: u32, now: u64) -> usize {
        let now = MonoTime(now);
        (0..count).for_each(|id| close_pacer.push(ConnId(id)));
        let closed = std::iter::from_fn(|| close_pacer.next(now)).count();
        assert!(
            close_pacer.due().is_none_or(|due| due == now + Millis(1)),
            "the worker may sleep until then"
        );
        closed
    }

    /// Queues a burst of connections, and returns the number closed in each millisecond.
    fn pace(close_pacer: &mut ClosePacer, count: u32, from: u64) -> Vec<usize> {
        let mut closed = vec![close_batch(close_pacer, count, from)];
        while close_pacer.due().is_some() {
            closed.push(close_batch(close_pacer, 0, from + closed.len() as u64));
        }
        assert_eq!(closed.iter().sum::<usize>(), count as usize);
        closed
    }

    #[test]
    fn a_short_queue_is_not_paced() {
        assert_eq!(pace(&mut ClosePacer::default(), 64, 7_000), [64]);
    }

    #[test]
    fn a_burst_is_closed_at_an_increasing_rate() {
        let mut close_pacer = ClosePacer::default();
        for (count, from, most_ms) in [(5_000, 7_000, 1_000), (50_000, 20_900, 2_000), (5_000, 30_500, 1_000)]
        {
            let closed = pace(&mut close_pacer, count, from);
            assert_eq!([closed[0], closed[200], closed[300]], [1, 1, 2]);
            assert!(closed.len() < most_ms, "{count} in {} ms", closed.len());
        }
    }

    #[test]
    fn the_rate_catches_up_with_a_steady_load() {
        let mut close_pacer = ClosePacer::default();
        for now in 0..6_000 {
            close_batch(&mut close_pacer, if now % 10 == 0 { 100 } else { 0 }, now);
            assert!(now < 1_500 || close_pacer.due().is_none(), "{now}");
        }
    }
}
