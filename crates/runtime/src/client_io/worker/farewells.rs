//! The pace at which clients are seen off that have closed their sessions.
//!
//! To close a connection is the most work that the kernel does for a client. When thousands go at once, a worker that does it as fast
//! as it can never sleeps. On a machine with few cores it then waits for the processor like any busy thread, and so do the clients
//! that stay. So the pace begins slowly, and grows with the number that have gone lately. It soon outgrows any steady flow.

use std::collections::VecDeque;

use ostler_engine::{ConnId, Millis};

/// So many that wait are no crowd, and go at once.
const NO_CROWD: usize = 64;
/// One goes in a millisecond, and one more for so many that have gone in this second and the one before. So 5,000 take less than a
/// second, and ten times as many less than two.
const GONE_FOR_ONE_MORE: u64 = 256;

/// Connections that wait for the answer to their closeSession.
#[derive(Debug, Default)]
pub(super) struct Farewells {
    waiting: VecDeque<ConnId>,
    /// When the last one went.
    last: Millis,
    /// How many went in that millisecond, in its second, and in the second before.
    gone: [u64; 3],
}

impl Farewells {
    pub(super) fn push(&mut self, id: ConnId) {
        self.waiting.push_back(id);
    }

    /// Who goes now, if it is time for one.
    pub(super) fn next(&mut self, now: Millis) -> Option<ConnId> {
        if self.due()? > now {
            return None;
        }
        let [in_ms, in_second, before] = self.gone;
        self.gone = match now / 1_000 - self.last / 1_000 {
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
        let [in_ms, in_second, before] = self.gone;
        let has_room = in_ms <= (in_second + before) / GONE_FOR_ONE_MORE || self.waiting.len() <= NO_CROWD;
        (!self.waiting.is_empty()).then_some(self.last + Millis::from(!has_room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets so many come, and returns how many go in that millisecond.
    fn go(farewells: &mut Farewells, coming: u32, now: Millis) -> usize {
        (0..coming).for_each(|id| farewells.push(ConnId(id)));
        let gone = std::iter::from_fn(|| farewells.next(now)).count();
        assert!(farewells.due().is_none_or(|due| due == now + 1), "the worker may sleep until then");
        gone
    }

    /// How many go in each millisecond, when so many come at once.
    fn pace(farewells: &mut Farewells, coming: u32, from: Millis) -> Vec<usize> {
        let mut gone = vec![go(farewells, coming, from)];
        while farewells.due().is_some() {
            gone.push(go(farewells, 0, from + gone.len() as Millis));
        }
        assert_eq!(gone.iter().sum::<usize>(), coming as usize);
        gone
    }

    #[test]
    fn a_few_go_at_once() {
        assert_eq!(pace(&mut Farewells::default(), 64, 7_000), [64]);
    }

    #[test]
    fn a_crowd_goes_slowly_at_first_and_then_ever_faster() {
        let mut farewells = Farewells::default();
        for (coming, from, most_ms) in
            [(5_000, 7_000, 1_000), (50_000, 20_900, 2_000), (5_000, 30_500, 1_000)]
        {
            let gone = pace(&mut farewells, coming, from);
            assert_eq!([gone[0], gone[200], gone[300]], [1, 1, 2]);
            assert!(gone.len() < most_ms, "{coming} in {} ms", gone.len());
        }
    }

    #[test]
    fn a_steady_flow_soon_waits_no_more() {
        let mut farewells = Farewells::default();
        for now in 0..6_000 {
            go(&mut farewells, if now % 10 == 0 { 100 } else { 0 }, now);
            assert!(now < 1_500 || farewells.due().is_none(), "{now}");
        }
    }
}
