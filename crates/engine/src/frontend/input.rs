//! Memory for requests that have arrived in part.
//!
//! A connection needs a reservation for the whole of a large request before more of it is read. Otherwise the connections could fill
//! the memory with parts, none of which can be completed. Connections get their reservations in order, and meanwhile their bytes stay
//! in the sockets.

use std::collections::VecDeque;

use ostler_tree::State;

use super::connection::{Connection, ConnectionEnd, Pause, Phase};
use super::{Frontend, HELD_TIMES_LARGE, LARGE_REQUEST};
use crate::{ConnId, ConnToken, Millis};

/// The reservations of a frontend may take one part in so many of the headroom.
const RESERVED_SHARE: u64 = 8;
/// A client that sends nothing for so long in the middle of a request loses its connection if others wait for its reservation.
pub(super) const STALLED_MS: Millis = 1_000;
/// Interval of the check for such clients.
const CHECK_MS: Millis = 100;

/// Totals of one frontend.
#[derive(Debug, Default)]
pub(super) struct InputBudget {
    /// Bytes of all reservations.
    pub(super) reserved: usize,
    /// Bytes that connections without a reservation have buffered.
    pub(super) unreserved: usize,
    /// Connections that wait for a reservation, oldest first. Closed ones may be among them.
    pub(super) queue: VecDeque<ConnToken>,
    next_check: Millis,
}

/// One connection's part of the [`InputBudget`].
#[derive(Debug, Default)]
pub(super) struct InputShare {
    reservation: Option<Reservation>,
    unreserved: usize,
    is_queued: bool,
}

#[derive(Clone, Copy, Debug)]
struct Reservation {
    bytes: usize,
    /// The connection's count of received requests. The reservation ends when that changes.
    received: u64,
    /// Since when the connection has been read from without a pause.
    since: Millis,
}

impl Connection {
    pub(super) fn buffered(&self) -> usize {
        self.input.len() + self.transport.as_ref().map_or(0, |transport| transport.kept())
    }

    /// The reservation that it needs before more is read.
    fn wanted(&self, max_frame: usize) -> usize {
        if self.buffered() <= LARGE_REQUEST || !matches!(self.phase, Phase::Established) {
            return 0;
        }
        match self.input.first_chunk() {
            // A frame beyond `max_frame` is not buffered here.
            Some(length) if self.arriving_watches.is_none() && self.arriving_read.is_none() => {
                self.buffered().max(max_frame.min(u32::from_be_bytes(*length) as usize))
            }
            // A path of a long setWatches, or a compressed block.
            _ => max_frame,
        }
    }
}

impl Frontend {
    /// Most bytes that the server should read from this connection at once.
    pub fn read_limit(&self, id: ConnId) -> usize {
        let is_reserved =
            || self.connections.get(id.0 as usize).is_some_and(|c| c.share.reservation.is_some());
        if self.input.unreserved < self.settings.held_limit || is_reserved() {
            usize::MAX
        } else {
            LARGE_REQUEST
        }
    }

    /// Accounts for a connection's buffered bytes, and pauses it if it needs a reservation that is not available. To be called after
    /// the complete requests among them have been taken.
    pub(super) fn count_input(&mut self, id: ConnId, now: Millis) {
        let Some(connection) = self.connections.get_mut(id.0 as usize) else { return };
        if connection.end.is_some() {
            return;
        }
        let (wanted, received) = (connection.wanted(self.settings.max_frame), connection.stats.received);
        let kept = connection.share.reservation.filter(|held| wanted > 0 && held.received == received);
        let is_paused = connection.paused.is_some();
        self.release_input(id);
        if let Some(Reservation { since, .. }) = kept {
            return self.reserve_input(id, since);
        }
        if wanted > 0 && !is_paused {
            if self.input.queue.is_empty() && self.can_reserve(wanted) {
                return self.reserve_input(id, now);
            }
            self.pause(id, Pause::Input);
            if !std::mem::replace(&mut self.connections[id.0 as usize].share.is_queued, true) {
                self.input.queue.push_back(self.token(id));
            }
        }
        let connection = &mut self.connections[id.0 as usize];
        connection.share.unreserved = connection.buffered();
        self.input.unreserved += connection.share.unreserved;
    }

    pub(super) fn release_input(&mut self, id: ConnId) {
        let share = &mut self.connections[id.0 as usize].share;
        self.input.reserved -= share.reservation.take().map_or(0, |held| held.bytes);
        self.input.unreserved -= std::mem::take(&mut share.unreserved);
    }

    fn reserve_input(&mut self, id: ConnId, since: Millis) {
        let connection = &mut self.connections[id.0 as usize];
        let (bytes, received) = (connection.wanted(self.settings.max_frame), connection.stats.received);
        connection.share.reservation = Some(Reservation { bytes, received, since });
        self.input.reserved += bytes;
    }

    /// One request is always taken, however large.
    fn can_reserve(&self, bytes: usize) -> bool {
        let share =
            usize::try_from(self.settings.admission.headroom() / RESERVED_SHARE).unwrap_or(usize::MAX);
        let limit = self.settings.held_limit.saturating_mul(HELD_TIMES_LARGE).min(share);
        self.input.reserved == 0 || self.input.reserved + bytes <= limit
    }

    fn waits_for_input(&self, token: ConnToken) -> Option<&Connection> {
        let connection = self.connections.get(token.id.0 as usize)?;
        (connection.serial == token.serial
            && connection.end.is_none()
            && connection.paused == Some(Pause::Input))
        .then_some(connection)
    }

    /// Whether the first connection can leave the queue.
    pub(super) fn can_grant_input(&self) -> bool {
        self.input.queue.front().is_some_and(|&token| {
            self.waits_for_input(token)
                .is_none_or(|first| self.can_reserve(first.wanted(self.settings.max_frame)))
        })
    }

    /// Gives the first connection in the queue its reservation. Returns whether the queue has moved.
    pub(super) fn grant_input(&mut self, state: &State, now: Millis) -> bool {
        if !self.can_grant_input() {
            return false;
        }
        let token = self.input.queue.pop_front().expect("it has a first connection");
        if self.is_current(token) {
            self.connections[token.id.0 as usize].share.is_queued = false;
        }
        if self.waits_for_input(token).is_some() {
            self.release_input(token.id);
            self.reserve_input(token.id, now);
            self.go_on(token.id, state, now);
        }
        true
    }

    /// While connections wait for a reservation, closes those that hold one and have stalled or are slower than their session timeout.
    pub(super) fn evict_stalled_input(&mut self, now: Millis) {
        if self.input.queue.is_empty() || now < self.input.next_check {
            return;
        }
        self.input.next_check = now + CHECK_MS;
        let mut stalled = Vec::new();
        for (key, connection) in &self.connections {
            let Some(Reservation { since, .. }) = connection.share.reservation else { continue };
            let is_silent = now.saturating_sub(since.max(connection.last_heard)) >= STALLED_MS;
            let is_slow = now.saturating_sub(since) >= Millis::from(connection.timeout_ms);
            // The other pauses are not the client's doing.
            if matches!(connection.paused, None | Some(Pause::Output)) && (is_silent || is_slow) {
                stalled.push(ConnId(key as u32));
            }
        }
        stalled.into_iter().for_each(|id| self.close(id, ConnectionEnd::Throttled));
        if self.can_go_on() {
            self.resume(now);
        }
    }
}

impl InputShare {
    /// The connection is read from again after a pause.
    pub(super) fn resumed(&mut self, now: Millis) {
        if let Some(reservation) = &mut self.reservation {
            reservation.since = now;
        }
    }
}
