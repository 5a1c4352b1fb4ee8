//! Carries out the decisions of the [handshake], from the ConnectRequest to its response.

use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_types::{Generation, SessionId, Xid, Zxid};
use ostler_wire::connect::is_ostler_client;
use ostler_wire::fence::Fence;
use ostler_wire::proxy::Hello;
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode};

use crate::frontend::Frontend;
use crate::frontend::connection::ConnectionEnd;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::limits::refusals::Refusals;
use crate::frontend::session::handshake::{self, Decision};
use crate::frontend::session::login;
use crate::frontend::stats::audit;
use crate::replica::Handshake;
use crate::{ConnId, ConnToken};

impl Frontend {
    /// Whether the connection waits for its session to be created or attached.
    pub fn is_connecting(&self, id: ConnId) -> bool {
        self.connections.get(id).is_some_and(|connection| connection.session.submitted().is_some())
    }

    pub(super) fn handle_connect(&mut self, id: ConnId, payload: &[u8], state: &State, now: MonoTime) {
        let Ok(decoded) = ConnectRequest::decode(payload) else {
            return self.close(id, ConnectionEnd::BadHandshake);
        };
        let mut request = handshake::negotiate(&decoded, &self.settings.session_timeout_ms, now);
        let hello = Hello::find(payload);
        let is_move = request.is_resume() && hello.is_some_and(|hello| hello.moved.is_some());
        if self.connections[id].proxy.is_surplus() && !is_move {
            return handle!(self, id).refuse_surplus(&*self.settings.admission);
        }
        self.count_received(id);
        self.stats.connect_requests.add(1);
        let connection = &mut self.connections[id];
        connection.is_ostler_client = is_ostler_client(decoded.session, decoded.password);
        connection.refusals =
            Refusals::new(self.settings.admission.sends_exact_errors() || connection.is_ostler_client);
        match handshake::screen(&request, &self.settings) {
            Some(Decision::Close(ConnectionEnd::LeaseOver))
                if self.read_only.open(connection, &request, &mut self.settings, state) =>
            {
                return self.answered(id, OpCode::CreateSession, Xid(0), state.last_zxid(), now, now);
            }
            Some(refusal) => return self.continue_handshake(id, request, refusal, state),
            None => self.lease_checks.cover(request.timeout_ms),
        }
        let accept = |hello| {
            self.proxies.accept_hello(
                connection,
                &self.settings,
                hello,
                Fence::find(payload),
                request.session,
            )
        };
        match hello.map(accept) {
            Some(Err(end @ ConnectionEnd::AuthFailed)) => return handle!(self, id).refuse_move(end, None),
            Some(Err(end)) => return self.close(id, end),
            Some(Ok(())) if hello.is_some_and(|it| !it.ticket.is_empty()) => self.old_logins.invalidate(),
            Some(Ok(())) | None => {}
        }
        let has_memory = |settings: &_| self.ceilings.admits_session(settings, state);
        let decision =
            handshake::decide(&mut request, &self.connections[id], &mut self.settings, state, has_memory);
        self.continue_handshake(id, request, decision, state);
    }

    pub(super) fn continue_handshake(
        &mut self,
        id: ConnId,
        request: Connecting,
        decision: Decision,
        state: &State,
    ) {
        let (connection, recorder) = (&mut self.connections[id], &self.settings.recorder);
        let Connecting { session, timeout_ms, received, .. } = request;
        match decision {
            Decision::Submit(handshake) => {
                connection.session.submit(request);
                self.handshakes.push(handshake);
            }
            Decision::AwaitBarrier => {
                connection.session.await_barrier(request);
                self.add_barrier(self.connections[id].token);
            }
            Decision::Expired { is_gone } => {
                if is_gone {
                    recorder.late_reconnect(session, received);
                }
                self.refuse_session(id, request.read_only);
            }
            Decision::Ahead(generation) => {
                recorder.client_ahead(session, generation, connection.peer, timeout_ms, received);
                self.close(id, ConnectionEnd::ClientAhead);
            }
            Decision::Fenced => handle!(self, id).refuse_fence(request.last_zxid_seen, state),
            Decision::LoginOverdue => {
                audit::failed_login(
                    &self.connections[id],
                    &self.settings,
                    "the session has been resumed without the required login for a whole timeout",
                );
                self.close(id, ConnectionEnd::AuthFailed);
            }
            Decision::Close(end) => self.close(id, end),
        }
    }

    /// Takes the handshakes for the core, except the [abandoned](handshake::abandoned) ones.
    pub(in crate::frontend) fn take_handshakes(&mut self) -> Vec<Handshake> {
        let mut handshakes = std::mem::take(&mut self.handshakes);
        handshakes.retain(|it| {
            let has_closed_here =
                |session, generation| self.settings.recorder.has_closed(session, generation);
            let abandoned =
                handshake::abandoned(it, |token| self.connections.is_current(token), has_closed_here);
            abandoned.inspect(|&token| self.assessment.forget(token)).is_none()
        });
        handshakes
    }

    /// Sends the "session expired" response and closes the connection. `read_only` is the flag of the request.
    fn refuse_session(&mut self, id: ConnId, read_only: Option<bool>) {
        let connection = &mut self.connections[id];
        let protocol_version = connection.protocol_version();
        let expired = ConnectResponse::expired(read_only.and(Some(false)));
        ConnectResponse { protocol_version, ..expired }.encode(connection.output.bytes());
        self.stats.sent.add(1);
        self.close(id, ConnectionEnd::SessionRefused);
    }

    pub(super) fn attach_refused(&mut self, token: ConnToken, exists: bool) {
        if self.connections.is_open(token) {
            match self.connections[token.id].session.submitted() {
                Some(request) if !exists => self.refuse_session(token.id, request.read_only),
                _ => self.close(token.id, ConnectionEnd::AttachLost),
            }
        }
    }

    /// Sends the ConnectResponse once the connection's session is created or attached, and starts to serve it.
    pub(super) fn session_ready(
        &mut self,
        id: ConnId,
        session: SessionId,
        generation: Generation,
        zxid: Zxid,
        state: &State,
        now: MonoTime,
    ) {
        let (connection, recorder) = (&mut self.connections[id], &self.settings.recorder);
        let request = connection.session.attach(session, generation);
        let timeout_ms = request.timeout_ms;
        recorder.connected(session, generation, connection.peer, timeout_ms, &connection.auth, now);
        if request.requested_ms > timeout_ms {
            recorder.timeout_reduced(session, request.requested_ms);
        }
        self.assessment.watch(timeout_ms, now);
        self.heartbeats.session_attached(connection, recorder, now);
        connection.tenants_at_creation = self.tenants.version_at_creation(&request);
        connection.keeper.observe_handshake(&request);
        let start = connection.output.bytes().len();
        ConnectResponse {
            protocol_version: connection.protocol_version(),
            timeout_ms: timeout_ms as i32,
            session,
            password: handshake::granted_secret(&request, session, state).as_ref().map(|it| &it[..]),
            read_only: request.read_only.and(Some(false)),
        }
        .encode(connection.output.bytes());
        connection.output.skip_translation();
        self.heartbeats.renew_session(connection, &self.settings.lease, now);
        self.proxies.welcome(connection, &self.settings, start, state);
        // `cons` shows the handshake as an operation, as in ZooKeeper.
        self.answered(id, OpCode::CreateSession, Xid(0), zxid, request.received, now);
        let opened =
            if request.is_resume() { &self.stats.sessions_attached } else { &self.stats.sessions_created };
        opened.add(1);
        if request.is_resume() && !self.settings.auth.required.is_empty() {
            login::record_resume(&self.connections[id], &self.settings.auth, state, now);
        }
        self.connections.bind_session(id);
        let connection = &self.connections[id];
        // The handshake has waited for a whole timeout. The client is not to blame, as it would be for its next request.
        if connection.session.has_timed_out(&self.settings.lease, self.heartbeats.reported_through(), now) {
            return self.close(id, ConnectionEnd::LeaseOver);
        }
        // Requests that the client pipelined after its ConnectRequest can be served now.
        if !connection.decoder.buffer().is_empty()
            || connection.flow.paused().is_some()
            || connection.transport.is_some()
        {
            handle!(self, id).make_runnable();
        }
    }
}
