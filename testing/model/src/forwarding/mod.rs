//! Forwarding of a session's writes through servers, links and leaders (invariants 5 and 6).
//!
//! One client keeps a few writes in flight on a connection to one of two servers, and reconnects to either when it
//! loses the connection. Servers forward requests to an abstract leader, which appends them to the log in any
//! interleaving of the two links. Entries commit in order, and each server applies them in order at its own pace. The
//! server that holds the connection sends the reply.
//!
//! Faults, each limited by [`Bounds`]: the client loses its connection and the server does not notice (*half-open*);
//! the leader changes, and any number of uncommitted entries survives; a link breaks, and its messages may still
//! arrive, late and in part; the leader drops a forwarded command; a server crashes; a server installs a snapshot
//! instead of applying entries; the leader expires the session.
//!
//! Each field of [`Rules`] is one rule of the design. With all rules, every property holds. `tests/model/forwarding.rs` shows
//! that removing any one rule violates a property.

mod describe;
mod state;
mod transitions;

use std::fmt;

pub use state::State;
pub use transitions::Action;

/// The check that apply makes on a write's sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceCheck {
    /// Only last + 1 of the current generation applies: the rule.
    ExactlyNext,
    /// Any larger number applies, as if there were no gaps.
    AnyLarger,
    /// Sequence numbers are ignored.
    Everything,
}

/// Treatment of the clients' connections when a server installs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtSnapshot {
    /// The server closes them first: the rule.
    Close,
    /// The server keeps them and continues to wait for outcomes.
    KeepWaiting,
    /// The server keeps them and answers the writes that the snapshot's last sequence shows as applied.
    AnswerIfSeen,
}

/// The rules, each of which can be switched off.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Apply takes exactly last + 1 (6).
    pub sequence_check: SequenceCheck,
    /// A write names the generation it was numbered in, and applies only while that is the current one (6).
    pub write_names_generation: bool,
    /// A server applies and answers only committed commands (1).
    pub applies_only_committed: bool,
    /// An attach names the generation seen when its ConnectRequest was handled, and applies only to that (5a).
    pub attach_names_generation: bool,
    /// An expiry names the generation it was decided for, and applies only to that (8c).
    pub expire_names_generation: bool,
    /// createSession is numbered in its server's lane and applies only at the next number (5b).
    pub create_in_lane: bool,
    /// A ConnectRequest is not handled any more once its client has given up on the connection (5a).
    pub late_connect_requests_are_discarded: bool,
    /// A change of (leader, term) makes a server forward everything pending again (6a).
    pub leader_change_reforwards: bool,
    /// A broken link makes a server forward all pending commands again (6a).
    pub broken_link_reforwards: bool,
    /// A leader that drops a numbered request sends a refusal (6a).
    pub drops_are_refusals: bool,
    /// A refusal makes the server forward everything pending again (6a).
    pub refusal_reforwards: bool,
    /// Forwarding again begins with the oldest (6a).
    pub oldest_first: bool,
    /// Writes that a server refuses on its own get no number (6a).
    pub refused_before_numbered: bool,
    /// The identities of a write are those of the moment it was numbered, not of the moment it is forwarded (6a).
    pub identities_are_captured: bool,
    /// Treatment of connections at a snapshot (6b).
    pub at_snapshot: AtSnapshot,
    /// lastZxidSeen is validated after the attach is applied, not before (5c).
    pub zxid_checked_after_attach: bool,
}

impl Rules {
    /// The design: every rule.
    pub const ALL: Rules = Rules {
        sequence_check: SequenceCheck::ExactlyNext,
        write_names_generation: true,
        applies_only_committed: true,
        attach_names_generation: true,
        expire_names_generation: true,
        create_in_lane: true,
        late_connect_requests_are_discarded: true,
        leader_change_reforwards: true,
        broken_link_reforwards: true,
        drops_are_refusals: true,
        refusal_reforwards: true,
        oldest_first: true,
        refused_before_numbered: true,
        identities_are_captured: true,
        at_snapshot: AtSnapshot::Close,
        zxid_checked_after_attach: true,
    };
}

/// The client's requests, and the number of faults of each kind.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Writes the client sends, at most 4.
    pub writes: u8,
    /// Whether the last write is closeSession.
    pub closes: bool,
    /// Whether the first write is one its server refuses on its own, such as an oversized one.
    pub first_is_refused: bool,
    /// Whether the client may send an addauth between writes, once.
    pub adds_auth: bool,
    /// Whether the client sends writes behind its ConnectRequest, before that is answered.
    pub writes_before_connected: bool,
    /// Connections the client opens, at most 4.
    pub connections: u8,
    /// Connections lost by the client without its server noticing.
    pub connection_losses: u8,
    pub leader_changes: u8,
    /// Links from a server to the leader that break.
    pub broken_links: u8,
    /// Forwarded commands dropped by the leader.
    pub drops: u8,
    /// Snapshots installed.
    pub snapshots: u8,
    /// Crashes of a server.
    pub crashes: u8,
    /// Decisions of the leader to expire the session.
    pub expiries: u8,
}

impl Bounds {
    /// Two writes and no faults.
    pub const NO_FAULTS: Bounds = Bounds {
        writes: 2,
        closes: false,
        first_is_refused: false,
        adds_auth: false,
        writes_before_connected: false,
        connections: 1,
        connection_losses: 0,
        leader_changes: 0,
        broken_links: 0,
        drops: 0,
        snapshots: 0,
        crashes: 0,
        expiries: 0,
    };
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// A write is applied at most once.
    ExactlyOnce,
    /// Writes are applied in the order the client sent them.
    FifoOrder,
    /// A write is not applied when one sent before it on the same connection was not.
    NoWriteSkipped,
    /// A write is applied only while its own connection owns the session.
    OwnersWritesOnly,
    /// A write is applied under the identities its connection had when it was sent.
    SenderIdentities,
    /// A reply carries the outcome of its own request, in the order of requests.
    RepliesInOrder,
    /// A request is answered only by a server that has seen its outcome.
    KnownOutcomesOnly,
    /// An answered write stays in the log.
    AcknowledgedStays,
    /// A session that has ended is never revived.
    DeadStaysDead,
    /// An expiry ends no session that was attached after the decision.
    NoWrongKill,
    /// A client's newest connection is not closed because of its own attach.
    NotClosedByOwnAttach,
    /// A client's newest connection is closed because of an older one's attach at most once for each one lost.
    OneReconnectMore,
    /// A client is rejected only if its zxid really belongs to another history.
    NotWronglyRejected,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::ExactlyOnce => "a write was applied twice",
            Property::FifoOrder => "a write was applied after a later one of its client",
            Property::NoWriteSkipped => {
                "a write was applied although an earlier one of its connection was not"
            }
            Property::OwnersWritesOnly => "a write was applied while another connection owned the session",
            Property::SenderIdentities => "a write was applied under identities added after it was sent",
            Property::RepliesInOrder => "a reply answers another request",
            Property::KnownOutcomesOnly => {
                "a request was answered by a server that does not know its outcome"
            }
            Property::AcknowledgedStays => "an answered write is not in the log",
            Property::DeadStaysDead => "an ended session was revived",
            Property::NoWrongKill => "an expiry killed a session that was attached after it was decided",
            Property::NotClosedByOwnAttach => "a client's connection was closed because of its own attach",
            Property::OneReconnectMore => "a lost connection cost more than one further reconnect",
            Property::NotWronglyRejected => "a client was rejected for a zxid that its ensemble had given it",
        })
    }
}

/// The model: [`search`](crate::search()) it.
#[derive(Clone, Copy, Debug)]
pub struct Forwarding {
    /// The enabled rules.
    pub rules: Rules,
    /// Bounds of the search.
    pub bounds: Bounds,
}
