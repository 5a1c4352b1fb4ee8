//! Counters, per frontend and per connection.
//!
//! This folder holds what the frontend measures and reports, including the audit log. It may use `request` and `connection`, and never
//! decides what happens to a request.

pub(super) mod audit;
pub(super) mod histogram;
pub(super) mod incidents;
pub(super) mod latency;
pub(super) mod namespaces;
pub(super) mod path_stats;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use ostler_recorder::{ENDS, SERVER_ENDED, end_index};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{EventType, SessionId, Xid, Zxid};
use ostler_wire::OpCode;
use parking_lot::Mutex;

use super::connection::ConnectionEnd;
use ostler_watches::Modes;

use histogram::Histogram;
use namespaces::Namespaces;

/// A number that one thread writes and other threads read.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// The value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Replaces the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Adds to the value. Only the frontend's own thread writes, so this need not be one atomic step.
    pub fn add(&self, value: u64) {
        self.set(self.get() + value);
    }

    pub(super) fn raise_to(&self, value: u64) {
        if value > self.get() {
            self.set(value);
        }
    }
}

/// The counters of one frontend, read by the server's admin commands.
#[derive(Debug, Default)]
pub struct FrontendStats {
    /// Requests received, handshakes and pings included.
    pub received: Gauge,
    /// Replies and events sent.
    pub sent: Gauge,
    /// Bytes received.
    pub bytes_received: Gauge,
    /// Current number of connections.
    pub connections: Gauge,
    /// Current number of unanswered requests.
    pub outstanding: Gauge,
    /// Current number of watches, counted as in ZooKeeper.
    pub watches: Gauge,
    /// Latencies of locally served requests, including pings, in milliseconds.
    pub read_ms: Histogram,
    /// Latencies of requests that go through the log, in milliseconds: writes, and opening and closing sessions.
    pub write_ms: Histogram,
    /// Number of connections notified per change, by [`EventType`], starting with `NodeCreated`.
    pub notified: [Histogram; 4],
    /// Current number of reads that wait for a barrier.
    pub barriers: Gauge,
    /// ConnectRequests received.
    pub connect_requests: Gauge,
    /// Size in bytes and time of the last reply or event. 0 if none has been sent.
    pub last_frame: (Gauge, Gauge),
    /// Size of the smallest reply or event, in bytes. 0 if none has been sent.
    pub min_frame: Gauge,
    /// Size of the largest reply or event, in bytes.
    pub max_frame: Gauge,
    /// Closed connections by reason, indexed like [`ENDS`].
    closed: [Gauge; ENDS.len()],
    /// Connections closed because they sent no ConnectRequest in time.
    pub sessionless_closed: Gauge,
    /// Frames over the size limit, which were rejected and discarded.
    pub oversized: Gauge,
    /// Writes rejected for lack of disk space or memory.
    pub refused_full: Gauge,
    /// Sessions opened.
    pub sessions_created: Gauge,
    /// Sessions attached to a new connection.
    pub sessions_attached: Gauge,
    /// Failed authentications.
    pub auth_failed: Gauge,
    /// Traffic since the last call of [`take_namespaces`](Self::take_namespaces).
    pub(super) namespaces: Mutex<Namespaces>,
}

impl FrontendStats {
    /// Resets the counters (`srst`).
    pub fn reset(&self) {
        for gauge in [
            &self.received,
            &self.sent,
            &self.bytes_received,
            &self.connect_requests,
            &self.last_frame.0,
            &self.last_frame.1,
            &self.min_frame,
            &self.max_frame,
            &self.sessionless_closed,
            &self.oversized,
            &self.refused_full,
            &self.sessions_created,
            &self.sessions_attached,
            &self.auth_failed,
        ] {
            gauge.set(0);
        }
        self.closed.iter().for_each(|gauge| gauge.set(0));
        [&self.read_ms, &self.write_ms].into_iter().chain(&self.notified).for_each(Histogram::reset);
        self.take_namespaces();
    }

    /// Takes the traffic by namespace since the last call. Requests appear in it within about a second.
    pub fn take_namespaces(&self) -> Namespaces {
        std::mem::take(&mut self.namespaces.lock())
    }

    /// Returns the number of closed connections for each reason, named as in session records.
    pub fn closed_by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let ends = ENDS.iter().zip(&self.closed).enumerate();
        // A server that has exited cannot count connections for this reason.
        let ends = ends.filter(|&(index, _)| index + 1 != usize::from(SERVER_ENDED));
        ends.map(|(_, (&name, count))| (name, count.get()))
    }

    /// Returns the number of connections that clients dropped without closing their session.
    pub fn dropped(&self) -> u64 {
        self.closed[end_index(ConnectionEnd::PeerClosed)].get()
    }

    pub(super) fn close(&self, end: ConnectionEnd) {
        self.closed[end_index(end)].add(1);
    }

    /// Records the size of a reply or event. `bytes` includes the length prefix.
    pub(super) fn record_frame(&self, bytes: usize, now: MonoTime) {
        let bytes = bytes.saturating_sub(4) as u64;
        self.last_frame.0.set(bytes);
        self.last_frame.1.set(now.get());
        self.max_frame.raise_to(bytes);
        if bytes < self.min_frame.get() || self.min_frame.get() == 0 {
            self.min_frame.set(bytes);
        }
    }

    pub(super) fn record_notified(&self, event: EventType, connections: usize, now: MonoTime) {
        self.notified[event as usize - 1].record(connections as u64, now);
    }
}

/// The counters of one connection. 32-bit latencies keep an idle connection small.
#[derive(Debug)]
pub(super) struct ConnectionStats {
    pub(super) established: MonoTime,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) last_op: Option<OpCode>,
    pub(super) last_xid: Option<Xid>,
    pub(super) last_zxid: Zxid,
    pub(super) last_response: MonoTime,
    last_latency_ms: u32,
    min_latency_ms: Option<u32>,
    max_latency_ms: u32,
    total_latency_ms: u64,
    answered: u64,
}

impl ConnectionStats {
    pub(super) fn new(now: MonoTime) -> Self {
        ConnectionStats {
            established: now,
            received: 0,
            sent: 0,
            last_op: None,
            last_xid: None,
            last_zxid: Zxid(-1),
            last_response: MonoTime::ZERO,
            last_latency_ms: 0,
            min_latency_ms: None,
            max_latency_ms: 0,
            total_latency_ms: 0,
            answered: 0,
        }
    }

    pub(super) fn reset(&mut self) {
        *self = ConnectionStats { last_op: None, ..ConnectionStats::new(self.established) };
    }

    pub(super) fn answered(&mut self, op: OpCode, xid: Xid, zxid: Zxid) {
        self.sent += 1;
        self.last_op = Some(op);
        if ostler_wire::xid_report::is_counted(xid) {
            self.last_xid = Some(xid);
        }
        if zxid.0 >= 0 {
            self.last_zxid = zxid;
        }
    }

    pub(super) fn record_latency(&mut self, latency: Millis, replies: u64, now: MonoTime) {
        let latency_ms = u32::try_from(latency.get()).unwrap_or(u32::MAX);
        self.answered += replies;
        self.last_response = now;
        self.last_latency_ms = latency_ms;
        self.min_latency_ms = Some(self.min_latency_ms.map_or(latency_ms, |min| min.min(latency_ms)));
        self.max_latency_ms = self.max_latency_ms.max(latency_ms);
        self.total_latency_ms += latency.get() * replies;
    }
}

/// The watches of one session on one path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchInfo {
    pub path: String,
    pub session: SessionId,
    pub modes: Modes,
}

/// One connection as `cons` shows it.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The client's address.
    pub peer: SocketAddr,
    /// The session, or [`SessionId::NONE`] before one is established.
    pub session: SessionId,
    /// Negotiated session timeout, milliseconds.
    pub timeout_ms: u32,
    /// Requests received and not yet answered.
    pub outstanding: usize,
    /// Requests received.
    pub received: u64,
    /// Frames sent.
    pub sent: u64,
    /// Milliseconds since the connection was accepted.
    pub age_ms: Millis,
    /// The last operation answered.
    pub last_op: Option<OpCode>,
    /// xid of the last reply.
    pub last_xid: Option<Xid>,
    /// zxid of the last reply.
    pub last_zxid: Zxid,
    /// Milliseconds since the last reply; none before the first.
    pub last_response_ago_ms: Option<Millis>,
    /// Latency of the last reply, milliseconds.
    pub last_latency_ms: u32,
    /// Smallest latency.
    pub min_latency_ms: u32,
    /// Sum of all latencies.
    pub total_latency_ms: u64,
    /// Number of requests in the latency statistics.
    pub answered: u64,
    /// Time of the client's last heartbeat.
    pub last_heard: MonoTime,
    /// Largest latency.
    pub max_latency_ms: u32,
    /// Whether the server currently reads from the connection.
    pub reading: bool,
    /// Whether the connection has unsent output.
    pub writing: bool,
    /// Whether the client uses TLS.
    pub is_encrypted: bool,
}

impl super::Connection {
    pub(super) fn facts(&self, now: MonoTime) -> ConnectionInfo {
        let stats = &self.stats;
        ConnectionInfo {
            peer: self.peer,
            session: self.session.id(),
            timeout_ms: self.session.timeout_ms(),
            outstanding: self.queue().len(),
            received: stats.received,
            sent: stats.sent,
            age_ms: now.since(stats.established),
            last_op: stats.last_op,
            last_xid: stats.last_xid,
            last_zxid: stats.last_zxid,
            last_response_ago_ms: (stats.answered > 0).then(|| now.since(stats.last_response)),
            last_latency_ms: stats.last_latency_ms,
            min_latency_ms: stats.min_latency_ms.unwrap_or(0),
            total_latency_ms: stats.total_latency_ms,
            answered: stats.answered,
            last_heard: self.activity.last_heard(),
            max_latency_ms: stats.max_latency_ms,
            reading: self.flow.paused().is_none() && !self.session.is_text(),
            writing: self.output.len() > 0,
            is_encrypted: self.is_encrypted,
        }
    }
}
