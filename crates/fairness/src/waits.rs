//! The time that the connections of one frontend have waited since its last report.
//!
//! The leader reports the time that writes spend in its queue. With many connections, most of a backlog waits before that: in sockets,
//! and for the forwarding window. The frontend samples such backlogs, for those classes whose writes the leader is holding back.

use std::collections::BTreeMap;

use ostler_types::time::{Millis, MonoTime};

use crate::Class;

/// A class is held back once its writes have waited this long on the leader, without a gap of [`MEMORY_MS`].
const HELD_BACK_MS: Millis = Millis(50);
const MEMORY_MS: Millis = Millis(600);

/// The waiting time of one connection.
#[derive(Debug, Default)]
pub struct Waited {
    pub for_share: Millis,
    /// For the write rate of its tenant.
    pub for_limit: Millis,
    /// Sampled time with a backlog. It overlaps the other two.
    pub backlog: Millis,
}

impl Waited {
    pub fn total(&self) -> Millis {
        self.backlog.max(self.for_share + self.for_limit)
    }

    /// The part of the total that only the samples show.
    pub fn only_sampled(&self) -> Millis {
        self.total() - (self.for_share + self.for_limit)
    }
}

/// The classes whose writes have recently waited on the leader.
#[derive(Debug, Default)]
pub struct HeldBack {
    /// By group and member: the sum of the waits, and the time of the last report.
    classes: BTreeMap<(u64, u64), (Millis, MonoTime)>,
}

impl HeldBack {
    pub fn record(&mut self, class: Class, waited: Millis, now: MonoTime) {
        let entry = self.classes.entry((class.group, class.member)).or_default();
        *entry = (entry.0 + waited, now);
    }

    /// Drops the classes that no longer wait. Returns whether any remain.
    pub fn refresh(&mut self, now: MonoTime) -> bool {
        self.classes.retain(|_, (_, at)| now.since(*at) < MEMORY_MS);
        !self.classes.is_empty()
    }

    pub fn contains(&self, class: Class) -> bool {
        self.classes.get(&(class.group, class.member)).is_some_and(|&(sum, _)| sum >= HELD_BACK_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_waits_of_the_same_class_add_up() {
        let (mut held, class) = (HeldBack::default(), Class { group: 1, member: 1, weight: 1 });
        let is_held = [0, 1_000, 1_100].map(MonoTime).map(|now| {
            held.refresh(now);
            held.record(class, Millis(30), now);
            held.contains(class)
        });
        assert_eq!(is_held, [false, false, true]);
        assert!(!held.contains(Class { member: 2, ..class }) && !held.refresh(MonoTime(2_000)));
    }
}
