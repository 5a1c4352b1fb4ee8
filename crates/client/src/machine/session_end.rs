//! Ends a session (closed, authentication failed or expired), with or without a successor.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ostler_wire::OpCode;

use super::connecting::Handshaking;
use super::requests::{self, Request};
use super::{AbandonedSession, Action, Caller, Machine, Phase, Session};
use crate::error::Error;
use crate::state::{EndCause, SessionEnd, State};
use ostler_connection::LossCause;

/// Timeout for finding a connection on which to close the session, after the application has closed the client.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The client is closed, but closeSession must still reach a server so that the ephemerals are deleted immediately.
#[derive(Debug)]
pub(super) struct DeferredClose<T> {
    /// Callers waiting for the session to be closed, with their submission times.
    callers: Vec<(T, Duration)>,
    /// Deadline after which the session is left to time out.
    pub(super) until: Duration,
}

impl<T: Caller> Machine<T> {
    /// Closes the session after the requests submitted so far. Without a connection these requests fail at once, and
    /// the session is closed on the next connection, if there is one within two seconds.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// machine.close(now, Some(ostler_doctest::StubCaller));
    /// // There was no session yet, so there is nothing to close.
    /// assert!(machine.is_over());
    /// let mut actions = std::iter::from_fn(|| machine.next_action());
    /// assert!(actions.any(|action| matches!(action, Action::Reply { .. })));
    /// ```
    pub fn close(&mut self, now: Duration, caller: Option<T>) {
        self.tick(now);
        let caller = caller.map(|caller| (caller, self.now));
        if self.is_over() {
            let result = self.status.closed();
            return self.answer_all(caller.into_iter().collect(), OpCode::CloseSession, result);
        }
        if let Some(deferred_close) = &mut self.deferred_close {
            return deferred_close.callers.extend(caller);
        }
        self.closing.get_or_insert_default().extend(caller);
        match self.phase {
            Phase::Serving(_) => self.pump(),
            _ => self.finish(EndCause::Closed, State::Closed),
        }
    }

    /// Stops at once. The session lives on until its timeout, or until another client resumes it.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// machine.abandon(now);
    /// assert!(machine.is_over());
    /// ```
    pub fn abandon(&mut self, now: Duration) {
        self.now = self.now.max(now);
        if !self.is_over() && self.deferred_close.is_none() {
            self.finish(EndCause::Closed, State::Closed);
        }
        self.cancel_deferred_close();
    }

    /// The error for a request whose session has ended.
    pub(super) fn ended(&self) -> Error {
        match &self.status.ended {
            // While a session is being closed, do not report the end of an earlier session.
            Some(end) if self.closing.is_none() => Error::SessionEnded(end.clone()),
            _ => Error::not_sent(LossCause::ClosedHere),
        }
    }

    pub(super) fn end_of_session(&self, cause: EndCause) -> Arc<SessionEnd> {
        let session = self.session.as_ref();
        let silent_for =
            session.map_or(Duration::ZERO, |session| self.now.saturating_sub(session.last_contact));
        let refusal = self.status.problem.clone().filter(|_| cause == EndCause::AuthFailed);
        Arc::new(SessionEnd { session: session.map(Session::info), cause, silent_for, refusal })
    }

    /// Handles the expiry of the session.
    pub(super) fn expire(&mut self, cause: EndCause) {
        if matches!(self.phase, Phase::Serving(_)) {
            let silent_for = self.end_of_session(cause).silent_for;
            self.lose(LossCause::Silence(silent_for));
        }
        // If the session was being closed, its loss has ended everything.
        if self.is_leaving() {
            return;
        }
        if !self.config.successor {
            return self.finish(cause, State::Expired);
        }
        let end = self.end_of_session(cause);
        self.fail_writes_in_doubt(&end);
        // A session to resume counts even if no server has resumed it.
        self.sessions = self.sessions.max(1);
        self.status.ended = Some(end.clone());
        self.status.state = State::Expired;
        let last_contact = self.session.as_ref().map_or(self.now, |session| session.last_contact);
        self.carry_over.begin(end.clone(), last_contact);
        let old = self.session.take();
        if cause == EndCause::ExpiredByClock {
            self.abandoned = old.map(|session| AbandonedSession { session, may_have_sent_close: false });
        }
        // An unpinned read can be answered in the next session. A write belongs to the session it was submitted in.
        let (kept, others) = std::mem::take(&mut self.queue)
            .into_iter()
            .partition(|request| requests::is_read(request.op) && !request.is_pinned);
        self.queue = kept;
        self.answer_ended(others, &end);
        self.publish();
        match self.phase {
            Phase::Dialing { .. } | Phase::Handshaking(_) | Phase::Leaving { .. } => {
                self.actions.push_back(Action::Disconnect);
                self.wait();
            }
            // The next attempt follows the list of servers.
            Phase::Listing { .. } | Phase::Serving(_) | Phase::Over => {}
            Phase::Waiting { .. } => self.wait(),
        }
    }

    /// Terminates the client from the application's point of view.
    pub(super) fn finish(&mut self, cause: EndCause, state: State) {
        let end = self.end_of_session(cause);
        self.status.ended = Some(end.clone());
        self.status.state = state;
        self.status.server = None;
        let phase = std::mem::replace(&mut self.phase, Phase::Over);
        let (mut may_have_sent_close, mut is_confirmed) = (false, false);
        let mut attempt = None;
        if let Phase::Serving(serving) = phase {
            (may_have_sent_close, is_confirmed) = (serving.close_sent, serving.close_confirmed);
            let lost = match cause {
                EndCause::ExpiredByClock => LossCause::Silence(end.silent_for),
                EndCause::ExpiredAtServer | EndCause::AuthFailed | EndCause::Closed => LossCause::ClosedHere,
            };
            self.drain(*serving, &lost);
        } else {
            attempt = Some(phase);
        }
        self.fail_writes_in_doubt(&end);
        let queue = std::mem::take(&mut self.queue);
        self.answer_ended(queue, &end);
        for identity in std::mem::take(&mut self.identities) {
            self.answer_all(identity.callers, OpCode::Auth, Err(Error::SessionEnded(end.clone())));
        }
        for watcher in self.watches.end() {
            self.actions.push_back(Action::WatchEnded { watcher, end: Some(end.clone()) });
        }
        let callers = self.closing.take().unwrap_or_default();
        let session = self.session.take().filter(|session| session.has_quorum);
        // A session that was to be resumed, and was not yet, is left for a later client to resume.
        let is_ours = self.sessions > 0;
        self.abandoned = self
            .abandoned
            .take()
            .or(session.map(|session| AbandonedSession { session, may_have_sent_close }));
        match cause {
            EndCause::Closed if is_confirmed || self.abandoned.is_none() => self.terminate(callers, Ok(())),
            EndCause::Closed if is_ours => self.start_deferred_close(callers, attempt),
            EndCause::Closed => self.terminate(callers, Err(Error::not_sent(LossCause::NotConnected))),
            EndCause::ExpiredAtServer | EndCause::ExpiredByClock | EndCause::AuthFailed => {
                self.terminate(callers, Err(Error::SessionEnded(end)));
            }
        }
    }

    /// Connects to a server to close the session. Reuses an attempt in progress.
    fn start_deferred_close(&mut self, callers: Vec<(T, Duration)>, attempt: Option<Phase<T>>) {
        self.deferred_close = Some(DeferredClose { callers, until: self.now + CLOSE_TIMEOUT });
        self.publish();
        let latest = self.now + self.close_attempt_timeout();
        self.phase = match attempt {
            Some(Phase::Dialing { server, timeout, deadline }) => {
                Phase::Dialing { server, timeout, deadline: deadline.min(latest) }
            }
            Some(Phase::Handshaking(greeting)) => {
                Phase::Handshaking(Handshaking { deadline: greeting.deadline.min(latest), ..greeting })
            }
            Some(Phase::Leaving { deadline }) => Phase::Leaving { deadline: deadline.min(latest) },
            Some(phase @ Phase::Listing { .. }) => phase,
            Some(Phase::Waiting { .. } | Phase::Serving(_) | Phase::Over) | None => {
                self.actions.push_back(Action::Disconnect);
                return self.wait();
            }
        };
    }

    /// Timeout per server when closing the session. Each server gets one share of the total, and one share is reserved
    /// for backoff.
    pub(super) fn close_attempt_timeout(&self) -> Duration {
        CLOSE_TIMEOUT / self.rotation.servers().saturating_add(1)
    }

    /// Answers the requests that were waiting for a connection when the session ended.
    pub(super) fn answer_ended(&mut self, requests: VecDeque<Request<T>>, end: &Arc<SessionEnd>) {
        let mut unknown = 0;
        for request in requests {
            let error = if request.may_be_applied() {
                unknown += 1;
                Error::outcome_unknown(LossCause::SessionEnded)
            } else {
                Error::SessionEnded(end.clone())
            };
            self.answer(request, Err(error));
        }
        self.carry_over.failed(unknown, 0);
    }

    /// Stops trying to close the session.
    pub(super) fn cancel_deferred_close(&mut self) {
        let Some(DeferredClose { callers, .. }) = self.deferred_close.take() else { return };
        let error = if self.abandoned.as_ref().is_some_and(|abandoned| abandoned.may_have_sent_close) {
            Error::outcome_unknown(LossCause::ClosedHere)
        } else {
            Error::not_sent(LossCause::NotConnected)
        };
        self.terminate(callers, Err(error));
    }

    /// Handles the confirmation that the abandoned session no longer exists.
    pub(super) fn forget_abandoned(&mut self) {
        self.abandoned = None;
        match self.deferred_close.take() {
            Some(DeferredClose { callers, .. }) => self.terminate(callers, Ok(())),
            None => self.wait(),
        }
    }

    /// Terminates the machine and answers the callers of `close`.
    fn terminate(&mut self, closing: Vec<(T, Duration)>, closed: Result<(), Error>) {
        self.phase = Phase::Over;
        self.abandoned = None;
        self.status.is_final = true;
        if self.status.state == State::Closed {
            self.status.close_failed = closed.clone().err();
        }
        self.answer_all(closing, OpCode::CloseSession, closed);
        self.actions.push_back(Action::Disconnect);
        self.publish();
    }
}
