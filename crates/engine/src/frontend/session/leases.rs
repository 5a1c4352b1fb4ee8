//! Enforces the serving lease on connections (invariant 8b).
//!
//! No request is taken from a connection whose lease has expired. The connection stays open while its client can be
//! expected to wait, and continues if the lease is renewed.
//!
//! Nor is one taken a whole timeout after the previous one, because the leader may have decided the expiry (invariant 8e). The client must
//! reconnect, and the log then orders its attach against that expiry.

use ostler_types::time::{Millis, MonoTime};

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause, Phase};
use crate::shared::lease::LeaseState;

/// Interval between checks of all connections while some leases may have expired.
const CHECK_INTERVAL_MS: Millis = Millis(10);
/// The leader's clock may gain one part in this many on the clock of this server.
const CLOCK_TOLERANCE: u64 = 128;

#[derive(Debug, Default)]
pub(in crate::frontend) struct LeaseChecks {
    next: MonoTime,
    /// Whether a connection may be paused for [`Pause::Lease`].
    has_paused: bool,
    /// At most the shortest timeout of a connection. `None` if no connection needs a lease.
    shortest_timeout_ms: Option<u32>,
}

impl LeaseChecks {
    /// Includes a connection with this timeout.
    pub(super) fn cover(&mut self, timeout_ms: u32) {
        self.shortest_timeout_ms = Some(timeout_ms.min(self.shortest_timeout_ms.unwrap_or(u32::MAX)));
    }
}

impl Connection {
    /// Returns the timeout on which the connection's lease depends, if it needs one.
    fn leased_timeout_ms(&self) -> Option<u32> {
        match &self.phase {
            // Read-only sessions exist only while there is no contact with a quorum.
            _ if self.is_read_only => None,
            Phase::Established => Some(self.timeout_ms),
            Phase::Checking(checking) => Some(checking.timeout_ms),
            Phase::Connecting(connecting) => Some(connecting.timeout_ms),
            Phase::Fresh | Phase::Text => None,
        }
    }
}

impl Frontend {
    /// Returns whether requests may be taken from this connection. If so, its session lasts for a timeout from its last heartbeat.
    #[inline]
    pub(in crate::frontend) fn renew_session(&mut self, id: ConnId, now: MonoTime) -> bool {
        let is_valid = self.lease_state(id, now) == LeaseState::Valid && !self.has_timed_out(id, now);
        if is_valid {
            self.connections[id].activity.renew();
        }
        is_valid
    }

    #[inline]
    pub(super) fn has_timed_out(&self, id: ConnId, now: MonoTime) -> bool {
        let connection = &self.connections[id];
        let timeout = Millis::from(connection.timeout_ms);
        let deadline = connection.activity.renewed + (timeout - timeout / CLOCK_TOLERANCE);
        // A single server counts no silence that its frontends have not reported, so its connections survive a stall.
        now >= deadline
            && connection.has_replicated_session()
            && (!self.settings.lease.is_alone() || self.heartbeats.reported_through() >= deadline)
    }

    /// Closes a connection that cannot wait for a renewal any longer. Returns whether it did.
    pub(in crate::frontend) fn close_if_lease_ended(&mut self, id: ConnId, now: MonoTime) -> bool {
        let has_ended = self.lease_state(id, now) == LeaseState::Ended;
        if has_ended {
            self.close(id, ConnectionEnd::LeaseOver);
        }
        has_ended
    }

    /// Closes those of these connections that may get no event. An event restarts a client's read timeout, which this long after the
    /// contact could outlast its session. The client restores its watches when it reconnects.
    #[inline]
    pub(in crate::frontend) fn close_unless_notifiable(&mut self, ids: &[ConnId], now: MonoTime) {
        if self.settings.lease.holds_for_all(now) {
            return;
        }
        for &id in ids {
            if matches!(self.lease_state(id, now), LeaseState::AwaitingLeader | LeaseState::Ended) {
                self.connections[id].cancel_progress();
                self.close(id, ConnectionEnd::LeaseOver);
            }
        }
    }

    /// Pauses or closes a connection that has input, unless its requests may be taken.
    #[inline(always)]
    pub(in crate::frontend) fn require_lease(&mut self, id: ConnId, now: MonoTime) {
        // The core may renew the lease at any moment, so it is read only once.
        match self.lease_state(id, now) {
            LeaseState::Valid if self.has_timed_out(id, now) => self.close(id, ConnectionEnd::TimedOut),
            LeaseState::Valid => self.connections[id].activity.renew(),
            LeaseState::Suspended | LeaseState::AwaitingLeader if self.wants_read(id) => {
                self.pause(id, Pause::Lease);
                self.lease_checks.has_paused = true;
            }
            LeaseState::Ended => self.close(id, ConnectionEnd::LeaseOver),
            LeaseState::Suspended | LeaseState::AwaitingLeader => {}
        }
    }

    /// Closes connections whose lease has ended, and resumes those whose lease was renewed. Call this after reading all
    /// available input, so that it counts as heartbeats.
    #[inline]
    pub(in crate::frontend) fn enforce_lease(&mut self, now: MonoTime) {
        if self.lease_checks.has_paused || !self.settings.lease.holds_for_all(now) {
            self.check_leases(now);
        }
    }

    /// The contact also ages on an overloaded server, which needless scans would slow further.
    #[cold]
    fn check_leases(&mut self, now: MonoTime) {
        let LeaseChecks { next, has_paused, shortest_timeout_ms } = self.lease_checks;
        // A handshake's lease ends before that of a session with the same timeout.
        let are_valid =
            shortest_timeout_ms.is_none_or(|timeout_ms| self.settings.lease.admits(timeout_ms, now));
        if (are_valid && !has_paused) || now < next {
            return;
        }
        self.lease_checks = LeaseChecks { next: now + CHECK_INTERVAL_MS, ..LeaseChecks::default() };
        for id in self.connection_ids() {
            if let Some(timeout_ms) = self.connections[id].leased_timeout_ms() {
                self.lease_checks.cover(timeout_ms);
            }
            let is_paused = self.connections[id].flow.paused() == Some(Pause::Lease);
            self.lease_checks.has_paused |= is_paused;
            match self.lease_state(id, now) {
                LeaseState::Valid if is_paused => self.make_runnable(id),
                LeaseState::Ended => self.close(id, ConnectionEnd::LeaseOver),
                LeaseState::Valid | LeaseState::Suspended | LeaseState::AwaitingLeader => {}
            }
        }
        self.resume_if_ready(now);
    }

    fn lease_state(&self, id: ConnId, now: MonoTime) -> LeaseState {
        let lease = &self.settings.lease;
        if lease.holds_for_all(now) {
            return LeaseState::Valid;
        }
        let Some(connection) = self.connections.get(id) else { return LeaseState::Valid };
        match (connection.leased_timeout_ms(), &connection.phase) {
            (Some(timeout_ms), Phase::Established) => lease.state(connection.session, timeout_ms, now),
            (Some(timeout_ms), _) if !lease.admits(timeout_ms, now) => LeaseState::Ended,
            _ => LeaseState::Valid,
        }
    }
}
