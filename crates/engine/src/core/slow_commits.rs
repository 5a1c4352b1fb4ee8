//! Lets clients resume their sessions while commits wait for a slow disk (invariant 5e).
//!
//! A client gives a handshake a fraction of its session timeout, and then tries another server. So once a commit is overdue, the
//! leader proposes resumes without waiting for it, and announces how much of the log a majority has in memory. That decides their outcome.

use ostler_replication::Replicator;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, Term};

use crate::codec::batch::ends_and_attaches;
use crate::replica::{Handshake, Replica};

/// A commit is overdue after this time.
pub(super) const OVERDUE_MS: Millis = Millis(200);
/// After this time the resumes also leave the schedule. Overload alone can make a commit overdue, and all resumes at once would add to it.
pub(super) const STALLED_MS: Millis = Millis(1_000);

/// Times the commit of one entry at a time.
#[derive(Debug, Default)]
pub(super) struct CommitTimer {
    /// The entry, and the time since which it is in the log.
    oldest: Option<(LogIndex, MonoTime)>,
    /// Whether the previous entry was overdue.
    was_overdue: bool,
}

impl CommitTimer {
    pub(super) fn is_slow(&self, now: MonoTime) -> bool {
        self.oldest.is_some_and(|(_, since)| self.was_overdue || now.since(since) >= OVERDUE_MS)
    }

    /// Returns the time for which the entry has waited for its commit.
    pub(super) fn observe(&mut self, committed: LogIndex, last: LogIndex, now: MonoTime) -> Millis {
        if let Some((_, since)) = self.oldest.take_if(|(index, _)| *index <= committed) {
            self.was_overdue = now.since(since) >= OVERDUE_MS;
        }
        if committed < last { now.since(self.oldest.get_or_insert((last, now)).1) } else { Millis::ZERO }
    }
}

/// Lets a client resume again while its previous attach waits for a slow commit.
pub(super) fn chain_resumes(
    handshakes: &mut [Handshake],
    replica: &Replica,
    replicator: &Replicator,
    applied: LogIndex,
) {
    if handshakes.iter().any(|handshake| matches!(handshake, Handshake::Attach { .. }))
        && let Some(entries) = replicator.entries(applied, replicator.last_index())
    {
        replica.follow_attaches(handshakes, ends_and_attaches(&entries, replica.cursor().commands_applied()));
    }
}

/// Accepts the resumes among the entries up to `index`, which a majority has from the leader of `term`.
pub(super) fn accept_resumes(
    term: Term,
    index: LogIndex,
    replica: &mut Replica,
    replicator: &Replicator,
    applied: LogIndex,
) {
    // Only an entry of that term proves that this log is the leader's, and that no other leader can replace it unless a server
    // loses its memory.
    if replica.has_unaccepted_resumes()
        && let Some(entries) = replicator.entries(applied, index.min(replicator.last_index()))
        && entries.last().is_some_and(|last| last.term == term)
    {
        replica.accept_resumes(ends_and_attaches(&entries, replica.cursor().commands_applied()));
    }
}
