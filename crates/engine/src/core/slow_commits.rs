//! Lets clients resume their sessions while commits wait for a slow disk (invariant 5e).
//!
//! A client gives a handshake a fraction of its session timeout, and then tries another server. So once a commit is overdue, the
//! leader proposes resumes without waiting for it, and announces how much of the log a majority has in memory. That decides their outcome.

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, Term};

use super::Core;
use crate::batch::ends_and_attaches;
use crate::peer::{PeerFrame, RECEIVED_VERSION};
use crate::replica::Handshake;

/// A commit is overdue after this time.
const OVERDUE_MS: Millis = Millis(200);
/// After this time the resumes also leave the schedule. Overload alone can make a commit overdue, and all resumes at once would add to it.
const STALLED_MS: Millis = Millis(1_000);

/// Times the commit of one entry at a time.
#[derive(Debug, Default)]
pub(super) struct CommitTimer {
    /// The entry, and the time since which it is in the log.
    oldest: Option<(LogIndex, MonoTime)>,
    /// Whether the previous entry was overdue.
    was_overdue: bool,
    /// Whether this iteration proposes, however many rounds are in flight. That includes expiries, which would otherwise wait for as
    /// long as resumes keep arriving.
    pub(super) must_propose: bool,
}

impl CommitTimer {
    fn is_slow(&self, now: MonoTime) -> bool {
        self.oldest.is_some_and(|(_, since)| self.was_overdue || now.since(since) >= OVERDUE_MS)
    }

    /// Returns the time for which the entry has waited for its commit.
    fn observe(&mut self, committed: LogIndex, last: LogIndex, now: MonoTime) -> Millis {
        if let Some((_, since)) = self.oldest.take_if(|(index, _)| *index <= committed) {
            self.was_overdue = now.since(since) >= OVERDUE_MS;
        }
        if committed < last { now.since(self.oldest.get_or_insert((last, now)).1) } else { Millis::ZERO }
    }
}

impl Core {
    /// Call on every tick.
    pub(super) fn expedite_resumes(&mut self, now: MonoTime) {
        let (committed, last) = (self.replicator.committed(), self.replicator.last_index());
        let waited = self.commit_timer.observe(committed, last, now);
        if waited < OVERDUE_MS || !self.schedule.has_resumes() {
            return;
        }
        if waited >= STALLED_MS {
            self.schedule.release_resumes(now, |commands| self.batch.append(&commands));
        }
        self.commit_timer.must_propose = !self.replicator.is_backlog_full();
        // Until the term has a committed entry, an expiry in the log of an earlier leader can still take effect.
        if self.replicator.has_committed_in_term()
            && let Some(index) = self.replicator.request_receipts().filter(|&index| index > committed)
        {
            let term = self.replicator.term();
            self.broadcast(RECEIVED_VERSION, &PeerFrame::Received { term, index });
            self.accept_resumes(term, index);
        }
    }

    /// Lets a client resume again while its previous attach waits for a slow commit.
    pub(super) fn chain_resumes(&self, handshakes: &mut [Handshake], now: MonoTime) {
        if handshakes.iter().any(|handshake| matches!(handshake, Handshake::Attach { .. }))
            && self.commit_timer.is_slow(now)
            && let Some(entries) = self.replicator.entries(self.applied, self.replicator.last_index())
        {
            self.replica.follow_attaches(
                handshakes,
                ends_and_attaches(&entries, self.replica.cursor().commands_applied()),
            );
        }
    }

    /// Accepts the resumes among the entries up to `index`, which a majority has from the leader of `term`.
    pub(super) fn accept_resumes(&mut self, term: Term, index: LogIndex) {
        // Only an entry of that term proves that this log is the leader's, and that no other leader can replace it unless a server
        // loses its memory.
        if self.replica.has_unaccepted_resumes()
            && let Some(entries) =
                self.replicator.entries(self.applied, index.min(self.replicator.last_index()))
            && entries.last().is_some_and(|last| last.term == term)
        {
            self.replica
                .accept_resumes(ends_and_attaches(&entries, self.replica.cursor().commands_applied()));
        }
    }
}
