//! The handshake: from the first bytes of a connection to an established session (protocol, "Handshake"; invariant 5).
//!
//! A session's password is random, and the log and snapshots store its SHA-256. It is compared in constant time before the session or any
//! connection changes. A session imported from ZooKeeper has a predictable password, and gets a random one ([`ostler_tree::NextSecret`]).
//! During a migration trial, the same mechanism replaces random passwords with predictable ones.

use ostler_tree::{NextSecret, SecretChange, Session, State};
use ostler_types::time::MonoTime;
use ostler_types::{Generation, Sequence, SessionId, Xid, Zxid, session_password};
use ostler_wire::connect::{OSTLER_SECRET_PREFIX, is_ostler_client};
use ostler_wire::fence::Fence;
use ostler_wire::host_report::{self, HostReport};
use ostler_wire::proxy::{Hello, STATUS_REQUEST};
use ostler_wire::xid_report::{self, XidReport};
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode, frame, inquiry, keeper};
use subtle::ConstantTimeEq as _;

use super::read_only::is_read_only_id;
use crate::auth::{Resume, hash_secret};
use crate::frontend::connection::{Checking, Connecting, ConnectionEnd, Phase};
use crate::frontend::{Effect, Frontend};
use crate::replica::Handshake;
use crate::{ConnId, ConnToken};

/// Largest ConnectRequest accepted: the record is 45 bytes with a 16-byte password.
const MAX_CONNECT_REQUEST: usize = 1024;
/// Length of a four-letter word. Only `stmk` has an argument, of 8 bytes.
const WORD_BYTES: usize = 4;
const WORD_WITH_ARGUMENT: (&[u8], usize) = (b"stmk", 12);

/// Whether these first bytes are a four-letter word. Read as the length of a frame, four letters would be more than a
/// gigabyte.
fn is_four_letter_word(bytes: &[u8]) -> bool {
    bytes.get(..WORD_BYTES).is_some_and(|word| word.iter().all(u8::is_ascii_lowercase))
}

impl Frontend {
    /// Handles the first frame, or a four-letter word, at the start of `rest`.
    pub(in crate::frontend) fn take_first_frame(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        if rest.len() < WORD_BYTES {
            return None;
        }
        if is_four_letter_word(rest) {
            let lacks_argument =
                &rest[..WORD_BYTES] == WORD_WITH_ARGUMENT.0 && rest.len() < WORD_WITH_ARGUMENT.1;
            if lacks_argument && self.settings.takes_trace_mask {
                return None;
            }
            self.take_four_letter_word(id, rest.to_vec());
            return Some(rest.len());
        }
        if rest.starts_with(STATUS_REQUEST) {
            self.answer_status(id, state, now);
            return Some(STATUS_REQUEST.len());
        }
        if rest.starts_with(host_report::PREFIX) {
            self.settings.recorder.proxy_probed(self.connections[id].peer.ip(), HostReport::decode(rest)?);
            return Some(host_report::BYTES);
        }
        if rest.starts_with(xid_report::PREFIX) {
            self.settings.recorder.proxy_counted(
                self.connections[id].peer.ip(),
                XidReport::decode(rest)?,
                now,
            );
            return Some(xid_report::BYTES);
        }
        if rest.starts_with(inquiry::PREFIX) {
            return self.take_inquiry(id, rest, state, now);
        }
        match keeper::Handshake::scan(rest) {
            keeper::Handshake::Other => {}
            keeper::Handshake::Partial => return None,
            keeper::Handshake::Whole { dialect, request, len } => {
                self.handle_keeper_handshake(id, dialect, &request, &rest[len..], state, now);
                return Some(rest.len());
            }
        }
        match frame::scan(rest, MAX_CONNECT_REQUEST) {
            frame::Scan::NeedMore(_) => None,
            frame::Scan::Frame(range) => {
                let end = range.end;
                self.handle_connect(id, &rest[range], state, now);
                Some(end)
            }
            frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => {
                self.close(id, ConnectionEnd::BadHandshake);
                Some(rest.len())
            }
        }
    }

    fn take_four_letter_word(&mut self, id: ConnId, bytes: Vec<u8>) {
        if self.connections[id].proxy.is_surplus() {
            return self.refuse_surplus(id);
        }
        let connection = &mut self.connections[id];
        connection.phase = Phase::Text;
        connection.stats.received += 1;
        let (token, peer) = (connection.token, connection.peer.ip());
        self.effects.push(Effect::Text(token, bytes, peer));
    }

    /// Handles a half-close by the client. Returns whether the client still gets a response. That is the case after a
    /// four-letter word: `nc` closes its side at the end of its input, and then reads.
    pub fn input_ended(&mut self, id: ConnId) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        if matches!(connection.phase, Phase::Fresh) && is_four_letter_word(connection.decoder.buffer()) {
            // No argument will follow.
            let word = connection.decoder.take_buffer();
            self.take_four_letter_word(id, word);
        }
        matches!(self.connections[id].phase, Phase::Text)
    }

    /// Whether the connection waits for its session to be created or attached.
    pub fn is_connecting(&self, id: ConnId) -> bool {
        self.connections.get(id).is_some_and(|connection| matches!(connection.phase, Phase::Connecting(_)))
    }

    pub(in crate::frontend) fn handle_connect(
        &mut self,
        id: ConnId,
        payload: &[u8],
        state: &State,
        now: MonoTime,
    ) {
        let Ok(request) = ConnectRequest::decode(payload) else {
            return self.close(id, ConnectionEnd::BadHandshake);
        };
        let (hello, attach) = (Hello::find(payload), request.session != SessionId::NONE);
        if self.connections[id].proxy.is_surplus()
            && !(attach && hello.is_some_and(|hello| hello.moved.is_some()))
        {
            return self.refuse_surplus(id);
        }
        self.count_received(id);
        self.stats.connect_requests.add(1);
        let connection = &mut self.connections[id];
        connection.is_ostler_client = is_ostler_client(request.session, request.password);
        connection.refusals.wants_exact_errors =
            self.settings.admission.sends_exact_errors() || connection.is_ostler_client;
        let token = connection.token;
        if !self.settings.admission.connect_allowed(attach, now) {
            return self.close(id, ConnectionEnd::Throttled);
        }
        if is_read_only_id(request.session) {
            // A read-only session ends with its connection.
            return self.refuse_session(id, request.has_read_only());
        }
        let bounds = &self.settings.session_timeout_ms;
        let requested_ms = u32::try_from(request.timeout_ms).unwrap_or(0);
        let timeout_ms = requested_ms.clamp(*bounds.start(), *bounds.end());
        // Without a quorum this server cannot open a session. The client can try another server.
        if !self.settings.lease.admits(timeout_ms, now) {
            if self.open_read_only(id, &request, timeout_ms, state, now) {
                return;
            }
            return self.close(id, ConnectionEnd::LeaseOver);
        }
        self.lease_checks.cover(timeout_ms);
        match hello.map(|hello| self.accept_hello(id, (hello, Fence::find(payload)), request.session)) {
            Some(Err(end @ ConnectionEnd::AuthFailed)) => return self.refuse_move(id, end, None),
            Some(Err(end)) => return self.close(id, end),
            Some(Ok(())) | None => {}
        }
        let connecting = |secret| Connecting {
            received: now,
            secret,
            offered: None,
            timeout_ms,
            requested_ms,
            last_zxid_seen: request.last_zxid_seen,
            has_read_only: request.has_read_only(),
            attach,
        };
        if !attach {
            // Validate the client before creating its session, so that a rejection leaves nothing behind.
            if request.last_zxid_seen > state.last_zxid() {
                return self.close(id, ConnectionEnd::ClientAhead);
            }
            if !self.admits_session(state) {
                return self.close(id, ConnectionEnd::Throttled);
            }
            let mut secret = (self.settings.generate_secret)();
            if self.connections[id].is_ostler_client {
                secret[..OSTLER_SECRET_PREFIX.len()].copy_from_slice(OSTLER_SECRET_PREFIX);
            }
            let is_random = !self.settings.migration.is_trial();
            self.connections[id].phase = Phase::Connecting(Box::new(connecting(secret)));
            self.handshakes.push(Handshake::Create {
                connection: token,
                timeout_ms,
                secret_hash: is_random.then(|| hash_secret(&secret)),
                received: now,
            });
            return;
        }
        let Some(secret) = request.password.and_then(|p| <[u8; 16]>::try_from(p).ok()) else {
            return self.refuse_session(id, request.has_read_only());
        };
        let checking = Checking { session: request.session, timeout_ms, connecting: connecting(secret) };
        let is_ahead = request.last_zxid_seen > state.last_zxid();
        let is_unknown = |row: &Session| {
            self.may_be_offered_elsewhere(request.session, row, &secret)
                || self.connections[id].fenced_at().is_some_and(|generation| generation > row.generation)
        };
        if (is_ahead || state.session(request.session).is_none_or(is_unknown))
            && !self.settings.lease.is_alone()
        {
            // Another server may have just created or attached the session, offered a secret, or shown the client a later state.
            self.connections[id].phase = Phase::Checking(Box::new(checking));
            return self.add_barrier(token);
        }
        self.validate_reconnect(id, checking, state);
    }

    /// Validates a reconnecting client. Its secret is checked before its session or any other connection is affected.
    pub(in crate::frontend) fn validate_reconnect(&mut self, id: ConnId, checking: Checking, state: &State) {
        let Checking { session, timeout_ms, mut connecting } = checking;
        let hash = hash_secret(&connecting.secret);
        let (row, fenced_at) = (state.session(session), self.connections[id].fenced_at());
        match row.zip(row.and_then(|row| self.match_secret(row, &hash))) {
            // Check this before touching the session. Otherwise the retries of a client that cannot be served would
            // keep its session alive.
            Some((row, _)) if connecting.last_zxid_seen > state.last_zxid() => {
                let peer = self.connections[id].peer;
                let Connecting { received, .. } = connecting;
                self.settings.recorder.client_ahead(session, row.generation, peer, timeout_ms, received);
                self.close(id, ConnectionEnd::ClientAhead);
            }
            Some(_)
                if fenced_at.is_some_and(|generation| !state.has_only_moved_since(session, generation)) =>
            {
                self.refuse_fence(id, connecting.last_zxid_seen, state);
            }
            Some((row, _))
                if !self.is_authenticated(id)
                    && self.settings.auth.failed_resumes.refuses(Resume::new(
                        session,
                        row,
                        connecting.received,
                    )) =>
            {
                self.audit_login(
                    id,
                    "the session has been resumed without the required login for a whole timeout",
                );
                self.close(id, ConnectionEnd::AuthFailed);
            }
            Some((row, presented)) => {
                let is_trial = self.settings.migration.is_trial();
                let derived = session_password(session);
                let is_derived = connecting.secret == derived;
                let unchanged = fenced_at.map_or(SecretChange::None, |_| SecretChange::Confirm(hash));
                let secret = match presented {
                    PresentedSecret::New => SecretChange::Confirm(hash),
                    PresentedSecret::Current if is_derived == is_trial => unchanged,
                    PresentedSecret::Old if is_derived && is_trial && row.next_secret == NextSecret::Due => {
                        unchanged
                    }
                    PresentedSecret::Current | PresentedSecret::Old => {
                        let offered = if is_trial { derived } else { (self.settings.generate_secret)() };
                        connecting.offered = Some(offered);
                        SecretChange::Offer(hash_secret(&offered))
                    }
                };
                let connection = &mut self.connections[id];
                let token = connection.token;
                let received = connecting.received;
                // The response may be lost, so a lower limit on this server must not shorten the timeout that the client relies on.
                let timeout_ms = timeout_ms.max(row.timeout_ms.min(connecting.requested_ms));
                connection.phase = Phase::Connecting(Box::new(connecting));
                self.handshakes.push(Handshake::Attach {
                    connection: token,
                    session,
                    seen: row.generation,
                    secret,
                    timeout_ms,
                    received,
                });
            }
            // This server may be empty by mistake, and the session alive elsewhere.
            None if connecting.last_zxid_seen > state.last_zxid()
                || row.is_none() && state.is_foreign_client(session, connecting.last_zxid_seen) =>
            {
                self.close(id, ConnectionEnd::ClientAhead)
            }
            None => {
                if row.is_none() {
                    self.settings.recorder.late_reconnect(session, connecting.received);
                }
                self.refuse_session(id, connecting.has_read_only);
            }
        }
    }

    /// Takes the handshakes for the core, except the resumes of clients that have left. After a pause, the backlog has many of those, and
    /// each would take its session from the server that the client has tried next. The resume of a session whose connection has ended
    /// here is kept: it displaces nothing, and shows that the client was not gone.
    pub(in crate::frontend) fn take_handshakes(&mut self) -> Vec<Handshake> {
        let mut handshakes = std::mem::take(&mut self.handshakes);
        handshakes.retain(|handshake| match handshake {
            &Handshake::Attach { connection, session, seen, .. } => {
                let is_wanted = self.connections.by_token(connection).is_some()
                    || self.settings.recorder.has_closed(session, seen);
                if !is_wanted {
                    self.assessment.forget(connection);
                }
                is_wanted
            }
            Handshake::Create { .. } => true,
        });
        handshakes
    }

    /// Whether this is a secret of an existing session.
    pub(in crate::frontend) fn is_secret_of(
        &self,
        session: SessionId,
        secret: &[u8; 16],
        state: &State,
    ) -> bool {
        state.session(session).and_then(|row| self.match_secret(row, &hash_secret(secret))).is_some()
    }

    /// Whether `secret` is unknown here, but could come from an offer that this server has not applied yet.
    fn may_be_offered_elsewhere(&self, session: SessionId, row: &Session, secret: &[u8; 16]) -> bool {
        let derived = session_password(session);
        self.match_secret(row, &hash_secret(secret)).is_none()
            && (row.next_secret != NextSecret::None
                || *secret == derived
                || row.secret_hash == hash_secret(&derived))
    }

    /// Returns which of the session's secrets has this hash, if any.
    fn match_secret(&self, row: &Session, hash: &[u8; 32]) -> Option<PresentedSecret> {
        let is = |secret: &[u8; 32]| bool::from(secret.ct_eq(hash));
        let is_old = is(&row.secret_hash);
        match row.next_secret {
            NextSecret::Offered { newest, before } if is(&newest) | is(&before) => Some(PresentedSecret::New),
            NextSecret::Offered { .. } | NextSecret::Due => is_old.then_some(PresentedSecret::Old),
            NextSecret::None => is_old.then_some(PresentedSecret::Current),
        }
    }

    /// Sends the "session expired" response and closes the connection.
    pub(in crate::frontend) fn refuse_session(&mut self, id: ConnId, has_read_only: bool) {
        let connection = &mut self.connections[id];
        let protocol_version = connection.protocol_version();
        let expired = ConnectResponse::expired(has_read_only.then_some(false));
        ConnectResponse { protocol_version, ..expired }.encode(connection.output.bytes());
        self.stats.sent.add(1);
        self.close(id, ConnectionEnd::SessionRefused);
    }

    pub(in crate::frontend) fn attach_refused(&mut self, token: ConnToken, exists: bool) {
        if self.connections.is_open(token) {
            match &self.connections[token.id].phase {
                Phase::Connecting(connecting) if !exists => {
                    self.refuse_session(token.id, connecting.has_read_only)
                }
                _ => self.close(token.id, ConnectionEnd::AttachLost),
            }
        }
    }

    /// Sends the ConnectResponse once the connection's session is created or attached, and starts to serve it.
    #[expect(clippy::too_many_arguments, reason = "one session's facts")]
    pub(in crate::frontend) fn session_ready(
        &mut self,
        token: ConnToken,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        zxid: Zxid,
        state: &State,
        now: MonoTime,
    ) {
        let id = token.id;
        // The client may have disconnected in the meantime. Its session then waits for a reconnect.
        if !self.connections.is_open(token) {
            return self.assess_interrupted(token, (session, generation), timeout_ms, now);
        }
        let connection = &mut self.connections[id];
        let Phase::Connecting(connecting) = std::mem::replace(&mut connection.phase, Phase::Established)
        else {
            unreachable!("a connection asks for a session once");
        };
        let timeout_ms = connecting.timeout_ms;
        let recorder = &self.settings.recorder;
        recorder.connected(session, generation, connection.peer, timeout_ms, &connection.auth, now);
        if connecting.requested_ms > timeout_ms {
            recorder.timeout_reduced(session, connecting.requested_ms);
        }
        self.assessment.watch(timeout_ms, now);
        connection.session = session;
        connection.generation = generation;
        connection.sequence = Sequence(0);
        connection.timeout_ms = timeout_ms;
        connection.activity.renewed = connecting.received;
        connection.activity.attached = now;
        // The leader dates the session's creation by its own clock, and this server's reports later by the latency of the link.
        // So the first silence must start with a report too.
        self.heartbeats.touch(connection, now);
        connection.record_client(recorder);
        connection.tenants_at_creation = self.tenants.version_at_creation(&connecting);
        connection.keeper.observe_handshake(&connecting);
        // Another attach by the same client may have been applied, with a different offered secret. The old secret
        // stays valid in any case.
        let next = state.session(session).map(|row| row.next_secret);
        let offered =
            connecting.offered.filter(|offered| {
                matches!(next, Some(NextSecret::Offered { newest, .. }) if newest == hash_secret(offered))
            });
        let created = state.session(session).filter(|_| !connecting.attach);
        let is_derived = created.is_some_and(|row| row.secret_hash != hash_secret(&connecting.secret));
        let secret = if is_derived { session_password(session) } else { connecting.secret };
        let start = connection.output.bytes().len();
        ConnectResponse {
            protocol_version: connection.protocol_version(),
            timeout_ms: timeout_ms as i32,
            session,
            password: Some(&offered.unwrap_or(secret)),
            read_only: connecting.has_read_only.then_some(false),
        }
        .encode(connection.output.bytes());
        connection.output.skip_translation();
        self.renew_session(id, now);
        self.welcome_proxy(id, start, state);
        // `cons` shows the handshake as an operation, as in ZooKeeper.
        self.answered(id, OpCode::CreateSession, Xid(0), zxid, connecting.received, now);
        let opened =
            if connecting.attach { &self.stats.sessions_attached } else { &self.stats.sessions_created };
        opened.add(1);
        if connecting.attach && !self.settings.auth.required.is_empty() {
            self.note_resume(id, state, now);
        }
        self.connections.bind_session(id);
        // The handshake has waited for a whole timeout. The client is not to blame, as it would be for its next request.
        if self.has_timed_out(id, now) {
            return self.close(id, ConnectionEnd::LeaseOver);
        }
        // Requests that the client pipelined after its ConnectRequest can be served now.
        let connection = &self.connections[id];
        if !connection.decoder.buffer().is_empty()
            || connection.flow.paused().is_some()
            || connection.transport.is_some()
        {
            self.make_runnable(id);
        }
    }
}

/// The secret that a client has presented.
enum PresentedSecret {
    /// The current secret, for which no replacement is pending.
    Current,
    /// The old secret, which is due to be replaced.
    Old,
    /// A new secret that the client was offered.
    New,
}
