//! Who takes the core's turns.
//!
//! The core has a thread of its own, for its timers and for what takes long. But to wake a thread takes longer than the core needs
//! for a request. So whoever brings an event takes the turn himself while nobody else is at it: an I/O worker with a request, the
//! log with a durable round, the peers' thread with frames. Under load somebody is always at it, and the events of the others
//! wait for the next turn, as in any channel.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use ostler_engine::{FrontendId, Millis};
use ostler_platform::clock;
use parking_lot::Mutex;

use crate::messages::CoreEvent;

/// So many turns a visitor takes one after the other, as long as others bring events. Then the core's own thread goes on.
const MAX_INLINE_ITERATIONS: usize = 4;

/// How the other threads reach the core.
#[derive(Clone)]
pub struct CoreSender {
    events: Sender<CoreEvent>,
    shared: Arc<CoreLock>,
}

/// The core has ended, and with it the server.
#[derive(Clone, Copy, Debug)]
pub struct CoreStopped;

#[derive(Default)]
struct CoreLock {
    /// Not before its thread runs, and not after its end.
    core: Mutex<Option<Box<dyn CoreTask>>>,
    /// Whether events may have come since the last turn began. Always swapped, so that who takes it back has seen the events.
    has_new_events: AtomicBool,
    /// When the core's thread looks by itself. Changed by whoever is at the core.
    wakes_at: AtomicU64,
    thread: OnceLock<Thread>,
}

/// What a visitor's turns have left for him to do.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowUp {
    /// His own frontend has something in its inbox, and nobody else wakes it.
    pub(crate) has_inbox_work: bool,
    /// The log has rounds to write, and nobody else wakes it.
    pub(crate) has_rounds: bool,
}

/// Who takes a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunBy {
    OwnThread,
    /// Another thread. An I/O worker names its frontend: it sees to its inbox and to the log itself.
    Inline(Option<FrontendId>),
}

/// The event loop that the combiner runs. A trait, because the core depends on the threads that send events to it.
pub trait CoreTask: Send + 'static {
    /// Runs one iteration: handles queued events, advances the core and dispatches its effects.
    fn iterate(&mut self, by: RunBy) -> FollowUp;

    /// Returns the time at which the core thread must run the next iteration, even without an event.
    fn next_iteration(&self) -> Millis;

    /// Returns whether a stop was requested and the log has been flushed or abandoned.
    fn has_stopped(&mut self) -> bool;
}

impl CoreSender {
    /// With what the core will receive.
    pub fn new() -> (CoreSender, Receiver<CoreEvent>) {
        let (events, receiver) = channel();
        (CoreSender { events, shared: Arc::default() }, receiver)
    }

    /// Has the core's thread deal with an event.
    ///
    /// # Errors
    /// The core has ended.
    pub fn send(&self, event: CoreEvent) -> Result<(), CoreStopped> {
        self.enqueue(event)?;
        self.wake_if_idle();
        Ok(())
    }

    /// Puts an event down. Whoever does must then [`run_inline`](Self::run_inline) or [`wake_if_idle`](Self::wake_if_idle).
    ///
    /// # Errors
    /// The core has ended.
    pub(crate) fn enqueue(&self, event: CoreEvent) -> Result<(), CoreStopped> {
        self.events.send(event).map_err(|_| CoreStopped)?;
        self.shared.has_new_events.swap(true, Ordering::SeqCst);
        Ok(())
    }

    /// Wakes the core's thread, unless somebody is at the core. He looks for new events before he goes.
    pub(crate) fn wake_if_idle(&self) {
        fence(Ordering::SeqCst);
        if !self.shared.core.is_locked() {
            self.shared.wake();
        }
    }

    /// Takes the core's turn here and now, if nobody else is at it. A visitor of this frontend does himself what is left.
    pub(crate) fn run_inline(&self, caller: Option<FrontendId>) -> FollowUp {
        let shared = &self.shared;
        let mut pending = FollowUp::default();
        for _ in 0..MAX_INLINE_ITERATIONS {
            fence(Ordering::SeqCst);
            let Some(mut guard) = shared.core.try_lock() else { return pending };
            let Some(core) = &mut *guard else { return pending };
            shared.has_new_events.swap(false, Ordering::SeqCst);
            let follow_up = ostler_platform::side_task::critical(|| core.iterate(RunBy::Inline(caller)));
            pending.has_inbox_work |= follow_up.has_inbox_work;
            pending.has_rounds |= follow_up.has_rounds;
            let deadline = core.next_iteration();
            let is_earlier = deadline < shared.wakes_at.load(Ordering::Relaxed);
            if is_earlier {
                shared.wakes_at.store(deadline, Ordering::Relaxed);
            }
            drop(guard);
            if is_earlier {
                shared.wake();
            }
            if !shared.has_new_events() {
                return pending;
            }
        }
        shared.wake();
        pending
    }

    /// The core's own thread: puts the core in its place and sees to it until it is told to stop.
    pub fn run(&self, core: impl CoreTask) {
        let shared = &self.shared;
        // There is one such thread.
        let _ = shared.thread.set(std::thread::current());
        *shared.core.lock() = Some(Box::new(core));
        loop {
            let mut guard = shared.core.lock();
            let Some(core) = &mut *guard else { return };
            shared.has_new_events.swap(false, Ordering::SeqCst);
            core.iterate(RunBy::OwnThread);
            if core.has_stopped() {
                let core = guard.take();
                drop(guard);
                // Other threads end when it drops its senders.
                drop(core);
                return;
            }
            let deadline = core.next_iteration();
            shared.wakes_at.store(deadline, Ordering::Relaxed);
            drop(guard);
            if !shared.has_new_events() {
                std::thread::park_timeout(clock::until(deadline, clock::now()));
            }
        }
    }
}

impl CoreLock {
    /// Whether there may be events that the core has not taken, now that it was left. Either this sees them, or whoever brought them
    /// has found nobody at the core.
    fn has_new_events(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_new_events.load(Ordering::SeqCst)
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::mpsc::sync_channel;

    use ostler_platform::testing::FAILED;

    use super::*;
    use crate::core::core_thread::tests::{Server, new_session};

    /// A thread that does nothing but wait to be woken.
    pub(crate) struct Sleeper {
        thread: Thread,
        woken: Receiver<()>,
    }

    impl Sleeper {
        /// In the place of another thread.
        pub(crate) fn at(guard: &OnceLock<Thread>) -> Sleeper {
            let (wakes, woken) = channel();
            let sleep = move || {
                std::thread::park();
                wakes.send(())
            };
            let thread = std::thread::spawn(sleep).thread().clone();
            guard.set(thread.clone()).unwrap();
            Sleeper { thread, woken }
        }

        #[track_caller]
        pub(crate) fn wait_until_woken(self) {
            self.woken.recv_timeout(FAILED).expect("it is woken");
        }
    }

    impl Drop for Sleeper {
        fn drop(&mut self) {
            self.thread.unpark();
        }
    }

    impl CoreSender {
        pub(crate) fn sleeper(&self) -> Sleeper {
            Sleeper::at(&self.shared.thread)
        }

        /// Puts a core in its place, without a thread of its own.
        pub(crate) fn install_core(&self, core: impl CoreTask) {
            *self.shared.core.lock() = Some(Box::new(core));
        }
    }

    #[test]
    fn the_cores_thread_takes_what_came_before_it_and_ends_when_it_is_told_to() {
        let Server { core, sender, .. } = Server::serving();
        let (reply, replies) = sync_channel(1);
        sender.send(CoreEvent::Pulse(reply)).unwrap();
        sender.run_inline(None);
        assert!(replies.try_recv().is_err(), "there is no core yet");
        let shared = sender.clone();
        let thread = std::thread::spawn(move || shared.run(core));
        replies.recv_timeout(FAILED).unwrap();
        // Its turn is over then.
        drop(sender.shared.core.lock());
        assert!(!sender.shared.has_new_events() && sender.shared.wakes_at.load(Ordering::Relaxed) > 0);
        assert_eq!(sender.shared.thread.get().unwrap().id(), thread.thread().id());
        sender.send(CoreEvent::Stop).unwrap();
        thread.join().unwrap();
        assert!(sender.send(CoreEvent::Stop).is_err(), "the core is dropped, which ends the other threads");
    }

    #[test]
    fn an_event_that_is_sent_wakes_the_cores_thread() {
        let (sender, _events) = CoreSender::new();
        let thread = sender.sleeper();
        sender.send(CoreEvent::Stop).unwrap();
        thread.wait_until_woken();
    }

    #[test]
    fn an_event_that_finds_somebody_at_the_core_is_left_for_him_to_see() {
        let Server { core, sender, .. } = Server::serving();
        let mut guard = sender.shared.core.lock();
        *guard = Some(Box::new(core));
        sender.send(new_session()).unwrap();
        assert!(!sender.run_inline(None).has_rounds && sender.shared.has_new_events());
        drop(guard);
        assert!(sender.run_inline(Some(FrontendId(0))).has_rounds && !sender.shared.has_new_events());
    }

    #[test]
    fn a_visitor_wakes_the_cores_thread_for_what_he_leaves_to_it() {
        let Server { core, sender, .. } = Server::serving();
        sender.install_core(core);
        sender.shared.wakes_at.store(clock::now(), Ordering::Relaxed);
        let thread = sender.sleeper();
        sender.enqueue(CoreEvent::Deadlines(sync_channel(1).0)).unwrap();
        sender.run_inline(None);
        thread.wait_until_woken();
        assert_eq!(sender.shared.wakes_at.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_visitor_takes_a_few_turns_while_events_come_and_then_wakes_the_cores_thread() {
        let (Server { core, sender, .. }, most) = (Server::serving(), ostler_node::CoreTurns::events(true));
        sender.install_core(core);
        // A turn waits for each reply to be taken.
        let ((reply, replies), thread) = (sync_channel(0), sender.sleeper());
        (0..MAX_INLINE_ITERATIONS * most)
            .for_each(|_| sender.enqueue(CoreEvent::Pulse(reply.clone())).unwrap());
        let caller = sender.clone();
        std::thread::spawn(move || caller.run_inline(None));
        for taken in 0..MAX_INLINE_ITERATIONS * most {
            replies.recv_timeout(FAILED).unwrap();
            if taken % most == 0 {
                sender.enqueue(CoreEvent::ResetProposals).unwrap();
            }
        }
        thread.wait_until_woken();
    }

    #[test]
    fn a_worker_that_takes_the_turn_hears_of_his_mail() {
        let mut server = Server::serving();
        server.deliver(new_session());
        server.write_log();
        server.sender.install_core(server.core);
        assert!(server.sender.run_inline(Some(FrontendId(0))).has_inbox_work);
    }

    #[test]
    fn the_logs_thread_takes_the_turn_after_a_write() {
        let Server { core, sender, log_writer, serving, .. } = Server::alone();
        sender.install_core(core);
        sender.run_inline(None);
        let thread = std::thread::spawn(move || log_writer.unwrap().run());
        serving.recv_timeout(FAILED).unwrap();
        drop(sender.shared.core.lock().take());
        thread.join().unwrap();
    }
}
