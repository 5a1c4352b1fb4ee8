//! Servers report to each other when their log cannot grow.
//!
//! While a quorum has space, a full server accepts writes, and then drains: its clients move to another server. Otherwise
//! no server could take their writes, so all keep their clients and serve reads. All of them then refuse writes, because a
//! voter that has used up its log's reserve stops answering heartbeats, and the ensemble would lose its leader.
//!
//! A server also drains while its backlog of entries that wait for the disk is full.

use ostler_types::NodeId;
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};

use super::effects::Effects;
use super::peers::Peers;
use super::shortage::Shortage;
use crate::Lease;
use crate::peer::PeerFrame;

/// Delay before draining. Disks of equal size fill at the same time, and a new link brings its first report within a second.
const DRAIN_AFTER_MS: Millis = Millis(2_000);
/// Time that the report of a disk that filled together with this server's takes to arrive.
const CONFIRM_AFTER_MS: Millis = Millis(250);

/// Whether the other voters form a quorum that has disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpaceElsewhere {
    #[default]
    No,
    /// They have reported no shortage.
    Presumed,
    /// They still have not, some time after this server ran out of space.
    Confirmed,
}

/// The state of the entries that wait for the disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    pub(super) is_full: bool,
    /// The pressure outlasts a full backlog by a few ticks, in which draining may continue but must not begin.
    pub(super) has_pressure: bool,
}

#[derive(Debug, Default)]
pub(super) struct DiskSpace {
    elsewhere: SpaceElsewhere,
    shortage: Shortage,
    /// Time since which this server has been full while a quorum had space.
    full_alone_since: Option<MonoTime>,
    full_voter_in_quorum: Option<NodeId>,
}

impl DiskSpace {
    pub(super) fn record_report(&mut self, node: NodeId, is_full: bool, now: MonoTime) {
        self.shortage.record_report(node, is_full, now);
    }

    /// Reports whether this server's log is out of space. Starts or ends the draining in `lease`, and returns the new state if
    /// it has changed.
    pub(super) fn update(
        &mut self,
        is_full: bool,
        backlog: Backlog,
        peers: &Peers,
        lease: &Lease,
        effects: &mut Effects,
        now: MonoTime,
    ) -> Option<bool> {
        if self.shortage.should_report(is_full, now) {
            effects.broadcast(peers.nodes_up(), &PeerFrame::Disk { is_full });
        }
        let (voters, is_blocked) = (peers.voters(), is_full || backlog.has_pressure);
        let is_reported = |node: NodeId| self.shortage.is_reported_by(node, now);
        let has_quorum = |has_own_space: bool| {
            let has_space = |node| peers.is_up(node) && !is_reported(node);
            Quorum::holds(voters, |&node| if node == peers.own() { has_own_space } else { has_space(node) })
        };
        let has_space_elsewhere = has_quorum(false);
        let is_full_alone = is_blocked && has_space_elsewhere;
        let full_voter =
            voters.iter().copied().find(|&node| is_reported(node)).filter(|_| !has_quorum(!is_blocked));

        self.full_voter_in_quorum = full_voter;
        self.full_alone_since = is_full_alone.then(|| self.full_alone_since.unwrap_or(now));
        self.elsewhere = match self.full_alone_since {
            Some(since) if now >= since + CONFIRM_AFTER_MS => SpaceElsewhere::Confirmed,
            _ if has_space_elsewhere => SpaceElsewhere::Presumed,
            _ => SpaceElsewhere::No,
        };
        let is_due = self.full_alone_since.is_some_and(|since| now >= since + DRAIN_AFTER_MS);
        let is_draining = is_due && (lease.is_out_of_space() || backlog.is_full);
        lease.set_out_of_space(is_draining).then_some(is_draining)
    }

    pub(super) fn elsewhere(&self) -> SpaceElsewhere {
        self.elsewhere
    }

    pub(super) fn full_voter_in_quorum(&self) -> Option<NodeId> {
        self.full_voter_in_quorum
    }
}
