//! The state that each host stores and announces to the others.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A server id.
pub type HostId = i64;

/// The change that a round commits or aborts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    #[default]
    Cut,
    Back,
    Finish,
}

/// A host's progress in a round. It only increases, and a host casts at most one vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Copies ZooKeeper's data. Only a cut has this phase.
    Following,
    /// Stops the serving system as soon as all hosts are ready.
    Ready,
    /// The serving system has stopped on this host, and the end of its log is known.
    Sealed,
    /// The state at the end of the longest log is durable on this host.
    Prepared,
    VotedCommit,
    VotedAbort,
    Committed,
    #[default]
    Aborted,
}

/// Describes the data of a stopped server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The end of the log: the copied epoch and a zxid, or a Raft term and index. `None` if the log is unreadable.
    pub end: Option<(i64, i64)>,
    /// ZooKeeper's `acceptedEpoch` after it has exited.
    pub accepted_epoch: i64,
    /// The id of this host's node in the new cluster.
    pub node_id: u64,
    /// This host's proposals for the new cluster: a random number for its id, its time, and the `server.N` lines.
    pub random: u64,
    pub time_ms: i64,
    pub lines: BTreeMap<HostId, String>,
}

pub type Seals = BTreeMap<HostId, Seal>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// 0 until this host takes part in a round.
    pub round: u64,
    pub goal: Goal,
    pub phase: Phase,
    /// Whether the round is still open, or its outcome has yet to be applied to this host's files.
    pub is_pending: bool,
    pub seal: Option<Seal>,
    /// Digest of the prepared state.
    pub digest: Option<u64>,
    /// The cause of an abort.
    pub reason: Option<String>,
    // 0.3.0 neither writes nor reads the following fields.
    /// The hosts that take no part in the round.
    #[serde(default)]
    pub given_up: BTreeSet<HostId>,
    /// The round of the last rollback that gave up a host. A host with a lower one has outdated data.
    #[serde(default)]
    pub generation: u64,
    /// Why this cut resumes a trial. It reads ZooKeeper's files after the kill, so it needs no running ZooKeeper.
    #[serde(default)]
    pub resumes: Option<String>,
    /// Applies after a rollback, and after an aborted cut that [`resumes`](Self::resumes).
    #[serde(default)]
    pub restart: Restart,
}

/// Whether a host's ZooKeeper has served since a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    #[default]
    Served,
    Awaited,
    Failed(String),
}

/// The state of a migration as operators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    None,
    Following,
    Cutting,
    Void,
    Trial,
    Leaving,
    Left,
    Finishing,
    Done,
}

impl Record {
    pub fn state(&self) -> State {
        match (self.goal, self.phase) {
            _ if self.round == 0 => State::None,
            (Goal::Cut, Phase::Following) => State::Following,
            (Goal::Cut, _) if self.is_pending => State::Cutting,
            (Goal::Back, _) if self.is_pending => State::Leaving,
            (Goal::Finish, _) if self.is_pending => State::Finishing,
            (Goal::Cut, Phase::Aborted) => State::Void,
            (Goal::Back, Phase::Committed) => State::Left,
            (Goal::Finish, Phase::Committed) => State::Done,
            _ => State::Trial,
        }
    }

    /// Whether a round with this goal may follow.
    pub fn allows(&self, goal: Goal) -> bool {
        match goal {
            Goal::Cut => matches!(self.state(), State::None | State::Void | State::Left),
            Goal::Back | Goal::Finish => self.state() == State::Trial,
        }
    }

    /// Whether ZooKeeper's data is from a rollback, and no ordinary cut has begun since.
    pub fn may_resume(&self) -> bool {
        self.state() == State::Left || self.state() == State::Void && self.resumes.is_some()
    }

    pub fn awaits_zookeeper(&self) -> bool {
        self.may_resume() && self.restart != Restart::Served
    }
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::None => "none",
            State::Following => "following",
            State::Cutting => "cutting",
            State::Void => "void",
            State::Trial => "trial",
            State::Leaving => "leaving",
            State::Left => "left",
            State::Finishing => "finishing",
            State::Done => "done",
        }
    }
}
