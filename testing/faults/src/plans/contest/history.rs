//! What each session has believed, and the checks for two holders and for early expiry.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::wire::Transcript;

/// The periods in which something was true. The current one ends at `Duration::MAX`.
#[derive(Clone, Debug, Default)]
pub struct Periods(Vec<Range<Duration>>);

impl Periods {
    pub fn is_open(&self) -> bool {
        self.0.last().is_some_and(|last| last.end == Duration::MAX)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns whether this is a change.
    pub fn set(&mut self, is_true: bool, at: Duration) -> bool {
        match (self.is_open(), is_true, self.0.last_mut()) {
            (true, false, Some(last)) => last.end = at,
            (false, true, _) => self.0.push(at..Duration::MAX),
            _ => return false,
        }
        true
    }

    fn intersection(&self, other: &Periods) -> Periods {
        let pairs =
            self.0.iter().flat_map(|a| other.0.iter().map(|b| a.start.max(b.start)..a.end.min(b.end)));
        Periods(pairs.filter(|both| !both.is_empty()).collect())
    }
}

/// A library's reports to its application about one session.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub connected: Periods,
    /// For each lock, from the result that granted it until its release was requested.
    pub locks: BTreeMap<String, Periods>,
}

#[derive(Debug, Default)]
pub struct History {
    pub contender: String,
    pub detects_silence: bool,
    pub view: View,
    pub transcript: Transcript,
    /// When another client saw that the session's ephemeral znodes were gone.
    pub seen_gone: Option<Duration>,
}

impl History {
    /// The periods in which the application relies on its session. Where the library has no timer, it has to keep one itself.
    fn trusted(&self) -> Periods {
        if self.detects_silence {
            return self.view.connected.clone();
        }
        let mut leases: Vec<Range<Duration>> = Vec::new();
        for request in &self.transcript.answered {
            let lease = request.end..request.start + self.transcript.timeout;
            match leases.last_mut() {
                Some(last) if lease.start <= last.end => last.end = last.end.max(lease.end),
                _ => leases.push(lease),
            }
        }
        self.view.connected.intersection(&Periods(leases))
    }

    fn early_expiry(&self) -> Option<String> {
        let Transcript { session, timeout, answered, told_expired, .. } = &self.transcript;
        let expired = *told_expired.iter().chain(&self.seen_gone).min()?;
        let sent = answered.iter().map(|request| request.start).max()?;
        (expired < sent + *timeout).then(|| {
            format!(
                "session {session:#x} of {} had expired at {expired:.3?}, within {timeout:?} of an answered request of {sent:.3?}",
                self.contender
            )
        })
    }
}

/// Returns the violated guarantees.
pub fn check(histories: &[History]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut holders: BTreeMap<&str, Vec<(&str, Periods)>> = BTreeMap::new();
    for history @ History { contender, view, transcript, .. } in histories {
        violations.extend(transcript.violations.first().map(|text| format!("{contender} {text}")));
        violations.extend(history.early_expiry());
        for (lock, granted) in &view.locks {
            let (held, rivals) = (granted.intersection(&history.trusted()), holders.entry(lock).or_default());
            violations.extend(rivals.iter().find_map(|(rival, other)| {
                let both = held.intersection(other).0.into_iter().next()?;
                Some(format!("two holders of {lock} during {both:.3?}: {rival} and {contender}"))
            }));
            rivals.push((contender, held));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Alternately opens and closes a period at these seconds.
    fn periods(changes: &[u64]) -> Periods {
        let mut periods = Periods::default();
        for (index, &second) in changes.iter().enumerate() {
            periods.set(index.is_multiple_of(2), Duration::from_secs(second));
        }
        periods
    }

    fn holder(lock: &str, granted: &[u64], connected: &[u64]) -> History {
        let view = View { connected: periods(connected), locks: [(lock.into(), periods(granted))].into() };
        History { view, detects_silence: true, ..History::default() }
    }

    fn transcript(answered: &[u64]) -> Transcript {
        Transcript {
            timeout: Duration::from_secs(10),
            answered: periods(answered).0,
            ..Transcript::default()
        }
    }

    fn overlaps_a_holder_from_20_to_30(history: History) -> bool {
        check(&[history, holder("/l", &[20, 30], &[0])]).iter().any(|text| text.contains("two holders"))
    }

    #[test]
    fn a_lock_is_held_until_its_release_whenever_the_library_is_connected() {
        let overlaps = overlaps_a_holder_from_20_to_30;
        assert!(overlaps(holder("/l", &[1, 21], &[0])));
        assert!(!overlaps(holder("/l", &[1, 20, 30], &[0])));
        assert!(!overlaps(holder("/other", &[1], &[0])));
        assert!(!overlaps(holder("/l", &[1], &[0, 5])));
        assert!(overlaps(holder("/l", &[1], &[0, 5, 18, 22])));
    }

    #[test]
    fn only_a_library_without_a_timer_relies_on_its_answered_requests() {
        let overlaps = |detects_silence, answered| {
            let transcript = transcript(answered);
            overlaps_a_holder_from_20_to_30(History {
                detects_silence,
                transcript,
                ..holder("/l", &[1], &[0])
            })
        };
        assert!(overlaps(true, &[0, 1, 9, 15]));
        assert!(!overlaps(false, &[0, 1, 9, 15]));
        assert!(overlaps(false, &[0, 1, 5, 6, 11, 12]));
    }

    #[test]
    fn the_timeout_counts_from_the_sending_of_the_last_answered_request() {
        let is_early = |told: Option<u64>, gone: Option<u64>| {
            let transcript =
                Transcript { told_expired: told.map(Duration::from_secs), ..transcript(&[5, 6, 2, 9]) };
            !check(&[History { transcript, seen_gone: gone.map(Duration::from_secs), ..History::default() }])
                .is_empty()
        };
        assert!(!is_early(None, None));
        assert!(!is_early(Some(15), Some(15)));
        assert!(is_early(Some(14), None));
        assert!(is_early(Some(40), Some(14)));
        assert!(is_early(None, Some(3)), "a request was answered after the expiry");
    }
}
