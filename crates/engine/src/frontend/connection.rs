//! One client connection, and the parts of the frontend that track all of them: the table, the barriers and the heartbeats.
//!
//! This folder may use `request`. It names types of later folders only for the state that they keep in a
//! [`Connection`].

pub(super) mod barriers;
pub(super) mod connections;
pub(super) mod heartbeats;
mod output;
pub(super) mod session_state;

use std::net::SocketAddr;
use std::sync::Arc;

use ostler_fairness::{Holder, Turn};
use ostler_recorder::Recorder;
use ostler_tree::acl::AclList;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{AuthId, EventType, SessionId, WriteId, Xid, Zxid};
use ostler_wire::keeper::Transport;
use ostler_wire::{OpCode, in_doubt};

use super::MAX_PRE_SESSION_BYTES;
use super::extensions::keeper::KeeperClient;
use super::extensions::proxied::{ProxyPeer, Resumable};
use super::extensions::tenants::{Tenancy, TenantsVersion};
use super::limits::flow_control::ConnectionFlow;
use super::limits::refusals::Refusals;
use super::request::ClientRequest;
use super::request::decoder::Decoder;
use super::request::request_queue::RequestQueue;
use super::session::login::Login;
use super::stats::ConnectionStats;
pub use ostler_recorder::ConnectionEnd;

use crate::ConnToken;
use crate::auth::address_identity;
use crate::codec::command::{EncodedAuth, NumberedWrite};

use heartbeats::Activity;
pub(super) use output::BufferPool;
pub use output::Output;
use session_state::SessionState;

/// Maximum encoded size of one connection's identities, in bytes: enough for hundreds. ZooKeeper has no limit, but it
/// does not write identities to its log.
const MAX_IDENTITY_BYTES: usize = 16 << 10;

/// The reason why a connection is not being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// The frontend is at its limit of requests. The connection resumes in order of arrival, or
    /// when all its own requests are answered.
    Capacity,
    /// A large request has started to arrive and waits for a memory reservation.
    Input,
    /// The connection has too much unsent output, or too many requests behind a reply that is not complete yet.
    Output,
    /// The client has sent too much before its session is established. It resumes once that happens.
    Session,
    /// A long setWatches waits for the connection's earlier requests or for a partially applied command, or a long
    /// multiRead waits for memory.
    LongRequest,
    /// The next request waits for the connection's turn, or behind too many delayed ones.
    Share,
    /// The next request waits for the renewal of the serving lease.
    Lease,
    /// The connection closes for this reason once its requests are answered. It never resumes.
    Closing(ConnectionEnd),
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) token: ConnToken,
    pub(super) peer: SocketAddr,
    pub(super) session: SessionState,
    pub(super) is_ostler_client: bool,
    pub(super) auth: Arc<[AuthId]>,
    encoded_auth: EncodedAuth,
    pub(super) login: Login,
    pub(super) flow: ConnectionFlow,
    pub(super) holder: Holder,
    pub(super) turn: Turn,
    pub(super) refusals: Refusals,
    /// Set by the first request while tenants exist.
    pub(super) tenancy: Option<Box<Tenancy>>,
    /// The frontend's version of the tenants when the session was created, or 0 if that was on another connection.
    pub(super) tenants_at_creation: TenantsVersion,
    pub(super) activity: Activity,
    /// The zxid of the latest reply to a write.
    #[cfg(debug_assertions)]
    pub(super) last_write_zxid: Zxid,
    /// Whether every read reflects all writes that were committed before it arrived.
    pub(super) is_linearizable: bool,
    pub(super) is_encrypted: bool,
    /// Whether the client has requested that the outcomes of its writes be retained (5d).
    pub(super) retains_outcomes: bool,
    /// Set if the connection gets progress notices.
    pub(super) resumable: Option<Box<Resumable>>,
    pub(super) proxy: ProxyPeer,
    pub(super) keeper: KeeperClient,
    /// The wire encoding that the client negotiated in Keeper's handshake, if any.
    pub(super) transport: Option<Box<Transport>>,
    pub(super) decoder: Decoder,
    pub(super) output: Output,
    /// Set from an [`Effect::Flush`](super::Effect::Flush) until the server has tried to write.
    pub(super) is_in_flush: bool,
    pub(super) oversized: u32,
    /// Number of writes rejected or delayed for lack of disk space or memory.
    pub(super) throttled: u32,
    pub(super) end: Option<ConnectionEnd>,
    pub(super) stats: ConnectionStats,
}

impl Connection {
    pub(super) fn new(token: ConnToken, peer: SocketAddr, now: MonoTime) -> Self {
        let auth: Arc<[AuthId]> = address_identity(peer.ip()).into_iter().collect();
        Connection {
            token,
            peer,
            session: SessionState::default(),
            is_ostler_client: false,
            encoded_auth: EncodedAuth::new(&auth),
            auth,
            login: Login::default(),
            flow: ConnectionFlow::default(),
            holder: Holder::default(),
            turn: Turn::default(),
            refusals: Refusals::default(),
            tenancy: None,
            tenants_at_creation: TenantsVersion::default(),
            activity: Activity::new(now),
            #[cfg(debug_assertions)]
            last_write_zxid: Zxid::ZERO,
            is_linearizable: false,
            is_encrypted: false,
            retains_outcomes: false,
            resumable: None,
            proxy: ProxyPeer::default(),
            keeper: KeeperClient::default(),
            transport: None,
            decoder: Decoder::default(),
            output: Output::default(),
            is_in_flush: false,
            oversized: 0,
            throttled: 0,
            end: None,
            stats: ConnectionStats::new(now),
        }
    }

    /// Whether the server should read from the socket.
    #[inline]
    pub(super) fn wants_read(&self) -> bool {
        self.flow.paused().is_none() && self.end.is_none()
    }

    /// A transport encodes the bytes for each connection.
    pub(super) fn can_share_output(&self) -> bool {
        self.transport.is_none() && !self.output.has_shared()
    }

    /// Whether the server owes the next step. Some libraries send no ping meanwhile.
    pub(super) fn waits_for_server(&self) -> bool {
        self.has_sent_all() && !self.queue().is_empty()
    }

    /// Whether the client may wait for the replies to requests that have not been taken yet.
    pub(super) fn waits_to_be_read(&self) -> bool {
        self.has_sent_all() && (self.flow.paused().is_some() || !self.decoder.buffer().is_empty())
    }

    /// Whether the session is established and open, and no output is pending.
    fn has_sent_all(&self) -> bool {
        self.session.is_established() && self.end.is_none() && self.output.len() == 0
    }

    /// Whether the client has sent [`MAX_PRE_SESSION_BYTES`] or more before its session is established.
    #[inline]
    pub(super) fn is_at_pre_session_limit(&self) -> bool {
        self.session.is_pending() && self.decoder.buffer().len() >= MAX_PRE_SESSION_BYTES
    }

    /// Passes the counts of rejected requests to the flight recorder.
    pub(super) fn record_refused(&self, recorder: &Recorder) {
        if self.session.is_attached() && self.oversized.saturating_add(self.throttled) > 0 {
            recorder.refused(self.session.id(), self.session.generation(), self.oversized, self.throttled);
        }
    }

    /// Like [`record_refused`](Self::record_refused), after one of the counts has risen to `count`. There may be thousands of refusals
    /// per second, so a count is recorded only when it doubles, and when the connection closes.
    pub(super) fn record_refused_if_doubled(&self, count: u32, recorder: &Recorder) {
        if count.is_power_of_two() {
            self.record_refused(recorder);
        }
    }

    #[inline]
    pub(super) fn queue(&self) -> &RequestQueue {
        self.flow.queue()
    }

    /// Whether a setWatches is among the deferred requests.
    pub(super) fn awaits_watches(&self) -> bool {
        let is_match =
            |request: &ClientRequest<'_>| request.reads_data() && request.operation.is_set_watches();
        self.queue().blocked_len() > 0 && self.queue().blocked().any(is_match)
    }

    /// The first pipelined read, if the connection is open and the writes before that read are answered.
    pub(super) fn due_read(&self) -> Option<&ClientRequest<'static>> {
        self.queue().due_read().filter(|_| self.end.is_none())
    }

    /// Returns the log representation of a write.
    pub(super) fn numbered_write(&self, id: WriteId, xid: Xid, op: OpCode) -> NumberedWrite<'_> {
        NumberedWrite {
            id,
            auth: &self.encoded_auth,
            xid: ((self.retains_outcomes || self.is_proxied()) && in_doubt::is_remembered(op)).then_some(xid),
            any_id: false,
            introduction: None,
        }
    }

    /// Adds identities. Returns `false` if they exceed the size limit: every write carries all of them into the log.
    pub(super) fn add_identities(&mut self, ids: Vec<AuthId>) -> bool {
        let mut all = self.auth.to_vec();
        for id in ids {
            if !all.contains(&id) {
                all.push(id);
            }
        }
        let encoded = EncodedAuth::new(&all);
        if encoded.len() > MAX_IDENTITY_BYTES {
            return false;
        }
        self.encoded_auth = encoded;
        self.auth = all.into();
        true
    }
}

/// The event of a triggered watch.
#[derive(Clone, Copy)]
pub(super) struct Event<'a> {
    pub(super) zxid: Zxid,
    pub(super) kind: EventType,
    pub(super) path: &'a str,
    /// The ACL of the znode, or `None` if all may read it.
    pub(super) acl: Option<&'a AclList>,
}

/// A closed connection, for the server's log.
#[derive(Clone, Debug)]
pub struct ClosedConnection {
    /// The client's address.
    pub peer: SocketAddr,
    /// The session, if the connection had one.
    pub session: Option<SessionId>,
    /// The reason for the close.
    pub end: ConnectionEnd,
    /// Time since the client's last heartbeat, in milliseconds.
    pub silent_ms: Millis,
    /// Number of oversized requests from the client.
    pub oversized: u32,
}
