//! Memory for partially received requests.
//!
//! A connection needs a reservation for the whole of a large request before more of it is read. Otherwise connections could
//! fill the memory with partial requests, none of which can be completed. Reservations are granted in order of arrival;
//! until then the bytes stay in the sockets.
//!
//! A [large multi](crate::frontend::limits::large_multi) may be refused for lack of memory, so it needs no such guarantee. Only its
//! bytes that have arrived count, and no other request waits for them.

use ostler_types::time::MonoTime;

use super::budget::Permit;
use super::{ALLOWANCE, ConnectionFlow, FlowControl, LARGE_REQUEST_FACTOR, waits_for};
use crate::ConnId;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::{Connection, Pause};

/// The reservations of a frontend may take the headroom divided by this number.
const RESERVED_HEADROOM_DIVISOR: u64 = 8;
/// A request of at most this fraction of that limit may overtake the queue.
const OVERTAKING_DIVISOR: usize = 256;

/// The incomplete request of one connection.
#[derive(Debug, Default)]
pub(super) struct PartialInput {
    pub(super) reservation: Permit,
    /// The bytes of a large multi that have arrived.
    pub(super) multi: Permit,
    /// The buffered bytes, while there is neither.
    pub(super) unreserved: usize,
    /// The bytes of an incomplete TLS record, which the server holds.
    undecrypted: usize,
    pub(super) progress: Progress,
}

/// The last point at which the client was known to be sending.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The connection's count of received requests. The reservation is released when the count changes.
    received: u64,
    bytes: usize,
    /// Also the time of the grant, or of the end of the latest pause.
    at: MonoTime,
    /// The start of the request, or one of those times.
    began: MonoTime,
}

impl Progress {
    pub(super) fn restart(&mut self, now: MonoTime) {
        (self.at, self.began) = (now, now);
    }
}

impl ConnectionFlow {
    pub(in crate::frontend) fn reserved_input(&self) -> usize {
        self.input.reservation.bytes()
    }

    /// The bytes of a large multi that have arrived.
    pub(in crate::frontend) fn multi_input(&self) -> usize {
        self.input.multi.bytes()
    }

    /// Meaningful only while the connection has a reservation, or receives a large multi or a long request.
    pub(in crate::frontend) fn last_input_progress(&self) -> MonoTime {
        self.input.progress.at
    }

    /// Like [`last_input_progress`](Self::last_input_progress), for the start of the request.
    pub(in crate::frontend) fn input_began(&self) -> MonoTime {
        self.input.progress.began
    }
}

impl Connection {
    pub(in crate::frontend) fn buffered(&self) -> usize {
        self.decoder.buffer().len() + self.transport.as_ref().map_or(0, |transport| transport.kept())
    }

    /// All input that the server holds for this connection.
    pub(super) fn held_input(&self) -> usize {
        self.buffered() + self.flow.input.undecrypted
    }

    /// Returns the bytes that must be reserved before more input is read. An incomplete record does not tell the length of its
    /// request, so it needs a large reservation, and counts only if `counts_record`.
    fn required_reservation(&self, settings: &FrontendSettings, counts_record: bool) -> usize {
        let held = if counts_record { self.held_input() } else { self.buffered() };
        if held < ALLOWANCE || !self.session.is_established() {
            return 0;
        }
        match self.frame_len() {
            Some(len) if len > settings.max_frame => 0,
            Some(len) => held.max(len),
            // The buffer holds a path of a long setWatches, a compressed block or a record.
            None => settings.max_frame,
        }
    }

    /// The length of the first buffered request.
    fn frame_len(&self) -> Option<usize> {
        let length = self.decoder.buffer().first_chunk().filter(|_| !self.decoder.is_streaming())?;
        Some(u32::from_be_bytes(*length) as usize)
    }

    /// Records progress if a request was completed or [`ALLOWANCE`] bytes have arrived.
    fn note_input_progress(&mut self, is_new: bool, now: MonoTime) {
        let bytes = self.held_input() + self.decoder.long_request().map_or(0, |request| request.body().len());
        let (progress, received) = (&mut self.flow.input.progress, self.stats.received);
        if is_new || progress.received != received {
            *progress = Progress { received, bytes, at: now, began: now };
        } else if bytes.abs_diff(progress.bytes) >= ALLOWANCE {
            (progress.bytes, progress.at) = (bytes, now);
        }
    }
}

fn reservation_limit(settings: &FrontendSettings) -> usize {
    let share =
        usize::try_from(settings.admission.headroom() / RESERVED_HEADROOM_DIVISOR).unwrap_or(usize::MAX);
    settings.held_limit.saturating_mul(LARGE_REQUEST_FACTOR).min(share)
}

impl FlowControl {
    /// Whether connections wait for a reservation.
    pub(in crate::frontend) fn is_input_scarce(&self) -> bool {
        !self.input.waiting.is_empty()
    }

    /// Whether the large multis that are arriving have displaced another.
    pub(in crate::frontend) fn has_refused_multi(&self) -> bool {
        self.has_refused_multi
    }

    /// Decides whether the large multi of a connection may continue to arrive. The only one always may.
    #[cold]
    pub(in crate::frontend) fn admits_multi(
        &mut self,
        connection: &Connection,
        settings: &FrontendSettings,
    ) -> bool {
        let used = self.multis.used();
        let admits = used == connection.flow.input.multi.bytes()
            || used as u64 <= settings.admission.headroom() / RESERVED_HEADROOM_DIVISOR;
        self.has_refused_multi |= !admits;
        admits
    }

    /// Returns the maximum number of bytes to read from a connection at once.
    pub(in crate::frontend) fn read_limit(
        &self,
        connections: &Connections,
        id: ConnId,
        settings: &FrontendSettings,
    ) -> usize {
        let Some(connection) = connections.get(id).filter(|_| self.is_input_rationed(settings)) else {
            return usize::MAX;
        };
        // The start of the next request is not covered by the reservation.
        let reserved = if connection.buffered() > 0 { connection.flow.reserved_input() } else { 0 };
        reserved.saturating_sub(connection.held_input()).max(ALLOWANCE)
    }

    /// Whether input without a reservation has taken its share of the memory, and is limited to [`ALLOWANCE`] for each read.
    fn is_input_rationed(&self, settings: &FrontendSettings) -> bool {
        self.unreserved_input >= settings.held_limit
    }

    /// Records the length of a connection's incomplete TLS record. Returns whether it has changed.
    pub(in crate::frontend) fn set_undecrypted(&mut self, connection: &mut Connection, bytes: usize) -> bool {
        std::mem::replace(&mut connection.flow.input.undecrypted, bytes) != bytes
    }

    /// Accounts for a connection's buffered input, and pauses the connection if it needs a reservation that is not
    /// available. Call this after the complete requests have been taken from the buffer.
    #[inline]
    pub(in crate::frontend) fn count_input(
        &mut self,
        connection: &mut Connection,
        settings: &FrontendSettings,
        now: MonoTime,
    ) {
        let PartialInput { reservation, multi, unreserved, .. } = &connection.flow.input;
        let is_idle = connection.held_input() + reservation.bytes() + multi.bytes() + unreserved == 0;
        if connection.end.is_none() && (!is_idle || connection.decoder.is_streaming()) {
            self.recount_input(connection, settings, now);
        }
    }

    fn recount_input(&mut self, connection: &mut Connection, settings: &FrontendSettings, now: MonoTime) {
        if connection.session.is_established()
            && connection.frame_len().is_some_and(|len| len > settings.max_frame)
        {
            let is_new = connection.flow.input.multi.bytes() == 0;
            if is_new {
                self.release_input(connection);
            }
            let held = connection.held_input();
            self.multis.resize(&mut connection.flow.input.multi, held);
            return connection.note_input_progress(is_new, now);
        }
        let is_kept = connection.flow.reserved_input() > 0
            && connection.flow.input.progress.received == connection.stats.received;
        // The grant itself may have ended the rationing, which would start again without the reservation.
        let counts_record = is_kept || self.is_input_rationed(settings);
        let required = connection.required_reservation(settings, counts_record);
        self.release_input(connection);
        if required > 0 && (is_kept || self.may_reserve(connection, required, settings)) {
            self.input.resize(&mut connection.flow.input.reservation, required);
            return connection.note_input_progress(!is_kept, now);
        }
        if required > 0 && connection.flow.paused.is_none() {
            self.pause(connection, Pause::Input);
        }
        if connection.decoder.long_request().is_some() {
            connection.note_input_progress(false, now);
        }
        connection.flow.input.unreserved = connection.held_input();
        self.unreserved_input += connection.flow.input.unreserved;
    }

    pub(in crate::frontend) fn release_input(&mut self, connection: &mut Connection) {
        self.input.release(&mut connection.flow.input.reservation);
        self.multis.release(&mut connection.flow.input.multi);
        self.has_refused_multi &= self.multis.used() > 0;
        self.unreserved_input -= std::mem::take(&mut connection.flow.input.unreserved);
    }

    /// Whether a connection gets a reservation without waiting.
    fn may_reserve(&self, connection: &Connection, bytes: usize, settings: &FrontendSettings) -> bool {
        let limit = reservation_limit(settings);
        // The moderate request of a client with little load does not queue behind large ones.
        let may_overtake = || {
            bytes <= limit / OVERTAKING_DIVISOR
                && self.input.fits(bytes, limit.saturating_add(limit / 8))
                && self.is_within_share(connection, bytes, settings)
        };
        connection.flow.paused.is_none()
            && (self.input.waiting.is_empty() && self.input.fits(bytes, limit) || may_overtake())
    }

    /// Whether the first connection can leave the queue: its reservation fits, or it no longer waits for one.
    pub(super) fn can_grant_input(&self, connections: &Connections, settings: &FrontendSettings) -> bool {
        self.input.waiting.first().is_some_and(|token| {
            let first = &connections[token.id];
            !waits_for(first, Pause::Input)
                || self.input.fits(
                    first.required_reservation(settings, self.is_input_rationed(settings)),
                    reservation_limit(settings),
                )
        })
    }

    /// Dequeues the first connection. If it still waits, grants the reservation and returns the connection.
    pub(super) fn grant_input(
        &mut self,
        connections: &mut Connections,
        settings: &FrontendSettings,
        now: MonoTime,
    ) -> Option<ConnId> {
        let connection = &mut connections[self.input.waiting.pop()?.id];
        if !waits_for(connection, Pause::Input) {
            return None;
        }
        let required = connection.required_reservation(settings, self.is_input_rationed(settings));
        self.release_input(connection);
        self.input.resize(&mut connection.flow.input.reservation, required);
        connection.note_input_progress(true, now);
        Some(connection.token.id)
    }
}
