//! The periods in which no client could keep its session alive.

use std::ops::Range;

use super::Journal;
use super::observation::{Fact, Witnesses};
use super::observer::QUORUM_GAP_MS;

impl Journal {
    /// Returns the past periods in which no server had a quorum, in Unix milliseconds and oldest first. They include the time in
    /// which a standalone server was down, but none in which a release without a history may have been serving.
    pub fn outages(&self) -> Vec<Range<i64>> {
        let (mut contacts, mut upgrades) = (Vec::new(), Vec::new());
        for seen in self.observations() {
            match seen.fact {
                Fact::Quorum { witnesses } => {
                    contacts.push((seen.at_ms, seen.until_ms, witnesses != Witnesses::Some))
                }
                Fact::Run { has_older_data: true, .. } => upgrades.push(seen.at_ms),
                _ => {}
            }
        }
        contacts.sort_unstable();
        let (mut outages, mut last) = (Vec::new(), None);
        for (at_ms, until_ms, is_complete) in contacts {
            if let Some((last_ms, true)) = last
                && at_ms - last_ms > QUORUM_GAP_MS
                && !upgrades.iter().any(|upgrade_ms| (last_ms..=at_ms).contains(upgrade_ms))
            {
                outages.push(last_ms..at_ms);
            }
            last = last.max(Some((until_ms, is_complete)));
        }
        outages
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Observer, Reading};
    use super::*;

    /// Returns the start and end of the outages between these runs: a server, and the seconds in which it had a quorum.
    fn outages(witnesses: Witnesses, runs: &[(i64, Range<i64>)]) -> Vec<(i64, i64)> {
        let mut journal = Journal::default();
        for (server, seconds) in runs {
            let mut observer = Observer::new(*server, seconds.start * 1_000, "1", false);
            for now_ms in seconds.clone().map(|second| second * 1_000) {
                observer.observe(
                    &mut journal,
                    &Reading { now_ms, contact_ms: Some(now_ms), witnesses, ..Reading::default() },
                );
            }
        }
        journal.outages().iter().map(|outage| (outage.start, outage.end)).collect()
    }

    #[test]
    fn an_outage_is_a_period_in_which_no_server_has_a_quorum() {
        let restart = [(1, 1..11), (1, 33..40)];
        assert_eq!(outages(Witnesses::Standalone, &restart), [(10_000, 33_000)]);
        assert_eq!(outages(Witnesses::Some, &restart), []);
        assert_eq!(outages(Witnesses::All, &[(1, 1..11), (1, 33..40), (2, 0..50)]), []);
        assert_eq!(outages(Witnesses::All, &[(1, 1..11), (1, 33..40), (2, 0..21)]), [(20_000, 33_000)]);
    }
}
