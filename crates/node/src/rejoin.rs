//! Decides when a running member must discard its data. The process then exits, and resynchronizes from the other
//! servers after the restart ([`LostData`](crate::LostData)).

use std::collections::{BTreeMap, BTreeSet};

use ostler_engine::{CoreError, CoreStatus};
use ostler_replication::HistoryError;
use ostler_types::ServerId;

/// Detects the conditions for a rejoin. Its methods return the reason to discard the data, if there is one.
pub struct Rejoin {
    /// Reason why an earlier startup could not use the data, if the data has since become usable. The ensemble may have
    /// started to admit this server under another node id.
    before: Option<String>,
    voters: BTreeSet<ServerId>,
    /// Voters that belong to another cluster, with that cluster's id.
    elsewhere: BTreeMap<ServerId, u64>,
}

impl Rejoin {
    /// Creates the detector for a member with these configured voters. `before` is the reason in the lost-data marker,
    /// if any.
    pub fn new(voters: BTreeSet<ServerId>, before: Option<String>) -> Rejoin {
        Rejoin { before, voters, elsewhere: BTreeMap::new() }
    }

    /// Handles a fatal error of the core.
    pub fn stopped(error: &CoreError) -> Option<String> {
        matches!(error, CoreError::History(HistoryError::LostLog(_))).then(|| error.to_string())
    }

    /// Handles the removal of this node from the membership.
    pub fn removed(&self) -> Option<String> {
        let before = self.before.as_ref()?;
        Some(format!(
            "the ensemble has replaced this node, because its data was unusable at an earlier start: {before}"
        ))
    }

    /// Records that a voter belongs to this server's cluster.
    pub fn is_here(&mut self, server: ServerId) {
        self.elsewhere.remove(&server);
    }

    /// Records that a server belongs to another cluster. If a majority of the voters belongs to that cluster and this
    /// server's cluster has never had a leader, the majority has bootstrapped without this server, whose own cluster
    /// never formed.
    pub fn is_elsewhere(&mut self, server: ServerId, cluster_id: u64, status: &CoreStatus) -> Option<String> {
        if self.voters.contains(&server) {
            self.elsewhere.insert(server, cluster_id);
        }
        (self.is_left_alone(cluster_id) && has_only_begun(status)).then(|| {
            format!(
                "the other servers have bootstrapped cluster {cluster_id:016x} without this server, whose \
                 own cluster has never had a write"
            )
        })
    }

    fn is_left_alone(&self, cluster_id: u64) -> bool {
        self.elsewhere.values().filter(|&&of| of == cluster_id).count() * 2 > self.voters.len()
    }
}

/// Whether the log contains at most the initial snapshot, at index 1. A leader appends an entry immediately. A sole
/// voter is excluded: it becomes leader as soon as it runs, and may have the only copy of its data.
fn has_only_begun(status: &CoreStatus) -> bool {
    status.last.0 <= 1 && status.membership.voters.len() != 1
}

#[cfg(test)]
mod tests {
    use ostler_replication::{LostLog, Nodes};
    use ostler_types::{LogIndex, NodeId, Term};

    use super::*;

    #[test]
    fn a_server_is_left_alone_if_most_voters_have_one_other_cluster() {
        let mut rejoin = Rejoin::new((1..=3).map(|id: u8| id.into()).collect(), None);
        let mut is_left = |server: u8, cluster| {
            rejoin.elsewhere.insert(server.into(), cluster);
            rejoin.is_left_alone(7)
        };
        assert!(!is_left(2, 7), "that one may be the one that is alone");
        assert!(!is_left(3, 8));
        assert!(is_left(3, 7));
        rejoin.is_here(2.into());
        assert!(!rejoin.is_left_alone(7));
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
    fn hears(mut rejoin: Rejoin, servers: &[u8], status: &CoreStatus) -> Option<String> {
        servers.iter().fold(None, |_, &server| rejoin.is_elsewhere(server.into(), 7, status))
    }

    #[test]
    fn data_that_the_others_do_not_have_is_never_given_up() {
        let why = hears(one_of(3), &[2, 3], &status(1, 3)).expect("it has only founded");
        assert!(why.contains("cluster 0000000000000007"), "{why}");
        assert!(hears(one_of(3), &[2, 3], &status(0, 0)).is_some(), "it has only joined");
        assert_eq!(hears(one_of(3), &[2, 3], &status(2, 3)), None, "its cluster has had a leader");
        assert_eq!(hears(one_of(3), &[2, 3], &status(1, 1)), None, "it may have been given data, alone");
    }

    #[test]
    fn data_is_given_up_only_for_more_than_half_of_the_voters() {
        let status = status(1, 3);
        assert_eq!(hears(one_of(3), &[2, 4, 5], &status), None, "observers and strangers do not count");
        assert_eq!(hears(one_of(4), &[2, 3], &status), None);
        assert_eq!(hears(one_of(2), &[2], &status), None);
        assert!(hears(one_of(5), &[2, 3, 4], &status).is_some());
    }

    #[test]
    fn of_the_errors_of_a_core_only_a_lost_log_gives_the_data_up() {
        let lost = LostLog { acknowledged: LogIndex(9), last: LogIndex(5) };
        assert_eq!(Rejoin::stopped(&CoreError::History(lost.into())), Some(lost.to_string()));
        // In this case the leader may be the server that has lost data.
        let other = HistoryError::Contradicted { index: LogIndex(5), ours: Term(1), theirs: Term(2) };
        assert_eq!(Rejoin::stopped(&CoreError::History(other)), None);
    }

    #[test]
    fn a_member_that_was_removed_keeps_its_data_unless_it_has_asked_for_a_new_node() {
        assert_eq!(one_of(3).removed(), None);
        let why = Rejoin::new(BTreeSet::new(), Some("a bit flipped".to_owned())).removed().unwrap();
        assert!(why.ends_with(": a bit flipped"), "{why}");
    }
}
