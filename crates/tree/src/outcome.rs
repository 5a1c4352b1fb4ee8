//! The outcomes of commands, and the znode changes that trigger watches.

use std::sync::Arc;

use ostler_types::{ErrorCode, EventType, Generation, NodeId, SessionId, Slot, Stat, WriteId, Zxid};

use crate::acl::AclList;
use crate::command::EndCause;
use crate::keeper::KeeperResult;

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Outcome of a [`Write`](crate::Command::Write) or [`Refused`](crate::Command::Refused).
    Write(Verdict),
    /// The server's lane is open.
    BootRegistered {
        /// Slot of the server.
        server: Slot,
        /// The boot number.
        boot: u32,
        /// Nonce of the process that registered the boot.
        nonce: u64,
    },
    /// The session exists.
    SessionCreated {
        session: SessionId,
        /// Its first generation.
        generation: Generation,
        /// Negotiated timeout in milliseconds.
        timeout_ms: u32,
        /// zxid of the creation.
        zxid: Zxid,
    },
    /// The session belongs to a new connection. Connections of older generations must be closed.
    Attached {
        session: SessionId,
        /// The generation that now owns it.
        generation: Generation,
        /// Renegotiated timeout in milliseconds.
        timeout_ms: u32,
        /// The server that holds the connection.
        server: Slot,
    },
    /// The session was attached elsewhere first, or has ended.
    AttachRefused {
        session: SessionId,
        /// The generation that owns it, or nothing if there is no such session.
        current: Option<Generation>,
    },
    /// The session and its ephemerals are gone.
    SessionEnded(SessionEnded),
    /// The session did not end: the condition of the command did not hold.
    EndVoid {
        session: SessionId,
        /// The reason; expiring an older generation gives [`Void::Moved`].
        reason: Void,
    },
    /// The cleaner has deleted the znode.
    Cleaned {
        /// zxid of the delete.
        zxid: Zxid,
    },
    /// The settings are in force.
    Configured,
    /// The zxid has its start value.
    Bootstrapped {
        /// The value.
        zxid: Zxid,
    },
    /// The standalone server is an ensemble now.
    MembersAdopted {
        /// zxid of the change, which is also the membership version.
        zxid: Zxid,
    },
    /// The server is a standalone one now.
    MembersForgotten {
        /// zxid of the change.
        zxid: Zxid,
    },
    /// The members have their new addresses.
    Relocated {
        /// zxid of the change, which is also the membership version.
        zxid: Zxid,
    },
    /// A client's pending reconfig has completed or was abandoned.
    Reconfigured {
        /// Id of the request. Its session may have been attached elsewhere since.
        id: WriteId,
        /// The transaction's zxid.
        zxid: Zxid,
        /// [`OpResult::Config`], or the error it was abandoned with.
        result: Result<OpResult, ErrorCode>,
    },
    /// The change to edited `server.N` lines is pending.
    ReconfigBegun,
    /// The replacement is pending.
    ReplaceBegun {
        /// Slot of the member.
        server: Slot,
        /// Its new node.
        node: NodeId,
    },
    /// The replacement is no longer pending.
    ReplaceEnded {
        /// Slot of the member.
        server: Slot,
        /// Its new node.
        node: NodeId,
        /// Whether it was completed rather than abandoned.
        is_done: bool,
    },
    /// The command changed nothing and consumed nothing.
    Ignored(Ignored),
}

/// The end of a session, with the evidence for it.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionEnded {
    pub session: SessionId,
    /// Its last generation.
    pub generation: Generation,
    /// Negotiated timeout in milliseconds.
    pub timeout_ms: u32,
    /// zxid of the session's end and of all its deletes.
    pub zxid: Zxid,
    /// From the command.
    pub cause: EndCause,
    /// From the command.
    pub last_heard_ms: i64,
    /// From the command.
    pub owner: Slot,
    /// Whether the client had announced its program, as ClickHouse does.
    pub has_program: bool,
    /// Number of ephemerals deleted with the session.
    pub ephemerals: usize,
    /// The first few of their paths in sorted order, to help identify the client.
    pub paths: Vec<String>,
    /// The parents that lost the most ephemerals. Empty if the client closed the session.
    pub parents: Vec<crate::EphemeralParent>,
}

/// The result of applying a sequenced request (invariant 6).
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The request was next in sequence. It consumed its number and one zxid, whether or not it succeeded.
    Applied {
        /// The transaction's zxid.
        zxid: Zxid,
        /// The answer. A failed multi is `Ok(OpResult::Multi(..))`, as on the wire.
        result: Result<OpResult, ErrorCode>,
        /// Quotas this write exceeded, for a rate-limited log line. Empty costs nothing.
        over_quota: Vec<QuotaExceeded>,
    },
    /// The request was next in sequence and consumed its number, but no zxid. The result follows as
    /// [`Outcome::Reconfigured`].
    Pending,
    /// The request was not next in sequence, and nothing changed.
    Void(Void),
}

/// The reason a sequenced request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Void {
    /// Its sequence has been applied before.
    Duplicate,
    /// A sequence before it is missing.
    Gap,
    /// The session belongs to a newer generation.
    Moved,
    NoSession,
}

/// The reason a command without a session was ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ignored {
    /// A boot number that is not greater than the server's last, or beyond [`MAX_BOOT`](crate::MAX_BOOT).
    StaleBoot,
    /// A createSession from a boot other than the server's registered one.
    ForeignBoot,
    /// A createSession out of its lane's order, or beyond the 32 bits a session id has for it.
    NotNextInLane,
    /// The znode has changed, has children, is of another kind or is not idle for long enough.
    NotIdle,
    /// A start zxid before the current one, or so large that counting on would overflow.
    ZxidOutOfRange,
    /// Members to adopt while there are members already, or without a voter among them.
    NotAdopted,
    /// Members to forget while there are none, more than one, or a pending change.
    NotForgotten,
    /// The end of a change that is not pending.
    NoSuchReconfig,
    /// The completion of a change whose nodes do not have their roles yet.
    NotComplete,
    /// A replacement while another change is pending, of a server that is no member, or by a node that another member
    /// has.
    NotReplaceable,
    /// Edited lines while another change is pending, for another version of the membership, or without a voter.
    NotFollowed,
    /// A relocation of another version of the membership, or without an id.
    NotRelocated,
}

/// The successful answer of an operation.
#[derive(Clone, Debug, PartialEq)]
pub enum OpResult {
    Created {
        /// The final path, sequence included.
        path: Arc<str>,
        /// Present if the request wants it: it is the difference between a CreateResponse and a
        /// Create2Response.
        stat: Option<Stat>,
    },
    Deleted,
    /// The data has changed.
    DataSet(Stat),
    /// The ACL has changed.
    AclSet(Stat),
    /// The membership has changed.
    Config {
        /// The new data of `/zookeeper/config`.
        data: Arc<str>,
        stat: Stat,
    },
    /// The version is as expected.
    Checked,
    /// Of a write that only ClickHouse Keeper has.
    Keeper(KeeperResult),
    /// One result per operation.
    Multi(Vec<MultiResult>),
}

/// The answer to one operation of a multi (protocol, "multi / multiRead framing").
#[derive(Clone, Debug, PartialEq)]
pub enum MultiResult {
    /// The operation was applied, as were all others.
    Done(OpResult),
    /// It was rolled back because a later one failed. On the wire this is an error result with code 0.
    RolledBack,
    /// It failed, or with [`ErrorCode::RuntimeInconsistency`] was not tried because an earlier one failed.
    Failed(ErrorCode),
}

/// A quota that a write exceeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaExceeded {
    /// The subtree the quota is on.
    pub path: Box<str>,
    /// The limited resource.
    pub resource: QuotaResource,
    /// Whether the limit is hard: with `enforce_quota`, or in a tenant's subtree, the write then failed.
    pub hard: bool,
    pub limit: i64,
    /// The subtree's usage after the write, or the usage that a rejected write would have caused.
    pub value: i64,
}

/// The resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaResource {
    /// Number of znodes, the top of the subtree included.
    Count,
    /// Sum of data lengths.
    Bytes,
}

/// One change of a znode (protocol, "Triggers"). A delete is one change, though it triggers both data and child watches
/// of the path.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The type of the change.
    pub event: EventType,
    /// Path of the changed znode.
    pub path: Arc<str>,
    /// zxid of the transaction.
    pub zxid: Zxid,
    /// Only clients with READ permission in this ACL are notified, unless ACL checks are disabled.
    pub acl: AclList,
}
