//! Applies the [rule for serving a connection](crate::frontend::connection::session_state) to input, and to idle connections.

use ostler_types::time::{Millis, MonoTime};

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::Pause;
use crate::frontend::connection::session_state::{Service, Work};

/// Interval between checks of all connections while some leases may have expired.
const CHECK_INTERVAL_MS: Millis = Millis(10);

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
    pub(in crate::frontend) fn cover(&mut self, timeout_ms: u32) {
        self.shortest_timeout_ms = Some(timeout_ms.min(self.shortest_timeout_ms.unwrap_or(u32::MAX)));
    }
}

impl Frontend {
    /// Closes a connection that may get no more replies. Returns whether it did.
    pub(in crate::frontend) fn close_if_lease_ended(&mut self, id: ConnId, now: MonoTime) -> bool {
        let service = self.connections[id].session.service(Work::Reply, &self.settings.lease, now);
        if let Service::Close(end) = service {
            self.close(id, end);
        }
        matches!(service, Service::Close(_))
    }

    /// Closes those of these connections that may get no event. Their clients restore their watches when they reconnect.
    #[inline]
    pub(in crate::frontend) fn close_unless_notifiable(&mut self, ids: &[ConnId], now: MonoTime) {
        if self.settings.lease.holds_for_all(now) {
            return;
        }
        for &id in ids {
            if let Some(connection) = self.connections.get_mut(id)
                && let Service::Close(end) =
                    connection.session.service(Work::Event, &self.settings.lease, now)
            {
                connection.cancel_progress();
                self.close(id, end);
            }
        }
    }

    /// Pauses or closes a connection that has input, unless its requests may be taken.
    #[inline(always)]
    pub(in crate::frontend) fn require_lease(&mut self, id: ConnId, now: MonoTime) {
        match self.heartbeats.renew_session(&mut self.connections[id], &self.settings.lease, now) {
            Service::Wait if self.wants_read(id) => {
                handle!(self, id).pause(Pause::Lease);
                self.lease_checks.has_paused = true;
            }
            Service::Close(end) => self.close(id, end),
            Service::Serve | Service::Wait => {}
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
            if let Some(timeout_ms) = self.connections[id].session.leased_timeout_ms() {
                self.lease_checks.cover(timeout_ms);
            }
            let is_paused = self.connections[id].flow.paused() == Some(Pause::Lease);
            self.lease_checks.has_paused |= is_paused;
            match self.connections[id].session.service(Work::Input, &self.settings.lease, now) {
                Service::Serve if is_paused => handle!(self, id).make_runnable(),
                Service::Close(end) => self.close(id, end),
                Service::Serve | Service::Wait => {}
            }
        }
        self.resume_if_ready(now);
    }
}
