//! The logic of one server, without sockets, disks or clocks. The caller supplies events and the current time, and
//! performs the returned effects.
//!
//! * [`Frontend`], one per I/O thread, owns client connections: handshakes, request ordering and watches. It serves
//!   reads from the shared state and numbers writes.
//! * [`Core`], one per server, owns consensus, the log and the links to other servers. Its [`Replica`] keeps the writes
//!   of local clients until they are applied, applies log entries to the state, and publishes the results to the
//!   frontends' [`Inbox`]es.
//!
//! The order that clients see rests on one rule (`docs/reference/semantics.md`, "Order"). The replica fills the inboxes while it
//! holds the state's write lock. A frontend empties its inbox under the read lock before it reads anything. So every
//! event up to the state that a read shows is already in the connection's output.
//!
//! `now` is always a monotonic time in milliseconds, from a clock that keeps running during a suspend.

pub mod address_book;
mod audit;
mod auth;
mod codec;
mod core;
mod disconnect;
mod evidence;
mod frontend;
pub mod identity;
mod leader;
mod peer;
mod placement;
mod replay;
mod replica;
mod service;
mod shared;
mod stalls;

pub use audit::{Audit, AuditEntry, AuditResult, AuditedAct};
pub use auth::{
    AuthSettings, DigestAlgorithm, FailedResumes, SaslSettings, address_identity, hash_secret, peer_id,
};
pub use codec::batch::{ProposalSizes, Proposals, last_boot};
pub use codec::command::{CommandError, membership_context, parse_membership_context};
#[cfg(feature = "simulation")]
pub use codec::command::{EncodedAuth, NumberedWrite};
pub use core::{
    Core, CoreEffect, CoreError, CoreNotice, CoreSettings, CoreStatus, Expansion, Persist, SpaceElsewhere,
};
pub use evidence::SessionEvidence;
#[cfg(any(test, feature = "simulation"))]
pub use frontend::AdmitAll;
pub use frontend::{
    Admission, ApiRequest, Authenticator, CHILDREN_AT_ONCE, ClosedConnection, ConnectionEnd, ConnectionInfo,
    Effect, Frontend, FrontendSettings, FrontendStats, Gauge, Histogram, HistogramSnapshot, LoginAnswer,
    LoginStep, MAX_DEPTH, Mac, Namespaces, Output, Oversize, PathStats, ProxySupport, ReadMemory,
    SnapshotName, SnapshotRead, Traffic, WatchInfo,
};
pub use leader::cleaner::CleanerSettings;
pub use leader::expiry::{ExpiryAlarm, ExpirySettings, ExpiryStatus};
pub use ostler_fairness::Tickets;
pub use ostler_recorder::{
    Authors, CHANGE_PAGE_BYTES, ChangeQueryError, ConnectedClients, DeletionSearch, Evidence, Finding,
    LargePacket, MarginKind, Recorder, RecorderSettings, SearchDepth, SessionClient, Viewer, author_json,
    near, parse_session, record_json,
};
pub use ostler_watches::{ConnId, Modes, WatchCursor, WatchTable};
pub use peer::{
    FrameError, OLDEST_VERSION as OLDEST_PEER_VERSION, PeerFrame, Report, VERSION as PEER_VERSION, is_bulk,
};
pub use placement::{Move, MoveRefusal, Obstacle, Penalty, PenaltyKind, PlacementSettings, TransferReason};
pub use replay::{
    DeleteRequest, Replayer, Selection, delete_requests, has_client_write, replay, replay_selected,
    replay_until, time_of,
};
pub use replica::apply_guard::BetweenSteps;
pub use replica::{FrontendRequests, Handshake, Replayed, Replica, ReplicaSettings, SessionEnd};
pub use service::{
    Degradation, Echo, HUNG_DISK_MS, MemberService, MissingLevels, Presence, RoundTrip, ServiceFrame,
    ServiceReport, ServiceTimes, ServiceView,
};
pub use shared::ensemble_view::EnsembleView;
pub use shared::inbox::{Inbox, Publication, Published};
pub use shared::lease::Lease;
pub use shared::migration::Migration;

/// Identifies a connection uniquely, even after its [`ConnId`] is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConnToken {
    /// Index of the connection.
    pub id: ConnId,
    /// Serial number among all connections that the frontend has accepted.
    pub serial: u64,
}

/// Index of a frontend in this server, starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FrontendId(pub u16);

/// The replicated state, shared between the replica, which writes, and the frontends, which read.
pub type SharedState = std::sync::Arc<parking_lot::RwLock<ostler_tree::State>>;
