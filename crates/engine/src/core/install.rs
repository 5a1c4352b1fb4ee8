//! Snapshots: writing them, and installing one from the leader.

use ostler_replication::{PeerMessage, SnapshotOffer};
use ostler_tree::State;
use ostler_types::{LogIndex, NodeId};

use super::{Core, CoreEffect, CoreError, News};
use crate::Millis;
use crate::peer::PeerFrame;

/// A follower that fetches a snapshot and has been silent for this long is offered another one.
const SNAPSHOT_SILENCE_MS: Millis = 30_000;

/// Pause after a snapshot that could not be written.
const SNAPSHOT_PAUSE_MS: Millis = 1_000;

/// A snapshot being installed.
pub(super) enum Install {
    /// It is being fetched. The message that offered it waits.
    Fetching { message: Box<PeerMessage>, offer: SnapshotOffer },
    /// Its state is restored and consensus has accepted it. The round is not durable yet.
    Restored { index: LogIndex, state: Box<State>, round: Option<u64> },
}

impl Core {
    /// Whether a follower needs a snapshot that is not written yet.
    pub fn is_snapshot_awaited(&self) -> bool {
        self.replicator.wanted_snapshot().is_some()
    }

    /// Takes a message of consensus. One that offers a snapshot waits until the snapshot is fetched.
    pub(super) fn consensus(&mut self, node: NodeId, message: PeerMessage) -> Result<(), CoreError> {
        let Some(offer) = message.snapshot() else {
            return self.take_message(message);
        };
        if offer.index <= self.applied() || message.term() < self.replicator.term() {
            // Consensus answers that its log is longer, or ignores a deposed leader. Such an offer must not replace
            // that of the present leader, which would wait for ever.
            return self.take_message(message);
        }
        self.failed_offer = None;
        match &self.install {
            // A newer offer of the same snapshot: its message counts, the transfer goes on.
            Some(Install::Fetching { offer: known, .. })
                if (known.index, known.term) == (offer.index, offer.term) =>
            {
                self.install = Some(Install::Fetching { message: Box::new(message), offer });
            }
            // The snapshot at hand is installed first. The leader offers another one if it is not enough.
            Some(Install::Restored { index, .. }) => {
                if offer.index > *index {
                    self.tell_failure(node, offer.index);
                }
            }
            _ => {
                self.effects.push(CoreEffect::News(News::Fetching { node, index: offer.index }));
                self.effects.push(CoreEffect::FetchSnapshot { node, offer: offer.clone() });
                self.install = Some(Install::Fetching { message: Box::new(message), offer });
            }
        }
        Ok(())
    }

    /// The offered snapshot is fetched and durable, and this is its state.
    ///
    /// # Errors
    /// This server must stop.
    pub fn snapshot_fetched(&mut self, index: LogIndex, state: Box<State>) -> Result<(), CoreError> {
        match self.install.take() {
            Some(Install::Fetching { message, offer }) if offer.index == index => {
                self.take_message(*message)?;
                if self.replicator.has_taken_snapshot(index) {
                    self.install = Some(Install::Restored { index, state, round: None });
                } else {
                    // The leader was deposed meanwhile, or the log has passed the snapshot. The next leader's offer may
                    // come at once, and must be fetched.
                    self.effects.push(CoreEffect::Discard(state));
                }
            }
            // Overtaken by another offer.
            other => {
                self.install = other;
                self.effects.push(CoreEffect::Discard(state));
            }
        }
        Ok(())
    }

    /// The snapshot could not be fetched, or is damaged.
    pub fn fetch_failed(&mut self, index: LogIndex) {
        if let Some(Install::Fetching { message, offer }) = &self.install
            && offer.index == index
        {
            let leader = message.from();
            self.install = None;
            self.tell_failure(leader, index);
        }
    }

    /// The leader sends nothing more to this server before it hears this.
    fn tell_failure(&mut self, leader: NodeId, index: LogIndex) {
        self.failed_offer = Some((leader, index));
        self.send(leader, &PeerFrame::SnapshotFailed { index }, true);
    }

    /// There is a new link to `node`. A failure may have been lost with the old one, and its receiver does not notice that.
    pub(super) fn repeat_failure(&mut self, node: NodeId) {
        if let Some((_, index)) = self.failed_offer.filter(|&(leader, _)| leader == node) {
            self.tell_failure(node, index);
        }
    }

    /// A follower has failed to fetch a snapshot. The file may be damaged here, so a new one is written after 4, 16, 64... failures:
    /// more often the cause is the follower's.
    pub(super) fn failure_told(&mut self, node: NodeId) {
        let waiting =
            self.replicator.progress().into_iter().find(|peer| peer.node == node && peer.in_snapshot);
        self.replicator.snapshot_failed(node);
        let (Some(peer), Some(link)) = (waiting, self.links.get_mut(&node)) else { return };
        let (matched, before) = link.failed_fetches;
        let failures = if matched == peer.matched { before + 1 } else { 1 };
        link.failed_fetches = (peer.matched, failures);
        self.is_snapshot_asked |= failures > 1 && failures == 4_u64.pow(failures.ilog(4));
    }

    /// Consensus has accepted the snapshot. It is installed when this round is durable.
    pub(super) fn begin_install(&mut self, index: LogIndex, number: u64) {
        self.replica.begin_install(&mut self.woken);
        // The snapshot has them.
        self.committed.clear();
        self.turn.done = 0;
        self.contact.begin_again();
        match &mut self.install {
            Some(Install::Restored { index: restored, round, .. }) if *restored == index => {
                *round = Some(number);
            }
            _ => unreachable!("consensus installs the snapshot it was handed"),
        }
        self.note_membership();
        self.compare_software();
    }

    /// Rounds up to this one are durable.
    pub(super) fn finish_install(&mut self, durable: u64) {
        if let Some(Install::Restored { round: Some(round), .. }) = &self.install
            && *round <= durable
            && let Some(Install::Restored { index, state, .. }) = self.install.take()
        {
            self.applied = index;
            let old = self.replica.install(*state, &mut self.woken);
            self.clock.installed(&self.replica.state().read());
            self.status.diverged = false;
            self.effects.push(CoreEffect::Discard(Box::new(old)));
            self.effects.push(CoreEffect::News(News::Installed { index }));
        }
    }

    /// A snapshot is durable here and can be sent to others.
    pub fn snapshot_written(&mut self, offer: SnapshotOffer) {
        self.snapshot_running = false;
        self.replica.set_snapshot_running(false);
        self.replicator.offer_snapshot(offer);
    }

    /// The snapshot begun last could not be written.
    pub fn snapshot_failed(&mut self) {
        self.snapshot_running = false;
        self.replica.set_snapshot_running(false);
        self.has_snapshot_failed = true;
    }

    /// Asks for a snapshot of everything that is applied now. One that is already being written does not count.
    pub fn ask_for_snapshot(&mut self) {
        self.is_snapshot_asked = true;
    }

    /// The link to a node was interrupted. If it was offered a snapshot, it is offered one again.
    pub(super) fn begin_snapshot_again(&mut self, node: NodeId) {
        if self.replicator.progress().iter().any(|peer| peer.node == node && peer.in_snapshot) {
            self.replicator.snapshot_failed(node);
        }
    }

    /// Offers a snapshot again to followers that should be fetching one and are silent.
    pub(super) fn give_up_on_silent_fetchers(&mut self, now: Millis) {
        for peer in self.replicator.progress() {
            if peer.in_snapshot
                && self
                    .links
                    .get(&peer.node)
                    .is_none_or(|link| now.saturating_sub(link.heard) > SNAPSHOT_SILENCE_MS)
            {
                self.replicator.snapshot_failed(peer.node);
            }
        }
    }

    /// Begins a snapshot of the state at the last applied entry.
    fn start_snapshot(&mut self) {
        self.snapshot_running = true;
        self.replica.set_snapshot_running(true);
        self.is_snapshot_asked = false;
        self.replica.snapshot_taken();
        let state = self.replica.state().read();
        let (term, index) = (state.applied_term(), state.applied_index());
        drop(state);
        let membership = self.membership.clone();
        self.effects.push(CoreEffect::WriteSnapshot { term, index, membership });
    }

    /// Begins a snapshot if one is due, or if a follower needs a newer one. The caller must begin to walk the state
    /// before anything else is applied.
    pub(super) fn want_snapshot(&mut self, now: Millis) {
        if std::mem::take(&mut self.has_snapshot_failed) {
            // A disk that has no room would be filled and cleared all the time.
            self.no_snapshot_before = now + SNAPSHOT_PAUSE_MS;
        }
        if now < self.no_snapshot_before || self.turn.done > 0 {
            return;
        }
        let is_wanted = self.replicator.wanted_snapshot().is_some_and(|wanted| self.applied() >= wanted);
        let is_due = is_wanted || self.is_snapshot_asked || self.replica.snapshot_due();
        if is_due && !self.snapshot_running && self.install.is_none() {
            self.start_snapshot();
        }
    }
}
