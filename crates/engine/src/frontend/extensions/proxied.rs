//! Connections of `ostler proxy` (protocol, "Proxied connections").
//!
//! The proxy does not interpret requests. It learns from *notices* everything that the session's next connection must restore, and
//! passes frames to its client only up to a progress notice. Each change of that state therefore has its notice in the one function
//! that makes the change.

pub(in crate::frontend) mod inquiry;
mod replay;
mod tickets;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ostler_recorder::{ClientKind, ENDS, end_index};
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, WatcherKind, Zxid};
use ostler_watches::Modes;
use ostler_wire::fence::{Fence, Fenced, UNVERIFIED_REASON};
use ostler_wire::proxy::{
    Hello, MemberAddress, MoveReason, Notice, ReplyWindow, Status, StatusDetails, Traits, WatchModes, Welcome,
};

use crate::AuthSettings;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::limits::handle::ConnectionMut;
use crate::frontend::session::login::{self, Login};
use crate::frontend::stats::audit;
use crate::frontend::{Admission, FrontendSettings};

use replay::Replay;
pub use tickets::{Authenticator, Mac};
use tickets::{Grant, Tickets};

/// A proxy whose requests wait gets a progress notice at least this often, so that it can tell a slow server from a dead connection.
const KEEPALIVE_INTERVAL: Millis = Millis(250);
/// Idle connections with watches get a progress notice after the history has advanced by this fraction of its limit.
const NOTICES_PER_HISTORY: usize = 8;
/// They also get one at this interval if the history has advanced by this many bytes, which keeps their replays short.
const PERIODIC_NOTICE: (Millis, u64) = (Millis(1_000), 256 << 10);

/// The data that the frontends of one server share for proxies.
#[derive(Default)]
pub struct ProxySupport {
    ensemble: u64,
    authenticator: Option<Box<dyn Authenticator>>,
    /// Number of connected sessions.
    sessions: AtomicUsize,
}

impl ProxySupport {
    /// `ensemble` identifies the ensemble to any client, and is not 0. Without an `authenticator`, a session that has logged in by
    /// SASL cannot be moved.
    pub fn new(ensemble: u64, authenticator: Option<Box<dyn Authenticator>>) -> Arc<ProxySupport> {
        Arc::new(ProxySupport { ensemble, authenticator, sessions: AtomicUsize::new(0) })
    }

    pub fn ensemble(&self) -> u64 {
        self.ensemble
    }
}

/// A frontend's state for proxies and replays.
#[derive(Default)]
pub(in crate::frontend) struct Proxies {
    support: Arc<ProxySupport>,
    /// This frontend's part of the session count in `support`.
    counted_sessions: usize,
    /// Set if a connection may receive progress notices.
    has_connections: bool,
    keepalives_due: MonoTime,
    /// The time and [`State::history_appended`] at the last notice to idle connections.
    last_notice: (MonoTime, u64),
}

/// The state of a connection that a proxy may use before it has a session.
#[derive(Debug, Default)]
pub(in crate::frontend) struct ProxyPeer {
    /// Set by a status request, and cleared when that extends the handshake deadline.
    has_requested_status: bool,
    polls_status: bool,
    is_surplus: bool,
}

impl ProxyPeer {
    /// Whether the peer has sent a status request or an inquiry.
    pub(in crate::frontend) fn polls_status(&self) -> bool {
        self.polls_status
    }

    /// Whether the connection exceeds the limit for its address.
    pub(in crate::frontend) fn is_surplus(&self) -> bool {
        self.is_surplus
    }

    pub(in crate::frontend) fn mark_surplus(&mut self) {
        self.is_surplus = true;
    }

    /// Returns whether the peer has requested the status since the last call.
    pub(in crate::frontend) fn take_status_request(&mut self) -> bool {
        std::mem::take(&mut self.has_requested_status)
    }
}

/// The state of a connection that receives progress notices.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Resumable {
    /// Set for a proxy. A client that has only requested a replay gets no other notices.
    is_proxied: bool,
    /// The reason why the proxy has moved the session to this connection.
    moved: Option<MoveReason>,
    /// `None` for a proxy of release 0.4 or older.
    fence: Option<Fence>,
    /// The SASL login for which the proxy gets tickets.
    grant: Option<Grant>,
    /// Set if frames were added since the last progress notice.
    owes_progress: bool,
    replay: Option<Replay>,
}

impl Connection {
    pub(in crate::frontend) fn is_proxied(&self) -> bool {
        self.resumable.as_ref().is_some_and(|resumable| resumable.is_proxied)
    }

    fn fence(&self) -> Option<Fence> {
        self.resumable.as_ref()?.fence
    }

    /// The generation since which no other connection may have attached the session that a proxy moves here.
    pub(in crate::frontend) fn fenced_at(&self) -> Option<Generation> {
        self.fence()?.generation()
    }

    /// Returns `None` unless the connection is a proxy's.
    pub(in crate::frontend) fn proxied_kind(&self) -> Option<ClientKind> {
        let resumable = self.resumable.as_ref().filter(|resumable| resumable.is_proxied)?;
        Some(ClientKind::Proxied(resumable.moved))
    }

    /// Records that frames were added to the output, which a progress notice must follow.
    #[inline]
    pub(in crate::frontend) fn owe_progress(&mut self) {
        if let Some(resumable) = self.resumable.as_mut().filter(|_| self.session.is_established()) {
            resumable.owes_progress = true;
        }
    }

    /// Call this before a close amid the events of a transaction. A proxy then drops the frames since the last notice, as after a crash.
    pub(in crate::frontend) fn cancel_progress(&mut self) {
        if let Some(resumable) = &mut self.resumable {
            resumable.owes_progress = false;
        }
    }

    /// Tells a proxy that a watch is set.
    #[inline]
    pub(in crate::frontend) fn report_watched(&mut self, path: &str, modes: Modes) {
        // At the start of a replay, the proxy sets the watches that it knows already.
        if self.is_proxied() && self.replay().is_none_or(|replay| replay.reads.is_some()) {
            self.notify_proxy(&Notice::Watched { modes: modes.into(), path: path.into() });
        }
    }

    pub(in crate::frontend) fn report_unwatched(&mut self, path: &str, kind: WatcherKind) {
        self.notify_proxy(&Notice::Unwatched { modes: kind.into(), path: path.into() });
    }

    /// Returns the reason for a close by the peer or by a timeout. Neither is a failure if the peer has only polled the status.
    pub(in crate::frontend) fn end_unless_polling(&self, end: ConnectionEnd) -> ConnectionEnd {
        use ConnectionEnd::{NoSession, PeerClosed, SocketError, StatusAnswered};
        let is_polling = self.proxy.polls_status && self.session.is_fresh();
        if is_polling && matches!(end, PeerClosed | SocketError | NoSession) { StatusAnswered } else { end }
    }

    /// Appends a notice if the connection is a proxy's.
    #[inline]
    fn notify_proxy(&mut self, notice: &Notice<'_>) {
        if self.is_proxied() && self.end.is_none() {
            notice.encode(self.output.bytes());
        }
    }

    /// Appends a progress notice if one is owed. The frontend has published all events up to `published`.
    pub(in crate::frontend) fn report_progress(&mut self, published: Zxid) {
        let Some(resumable) = &mut self.resumable else { return };
        // A partially received setWatches is neither restored nor absent.
        if !self.decoder.is_restoring_watches()
            && self.end.is_none()
            && std::mem::take(&mut resumable.owes_progress)
        {
            let zxid = self.replay_position().unwrap_or(published);
            let (is_keeper, is_linearizable) = (self.keeper.is_recognised(), self.is_linearizable);
            let traits = Traits { is_keeper, is_linearizable, queries_outcomes: self.retains_outcomes };
            Notice::Progress { zxid, traits }.encode(self.output.bytes());
        }
    }

    /// Tells a proxy why the connection closes, so that it can decide whether to move the session.
    pub(in crate::frontend) fn report_closing(&mut self, end: ConnectionEnd, published: Zxid) {
        if !self.is_proxied() || !self.session.is_established() {
            return;
        }
        // These never interrupt the events of a transaction or a reply while a notice is owed.
        if matches!(
            end,
            ConnectionEnd::Shutdown | ConnectionEnd::LeaseOver | ConnectionEnd::SnapshotInstalled
        ) {
            self.report_progress(published);
        }
        self.notify_proxy(&Notice::Closing { reason: ENDS[end_index(end)].into() });
    }
}

impl ConnectionMut<'_> {
    /// Sends a proxy the reason why its session cannot move here, in place of the ConnectResponse, and closes the connection.
    /// An older proxy takes that for an expired session. It closes its client at once, which can then log in again.
    pub(in crate::frontend) fn refuse_move(&mut self, end: ConnectionEnd, reason: Option<&str>) {
        let reason = reason.unwrap_or(ENDS[end_index(end)]).into();
        Notice::Closing { reason }.encode(self.output.bytes());
        self.close(end);
    }

    /// Refuses a fence. Snapshots do not mark fenced moves, so only a server with the history since `position` can blame another connection.
    pub(in crate::frontend) fn refuse_fence(&mut self, position: Zxid, state: &State) {
        let reason = (state.history_floor() > position).then_some(UNVERIFIED_REASON);
        self.refuse_move(ConnectionEnd::AttachLost, reason);
    }

    pub(in crate::frontend) fn refuse_surplus(&mut self, admission: &dyn Admission) {
        admission.surplus_refused(self.peer);
        self.close(ConnectionEnd::Throttled);
    }

    /// Sends a proxy a notice without effect, ahead of a long reply. A progress notice there would cover the watches of its read.
    pub(in crate::frontend) fn send_empty_notice(&mut self) {
        if self.is_proxied() && self.end.is_none() && !self.output.has_unsent() {
            Notice::Unwatched { modes: WatchModes::default(), path: "".into() }.encode(self.output.front());
            self.flush();
        }
    }
}

/// Handshakes and logins.
impl Proxies {
    pub(in crate::frontend) fn new(support: Arc<ProxySupport>) -> Proxies {
        Proxies { support, ..Proxies::default() }
    }

    pub(in crate::frontend) fn ensemble(&self) -> u64 {
        self.support.ensemble
    }

    /// Replaces this frontend's part of the session count.
    pub(in crate::frontend) fn count_sessions(&mut self, sessions: usize) {
        let counted = std::mem::replace(&mut self.counted_sessions, sessions);
        self.support.sessions.fetch_add(sessions.wrapping_sub(counted), Ordering::Relaxed);
    }

    /// Appends the response to a proxy's status request. The connection stays without a session.
    pub(in crate::frontend) fn write_status(
        &self,
        connection: &mut Connection,
        settings: &FrontendSettings,
        state: &State,
        now: MonoTime,
    ) {
        let membership = state.membership();
        let members = membership.members.iter().filter(|_| settings.auth.required.is_empty());
        let members = members.map(|(&slot, member)| {
            let (host, port) = member.spec.client_endpoint().unwrap_or((&member.spec.addresses[0].host, 0));
            MemberAddress { server: membership.id_of(slot), host: host.to_owned(), port }
        });
        let status = Status {
            ensemble: self.support.ensemble,
            server: settings.server,
            is_serving: settings.lease.holds_for_all(now),
            has_history: state.history_limits().bytes > 0,
            sessions: u32::try_from(self.support.sessions.load(Ordering::Relaxed)).unwrap_or(u32::MAX),
            members: members.collect(),
        };
        (connection.proxy.has_requested_status, connection.proxy.polls_status) = (true, true);
        settings.recorder.polled(connection.peer, now);
        let own = membership.slot_of(settings.server).and_then(|slot| membership.members.get(&slot));
        let voters = membership.members.values().filter(|member| member.spec.votes()).count();
        let mut details = StatusDetails::default();
        details.voters = u8::try_from(voters.max(1)).unwrap_or(u8::MAX);
        details.is_voter = membership.members.is_empty() || own.is_some_and(|member| member.spec.votes());
        let spare = settings.admission.note_proxy(connection.peer.ip());
        details.spare_connections = spare.map(|spare| u32::try_from(spare).unwrap_or(u32::MAX));
        let degradation = settings.ensemble.degradation();
        (details.takes_host_reports, details.takes_xid_reports) = (true, true);
        details.is_degraded = degradation.is_some();
        if let Some(crate::Degradation::Link(delay)) = degradation {
            details.link_delay_ms = delay.get().try_into().unwrap_or(u32::MAX);
        }
        let start = connection.output.bytes().len();
        status.encode(connection.output.bytes());
        details.append_to(connection.output.bytes(), start);
        // Unlike the members, the zone names no host. A proxy has no credentials, so it is sent even if clients must authenticate.
        if let Some(zone) = &settings.availability_zone {
            ostler_wire::zone::append_to(zone, connection.output.bytes(), start);
        }
    }

    /// Applies a proxy's extension of the ConnectRequest for `session`. Fails if this server cannot continue that session.
    pub(in crate::frontend) fn accept_hello(
        &mut self,
        connection: &mut Connection,
        settings: &FrontendSettings,
        hello: Hello<'_>,
        fence: Option<Fence>,
        session: SessionId,
    ) -> Result<(), ConnectionEnd> {
        if ![0, self.support.ensemble].contains(&hello.ensemble) {
            return Err(ConnectionEnd::BadHandshake);
        }
        // After a restart, sessions may take all connections before the proxy polls.
        settings.admission.note_proxy(connection.peer.ip());
        let mut grant = None;
        if !hello.ticket.is_empty() {
            grant = self.tickets(session, &settings.auth).and_then(|tickets| tickets.verify(hello.ticket));
            let identities =
                grant.as_ref().and_then(|grant| login::identities_of(&grant.user, &settings.auth));
            if !identities.is_some_and(|identities| connection.add_identities(identities)) {
                audit::failed_login(connection, settings, "a proxy's login ticket is no longer valid");
                return Err(ConnectionEnd::AuthFailed);
            }
            connection.login =
                Login::restored(grant.as_ref().map(|grant| grant.credential).unwrap_or_default());
        }
        if hello.traits.is_keeper {
            connection.keeper.recognise();
        }
        connection.is_linearizable |= hello.traits.is_linearizable;
        connection.retains_outcomes = hello.traits.queries_outcomes;
        connection.resumable = Some(Box::new(Resumable {
            is_proxied: true,
            moved: hello.moved,
            fence,
            grant,
            ..Resumable::default()
        }));
        self.has_connections = true;
        Ok(())
    }

    /// Extends the ConnectResponse that starts at offset `start` of a proxied connection's output.
    pub(in crate::frontend) fn welcome(
        &self,
        connection: &mut Connection,
        settings: &FrontendSettings,
        start: usize,
        state: &State,
    ) {
        if connection.is_proxied() {
            let welcome = Welcome {
                ensemble: self.support.ensemble,
                server: settings.server,
                generation: connection.session.generation(),
                max_frame: u32::try_from(settings.max_frame).unwrap_or(u32::MAX),
            };
            welcome.append_to(connection.output.bytes(), start);
            let window = ReplyWindow(u32::try_from(state.reply_window()).unwrap_or(u32::MAX));
            window.append_to(connection.output.bytes(), start);
            if connection.fence().is_some() {
                Fenced { is_attaching: false }.append_to(connection.output.bytes(), start);
            }
            self.send_ticket(connection, &settings.auth);
        }
    }

    /// Tells a proxy that a SASL exchange is complete. Without this notice it does not move the session.
    pub(in crate::frontend) fn report_login(
        &self,
        connection: &mut Connection,
        user: Option<&str>,
        auth: &AuthSettings,
    ) {
        let Some(user) = user else { return connection.notify_proxy(&Notice::LoggedIn { ticket: &[] }) };
        let Connection { session, login, resumable, .. } = connection;
        if let Some(resumable) = resumable.as_mut().filter(|it| it.is_proxied) {
            resumable.grant = self
                .tickets(session.id(), auth)
                .map(|it| it.grant(user, login.credential(), login.lifetime()));
            self.send_ticket(connection, auth);
        }
    }

    fn tickets<'a>(&'a self, session: SessionId, auth: &'a AuthSettings) -> Option<Tickets<'a>> {
        let authenticator = self.support.authenticator.as_deref()?;
        Some(Tickets { authenticator, mechanism: &auth.sasl.as_ref()?.mechanism, session })
    }

    fn send_ticket(&self, connection: &mut Connection, auth: &AuthSettings) {
        let Connection { session, resumable, .. } = &*connection;
        let grant = resumable.as_ref().and_then(|it| it.grant.as_ref()).filter(|_| session.is_established());
        let ticket = grant.and_then(|grant| self.tickets(session.id(), auth)?.issue(grant));
        if let Some(ticket) = &ticket {
            connection.notify_proxy(&Notice::LoggedIn { ticket });
        }
    }
}

/// The schedule of notices.
impl Proxies {
    #[inline]
    pub(in crate::frontend) fn has_connections(&self) -> bool {
        self.has_connections
    }

    pub(in crate::frontend) fn set_has_connections(&mut self, has_connections: bool) {
        self.has_connections = has_connections;
    }

    /// Returns whether keepalives are due, and schedules the next ones if so.
    #[inline]
    pub(in crate::frontend) fn take_keepalive(&mut self, now: MonoTime) -> bool {
        let is_due = self.has_connections && now >= self.keepalives_due;
        if is_due {
            self.keepalives_due = now + KEEPALIVE_INTERVAL;
        }
        is_due
    }

    /// Like [`take_keepalive`](Self::take_keepalive), for the notices that keep the positions of idle connections within the history.
    pub(in crate::frontend) fn take_idle_notice(&mut self, state: &State, now: MonoTime) -> bool {
        let ((at, appended), (interval, bytes)) = (self.last_notice, PERIODIC_NOTICE);
        let advance = state.history_appended().abs_diff(appended);
        let is_due = advance > (state.history_limits().bytes / NOTICES_PER_HISTORY) as u64
            || advance >= bytes && now.since(at) >= interval;
        if is_due {
            self.last_notice = (now, state.history_appended());
        }
        is_due
    }
}
