//! Decides whether a data directory has every acknowledged write, for all commands that read one.
//!
//! A write is acknowledged once a majority of the voters has it on disk, so one member's directory cannot prove that it is
//! complete. The proof is that of an election: the directory's log is at least as up to date as those of a majority. Zxids
//! cannot replace this comparison, because logs that have diverged count epochs separately.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use ostler_storage::Identity;
use ostler_types::NodeId;
use ostler_types::quorum::Quorum;
use serde::{Deserialize, Serialize, Serializer};

/// The limits of a backup as evidence.
pub(crate) const OF_A_BACKUP: &str = "A snapshot or backup is one server's copy, and cannot prove that no write was \
    acknowledged after it. Any such write is lost";

/// The last entry of a directory's log. `ostler check --json` prints it, and `--compare` reads it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// In hex.
    pub cluster_id: String,
    /// In hex.
    pub node_id: String,
    pub term: u64,
    pub index: u64,
    pub status: DirStatus,
}

/// The state of a directory's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirStatus {
    /// Also the status of every directory of a release before 0.5.0.
    Stopped,
    /// It crashed, or stopped before its disk had caught up.
    Interrupted,
    Running,
    /// The data is corrupt, outdated or has diverged.
    Lost,
}

/// Whether a directory has every acknowledged write. `Display` prints a sentence without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completeness {
    Proven,
    /// Nothing suggests that a write is missing.
    Unproven,
    Interrupted,
    Lost,
    /// This other directory has a newer log.
    Behind(PathBuf),
    /// The comparison covers too few voters.
    NoMajority {
        compared: usize,
        voters: usize,
    },
}

impl LogEnd {
    pub(crate) fn new(identity: Identity, (term, index): (u64, u64), status: DirStatus) -> LogEnd {
        LogEnd { cluster_id: hex(identity.cluster_id), node_id: hex(identity.node_id), term, index, status }
    }

    /// Assesses the directory without knowing its voters.
    pub(crate) fn alone(&self) -> Completeness {
        match self.status {
            DirStatus::Stopped | DirStatus::Running => Completeness::Unproven,
            DirStatus::Interrupted => Completeness::Interrupted,
            DirStatus::Lost => Completeness::Lost,
        }
    }

    /// Assesses the directory by the `voters` after its last entry, and by `others` of stopped servers of its cluster.
    ///
    /// The last change of voters need not be committed: it concerns one node, so the majorities before and after it overlap.
    pub(crate) fn among(&self, voters: &BTreeSet<NodeId>, others: &[(PathBuf, LogEnd)]) -> Completeness {
        if self.status == DirStatus::Lost {
            return Completeness::Lost;
        }
        let usable = || others.iter().filter(|(_, other)| other.status != DirStatus::Lost);
        let newest = usable().max_by_key(|(_, other)| other.position());
        if let Some((path, _)) = newest.filter(|(_, other)| other.position() > self.position()) {
            return Completeness::Behind(path.clone());
        }
        let nodes: BTreeSet<&String> =
            usable().map(|(_, end)| end).chain([self]).map(|end| &end.node_id).collect();
        let compared = voters.iter().filter(|voter| nodes.contains(&hex(voter.0))).count();
        // A member that has not received the log yet has no voters either.
        let is_standalone = voters.is_empty() && self.index > 0 && self.status == DirStatus::Stopped;
        if is_standalone || Quorum::of(voters.len()).is_met_by(compared) {
            Completeness::Proven
        } else if others.is_empty() {
            self.alone()
        } else {
            Completeness::NoMajority { compared, voters: voters.len() }
        }
    }

    fn position(&self) -> (u64, u64) {
        (self.term, self.index)
    }
}

impl Completeness {
    /// Returns the way to a directory that is proven to be complete.
    pub fn remedy(&self) -> &'static str {
        match self {
            Completeness::Behind(_) => "export that server's directory instead",
            _ => {
                "stop all servers, save the output of `ostler check DATADIR --json` from a majority of the voters, \
                 and pass each file with --compare"
            }
        }
    }
}

impl fmt::Display for Completeness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Completeness::Proven => f.write_str("this directory has every acknowledged write"),
            Completeness::Unproven => f.write_str(
                "in an ensemble, one directory cannot prove that it has every acknowledged write: the other servers \
                 may have committed writes without this one",
            ),
            Completeness::Interrupted => f.write_str(
                "this directory may lack acknowledged writes: its server crashed, or stopped before its disk had \
                 caught up with the ensemble",
            ),
            Completeness::Lost => f.write_str(
                "this directory may lack acknowledged writes: its data was found to be corrupt or outdated",
            ),
            Completeness::Behind(other) => write!(
                f,
                "this directory may lack acknowledged writes: the server of {} has a newer log",
                other.display()
            ),
            Completeness::NoMajority { compared, voters } => write!(
                f,
                "this directory may lack acknowledged writes: the usable logs that were compared belong to only \
                 {compared} of its {voters} voters"
            ),
        }
    }
}

impl Serialize for Completeness {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(match self {
            Completeness::Proven => "proven",
            Completeness::Unproven => "unproven",
            _ => "doubtful",
        })
    }
}

fn hex(id: u64) -> String {
    format!("{id:016x}")
}

#[cfg(test)]
mod tests {
    use super::Completeness::{Behind, NoMajority, Proven, Unproven};
    use super::DirStatus::{Interrupted, Lost, Stopped};
    use super::*;

    /// A node, the term and index of its last entry, and its status.
    type Dir = (u64, (u64, u64), DirStatus);

    fn assess(voters: u64, own: Dir, others: &[Dir]) -> Completeness {
        let end = |(node_id, position, status): Dir| {
            LogEnd::new(Identity { cluster_id: 1, node_id }, position, status)
        };
        let others: Vec<_> = others.iter().map(|&dir| (dir.0.to_string().into(), end(dir))).collect();
        end(own).among(&(1..=voters).map(NodeId).collect(), &others)
    }

    #[test]
    fn only_a_sole_voter_is_complete_by_itself() {
        assert_eq!(assess(0, (1, (1, 5), Stopped), &[]), Proven);
        assert_eq!(assess(1, (1, (1, 5), Interrupted), &[]), Proven);
        assert_eq!(assess(1, (2, (1, 5), Stopped), &[]), Unproven, "an observer");
        assert_eq!(assess(0, (1, (0, 0), Stopped), &[]), Unproven, "it has only joined");
        assert_eq!(assess(0, (1, (1, 5), Interrupted), &[]), Completeness::Interrupted, "it was catching up");
        assert_eq!(assess(3, (1, (1, 5), Stopped), &[]), Unproven);
        assert_eq!(assess(3, (1, (1, 5), Interrupted), &[]), Completeness::Interrupted);
        assert_eq!(assess(1, (1, (1, 5), Lost), &[]), Completeness::Lost);
    }

    #[test]
    fn the_newest_log_of_a_majority_is_complete() {
        let own = (1, (2, 5), Interrupted);
        assert_eq!(assess(3, own, &[(2, (2, 5), Interrupted)]), Proven);
        assert_eq!(assess(3, own, &[(2, (1, 9), Stopped)]), Proven, "the term counts first");
        assert_eq!(assess(3, own, &[(2, (2, 6), Stopped), (3, (3, 4), Stopped)]), Behind("3".into()));
    }

    #[test]
    fn duplicates_observers_and_lost_data_do_not_count() {
        let own = (1, (2, 5), Stopped);
        let others =
            [own, (2, (2, 5), Stopped), (2, (2, 5), Stopped), (3, (9, 9), Lost), (7, (2, 5), Stopped)];
        assert_eq!(assess(4, own, &others), NoMajority { compared: 2, voters: 4 });
    }
}
