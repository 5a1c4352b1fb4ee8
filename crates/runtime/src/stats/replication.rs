//! Times the steps of replication. Up to ten log entries per second are followed, so the cost does not grow with the load.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ostler_engine::{CoreStatus, Persist};
use ostler_types::{LogIndex, NodeId, ServerId, Term};
use parking_lot::Mutex;

use super::{Distribution, Series};

/// Minimum interval between the entries that are followed.
const INTERVAL_US: u64 = 100_000;
/// Maximum number of entries that are followed at once.
const MAX_FOLLOWED: usize = 64;
/// Maximum number of servers with their own series.
const MAX_SERVERS: usize = 32;

/// Times since the leader proposed an entry. A follower compares the entry's timestamp with its own wall clock.
#[derive(Default)]
pub struct ReplicationStats {
    /// On a follower: until the entry arrives.
    pub received: Series,
    /// Until the entry is durable here.
    pub durable: Series,
    /// On the leader: until a quorum has acknowledged the entry.
    pub quorum: Series,
    /// On a follower: until it learns of the commit.
    pub commit_known: Series,
    /// On the leader: until each other server has acknowledged the entry.
    acknowledged: Mutex<BTreeMap<ServerId, Series>>,
}

impl ReplicationStats {
    /// Returns the times until acknowledgement, by server id.
    pub fn acknowledged(&self) -> Vec<(String, Distribution)> {
        self.acknowledged
            .lock()
            .iter()
            .map(|(server, series)| (server.to_string(), series.distribution()))
            .collect()
    }

    fn record_acknowledgement(&self, server: ServerId, took: Duration) {
        let mut all = self.acknowledged.lock();
        if all.len() >= MAX_SERVERS && !all.contains_key(&server) {
            // Removed servers have no recent measurements.
            all.retain(|_, series| series.recent_count() > 0);
        }
        if all.len() < MAX_SERVERS || all.contains_key(&server) {
            all.entry(server).or_default().record(took);
        }
    }

    pub(super) fn reset(&self) {
        [&self.received, &self.durable, &self.quorum, &self.commit_known].into_iter().for_each(Series::reset);
        self.acknowledged.lock().clear();
    }
}

/// Follows sampled entries through replication, and records their times in [`ReplicationStats`].
#[derive(Default)]
pub struct EntryTimer {
    followed: VecDeque<Followed>,
    next_us: u64,
}

struct Followed {
    term: Term,
    index: LogIndex,
    /// The time at which this server got the entry, and the entry's age at that time.
    seen_us: u64,
    age: Duration,
    /// The round that writes the entry, until it is durable.
    round: Option<u64>,
    is_committed: bool,
    acknowledged_by: Vec<NodeId>,
}

impl Followed {
    fn age(&self, now_us: u64) -> Duration {
        self.age + Duration::from_micros(now_us.saturating_sub(self.seen_us))
    }
}

impl EntryTimer {
    /// Follows the last entry of a round if a sample is due. `wall_ms` reads the wall clock, and is `None` on the leader.
    pub fn writing(
        &mut self,
        stats: &ReplicationStats,
        round: &Persist,
        wall_ms: Option<impl FnOnce() -> i64>,
        now_us: u64,
    ) {
        let Some(entry) = round.entries.last().filter(|_| now_us >= self.next_us) else { return };
        let Ok(Some(proposed_ms)) = ostler_engine::time_of(entry) else { return };
        // The leader's clock may be ahead.
        let age_ms = wall_ms.map(|wall_ms| wall_ms().saturating_sub(proposed_ms).try_into().unwrap_or(0));
        let age = age_ms.map(Duration::from_millis).inspect(|&age| stats.received.record(age));
        self.next_us = now_us + INTERVAL_US;
        if self.followed.len() == MAX_FOLLOWED {
            self.followed.pop_front();
        }
        self.followed.push_back(Followed {
            term: entry.term,
            index: entry.index,
            seen_us: now_us,
            age: age.unwrap_or_default(),
            round: Some(round.number),
            is_committed: false,
            acknowledged_by: Vec::new(),
        });
    }

    /// Whether any entry is followed. Otherwise the methods below have no effect.
    pub fn is_following(&self) -> bool {
        !self.followed.is_empty()
    }

    /// Records that round `number` and all earlier ones are durable.
    pub fn persisted(&mut self, stats: &ReplicationStats, number: u64, now_us: u64) {
        for entry in &mut self.followed {
            if entry.round.take_if(|round| *round <= number).is_some() {
                stats.durable.record(entry.age(now_us));
            }
        }
    }

    /// Records commits and acknowledgements. `linked` returns the server id of a node that is connected.
    pub fn advanced(
        &mut self,
        stats: &ReplicationStats,
        status: &CoreStatus,
        linked: impl Fn(NodeId) -> Option<ServerId>,
        now_us: u64,
    ) {
        self.followed.retain_mut(|entry| {
            // Another leader may have replaced the entry.
            if entry.term != status.term {
                return false;
            }
            let age = entry.age(now_us);
            if status.committed >= entry.index && !std::mem::replace(&mut entry.is_committed, true) {
                if status.is_leader { &stats.quorum } else { &stats.commit_known }.record(age);
            }
            let mut is_pending = entry.round.is_some() || !entry.is_committed;
            for peer in &status.peers {
                let Some(server) = linked(peer.node) else { continue };
                if peer.matched < entry.index {
                    is_pending = true;
                } else if !entry.acknowledged_by.contains(&peer.node) {
                    entry.acknowledged_by.push(peer.node);
                    stats.record_acknowledgement(server, age);
                }
            }
            is_pending
        });
    }
}

#[cfg(test)]
mod tests {
    use ostler_replication::PeerProgress;

    use super::*;

    /// Returns a timer that has followed entry 5 of term 1, in round 3, since time 0.
    fn following(age_ms: u64) -> EntryTimer {
        let entry = Followed {
            term: Term(1),
            index: LogIndex(5),
            seen_us: 0,
            age: Duration::from_millis(age_ms),
            round: Some(3),
            is_committed: false,
            acknowledged_by: Vec::new(),
        };
        EntryTimer { followed: [entry].into(), next_us: 0 }
    }

    /// The status of a leader whose peers 2, 3 ... have these entries, or of a follower if there are none.
    fn status(committed: u64, matched: &[u64]) -> CoreStatus {
        let peer = |(node, &matched)| PeerProgress {
            received: LogIndex(matched),
            node: NodeId(node),
            matched: LogIndex(matched),
            voter: true,
            active: true,
            in_snapshot: false,
        };
        let peers = (2..).zip(matched).map(peer).collect();
        let (term, committed) = (Term(1), LogIndex(committed));
        CoreStatus { is_leader: !matched.is_empty(), term, committed, peers, ..CoreStatus::default() }
    }

    fn linked(node: NodeId) -> Option<ServerId> {
        (node.0 < 4).then(|| (node.0 as u8).into())
    }

    fn total(series: &Series) -> (u64, f64) {
        (series.distribution().count, series.distribution().sum)
    }

    #[test]
    fn a_leader_times_the_quorum_and_each_connected_server_once() {
        let (stats, mut timer) = (ReplicationStats::default(), following(0));
        timer.persisted(&stats, 2, 500);
        timer.persisted(&stats, 3, 1_000);
        for (now_us, committed, matched) in
            [(1_000, 4, [4, 4, 0]), (2_000, 5, [5, 4, 0]), (8_000, 6, [6, 5, 0])]
        {
            assert!(timer.is_following());
            timer.advanced(&stats, &status(committed, &matched), linked, now_us);
        }
        assert!(!timer.is_following(), "server 4 is not connected");
        assert_eq!(
            [&stats.durable, &stats.quorum, &stats.commit_known].map(total),
            [(1, 1.0), (1, 2.0), (0, 0.0)]
        );
        let sums: Vec<_> =
            stats.acknowledged().into_iter().map(|(server, times)| (server, times.sum)).collect();
        assert_eq!(sums, [("2".to_owned(), 2.0), ("3".to_owned(), 8.0)]);
    }

    #[test]
    fn a_follower_adds_the_age_at_arrival() {
        let (stats, mut timer) = (ReplicationStats::default(), following(3));
        timer.advanced(&stats, &status(5, &[]), linked, 1_000);
        timer.persisted(&stats, 4, 5_000);
        assert_eq!(
            [&stats.commit_known, &stats.durable, &stats.quorum].map(total),
            [(1, 4.0), (1, 8.0), (0, 0.0)]
        );
    }

    #[test]
    fn entries_of_an_earlier_term_are_not_timed() {
        let (stats, mut timer) = (ReplicationStats::default(), following(0));
        timer.advanced(&stats, &CoreStatus { term: Term(2), ..status(9, &[9]) }, linked, 1_000);
        assert!(!timer.is_following() && stats.acknowledged().is_empty() && total(&stats.quorum).0 == 0);
    }
}
