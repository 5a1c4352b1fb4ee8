//! The only code that takes the state's lock. All other code receives a reference to the state.

use std::ops::Deref;

use ostler_tree::State;
use ostler_types::time::MonoTime;

use super::Frontend;
use crate::shared::turnstile::Reader;

/// A frontend's access to the state. It is empty while the lock is held, so a second attempt panics where it would deadlock.
pub(super) struct StateLock(Option<Reader<State>>);

impl StateLock {
    pub(super) fn new(reader: Reader<State>) -> StateLock {
        StateLock(Some(reader))
    }

    /// Returns the state if that takes no wait. The inbox may hold earlier events, so no reply may depend on it.
    pub(super) fn peek(&self) -> Option<impl Deref<Target = State>> {
        self.0.as_ref()?.try_read()
    }
}

#[cfg(test)]
impl Deref for StateLock {
    type Target = Reader<State>;

    fn deref(&self) -> &Reader<State> {
        self.0.as_ref().unwrap()
    }
}

/// The locked state, and the proof that every event up to its zxid is in its connection's output (invariant 7a).
#[derive(Clone, Copy)]
pub(super) struct Drained<'s>(&'s State);

impl<'s> Drained<'s> {
    #[inline]
    pub(super) fn get(self) -> &'s State {
        self.0
    }
}

impl Deref for Drained<'_> {
    type Target = State;

    #[inline]
    fn deref(&self) -> &State {
        self.0
    }
}

impl Frontend {
    /// Takes the lock, and [serves](Self::serve_from) clients.
    #[inline(always)]
    pub(super) fn serve_locked(&mut self, now: MonoTime, work: impl FnOnce(&mut Frontend, Drained<'_>)) {
        self.with_state(|frontend, state| frontend.serve_from(state, now, work));
    }

    /// Takes the lock for work that answers no request.
    #[inline(always)]
    pub(super) fn with_state(&mut self, work: impl FnOnce(&mut Frontend, &State)) {
        let reader = self.state.0.take().expect("the state is not locked twice");
        work(self, &reader.read());
        self.state.0 = Some(reader);
    }

    /// Drains the inbox, does the work, and serves the requests that either has unblocked.
    #[inline(always)]
    pub(super) fn serve_from(
        &mut self,
        state: &State,
        now: MonoTime,
        work: impl FnOnce(&mut Frontend, Drained<'_>),
    ) {
        self.drain_inbox(state, now);
        work(self, Drained(state));
        self.run_ready(Drained(state), now);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_tree::Change;
    use ostler_types::{EventType, Zxid, open_acl};
    use ostler_wire::Request;

    use crate::frontend::tests::{START, answers, send, with_session};
    use crate::shared::inbox::{Publication, Published};

    #[test]
    fn an_event_that_another_thread_publishes_while_a_read_waits_for_the_lock_precedes_the_reply() {
        let (mut frontend, inbox, id) = with_session();
        let exists = |watch| Request::Exists { path: "/a".into(), watch };
        send(&mut frontend, id, &exists(true), START);
        answers(&mut frontend, id);
        std::thread::scope(|scope| {
            // The core holds this turn together with the write lock.
            let _turn = inbox.turnstile.enter();
            scope.spawn(|| send(&mut frontend, id, &exists(false), START));
            while !inbox.turnstile.has_waiter() {
                std::thread::yield_now();
            }
            let change = Change {
                event: EventType::NodeCreated,
                path: "/a".into(),
                zxid: Zxid(6),
                acl: open_acl().into(),
            };
            inbox.push(Publication { zxid: Zxid(6), items: vec![Published::Changed(Arc::new(change))] });
        });
        let has_body = Vec::from_iter(answers(&mut frontend, id).iter().map(|(_, body)| !body.is_empty()));
        assert_eq!(has_body, [true, false], "the event, then the reply");
    }
}
