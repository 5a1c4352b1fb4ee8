//! Ends a session (closed, authentication failed or expired), with or without a successor.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ostler_wire::OpCode;

use super::connecting::Greeting;
use super::requests::{self, Request};
use super::{Action, Caller, GivenUp, Machine, Phase, Session};
use crate::error::Error;
use crate::state::{EndCause, SessionEnd, State};
use ostler_connection::LossCause;

/// Timeout for finding a connection on which to close the session, after the application has closed the client.
const PATIENCE: Duration = Duration::from_secs(2);

/// The client is closed, but closeSession must still reach a server so that the ephemerals are deleted immediately.
#[derive(Debug)]
pub(super) struct Farewell<T> {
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
    /// machine.close(now, Some(ostler_doctest::Somebody));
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
        if let Some(farewell) = &mut self.farewell {
            return farewell.callers.extend(caller);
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
        if !self.is_over() && self.farewell.is_none() {
            self.finish(EndCause::Closed, State::Closed);
        }
        self.give_up_farewell();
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
        let silent_for = session.map_or(Duration::ZERO, |session| self.now.saturating_sub(session.heard_at));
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
        self.give_up_doubts();
        let end = self.end_of_session(cause);
        // A session to resume counts even if no server has resumed it.
        self.sessions = self.sessions.max(1);
        self.status.ended = Some(end.clone());
        self.status.state = State::Expired;
        let heard_at = self.session.as_ref().map_or(self.now, |session| session.heard_at);
        self.continuity.begin(end.clone(), heard_at);
        let old = self.session.take();
        if cause == EndCause::ExpiredByClock {
            self.given_up = old.map(|session| GivenUp { session, was_told: false });
        }
        // An unpinned read can be answered in the next session. A write belongs to the session it was submitted in.
        let (kept, others) = std::mem::take(&mut self.queue)
            .into_iter()
            .partition(|request| requests::is_read(request.op) && !request.is_pinned);
        self.queue = kept;
        self.answer_ended(others, &end);
        self.publish();
        match self.phase {
            Phase::Dialing { .. } | Phase::Greeting(_) | Phase::Leaving { .. } => {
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
        let (mut was_told, mut is_confirmed) = (false, false);
        let mut attempt = None;
        if let Phase::Serving(serving) = phase {
            (was_told, is_confirmed) = (serving.close_sent, serving.close_confirmed);
            let lost = match cause {
                EndCause::ExpiredByClock => LossCause::Silence(end.silent_for),
                EndCause::ExpiredAtServer | EndCause::AuthFailed | EndCause::Closed => LossCause::ClosedHere,
            };
            self.drain(*serving, &lost);
        } else {
            attempt = Some(phase);
        }
        self.give_up_doubts();
        let queue = std::mem::take(&mut self.queue);
        self.answer_ended(queue, &end);
        for identity in std::mem::take(&mut self.identities) {
            self.answer_all(identity.callers, OpCode::Auth, Err(Error::SessionEnded(end.clone())));
        }
        for watcher in self.watches.end() {
            self.actions.push_back(Action::WatchEnded { watcher, end: Some(end.clone()) });
        }
        let callers = self.closing.take().unwrap_or_default();
        let session = self.session.take().filter(|session| session.is_real);
        // A session that was to be resumed, and was not yet, is left for a later client to resume.
        let is_ours = self.sessions > 0;
        self.given_up = self.given_up.take().or(session.map(|session| GivenUp { session, was_told }));
        match cause {
            EndCause::Closed if is_confirmed || self.given_up.is_none() => self.depart(callers, Ok(())),
            EndCause::Closed if is_ours => self.say_farewell(callers, attempt),
            EndCause::Closed => self.depart(callers, Err(Error::not_sent(LossCause::NotConnected))),
            EndCause::ExpiredAtServer | EndCause::ExpiredByClock | EndCause::AuthFailed => {
                self.depart(callers, Err(Error::SessionEnded(end)));
            }
        }
    }

    /// Connects to a server to close the session. Reuses an attempt in progress.
    fn say_farewell(&mut self, callers: Vec<(T, Duration)>, attempt: Option<Phase<T>>) {
        self.farewell = Some(Farewell { callers, until: self.now + PATIENCE });
        self.publish();
        let latest = self.now + self.farewell_share();
        self.phase = match attempt {
            Some(Phase::Dialing { server, timeout, deadline }) => {
                Phase::Dialing { server, timeout, deadline: deadline.min(latest) }
            }
            Some(Phase::Greeting(greeting)) => {
                Phase::Greeting(Greeting { deadline: greeting.deadline.min(latest), ..greeting })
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
    pub(super) fn farewell_share(&self) -> Duration {
        PATIENCE / self.rotation.servers().saturating_add(1)
    }

    /// Answers the requests that were waiting for a connection when the session ended.
    fn answer_ended(&mut self, requests: VecDeque<Request<T>>, end: &Arc<SessionEnd>) {
        let mut unknown = 0;
        for request in requests {
            let error = if request.may_be_carried_out() {
                unknown += 1;
                Error::outcome_unknown(LossCause::SessionEnded)
            } else {
                Error::SessionEnded(end.clone())
            };
            self.answer(request, Err(error));
        }
        self.continuity.failed(unknown, 0);
    }

    /// Stops trying to close the session.
    pub(super) fn give_up_farewell(&mut self) {
        let Some(Farewell { callers, .. }) = self.farewell.take() else { return };
        let error = if self.given_up.as_ref().is_some_and(|given_up| given_up.was_told) {
            Error::outcome_unknown(LossCause::ClosedHere)
        } else {
            Error::not_sent(LossCause::NotConnected)
        };
        self.depart(callers, Err(error));
    }

    /// Handles the confirmation that the abandoned session no longer exists.
    pub(super) fn forget_given_up(&mut self) {
        self.given_up = None;
        match self.farewell.take() {
            Some(Farewell { callers, .. }) => self.depart(callers, Ok(())),
            None => self.wait(),
        }
    }

    /// Terminates the machine and answers the callers of `close`.
    fn depart(&mut self, closing: Vec<(T, Duration)>, closed: Result<(), Error>) {
        self.phase = Phase::Over;
        self.given_up = None;
        self.status.is_final = true;
        if self.status.state == State::Closed {
            self.status.close_failed = closed.clone().err();
        }
        self.answer_all(closing, OpCode::CloseSession, closed);
        self.actions.push_back(Action::Disconnect);
        self.publish();
    }
}
