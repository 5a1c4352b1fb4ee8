//! Suppresses repeated log lines: each cause is logged once, and then once a minute while it lasts.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// Interval at which a persistent cause is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// A cause that recurs after being resolved for this long is logged as new.
const STABLE: Duration = Duration::from_secs(5);
/// Maximum number of tracked causes. An unauthenticated peer could generate any number.
const MAX_CAUSES: usize = 1024;

/// The causes that were logged, and when. `S` is the subject of a problem, such as a peer.
pub struct LogThrottle<S> {
    logged: HashMap<(S, String), LoggedCause>,
}

impl<S> Default for LogThrottle<S> {
    fn default() -> Self {
        LogThrottle { logged: HashMap::new() }
    }
}

struct LoggedCause {
    at: Instant,
    /// Set until the recovery has been logged.
    open: bool,
    /// Time at which the cause was resolved.
    resolved_at: Option<Instant>,
}

impl<S: Eq + Hash> LogThrottle<S> {
    /// Returns whether to log `cause` now. `cause` must not contain details that differ between occurrences.
    pub fn is_due(&mut self, subject: S, cause: &str) -> bool {
        self.is_due_at(subject, cause, Instant::now())
    }

    fn is_due_at(&mut self, subject: S, cause: &str, now: Instant) -> bool {
        let key = (subject, cause.to_owned());
        if let Some(logged) = self.logged.get_mut(&key) {
            let was_stable = logged.resolved_at.is_some_and(|since| now.duration_since(since) >= STABLE);
            if !was_stable && now.duration_since(logged.at) < REPEAT_INTERVAL {
                logged.resolved_at = None;
                return false;
            }
        } else if self.logged.len() >= MAX_CAUSES {
            self.logged.retain(|_, logged| now.duration_since(logged.at) < REPEAT_INTERVAL);
            if self.logged.len() >= MAX_CAUSES {
                return false;
            }
        }
        self.logged.insert(key, LoggedCause { at: now, open: true, resolved_at: None });
        true
    }

    /// Marks all causes of this subject as resolved. Returns whether the recovery should be logged.
    pub fn resolve(&mut self, subject: S) -> bool {
        self.resolve_at(subject, Instant::now())
    }

    fn resolve_at(&mut self, subject: S, now: Instant) -> bool {
        let mut open = false;
        for (_, logged) in self.logged.iter_mut().filter(|((other, _), _)| *other == subject) {
            open |= std::mem::take(&mut logged.open);
            logged.resolved_at.get_or_insert(now);
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_logged_once_a_minute_and_its_recovery_once() {
        let mut log_throttle = LogThrottle::default();
        let start = Instant::now();
        let mut due = |subject, cause, seconds| {
            log_throttle.is_due_at(subject, cause, start + Duration::from_secs(seconds))
        };
        assert!(due(1, "refused", 0));
        assert!(!due(1, "refused", 59));
        assert!(due(1, "timed out", 0));
        assert!(due(2, "refused", 0));
        assert!(due(1, "refused", 60));
        assert!(log_throttle.resolve_at(1, start));
        assert!(!log_throttle.resolve_at(1, start));
    }

    #[test]
    fn a_flapping_cause_is_not_logged_each_time() {
        let mut log_throttle = LogThrottle::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert!(log_throttle.is_due_at(1, "lost", start));
        assert!(log_throttle.resolve_at(1, at(100)));
        assert!(!log_throttle.is_due_at(1, "lost", at(200)));
        assert!(!log_throttle.resolve_at(1, at(300)), "nothing was told since the last time");
        assert!(log_throttle.is_due_at(1, "lost", at(5_300)), "all was well for five seconds");
        assert!(log_throttle.resolve_at(1, at(5_400)));
    }

    #[test]
    fn the_number_of_tracked_causes_is_bounded() {
        let mut log_throttle = LogThrottle::default();
        let start = Instant::now();
        for n in 0..2 * MAX_CAUSES {
            log_throttle.is_due_at(0, &n.to_string(), start);
        }
        assert_eq!(log_throttle.logged.len(), MAX_CAUSES);
        assert!(log_throttle.is_due_at(1, "later", start + REPEAT_INTERVAL));
        assert_eq!(log_throttle.logged.len(), 1);
    }
}
