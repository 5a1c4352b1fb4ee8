//! The identity of a data directory.

use std::fmt;

/// The cluster and the disk that a file belongs to. Every segment header and every snapshot has it.
///
/// A node id identifies a disk, whereas `myid` identifies a server. It is a random 64-bit number, generated once per
/// disk. A server that has lost its disk rejoins with a new node id, because the empty disk has no record of the old
/// node's votes and acknowledged entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct Identity {
    /// Cluster id, generated at bootstrap.
    pub cluster_id: u64,
    /// Node id, generated when the disk was first used.
    pub node_id: u64,
}

/// Tag in the low bits of the id of a cluster that [restricts HTTP](Identity::restricts_http). Every member learns the
/// cluster id when it joins, and every release preserves it, so the tag needs no format of its own. One untagged id in
/// 16 million matches by chance.
const HTTP_RESTRICTION_TAG: u64 = 0x57_1e03;
const TAG_BITS: u32 = 24;
/// Tag above the first one, in the id of a cluster that [hides authors](Identity::hides_authors). Release 0.3 needs the first one
/// unchanged. This one is short, so that 28 bits stay random; one cluster of that release in 4,096 matches by chance.
const HIDDEN_AUTHORS_TAG: u64 = 0xa04;
const AUTHORS_TAG_BITS: u32 = 12;

impl Identity {
    /// Returns the identity of the server that bootstraps a new cluster. `random` makes the cluster id unique.
    pub fn for_new_cluster(random: u64, node_id: u64) -> Identity {
        Identity::from_seed(Identity::new_seed(random), node_id)
    }

    /// Returns a seed for servers that derive the id of a new cluster independently. It carries the defaults of this release.
    pub fn new_seed(random: u64) -> u64 {
        random << AUTHORS_TAG_BITS | HIDDEN_AUTHORS_TAG
    }

    /// Returns an identity in the cluster with this [seed](Self::new_seed). Every release since 0.3.0 derives the same one.
    pub fn from_seed(seed: u64, node_id: u64) -> Identity {
        Identity { cluster_id: seed << TAG_BITS | HTTP_RESTRICTION_TAG, node_id }
    }

    /// Whether the cluster by default shows the identities in the change history only to administrators. Clusters bootstrapped
    /// before release 0.4.0 do not.
    pub fn hides_authors(self) -> bool {
        has_authors_tag(self.cluster_id)
    }

    /// Whether the cluster by default refuses anonymous HTTP requests for znodes from other machines. Clusters
    /// bootstrapped before release 0.3.0 do not.
    pub fn restricts_http(self) -> bool {
        has_tag(self.cluster_id)
    }

    /// Adapts a [new cluster's](Self::for_new_cluster) identity for a cluster that is restored or recovered from the
    /// data of cluster `predecessor`, so that it keeps the predecessor's defaults.
    pub fn succeeding(self, predecessor: u64) -> Identity {
        let differs = |has: fn(u64) -> bool| u64::from(has(self.cluster_id) && !has(predecessor));
        Identity {
            cluster_id: self.cluster_id ^ differs(has_tag) ^ (differs(has_authors_tag) << TAG_BITS),
            ..self
        }
    }

    /// Returns the id that names the folder of the cluster's backups. `deployment` is the id of its last relocation, or 0. A restore takes
    /// the result for the cluster id, so it has the same defaults.
    pub fn backup_id(self, deployment: u64) -> u64 {
        let bits = TAG_BITS + AUTHORS_TAG_BITS;
        if deployment == 0 { self.cluster_id } else { deployment << bits | (self.cluster_id % (1 << bits)) }
    }

    /// Returns the id of a deployment that keeps the cluster's first folder of backups.
    pub fn first_deployment(self) -> u64 {
        (self.cluster_id >> (TAG_BITS + AUTHORS_TAG_BITS)).max(1)
    }
}

fn has_tag(cluster_id: u64) -> bool {
    cluster_id % (1 << TAG_BITS) == HTTP_RESTRICTION_TAG
}

fn has_authors_tag(cluster_id: u64) -> bool {
    has_tag(cluster_id) && (cluster_id >> TAG_BITS) % (1 << AUTHORS_TAG_BITS) == HIDDEN_AUTHORS_TAG
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {:016x} node {:016x}", self.cluster_id, self.node_id)
    }
}

/// The identity that the caller expects a directory to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectIdentity {
    /// The directory must hold data already; its identity is taken from there.
    Existing,
    /// The directory must be empty and gets this identity, or belong to it already.
    Exactly(Identity),
    /// An empty directory gets this identity; one with data keeps its own.
    OrCreate(Identity),
}

impl ExpectIdentity {
    /// The identity that existing data must have, if the caller requires one.
    pub(crate) fn required(self) -> Option<Identity> {
        match self {
            ExpectIdentity::Exactly(identity) => Some(identity),
            ExpectIdentity::Existing | ExpectIdentity::OrCreate(_) => None,
        }
    }

    /// The identity that an empty directory gets, if the caller allows an empty one.
    pub(crate) fn for_empty(self) -> Option<Identity> {
        match self {
            ExpectIdentity::Exactly(identity) | ExpectIdentity::OrCreate(identity) => Some(identity),
            ExpectIdentity::Existing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_clusters_restrict_http_and_successors_keep_the_default_of_their_data() {
        let (new, old) =
            (Identity::for_new_cluster(0xabc, 1), Identity { cluster_id: 0x8f3a_61c2_77d0_4be9, node_id: 1 });
        assert_eq!(new.cluster_id, 0xabca_0457_1e03, "the mark is durable");
        assert!(new.restricts_http() && !old.restricts_http());
        assert!(Identity::for_new_cluster(2, 1).succeeding(new.cluster_id).restricts_http());
        assert!(!Identity::for_new_cluster(2, 1).succeeding(old.cluster_id).restricts_http());
    }

    #[test]
    fn only_clusters_of_this_release_and_their_successors_hide_authors() {
        let of_0_3 = Identity::from_seed(0xabc, 1);
        assert_eq!(of_0_3.cluster_id, 0xa_bc57_1e03);
        let of_0_2 = Identity { cluster_id: 0x8f3a_6a04_77d0_4be9, node_id: 1 };
        for (identity, expected) in [
            (Identity::for_new_cluster(7, 1), (true, true)),
            (of_0_3, (true, false)),
            (of_0_2, (false, false)),
        ] {
            let successor = Identity::for_new_cluster(2, 1).succeeding(identity.cluster_id);
            assert_eq!(
                [identity, successor].map(|it| (it.restricts_http(), it.hides_authors())),
                [expected; 2]
            );
        }
    }
}
