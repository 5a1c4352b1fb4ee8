//! The decisions of one server, without a socket, a disk or a clock. The caller says what happened and what time it is,
//! and performs the effects that it gets back.
//!
//! * [`Frontend`], one per I/O thread, has the clients' connections: handshakes, the order of requests, watches. It
//!   answers reads from the shared state and numbers writes.
//! * [`Core`], one per server, has consensus, the log and the links to the other servers. Its [`Replica`] keeps the
//!   writes of this server's clients until they are applied, applies log entries to the state, and tells the frontends
//!   what happened through their [`Inbox`]es.
//!
//! The order that clients see rests on one rule (`docs/reference/semantics.md`, "Order"). The replica fills the inboxes while it
//! holds the state's write lock. A frontend empties its inbox under the read lock before it reads anything. So every
//! event up to the state that a read shows is already in the connection's output.
//!
//! `now` is a time in milliseconds, by a clock that runs through suspends and never goes back.

mod audit;
mod auth;
mod batch;
mod cleaner;
mod command;
mod core;
mod deadlines;
mod expiry;
mod frontend;
mod held;
mod inbox;
mod leader;
mod lease;
mod operation;
mod packed;
mod peer;
mod pending;
mod recorder;
mod replay;
mod replica;
mod reply;
mod sender_clock;
mod watches;

pub use audit::{Audit, AuditEntry, AuditResult, AuditedAct};
pub use auth::{AuthSettings, DigestAlgorithm, SaslSettings, address_identity, peer_id};
pub use batch::{ProposalSizes, Proposals};
pub use cleaner::CleanerSettings;
pub use command::{CommandError, membership_context, parse_membership_context};
pub use core::{Core, CoreEffect, CoreError, CoreSettings, CoreStatus, News, Persist};
pub use expiry::{ExpiryAlarm, ExpirySettings, ExpiryStatus};
pub use frontend::{
    Admission, CHILDREN_AT_ONCE, ClosedConnection, ConnectionEnd, ConnectionFacts, Effect, Frontend,
    FrontendSettings, FrontendStats, Gauge, LoginAnswer, LoginStep, Output, PathFacts, ReadMemory,
    SnapshotName, SnapshotRead, Spread, Tally, WatchFacts, hash_secret,
};
pub use held::BetweenSteps;
pub use inbox::{Inbox, Publication, Published};
pub use lease::Lease;
pub use peer::{FrameError, KNOWS_LARGE_REMOVALS, PeerFrame, Report, TELLS_TIME, VERSION as PEER_VERSION};
pub use recorder::{ListedSession, Recorder, RecorderSettings, parse_session};
pub use replay::{replay, replay_until, time_of};
pub use replica::{FrontendRequests, Handshake, Replica, ReplicaSettings, SessionEnd};
pub use watches::Modes;

/// Milliseconds of the server's monotonic clock.
pub type Millis = u64;

/// The place of a connection in its frontend. Later connections get the same place; [`ConnToken`] tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u32);

/// A connection, told apart from later ones at the same place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConnToken {
    /// Its place.
    pub id: ConnId,
    /// Its number among all connections that the frontend has had.
    pub serial: u64,
}

/// One of this server's frontends, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FrontendId(pub u16);

/// The replicated state, shared between the replica, which writes, and the frontends, which read.
pub type SharedState = std::sync::Arc<parking_lot::RwLock<ostler_tree::State>>;
