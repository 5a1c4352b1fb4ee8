//! The client's first frame, and the handshake with each server.

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Zxid};
use ostler_wire::connect::is_ostler_client;
use ostler_wire::fence::{Fence, Fenced, UNVERIFIED_REASON};
use ostler_wire::keeper::{self, Transport};
use ostler_wire::proxy::{Hello, MoveReason, ReplyWindow, Welcome};
use ostler_wire::{ConnectRequest, ConnectResponse, frame};

use super::link::Phase;
use super::relay::{Login, Session};
use super::replies::closing_reason;
use super::{CloseReason, Event, Relay};

/// Largest handshake frame, as on a server.
pub(super) const MAX_HANDSHAKE_BYTES: usize = 1024;

/// The start of a client's connection.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Greeting {
    /// A four-letter word, which stays in the input.
    Word,
    Connect(ClientRequest),
}

/// The fields of a client's ConnectRequest. Any extension is dropped: only the proxy may send a [`Hello`].
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct ClientRequest {
    last_zxid_seen: Zxid,
    /// Replaced by the negotiated timeout.
    pub(super) timeout_ms: i32,
    session: SessionId,
    password: Option<Box<[u8]>>,
    read_only: Option<bool>,
}

impl Relay {
    pub(super) fn read_greeting(&mut self) {
        let input = self.input.as_slice();
        if input.first_chunk::<4>().is_some_and(|word| word.iter().all(u8::is_ascii_lowercase)) {
            self.greeting = Some(Greeting::Word);
            return;
        }
        let (request, len) = match (keeper::Handshake::scan(input), frame::scan(input, MAX_HANDSHAKE_BYTES)) {
            (keeper::Handshake::Partial, _) | (keeper::Handshake::Other, frame::Scan::NeedMore(_)) => return,
            (keeper::Handshake::Whole { dialect, request, len }, _) => {
                let mut transport = Transport::new(dialect);
                transport.push(&input[len..]);
                self.transport = Some(Box::new(transport));
                self.traits.is_keeper = true;
                // A server gives these clients no read-only session.
                (ClientRequest::decode(&request).map(ClientRequest::without_read_only), input.len())
            }
            (_, frame::Scan::Frame(range)) => (ClientRequest::decode(&input[range.clone()]), range.end),
            (_, frame::Scan::Negative(_) | frame::Scan::TooLong { .. }) => (None, 0),
        };
        self.input.consume(len);
        match request {
            Some(request) => self.greeting = Some(Greeting::Connect(request)),
            None => self.close(CloseReason::BadRequest),
        }
    }

    pub(super) fn is_ostler_client(&self) -> bool {
        let Some(Greeting::Connect(client)) = &self.greeting else { return false };
        is_ostler_client(client.session, client.password.as_deref())
    }

    /// Returns the ConnectRequest for a new server connection. `ensemble` applies to the client's own, and `moved` to later ones.
    pub(super) fn connect_request(&self, ensemble: Option<u64>, moved: Option<MoveReason>) -> Vec<u8> {
        let Some(Greeting::Connect(client)) = &self.greeting else { return Vec::new() };
        let mut request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: client.last_zxid_seen,
            timeout_ms: client.timeout_ms,
            session: client.session,
            password: client.password.as_deref(),
            read_only: Some(client.read_only == Some(true)),
        };
        let mut hello = ensemble.map(|ensemble| Hello { ensemble, traits: self.traits, ..Hello::default() });
        if let (Some(session), Login::Complete(ticket)) = (&self.session, &self.login) {
            request = ConnectRequest {
                last_zxid_seen: self.position,
                timeout_ms: i32::try_from(session.timeout.get()).unwrap_or(i32::MAX),
                session: session.id,
                password: Some(&session.password),
                read_only: Some(false),
                ..request
            };
            hello = Some(Hello { ensemble: session.ensemble, traits: self.traits, moved, ticket });
        }
        let mut frame = Vec::new();
        request.encode(&mut frame);
        if let Some(hello) = hello {
            hello.append_to(&mut frame);
            Fence { since: self.generation(), takes_early_response: false }.append_to(&mut frame);
        }
        frame
    }

    /// Handles the server's ConnectResponse, once it is complete.
    pub(super) fn read_handshake(&mut self, now: MonoTime) {
        let payload = match frame::scan(self.link.input.as_slice(), MAX_HANDSHAKE_BYTES) {
            frame::Scan::NeedMore(_) => return,
            frame::Scan::Frame(range) => self.link.input.as_slice()[range].to_vec(),
            frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => return self.server_closed(now),
        };
        self.link.input.consume(frame::LENGTH_BYTES + payload.len());
        if let Some(reason) = closing_reason(&payload) {
            let reason = match &*reason {
                "auth_failed" => CloseReason::LoginLost,
                UNVERIFIED_REASON => CloseReason::HistoryUnavailable,
                _ => CloseReason::Superseded,
            };
            return self.refused(reason, now);
        }
        let response = ConnectResponse::decode(&payload).ok();
        let Some(response) = response.filter(|response| response.protocol_version != keeper::NOT_HERE) else {
            return self.server_closed(now);
        };
        let (welcome, fenced) = (Welcome::find(&payload), Fenced::find(&payload));
        // Before a reload, an earlier release may have asked for a response ahead of the attach. That attach can still be lost.
        if fenced.is_some_and(|fenced| fenced.is_attaching) {
            return self.lose_server(MoveReason::ConnectionLost, now);
        }
        // Ostler 0.4 checks no fence. Only the very next generation then proves that no other connection has had the session.
        let is_displaced =
            fenced.is_none() && welcome.is_some_and(|it| it.generation != self.generation().next());
        self.link.reply_window = ReplyWindow::find(&payload).map(|window| window.0 as usize);
        let timeout = Millis(u64::try_from(response.timeout_ms).unwrap_or(0));
        match (&self.session, welcome) {
            (None, _) => self.establish(response, timeout, welcome, now),
            (Some(_), _) if response.is_expired() => self.close(CloseReason::SessionEnded),
            (Some(_), _) if is_displaced => self.close(CloseReason::Superseded),
            // The client would go on relying on its session after the ensemble may have ended it.
            (Some(session), _) if timeout < session.timeout => self.close(CloseReason::TimeoutReduced),
            (Some(session), Some(welcome)) if response.session == session.id => {
                self.link.welcome = Some(welcome);
                self.begin_resume(now);
            }
            (Some(_), _) => self.refused(CloseReason::HistoryUnavailable, now),
        }
    }

    /// Passes the response to the client's own handshake on.
    fn establish(
        &mut self,
        response: ConnectResponse<'_>,
        timeout: Millis,
        welcome: Option<Welcome>,
        now: MonoTime,
    ) {
        let Some(Greeting::Connect(client)) = &mut self.greeting else { return };
        client.timeout_ms = response.timeout_ms;
        ConnectResponse {
            protocol_version: self.transport.as_ref().map_or(0, |transport| transport.version()),
            read_only: client.read_only.map(|_| response.read_only == Some(true)),
            ..response
        }
        .encode(self.output.tail());
        if response.is_expired() {
            return self.close(CloseReason::SessionEnded);
        }
        self.position = client.last_zxid_seen;
        self.session = welcome.map(|Welcome { ensemble, server, .. }| {
            let password = response.password.unwrap_or_default().into();
            let handshake = now.since(self.link.opened);
            Session {
                id: response.session,
                password,
                timeout,
                handshake,
                ensemble,
                server,
                generation: Generation(1),
            }
        });
        self.link.welcome = welcome;
        self.link.phase = if welcome.is_some() { Phase::Serving } else { Phase::Plain };
        self.events.push_back(Event::Established { session: response.session, server: self.server() });
    }
}

impl ClientRequest {
    fn decode(payload: &[u8]) -> Option<ClientRequest> {
        let ConnectRequest { last_zxid_seen, timeout_ms, session, password, read_only, .. } =
            ConnectRequest::decode(payload).ok()?;
        Some(ClientRequest {
            last_zxid_seen,
            timeout_ms,
            session,
            password: password.map(Into::into),
            read_only,
        })
    }

    fn without_read_only(self) -> ClientRequest {
        ClientRequest { read_only: Some(false), ..self }
    }
}
