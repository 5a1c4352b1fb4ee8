//! The round trips on one link.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

use super::{Gauge, RoundTrip};

/// The period of the minimum and the mean.
const WINDOW_MS: Millis = Millis(10_000);
/// The most that one sample adds to the minimum in the mean: a retransmission, and not a whole pause.
const LONGEST_DELAY_MS: Millis = Millis(250);

#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    recent: Gauge,
    /// Oldest first. They are kept while the load is heavy.
    unloaded: VecDeque<(MonoTime, Millis)>,
}

impl RoundTrips {
    /// Under heavy load a sample includes queues, so it can only show that the link has become better.
    pub(crate) fn record(&mut self, time: Millis, is_loaded: bool, now: MonoTime) {
        self.recent.record(time);
        match self.unloaded.iter_mut().map(|(_, time)| time).max().filter(|_| is_loaded) {
            Some(longest) => *longest = time.min(*longest),
            None => {
                while self.unloaded.pop_front_if(|(at, _)| now.since(*at) > WINDOW_MS).is_some() {}
                self.unloaded.push_back((now, time));
            }
        }
    }

    fn shortest(&self) -> Option<Millis> {
        self.unloaded.iter().map(|&(_, time)| time).min()
    }

    /// Ends an interval. Returns `None` before the first sample.
    pub(crate) fn close(&mut self, now: MonoTime) -> Option<RoundTrip> {
        let shortest = self.shortest()?;
        let sum: Millis = self.unloaded.iter().map(|&(_, time)| time.min(shortest + LONGEST_DELAY_MS)).sum();
        let recent = self.recent.close(Millis::ZERO, now);
        Some(RoundTrip { recent, shortest, unloaded: sum / self.unloaded.len() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_never_makes_a_link_look_longer() {
        let (mut link, mut now) = (RoundTrips::default(), MonoTime::ZERO);
        let mut after = |time, is_loaded| {
            let second = |_| {
                now += Millis(1_000);
                link.record(Millis(time), is_loaded, now);
                link.close(now).unwrap()
            };
            let RoundTrip { recent, shortest, unloaded } = (0..15).map(second).last().unwrap();
            [recent, shortest, unloaded].map(Millis::get)
        };
        assert_eq!(after(30, false), [30, 30, 30]);
        assert_eq!(after(130, true), [130, 30, 30]);
        assert_eq!(after(2, true), [2, 2, 2]);
        assert_eq!(after(80, false), [80, 80, 80]);
    }
}
