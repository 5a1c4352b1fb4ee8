//! Waits longer for a silent leader after each election that silence has caused (invariant 8g). All times are in ticks.
//!
//! An election restarts the timeout of every session. If each short pause caused one, a dead client's session would never expire.
//! Each node counts for itself. One that waits also refuses its vote, so it delays every election that needs it.

use crate::Replicator;

/// The bounds of a backoff, in multiples of the longest configured election timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackoffLimits {
    /// The longest wait.
    pub wait: u64,
    /// The time for which one leader must be in contact before the backoff ends.
    pub duration: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    /// The silence that causes no election, or 0.
    pub(crate) wait: u64,
    /// Whether the end of the current leadership, if it came now, would be due to silence.
    pub(crate) is_due_to_silence: bool,
    /// The last term with a known leader, and whether that was this node.
    term: u64,
    has_led: bool,
    /// The time in contact with the leader of that term.
    contact: u64,
}

impl Replicator {
    /// Extends or ends the backoff. Call this after every tick. Returns the new wait, in longest election timeouts, if it was extended.
    ///
    /// `on_restart` is called when an election starts the backoff's duration anew.
    pub fn update_backoff(&mut self, limits: BackoffLimits, on_restart: impl FnOnce()) -> Option<u64> {
        let is_silent = self.is_missed(self.leader()?);
        let is_leader = self.is_leader();
        let unit = 2 * self.settings.election_ticks as u64;
        let (term, usual) = (self.node.raft.term, unit * self.election_tick());
        // A paused leader notices no silence, only that it was deposed without having transferred its leadership.
        let is_due_to_silence = if is_leader { self.may_propose() } else { is_silent };
        let backoff = &mut self.backoff;
        let was_silence = std::mem::replace(&mut backoff.is_due_to_silence, is_due_to_silence);
        // A follower that was cut off during the election does not know what caused it.
        let took_part =
            std::mem::replace(&mut backoff.has_led, is_leader) || self.node.raft.vote != raft::INVALID_ID;
        if std::mem::replace(&mut backoff.term, term) == term {
            backoff.contact += u64::from(!is_silent);
            if backoff.contact > limits.duration * unit {
                backoff.wait = 0;
            }
            return None;
        }
        backoff.contact = 0;
        (was_silence && took_part).then(on_restart)?;
        backoff.wait = (2 * backoff.wait.max(usual)).min(limits.wait * unit);
        (backoff.wait > usual).then_some(backoff.wait / unit)
    }

    /// Whether a backoff is in effect.
    pub fn is_backing_off(&self) -> bool {
        self.backoff.wait > 0
    }
}
