//! Decides whether the leader's wall clock is provably wrong.
//!
//! A clock report that was delayed looks like a clock that is behind. Each report therefore gives only an interval: the
//! sender read its clock before the report arrived, and after the start of any confirmation round that it had answered
//! earlier on the same link. The alarm needs intervals that exclude the leader's own clock.

use std::collections::BTreeMap;

use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

/// Time for which the evidence must hold. A stall between reading the monotonic and the wall clock fakes a difference,
/// and is detected only in the next iteration.
const CONFIRMATION_MS: Millis = Millis(200);

#[derive(Debug, Default)]
pub(super) struct ClockAlarm {
    peers: BTreeMap<NodeId, Peer>,
    /// The time since which the evidence has held.
    proven_since: Option<MonoTime>,
    is_raised: bool,
}

#[derive(Debug)]
struct Peer {
    /// A round number and a time. All rounds with higher numbers start after that time.
    mark: (u64, MonoTime),
    /// All frames that arrive from now on were sent after this time.
    sent_after: Option<MonoTime>,
    /// The longest delay that the last clock report can have had, if it is known.
    max_delay: Option<Millis>,
}

impl ClockAlarm {
    /// Records that `node` has answered confirmation round `round`. `last_round` is the newest that has started.
    pub(super) fn answered(&mut self, node: NodeId, round: u64, last_round: u64, now: MonoTime) {
        let mark = (last_round, now);
        let peer = self.peers.entry(node).or_insert(Peer { mark, sent_after: None, max_delay: None });
        if round > peer.mark.0 {
            (peer.sent_after, peer.mark) = (Some(peer.mark.1), mark);
        }
    }

    /// Records the arrival of a clock report.
    pub(super) fn reported(&mut self, node: NodeId, now: MonoTime) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.max_delay = peer.sent_after.map(|at| now.since(at));
        }
    }

    /// Discards the evidence after a stall of this server.
    pub(super) fn stalled(&mut self) {
        self.peers.clear();
        self.proven_since = None;
    }

    /// Whether the clock of `node`, which appears `behind_ms` behind this server's, differs by more than `limit_ms`
    /// whatever the delay of its report was.
    pub(super) fn differs(&self, node: NodeId, behind_ms: i64, limit_ms: i64) -> bool {
        let max_delay = self.peers.get(&node).and_then(|peer| peer.max_delay);
        behind_ms < -limit_ms
            || max_delay.is_some_and(|delay| behind_ms.saturating_sub_unsigned(delay.get()) > limit_ms)
    }

    /// Updates the alarm for a clock that appears wrong. Returns whether to report it now.
    pub(super) fn suspect(&mut self, is_proven: bool, now: MonoTime) -> bool {
        self.proven_since = is_proven.then(|| self.proven_since.unwrap_or(now));
        let is_confirmed = self.proven_since.is_some_and(|since| now.since(since) >= CONFIRMATION_MS);
        is_confirmed && !std::mem::replace(&mut self.is_raised, true)
    }

    /// Ends the alarm.
    pub(super) fn clear(&mut self) {
        (self.proven_since, self.is_raised) = (None, false);
    }
}
