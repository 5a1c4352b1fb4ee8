//! A multiRead that is longer than `jute.maxbuffer`. That setting limits log entries, and reads never enter the log.
//! ClickHouse asks for all rows of a KeeperMap table in one request.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ostler_tree::State;
use ostler_types::Xid;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::{OpCode, RequestHeader, frame};

use super::outline::Outline;
use super::{ReadRequest, recovers_from_errors};
use crate::ConnId;
use crate::frontend::connection::{Connection, ConnectionEnd, DeferredKind, Pause};
use crate::frontend::request::RequestContext;
use crate::frontend::{Frontend, FrontendSettings};

/// A request counts as waiting for this long after it was last polled. That spans several checks of every other frontend.
const WANTED_MS: Millis = Millis(1_000);

/// The memory for long reads, shared by all frontends of a server.
#[derive(Debug)]
pub struct ReadMemory {
    request_limit: usize,
    pinned_limit: usize,
    reserved: AtomicUsize,
    /// Until this time, a request on some frontend counts as waiting for memory.
    wanted_until: AtomicU64,
}

impl ReadMemory {
    /// `request_limit` bounds the total size of all multiReads that exceed `jute.maxbuffer`, and so also the longest
    /// one. `pinned_limit` bounds the old versions of znodes that change while long replies are sent. Both are in
    /// bytes.
    pub fn new(request_limit: usize, pinned_limit: usize) -> Arc<ReadMemory> {
        Arc::new(ReadMemory {
            request_limit,
            pinned_limit,
            reserved: AtomicUsize::new(0),
            wanted_until: AtomicU64::new(0),
        })
    }

    pub(super) fn pinned_limit(&self) -> usize {
        self.pinned_limit
    }

    /// Whether a request on some frontend waits for memory.
    pub(in crate::frontend) fn is_wanted(&self, now: MonoTime) -> bool {
        now < MonoTime(self.wanted_until.load(Ordering::Relaxed))
    }

    fn has_capacity(&self, bytes: usize) -> bool {
        self.reserved.load(Ordering::Relaxed) + bytes <= self.request_limit
    }

    fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let add = |reserved: usize| Some(reserved + bytes).filter(|&sum| sum <= self.request_limit);
        self.reserved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { memory: self.clone(), bytes })
    }
}

/// The share of one request in [`ReadMemory`], returned on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    memory: Arc<ReadMemory>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A long multiRead that is being received or is deferred.
#[derive(Debug)]
pub(in crate::frontend) struct LongRequest {
    xid: Xid,
    outline: Outline,
    body: Vec<u8>,
    /// Memory for the whole body.
    reservation: Reservation,
}

impl LongRequest {
    /// The bytes of the body so far.
    pub(in crate::frontend) fn arrived(&self) -> usize {
        self.body.len()
    }
}

impl FrontendSettings {
    /// Longest frame of a multiRead, bytes.
    pub(in crate::frontend) fn max_read_frame(&self) -> usize {
        self.max_frame.max(self.read_memory.request_limit)
    }
}

impl Frontend {
    /// Handles the header of a multiRead of `len` bytes that exceeds `jute.maxbuffer`. Returns `Break` with the number
    /// of bytes consumed, or with `None` if the connection has to wait. Returns `Continue` if the request must be
    /// rejected like any oversized request.
    pub(in crate::frontend) fn begin_long_request(
        &mut self,
        id: ConnId,
        xid: Xid,
        len: usize,
    ) -> ControlFlow<Option<usize>> {
        const HEAD: usize = frame::LENGTH_BYTES + RequestHeader::BYTES;
        if len > self.settings.max_read_frame() {
            if recovers_from_errors(&self.connections[id]) {
                return ControlFlow::Continue(());
            }
            self.close(id, ConnectionEnd::ReadTooLarge);
            return ControlFlow::Break(Some(HEAD));
        }
        let bytes = len - RequestHeader::BYTES;
        let Some(reservation) = self.settings.read_memory.reserve(bytes) else {
            let waiting = (self.connections[id].token, bytes);
            if !self.long_replies.arriving.contains(&waiting) {
                self.long_replies.arriving.push(waiting);
            }
            self.pause(id, Pause::LongRequest);
            return ControlFlow::Break(None);
        };
        self.stats.received.add(1);
        let connection = &mut self.connections[id];
        connection.stats.received += 1;
        let outline = Outline::new(OpCode::MultiRead.code(), connection.is_keeper);
        // The reservation bounds this allocation. A vector that grows step by step would exceed it.
        let body = Vec::with_capacity(bytes);
        connection.arriving_read = Some(Box::new(LongRequest { xid, outline, body, reservation }));
        ControlFlow::Break(Some(HEAD))
    }

    /// Consumes bytes of the request that is being received. Returns their number, or `None` if there are none.
    pub(in crate::frontend) fn take_long_request(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        let mut request = self.connections[id].arriving_read.take()?;
        let LongRequest { xid, outline, body, reservation } = &mut *request;
        let taken = rest.len().min(reservation.bytes - body.len());
        body.extend_from_slice(&rest[..taken]);
        // Validate incrementally to spread the work. A persistent error is reported when the request is served.
        let _ = outline.extend(body, self.settings.limits, self.settings.max_frame);
        if body.len() < reservation.bytes {
            self.connections[id].arriving_read = Some(request);
            return (taken > 0).then_some(taken);
        }
        let xid = *xid;
        if !self.refuse_read_only(RequestContext::new(id, xid, state, now), OpCode::MultiRead, false) {
            self.defer(id, xid, DeferredKind::LongRead(request), now);
            self.make_runnable(id);
        }
        Some(taken)
    }

    /// Serves a long multiRead that is next in order.
    pub(in crate::frontend) fn serve_long_request(
        &mut self,
        cx: RequestContext<'_>,
        request: Box<LongRequest>,
    ) {
        let (op, mut request) = (OpCode::MultiRead, Some(request));
        let waiting = || DeferredKind::LongRead(request.take().expect("the request is taken only once"));
        self.wait_for_barrier(cx, false, waiting);
        let Some(LongRequest { mut outline, body, reservation, .. }) = request.map(|request| *request) else {
            return;
        };
        if self.check_outline(cx, op, &mut outline, &body) {
            let (connection, reservation) = (self.connections[cx.id].token, Some(reservation));
            self.enqueue(cx, ReadRequest { connection, op, outline, body, reservation });
        }
    }

    /// Resumes the connections whose long requests now fit. This is polled, because other frontends also free the
    /// memory.
    pub(in crate::frontend) fn resume_long_requests(&mut self, now: MonoTime) {
        for (token, bytes) in std::mem::take(&mut self.long_replies.arriving) {
            if !self.connections.is_open(token) {
                continue;
            }
            if self.settings.read_memory.has_capacity(bytes) {
                let state = self.state.clone();
                let state = state.read();
                self.drain_inbox(&state, now);
                self.resume_input(token.id, &state, now);
                self.run_ready(&state, now);
            } else if !self.long_replies.arriving.contains(&(token, bytes)) {
                self.long_replies.arriving.push((token, bytes));
                self.settings.read_memory.wanted_until.store((now + WANTED_MS).get(), Ordering::Relaxed);
            }
        }
    }

    /// Returns the part of [`ReadMemory`] that is freed only if a connection's client sends or reads.
    pub(in crate::frontend) fn long_request_bytes(&self, connection: &Connection) -> usize {
        let deferred = connection.flow.deferred().iter().filter_map(|deferred| match &deferred.kind {
            DeferredKind::LongRead(request) => Some(request),
            _ => None,
        });
        let unserved = connection.arriving_read.iter().chain(deferred).map(|request| &request.reservation);
        let requests = self.long_replies.active.iter().map(|reply| &reply.request);
        let answering = requests.filter(|request| request.connection == connection.token);
        unserved.chain(answering.flat_map(|request| &request.reservation)).map(|held| held.bytes).sum()
    }
}
