//! A priority queue of session deadlines.

use std::collections::BTreeSet;

use ostler_types::SessionId;
use ostler_types::time::MonoTime;

/// A queue of (deadline, session) with millisecond resolution: nothing is rounded up to a tick.
///
/// A touch does not move a session in the queue. When a session comes due its true deadline is computed
/// from when it was last heard, and it is queued again if that lies ahead; so a session costs one queue
/// operation per timeout, however often it is heard.
#[derive(Debug, Default)]
pub struct Deadlines {
    queue: BTreeSet<(MonoTime, SessionId)>,
}

impl Deadlines {
    /// Schedules a check of `session` at `deadline`.
    pub fn insert(&mut self, deadline: MonoTime, session: SessionId) {
        self.queue.insert((deadline, session));
    }

    /// Takes the earliest session whose deadline is `now` or before.
    pub fn pop_due(&mut self, now: MonoTime) -> Option<(MonoTime, SessionId)> {
        if self.queue.first()?.0 > now {
            return None;
        }
        self.queue.pop_first()
    }

    /// Number of queued deadlines.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<MonoTime> {
        self.queue.first().map(|&(deadline, _)| deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_come_due_in_order_and_not_early() {
        let mut deadlines = Deadlines::default();
        deadlines.insert(MonoTime(20), SessionId(1));
        deadlines.insert(MonoTime(10), SessionId(2));
        deadlines.insert(MonoTime(10), SessionId(3));
        assert_eq!(deadlines.next(), Some(MonoTime(10)));
        assert_eq!(deadlines.pop_due(MonoTime(9)), None);
        assert_eq!(deadlines.pop_due(MonoTime(10)), Some((MonoTime(10), SessionId(2))));
        assert_eq!(deadlines.pop_due(MonoTime(10)), Some((MonoTime(10), SessionId(3))));
        assert_eq!(deadlines.pop_due(MonoTime(19)), None);
        assert_eq!(deadlines.pop_due(MonoTime(500)), Some((MonoTime(20), SessionId(1))));
    }
}
