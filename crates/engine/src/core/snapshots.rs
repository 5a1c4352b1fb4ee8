//! Writing snapshots, and installing a snapshot from the leader.

use ostler_replication::{PeerMessage, SnapshotOffer};
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId};

use super::{Core, CoreEffect, CoreError, CoreNotice};
use crate::peer::PeerFrame;

/// A follower that fetches a snapshot and has been silent for this long is offered another one.
const SNAPSHOT_SILENCE_MS: Millis = Millis(30_000);

/// Backoff after a failed snapshot write.
const SNAPSHOT_PAUSE_MS: Millis = Millis(1_000);

/// A snapshot waits this long for the log to reach its last entry, which lets recovery detect a truncated log. It cannot
/// wait indefinitely, because a full log gets space only from a snapshot.
const AWAIT_LOG_MS: Millis = Millis(500);

/// A snapshot being installed.
pub(super) enum Install {
    /// The snapshot is being fetched. The Raft message that offered it is deferred.
    Fetching { message: Box<PeerMessage>, offer: SnapshotOffer },
    /// The state is restored and Raft has accepted the snapshot. The round is not durable yet.
    Restored { index: LogIndex, state: Box<State>, round: Option<u64> },
}

impl Core {
    /// Whether a follower needs a snapshot that is not written yet.
    pub fn is_snapshot_awaited(&self) -> bool {
        self.replicator.wanted_snapshot().is_some()
    }

    /// Handles a Raft message. A snapshot offer is deferred until the snapshot has been fetched.
    pub(super) fn consensus(&mut self, node: NodeId, message: PeerMessage) -> Result<(), CoreError> {
        let Some(offer) = message.snapshot() else {
            return self.step_raft(message);
        };
        if offer.index <= self.applied() || message.term() < self.replicator.term() {
            // Raft replies that its log is longer, or ignores a deposed leader. Such an offer must not replace the
            // current leader's offer, or that leader would wait forever.
            return self.step_raft(message);
        }
        self.failed_offer = None;
        match &self.install {
            // A repeated offer of the same snapshot: keep the newer message and continue the transfer.
            Some(Install::Fetching { offer: known, .. })
                if (known.index, known.term) == (offer.index, offer.term) =>
            {
                self.install = Some(Install::Fetching { message: Box::new(message), offer });
            }
            // Install the restored snapshot first. The leader offers another one if it is too old.
            Some(Install::Restored { index, .. }) => {
                if offer.index > *index {
                    self.report_fetch_failure(node, offer.index);
                }
            }
            _ => {
                self.effects.push(CoreEffect::Notice(CoreNotice::Fetching { node, index: offer.index }));
                self.effects.push(CoreEffect::FetchSnapshot { node, offer: offer.clone() });
                self.install = Some(Install::Fetching { message: Box::new(message), offer });
            }
        }
        Ok(())
    }

    /// Accepts the state of an offered snapshot that has been fetched and made durable.
    ///
    /// # Errors
    /// The error is fatal: this server must stop.
    pub fn snapshot_fetched(&mut self, index: LogIndex, state: Box<State>) -> Result<(), CoreError> {
        match self.install.take() {
            Some(Install::Fetching { message, offer }) if offer.index == index => {
                self.step_raft(*message)?;
                if self.replicator.has_accepted_snapshot(index) {
                    self.install = Some(Install::Restored { index, state, round: None });
                } else {
                    // The leader was deposed meanwhile, or the log has passed the snapshot. The next leader's offer may
                    // arrive immediately, and must be fetched.
                    self.effects.push(CoreEffect::Discard(state));
                }
            }
            // Superseded by another offer.
            other => {
                self.install = other;
                self.effects.push(CoreEffect::Discard(state));
            }
        }
        Ok(())
    }

    /// Reports that the snapshot could not be fetched or is corrupt.
    pub fn fetch_failed(&mut self, index: LogIndex) {
        if let Some(Install::Fetching { message, offer }) = &self.install
            && offer.index == index
        {
            let leader = message.from();
            self.install = None;
            self.report_fetch_failure(leader, index);
        }
    }

    /// Reports a failed fetch to the leader, which pauses replication to this server until it receives the report.
    fn report_fetch_failure(&mut self, leader: NodeId, index: LogIndex) {
        self.failed_offer = Some((leader, index));
        self.send(leader, &PeerFrame::SnapshotFailed { index }, true);
    }

    /// Resends a failure report on a new link to `node`. The receiver cannot detect that the report was lost with the
    /// old link.
    pub(super) fn repeat_failure(&mut self, node: NodeId) {
        if let Some((_, index)) = self.failed_offer.filter(|&(leader, _)| leader == node) {
            self.report_fetch_failure(node, index);
        }
    }

    /// Handles a follower's failure to fetch a snapshot. The local file may be corrupt, but the cause is more often on
    /// the follower, so a new snapshot is written only after 4, 16, 64... failures.
    pub(super) fn handle_fetch_failure(&mut self, node: NodeId) {
        let waiting =
            self.replicator.progress().into_iter().find(|peer| peer.node == node && peer.in_snapshot);
        self.replicator.snapshot_failed(node);
        let (Some(peer), Some(link)) = (waiting, self.links.get_mut(&node)) else { return };
        let (matched, before) = link.failed_fetches;
        let failures = if matched == peer.matched { before + 1 } else { 1 };
        link.failed_fetches = (peer.matched, failures);
        self.is_snapshot_requested |= failures > 1 && failures == 4_u64.pow(failures.ilog(4));
    }

    /// Starts to install a snapshot that Raft has accepted. The installation completes when round `number` is durable.
    pub(super) fn begin_install(&mut self, index: LogIndex, number: u64) {
        self.replica.begin_install();
        // The snapshot includes these entries.
        self.committed.clear();
        self.contact.restart();
        match &mut self.install {
            Some(Install::Restored { index: restored, round, .. }) if *restored == index => {
                *round = Some(number);
            }
            _ => unreachable!("consensus installs the snapshot it was handed"),
        }
        self.note_membership();
        self.compare_software();
    }

    /// Completes a pending installation if its round is among those up to `durable`.
    pub(super) fn finish_install(&mut self, durable: u64) {
        if let Some(Install::Restored { round: Some(round), .. }) = &self.install
            && *round <= durable
            && let Some(Install::Restored { index, state, .. }) = self.install.take()
        {
            self.applied = index;
            let old = self.replica.install(*state);
            self.clock.applied(&self.replica.state().read(), false, self.stalls.due());
            self.status.diverged = false;
            self.effects.push(CoreEffect::Discard(Box::new(old)));
            self.effects.push(CoreEffect::Notice(CoreNotice::Installed { index }));
        }
    }

    /// Reports that a snapshot is durable and can be offered to other servers.
    pub fn snapshot_written(&mut self, offer: SnapshotOffer) {
        self.snapshot_running = false;
        self.replica.set_snapshot_running(false);
        self.replicator.offer_snapshot(offer);
    }

    /// Reports that the last snapshot could not be written.
    pub fn snapshot_failed(&mut self) {
        self.snapshot_running = false;
        self.replica.set_snapshot_running(false);
        self.has_snapshot_failed = true;
    }

    /// Requests a snapshot of everything applied so far. A snapshot that is already in progress does not satisfy the
    /// request.
    pub fn request_snapshot(&mut self) {
        self.is_snapshot_requested = true;
    }

    /// Repeats a pending snapshot offer to `node` after its link was interrupted.
    pub(super) fn reoffer_snapshot(&mut self, node: NodeId) {
        if self.replicator.progress().iter().any(|peer| peer.node == node && peer.in_snapshot) {
            self.replicator.snapshot_failed(node);
        }
    }

    /// Offers a snapshot again to followers that should be fetching one and are silent.
    pub(super) fn retry_silent_fetchers(&mut self, now: MonoTime) {
        for peer in self.replicator.progress() {
            if peer.in_snapshot
                && self.links.get(&peer.node).is_none_or(|link| now.since(link.heard) > SNAPSHOT_SILENCE_MS)
            {
                self.replicator.snapshot_failed(peer.node);
            }
        }
    }

    fn is_within_entry(&self) -> bool {
        self.replica.cursor().commands_applied() > 0 || self.replica.cursor().is_within_command()
    }

    /// Begins a snapshot of the state at the last applied entry.
    fn start_snapshot(&mut self, is_ahead_of_log: bool) {
        assert!(!self.is_within_entry(), "invariant 16: a snapshot starts between two entries");
        self.snapshot_running = true;
        self.replica.set_snapshot_running(true);
        self.is_snapshot_requested = false;
        self.replica.snapshot_taken();
        let state = self.replica.state().read();
        let (term, index) = (state.applied_term(), state.applied_index());
        drop(state);
        let membership = self.membership.clone();
        self.effects.push(CoreEffect::WriteSnapshot { term, index, membership, is_ahead_of_log });
    }

    /// Begins a snapshot if one is due, or if a follower needs a newer one. The caller must begin to walk the state
    /// before anything else is applied.
    pub(super) fn start_snapshot_if_due(&mut self, now: MonoTime) {
        if std::mem::take(&mut self.has_snapshot_failed) {
            // Without a backoff, a nearly full disk would be filled and cleared continuously.
            self.no_snapshot_before = now + SNAPSHOT_PAUSE_MS;
        }
        if now < self.no_snapshot_before || self.is_within_entry() {
            return;
        }
        let is_wanted = self.replicator.wanted_snapshot().is_some_and(|wanted| self.applied() >= wanted);
        let is_due = is_wanted || self.is_snapshot_requested || self.replica.snapshot_due();
        let waits_since = self.snapshot_waits_since.take().unwrap_or(now);
        if !is_due || self.snapshot_running || self.install.is_some() {
            return;
        }
        let is_ahead_of_log = self.applied > self.replicator.durable();
        if is_ahead_of_log && now < waits_since + AWAIT_LOG_MS {
            self.snapshot_waits_since = Some(waits_since);
        } else {
            self.start_snapshot(is_ahead_of_log);
        }
    }
}
