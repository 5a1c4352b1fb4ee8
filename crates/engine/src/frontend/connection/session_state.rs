//! The session of one connection, and the rule for when that connection may be served (invariants 8b and 8e).
//!
//! ```text
//!                     .--four-letter word--> Text
//!                    |
//!   Checking <----> Fresh --handshake submitted--> Connecting --handshake applied--> Attached
//!          (barrier) |
//!                     '--no quorum--> ReadOnly
//! ```
//!
//! A connection can close in any stage, and keeps its stage then, because output may still be unsent. No input of a client can cause
//! another transition, so each one is asserted in release builds too.

use std::fmt;

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, Sequence, SessionId, WriteId, Zxid};

use super::ConnectionEnd;
use crate::shared::lease::{Lease, LeaseState};

/// The leader's clock may gain one part in this many on the clock of this server.
const CLOCK_TOLERANCE: u64 = 128;

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::frontend) struct SessionState(Stage);

#[derive(Debug, Default)]
enum Stage {
    /// No ConnectRequest is in progress.
    #[default]
    Fresh,
    /// A four-letter word is being answered.
    Text,
    /// The ConnectRequest refers to something that this server may not have applied yet, and is decided after a barrier.
    Checking(Box<Connecting>),
    /// The command that creates or attaches the session is being replicated.
    Connecting(Box<Connecting>),
    Attached(Owner),
    /// The session is either local to this connection, or a replicated one that only a quorum can keep alive.
    ReadOnly {
        session: SessionId,
        timeout_ms: u32,
    },
}

/// A connection's ownership of a replicated session.
#[derive(Debug)]
struct Owner {
    /// The id of the newest write or close. Its sequence number is 0 before the first.
    newest: WriteId,
    timeout_ms: u32,
    /// The last activity that this server has accepted under its lease. No expiry is decided within a timeout of it.
    renewed: MonoTime,
}

/// A ConnectRequest that awaits its response.
pub(in crate::frontend) struct Connecting {
    /// The session to resume, or [`SessionId::NONE`].
    pub(in crate::frontend) session: SessionId,
    /// Time at which the ConnectRequest was read. Latency is measured from here.
    pub(in crate::frontend) received: MonoTime,
    /// The secret that the client presented, if it has the right length, or that of the new session.
    pub(in crate::frontend) secret: Option<[u8; 16]>,
    /// The new secret that is offered to a reconnecting client.
    pub(in crate::frontend) offered: Option<[u8; 16]>,
    /// The negotiated session timeout.
    pub(in crate::frontend) timeout_ms: u32,
    /// The session timeout in the request.
    pub(in crate::frontend) requested_ms: u32,
    pub(in crate::frontend) last_zxid_seen: Zxid,
    /// Whether the client allows a read-only session. If the request lacks that flag, so does the response.
    pub(in crate::frontend) read_only: Option<bool>,
}

impl Connecting {
    pub(in crate::frontend) fn is_resume(&self) -> bool {
        self.session != SessionId::NONE
    }
}

impl fmt::Debug for Connecting {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connecting").field("session", &self.session).finish_non_exhaustive()
    }
}

/// Something that a frontend is about to do for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Work {
    /// Take requests from its input.
    Input,
    /// Answer a request that was taken earlier.
    Reply,
    /// Send a watch event.
    Event,
}

/// Whether a connection is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Service {
    Serve,
    /// The input stays unread until the lease is renewed.
    Wait,
    Close(ConnectionEnd),
}

/// Transitions.
impl SessionState {
    fn leave_fresh(&mut self, next: Stage) {
        assert!(self.is_fresh(), "a connection makes one handshake, not {next:?} after {:?}", self.0);
        self.0 = next;
    }

    pub(in crate::frontend) fn begin_text(&mut self) {
        self.leave_fresh(Stage::Text);
    }

    pub(in crate::frontend) fn await_barrier(&mut self, request: Connecting) {
        self.leave_fresh(Stage::Checking(Box::new(request)));
    }

    /// Returns the request that has waited for a barrier, if any. It must be decided again.
    pub(in crate::frontend) fn pass_barrier(&mut self) -> Option<Connecting> {
        match std::mem::take(&mut self.0) {
            Stage::Checking(request) => return Some(*request),
            stage => self.0 = stage,
        }
        None
    }

    pub(in crate::frontend) fn submit(&mut self, request: Connecting) {
        self.leave_fresh(Stage::Connecting(Box::new(request)));
    }

    /// Makes the connection the owner of a session, and returns its request. The timeout counts from the arrival of that request.
    pub(in crate::frontend) fn attach(&mut self, session: SessionId, generation: Generation) -> Connecting {
        let Stage::Connecting(request) = std::mem::take(&mut self.0) else {
            panic!("session {session} is attached to a connection that does not wait for one");
        };
        assert!(!request.is_resume() || request.session == session, "{request:?} got session {session}");
        let newest = WriteId { session, generation, sequence: Sequence(0) };
        self.0 = Stage::Attached(Owner { newest, timeout_ms: request.timeout_ms, renewed: request.received });
        *request
    }

    pub(in crate::frontend) fn open_read_only(&mut self, session: SessionId, timeout_ms: u32) {
        self.leave_fresh(Stage::ReadOnly { session, timeout_ms });
    }

    /// Assigns the next sequence number to a write or a close.
    #[inline]
    pub(in crate::frontend) fn next_write(&mut self) -> WriteId {
        let Stage::Attached(Owner { newest, .. }) = &mut self.0 else {
            panic!("only the owner of a replicated session writes");
        };
        newest.sequence = newest.sequence.next();
        *newest
    }
}

/// The rule for serving a connection.
impl SessionState {
    /// Decides whether the server's lease allows this work.
    #[inline]
    pub(in crate::frontend) fn service(&self, work: Work, lease: &Lease, now: MonoTime) -> Service {
        if lease.holds_for_all(now) {
            return Service::Serve;
        }
        match (self.lease_state(lease, now), work) {
            (LeaseState::Valid, _) => Service::Serve,
            (LeaseState::Ended, _) => Service::Close(ConnectionEnd::LeaseOver),
            // The connection stays open while its client can be expected to wait.
            (LeaseState::Suspended | LeaseState::AwaitingLeader, Work::Input) => Service::Wait,
            // The request was taken under a valid lease, so the state is recent enough for it.
            (LeaseState::Suspended | LeaseState::AwaitingLeader, Work::Reply) => Service::Serve,
            (LeaseState::Suspended, Work::Event) => Service::Serve,
            // An event restarts the client's read timeout, which this long after the contact could outlast its session.
            (LeaseState::AwaitingLeader, Work::Event) => Service::Close(ConnectionEnd::LeaseOver),
        }
    }

    /// Decides whether requests may be taken from the input. If so, the session lasts for a timeout from `active`.
    ///
    /// No request is taken a whole timeout after the previous one, because the leader may have decided the expiry. The client must
    /// reconnect, and the log then orders its attach against that expiry. Replies and events renew nothing, so they need no such check.
    #[inline]
    pub(in crate::frontend) fn renew(
        &mut self,
        active: MonoTime,
        lease: &Lease,
        reported_through: MonoTime,
        now: MonoTime,
    ) -> Service {
        // The core may renew the lease at any moment, so it is read only once.
        let service = self.service(Work::Input, lease, now);
        if service == Service::Serve {
            if self.has_timed_out(lease, reported_through, now) {
                return Service::Close(ConnectionEnd::TimedOut);
            }
            if let Stage::Attached(owner) = &mut self.0 {
                owner.renewed = active;
            }
        }
        service
    }

    /// Whether the leader may have decided the session's expiry. The frontend has reported all activity up to `reported_through`.
    #[inline]
    pub(in crate::frontend) fn has_timed_out(
        &self,
        lease: &Lease,
        reported_through: MonoTime,
        now: MonoTime,
    ) -> bool {
        let Stage::Attached(owner) = &self.0 else { return false };
        let timeout = Millis::from(owner.timeout_ms);
        let deadline = owner.renewed + (timeout - timeout / CLOCK_TOLERANCE);
        // A single server counts no silence that its frontends have not reported, so its connections survive a stall.
        now >= deadline && (!lease.is_alone() || reported_through >= deadline)
    }

    /// Returns the timeout on which the connection's lease depends, if it needs one.
    pub(in crate::frontend) fn leased_timeout_ms(&self) -> Option<u32> {
        match &self.0 {
            Stage::Attached(owner) => Some(owner.timeout_ms),
            Stage::Checking(request) | Stage::Connecting(request) => Some(request.timeout_ms),
            // Read-only sessions exist only while there is no contact with a quorum.
            Stage::Fresh | Stage::Text | Stage::ReadOnly { .. } => None,
        }
    }

    #[cold]
    fn lease_state(&self, lease: &Lease, now: MonoTime) -> LeaseState {
        match (&self.0, self.leased_timeout_ms()) {
            (Stage::Attached(owner), _) => lease.state(owner.newest.session, owner.timeout_ms, now),
            // A handshake does not wait: its client has no connection to lose, and can try another server.
            (_, Some(timeout_ms)) if !lease.admits(timeout_ms, now) => LeaseState::Ended,
            _ => LeaseState::Valid,
        }
    }
}

/// Queries.
impl SessionState {
    pub(in crate::frontend) fn is_fresh(&self) -> bool {
        matches!(self.0, Stage::Fresh)
    }

    pub(in crate::frontend) fn is_text(&self) -> bool {
        matches!(self.0, Stage::Text)
    }

    /// Whether a ConnectRequest awaits its response.
    #[inline]
    pub(in crate::frontend) fn is_pending(&self) -> bool {
        matches!(self.0, Stage::Checking(_) | Stage::Connecting(_))
    }

    /// Returns the ConnectRequest whose command is being replicated.
    pub(in crate::frontend) fn submitted(&self) -> Option<&Connecting> {
        if let Stage::Connecting(request) = &self.0 { Some(request) } else { None }
    }

    /// Whether the connection has a session, replicated or read-only.
    #[inline]
    pub(in crate::frontend) fn is_established(&self) -> bool {
        self.is_attached() || self.is_read_only()
    }

    /// Whether the connection was made the owner of a replicated session. A later one may have replaced it.
    #[inline]
    pub(in crate::frontend) fn is_attached(&self) -> bool {
        matches!(self.0, Stage::Attached(_))
    }

    #[inline]
    pub(in crate::frontend) fn is_read_only(&self) -> bool {
        matches!(self.0, Stage::ReadOnly { .. })
    }

    /// The id of the newest write or close, if the session is attached.
    #[inline]
    pub(in crate::frontend) fn newest_write(&self) -> Option<WriteId> {
        if let Stage::Attached(owner) = &self.0 { Some(owner.newest) } else { None }
    }

    /// [`SessionId::NONE`] until a session is established.
    #[inline]
    pub(in crate::frontend) fn id(&self) -> SessionId {
        match self.0 {
            Stage::Attached(Owner { newest: WriteId { session, .. }, .. })
            | Stage::ReadOnly { session, .. } => session,
            _ => SessionId::NONE,
        }
    }

    /// 0 unless the session is attached.
    #[inline]
    pub(in crate::frontend) fn generation(&self) -> Generation {
        self.newest_write().map_or(Generation(0), |write| write.generation)
    }

    /// 0 until a session is established.
    #[inline]
    pub(in crate::frontend) fn timeout_ms(&self) -> u32 {
        match self.0 {
            Stage::Attached(Owner { timeout_ms, .. }) | Stage::ReadOnly { timeout_ms, .. } => timeout_ms,
            _ => 0,
        }
    }

    #[inline]
    pub(in crate::frontend) fn timeout(&self) -> Millis {
        self.timeout_ms().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    // The timeout of these requests is 6 s, so their lease lasts 2 s.
    use crate::frontend::tests::{S, START, connecting as request};

    const LEASE_OVER: Service = Service::Close(ConnectionEnd::LeaseOver);
    const TIMED_OUT: Service = Service::Close(ConnectionEnd::TimedOut);

    fn after(transition: impl FnOnce(&mut SessionState)) -> SessionState {
        let mut state = SessionState::default();
        transition(&mut state);
        state
    }

    fn attached() -> SessionState {
        let mut state = after(|state| state.submit(request(S)));
        state.attach(S, Generation(3));
        state
    }

    fn lease_renewed_at(contact: MonoTime) -> Lease {
        let lease = Lease::new(Millis(800));
        lease.renew(contact);
        lease
    }

    #[test]
    fn the_lease_decides_each_kind_of_work() {
        use Service::{Serve, Wait};
        for (age, has_election, expected) in [
            (1_900, false, [Serve, Serve, Serve]),
            (2_000, false, [Wait, Serve, Serve]),
            (3_900, true, [Wait, Serve, Serve]),
            (4_000, false, [LEASE_OVER; 3]),
            (4_000, true, [Wait, Serve, LEASE_OVER]),
            (6_000, true, [LEASE_OVER; 3]),
        ] {
            let (lease, now) = (lease_renewed_at(START), START + Millis(age));
            if has_election {
                lease.begin_term(START + Millis(1));
            }
            let found = [Work::Input, Work::Reply, Work::Event].map(|it| attached().service(it, &lease, now));
            assert_eq!(found, expected, "{age} {has_election}");
        }
    }

    #[test]
    fn a_handshake_does_not_wait_for_the_lease_and_other_stages_need_none() {
        let (lease, now) = (lease_renewed_at(START), START + Millis(2_000));
        for (state, expected) in [
            (after(|it| it.await_barrier(request(S))), LEASE_OVER),
            (after(|it| it.submit(request(S))), LEASE_OVER),
            (SessionState::default(), Service::Serve),
            (after(SessionState::begin_text), Service::Serve),
            (after(|it| it.open_read_only(S, 6_000)), Service::Serve),
        ] {
            assert_eq!(state.service(Work::Input, &lease, START + Millis(1_900)), Service::Serve);
            assert_eq!(state.service(Work::Input, &lease, now), expected, "{state:?}");
        }
    }

    #[test]
    fn the_timeout_counts_from_the_last_activity_that_was_accepted() {
        let renew = |state: &mut SessionState, contact: u64, at: u64| {
            let now = START + Millis(at);
            state.renew(now, &lease_renewed_at(START + Millis(contact)), START, now)
        };
        // The tolerance of the clocks is 46 ms.
        assert_eq!(renew(&mut attached(), 5_954, 5_954), TIMED_OUT);
        let mut state = attached();
        assert_eq!(renew(&mut state, 5_953, 5_953), Service::Serve);
        assert_eq!(renew(&mut state, 5_953, 9_000), Service::Wait);
        assert_eq!(renew(&mut state, 11_907, 11_907), TIMED_OUT, "a wait renews nothing");
        assert_eq!(renew(&mut state, 11_908, 11_908), TIMED_OUT, "nor does a refusal");
    }

    #[test]
    fn a_single_server_counts_only_the_silence_that_it_has_reported() {
        let now = START + Millis(60_000);
        let has_timed_out = |reported| attached().has_timed_out(&Lease::alone(), START + reported, now);
        assert_eq!([Millis(5_953), Millis(5_954)].map(has_timed_out), [false, true]);
    }

    #[test]
    fn writes_are_numbered_from_one_in_the_generation_of_the_attach() {
        let mut state = attached();
        let id = |sequence| WriteId { session: S, generation: Generation(3), sequence: Sequence(sequence) };
        assert_eq!([state.next_write(), state.next_write()], [id(1), id(2)]);
        assert_eq!(state.newest_write(), Some(id(2)));
    }

    #[test]
    fn a_barrier_returns_only_the_request_that_waited_for_it() {
        let mut state = after(|it| it.await_barrier(request(S)));
        assert!(state.pass_barrier().is_some() && state.is_fresh());
        let mut state = attached();
        assert!(state.pass_barrier().is_none() && state.is_attached());
    }

    #[test]
    fn other_transitions_panic() {
        let transitions: [fn(); 6] = [
            || attached().submit(request(S)),
            || attached().open_read_only(S, 6_000),
            || after(SessionState::begin_text).await_barrier(request(S)),
            || _ = after(|it| it.await_barrier(request(S))).attach(S, Generation(1)),
            || _ = after(|it| it.submit(request(S))).attach(SessionId(8), Generation(1)),
            || _ = after(|it| it.open_read_only(S, 6_000)).next_write(),
        ];
        assert_eq!(transitions.map(|it| std::panic::catch_unwind(it).is_err()), [true; 6]);
    }
}
