//! The mass expiry alarm, raised when a large share of all sessions is about to expire.

use ostler_types::time::Millis;

/// Minimum number of sessions about to expire that can raise the alarm.
const MIN_SESSIONS: usize = 100;

/// Session counts at the time when the alarm was raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryAlarm {
    /// Sessions with less than a third of their timeout left.
    pub sessions: usize,
    /// Total number of sessions.
    pub of: usize,
    /// Longest silence among the sessions about to expire, in milliseconds.
    pub longest_silence_ms: Millis,
}

/// An alarm with hysteresis: raised at the threshold, and cleared below half of it.
#[derive(Debug)]
pub(super) struct Alarm {
    /// The threshold. 0 disables the alarm.
    percent: u32,
    is_up: bool,
}

impl Alarm {
    pub(super) fn new(percent: u32) -> Self {
        Alarm { percent, is_up: false }
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up
    }

    /// Updates the alarm for `late` of `all` sessions about to expire. Returns the new state if it has changed.
    pub(super) fn changes(&mut self, late: usize, all: usize) -> Option<bool> {
        if self.percent == 0 {
            return None;
        }
        let (share, percent) = (late as u128 * 100, all as u128 * u128::from(self.percent));
        let is_up = match self.is_up {
            false => late >= MIN_SESSIONS && share >= percent,
            true => late >= MIN_SESSIONS / 2 && share * 2 >= percent,
        };
        (std::mem::replace(&mut self.is_up, is_up) != is_up).then_some(is_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_rises_at_its_share_and_falls_at_half_of_it() {
        let mut alarm = Alarm::new(20);
        assert_eq!(alarm.changes(99, 100), None, "too few to matter");
        assert_eq!(alarm.changes(199, 1_000), None);
        assert_eq!(alarm.changes(200, 1_000), Some(true));
        assert_eq!(alarm.changes(900, 1_000), None, "said once");
        assert_eq!(alarm.changes(101, 1_000), None);
        assert!(alarm.is_up());
        assert_eq!(alarm.changes(99, 1_000), Some(false));
        assert_eq!(alarm.changes(199, 1_000), None);
        assert_eq!(alarm.changes(100, 100), Some(true));
        assert_eq!(alarm.changes(49, 50), Some(false), "too few are left");
    }

    #[test]
    fn without_a_share_it_never_rises() {
        assert_eq!(Alarm::new(0).changes(1_000, 1_000), None);
    }
}
