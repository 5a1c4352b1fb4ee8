//! Postpones an election that would take longer than the silence that causes it. All times are in ticks.
//!
//! An election needs at least three fsyncs in a row, and cannot be called off once a term has begun. An idle node does not know how
//! long they take. So a voter that misses its leader, and a leader that misses its quorum, first time their disks. They keep their roles
//! until the silence has lasted as long as an election on such disks would.

use std::collections::BTreeMap;

use ostler_types::NodeId;
use ostler_types::quorum::Quorum;
use raft::eraftpb::{Message, MessageType};

use crate::Replicator;

/// The fsyncs of an election: two for the votes, one for the first entry, and two for a split vote.
const ELECTION_FSYNCS: u64 = 5;
/// The longest wait, in election timeouts. With the default timing that is 10 s, as in ZooKeeper's sample configuration.
const MAX_TIMEOUTS: u64 = 25;
/// The first write may have waited for a backlog or a single stall, so a slow one is repeated.
const SAMPLES: usize = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Write {
    #[default]
    None,
    Wanted,
    Submitted {
        round: u64,
        at: u64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct DiskProbe {
    /// The last contact with each node.
    heard: BTreeMap<u64, u64>,
    /// The leader, if at the last tick this voter had missed several of its heartbeats, or it had missed the responses of a quorum.
    missed: Option<NodeId>,
    write: Write,
    /// The durations of the writes in this silence.
    samples: Vec<u64>,
}

impl DiskProbe {
    pub(crate) fn heard(&mut self, node: u64, now: u64) {
        self.heard.insert(node, now);
    }

    pub(crate) fn received(&mut self, message: &Message, now: u64) {
        // Its sender does not hear the leader.
        if message.get_msg_type() != MessageType::MsgRequestPreVote {
            self.heard(message.from, now);
        }
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.write == Write::Wanted
    }

    /// Returns whether this round must write something and sync it.
    pub(crate) fn submit(&mut self, round: u64, now: u64) -> bool {
        let is_wanted = self.is_wanted();
        if is_wanted {
            self.write = Write::Submitted { round, at: now };
        }
        is_wanted
    }

    pub(crate) fn persisted(&mut self, number: u64, now: u64) {
        if let Write::Submitted { round, at } = self.write
            && round <= number
        {
            self.write = Write::None;
            self.samples.push(now - at);
        }
    }
}

impl Replicator {
    /// Starts a probe if one is due, and keeps the election timer from expiring while it is too early, for the disks or for the
    /// [backoff](crate::election_backoff). Call before each tick of the library.
    pub(crate) fn postpone_election(&mut self) {
        let timeout = self.settings.election_ticks as u64;
        let silence = self.last_contact().map_or(0, |at| self.ticks() - at);
        let is_missed = silence >= (timeout + self.settings.heartbeat_ticks as u64).div_ceil(2);
        self.disk_probe.missed = self.leader().filter(|_| is_missed);
        // The timer needs up to one more timeout afterwards.
        let (earliest, probe) = (silence + timeout * self.election_tick(), &mut self.disk_probe);
        let mut wait = 0;
        if !is_missed || self.backlog.is_out_of_space {
            probe.write = Write::None;
            probe.samples.clear();
        } else {
            wait = probe
                .samples
                .iter()
                .map(|took| ELECTION_FSYNCS * took)
                .fold(MAX_TIMEOUTS * timeout, u64::min);
            if earliest < wait && probe.write == Write::None && probe.samples.len() < SAMPLES {
                probe.write = Write::Wanted;
            }
        }
        // Below the timer's minimum, the library also ignores other candidates.
        if is_missed && earliest < wait.max(self.backoff.wait) {
            let elapsed = &mut self.node.raft.election_elapsed;
            *elapsed = self.settings.election_ticks.saturating_sub(2).min(*elapsed);
        }
    }

    pub(crate) fn is_missed(&self, leader: NodeId) -> bool {
        self.disk_probe.missed == Some(leader)
    }

    /// Whether this node leads, but misses the responses of a quorum. During a backoff, that can last for seconds.
    #[inline]
    pub fn lacks_quorum(&self) -> bool {
        self.is_missed(self.settings.node_id)
    }

    /// Returns the last contact of a voter with its leader, or of a leader with a quorum.
    fn last_contact(&self) -> Option<u64> {
        let leader = self.leader().filter(|_| self.node.raft.promotable())?;
        let heard = |node| self.disk_probe.heard.get(&node).copied();
        if !self.is_leader() {
            return heard(leader.0);
        }
        let voters = self.node.raft.prs().conf().voters().ids();
        let mut contacts: Vec<_> = voters
            .iter()
            .map(|node| if node == leader.0 { Some(self.ticks()) } else { heard(node) })
            .collect();
        Quorum::reached(&mut contacts).expect("a cluster has a voter")
    }
}
