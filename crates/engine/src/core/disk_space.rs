//! Servers report to each other when their log cannot grow.
//!
//! While a quorum has space, a full server accepts writes, and then drains: its clients move to another server. Otherwise
//! no server could take their writes, so all keep their clients and serve reads. All of them then refuse writes, because a
//! voter that has used up its log's reserve stops answering heartbeats, and the ensemble would lose its leader.
//!
//! A server also drains while its backlog of entries that wait for the disk is full.

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use super::Core;
use super::shortage::Shortage;
use crate::peer::{DISK_REPORT_VERSION, PeerFrame};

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

#[derive(Debug, Default)]
pub(super) struct DiskSpace {
    elsewhere: SpaceElsewhere,
    pub(super) shortage: Shortage,
    /// Time since which this server has been full while a quorum had space.
    full_alone_since: Option<MonoTime>,
    full_voter_in_quorum: Option<NodeId>,
}

impl Core {
    /// Records whether this server's log is out of space, and reports it to the other servers. Call on every tick.
    /// Returns the new draining state if it has changed.
    pub fn update_disk_space(&mut self, is_full: bool, now: MonoTime) -> Option<bool> {
        self.replicator.set_out_of_space(is_full);
        if self.disk_space.shortage.should_report(is_full, now) {
            self.broadcast(DISK_REPORT_VERSION, &PeerFrame::Disk { is_full });
        }
        let (own, voters) = (self.replicator.node_id(), &self.membership.voters);
        let is_blocked = is_full || self.backlog_pressure.is_present();
        let is_reported = |node: NodeId| self.disk_space.shortage.is_reported_by(node, now);
        let has_quorum = |oldest_version: u16, has_own_space: bool| {
            let is_linked =
                |node| self.links.get(&node).is_some_and(|link| link.up && link.version >= oldest_version);
            let has_space =
                |node| if node == own { has_own_space } else { is_linked(node) && !is_reported(node) };
            voters.iter().filter(|&&node| has_space(node)).count() > voters.len() / 2
        };
        // Earlier releases do not report their disk space. They cause neither draining nor refused writes.
        let has_space_elsewhere = has_quorum(DISK_REPORT_VERSION, false);
        let is_full_alone = is_blocked && has_space_elsewhere;
        let full_voter =
            voters.iter().copied().find(|&node| is_reported(node)).filter(|_| !has_quorum(0, !is_blocked));

        let space = &mut self.disk_space;
        space.full_voter_in_quorum = full_voter;
        space.full_alone_since = is_full_alone.then(|| space.full_alone_since.unwrap_or(now));
        space.elsewhere = match space.full_alone_since {
            Some(since) if now >= since + CONFIRM_AFTER_MS => SpaceElsewhere::Confirmed,
            _ if has_space_elsewhere => SpaceElsewhere::Presumed,
            _ => SpaceElsewhere::No,
        };
        let is_draining = space.full_alone_since.is_some_and(|since| now >= since + DRAIN_AFTER_MS);
        self.lease.set_out_of_space(is_draining).then_some(is_draining)
    }

    pub fn space_elsewhere(&self) -> SpaceElsewhere {
        self.disk_space.elsewhere
    }

    /// Returns another voter that is out of disk space, if the voters with space do not form a quorum. Writes must then
    /// be refused.
    pub fn full_voter_in_quorum(&self) -> Option<ServerId> {
        let slot = self.slot_of(self.disk_space.full_voter_in_quorum?)?;
        Some(self.replica.state().read().membership().id_of(slot))
    }
}
