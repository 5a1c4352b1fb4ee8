//! Decides when a running member must discard its data. The process then exits, and resynchronizes from the other
//! servers after the restart ([`LostData`](crate::LostData)).

use std::collections::{BTreeMap, BTreeSet};

use ostler_engine::{CoreError, CoreStatus};
use ostler_replication::HistoryError;
use ostler_types::ServerId;
use ostler_types::quorum::Quorum;

/// Detects the conditions for a rejoin. Its methods return the reason to discard the data, if there is one.
pub struct Rejoin {
    /// Reason why an earlier startup could not use the data, if the data has since become usable. The ensemble may have
    /// started to admit this server under another node id.
    earlier_failure: Option<String>,
    voters: BTreeSet<ServerId>,
    /// Voters that belong to another cluster, with that cluster's id.
    other_clusters: BTreeMap<ServerId, u64>,
}

impl Rejoin {
    /// Creates the detector for a member with these configured voters. `earlier_failure` is the reason in the lost-data marker,
    /// if any.
    pub fn new(voters: BTreeSet<ServerId>, earlier_failure: Option<String>) -> Rejoin {
        Rejoin { earlier_failure, voters, other_clusters: BTreeMap::new() }
    }

    /// Handles a fatal error of the core.
    pub fn stopped(error: &CoreError) -> Option<String> {
        matches!(error, CoreError::History(HistoryError::LostLog(_))).then(|| error.to_string())
    }

    /// Handles the removal of this node from the membership.
    pub fn removed(&self) -> Option<String> {
        let earlier_failure = self.earlier_failure.as_ref()?;
        Some(format!(
            "the ensemble has replaced this node, because its data was unusable at an earlier start: \
             {earlier_failure}"
        ))
    }

    /// Records that a voter belongs to this server's cluster.
    pub fn peer_in_same_cluster(&mut self, server: ServerId) {
        self.other_clusters.remove(&server);
    }

    /// Records that a server belongs to another cluster. If a majority of the voters belongs to that cluster and this
    /// server's cluster has never had a leader, the majority has bootstrapped without this server, whose own cluster
    /// never formed.
    pub fn peer_in_other_cluster(
        &mut self,
        server: ServerId,
        cluster_id: u64,
        status: &CoreStatus,
    ) -> Option<String> {
        if self.voters.contains(&server) {
            self.other_clusters.insert(server, cluster_id);
        }
        (self.is_majority_in(cluster_id) && has_never_had_leader(status)).then(|| {
            format!(
                "the other servers have bootstrapped cluster {cluster_id:016x} without this server, whose \
                 own cluster has never had a write"
            )
        })
    }

    fn is_majority_in(&self, cluster_id: u64) -> bool {
        let in_cluster = self.other_clusters.values().filter(|&&of| of == cluster_id);
        Quorum::of(self.voters.len()).is_met_by(in_cluster.count())
    }
}

/// Whether the log contains at most the initial snapshot, at index 1. A leader appends an entry immediately. A sole
/// voter is excluded: it becomes leader as soon as it runs, and may have the only copy of its data.
fn has_never_had_leader(status: &CoreStatus) -> bool {
    status.last.0 <= 1 && status.membership.voters.len() != 1
}

#[cfg(test)]
mod tests {
    use ostler_replication::{LostLog, Nodes};
    use ostler_types::{LogIndex, NodeId, Term};

    use super::*;

    #[test]
    fn majority_must_be_in_the_same_other_cluster() {
        let mut rejoin = Rejoin::new((1..=3).map(|id: u8| id.into()).collect(), None);
        let mut is_leftover = |server: u8, cluster| {
            rejoin.other_clusters.insert(server.into(), cluster);
            rejoin.is_majority_in(7)
        };
        assert!(!is_leftover(2, 7), "that one may be the one that is alone");
        assert!(!is_leftover(3, 8));
        assert!(is_leftover(3, 7));
        rejoin.peer_in_same_cluster(2.into());
        assert!(!rejoin.is_majority_in(7));
    }

    /// Returns a member that is configured with `voters` voters.
    fn one_of(voters: u8) -> Rejoin {
        Rejoin::new((1..=voters).map(ServerId::from).collect(), None)
    }

    /// Returns the status of a core whose log ends at `last`, in a cluster of `voters` voters.
    fn status(last: u64, voters: u64) -> CoreStatus {
        let membership = Nodes { voters: (1..=voters).map(NodeId).collect(), learners: vec![] };
        CoreStatus { last: LogIndex(last), membership, ..CoreStatus::default() }
    }

    /// Reports that `servers` belong to cluster 7, and returns the resulting reason to rejoin.
    fn report_other_cluster(mut rejoin: Rejoin, servers: &[u8], status: &CoreStatus) -> Option<String> {
        servers.iter().fold(None, |_, &server| rejoin.peer_in_other_cluster(server.into(), 7, status))
    }

    #[test]
    fn only_copy_of_the_data_is_never_discarded() {
        let why = report_other_cluster(one_of(3), &[2, 3], &status(1, 3)).expect("it has only founded");
        assert!(why.contains("cluster 0000000000000007"), "{why}");
        assert!(report_other_cluster(one_of(3), &[2, 3], &status(0, 0)).is_some(), "it has only joined");
        assert_eq!(
            report_other_cluster(one_of(3), &[2, 3], &status(2, 3)),
            None,
            "its cluster has had a leader"
        );
        assert_eq!(
            report_other_cluster(one_of(3), &[2, 3], &status(1, 1)),
            None,
            "it may have been given data, alone"
        );
    }

    #[test]
    fn data_is_discarded_only_for_a_majority() {
        let status = status(1, 3);
        assert_eq!(
            report_other_cluster(one_of(3), &[2, 4, 5], &status),
            None,
            "observers and strangers do not count"
        );
        assert_eq!(report_other_cluster(one_of(4), &[2, 3], &status), None);
        assert_eq!(report_other_cluster(one_of(2), &[2], &status), None);
        assert!(report_other_cluster(one_of(5), &[2, 3, 4], &status).is_some());
    }

    #[test]
    fn lost_log_is_the_only_core_error_that_discards_data() {
        let lost = LostLog { acknowledged: LogIndex(9), last: LogIndex(5) };
        assert_eq!(Rejoin::stopped(&CoreError::History(lost.into())), Some(lost.to_string()));
        // In this case the leader may be the server that has lost data.
        let other = HistoryError::Diverged { index: LogIndex(5), ours: Term(1), theirs: Term(2) };
        assert_eq!(Rejoin::stopped(&CoreError::History(other)), None);
    }

    #[test]
    fn a_member_that_was_removed_keeps_its_data_unless_it_has_asked_for_a_new_node() {
        assert_eq!(one_of(3).removed(), None);
        let why = Rejoin::new(BTreeSet::new(), Some("a bit flipped".to_owned())).removed().unwrap();
        assert!(why.ends_with(": a bit flipped"), "{why}");
    }
}
