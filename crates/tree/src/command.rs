//! Logged commands, and the operations of a write.

use std::collections::BTreeMap;

use ostler_types::{
    AuthId, ErrorCode, Generation, LogIndex, NodeId, NodeKind, Perms, Sequence, ServerId, SessionId, Slot,
    WriteId, Zxid,
};

use crate::{KeeperOperation, Member, ReconfigRequest, RestoreStep, SecretChange, Settings};

/// One logged command. Apply reads the command, the time of its entry
/// ([`State::begin_entry`](crate::State::begin_entry)) and the state, and nothing else.
#[derive(Clone, Debug, PartialEq)]
pub enum Command<'a> {
    /// Registers a server's restart and opens an empty lane for its createSession commands (invariant 5b). `boot` must
    /// be greater than every earlier boot of that server, and at most [`MAX_BOOT`].
    RegisterBoot {
        /// Slot of the server.
        server: Slot,
        /// Boot number, from 1.
        boot: u32,
        /// A random number chosen by the process. Two processes of one server may choose the same boot number while the
        /// first registration is in flight. The lane belongs to the process whose nonce is in the outcome. 0 in logs
        /// that predate the nonce.
        nonce: u64,
    },
    /// Creates a session (consumes a zxid, as ZooKeeper's createSession does).
    CreateSession {
        /// The server that negotiated it, its first owner.
        server: Slot,
        /// Boot number of that server; must be the registered one.
        boot: u32,
        /// Position in the lane of (`server`, `boot`); applied only at last + 1.
        number: u64,
        /// Negotiated timeout in milliseconds.
        timeout_ms: u32,
        /// Hash of the session's secret.
        secret_hash: [u8; 32],
    },
    /// Attaches a session to a new connection (invariant 5a). Refused if the session's generation is no longer `seen`.
    /// Otherwise the next generation owns it, its sequence starts at 0, and it gets this timeout. Consumes no zxid.
    Attach {
        session: SessionId,
        /// The generation the server saw when it handled the ConnectRequest.
        seen: Generation,
        /// Renegotiated timeout in milliseconds.
        timeout_ms: u32,
        /// The server that holds the connection, the new owner.
        server: Slot,
        /// Whether its secret changes.
        secret: SecretChange,
    },
    /// Ends a session and deletes its ephemerals, in the order of their paths and with one zxid.
    EndSession {
        session: SessionId,
        condition: EndCondition,
        /// The cause, for logs and operators.
        cause: EndCause,
        /// Time of the client's last contact, Unix milliseconds. For diagnostics only.
        last_heard_ms: i64,
        /// The server that owned the session. For diagnostics only.
        owner: Slot,
    },
    /// A client's write (invariant 6).
    Write {
        id: WriteId,
        /// The identities the connection held when the request arrived (4a, 6a).
        auth: &'a [AuthId],
        operation: Operation<'a>,
    },
    /// A write that was rejected after it was assigned a sequence number. Consumes that number and a zxid, and fails
    /// with `error` (6a).
    Refused {
        id: WriteId,
        /// The error to reply with.
        error: ErrorCode,
    },
    /// The cleaner's delete of an idle container or TTL znode (invariant 14). Applied only if the znode is still the
    /// one that the cleaner saw, has no children and is idle by the log's own time. Only then does it consume a zxid.
    Clean {
        /// Path of the znode.
        path: &'a str,
        /// Creation zxid, which protects a recreated znode of the same name.
        czxid: Zxid,
        /// Last modification zxid, which protects a znode that was written since.
        mzxid: Zxid,
    },
    /// Replaces the settings that apply reads (4a). Consumes no zxid.
    Configure(Settings),
    /// Sets the zxid, for an import or a restore that continues a history (10a). Never backwards.
    Bootstrap {
        /// The zxid before that of the next transaction.
        zxid: Zxid,
    },
    /// Converts a standalone server to an ensemble with the members of its configuration, usually only itself. Ignored
    /// if there are members already. Consumes a zxid, which becomes the membership version.
    AdoptMembers {
        /// Members with a node become voters or learners, as they already are in raft. At least one must vote.
        members: BTreeMap<ServerId, Member>,
    },
    /// The only member becomes a standalone server. Ignored if there are other members, or none. Consumes a zxid.
    ForgetMembers,
    /// Completes the pending change, if [`Membership::may_finish`](crate::Membership::may_finish) allows it. A client's
    /// reconfig then consumes a zxid, which is the new version, and is answered.
    FinishReconfig {
        /// Identifies the change: [`PendingReconfig::begun`](crate::PendingReconfig::begun).
        begun: LogIndex,
    },
    /// Gives up the pending change; the members stay as they are. A client's reconfig consumes a zxid and is answered
    /// with `error`.
    AbandonReconfig {
        /// Identifies the change: [`PendingReconfig::begun`](crate::PendingReconfig::begun).
        begun: LogIndex,
        /// The answer, usually [`ErrorCode::NewConfigNoQuorum`].
        error: ErrorCode,
    },
    /// Starts replacing the node of a member that has rejoined with an empty disk (4c). Ignored if another change is
    /// pending, if there is no such member, or if the node belongs to another member. Neither this command nor its
    /// completion consumes a zxid.
    BeginReplace {
        /// Slot of the member.
        server: Slot,
        /// The member's new node.
        node: NodeId,
    },
    /// Starts a reconfig to the edited `server.N` lines of a majority. It ends like a client's. Needs the feature level
    /// [`Settings::EDITED_LINES`].
    FollowLines {
        /// The version of the membership in which that majority was counted.
        version: Zxid,
        lines: crate::ServerLines,
    },
    /// Gives members other addresses at once, and begins a new [`Deployment`](crate::Deployment). Their roles stay. Consumes a zxid,
    /// which becomes the membership version. Needs the feature level [`Settings::RELOCATIONS`].
    Relocate {
        /// The version of the membership that is changed.
        version: Zxid,
        /// The id of the deployment.
        deployment: u64,
        lines: crate::ServerLines,
    },
}

/// Largest boot number: it has 24 bits of the session id.
pub const MAX_BOOT: u32 = (1 << 24) - 1;

/// The condition for the end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndCondition {
    /// The client closes the session. The sequence number is validated as for any other write (invariant 6).
    InSequence(Generation, Sequence),
    /// The leader expires it. Void if the session has been attached again meanwhile (8c).
    StillGeneration(Generation),
    /// An operator ends it, without a condition.
    Always,
}

/// The reason a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EndCause {
    /// The client closed it.
    Closed = 1,
    /// The client made no contact within the session timeout.
    Expired = 2,
    /// An operator ended it.
    Killed = 3,
    /// The program that owned the session has restarted.
    Replaced = 4,
}

impl EndCause {
    /// The cause with this value in a logged command.
    pub fn from_code(code: u8) -> Option<EndCause> {
        Some(match code {
            1 => EndCause::Closed,
            2 => EndCause::Expired,
            3 => EndCause::Killed,
            4 => EndCause::Replaced,
            _ => return None,
        })
    }
}

/// A decoded write operation. Errors that ZooKeeper finds while decoding are found before this is made: undecodable
/// bodies, a null ACL vector or unknown flags inside a multi, reads inside a multi.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation<'a> {
    /// create, create2, createContainer and createTTL.
    Create {
        /// As sent; a sequential znode gets a number appended.
        path: &'a str,
        /// Null is not the same as empty.
        data: Option<&'a [u8]>,
        /// The list as sent; `None` is a null vector.
        acl: Option<Vec<AclEntry<'a>>>,
        /// CreateMode value as sent, unchecked.
        flags: i32,
        /// The kind of znode, given by the opcode.
        kind: NodeKind,
        /// Whether the answer shows the Stat: every create opcode but the plain `create` (1).
        want_stat: bool,
    },
    /// delete.
    Delete {
        /// As sent.
        path: &'a str,
        /// Expected data version, -1 for any.
        version: i32,
    },
    /// setData.
    SetData {
        /// As sent.
        path: &'a str,
        /// Null is not the same as empty.
        data: Option<&'a [u8]>,
        /// Expected data version, -1 for any.
        version: i32,
    },
    /// setACL.
    SetAcl {
        /// As sent.
        path: &'a str,
        /// The list as sent; `None` is a null vector.
        acl: Option<Vec<AclEntry<'a>>>,
        /// Expected ACL version (aversion), -1 for any.
        version: i32,
    },
    /// check, only meaningful inside a multi.
    Check {
        /// As sent.
        path: &'a str,
        /// Expected data version, -1 for any.
        version: i32,
    },
    /// All or nothing. A multi or reconfig inside a multi cannot be decoded from the wire; one that is built
    /// anyway fails that element with `MarshallingError`.
    Multi(Vec<Operation<'a>>),
    /// reconfig. Apply validates it and makes it pending. The answer comes when the leader has completed it (invariant
    /// 15). A multi cannot hold one.
    Reconfig(ReconfigRequest<'a>),
    /// A write that only ClickHouse Keeper has.
    Keeper(KeeperOperation<'a>),
    /// One step of restoring a subtree.
    RestoreStep(RestoreStep<'a>),
}

/// An ACL entry as it came off the wire, where strings can be null. Whether it is valid is decided when it is
/// applied, at the moment ZooKeeper decides it (semantics, "ACLs").
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AclEntry<'a> {
    /// The permission bits; any 32-bit value.
    pub perms: Perms,
    /// Scheme, `None` for a null string.
    pub scheme: Option<&'a str>,
    /// Id, `None` for a null string.
    pub id: Option<&'a str>,
}

impl<'a> AclEntry<'a> {
    /// `perms` for `scheme:id`.
    pub fn new(perms: Perms, scheme: &'a str, id: &'a str) -> Self {
        AclEntry { perms, scheme: Some(scheme), id: Some(id) }
    }

    /// The list `world:anyone:cdrwa`, ZooKeeper's `OPEN_ACL_UNSAFE`.
    pub fn open() -> Vec<AclEntry<'static>> {
        vec![AclEntry::new(Perms::ALL, "world", "anyone")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_an_end_is_read_as_it_was_logged() {
        for cause in [EndCause::Closed, EndCause::Expired, EndCause::Killed, EndCause::Replaced] {
            assert_eq!(EndCause::from_code(cause as u8), Some(cause));
        }
        assert_eq!([0, 5].map(EndCause::from_code), [None; 2]);
    }
}
