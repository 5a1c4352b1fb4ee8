//! Establishes a connection and a session: server list, attempts, backoff and handshake.

use std::sync::Arc;
use std::time::Duration;

use ostler_types::SessionId;
use ostler_wire::{ConnectRequest, ConnectResponse};

use super::{Action, Caller, Config, Machine, Phase, Session};
use crate::address::ServerAddress;
use crate::error::AttemptError;
use crate::state::{EndCause, State};
use ostler_connection::exchange::ProtocolError;
use ostler_connection::frames::FrameBuffer;

/// A connection that is waiting for the handshake response.
#[derive(Debug)]
pub(super) struct Handshaking {
    pub(super) server: ServerAddress,
    pub(super) deadline: Duration,
    pub(super) timeout: Duration,
    pub(super) sent_at: Duration,
    /// The session to resume, or `NONE`.
    pub(super) session: SessionId,
}

/// Shortest and longest time for one attempt, unless the options say otherwise.
const ATTEMPT_BOUNDS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

/// Timeout for obtaining the list of servers.
pub(super) fn listing_timeout(config: &Config) -> Duration {
    config.attempt_timeout.unwrap_or(ATTEMPT_BOUNDS.1)
}

impl<T: Caller> Machine<T> {
    /// Answers [`Action::ListServers`] with the servers.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// assert!(matches!(machine.next_action(), Some(Action::Connect { server, .. }) if server.host == "zk1"));
    /// ```
    pub fn servers(&mut self, now: Duration, servers: Vec<ServerAddress>) {
        self.tick(now);
        if !matches!(self.phase, Phase::Listing { .. }) {
            return self.servers_to_probe(servers);
        }
        if servers.is_empty() {
            return self.fail_attempt(AttemptError::Servers(std::io::Error::other("it is empty")));
        }
        self.rotation.fill(servers);
        self.dial();
    }

    /// Answers [`Action::ListServers`] with an error.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// machine.no_servers(now, std::io::Error::other("the registry is down"));
    /// // The machine will ask again.
    /// assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
    /// assert!(machine.deadline().is_some());
    /// ```
    pub fn no_servers(&mut self, now: Duration, error: std::io::Error) {
        self.tick(now);
        if matches!(self.phase, Phase::Listing { .. }) {
            return self.fail_attempt(AttemptError::Servers(error));
        }
        self.servers_to_probe(Vec::new());
    }

    /// Reports that a connection attempt has succeeded.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// if let Some(Action::Connect { attempt, .. }) = machine.next_action() {
    ///     machine.connected(now, attempt);
    /// }
    /// assert!(!machine.output().is_empty(), "the handshake is to be sent");
    /// ```
    pub fn connected(&mut self, now: Duration, attempt: u64) {
        self.tick(now);
        if attempt != self.attempts {
            return;
        }
        let Phase::Dialing { server, timeout, deadline } = &self.phase else { return };
        let (server, timeout, deadline) = (server.clone(), *timeout, *deadline);
        self.input = FrameBuffer::new(self.config.max_reply_bytes);
        self.output.clear();
        (self.written, self.written_total) = (0, 0);
        // An abandoned session must be closed first.
        let abandoned = self.abandoned.as_ref().map(|abandoned| &abandoned.session);
        let known = abandoned.or(self.session.as_ref()).filter(|session| session.has_quorum);
        let Config { session_timeout, timeout_jitter, .. } = self.config;
        let drawn = self.rotation.spread(session_timeout, timeout_jitter);
        let shortest = session_timeout.mul_f64(1.0 - timeout_jitter.clamp(0.0, 1.0));
        // A resume never asks for less than the session has: if the response is lost, this client still relies on that.
        let asked = known.map_or(drawn, |session| session.timeout.max(shortest));
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid_seen,
            timeout_ms: i32::try_from(asked.as_millis()).unwrap_or(i32::MAX),
            session: known.map_or(SessionId::NONE, |session| session.id),
            password: Some(
                known.map_or(&ostler_wire::connect::OSTLER_CLIENT[..], |session| &session.password),
            ),
            read_only: Some(self.config.read_only),
        }
        .encode(&mut self.output);
        let session = known.map_or(SessionId::NONE, |session| session.id);
        self.phase =
            Phase::Handshaking(Handshaking { server, timeout, deadline, sent_at: self.now, session });
    }

    /// Reports that an attempt has failed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// use ostler_client::AttemptError;
    ///
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// if let Some(Action::Connect { attempt, server }) = machine.next_action() {
    ///     let error = std::io::ErrorKind::ConnectionRefused.into();
    ///     machine.connect_failed(now, attempt, AttemptError::Connect { server, error });
    /// }
    /// assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
    /// ```
    pub fn connect_failed(&mut self, now: Duration, attempt: u64, error: AttemptError) {
        self.tick(now);
        if attempt == self.attempts && matches!(self.phase, Phase::Dialing { .. }) {
            self.fail_attempt(error);
        }
    }

    /// Handles the handshake response.
    pub(super) fn handle_handshake(&mut self, payload: &[u8]) {
        let Phase::Handshaking(greeting) = std::mem::replace(&mut self.phase, Phase::Over) else { return };
        let Handshaking { server, sent_at, session: asked, .. } = &greeting;
        let refuse = |error: ProtocolError| AttemptError::Protocol { server: server.clone(), error };
        let response = match ConnectResponse::decode(payload) {
            Ok(response) => response,
            Err(error) => {
                let error = refuse(error.into());
                self.phase = Phase::Handshaking(greeting);
                return self.cancel_attempt(error);
            }
        };
        let is_resumed = *asked != SessionId::NONE;
        if response.is_expired() && is_resumed {
            self.actions.push_back(Action::Disconnect);
            self.phase = Phase::Waiting { until: self.now };
            if self.abandoned.is_some() {
                return self.forget_abandoned();
            }
            return self.expire(EndCause::ExpiredAtServer);
        }
        if response.is_expired()
            || (is_resumed && response.session != *asked)
            || response.session == SessionId::NONE
        {
            let error = refuse(ProtocolError::WrongSession { got: response.session, asked: *asked });
            self.phase = Phase::Handshaking(greeting);
            return self.cancel_attempt(error);
        }
        if let Some(abandoned) = &mut self.abandoned {
            abandoned.may_have_sent_close = true;
            ostler_wire::Request::CloseSession.encode(ostler_types::Xid(1), &mut self.output);
            self.phase = Phase::Leaving { deadline: self.now + greeting.timeout };
            return;
        }
        let timeout = Duration::from_millis(response.timeout_ms.unsigned_abs().into());
        let password = response.password.unwrap_or_default().to_vec();
        let is_read_only = response.read_only.unwrap_or(false);
        // A session opened on a read-only server cannot own anything, so its replacement is not reported to the
        // application.
        let is_new = self.sessions == 0 || (!is_resumed && self.session.is_none());
        if is_new {
            self.sessions += 1;
        }
        if self.carry_over.pending.is_none() {
            self.carry_over.resumed();
        }
        if is_new && let Some(pending) = &mut self.carry_over.pending {
            pending.away = self.now.saturating_sub(pending.last_contact);
        }
        // A server without a quorum does not keep sessions alive.
        let last_contact = match &self.session {
            Some(session) if is_resumed && is_read_only => session.last_contact,
            _ => *sent_at,
        };
        self.session = Some(Session {
            id: response.session,
            password,
            timeout,
            number: self.sessions - 1,
            last_contact,
            has_quorum: is_resumed || !is_read_only,
        });
        self.begin_serving(greeting.server, is_read_only);
    }

    /// Tries the next server, or asks for the list when all have been tried.
    pub(super) fn dial(&mut self) {
        // Tasks may cancel and resubmit requests. Cancelled requests must not fill the queue while no server is
        // reachable.
        let setting_watches = &mut self.setting_watches;
        self.queue.retain(|request| {
            let is_cancelled = request.is_cancelled();
            *setting_watches -= usize::from(is_cancelled && request.sets_watch());
            !is_cancelled
        });
        let Some(server) = self.rotation.next() else {
            self.phase = Phase::Listing { deadline: self.now + listing_timeout(&self.config) };
            return self.actions.push_back(Action::ListServers);
        };
        self.attempts += 1;
        let timeout = self.config.attempt_timeout.unwrap_or_else(|| {
            let session_timeout =
                self.session.as_ref().map_or(self.config.session_timeout, |session| session.timeout);
            let share = session_timeout / self.rotation.servers().max(2);
            share.clamp(ATTEMPT_BOUNDS.0, ATTEMPT_BOUNDS.1)
        });
        let timeout =
            if self.deferred_close.is_some() { timeout.min(self.close_attempt_timeout()) } else { timeout };
        self.actions.push_back(Action::Connect { attempt: self.attempts, server: server.clone() });
        self.phase = Phase::Dialing { server, timeout, deadline: self.now + timeout };
    }

    /// Cancels the attempt in progress.
    pub(super) fn cancel_attempt(&mut self, error: AttemptError) {
        self.actions.push_back(Action::Disconnect);
        self.fail_attempt(error);
    }

    /// Terminates the client, because other servers would reject its login too.
    pub(super) fn refuse_login(&mut self, error: AttemptError) {
        let error = Arc::new(error);
        self.actions.push_back(Action::Failed(error.clone()));
        self.status.problem = Some(error);
        self.finish(EndCause::AuthFailed, State::AuthFailed);
    }

    pub(super) fn fail_attempt(&mut self, error: AttemptError) {
        self.rotation.failed();
        let error = Arc::new(error);
        self.actions.push_back(Action::Failed(error.clone()));
        self.status.problem = Some(error);
        self.publish();
        self.wait();
    }

    /// Pauses before the next attempt.
    pub(super) fn wait(&mut self) {
        let session = self.session.as_ref().filter(|session| session.has_quorum && self.sessions > 0);
        // The backoff is capped by the session's remaining time only until the session expires.
        let left = session.map(|session| session.expires_at().saturating_sub(self.now));
        let pause = match self.deferred_close {
            Some(_) => self.rotation.below(self.close_attempt_timeout() / self.rotation.servers()),
            None => self.rotation.pause(left.filter(|left| !left.is_zero())),
        };
        let until = self.now + pause;
        self.phase = Phase::Waiting { until };
        if until == self.now {
            self.dial();
        }
    }
}
