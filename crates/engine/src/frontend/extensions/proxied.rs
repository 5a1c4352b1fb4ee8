//! Connections of `ostler proxy` (protocol, "Proxied connections").
//!
//! The proxy does not interpret requests. It learns from *notices* everything that the session's next connection must restore, and
//! passes frames to its client only up to a progress notice. Each change of that state therefore has its notice in the one function
//! that makes the change.

mod inquiry;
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

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::session::login::{self, Login};
use crate::frontend::stats::audit;
use crate::peer::BOUND_TICKETS_VERSION;

use replay::Replay;
pub use tickets::{Authenticator, Mac};
use tickets::{Grant, Tickets};

/// A proxy whose requests wait gets a progress notice at least this often, so that it can tell a slow server from a dead connection.
const KEEPALIVE_INTERVAL: Millis = Millis(250);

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
    /// Whether the tickets that this frontend has issued are unbound.
    has_unbound_tickets: bool,
    /// The time and [`State::history_appended`] at the last notice to idle connections.
    last_notice: (MonoTime, u64),
}

impl Proxies {
    /// Replaces this frontend's part of the session count.
    pub(in crate::frontend) fn count_sessions(&mut self, sessions: usize) {
        let counted = std::mem::replace(&mut self.counted_sessions, sessions);
        self.support.sessions.fetch_add(sessions.wrapping_sub(counted), Ordering::Relaxed);
    }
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

impl Frontend {
    /// Replaces the default, with which the ensemble has no identity and no tickets are issued.
    #[must_use]
    pub fn with_proxy_support(mut self, proxy_support: Arc<ProxySupport>) -> Frontend {
        self.proxies.support = proxy_support;
        self
    }

    /// Applies a proxy's extension of the ConnectRequest for `session`. Fails if this server cannot continue that session.
    pub(in crate::frontend) fn accept_hello(
        &mut self,
        id: ConnId,
        (hello, fence): (Hello<'_>, Option<Fence>),
        session: SessionId,
    ) -> Result<(), ConnectionEnd> {
        if ![0, self.proxies.support.ensemble].contains(&hello.ensemble) {
            return Err(ConnectionEnd::BadHandshake);
        }
        // After a restart, sessions may take all connections before the proxy polls.
        self.settings.admission.note_proxy(self.connections[id].peer.ip());
        let mut grant = None;
        if !hello.ticket.is_empty() {
            grant = self.tickets(session).and_then(|tickets| tickets.verify(hello.ticket));
            let identities =
                grant.as_ref().and_then(|grant| login::identities_of(&grant.user, &self.settings.auth));
            if !identities.is_some_and(|identities| self.connections[id].add_identities(identities)) {
                audit::failed_login(
                    &self.connections[id],
                    &self.settings,
                    "a proxy's login ticket is no longer valid",
                );
                return Err(ConnectionEnd::AuthFailed);
            }
            self.connections[id].login =
                Login::restored(grant.as_ref().map(|grant| grant.credential).unwrap_or_default());
            self.old_logins.invalidate();
        }
        let connection = &mut self.connections[id];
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
        self.proxies.has_connections = true;
        Ok(())
    }

    /// Extends the ConnectResponse that starts at offset `start` of a proxied connection's output.
    pub(in crate::frontend) fn welcome_proxy(&mut self, id: ConnId, start: usize, state: &State) {
        let connection = &mut self.connections[id];
        if connection.is_proxied() {
            let welcome = Welcome {
                ensemble: self.proxies.support.ensemble,
                server: self.settings.server,
                generation: connection.session.generation(),
                max_frame: u32::try_from(self.settings.max_frame).unwrap_or(u32::MAX),
            };
            welcome.append_to(connection.output.bytes(), start);
            let window = ReplyWindow(u32::try_from(state.reply_window()).unwrap_or(u32::MAX));
            window.append_to(connection.output.bytes(), start);
            if connection.fence().is_some() {
                Fenced { is_attaching: false }.append_to(connection.output.bytes(), start);
            }
            self.send_ticket(id);
        }
    }

    /// Sends a proxy the reason why its session cannot move here, in place of the ConnectResponse, and closes the connection.
    /// An older proxy takes that for an expired session. It closes its client at once, which can then log in again.
    pub(in crate::frontend) fn refuse_move(&mut self, id: ConnId, end: ConnectionEnd, reason: Option<&str>) {
        let reason = reason.unwrap_or(ENDS[end_index(end)]).into();
        Notice::Closing { reason }.encode(self.connections[id].output.bytes());
        self.close(id, end);
    }

    /// Refuses a fence. Snapshots do not mark fenced moves, so only a server with the history since `position` can blame another connection.
    pub(in crate::frontend) fn refuse_fence(&mut self, id: ConnId, position: Zxid, state: &State) {
        let reason = (state.history_floor() > position).then_some(UNVERIFIED_REASON);
        self.refuse_move(id, ConnectionEnd::AttachLost, reason);
    }

    /// Marks a new connection that exceeds `maxClientCnxns`. It can only carry a session that a proxy moves here.
    pub fn restrict_to_moves(&mut self, id: ConnId) {
        self.connections[id].proxy.is_surplus = true;
    }

    pub(in crate::frontend) fn refuse_surplus(&mut self, id: ConnId) {
        self.settings.admission.surplus_refused(self.connections[id].peer);
        self.close(id, ConnectionEnd::Throttled);
    }

    #[inline]
    pub(in crate::frontend) fn tick_proxies(&mut self, now: MonoTime) {
        if self.proxies.has_connections && now >= self.proxies.keepalives_due {
            self.proxies.keepalives_due = now + KEEPALIVE_INTERVAL;
            self.send_keepalives();
            self.renew_tickets();
        }
    }

    fn send_keepalives(&mut self) {
        let is_waiting = |it: &Connection| it.waits_for_server() || it.waits_to_be_read();
        let waiting =
            self.connections.iter().filter(|connection| connection.is_proxied() && is_waiting(connection));
        for id in waiting.map(|connection| connection.token.id).collect::<Vec<_>>() {
            handle!(self, id).flush();
        }
        // A progress notice ahead of a long reply would cover the watches of its read. This one has no effect.
        let empty = Notice::Unwatched { modes: WatchModes::default(), path: "".into() };
        for token in self.long_replies.preparing().collect::<Vec<_>>() {
            if let Some(connection) = self.connections.by_token_mut(token)
                && connection.is_proxied()
                && connection.end.is_none()
                && !connection.output.has_unsent()
            {
                empty.encode(connection.output.front());
                handle!(self, token.id).flush();
            }
        }
    }

    /// Tells a proxy that a SASL exchange is complete. Without this notice it does not move the session.
    pub(in crate::frontend) fn report_login(&mut self, id: ConnId, user: Option<&str>) {
        let Some(user) = user else {
            return self.connections[id].notify_proxy(&Notice::LoggedIn { ticket: &[] });
        };
        let connection @ Connection { session, login, .. } = &self.connections[id];
        if !connection.is_proxied() {
            return;
        }
        let lifetime = login.lifetime();
        let grant =
            self.tickets(session.id()).map(|tickets| tickets.grant(user, login.credential(), lifetime));
        if let Some(resumable) = &mut self.connections[id].resumable {
            resumable.grant = grant;
            self.send_ticket(id);
        }
    }

    fn tickets(&self, session: SessionId) -> Option<Tickets<'_>> {
        let authenticator = self.proxies.support.authenticator.as_deref()?;
        Some(Tickets { authenticator, mechanism: &self.settings.auth.sasl.as_ref()?.mechanism, session })
    }

    /// Returns whether the connection has a ticket.
    fn send_ticket(&mut self, id: ConnId) -> bool {
        let Connection { session, resumable, .. } = &self.connections[id];
        let grant = resumable.as_ref().and_then(|it| it.grant.as_ref()).filter(|_| session.is_established());
        let ticket = grant
            .and_then(|grant| self.tickets(session.id())?.issue(grant, !self.proxies.has_unbound_tickets));
        ticket.inspect(|ticket| self.connections[id].notify_proxy(&Notice::LoggedIn { ticket })).is_some()
    }

    /// Replaces all tickets when the first member of release 0.4 appears, or the last is upgraded.
    fn renew_tickets(&mut self) {
        if self.settings.ensemble.supports(BOUND_TICKETS_VERSION) == self.proxies.has_unbound_tickets {
            self.proxies.has_unbound_tickets ^= true;
            for id in self.connection_ids() {
                if self.send_ticket(id) {
                    handle!(self, id).flush();
                }
            }
        }
    }

    /// Answers a proxy's status request. The connection stays without a session.
    pub(in crate::frontend) fn answer_status(&mut self, id: ConnId, state: &State, now: MonoTime) {
        let membership = state.membership();
        let members = membership.members.iter().filter(|_| self.settings.auth.required.is_empty());
        let members = members.map(|(&slot, member)| {
            let (host, port) = member.spec.client_endpoint().unwrap_or((&member.spec.addresses[0].host, 0));
            MemberAddress { server: membership.id_of(slot), host: host.to_owned(), port }
        });
        let status = Status {
            ensemble: self.proxies.support.ensemble,
            server: self.settings.server,
            is_serving: self.settings.lease.holds_for_all(now),
            has_history: state.history_limits().bytes > 0,
            sessions: u32::try_from(self.proxies.support.sessions.load(Ordering::Relaxed))
                .unwrap_or(u32::MAX),
            members: members.collect(),
        };
        let connection = &mut self.connections[id];
        (connection.proxy.has_requested_status, connection.proxy.polls_status) = (true, true);
        self.settings.recorder.polled(connection.peer, now);
        let own = membership.slot_of(self.settings.server).and_then(|slot| membership.members.get(&slot));
        let voters = membership.members.values().filter(|member| member.spec.votes()).count();
        let mut details = StatusDetails::default();
        details.voters = u8::try_from(voters.max(1)).unwrap_or(u8::MAX);
        details.is_voter = membership.members.is_empty() || own.is_some_and(|member| member.spec.votes());
        let spare = self.settings.admission.note_proxy(connection.peer.ip());
        details.spare_connections = spare.map(|spare| u32::try_from(spare).unwrap_or(u32::MAX));
        let degradation = self.settings.ensemble.degradation();
        (details.takes_host_reports, details.takes_xid_reports) = (true, true);
        details.is_degraded = degradation.is_some();
        if let Some(crate::Degradation::Link(delay)) = degradation {
            details.link_delay_ms = delay.get().try_into().unwrap_or(u32::MAX);
        }
        let start = connection.output.bytes().len();
        status.encode(connection.output.bytes());
        details.append_to(connection.output.bytes(), start);
        handle!(self, id).flush();
    }
}
