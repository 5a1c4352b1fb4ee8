//! Voluntary moves. The current connection stays in use until a second one, the *candidate*, has attached the session.
//!
//! An attach cannot be undone, so the candidate's server must first confirm that it can continue exactly. Otherwise the relay waits
//! as a direct client would, and attaches without a confirmation only when its client is about to give up.

use ostler_types::time::{Millis, MonoTime};
use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::proxy::{MoveReason, Traits, Welcome};
use ostler_wire::{ConnectResponse, frame};

use super::Relay;
use super::handshake::MAX_HANDSHAKE_BYTES;
use super::link::{Link, Phase};
use super::relay::Login;

/// A connection is silent if requests have waited this long without even a progress notice.
const SILENCE: Millis = Millis(800);
/// Longest delay between two candidates. It is also at most a 24th of the session timeout.
const RETRY: Millis = Millis(500);
/// A rebalancing holds requests back for at most this long, or a twelfth of the session timeout.
const DRAIN_TIMEOUT: Millis = Millis(1_000);
/// Bytes of an inquiry that are available for watches. The rest is for its other fields and a thousand writes.
const INQUIRY_WATCH_BYTES: usize = inquiry::MAX_BYTES - (5 << 10);

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Candidate {
    pub(super) link: Link,
    pub(super) reason: MoveReason,
    /// The traits and the login in the ConnectRequest, once that is in the output.
    pub(super) sent: Option<(Traits, Login)>,
}

impl Candidate {
    pub(super) fn is_attaching(&self) -> bool {
        self.sent.is_some()
    }
}

impl Relay {
    /// The reason for which the caller should open a candidate now, or call [`candidate_closed`](Self::candidate_closed).
    pub fn wants_candidate(&self) -> Option<MoveReason> {
        self.wanted_move.filter(|_| self.close_reason.is_none())
    }

    /// Whether the relay uses the candidate that the caller holds.
    pub fn has_candidate(&self) -> bool {
        self.candidate.is_some()
    }

    /// Whether the candidate has sent its ConnectRequest.
    pub fn is_candidate_attaching(&self) -> bool {
        self.candidate.as_ref().is_some_and(|candidate| candidate.is_attaching())
    }

    /// Returns whether the candidate has replaced the server connection since the last call.
    pub fn take_promotion(&mut self) -> bool {
        std::mem::take(&mut self.is_promoted)
    }

    /// Starts to use a new candidate, which need not be established yet.
    pub fn candidate_connecting(&mut self, now: MonoTime) {
        let Some(reason) = self.wanted_move.take() else { return };
        let mut link = Link::new(Phase::Handshake, now);
        let asks = self.link.reply_window.is_some() && now < self.last_resort();
        if asks {
            self.encode_inquiry(link.output.tail());
        }
        self.candidate = Some(Box::new(Candidate { link, reason, sent: None }));
        if !asks {
            self.attach_candidate(now);
        }
    }

    /// The bytes to write to the candidate.
    pub fn to_candidate(&self) -> &[u8] {
        self.candidate.as_ref().map_or(&[], |candidate| candidate.link.output.as_slice())
    }

    pub fn wrote_to_candidate(&mut self, count: usize) {
        self.candidate.iter_mut().for_each(|candidate| candidate.link.output.consume(count));
    }

    /// Handles bytes from the candidate.
    pub fn candidate_sent(&mut self, bytes: &[u8], now: MonoTime) {
        let Some(candidate) = self.candidate.as_mut().filter(|_| self.close_reason.is_none()) else { return };
        candidate.link.heard = now;
        candidate.link.input.push(bytes);
        let input = candidate.link.input.as_slice();
        let payload = match frame::scan(input, MAX_HANDSHAKE_BYTES) {
            frame::Scan::NeedMore(_) => return,
            frame::Scan::Frame(payload) => &input[payload],
            frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => &[],
        };
        let is_welcome = Welcome::find(payload).is_some()
            && ConnectResponse::decode(payload).is_ok_and(|response| !response.is_expired());
        if candidate.is_attaching() && is_welcome {
            let reason = candidate.reason;
            // The attach has renewed the session.
            self.link.heard = now;
            self.lose_server(reason, now);
            self.read_server(now);
            self.advance(now);
        } else if !candidate.is_attaching() && input == inquiry::CONFIRMED {
            candidate.link.input.clear();
            self.attach_candidate(now);
        } else {
            self.candidate_closed(now);
        }
    }

    /// Handles the end of the candidate, or the lack of a server for one. The session stays where it is.
    pub fn candidate_closed(&mut self, now: MonoTime) {
        if self.candidate.take().is_some_and(|candidate| candidate.is_attaching()) {
            self.attempts.abandon_handshake(now);
        }
        self.wanted_move = None;
        self.attempts.next_candidate = now + RETRY.min(self.session_timeout() / 24).max(Millis(1));
        if matches!(self.link.phase, Phase::Draining { .. }) {
            self.link.phase = Phase::Serving;
        }
        self.advance(now);
    }

    /// Moves the session when its client next sends something, so that the move does not prolong the session (P3).
    pub fn rebalance(&mut self) {
        self.is_rebalancing = matches!(self.link.phase, Phase::Serving);
    }

    pub(super) fn begin_draining(&mut self, now: MonoTime) {
        if matches!(self.link.phase, Phase::Serving) && self.is_settled(now) && self.may_move(now) {
            self.link.phase = Phase::Draining { until: now + DRAIN_TIMEOUT.min(self.session_timeout() / 12) };
        }
    }

    pub(super) fn finish_draining(&mut self, now: MonoTime) {
        if matches!(self.link.phase, Phase::Draining { .. }) && !self.requests.is_waiting() {
            self.seek_candidate(MoveReason::Rebalanced, now);
        }
    }

    pub(super) fn seek_candidate(&mut self, reason: MoveReason, now: MonoTime) {
        if !self.is_settled(now) {
            return;
        }
        self.wanted_move = Some(reason);
        if !self.may_move(now) {
            self.candidate_closed(now);
        }
    }

    /// Gives up the search for another server if the current one was only thought to be silent.
    pub(super) fn server_responded(&mut self, now: MonoTime) {
        let reason = self.wanted_move.or(self.candidate.as_ref().map(|candidate| candidate.reason));
        if reason == Some(MoveReason::ServerSilent) && !self.is_candidate_attaching() {
            self.candidate_closed(now);
        }
    }

    /// Whether no voluntary move is in progress, or has just failed.
    fn is_settled(&self, now: MonoTime) -> bool {
        self.candidate.is_none() && self.wanted_move.is_none() && now >= self.attempts.next_candidate
    }

    fn may_move(&self, now: MonoTime) -> bool {
        self.obstacle().is_none() && self.may_attach(now)
    }

    fn attach_candidate(&mut self, now: MonoTime) {
        let Some(reason) = self.candidate.as_ref().map(|it| it.reason).filter(|_| self.may_move(now)) else {
            return self.candidate_closed(now);
        };
        let request = self.connect_request(None, Some(reason));
        if let Some(candidate) = &mut self.candidate {
            candidate.link.output.push(&request);
            candidate.sent = Some((self.traits, self.login.clone()));
        }
    }

    fn encode_inquiry(&self, out: &mut Vec<u8>) {
        let Some(session) = &self.session else { return };
        let mut inquiry = Inquiry::default();
        (inquiry.session, inquiry.password) = (session.id, &session.password);
        inquiry.timeout_ms = u32::try_from(session.timeout.get()).unwrap_or(u32::MAX);
        inquiry.position = self.position;
        (inquiry.written_in, inquiry.answered_through) =
            (self.requests.written_in, self.requests.answered_through);
        inquiry.writes = self.requests.unanswered_writes();
        inquiry.watches = self.watches.list(INQUIRY_WATCH_BYTES);
        inquiry.encode(out);
    }

    /// The time at which the server connection counts as silent.
    pub(super) fn silent_at(&self) -> MonoTime {
        let (link, timeout) = (&self.link, self.session_timeout());
        if !link.is_serving() || !self.requests.is_waiting() || !self.reads_server() {
            MonoTime::MAX
        } else if link.reply_window.is_some() {
            link.heard.max(link.waiting_since) + SILENCE
        } else {
            // This server says nothing while requests wait. An idle client sends its ping after a third of the timeout.
            (link.heard + timeout / 2).max(link.waiting_since + timeout / 6)
        }
    }

    /// The time from which a move without a confirmation is better than none. Clients give up after two thirds of the timeout.
    fn last_resort(&self) -> MonoTime {
        self.silent_at().max(self.client_told + self.session_timeout() * 7 / 12)
    }

    fn candidate_timeout(&self, candidate: &Candidate) -> MonoTime {
        if candidate.is_attaching() {
            // An abandoned attach may still be applied, so a slow one is awaited while the current connection works.
            self.silent_at().max(candidate.link.heard + self.session_timeout() / 3)
        } else {
            candidate.link.heard + self.patience()
        }
    }

    pub(super) fn candidate_deadline(&self) -> MonoTime {
        let drained = if let Phase::Draining { until } = self.link.phase { until } else { MonoTime::MAX };
        drained.min(match &self.candidate {
            Some(candidate) => self.candidate_timeout(candidate),
            None if self.wanted_move.is_some() => MonoTime::MAX,
            None => self.silent_at().max(self.attempts.next_candidate),
        })
    }

    pub(super) fn tick_candidate(&mut self, now: MonoTime) {
        if self.candidate.as_ref().is_some_and(|candidate| now >= self.candidate_timeout(candidate)) {
            self.candidate_closed(now);
        }
        if matches!(self.link.phase, Phase::Draining { until } if now >= until) {
            self.link.phase = Phase::Serving;
            if !self.is_candidate_attaching() {
                self.candidate_closed(now);
            }
        }
        if now >= self.silent_at() {
            self.seek_candidate(MoveReason::ServerSilent, now);
        }
    }
}
