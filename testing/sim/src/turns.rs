//! When a thread of a server has its next turn.

use ostler_engine::Millis;

use crate::{Clock, Micros};

/// An event in the queue cannot be taken back. So a thread has several, and only the one that it waits for counts.
#[derive(Debug, Default)]
pub(crate) struct NextTurn {
    at: Option<Micros>,
    /// The deadline for which an event was last put into the queue, and the time of that event.
    timer: (Millis, Micros),
}

impl NextTurn {
    /// Wants a turn no later than `at`. Returns that time if an event is needed for it.
    pub(crate) fn plan(&mut self, at: Micros) -> Option<Micros> {
        let is_earlier = self.at.is_none_or(|planned| planned > at);
        is_earlier.then(|| *self.at.insert(at))
    }

    /// As [`plan`](Self::plan), when the clock shows `deadline`. Most turns end with the deadline of the one before, which has its event.
    pub(crate) fn plan_timer(&mut self, deadline: Millis, clock: &Clock, now: Micros) -> Option<Micros> {
        if self.timer.0 == deadline && self.timer.1 > now {
            self.plan(self.timer.1);
            return None;
        }
        let at = self.plan(clock.when(deadline, now))?;
        self.timer = (deadline, at);
        Some(at)
    }

    /// An event has come. Returns whether a turn begins: an earlier one may have done what this event was for.
    pub(crate) fn begins(&mut self, now: Micros) -> bool {
        self.at.take_if(|planned| *planned <= now).is_some()
    }
}
