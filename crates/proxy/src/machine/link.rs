//! The life cycle of server connections: when to give one up, and when to try the next.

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
/// A voluntary move is abandoned if the requests in flight take longer than this, or than a twelfth of the session timeout.
const DRAIN_TIMEOUT: Millis = Millis(1_000);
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
    /// No further requests are sent, so that the session can move when those in flight are answered.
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
}

impl Link {
    pub(super) fn new(phase: Phase, now: MonoTime) -> Link {
        Link {
            phase,
            welcome: None,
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
        }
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
    give_up_at: MonoTime,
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
    /// Number of connections that were lost with requests in flight since the last reply.
    pub(super) without_reply: u32,
    /// Number of abandoned handshakes that may still attach the session, and the time of the last one.
    abandoned: (u32, MonoTime),
}

impl Attempts {
    fn abandon_handshake(&mut self, now: MonoTime) {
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
    fn may_attach(&self, now: MonoTime) -> bool {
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
        self.send_handshake(ensemble);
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
        self.lose_server(MoveReason::ConnectionLost, now);
    }

    /// Leaves a server that appears to have failed, unless the session could not continue elsewhere.
    pub fn leave_server(&mut self, reason: MoveReason, now: MonoTime) {
        if !matches!(self.link.phase, Phase::Plain) && (!self.link.is_serving() || self.obstacle().is_none())
        {
            self.lose_server(reason, now);
        }
    }

    /// Moves the session when its client next sends something, so that the move does not prolong the session (P3).
    pub fn rebalance(&mut self) {
        self.is_rebalancing = matches!(self.link.phase, Phase::Serving);
    }

    pub(super) fn begin_draining(&mut self, now: MonoTime) {
        if matches!(self.link.phase, Phase::Serving) && self.obstacle().is_none() {
            self.link.phase = Phase::Draining { until: now + DRAIN_TIMEOUT.min(self.session_timeout() / 12) };
        }
    }

    pub(super) fn finish_draining(&mut self, now: MonoTime) {
        if matches!(self.link.phase, Phase::Draining { .. }) && !self.requests.is_waiting() {
            self.leave_server(MoveReason::Rebalanced, now);
        }
    }

    /// The reason why the session could not continue if the connection were lost now.
    pub(super) fn obstacle(&self) -> Option<CloseReason> {
        if self.link.is_torn {
            Some(CloseReason::ReplyInterrupted)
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
        match (&self.link.phase, &self.session) {
            (Phase::Down, _) => return,
            (Phase::Plain, _) if self.is_four_letter_word() => return self.close(CloseReason::Answered),
            (Phase::Plain, _) => return self.close(CloseReason::PlainRelay),
            (Phase::Handshake, _) => self.attempts.abandon_handshake(now),
            (Phase::Serving | Phase::Draining { .. }, Some(session)) => {
                // A connection that the proxy closes on purpose may have been idle, but has not failed.
                let heard = if reason == MoveReason::Rebalanced { now } else { self.link.heard };
                let mut give_up_at = heard + session.timeout * 2 / 3;
                if self.requests.has_unsent() {
                    // The server may have had no input for much longer, and the client must not outlast its session (P3).
                    give_up_at = give_up_at.min(self.link.wrote + session.timeout);
                }
                self.moving = Some(Move {
                    reason,
                    started: now,
                    give_up_at,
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
        self.link = Link::new(Phase::Down, now);
        self.is_rebalancing = false;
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
    fn session_timeout(&self) -> Millis {
        match (&self.session, &self.greeting) {
            (Some(session), _) => session.timeout,
            (None, Some(Greeting::Connect(request))) => Millis(request.timeout_ms.max(0) as u64),
            (None, _) => FIRST_RESPONSE.1 * 3,
        }
    }

    /// The time at which the server counts as unresponsive.
    fn response_deadline(&self) -> MonoTime {
        let (link, timeout) = (&self.link, self.session_timeout());
        let deadline = match (&link.phase, &self.moving) {
            _ if !self.reads_server() => return MonoTime::MAX,
            (Phase::Handshake, None) => link.opened + (timeout / 3).clamp(FIRST_RESPONSE.0, FIRST_RESPONSE.1),
            (Phase::Handshake | Phase::Resuming(_), Some(moving)) => {
                // An abandoned attach is still applied, and voids the next one. So a slow ensemble must get the time that it needs.
                let usual = self.session.as_ref().map_or(Millis::ZERO, |session| session.handshake);
                link.heard + (usual * 3).clamp(timeout / 6, timeout / 3) * (1 << moving.timeouts.min(2))
            }
            // The client's pings do not reach the server, but events may still reach the client. It would rely on a session that
            // expires (P3).
            (Phase::Serving | Phase::Draining { .. }, _) if self.holds_input_back() => {
                link.wrote + timeout / 2
            }
            // An idle client sends its ping after a third of the timeout, and gives up after two thirds.
            (Phase::Serving | Phase::Draining { .. }, _)
                if self.requests.is_waiting() && self.obstacle().is_none() =>
            {
                (link.heard + timeout / 2).max(link.waiting_since + timeout / 6)
            }
            _ => MonoTime::MAX,
        };
        // A client that sends requests sends no pings, so its session would expire while those wait here for a slow series of replies.
        let has_unsent = link.is_serving() && self.requests.has_unsent();
        if has_unsent { deadline.min(link.wrote + timeout * 2 / 3) } else { deadline }
    }

    pub(super) fn link_deadline(&self) -> MonoTime {
        let other = match self.link.phase {
            Phase::Down if self.attempts.next_at > self.link.opened => self.attempts.next_at,
            Phase::Draining { until } => until,
            _ => MonoTime::MAX,
        };
        let give_up_at = self.moving.as_ref().map_or(MonoTime::MAX, |moving| moving.give_up_at);
        self.response_deadline().min(other).min(give_up_at)
    }

    pub(super) fn tick_link(&mut self, now: MonoTime) {
        if let Some(moving) = self.moving.as_ref().filter(|moving| now >= moving.give_up_at) {
            self.close(moving.failure);
        } else if now >= self.response_deadline() {
            if let Some(moving) = &mut self.moving {
                moving.timeouts += 1;
            }
            self.lose_server(MoveReason::ServerSilent, now);
        } else if matches!(self.link.phase, Phase::Draining { until } if now >= until) {
            self.link.phase = Phase::Serving;
        } else if !self.has_server() && now >= self.attempts.next_at {
            // The backoff is over. A silent client's next input triggers the attempt.
            self.link.opened = now;
        }
    }
}
