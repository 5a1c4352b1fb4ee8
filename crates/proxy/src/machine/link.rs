//! The life cycle of server connections: when to give one up, and when to try the next.

use ostler_types::Generation;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::proxy::{MoveReason, Welcome};

use super::buffer::Buffer;
use super::handshake::Greeting;
use super::relay::Login;
use super::resume::Resume;
use super::{CloseReason, Event, Relay};

/// Bounds for the time that a server gets to answer a client's own handshake or four-letter word.
const FIRST_RESPONSE: (Millis, Millis) = (Millis(1_000), Millis(10_000));
/// Number of servers that are tried without a delay.
const IMMEDIATE_ATTEMPTS: u32 = 3;
/// First and longest delay before later attempts.
const BACKOFF: (Millis, Millis) = (Millis(10), Millis(200));
/// A connection that has lasted this long resets the backoff.
const STABLE: Millis = Millis(1_000);
/// Number of servers that may accept the session and fail to continue it, before the relay gives up.
const MAX_REFUSALS: u32 = 3;
/// Number of connections that may fail without an answer to the same request, which may be the cause.
const MAX_FAILURES: u32 = 4;
/// A server is slow if it takes this long for a reply, and may have failed if it sends nothing for half as long.
const SLOW: Millis = Millis(1_000);
/// A client with a single address waits this long before it uses that address again.
const RECONNECT_DELAY: Millis = Millis(1_100);
/// A lost server is hidden for this long without evidence that the session is safe.
const BLIND_MOVE: Millis = Millis(800);
/// An abandoned handshake may still arrive for this long, whatever the session timeout. Linux retransmits the data of a
/// closed socket for about 100 s.
const HANDSHAKE_LIFETIME: Millis = Millis(120_000);

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Phase {
    Down,
    Handshake,
    /// The session is attached, and its state is being restored.
    Resuming(Box<Resume>),
    Serving,
    /// No further requests are sent, so that the session can be rebalanced without any in flight.
    Draining {
        until: MonoTime,
    },
    /// Bytes pass unchanged, and the connection cannot be replaced.
    Plain,
}

/// One server connection.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Link {
    pub(super) phase: Phase,
    pub(super) welcome: Option<Welcome>,
    /// `None` for Ostler 0.3, which also answers no inquiry and sends no keepalives.
    pub(super) reply_window: Option<usize>,
    /// Set only in the saved state of releases 0.5 and 0.6, which accepted a response ahead of the attach.
    #[serde(default, rename = "is_attaching", skip_serializing)]
    pub(super) was_answered_early: bool,
    pub(super) input: Buffer,
    pub(super) output: Buffer,
    /// Length of the complete frames in `input` that are known to contain no progress notice.
    pub(super) scanned: usize,
    /// Set while frames have been passed on that no progress notice has followed yet.
    pub(super) is_torn: bool,
    /// Remaining bytes of a reply that is passed on as it arrives.
    pub(super) reply_left: usize,
    /// Remaining bytes of a request that is passed on as it arrives.
    pub(super) request_left: usize,
    pub(super) opened: MonoTime,
    pub(super) heard: MonoTime,
    pub(super) wrote: MonoTime,
    /// Time since which a request has waited without any input.
    pub(super) waiting_since: MonoTime,
    /// Time since which the oldest request in flight has been the oldest.
    pub(super) oldest_since: MonoTime,
    /// The time of the first write since the last input.
    pub(super) asked: Option<MonoTime>,
    /// The arrival of the first bytes in `input`.
    pub(super) held_since: MonoTime,
    /// Set if the next request must be sent even if it cannot be recovered, to keep the session alive.
    pub(super) is_overdue: bool,
}

impl Link {
    pub(super) fn new(phase: Phase, now: MonoTime) -> Link {
        Link {
            phase,
            welcome: None,
            reply_window: None,
            was_answered_early: false,
            input: Buffer::default(),
            output: Buffer::default(),
            scanned: 0,
            is_torn: false,
            reply_left: 0,
            request_left: 0,
            opened: now,
            heard: now,
            wrote: now,
            waiting_since: now,
            oldest_since: now,
            asked: None,
            held_since: now,
            is_overdue: false,
        }
    }

    /// Whether the server has answered the handshake.
    pub(super) fn is_established(&self) -> bool {
        !matches!(self.phase, Phase::Down | Phase::Handshake)
    }

    pub(super) fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Serving | Phase::Draining { .. })
    }
}

/// A move in progress.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Move {
    pub(super) reason: MoveReason,
    started: MonoTime,
    /// The time at which the client would abandon a direct connection.
    pub(super) give_up_at: MonoTime,
    /// The time at which a connection first ended as a direct one would have, and not by this relay's own attach or timeout.
    #[serde(default)]
    lost_at: Option<MonoTime>,
    refusals: u32,
    /// The reason for giving up: the last refusal, if a server has accepted the session at all.
    failure: CloseReason,
    timeouts: u32,
    /// Numbers of the requests that replays have answered.
    pub(super) reads: usize,
    pub(super) writes: usize,
}

/// The recent server connections that have failed.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Attempts {
    count: u32,
    next_at: MonoTime,
    pub(super) next_candidate: MonoTime,
    /// Number of connections that were lost with requests in flight since the last reply.
    pub(super) without_reply: u32,
    /// Number of abandoned handshakes that may still attach the session, and the time of the last one.
    abandoned: (u32, MonoTime),
}

impl Attempts {
    pub(super) fn abandon_handshake(&mut self, now: MonoTime) {
        self.abandoned = (self.abandoned_handshakes(now).saturating_add(1), now);
    }

    fn abandoned_handshakes(&self, now: MonoTime) -> u32 {
        let (count, last) = self.abandoned;
        if now.since(last) < HANDSHAKE_LIFETIME { count } else { 0 }
    }

    /// Returns whether an abandoned handshake can have displaced the current connection. Each can do so once.
    pub(super) fn take_abandoned_handshake(&mut self, now: MonoTime) -> bool {
        let count = self.abandoned_handshakes(now);
        self.abandoned.0 = count.saturating_sub(1);
        count > 0
    }
}

impl Relay {
    /// Whether the relay uses the server connection that the caller holds.
    pub fn has_server(&self) -> bool {
        !matches!(self.link.phase, Phase::Down)
    }

    /// Whether the caller should connect to a server now.
    pub fn wants_server(&self, now: MonoTime) -> bool {
        !self.has_server()
            && self.greeting.is_some()
            && self.close_reason.is_none()
            && now >= self.attempts.next_at
            && self.may_attach(now)
    }

    /// An attach restarts the session's timeout, so it must not be made for a client that may be frozen (P3). A working client sends
    /// something in every third of its timeout, which may wait in its socket.
    pub(super) fn may_attach(&self, now: MonoTime) -> bool {
        self.session.as_ref().is_none_or(|session| {
            now.since(self.client_heard) < session.timeout / 2
                || self.has_unread_input && !self.reads_client() && self.output.is_empty()
        })
    }

    /// Starts to use a new server connection, which need not be established yet.
    ///
    /// The client's own handshake is accepted only by servers of `ensemble`, where 0 stands for any. `None` omits the proxy's
    /// extension, which ClickHouse Keeper rejects.
    pub fn connecting(&mut self, ensemble: Option<u64>, now: MonoTime) {
        debug_assert!(!self.has_server());
        self.link = Link::new(Phase::Handshake, now);
        self.attempts.count += 1;
        let request = self.connect_request(ensemble, self.moving.as_ref().map(|moving| moving.reason));
        self.link.output.push(&request);
        self.advance(now);
    }

    /// Reports that the caller has no further server to try. A client without a session is then disconnected, so that it can use
    /// its other addresses. A session waits for the next round.
    pub fn no_server(&mut self, now: MonoTime) {
        if self.session.is_some() {
            self.attempts.count = self.attempts.count.max(IMMEDIATE_ATTEMPTS) + 1;
            self.disconnect(now);
        } else {
            self.close(CloseReason::NoServer);
        }
    }

    /// Handles the end or failure of the server connection. All its input must have been passed to the relay.
    pub fn server_closed(&mut self, now: MonoTime) {
        self.lose_connection(MoveReason::ConnectionLost, now);
    }

    /// Handles an end of the connection that a direct client would have noticed.
    pub(super) fn lose_connection(&mut self, reason: MoveReason, now: MonoTime) {
        self.lose_server(reason, now);
        self.moving.iter_mut().for_each(|moving| moving.lost_at = moving.lost_at.or(Some(now)));
    }

    /// Reports that a quorum out of reach may be expiring the session. A client whose connection would have ended must learn that
    /// soon. After mere silence, its own timeout applies.
    pub fn cut_off(&mut self, now: MonoTime) {
        let lost_at = self.moving.as_ref().and_then(|moving| moving.lost_at);
        if self.is_detached() && lost_at.is_some_and(|at| now.since(at) >= BLIND_MOVE) {
            self.close(CloseReason::CutOff);
        }
    }

    /// Handles evidence that the server has failed. A working connection is left only for a [candidate](super::candidate).
    pub fn leave_server(&mut self, reason: MoveReason, now: MonoTime) {
        let timeout = self.session_timeout();
        // A direct client would go to its next server at two thirds of the timeout, without that delay.
        let reconnect_at =
            self.client_told + (timeout * 2 / 3).saturating_sub(RECONNECT_DELAY).max(timeout / 3);
        match self.link.phase {
            Phase::Serving | Phase::Draining { .. } => self.seek_candidate(reason, now),
            Phase::Plain if reason != MoveReason::ServerSilent || now < reconnect_at => {}
            _ => self.lose_server(reason, now),
        }
    }

    /// Whether the session has lost its server, and no other has attached it yet.
    pub fn is_detached(&self) -> bool {
        self.moving.is_some() && !self.link.is_established()
    }

    /// The time from which the latest output counts as unanswered, unless the server sends something first.
    pub fn unanswered_at(&self) -> MonoTime {
        let asked = if matches!(self.link.phase, Phase::Handshake) {
            Some(self.link.opened)
        } else {
            self.link.asked
        };
        asked.map_or(MonoTime::MAX, |asked| asked + SLOW / 2)
    }

    /// Whether a responsive server takes long for a reply.
    pub fn is_slow(&self, now: MonoTime) -> bool {
        self.requests.sent() > 0
            && self.reads_server()
            && self.link.heard == now
            && now.since(self.link.oldest_since) >= SLOW
    }

    /// The newest generation that this relay is known to have had.
    pub(super) fn generation(&self) -> Generation {
        let current = self.link.welcome.map(|welcome| welcome.generation);
        current.or(self.session.as_ref().map(|session| session.generation)).unwrap_or_default()
    }

    /// The reason why the session could not continue if the connection were lost now.
    pub(super) fn obstacle(&self) -> Option<CloseReason> {
        if self.link.is_torn {
            Some(CloseReason::ReplyInterrupted)
        } else if self.watches.are_forgotten() {
            Some(CloseReason::MemoryLimit)
        } else if matches!(self.login, Login::Incomplete) || !self.requests.knows_identities() {
            Some(CloseReason::LoginLost)
        } else {
            (!self.requests.are_repeatable() || self.session.is_some() && self.link.request_left > 0)
                .then_some(CloseReason::RequestNotRepeatable)
        }
    }

    pub(super) fn lose_server(&mut self, reason: MoveReason, now: MonoTime) {
        if self.close_reason.is_some() {
            return;
        }
        let successor = self.candidate.take().filter(|candidate| candidate.is_attaching());
        let (reason, started) = successor.as_ref().map_or((reason, now), |it| (it.reason, it.link.opened));
        match (&self.link.phase, &self.session) {
            (Phase::Down, _) => return,
            (Phase::Plain, _) if self.is_four_letter_word() => return self.close(CloseReason::Answered),
            (Phase::Plain, _) => return self.close(CloseReason::PlainRelay),
            (Phase::Handshake, _) => self.attempts.abandon_handshake(now),
            (Phase::Serving | Phase::Draining { .. }, Some(session)) => {
                let give_up_at = self.link.heard + session.timeout * 2 / 3;
                self.moving = Some(Move {
                    reason,
                    started,
                    give_up_at,
                    lost_at: None,
                    refusals: 0,
                    failure: CloseReason::NoServer,
                    timeouts: 0,
                    reads: 0,
                    writes: 0,
                });
                if now.since(self.link.opened) >= STABLE {
                    self.attempts.count = 0;
                }
                self.attempts.without_reply +=
                    u32::from(reason == MoveReason::ConnectionLost && self.requests.sent() > 0);
            }
            _ => {}
        }
        if let Some(obstacle) = self.obstacle() {
            self.close(obstacle);
        } else if self.attempts.without_reply >= MAX_FAILURES {
            self.close(CloseReason::RepeatedFailure);
        }
        self.disconnect(now);
        if let Some(successor) = successor {
            (self.link, self.is_promoted) = (Link { heard: now, ..successor.link }, true);
            self.attempts.count += 1;
            // The old connection may have changed the traits or the login meanwhile.
            if !successor
                .sent
                .is_some_and(|(traits, login)| traits == self.traits && login.has_user_of(&self.login))
            {
                self.lose_server(reason, now);
            }
        }
    }

    /// Gives up a server that has attached the session but cannot continue it. Another one may have a longer history.
    pub(super) fn refused(&mut self, reason: CloseReason, now: MonoTime) {
        if let Some(moving) = &mut self.moving {
            moving.refusals += 1;
            moving.failure = reason;
            if moving.refusals >= MAX_REFUSALS {
                self.close(reason);
            }
        }
        self.lose_server(MoveReason::ConnectionLost, now);
    }

    fn disconnect(&mut self, now: MonoTime) {
        let generation = self.generation();
        self.session.iter_mut().for_each(|session| session.generation = generation);
        self.link = Link::new(Phase::Down, now);
        (self.is_rebalancing, self.wanted_move) = (false, None);
        self.requests.disconnected();
        let delays = self.attempts.count.checked_sub(IMMEDIATE_ATTEMPTS).filter(|_| self.session.is_some());
        let backoff = delays.map_or(Millis::ZERO, |delays| (BACKOFF.0 * (1 << delays.min(8))).min(BACKOFF.1));
        self.attempts.next_at = now + backoff;
    }

    /// Completes a move.
    pub(super) fn begin_serving(&mut self, now: MonoTime) {
        self.link.phase = Phase::Serving;
        self.requests.resolved();
        if let (Some(session), Some(welcome), Some(moving)) =
            (&mut self.session, self.link.welcome, self.moving.take())
        {
            let Move { reason, started, reads, writes, .. } = moving;
            let (from, to) = (std::mem::replace(&mut session.server, welcome.server), welcome.server);
            self.events.push_back(Event::Moved {
                from,
                to,
                reason,
                pause: now.since(started),
                reads,
                writes,
            });
        }
    }

    /// The negotiated timeout, or before that the requested one.
    pub(super) fn session_timeout(&self) -> Millis {
        match (&self.session, &self.greeting) {
            (Some(session), _) => session.timeout,
            (None, Some(Greeting::Connect(request))) => Millis(request.timeout_ms.max(0) as u64),
            (None, _) => FIRST_RESPONSE.1 * 3,
        }
    }

    /// The time that a server gets for a step of a move.
    pub(super) fn patience(&self) -> Millis {
        let (usual, timeout) =
            (self.session.as_ref().map_or(Millis::ZERO, |it| it.handshake), self.session_timeout());
        (usual * 3).clamp(timeout / 6, timeout / 3)
    }

    /// The time at which a server that does not serve the session yet counts as unresponsive.
    fn response_deadline(&self) -> MonoTime {
        let link = &self.link;
        match (&link.phase, &self.moving) {
            _ if !self.reads_server() => MonoTime::MAX,
            (Phase::Handshake, None) => {
                link.opened + (self.session_timeout() / 3).clamp(FIRST_RESPONSE.0, FIRST_RESPONSE.1)
            }
            // An abandoned attach is still applied, and voids the next one. So a slow ensemble must get the time that it needs.
            (Phase::Handshake | Phase::Resuming(_), Some(moving)) => {
                link.heard + self.patience() * (1 << moving.timeouts.min(2))
            }
            _ => MonoTime::MAX,
        }
    }

    pub(super) fn link_deadline(&self) -> MonoTime {
        let is_backing_off = !self.has_server() && self.attempts.next_at > self.link.opened;
        let retry_at = if is_backing_off { self.attempts.next_at } else { MonoTime::MAX };
        let give_up_at = self.moving.as_ref().map_or(MonoTime::MAX, |moving| moving.give_up_at);
        self.response_deadline().min(retry_at).min(give_up_at)
    }

    pub(super) fn tick_link(&mut self, now: MonoTime) {
        if let Some(moving) = self.moving.as_ref().filter(|moving| now >= moving.give_up_at) {
            self.close(moving.failure);
        } else if now >= self.response_deadline() {
            if let Some(moving) = &mut self.moving {
                moving.timeouts += 1;
            }
            self.lose_server(MoveReason::ServerSilent, now);
        } else if !self.has_server() && now >= self.attempts.next_at {
            // The backoff is over. A silent client's next input triggers the attempt.
            self.link.opened = now;
        }
    }
}
