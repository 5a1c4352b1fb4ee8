//! One client connection, and the parts of the frontend that track all of them: the table, the barriers and the heartbeats.
//!
//! This folder may use `request`, and never calls the `Frontend`. It names types of later folders only for the state that they keep in a
//! [`Connection`].

pub(super) mod barriers;
pub(super) mod connections;
pub(super) mod heartbeats;

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use ostler_fairness::{Holder, Turn};
use ostler_recorder::Recorder;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{AuthId, Generation, Sequence, SessionId, WriteId, Xid, Zxid};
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

/// Output buffers up to this many bytes stay with their connection between replies.
const KEPT_OUTPUT_BYTES: usize = 512;
/// Maximum total capacity of a frontend's spare output buffers, in bytes.
const MAX_SPARE_BYTES: usize = 1 << 20;

/// Maximum encoded size of one connection's identities, in bytes: enough for hundreds. ZooKeeper has no limit, but it
/// does not write identities to its log.
const MAX_IDENTITY_BYTES: usize = 16 << 10;

/// The phase of a connection.
///
/// ```text
/// Fresh --ConnectRequest--> Connecting --session ready--> Established
/// |                          ^
/// |--of a session not known--' Checking
/// '--four-letter word--> Text
/// ```
///
/// A connection can close in any phase. That is recorded separately in `Connection::end`, because output may still be
/// unsent.
#[derive(Debug)]
pub(super) enum Phase {
    /// No complete frame has arrived yet.
    Fresh,
    /// The client requests a session that is unknown here. The request is validated after a barrier.
    Checking(Box<Checking>),
    /// The command that creates or attaches the session is being replicated.
    Connecting(Box<Connecting>),
    /// A four-letter word is being answered.
    Text,
    /// Requests are served.
    Established,
}

impl Phase {
    pub(super) fn is_sessionless(&self) -> bool {
        matches!(self, Phase::Fresh)
    }
}

/// A ConnectRequest for a session that this server has not seen yet.
#[derive(Debug)]
pub(super) struct Checking {
    pub(super) session: SessionId,
    pub(super) timeout_ms: u32,
    pub(super) connecting: Connecting,
}

/// A ConnectRequest that awaits its response.
pub(super) struct Connecting {
    /// Time at which the ConnectRequest was read. Latency is measured from here.
    pub(super) received: MonoTime,
    /// The secret of the new session, or the secret that a reconnecting client presented.
    pub(super) secret: [u8; 16],
    /// The new secret that is offered to a reconnecting client.
    pub(super) offered: Option<[u8; 16]>,
    /// The negotiated session timeout.
    pub(super) timeout_ms: u32,
    /// The session timeout in the request.
    pub(super) requested_ms: u32,
    pub(super) last_zxid_seen: Zxid,
    /// Whether the request includes the read-only flag. If so, the response includes it too.
    pub(super) has_read_only: bool,
    pub(super) attach: bool,
}

impl fmt::Debug for Connecting {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connecting").field("attach", &self.attach).finish_non_exhaustive()
    }
}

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

/// The output buffer of a connection.
#[derive(Debug, Default)]
pub struct Output {
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that is already encoded for the connection's transport, if it has one.
    translated: usize,
    sent: usize,
    /// For each reply that is built in parts, the frames queued behind it. They are lost if the connection closes before that
    /// reply is complete.
    held_back: VecDeque<Vec<u8>>,
    /// Total length of `held_back` without its last element.
    sealed: usize,
    /// Set while writes to the socket block.
    pub(super) blocked: Option<Blocked>,
}

/// A series of writes of which the socket has accepted nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Blocked {
    pub(super) since: MonoTime,
    /// Time of the latest attempt.
    pub(super) last: MonoTime,
}

impl Output {
    /// The bytes that can be sent now.
    #[inline]
    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Marks the first `count` unsent bytes as sent.
    pub fn advance(&mut self, count: usize) {
        self.sent += count;
        if count > 0 {
            self.blocked = None;
        }
        if self.sent == self.bytes.len() {
            self.bytes.clear();
            (self.sent, self.translated) = (0, 0);
        } else if self.sent > (1 << 20) && self.sent >= self.bytes.len() / 2 {
            // With this threshold no byte is moved more than once, however long the remainder.
            self.bytes.drain(..self.sent);
            self.translated = self.translated.saturating_sub(self.sent);
            self.sent = 0;
        }
    }

    /// The number of unsent bytes, including those that are held back.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.sent + self.sealed + self.held_back.back().map_or(0, Vec::len)
    }

    pub(super) fn blocked_since(&self) -> Option<MonoTime> {
        self.blocked.map(|blocked| blocked.since)
    }

    /// Records that the socket is full. Only unsent bytes count against the budget, so a buffer that is mostly sent is replaced.
    pub(super) fn block(&mut self, now: MonoTime) {
        self.blocked = Some(Blocked { since: self.blocked_since().unwrap_or(now), last: now });
        // A buffer that has just doubled is not replaced until a third of its content is sent.
        if self.bytes.capacity() > KEPT_OUTPUT_BYTES.max(3 * self.unsent().len()) {
            self.bytes = self.unsent().to_vec();
            self.translated = self.translated.saturating_sub(std::mem::take(&mut self.sent));
        }
    }

    /// Drops the unsent bytes.
    pub(super) fn discard(&mut self) {
        *self = Output::default();
    }

    /// Returns the buffer to which complete frames are appended.
    #[inline]
    pub(super) fn bytes(&mut self) -> &mut Vec<u8> {
        self.held_back.back_mut().unwrap_or(&mut self.bytes)
    }

    /// Reserves the next position for a reply that is built in parts. Other frames are held back until
    /// [`release`](Self::release).
    pub(super) fn hold_back(&mut self) {
        self.sealed += self.held_back.back().map_or(0, Vec::len);
        self.held_back.push_back(Vec::new());
    }

    /// Number of positions that are reserved.
    pub(super) fn reserved(&self) -> usize {
        self.held_back.len()
    }

    /// Returns the buffer to which the parts of the first such reply are appended.
    pub(super) fn front(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends the held-back frames up to the next reserved position, after a reply that is now complete.
    pub(super) fn release(&mut self) {
        let frames = self.held_back.pop_front().unwrap_or_default();
        if !self.held_back.is_empty() {
            self.sealed -= frames.len();
        }
        self.bytes.extend(frames);
    }

    /// Exempts the output so far from transport encoding.
    pub(super) fn skip_translation(&mut self) {
        self.translated = self.bytes.len();
    }

    /// Encodes new frames for the transport that the client negotiated.
    pub(super) fn translate(&mut self, transport: &mut Transport) {
        if self.translated < self.bytes.len() {
            let frames = self.bytes.split_off(self.translated);
            transport.send(&frames, &mut self.bytes);
            self.translated = self.bytes.len();
        }
    }

    /// Adds bytes to the [front](Self::front), without a copy if that is empty.
    pub(super) fn append_front(&mut self, frames: Vec<u8>) {
        if self.bytes.is_empty() {
            self.bytes = frames;
        } else {
            self.bytes.extend_from_slice(&frames);
        }
    }

    /// Whether the replies to `request_bytes` of input would make the buffer grow repeatedly.
    #[inline]
    pub(super) fn needs_buffer(&self, request_bytes: usize) -> bool {
        request_bytes > KEPT_OUTPUT_BYTES
            && self.bytes.is_empty()
            && self.bytes.capacity() <= KEPT_OUTPUT_BYTES
    }

    /// Replaces the buffer, which must be empty, by a spare one.
    pub(super) fn use_spare_buffer(&mut self, buffer_pool: &mut BufferPool) {
        if let Some(spare) = buffer_pool.buffers.pop() {
            buffer_pool.bytes -= spare.capacity();
            self.bytes = spare;
        }
    }

    /// Returns a large buffer to the pool. All output must have been sent.
    pub(super) fn shrink(&mut self, buffer_pool: &mut BufferPool) {
        let capacity = self.bytes.capacity();
        if capacity > KEPT_OUTPUT_BYTES {
            let buffer = std::mem::take(&mut self.bytes);
            if buffer_pool.bytes + capacity <= MAX_SPARE_BYTES {
                buffer_pool.bytes += capacity;
                buffer_pool.buffers.push(buffer);
            }
        }
    }
}

/// A pool of empty output buffers.
#[derive(Debug, Default)]
pub(super) struct BufferPool {
    buffers: Vec<Vec<u8>>,
    /// Total capacity of the buffers, at most [`MAX_SPARE_BYTES`].
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) token: ConnToken,
    pub(super) peer: SocketAddr,
    pub(super) phase: Phase,
    pub(super) session: SessionId,
    pub(super) generation: Generation,
    /// The zxid of the state at which the attach was accepted, until it is applied.
    pub(super) accepted_at: Option<Zxid>,
    pub(super) is_ostler_client: bool,
    pub(super) sequence: Sequence,
    pub(super) timeout_ms: u32,
    pub(super) auth: Arc<[AuthId]>,
    pub(super) encoded_auth: EncodedAuth,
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
    /// Whether the client has requested that the outcomes of its writes be retained (5d).
    pub(super) retains_outcomes: bool,
    /// Set if the connection gets progress notices.
    pub(super) resumable: Option<Box<Resumable>>,
    pub(super) proxy: ProxyPeer,
    /// Whether the connection is read-only. Its session is then either local to this connection, or a replicated
    /// session that only a quorum can keep alive.
    pub(super) is_read_only: bool,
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
            phase: Phase::Fresh,
            session: SessionId::NONE,
            generation: Generation(0),
            accepted_at: None,
            is_ostler_client: false,
            sequence: Sequence(0),
            timeout_ms: 0,
            encoded_auth: EncodedAuth::new(&auth),
            auth,
            login: Login::NotStarted,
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
            retains_outcomes: false,
            resumable: None,
            proxy: ProxyPeer::default(),
            is_read_only: false,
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

    /// Whether the connection has a replicated session.
    pub(super) fn has_replicated_session(&self) -> bool {
        self.session != SessionId::NONE && !self.is_read_only
    }

    /// Whether the client has its ConnectResponse, but the attach is not applied (invariant 5e).
    #[inline]
    pub(super) fn is_attaching(&self) -> bool {
        self.accepted_at.is_some()
    }

    /// Whether the server owes the next step. Some libraries send no ping meanwhile.
    pub(super) fn waits_for_server(&self) -> bool {
        self.has_sent_all() && (self.is_attaching() || !self.queue().is_empty())
    }

    /// Whether the client may wait for the replies to requests that have not been taken yet.
    pub(super) fn waits_to_be_read(&self) -> bool {
        self.has_sent_all() && (self.flow.paused().is_some() || !self.decoder.buffer().is_empty())
    }

    /// Whether the session is established and open, and no output is pending.
    fn has_sent_all(&self) -> bool {
        matches!(self.phase, Phase::Established) && self.end.is_none() && self.output.len() == 0
    }

    /// Whether the client has sent [`MAX_PRE_SESSION_BYTES`] or more before its session is established.
    #[inline]
    pub(super) fn is_at_pre_session_limit(&self) -> bool {
        matches!(self.phase, Phase::Connecting(_) | Phase::Checking(_))
            && self.decoder.buffer().len() >= MAX_PRE_SESSION_BYTES
    }

    /// Passes the counts of rejected requests to the flight recorder.
    pub(super) fn record_refused(&self, recorder: &Recorder) {
        if self.has_replicated_session() && self.oversized.saturating_add(self.throttled) > 0 {
            recorder.refused(self.session, self.generation, self.oversized, self.throttled);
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

    /// The id of the newest write or close.
    pub(super) fn newest_write(&self) -> WriteId {
        WriteId { session: self.session, generation: self.generation, sequence: self.sequence }
    }

    /// Returns the log representation of the newest write.
    pub(super) fn numbered_write(&self, xid: Xid, op: OpCode) -> NumberedWrite<'_> {
        NumberedWrite {
            id: self.newest_write(),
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

#[cfg(test)]
mod tests {
    use ostler_wire::{ReplyWriter, keeper};

    use super::*;

    #[test]
    fn buffers_are_passed_on_and_no_more_are_kept_than_allowed() {
        let mut buffer_pool = BufferPool::default();
        let mut busy: Vec<Output> = (0..100).map(|_| Output::default()).collect();
        for output in &mut busy {
            output.bytes().resize(60 << 10, 0);
            output.advance(60 << 10);
            output.shrink(&mut buffer_pool);
            assert_eq!(output.bytes().capacity(), 0);
        }
        assert!(
            buffer_pool.bytes <= MAX_SPARE_BYTES && buffer_pool.bytes > MAX_SPARE_BYTES / 2,
            "{}",
            buffer_pool.bytes
        );
        // The reply to a ping is small.
        assert!(!busy[0].needs_buffer(12) && busy[0].needs_buffer(1_000));
        for output in &mut busy {
            output.use_spare_buffer(&mut buffer_pool);
            assert_eq!(buffer_pool.bytes, buffer_pool.buffers.iter().map(Vec::capacity).sum::<usize>());
            assert!(output.unsent().is_empty());
        }
        assert!(busy[0].bytes().capacity() >= 60 << 10);
        assert_eq!((buffer_pool.bytes, busy[99].bytes().capacity()), (0, 0), "there are not enough for all");
    }

    #[test]
    fn sent_bytes_are_freed_for_a_client_that_never_catches_up() {
        const PIECE: usize = 300_000;
        let mut output = Output::default();
        output.append_front(vec![0; 4 * PIECE]);
        for piece in 1..20 {
            output.append_front(vec![piece; PIECE]);
            output.advance(PIECE);
            assert_eq!((output.len(), output.unsent()[0]), (4 * PIECE, piece.saturating_sub(3)));
            assert!(output.bytes().len() <= 3 << 20, "{} bytes are kept", output.bytes().len());
        }
    }

    #[test]
    fn a_blocked_connection_keeps_no_buffer_that_is_mostly_sent() {
        let mut output = Output::default();
        output.append_front([vec![1; 900_000], vec![2; 100_000]].concat());
        output.advance(900_000);
        output.block(MonoTime::ZERO);
        assert_eq!(output.bytes().capacity(), 100_000);
        assert!(output.unsent().iter().eq(&[2; 100_000]));
    }

    #[test]
    fn every_frame_is_translated_once_however_the_client_takes_them() {
        let dialect =
            keeper::Dialect { version: 11, has_long_xids: true, is_compressed: false, has_traces: false };
        let (mut frame, mut translated) = (Vec::new(), Vec::new());
        ReplyWriter::begin(&mut frame, Xid::PING, Zxid(1), None).token(Some(&vec![7; 400_000]));
        Transport::new(dialect).send(&frame, &mut translated);
        let (mut output, mut transport) = (Output::default(), Transport::new(dialect));
        output.append_front(frame.clone());
        for round in 0..6 {
            output.append_front(frame.clone());
            output.translate(&mut transport);
            let is_right = output.unsent() == translated.repeat(2);
            assert!(is_right, "round {round}");
            output.advance(translated.len());
        }
    }
}
