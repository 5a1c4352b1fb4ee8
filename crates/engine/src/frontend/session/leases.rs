//! Applies the [rule for serving a connection](crate::frontend::connection::session_state): pauses, resumes and closes connections.

use ostler_types::time::{Millis, MonoTime};

use crate::Lease;
use crate::frontend::connection::Pause;
use crate::frontend::connection::session_state::{Service, Work};
use crate::frontend::limits::handle::ConnectionMut;

/// Interval between checks of all connections while some leases may have expired.
const CHECK_INTERVAL_MS: Millis = Millis(10);

/// Schedules the checks of all connections, which find the idle ones whose lease has ended and the paused ones whose lease was renewed.
#[derive(Debug, Default)]
pub(in crate::frontend) struct LeaseChecks {
    next: MonoTime,
    /// Set if a connection is paused for [`Pause::Lease`].
    has_paused: bool,
    /// At most the shortest timeout of a connection. `None` if no connection needs a lease.
    shortest_timeout_ms: Option<u32>,
}

impl LeaseChecks {
    /// Includes a connection with this timeout.
    pub(in crate::frontend) fn cover(&mut self, timeout_ms: u32) {
        self.shortest_timeout_ms = Some(timeout_ms.min(self.shortest_timeout_ms.unwrap_or(u32::MAX)));
    }

    /// Pauses or closes a connection that has input, unless it is served.
    #[cold]
    pub(in crate::frontend) fn enforce(&mut self, connection: &mut ConnectionMut<'_>, service: Service) {
        match service {
            Service::Wait if connection.wants_read() => {
                connection.pause(Pause::Lease);
                self.has_paused = true;
            }
            Service::Close(end) => connection.close(end),
            Service::Serve | Service::Wait => {}
        }
    }

    /// Returns whether every connection must be [checked](Self::check) now. The contact also ages on an overloaded server, which
    /// needless checks would slow further.
    #[inline]
    pub(in crate::frontend) fn begin(&mut self, lease: &Lease, now: MonoTime) -> bool {
        // A handshake's lease ends before that of a session with the same timeout.
        let are_valid = || {
            lease.holds_for_all(now)
                || self.shortest_timeout_ms.is_none_or(|timeout_ms| lease.admits(timeout_ms, now))
        };
        let is_due = (self.has_paused || !are_valid()) && now >= self.next;
        if is_due {
            *self = LeaseChecks { next: now + CHECK_INTERVAL_MS, ..LeaseChecks::default() };
        }
        is_due
    }

    pub(in crate::frontend) fn check(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        lease: &Lease,
        now: MonoTime,
    ) {
        if let Some(timeout_ms) = connection.session.leased_timeout_ms() {
            self.cover(timeout_ms);
        }
        let is_paused = connection.flow.paused() == Some(Pause::Lease);
        self.has_paused |= is_paused;
        match connection.session.service(Work::Input, lease, now) {
            Service::Serve if is_paused => connection.make_runnable(),
            Service::Close(end) => connection.close(end),
            Service::Serve | Service::Wait => {}
        }
    }
}

impl ConnectionMut<'_> {
    /// Closes the connection if it may get no more replies. Returns whether it did.
    #[inline]
    pub(in crate::frontend) fn close_if_lease_ended(&mut self, lease: &Lease, now: MonoTime) -> bool {
        let Service::Close(end) = self.session.service(Work::Reply, lease, now) else { return false };
        self.close(end);
        true
    }

    /// Closes the connection if it may get no event. Its client restores its watches when it reconnects.
    pub(in crate::frontend) fn close_unless_notifiable(&mut self, lease: &Lease, now: MonoTime) {
        if let Service::Close(end) = self.session.service(Work::Event, lease, now) {
            self.cancel_progress();
            self.close(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::connection::ConnectionEnd;
    use crate::frontend::tests::{Lone, START, TIMEOUT_MS, settings};

    #[test]
    fn connections_are_checked_only_while_a_lease_may_have_expired() {
        let (lease, mut checks) = (settings().lease, LeaseChecks::default());
        assert!(!checks.begin(&lease, START + Millis(9_000)), "no connection needs a lease");
        checks.cover(TIMEOUT_MS);
        let mut lone = Lone::attached();
        for (age, is_due, end) in [
            (1_900, false, None),
            (2_000, true, None),
            (2_009, false, None),
            (2_010, true, None),
            (4_000, true, Some(ConnectionEnd::LeaseOver)),
        ] {
            let now = START + Millis(age);
            assert_eq!(checks.begin(&lease, now), is_due, "{age}");
            if is_due {
                checks.check(&mut lone.handle(), &lease, now);
            }
            assert_eq!(lone.connection.end, end, "{age}");
        }
    }

    #[test]
    fn a_paused_connection_is_checked_until_its_lease_is_renewed() {
        let (lease, mut checks, mut lone) = (settings().lease, LeaseChecks::default(), Lone::attached());
        let connection = &mut lone.handle();
        checks.enforce(connection, Service::Wait);
        assert_eq!(connection.flow.paused(), Some(Pause::Lease));
        for (age, is_renewed) in [(2_000, false), (2_010, true)] {
            let now = START + Millis(age);
            if is_renewed {
                lease.renew(now);
            }
            assert!(checks.begin(&lease, now));
            checks.check(connection, &lease, now);
            assert_eq!(connection.flow_control.has_waiting(), is_renewed);
        }
    }

    #[test]
    fn during_an_election_a_connection_gets_replies_but_no_events() {
        let (lease, mut lone, now) = (settings().lease, Lone::attached(), START + Millis(4_000));
        lease.begin_term(now);
        assert!(!lone.handle().close_if_lease_ended(&lease, now));
        lone.handle().close_unless_notifiable(&lease, now);
        assert_eq!(lone.connection.end, Some(ConnectionEnd::LeaseOver));
    }
}
