//! A multiRead that is longer than `jute.maxbuffer`. That setting limits log entries, and reads never enter the log.
//! ClickHouse asks for all rows of a KeeperMap table in one request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ostler_types::time::{Millis, MonoTime};
use ostler_wire::Limits;

use super::{LongReplies, recovers_from_errors};
use crate::ConnId;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause};
use crate::frontend::read::Outline;
use crate::frontend::request::Body;
use crate::frontend::request::decoder::{Halt, Head};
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
        self.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { memory: self.clone(), bytes })
    }
}

/// The share of one request in [`ReadMemory`], returned on drop.
#[derive(Debug)]
struct Reservation {
    memory: Arc<ReadMemory>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The body of a long multiRead.
#[derive(Debug)]
pub(in crate::frontend) struct LongRequest {
    pub(in crate::frontend) outline: Outline,
    limits: Limits,
    body: Vec<u8>,
    /// Memory for the whole body.
    reservation: Reservation,
}

impl LongRequest {
    /// The bytes that have arrived.
    pub(in crate::frontend) fn body(&self) -> &[u8] {
        &self.body
    }

    /// Consumes bytes of the body. Returns whether it is complete.
    pub(in crate::frontend) fn fill(&mut self, input: &mut &[u8]) -> bool {
        let (taken, rest) = input.split_at(input.len().min(self.reservation.bytes - self.body.len()));
        *input = rest;
        self.body.extend_from_slice(taken);
        // Validate incrementally to spread the work. A persistent error is reported when the request is served.
        let _ = self.outline.extend(&self.body, self.limits);
        self.body.len() == self.reservation.bytes
    }
}

impl FrontendSettings {
    /// Longest frame of a multiRead, bytes.
    pub(in crate::frontend) fn max_read_frame(&self) -> usize {
        self.max_frame.max(self.read_memory.request_limit)
    }
}

impl LongReplies {
    /// Returns the part of [`ReadMemory`] that is freed only if a connection's client sends or reads.
    pub(in crate::frontend) fn request_bytes(&self, connection: &Connection) -> usize {
        let active = self.active.iter().map(|reply| &reply.request);
        let answering = active.filter(|it| it.connection == connection.token).map(|it| &it.request);
        let arrived =
            connection.queue().blocked().chain(answering).filter_map(|request| match &request.body {
                Body::Long(request) => Some(&**request),
                _ => None,
            });
        arrived.chain(connection.decoder.long_request()).map(|request| request.reservation.bytes).sum()
    }
}

impl Frontend {
    /// Whether a multiRead that exceeds `jute.maxbuffer` is handled here, and not refused like any oversized request.
    pub(in crate::frontend) fn takes_long_request(&self, id: ConnId, head: Head) -> bool {
        head.frame_len() <= self.settings.max_read_frame() || !recovers_from_errors(&self.connections[id])
    }

    /// Starts to stream such a request, once there is memory for it.
    pub(in crate::frontend) fn begin_long_request(&mut self, id: ConnId, head: Head) -> Result<(), Halt> {
        if head.frame_len() > self.settings.max_read_frame() {
            self.close(id, ConnectionEnd::ReadTooLarge);
            return Err(Halt::Wait);
        }
        let Some(reservation) = self.settings.read_memory.reserve(head.body_len) else {
            let waiting = (self.connections[id].token, head.body_len);
            if !self.long_replies.arriving.contains(&waiting) {
                self.long_replies.arriving.push(waiting);
            }
            return self.halt(id, Pause::LongRequest);
        };
        self.count_received(id);
        let (outline, limits) = (Outline::new(head.operation, &self.settings), self.settings.limits);
        // The reservation bounds this allocation. A vector that grows step by step would exceed it.
        let body = Vec::with_capacity(head.body_len);
        self.connections[id].decoder.stream_read(head, LongRequest { outline, limits, body, reservation });
        Ok(())
    }

    /// Resumes the connections whose long requests now fit. This is polled, because other frontends also free the
    /// memory.
    pub(in crate::frontend) fn resume_long_requests(&mut self, now: MonoTime) {
        if self.long_replies.arriving.is_empty() {
            return;
        }
        for (token, bytes) in std::mem::take(&mut self.long_replies.arriving) {
            if !self.connections.is_open(token) {
                continue;
            }
            if self.settings.read_memory.has_capacity(bytes) {
                self.serve_locked(now, |frontend, state| frontend.resume_input(token.id, state, now));
            } else if !self.long_replies.arriving.contains(&(token, bytes)) {
                self.long_replies.arriving.push((token, bytes));
                self.settings.read_memory.wanted_until.store((now + WANTED_MS).get(), Ordering::Relaxed);
            }
        }
    }
}
