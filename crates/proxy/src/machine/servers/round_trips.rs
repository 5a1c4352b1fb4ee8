//! The time that a server takes for polls, split into the network's part and the rest.
//!
//! Load and noise only add to a round trip, so the shortest one measures the distance.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

/// Number of recent polls that are kept. Fewer allow no judgement: the first one includes the handshakes.
const RECENT: usize = 5;
/// A poll is late if it takes this much more than twice the shortest one. A server's thread is rarely busy for that long.
const LATE: Millis = Millis(20);
/// The route counts as changed only after all polls were late for this long, and at least this many.
const DETOUR: (Millis, u64) = (Millis(30_000), 10);
/// Their mean may exceed the shortest of them by this much, in percent. The wait for a busy thread varies more.
const STEADY_PERCENT: u64 = 25;

#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct RoundTrips {
    /// Since the last change of the route.
    shortest: Option<Millis>,
    /// Oldest first.
    recent: VecDeque<Millis>,
    late: Option<LatePolls>,
}

/// The judgement of enough polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    /// The network's part.
    pub(super) shortest: Millis,
    /// The median of the recent polls, which includes the load.
    pub(super) typical: Millis,
}

/// An unbroken series of late polls.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct LatePolls {
    since: MonoTime,
    count: u64,
    total: Millis,
    shortest: Millis,
}

impl RoundTrips {
    pub(super) fn shortest(&self) -> Option<Millis> {
        self.shortest
    }

    pub(super) fn estimate(&self) -> Option<Estimate> {
        let mut recent: [Millis; RECENT] = Vec::from(self.recent.clone()).try_into().ok()?;
        recent.sort_unstable();
        Some(Estimate { shortest: self.shortest?, typical: recent[RECENT / 2] })
    }

    pub(super) fn record(&mut self, time: Millis, now: MonoTime) {
        if self.recent.len() >= RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(time);
        let shortest = self.shortest.map_or(time, |shortest| shortest.min(time));
        self.shortest = Some(shortest);
        if time <= shortest * 2 + LATE {
            self.late = None;
            return;
        }
        let late =
            self.late.get_or_insert(LatePolls { since: now, count: 0, total: Millis::ZERO, shortest: time });
        (late.count, late.total, late.shortest) =
            (late.count + 1, late.total + time, late.shortest.min(time));
        if let Some(late) =
            self.late.take_if(|late| now.since(late.since) >= DETOUR.0 && late.count >= DETOUR.1)
            && late.total / late.count <= late.shortest * (100 + STEADY_PERCENT) / 100
        {
            self.shortest = Some(late.shortest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the distance after one poll of 1 ms, and then these in turn, five a second.
    fn distance_after(seconds: u64, times: &[u64]) -> u64 {
        let mut trips = RoundTrips::default();
        trips.record(Millis(1), MonoTime::ZERO);
        for (poll, &time) in (1..=seconds * 5).zip(times.iter().cycle()) {
            trips.record(Millis(time), MonoTime(poll * 200));
        }
        trips.estimate().unwrap().shortest.get()
    }

    #[test]
    fn a_steady_delay_becomes_the_distance_after_30_seconds() {
        assert_eq!([29, 31].map(|seconds| distance_after(seconds, &[80, 84, 95])), [1, 80]);
    }

    #[test]
    fn load_does_not_change_the_distance() {
        for times in [&[15][..], &[300, 300, 300, 2], &[40, 60, 80]] {
            assert_eq!(distance_after(3_600, times), 1, "{times:?}");
        }
    }
}
