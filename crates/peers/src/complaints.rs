//! Suppresses repeated log lines: each cause is logged once, and then once a minute while it lasts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ostler_types::ServerId;

/// Interval at which a persistent cause is logged again.
const AGAIN: Duration = Duration::from_secs(60);
/// A cause that recurs after being resolved for this long is logged as new.
const STABLE: Duration = Duration::from_secs(5);
/// Maximum number of tracked causes. An unauthenticated peer could generate any number.
const MOST: usize = 1024;

/// The subject of a logged problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum About {
    /// Frames for a server.
    To(ServerId),
    /// Frames from a server.
    From(ServerId),
    /// A snapshot from a server.
    Snapshot(ServerId),
    /// The certificate of a server.
    Certificate(ServerId),
    /// The local listener.
    Listening,
}

/// The causes that were logged, and when.
#[derive(Default)]
pub(crate) struct Complaints {
    told: HashMap<(About, String), Told>,
}

struct Told {
    at: Instant,
    /// Set until the recovery has been logged.
    open: bool,
    /// Time at which the cause was resolved.
    over_since: Option<Instant>,
}

impl Complaints {
    /// Returns whether to log `cause` now. `cause` must not contain details that differ between occurrences.
    pub fn is_due(&mut self, about: About, cause: &str) -> bool {
        self.is_due_at(about, cause, Instant::now())
    }

    fn is_due_at(&mut self, about: About, cause: &str, now: Instant) -> bool {
        let key = (about, cause.to_owned());
        if let Some(told) = self.told.get_mut(&key) {
            let was_stable = told.over_since.is_some_and(|since| now.duration_since(since) >= STABLE);
            if !was_stable && now.duration_since(told.at) < AGAIN {
                told.over_since = None;
                return false;
            }
        } else if self.told.len() >= MOST {
            self.told.retain(|_, told| now.duration_since(told.at) < AGAIN);
            if self.told.len() >= MOST {
                return false;
            }
        }
        self.told.insert(key, Told { at: now, open: true, over_since: None });
        true
    }

    /// Marks all causes of this subject as resolved. Returns whether the recovery should be logged.
    pub fn settle(&mut self, about: About) -> bool {
        self.settle_at(about, Instant::now())
    }

    fn settle_at(&mut self, about: About, now: Instant) -> bool {
        let mut open = false;
        for (_, told) in self.told.iter_mut().filter(|((other, _), _)| *other == about) {
            open |= std::mem::take(&mut told.open);
            told.over_since.get_or_insert(now);
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_told_once_a_minute_and_its_end_once() {
        let mut complaints = Complaints::default();
        let start = Instant::now();
        let mut due =
            |about, cause, seconds| complaints.is_due_at(about, cause, start + Duration::from_secs(seconds));
        assert!(due(About::To(1.into()), "refused", 0));
        assert!(!due(About::To(1.into()), "refused", 59));
        assert!(due(About::To(1.into()), "timed out", 0));
        assert!(due(About::From(1.into()), "refused", 0));
        assert!(due(About::To(1.into()), "refused", 60));
        assert!(complaints.settle_at(About::To(1.into()), start));
        assert!(!complaints.settle_at(About::To(1.into()), start));
    }

    #[test]
    fn what_comes_and_goes_is_not_told_each_time() {
        let mut complaints = Complaints::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert!(complaints.is_due_at(About::To(1.into()), "lost", start));
        assert!(complaints.settle_at(About::To(1.into()), at(100)));
        assert!(!complaints.is_due_at(About::To(1.into()), "lost", at(200)));
        assert!(!complaints.settle_at(About::To(1.into()), at(300)), "nothing was told since the last time");
        assert!(
            complaints.is_due_at(About::To(1.into()), "lost", at(5_300)),
            "all was well for five seconds"
        );
        assert!(complaints.settle_at(About::To(1.into()), at(5_400)));
    }

    #[test]
    fn strangers_cannot_make_it_grow_without_bound() {
        let mut complaints = Complaints::default();
        let start = Instant::now();
        for n in 0..2 * MOST {
            complaints.is_due_at(About::Listening, &n.to_string(), start);
        }
        assert_eq!(complaints.told.len(), MOST);
        assert!(complaints.is_due_at(About::To(1.into()), "later", start + AGAIN));
        assert_eq!(complaints.told.len(), 1);
    }
}
