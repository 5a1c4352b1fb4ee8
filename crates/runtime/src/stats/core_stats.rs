//! Counters updated by the core.

use std::collections::BTreeMap;

use ostler_diagnosis::Cause;
use ostler_tree::{EndCause, QuotaExceeded};
use ostler_types::time::MonoTime;
use parking_lot::Mutex;

use super::{Number, ReplicationStats, Series};

/// Labels for the ways a session ends, as in the session records.
const ENDS: [(EndCause, &str); 4] = [
    (EndCause::Closed, "closed"),
    (EndCause::Expired, "expired"),
    (EndCause::Killed, "killed"),
    (EndCause::Replaced, "replaced"),
];
/// Labels for the causes of expiry, as in `ostler session explain`.
const CAUSES: [(Cause, &str); 11] = [
    (Cause::ClientSilent, "client_silent"),
    (Cause::ClientGone, "client_gone"),
    (Cause::ClientMisbehaved, "client_misbehaved"),
    (Cause::ServerStopped, "server_stopped"),
    (Cause::ServerCutOff, "server_cut_off"),
    (Cause::ServerStalled, "server_stalled"),
    (Cause::ServerUnreachable, "server_unreachable"),
    (Cause::ServerOverloaded, "server_overloaded"),
    (Cause::Rebalanced, "rebalanced"),
    (Cause::SlowHandshake, "slow_handshake"),
    (Cause::Unknown, "unknown"),
];

#[derive(Default)]
pub struct CoreStats {
    /// Duration of elections: from startup or the loss of a leader until there is a new one.
    pub elections: Series,
    /// Time from the proposal of a log entry to its application here, measured across the clocks of both machines.
    pub propagation: Series,
    pub replication: ReplicationStats,
    counts: Mutex<Counts>,
}

/// Counters since the start or the last reset.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Number of elections that this server has seen start.
    pub elections_started: u64,
    looking_since: Option<MonoTime>,
    /// Sessions that ended while this server led, in the order of [`ENDS`].
    ended: [u64; ENDS.len()],
    /// Sessions that this server held and that expired, in the order of [`CAUSES`].
    expired: [u64; CAUSES.len()],
    /// Number of times that a peer's state diverged while this server was leader.
    pub differences: u64,
    /// Writes refused by a quota while this server led, by top-level znode.
    pub quota_errors: BTreeMap<String, u64>,
}

impl CoreStats {
    /// Records that a leader was elected or lost.
    pub fn leader(&self, is_known: bool, now: MonoTime) {
        let mut counts = self.counts.lock();
        // A direct change from one leader to another also counts as an election.
        if counts.looking_since.is_none() {
            counts.elections_started += 1;
            counts.looking_since = Some(now);
        }
        if is_known && let Some(since) = counts.looking_since.take() {
            self.elections.record(now.since(since).to_duration());
        }
    }

    /// Counts a session that ended while this server is leader.
    pub(crate) fn session_ended(&self, end: EndCause) {
        count(&mut self.counts.lock().ended, &ENDS, end);
    }

    /// Counts an expired session that this server owned.
    pub(crate) fn session_expired(&self, cause: Cause) {
        count(&mut self.counts.lock().expired, &CAUSES, cause);
    }

    /// Counts a peer whose state diverged from this leader's.
    pub(crate) fn peer_diverged(&self) {
        self.counts.lock().differences += 1;
    }

    /// Counts the writes of this server's clients that quotas have refused.
    pub(crate) fn count_quota_refusals<'q>(&self, refusals: impl IntoIterator<Item = &'q QuotaExceeded>) {
        let mut counts = self.counts.lock();
        for quota in refusals {
            *counts.quota_errors.entry(top_level(&quota.path).to_owned()).or_default() += 1;
        }
    }

    pub fn forget_quota_errors(&self, top: &str) {
        self.counts.lock().quota_errors.remove(top);
    }

    pub fn counts(&self) -> Counts {
        self.counts.lock().clone()
    }

    /// Resets all counters.
    pub fn reset(&self) {
        self.elections.reset();
        self.propagation.reset();
        self.replication.reset();
        let mut counts = self.counts.lock();
        *counts = Counts { looking_since: counts.looking_since, ..Counts::default() };
    }
}

impl Counts {
    /// Sessions that ended while this server led, by cause.
    pub fn ended(&self) -> Vec<(String, Number)> {
        named(&ENDS, &self.ended)
    }

    /// Sessions that this server held and that expired, by cause.
    pub fn expired(&self) -> Vec<(String, Number)> {
        named(&CAUSES, &self.expired)
    }

    /// Sessions that expired while this server led.
    pub fn sessions_expired(&self) -> u64 {
        let index = ENDS.iter().position(|&(end, _)| end == EndCause::Expired);
        index.map_or(0, |index| self.ended[index])
    }
}

fn count<K: PartialEq, const N: usize>(counts: &mut [u64; N], names: &[(K, &str); N], key: K) {
    if let Some(index) = names.iter().position(|(known, _)| *known == key) {
        counts[index] += 1;
    }
}

/// Returns all counts by name, including zeros: Prometheus needs the 0 to detect the first increase.
fn named<K>(names: &[(K, &str)], counts: &[u64]) -> Vec<(String, Number)> {
    names.iter().zip(counts).map(|((_, name), &count)| ((*name).to_owned(), count.into())).collect()
}

/// The name of the top-level znode that a path is below, which ZooKeeper calls its namespace.
pub fn top_level(path: &str) -> &str {
    path.trim_start_matches('/').split('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_lasts_from_the_loss_of_a_leader_to_the_next() {
        let stats = CoreStats::default();
        for (is_known, now) in [(false, 100), (false, 120), (true, 150), (false, 1_000), (true, 1_400)] {
            stats.leader(is_known, MonoTime(now));
        }
        let times = stats.elections.distribution();
        assert_eq!(
            (stats.counts().elections_started, times.count, times.min, times.max),
            (2, 2, 50.0, 400.0)
        );
        stats.leader(true, MonoTime(2_000));
        assert_eq!((stats.counts().elections_started, stats.elections.distribution().min), (3, 0.0));
        stats.reset();
        assert_eq!((stats.counts().elections_started, stats.elections.distribution().count), (0, 0));
    }

    #[test]
    fn ends_of_sessions_are_counted_by_cause() {
        let stats = CoreStats::default();
        [EndCause::Closed, EndCause::Expired, EndCause::Expired]
            .into_iter()
            .for_each(|end| stats.session_ended(end));
        stats.session_expired(Cause::of_last_end(Some("peer_closed")));
        let counts = stats.counts();
        let of = |all: Vec<(String, Number)>, name: &str| {
            all.into_iter().find_map(|(known, count)| (known == name).then_some(count)).unwrap()
        };
        assert_eq!(counts.sessions_expired(), 2);
        assert_eq!([of(counts.ended(), "closed"), of(counts.ended(), "killed")], [1u64.into(), 0u64.into()]);
        assert_eq!(of(counts.expired(), "client_gone"), 1u64.into());
        for end in [None, Some("shutdown"), Some("lease_over"), Some("not_reading"), Some("moved")] {
            let cause = Cause::of_last_end(end);
            assert!(CAUSES.iter().any(|&(known, _)| known == cause), "{cause:?} would not be counted");
        }
    }
}
