//! A proxy moves its sessions, and closes a client's connection only if the faults leave it no choice (decision 19, P2). The checkers
//! of direct clients verify what the client receives (P1, P4).

use std::collections::BTreeMap;

use ostler_proxy::machine::CloseReason;
use ostler_wire::proxy::MoveReason;

use super::{CheckResult, violation};
use crate::Micros;

/// Time that a move takes at most among healthy servers.
const MOVE_US: Micros = 300_000;
/// Longest delay between two rounds of attempts, plus the intervals at which the simulated proxy polls.
const RETRY_US: Micros = 500_000;
/// Servers keep the state before a write for 10 s, counted in whole seconds of their own clocks.
const PINNED_US: Micros = 9_000_000;
/// Number of lost connections after which a proxy may suspect a request of causing the losses.
const REPEATED: usize = 4;

/// The requests of a client that have no reply yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unanswered {
    pub(crate) oldest_us: Micros,
    /// A reconfig or an administrative write.
    pub(crate) has_unrepeatable: bool,
    /// A write that servers reject without a transaction.
    pub(crate) has_rejected: bool,
    /// Whether others follow a request that has waited for a quarter of the timeout. The proxy then sends them regardless.
    pub(crate) is_overdue: bool,
    /// Bytes that all clients have written since the last zxid that this one has seen.
    pub(crate) written_since: usize,
}

/// The facts at the time of a close.
#[derive(Clone, Debug, Default)]
pub(crate) struct Circumstances {
    /// Whether the client still uses this connection.
    pub(crate) is_current: bool,
    /// Whether the connection has a session that is not read-only.
    pub(crate) is_movable: bool,
    pub(crate) is_read_only: bool,
    pub(crate) has_ended: bool,
    /// Whether another connection of the client may have attached the session.
    pub(crate) has_rival: bool,
    pub(crate) server_reason: Option<String>,
    pub(crate) losses: usize,
    /// Whether the polls suggest a partition, and a direct client would have lost its connection too.
    pub(crate) is_cut_off: bool,
    /// Time for which the client has been active and all servers but the lost one healthy.
    pub(crate) possible_for: Micros,
    /// Whether that was so during the whole move, and no further connection has failed.
    pub(crate) was_always_possible: bool,
    /// Time that the proxy needs to notice a silent server.
    pub(crate) detection_us: Micros,
    /// Whether the history of the last server starts after the last zxid that the client has seen.
    pub(crate) lacks_history: bool,
    pub(crate) may_refuse_writes: bool,
    pub(crate) has_small_limits: bool,
    pub(crate) unanswered: Unanswered,
}

#[derive(Debug, Default)]
pub(crate) struct ProxyMoves {
    /// Moves and closes by reason, and replayed requests.
    pub(crate) counts: BTreeMap<String, u64>,
    /// Only moves count, so that a run without any fails.
    pub(crate) checks: u64,
}

impl ProxyMoves {
    pub(crate) fn moved(&mut self, reason: MoveReason, reads: usize, writes: usize) {
        self.checks += 1;
        self.count(format!("moved: {}", reason.name()), 1);
        self.count("replayed reads".to_owned(), reads);
        self.count("replayed writes".to_owned(), writes);
    }

    pub(crate) fn closed(
        &mut self,
        client: usize,
        reason: CloseReason,
        facts: &Circumstances,
    ) -> CheckResult {
        let stage = match (facts.is_current, facts.is_movable) {
            (false, _) => "abandoned",
            (true, false) => "no session",
            (true, true) => "closed",
        };
        self.count(format!("{stage}: {}", reason.name()), 1);
        if facts.justify(reason) {
            return Ok(());
        }
        violation!(
            ProxyMoves,
            "the proxy of client {client} closes for {} without need: {facts:?}",
            reason.name()
        )
    }

    fn count(&mut self, what: String, count: usize) {
        *self.counts.entry(what).or_default() += count as u64;
    }
}

impl Circumstances {
    fn justify(&self, reason: CloseReason) -> bool {
        use CloseReason::*;
        let Unanswered { oldest_us, has_unrepeatable, has_rejected, is_overdue, written_since } =
            self.unanswered;
        match reason {
            BadRequest | LoginLost | TimeoutReduced | BadReply | Answered | MemoryLimit | ProxyStopped
            | ConnectionLimit => false,
            CutOff => self.is_cut_off,
            // The requests of an abandoned connection are unknown.
            _ if !self.is_current => true,
            ClientClosed => false,
            SessionClosed | SessionEnded => self.has_ended || !self.is_movable,
            NoServer => {
                let needed =
                    if self.was_always_possible { 0 } else { self.detection_us.saturating_add(RETRY_US) };
                self.possible_for < needed.saturating_add(MOVE_US)
            }
            // The checker of connections verifies the servers' own reasons.
            ServerClosed => match self.server_reason.as_deref() {
                Some("moved") | None => self.has_rival,
                Some("throttled") => self.may_refuse_writes,
                Some(reason) => ["not_reading", "read_too_large"].contains(&reason),
            },
            Superseded => self.has_rival,
            PlainRelay => self.is_read_only,
            ReplyInterrupted => self.has_small_limits,
            RequestNotRepeatable => has_unrepeatable || is_overdue || self.has_small_limits,
            OutcomeUnknown => has_rejected || self.may_refuse_writes || self.has_rival,
            HistoryUnavailable => {
                let may_lack_pin =
                    oldest_us > PINNED_US || written_since > 256 << 10 || self.has_small_limits;
                self.lacks_history || may_lack_pin && oldest_us > 0
            }
            RepeatedFailure => self.losses >= REPEATED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crash_of_one_server_among_healthy_ones_justifies_no_close() {
        let facts = Circumstances {
            is_current: true,
            is_movable: true,
            losses: 1,
            possible_for: 1_000_000,
            was_always_possible: true,
            unanswered: Unanswered { oldest_us: 1_000_000, ..Unanswered::default() },
            ..Circumstances::default()
        };
        for &reason in CloseReason::ALL {
            assert!(ProxyMoves::default().closed(0, reason, &facts).is_err(), "{reason:?}");
        }
    }
}
