//! One client connection.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use ostler_tree::EndCause;
use ostler_types::{AuthId, ErrorCode, Generation, Sequence, SessionId, WriteId, Xid, Zxid};
use ostler_wire::keeper::{self, KeeperOp, Transport};
use ostler_wire::{OpCode, ReplyWriter, in_doubt};

use super::EARLY_BYTES;
use super::barriers::ConnectionBarrier;
use super::flow_control::ConnectionFlow;
use super::heartbeats::Activity;
use super::login::Login;
use super::reading::LongRequest;
use super::set_watches::ArrivingWatches;
use super::stats::ConnectionStats;
use crate::auth::address_identity;
use crate::command::{EncodedAuth, Introduction, NumberedWrite};
use crate::recorder::Recorder;
use crate::{ConnToken, Millis};

/// Output buffers up to this size are kept between replies, bytes.
const KEEP_OUTPUT: usize = 512;
/// Most memory in spare output buffers of one frontend, bytes.
const MOST_SPARE: usize = 1 << 20;

/// Most bytes of identities on one connection, as they are in a log entry. This is room for hundreds. ZooKeeper has no
/// limit, but does not log them.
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
/// A connection can end in each of them. `Connection::end` notes that, because output may still be unsent.
#[derive(Debug)]
pub(super) enum Phase {
    /// No whole frame has come.
    Fresh,
    /// The client asks for a session that is not known here. It is judged when everything that is committed is applied.
    Checking(Box<Checking>),
    /// The command for the session is on its way through the log.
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

/// A ConnectRequest for a session that is not known here yet.
#[derive(Debug)]
pub(super) struct Checking {
    pub(super) session: SessionId,
    pub(super) timeout_ms: u32,
    pub(super) connecting: Connecting,
}

/// A ConnectRequest whose answer is still to come.
pub(super) struct Connecting {
    /// When the ConnectRequest was read: latency counts from there.
    pub(super) received: Millis,
    /// The secret of the new session, or the one that a returning client has shown.
    pub(super) secret: [u8; 16],
    /// The new secret that a returning client is offered.
    pub(super) offered: Option<[u8; 16]>,
    /// Negotiated.
    pub(super) timeout_ms: u32,
    pub(super) last_zxid_seen: Zxid,
    /// Whether the request has the read-only flag. The answer then has it too.
    pub(super) has_read_only: bool,
    pub(super) attach: bool,
}

impl fmt::Debug for Connecting {
    /// Without the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connecting").field("attach", &self.attach).finish_non_exhaustive()
    }
}

/// Why a connection is not read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// The frontend holds as many requests as it may. The connection goes on in the order of `FlowControl::room_queue`, or
    /// when all of its own requests are answered.
    Room,
    /// It has begun a large request, and waits until memory is reserved for the rest.
    Input,
    /// It has much unsent output. It goes on when its client takes some.
    Output,
    /// All clients together have much unsent output. It goes on in the order of `FlowControl::output_queue`.
    SharedOutput,
    /// It has sent much before it has a session. It goes on when it has one.
    Session,
    /// It has begun a long setWatches, which waits for the connection's earlier requests. It goes on when they are
    /// answered. Or it has begun a long multiRead, and goes on when there is memory for it.
    Turn,
    /// The server is stopping. It does not go on.
    Stopping,
}

/// A numbered request that waits for its answer from the log.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) xid: Xid,
    pub(super) op: OpCode,
    pub(super) sequence: Sequence,
    pub(super) received: Millis,
    pub(super) bytes: usize,
}

/// A request that must wait for the ones in flight. Reads show what their session wrote before. A write behind such a
/// read must not be applied before the read is served.
#[derive(Debug)]
pub(super) struct Deferred {
    pub(super) xid: Xid,
    pub(super) received: Millis,
    pub(super) what: Waiting,
}

impl Deferred {
    /// Bytes held in memory.
    pub(super) fn bytes(&self) -> usize {
        match &self.what {
            Waiting::Request(_, body) | Waiting::Keeper(_, body) => body.len(),
            Waiting::Reading(bytes) => *bytes,
            Waiting::Snapshot(Some(Ok(bytes))) => bytes.len(),
            Waiting::Refused(..) | Waiting::Unknown | Waiting::Snapshot(_) | Waiting::LongRead(_) => 0,
        }
    }
}

#[derive(Debug)]
pub(super) enum Waiting {
    Request(OpCode, Box<[u8]>),
    /// Already refused; the answer keeps its place in the order.
    Refused(OpCode, ErrorCode),
    /// An unknown operation, answered with zxid -1.
    Unknown,
    /// A read of a snapshot, with its answer when the server has it.
    Snapshot(Option<Result<Vec<u8>, ErrorCode>>),
    /// A multiRead beyond `jute.maxbuffer`. Its memory is accounted for in [`ReadMemory`](crate::ReadMemory).
    LongRead(Box<LongRequest>),
    /// A request in Keeper's form.
    Keeper(KeeperOp, Box<[u8]>),
    /// A request with a long reply, which is in `Frontend::readings`, and its share of `FlowControl::held_bytes`.
    Reading(usize),
}

/// Bytes on their way to a client.
#[derive(Debug, Default)]
pub struct Output {
    bytes: Vec<u8>,
    /// How many of them are in the form that the client has asked for, if it has.
    translated: usize,
    sent: usize,
    /// Frames behind a reply that is made in parts. They are lost if the connection closes before its end.
    held_back: Option<Vec<u8>>,
    /// Since when the socket has refused output.
    pub(super) blocked_since: Option<Millis>,
}

impl Output {
    /// The bytes that can be sent now.
    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// The first `count` unsent bytes are sent.
    pub fn advance(&mut self, count: usize) {
        self.sent += count;
        if count > 0 {
            self.blocked_since = None;
        }
        if self.sent == self.bytes.len() {
            self.bytes.clear();
            (self.sent, self.translated) = (0, 0);
        } else if self.sent > (1 << 20) && self.sent >= self.bytes.len() / 2 {
            // Moves no byte more than once, however long the rest.
            self.bytes.drain(..self.sent);
            self.translated = self.translated.saturating_sub(self.sent);
            self.sent = 0;
        }
    }

    /// The number of unsent bytes, including those that are held back.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.sent + self.held_back.as_ref().map_or(0, Vec::len)
    }

    /// Drops the unsent bytes.
    pub(super) fn discard(&mut self) {
        *self = Output::default();
    }

    /// The buffer to which whole frames are added.
    pub(super) fn bytes(&mut self) -> &mut Vec<u8> {
        self.held_back.as_mut().unwrap_or(&mut self.bytes)
    }

    /// Reserves the next place for a reply that is made in parts. Other frames wait until [`release`](Self::release).
    pub(super) fn hold_back(&mut self) {
        self.held_back = Some(Vec::new());
    }

    /// The buffer to which the parts of that reply are added.
    pub(super) fn front(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// That reply is complete.
    pub(super) fn release(&mut self) {
        self.bytes.extend(self.held_back.take().unwrap_or_default());
    }

    /// The client takes everything so far as it is.
    pub(super) fn keep_form(&mut self) {
        self.translated = self.bytes.len();
    }

    /// Brings frames into the form that the client has asked for.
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

    /// Makes room for the answers to requests that have come, so that the buffer does not grow step by step.
    pub(super) fn make_room(&mut self, request_bytes: usize, spares: &mut Spares) {
        if request_bytes > KEEP_OUTPUT
            && self.bytes.is_empty()
            && self.bytes.capacity() <= KEEP_OUTPUT
            && let Some(spare) = spares.buffers.pop()
        {
            spares.bytes -= spare.capacity();
            self.bytes = spare;
        }
    }

    /// Gives a large buffer back when everything is sent.
    pub(super) fn shrink(&mut self, spares: &mut Spares) {
        let capacity = self.bytes.capacity();
        if capacity > KEEP_OUTPUT {
            let buffer = std::mem::take(&mut self.bytes);
            if spares.bytes + capacity <= MOST_SPARE {
                spares.bytes += capacity;
                spares.buffers.push(buffer);
            }
        }
    }
}

/// Empty output buffers that no connection needs now.
#[derive(Debug, Default)]
pub(super) struct Spares {
    buffers: Vec<Vec<u8>>,
    /// All their capacities, at most [`MOST_SPARE`].
    bytes: usize,
}

/// The rest of an oversized frame, which is discarded.
#[derive(Debug)]
struct Discard {
    left: usize,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) token: ConnToken,
    pub(super) peer: SocketAddr,
    pub(super) phase: Phase,
    pub(super) session: SessionId,
    pub(super) generation: Generation,
    pub(super) sequence: Sequence,
    pub(super) timeout_ms: u32,
    pub(super) auth: Arc<[AuthId]>,
    pub(super) encoded_auth: EncodedAuth,
    pub(super) login: Login,
    pub(super) flow: ConnectionFlow,
    pub(super) barrier: ConnectionBarrier,
    pub(super) activity: Activity,
    /// The zxid of the latest reply to a write.
    #[cfg(debug_assertions)]
    pub(super) last_write_zxid: Zxid,
    /// Whether every read shows everything that was committed before it arrived.
    pub(super) is_linearizable: bool,
    /// Whether the outcomes of its writes are kept, because its client has asked for it (5d).
    pub(super) is_remembered: bool,
    /// Whether it is served read-only. Its session then belongs to this connection alone, or is a replicated one that
    /// only a majority can keep alive.
    pub(super) is_read_only: bool,
    /// Whether its client is known to be one of ClickHouse Keeper's.
    pub(super) is_keeper: bool,
    /// Whether its client had seen nothing of the ensemble before its session began.
    pub(super) is_newcomer: bool,
    /// What is known of its client, if that is a ClickHouse server and the log may have its name.
    pub(super) introduction: Option<Introduction>,
    /// How many of its writes have told its client's name.
    pub(super) names_told: u8,
    /// The form of its bytes, if it has asked for one in Keeper's handshake.
    pub(super) transport: Option<Box<Transport>>,
    pub(super) input: Vec<u8>,
    discard: Option<Discard>,
    pub(super) arriving_watches: Option<Box<ArrivingWatches>>,
    pub(super) arriving_read: Option<Box<LongRequest>>,
    pub(super) output: Output,
    /// Set from an [`Effect::Flush`](super::Effect::Flush) until the server has tried to write.
    pub(super) is_in_flush: bool,
    pub(super) oversized: u32,
    /// Writes refused for lack of room.
    pub(super) throttled: u32,
    pub(super) end: Option<ConnectionEnd>,
    pub(super) stats: ConnectionStats,
}

impl Connection {
    pub(super) fn new(token: ConnToken, peer: SocketAddr, now: Millis) -> Self {
        let auth: Arc<[AuthId]> = address_identity(peer.ip()).into_iter().collect();
        Connection {
            token,
            peer,
            phase: Phase::Fresh,
            session: SessionId::NONE,
            generation: Generation(0),
            sequence: Sequence(0),
            timeout_ms: 0,
            encoded_auth: EncodedAuth::new(&auth),
            auth,
            login: Login::NotBegun,
            flow: ConnectionFlow::default(),
            barrier: ConnectionBarrier::default(),
            activity: Activity::new(now),
            #[cfg(debug_assertions)]
            last_write_zxid: Zxid::ZERO,
            is_linearizable: false,
            is_remembered: false,
            is_read_only: false,
            is_keeper: false,
            is_newcomer: false,
            introduction: None,
            names_told: 0,
            transport: None,
            input: Vec::new(),
            discard: None,
            arriving_watches: None,
            arriving_read: None,
            output: Output::default(),
            is_in_flush: false,
            oversized: 0,
            throttled: 0,
            end: None,
            stats: ConnectionStats::new(now),
        }
    }

    /// Whether its session is one of the replicated ones.
    pub(super) fn has_row(&self) -> bool {
        self.session != SessionId::NONE && !self.is_read_only
    }

    /// Whether the client has sent [`EARLY_BYTES`] or more before its session is established.
    pub(super) fn is_early(&self) -> bool {
        matches!(self.phase, Phase::Connecting(_) | Phase::Checking(_)) && self.input.len() >= EARLY_BYTES
    }

    /// Records how many requests were refused so far.
    pub(super) fn record_refused(&self, recorder: &Recorder) {
        if self.has_row() && self.oversized.saturating_add(self.throttled) > 0 {
            recorder.refused(self.session, self.generation, self.oversized, self.throttled);
        }
    }

    /// Whether a setWatches waits for its turn.
    pub(super) fn awaits_watches(&self) -> bool {
        let is_it = |op: OpCode| matches!(op, OpCode::SetWatches | OpCode::SetWatches2);
        self.flow
            .deferred()
            .iter()
            .any(|deferred| matches!(deferred.what, Waiting::Request(op, _) if is_it(op)))
    }

    /// The id of the newest write or close.
    pub(super) fn newest_write(&self) -> WriteId {
        WriteId { session: self.session, generation: self.generation, sequence: self.sequence }
    }

    /// The newest write as the log will have it.
    pub(super) fn numbered_write(&self, xid: Xid, op: OpCode) -> NumberedWrite<'_> {
        NumberedWrite {
            id: self.newest_write(),
            auth: &self.encoded_auth,
            xid: (self.is_remembered && in_doubt::is_remembered(op)).then_some(xid),
            any_id: false,
            introduction: None,
        }
    }

    /// Whether its client knows only the error codes of Keeper. One that asks for the outcomes of its writes knows all.
    pub(super) fn has_keepers_codes(&self) -> bool {
        self.is_keeper && !self.is_remembered
    }

    /// The code that tells this client of an error.
    pub(super) fn error_code(&self, error: ErrorCode) -> i32 {
        if self.has_keepers_codes() { keeper::error_code(error) } else { error.code() }
    }

    /// Adds a reply that has only an error.
    pub(super) fn reply_error(&mut self, xid: Xid, zxid: Zxid, error: ErrorCode) {
        let err = self.error_code(error);
        ReplyWriter::begin_with_code(self.output.bytes(), xid, zxid, err);
    }

    pub(super) fn start_discarding(&mut self, bytes: usize) {
        self.discard = Some(Discard { left: bytes });
    }

    /// Discards the rest of an oversized frame. Returns how many of the `available` bytes are left.
    pub(super) fn discard(&mut self, available: usize) -> Option<usize> {
        let discard = self.discard.as_mut()?;
        let thrown = discard.left.min(available);
        discard.left -= thrown;
        if discard.left == 0 {
            self.discard = None;
        }
        Some(available - thrown)
    }

    pub(super) fn discarding(&self) -> bool {
        self.discard.is_some()
    }

    /// Adds identities. Returns whether there was room for them: every write carries all of them into the log.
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

/// Why a connection ended. Distinct from why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionEnd {
    /// The client closed it, or the network did.
    PeerClosed,
    /// The socket reported an error.
    SocketError,
    /// No ConnectRequest within the time allowed.
    NoSession,
    /// The first bytes are no ConnectRequest.
    BadHandshake,
    /// A frame has a negative length or no header.
    BadFrame,
    /// Too many sessions are being opened right now, or there is no memory for its session, watches or unfinished request.
    Throttled,
    /// The client has seen a later state than this server.
    ClientAhead,
    /// The session is over or the secret was wrong; the client was told "expired".
    SessionRefused,
    /// Another connection was first to attach the session. The client may try again.
    AttachLost,
    /// The session is served on a newer connection.
    Moved,
    SessionEnded(EndCause),
    /// An authentication packet was refused.
    AuthFailed,
    /// The client does not read its answers.
    NotReading,
    /// A read exceeds a limit: its request or reply is too long, or too many znodes changed while the reply was sent.
    ReadTooLarge,
    /// A four-letter word was answered.
    TextAnswered,
    /// This server has been out of touch with a majority for too long, or is draining. The client may find another one.
    LeaseOver,
    /// It was read-only, and there is a majority again. The client can get a normal session.
    ReadOnlyOver,
    /// A snapshot replaces this server's state, so the client's pending requests cannot be answered here.
    SnapshotInstalled,
    /// The server is stopping.
    Shutdown,
}

/// A closed connection, for the server's log.
#[derive(Clone, Debug)]
pub struct ClosedConnection {
    /// The client's address.
    pub peer: SocketAddr,
    /// Its session, if it had one.
    pub session: Option<SessionId>,
    /// Why it ended.
    pub end: ConnectionEnd,
    /// How long its client had been silent, milliseconds.
    pub silent_ms: Millis,
    /// Oversized requests it had sent.
    pub oversized: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_passed_on_and_no_more_are_kept_than_allowed() {
        let mut spares = Spares::default();
        let mut busy: Vec<Output> = (0..100).map(|_| Output::default()).collect();
        for output in &mut busy {
            output.bytes().resize(60 << 10, 0);
            output.advance(60 << 10);
            output.shrink(&mut spares);
            assert_eq!(output.bytes().capacity(), 0);
        }
        assert!(spares.bytes <= MOST_SPARE && spares.bytes > MOST_SPARE / 2, "{}", spares.bytes);
        // A ping's answer is small.
        busy[0].make_room(12, &mut spares);
        assert_eq!(busy[0].bytes().capacity(), 0);
        for output in &mut busy {
            output.make_room(1_000, &mut spares);
            assert_eq!(spares.bytes, spares.buffers.iter().map(Vec::capacity).sum::<usize>());
            assert!(output.unsent().is_empty());
        }
        assert!(busy[0].bytes().capacity() >= 60 << 10);
        assert_eq!((spares.bytes, busy[99].bytes().capacity()), (0, 0), "there are not enough for all");
    }

    #[test]
    fn what_is_sent_is_not_kept_for_a_client_that_never_catches_up() {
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
