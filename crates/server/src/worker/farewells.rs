//! The pace at which connections are closed.
//!
//! To close a connection is the most work that the kernel does for a client. When thousands go at once, a worker that does it as fast
//! as it can never sleeps. On a machine with few cores it then waits for the processor like any busy thread, and so do the clients
//! that stay.

use std::collections::VecDeque;

use ostler_engine::{ConnId, Millis};

/// So many that wait are no crowd, and need not wait.
const FEW: usize = 64;
/// Steps in a millisecond for a crowd that has just come. A step takes some 15 microseconds.
const STEPS: u64 = 2;
/// There is one step more in a millisecond for each such time that the first has waited. So 10,000 steps take 0.75 s, and ten times
/// as many 2.5 s.
const FASTER_AFTER_MS: Millis = 32;

/// Connections that wait for a step on their way out: for their last output, or to be dropped.
#[derive(Debug, Default)]
pub(super) struct Farewells {
    /// Since when each waits, oldest first.
    waiting: VecDeque<(Millis, ConnId)>,
    /// The millisecond of the last step, and the steps in it.
    taken: (Millis, u64),
    is_in_hurry: bool,
}

impl Farewells {
    pub(super) fn push(&mut self, id: ConnId, now: Millis) {
        self.waiting.push_back((now, id));
    }

    /// Nobody stays who could be spared.
    pub(super) fn hurry(&mut self) {
        self.is_in_hurry = true;
    }

    /// Whose step it is, if it is time for one.
    pub(super) fn next(&mut self, now: Millis) -> Option<ConnId> {
        if self.due()? > now {
            return None;
        }
        let (at, steps) = self.taken;
        self.taken = (now, if at == now { steps + 1 } else { 1 });
        self.waiting.pop_front().map(|(_, id)| id)
    }

    /// When it is time for the next step, if anybody waits.
    pub(super) fn due(&self) -> Option<Millis> {
        let &(since, _) = self.waiting.front()?;
        let (at, steps) = self.taken;
        let has_room = steps < STEPS + at.saturating_sub(since) / FASTER_AFTER_MS;
        Some(if has_room || self.is_in_hurry || self.waiting.len() <= FEW { at } else { at + 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many steps each millisecond has, when so many come at once.
    fn steps(count: u32) -> Vec<usize> {
        let mut farewells = Farewells::default();
        (0..count).for_each(|id| farewells.push(ConnId(id), 7_000));
        let (mut steps, mut ids) = (Vec::new(), Vec::new());
        while let Some(due) = farewells.due() {
            let (now, before) = (7_000 + steps.len() as Millis, ids.len());
            assert!(due <= now);
            ids.extend(std::iter::from_fn(|| farewells.next(now)).map(|id| id.0));
            assert!(farewells.due().is_none_or(|due| due == now + 1), "the worker may sleep");
            steps.push(ids.len() - before);
        }
        assert!(ids.into_iter().eq(0..count));
        steps
    }

    #[test]
    fn a_few_go_at_once() {
        assert_eq!(steps(64), [64]);
    }

    #[test]
    fn all_go_at_once_when_the_server_stops() {
        let mut farewells = Farewells::default();
        (0..1_000).for_each(|id| farewells.push(ConnId(id), 5));
        farewells.hurry();
        assert_eq!(std::iter::from_fn(|| farewells.next(5)).count(), 1_000);
    }

    #[test]
    fn a_crowd_goes_slowly_at_first_and_then_ever_faster() {
        let (many, more) = (steps(10_000), steps(100_000));
        assert_eq!([many[0], many[31], many[32], many[320]], [2, 2, 3, 12]);
        assert_eq!([many.len() / 100, more.len() / 100], [7, 24]);
    }
}
