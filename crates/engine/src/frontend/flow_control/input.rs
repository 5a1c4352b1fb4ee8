//! Memory for partially received requests.
//!
//! A connection needs a reservation for the whole of a large request before more of it is read. Otherwise connections could
//! fill the memory with partial requests, none of which can be completed. Reservations are granted in order of arrival;
//! until then the bytes stay in the sockets.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

use super::{FlowControl, LARGE_REQUEST, LARGE_REQUEST_FACTOR, waits_for};
use crate::frontend::FrontendSettings;
use crate::frontend::connection::{Connection, Pause, Phase};
use crate::frontend::connections::Connections;
use crate::{ConnId, ConnToken};

/// The reservations of a frontend may take the headroom divided by this number.
const RESERVED_HEADROOM_DIVISOR: u64 = 8;
/// A request of at most this fraction of that limit may overtake the queue.
const OVERTAKING_DIVISOR: usize = 256;
/// A client that is idle for this long in the middle of a request is disconnected if others wait for its reservation.
pub(in crate::frontend) const STALLED_MS: Millis = Millis(1_000);
/// Interval of the check for stalled clients.
const CHECK_MS: Millis = Millis(100);

/// The input totals of one frontend.
#[derive(Debug, Default)]
pub(super) struct InputBudget {
    /// Bytes of all reservations.
    pub(super) reserved: usize,
    /// Bytes buffered by connections without a reservation.
    pub(super) unreserved: usize,
    /// Connections that wait for a reservation, oldest first.
    pub(super) queue: VecDeque<ConnToken>,
    next_check: MonoTime,
}

/// One connection's share of the [`InputBudget`].
#[derive(Debug, Default)]
pub(super) struct InputShare {
    reservation: Option<Reservation>,
    pub(super) unreserved: usize,
    pub(super) is_queued: bool,
}

#[derive(Clone, Copy, Debug)]
struct Reservation {
    bytes: usize,
    /// The connection's count of received requests. The reservation is released when the count changes.
    received: u64,
    /// Time of the grant, or of the end of the latest pause.
    since: MonoTime,
}

impl InputShare {
    pub(super) fn reserved(&self) -> usize {
        self.reservation.map_or(0, |held| held.bytes)
    }

    pub(super) fn restart_timeout(&mut self, now: MonoTime) {
        if let Some(reservation) = &mut self.reservation {
            reservation.since = now;
        }
    }
}

impl Connection {
    pub(in crate::frontend) fn buffered(&self) -> usize {
        self.input.len() + self.transport.as_ref().map_or(0, |transport| transport.kept())
    }

    /// Returns the bytes that must be reserved before more input is read.
    fn required_reservation(&self, max_frame: usize) -> usize {
        if self.buffered() <= LARGE_REQUEST || !matches!(self.phase, Phase::Established) {
            return 0;
        }
        match self.input.first_chunk() {
            // A frame longer than `max_frame` is not buffered here.
            Some(length) if self.arriving_watches.is_none() && self.arriving_read.is_none() => {
                self.buffered().max(max_frame.min(u32::from_be_bytes(*length) as usize))
            }
            // The buffer holds a path of a long setWatches, or a compressed block.
            _ => max_frame,
        }
    }
}

fn reservation_limit(settings: &FrontendSettings) -> usize {
    let share =
        usize::try_from(settings.admission.headroom() / RESERVED_HEADROOM_DIVISOR).unwrap_or(usize::MAX);
    settings.held_limit.saturating_mul(LARGE_REQUEST_FACTOR).min(share)
}

impl FlowControl {
    /// Returns the maximum number of bytes to read from a connection at once.
    pub(in crate::frontend) fn read_limit(
        &self,
        connections: &Connections,
        id: ConnId,
        settings: &FrontendSettings,
    ) -> usize {
        let is_reserved = || connections.get(id).is_some_and(|c| c.flow.input.reservation.is_some());
        if self.input.unreserved < settings.held_limit || is_reserved() { usize::MAX } else { LARGE_REQUEST }
    }

    /// Accounts for a connection's buffered input, and pauses the connection if it needs a reservation that is not
    /// available. Call this after the complete requests have been taken from the buffer.
    pub(in crate::frontend) fn count_input(
        &mut self,
        connection: &mut Connection,
        settings: &FrontendSettings,
        now: MonoTime,
    ) {
        if connection.end.is_some() {
            return;
        }
        let (required, received) =
            (connection.required_reservation(settings.max_frame), connection.stats.received);
        let kept = connection.flow.input.reservation.filter(|held| required > 0 && held.received == received);
        self.release_input(connection);
        if let Some(Reservation { since, .. }) = kept {
            return self.reserve_input(connection, required, since);
        }
        if required > 0 && connection.flow.paused.is_none() {
            let limit = reservation_limit(settings);
            // The moderate request of a client with little load does not queue behind large ones.
            let may_overtake = required <= limit / OVERTAKING_DIVISOR
                && self.input.reserved + required <= limit.saturating_add(limit / 8)
                && self.is_within_share(connection, required, settings);
            if may_overtake || self.input.queue.is_empty() && self.can_reserve(required, settings) {
                return self.reserve_input(connection, required, now);
            }
            self.pause(connection, Pause::Input);
        }
        connection.flow.input.unreserved = connection.buffered();
        self.input.unreserved += connection.flow.input.unreserved;
    }

    pub(in crate::frontend) fn release_input(&mut self, connection: &mut Connection) {
        let share = &mut connection.flow.input;
        debug_assert!(share.reserved() <= self.input.reserved && share.unreserved <= self.input.unreserved);
        self.input.reserved -= share.reservation.take().map_or(0, |held| held.bytes);
        self.input.unreserved -= std::mem::take(&mut share.unreserved);
    }

    fn reserve_input(&mut self, connection: &mut Connection, bytes: usize, since: MonoTime) {
        debug_assert!(connection.flow.input.reservation.is_none());
        connection.flow.input.reservation =
            Some(Reservation { bytes, received: connection.stats.received, since });
        self.input.reserved += bytes;
    }

    /// Whether `bytes` fit the budget. The first reservation always fits, however large.
    fn can_reserve(&self, bytes: usize, settings: &FrontendSettings) -> bool {
        self.input.reserved == 0 || self.input.reserved + bytes <= reservation_limit(settings)
    }

    /// Whether the first entry can leave the queue: its reservation fits, or it no longer waits for one.
    pub(super) fn can_grant_input(&self, connections: &Connections, settings: &FrontendSettings) -> bool {
        self.input.queue.front().is_some_and(|&token| {
            let first = connections.by_token(token).filter(|first| waits_for(first, Pause::Input));
            first.is_none_or(|first| {
                self.can_reserve(first.required_reservation(settings.max_frame), settings)
            })
        })
    }

    /// Dequeues the first entry. If its connection still waits, grants the reservation and returns the connection.
    pub(super) fn grant_input(
        &mut self,
        connections: &mut Connections,
        settings: &FrontendSettings,
        now: MonoTime,
    ) -> Option<ConnId> {
        let connection = connections.by_token_mut(self.input.queue.pop_front()?)?;
        connection.flow.input.is_queued = false;
        if !waits_for(connection, Pause::Input) {
            return None;
        }
        self.release_input(connection);
        let required = connection.required_reservation(settings.max_frame);
        self.reserve_input(connection, required, now);
        Some(connection.token.id)
    }

    /// Returns the connections that hold a reservation and have stalled, or are slower than their session timeout. Returns
    /// `None` if no connection waits for a reservation, or if the check is not due.
    pub(in crate::frontend) fn find_stalled_input(
        &mut self,
        connections: &Connections,
        now: MonoTime,
    ) -> Option<Vec<ConnId>> {
        if self.input.queue.is_empty() || now < self.input.next_check {
            return None;
        }
        self.input.next_check = now + CHECK_MS;
        let mut stalled = Vec::new();
        for connection in connections.iter() {
            let Some(Reservation { since, .. }) = connection.flow.input.reservation else { continue };
            let is_silent = now.since(since.max(connection.activity.last_heard())) >= STALLED_MS;
            let is_slow = now.since(since) >= Millis::from(connection.timeout_ms);
            // The client is not responsible for the other pauses.
            if matches!(connection.flow.paused, None | Some(Pause::Output)) && (is_silent || is_slow) {
                stalled.push(connection.token.id);
            }
        }
        Some(stalled)
    }
}
