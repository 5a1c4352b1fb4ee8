//! Decides when to write a snapshot, and tracks the installation of one from the leader.
//!
//! Invariants:
//! * One snapshot is written at a time. It starts between two entries (invariant 16), and not during an installation.
//! * Raft accepts an offer only after its snapshot is durable here.
//! * The state is replaced only after the round that restarts the log is durable.

use std::collections::BTreeMap;

use ostler_replication::{PeerMessage, Replicator, SnapshotOffer};
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId};

use super::effects::{CoreEffect, CoreNotice, Effects};
use super::peers::Peers;
use crate::peer::PeerFrame;

/// A follower that fetches a snapshot and has been silent for this long is offered another one.
const SNAPSHOT_SILENCE_MS: Millis = Millis(30_000);
/// Backoff after a failed snapshot write.
const SNAPSHOT_PAUSE_MS: Millis = Millis(1_000);
/// A snapshot waits this long for the log to reach its last entry, which lets recovery detect a truncated log. It cannot
/// wait indefinitely, because a full log gets space only from a snapshot.
const AWAIT_LOG_MS: Millis = Millis(500);
/// Approximate bytes of a znode or session in a snapshot, beyond its path and data.
const RECORD_BYTES: u64 = 80;

#[derive(Default)]
pub(super) struct Snapshots {
    writing: Writing,
    /// Whether a snapshot must start as soon as none is being written.
    is_requested: bool,
    installing: Installing,
    /// The last offer, if this server has reported its failure to the sender.
    failed_offer: Option<(NodeId, LogIndex)>,
    /// Each follower's match index at its last failed fetch, and the number of failures at that index on the current link.
    failed_fetches: BTreeMap<NodeId, (LogIndex, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Writing {
    #[default]
    Idle,
    AwaitingLog {
        until: MonoTime,
    },
    Running,
    Failed,
    /// Without a backoff, a nearly full disk would be filled and cleared continuously.
    BackingOff {
        until: MonoTime,
    },
}

#[derive(Default)]
enum Installing {
    #[default]
    Idle,
    /// The Raft message with the offer is deferred.
    Fetching {
        message: Box<PeerMessage>,
        offer: SnapshotOffer,
    },
    /// The state is restored, and Raft has accepted the snapshot.
    Accepted {
        index: LogIndex,
        state: Box<State>,
    },
    Persisting {
        index: LogIndex,
        state: Box<State>,
        round: u64,
    },
}

/// The facts that decide whether a snapshot can start now.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    /// Whether the log has grown enough, or a follower needs a newer snapshot.
    pub(super) is_due: bool,
    pub(super) is_within_entry: bool,
    /// Whether the last applied entry is not yet durable in the local log.
    pub(super) is_ahead_of_log: bool,
}

impl Snapshots {
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Returns whether the caller must start a snapshot now.
    pub(super) fn start_if_due(&mut self, conditions: Conditions, now: MonoTime) -> bool {
        let log_deadline = match self.writing {
            Writing::Failed => {
                self.writing = Writing::BackingOff { until: now + SNAPSHOT_PAUSE_MS };
                return false;
            }
            Writing::Running => return false,
            Writing::BackingOff { until } if now < until => return false,
            _ if conditions.is_within_entry => return false,
            Writing::AwaitingLog { until } => until,
            Writing::Idle | Writing::BackingOff { .. } => now + AWAIT_LOG_MS,
        };
        self.writing = if !(conditions.is_due || self.is_requested) || self.is_installing() {
            Writing::Idle
        } else if conditions.is_ahead_of_log && now < log_deadline {
            Writing::AwaitingLog { until: log_deadline }
        } else {
            self.is_requested = false;
            Writing::Running
        };
        self.writing == Writing::Running
    }

    pub(super) fn end_writing(&mut self, has_succeeded: bool) {
        assert_eq!(self.writing, Writing::Running, "only a running snapshot ends");
        self.writing = if has_succeeded { Writing::Idle } else { Writing::Failed };
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn unwritten(&self) -> usize {
        usize::from(self.writing == Writing::Running) + usize::from(self.is_requested)
    }

    pub(super) fn is_installing(&self) -> bool {
        !matches!(self.installing, Installing::Idle)
    }

    /// Returns the index of a snapshot that Raft has accepted, until its state is installed.
    pub(super) fn accepted(&self) -> Option<LogIndex> {
        match self.installing {
            Installing::Accepted { index, .. } | Installing::Persisting { index, .. } => Some(index),
            Installing::Idle | Installing::Fetching { .. } => None,
        }
    }

    /// Keeps a leader's offer until its snapshot has been fetched.
    pub(super) fn defer_offer(&mut self, message: PeerMessage, offer: SnapshotOffer, effects: &mut Effects) {
        let node = message.from();
        self.failed_offer = None;
        // That snapshot is installed first. The leader offers another one if it is too old.
        if let Some(accepted) = self.accepted() {
            if offer.index > accepted {
                self.report_failure(node, offer.index, effects);
            }
            return;
        }
        // A repeated offer replaces the message, and the transfer continues.
        if self.fetching().is_none_or(|known| (known.index, known.term) != (offer.index, offer.term)) {
            effects.notice(CoreNotice::Fetching { node, index: offer.index });
            effects.push(CoreEffect::FetchSnapshot { node, offer: offer.clone() });
        }
        self.installing = Installing::Fetching { message: Box::new(message), offer };
    }

    fn fetching(&self) -> Option<&SnapshotOffer> {
        if let Installing::Fetching { offer, .. } = &self.installing { Some(offer) } else { None }
    }

    /// Ends the fetch of the snapshot at `index`. Returns its offer, unless another has superseded it.
    pub(super) fn end_fetch(&mut self, index: LogIndex) -> Option<PeerMessage> {
        match std::mem::take(&mut self.installing) {
            Installing::Fetching { message, offer } if offer.index == index => Some(*message),
            other => {
                self.installing = other;
                None
            }
        }
    }

    pub(super) fn fetch_failed(&mut self, index: LogIndex, effects: &mut Effects) {
        if let Some(message) = self.end_fetch(index) {
            self.report_failure(message.from(), index, effects);
        }
    }

    /// The leader pauses replication to this server until it receives the report.
    fn report_failure(&mut self, leader: NodeId, index: LogIndex, effects: &mut Effects) {
        self.failed_offer = Some((leader, index));
        effects.send_or_disconnect(leader, &PeerFrame::SnapshotFailed { index });
    }

    /// Keeps the state of a snapshot that Raft has accepted.
    pub(super) fn accept(&mut self, index: LogIndex, state: Box<State>) {
        assert!(!self.is_installing(), "one snapshot is installed at a time");
        self.installing = Installing::Accepted { index, state };
    }

    /// Records the round that restarts the log from the accepted snapshot.
    pub(super) fn persist_in(&mut self, round: u64, snapshot: LogIndex) {
        self.installing = match std::mem::take(&mut self.installing) {
            Installing::Accepted { index, state } if index == snapshot => {
                Installing::Persisting { index, state, round }
            }
            _ => unreachable!("consensus installs the snapshot that it has accepted"),
        };
    }

    /// Returns the state to install, if its round is among those up to `durable`.
    pub(super) fn take_durable(&mut self, durable: u64) -> Option<(LogIndex, Box<State>)> {
        if matches!(self.installing, Installing::Persisting { round, .. } if round <= durable)
            && let Installing::Persisting { index, state, .. } = std::mem::take(&mut self.installing)
        {
            return Some((index, state));
        }
        None
    }

    /// Handles a new link. Its node cannot detect that a failure report was lost with the old one.
    pub(super) fn linked(&mut self, node: NodeId, effects: &mut Effects) {
        self.failed_fetches.remove(&node);
        if let Some((_, index)) = self.failed_offer.filter(|&(leader, _)| leader == node) {
            self.report_failure(node, index, effects);
        }
    }

    /// Handles a follower's failure to fetch a snapshot. The local file may be corrupt, but the cause is more often on
    /// the follower, so a new snapshot is written only after 4, 16, 64... failures.
    pub(super) fn follower_failed(&mut self, node: NodeId, replicator: &mut Replicator, peers: &Peers) {
        let waiting = replicator.progress().into_iter().find(|peer| peer.node == node && peer.in_snapshot);
        replicator.snapshot_failed(node);
        let Some(peer) = waiting.filter(|_| peers.link(node).is_some()) else { return };
        let (matched, failures) = self.failed_fetches.entry(node).or_default();
        *failures = if std::mem::replace(matched, peer.matched) == peer.matched { *failures + 1 } else { 1 };
        self.is_requested |= *failures > 1 && *failures == 4_u64.pow(failures.ilog(4));
    }
}

/// Repeats a pending offer to `node`, which may have been lost.
pub(super) fn repeat_offer(replicator: &mut Replicator, node: NodeId) {
    if replicator.progress().iter().any(|peer| peer.node == node && peer.in_snapshot) {
        replicator.snapshot_failed(node);
    }
}

/// Offers a snapshot again to followers that should be fetching one and are silent.
pub(super) fn retry_silent_fetchers(replicator: &mut Replicator, peers: &Peers, now: MonoTime) {
    for peer in replicator.progress() {
        if peer.in_snapshot
            && peers.link(peer.node).is_none_or(|link| now.since(link.heard) > SNAPSHOT_SILENCE_MS)
        {
            replicator.snapshot_failed(peer.node);
        }
    }
}

pub(super) fn estimated_bytes(state: &State) -> u64 {
    state.approximate_data_size() + (state.node_count() + state.sessions().len()) as u64 * RECORD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUE: Conditions = Conditions { is_due: true, is_within_entry: false, is_ahead_of_log: false };

    /// Returns the time of the next start, if it is within two seconds.
    fn next_start(snapshots: &mut Snapshots, conditions: Conditions) -> Option<u64> {
        (0..2_000).find(|&now| snapshots.start_if_due(conditions, MonoTime(now)))
    }

    #[test]
    fn a_snapshot_waits_for_the_end_of_an_entry_and_briefly_for_the_log() {
        let all =
            [DUE, Conditions { is_ahead_of_log: true, ..DUE }, Conditions { is_within_entry: true, ..DUE }];
        assert_eq!(all.map(|it| next_start(&mut Snapshots::default(), it)), [Some(0), Some(500), None]);
    }

    #[test]
    fn a_request_waits_for_the_running_snapshot_and_for_the_backoff_after_its_failure() {
        for (has_succeeded, start) in [(true, 0), (false, 1_000)] {
            let mut snapshots = Snapshots::default();
            assert_eq!(next_start(&mut snapshots, DUE), Some(0));
            snapshots.request();
            assert_eq!(next_start(&mut snapshots, DUE), None);
            snapshots.end_writing(has_succeeded);
            assert_eq!(next_start(&mut snapshots, Conditions::default()), Some(start));
        }
    }

    #[test]
    fn a_state_is_installed_with_its_round_and_nothing_is_written_before() {
        let mut snapshots = Snapshots::default();
        snapshots.accept(LogIndex(9), Box::default());
        assert!(snapshots.take_durable(u64::MAX).is_none());
        snapshots.persist_in(5, LogIndex(9));
        assert!(snapshots.take_durable(4).is_none() && next_start(&mut snapshots, DUE).is_none());
        assert_eq!(snapshots.take_durable(5).unwrap().0, LogIndex(9));
        assert_eq!(next_start(&mut snapshots, DUE), Some(0));
    }
}
