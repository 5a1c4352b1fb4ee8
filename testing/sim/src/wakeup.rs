//! Schedules the next iteration of a server's thread.

use ostler_types::time::MonoTime;

use crate::{Clock, Micros};

/// The next wakeup of a thread. Queued events cannot be cancelled, so a thread may have several, of which only one is
/// current.
#[derive(Debug, Default)]
pub(crate) struct NextTurn {
    at: Option<Micros>,
    /// The deadline for which an event was last put into the queue, and the time of that event.
    timer: (MonoTime, Micros),
}

impl NextTurn {
    /// Requests an iteration no later than `at`. Returns that time if a new event must be queued.
    pub(crate) fn plan(&mut self, at: Micros) -> Option<Micros> {
        let is_earlier = self.at.is_none_or(|planned| planned > at);
        is_earlier.then(|| *self.at.insert(at))
    }

    /// Like [`plan`](Self::plan), for the time when the clock reads `deadline`. Most iterations end with an unchanged
    /// deadline, whose event is already queued.
    pub(crate) fn plan_timer(&mut self, deadline: MonoTime, clock: &Clock, now: Micros) -> Option<Micros> {
        if self.timer.0 == deadline && self.timer.1 > now {
            self.plan(self.timer.1);
            return None;
        }
        let at = self.plan(clock.when(deadline, now))?;
        self.timer = (deadline, at);
        Some(at)
    }

    /// Handles an event. Returns whether an iteration starts; an earlier one may have made the event obsolete.
    pub(crate) fn begins(&mut self, now: Micros) -> bool {
        self.at.take_if(|planned| *planned <= now).is_some()
    }
}
