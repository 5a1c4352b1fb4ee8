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

/// The low bits of a new cluster's id. Release 0.7.0 derives the same id from a seed, and opens its HTTP port without them.
const TAG: u64 = 0x57_1e03;
const TAG_BITS: u32 = 24;
/// The low bits of a new seed. Release 0.7.0 shows the authors of changes to all clients without them.
const SEED_TAG: u64 = 0xa04;
const SEED_TAG_BITS: u32 = 12;

impl Identity {
    /// Returns the identity of the server that bootstraps a new cluster. `random` makes the cluster id unique.
    pub fn for_new_cluster(random: u64, node_id: u64) -> Identity {
        Identity::from_seed(Identity::new_seed(random), node_id)
    }

    /// Returns a seed for servers that derive the id of a new cluster independently.
    pub fn new_seed(random: u64) -> u64 {
        random << SEED_TAG_BITS | SEED_TAG
    }

    /// Returns an identity in the cluster with this [seed](Self::new_seed).
    pub fn from_seed(seed: u64, node_id: u64) -> Identity {
        Identity { cluster_id: seed << TAG_BITS | TAG, node_id }
    }

    /// Returns the id that names the folder of the cluster's backups. `deployment` is the id of its last relocation, or 0.
    pub fn backup_id(self, deployment: u64) -> u64 {
        let bits = TAG_BITS + SEED_TAG_BITS;
        if deployment == 0 { self.cluster_id } else { deployment << bits | (self.cluster_id % (1 << bits)) }
    }

    /// Returns the id of a deployment that keeps the cluster's first folder of backups.
    pub fn first_deployment(self) -> u64 {
        (self.cluster_id >> (TAG_BITS + SEED_TAG_BITS)).max(1)
    }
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
