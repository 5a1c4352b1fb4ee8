//! Decides which thread runs the core.
//!
//! The core has its own thread, for timers and slow work. But waking a thread takes longer than the core needs for a
//! request. So the thread that produces an event runs the core inline if the core's lock is free: an I/O worker with a
//! request, the log thread with a durable round, the peer thread with frames. Under load the lock is always held, and
//! events from other threads wait in the channel for the next iteration.

mod handover;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ostler_engine::FrontendId;
use ostler_types::time::MonoTime;

use self::handover::Handover;
use crate::messages::CoreEvent;

/// The primitives of [`handover`].
mod sync {
    pub(super) use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
    pub(super) use std::thread::{Thread, current};
    use std::time::Duration;

    pub(super) use parking_lot::Mutex;

    pub(super) fn park_until(deadline_us: u64) {
        let left = deadline_us.saturating_sub(ostler_platform::clock::now_us());
        std::thread::park_timeout(Duration::from_micros(left));
    }
}

/// Handle through which other threads send events to the core and run it inline.
#[derive(Clone)]
pub struct CoreSender {
    events: Sender<CoreEvent>,
    shared: Arc<Handover<Box<dyn CoreTask>>>,
}

/// The core has stopped, and the server is shutting down.
#[derive(Clone, Copy, Debug)]
pub struct CoreStopped;

/// Work that the caller must do after running the core inline.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowUp {
    /// The caller's frontend has items in its inbox, and gets no wake-up for them.
    pub(crate) has_inbox_work: bool,
    /// The log has rounds to write. An I/O worker must write them or wake the log thread.
    pub(crate) has_rounds: bool,
}

/// The thread that runs an iteration of the core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunBy {
    OwnThread,
    /// Another thread. An I/O worker passes its frontend, and then handles its inbox and the log itself.
    Inline(Option<FrontendId>),
}

/// The event loop that the combiner runs. A trait, because the core depends on the threads that send events to it.
pub trait CoreTask: Send + 'static {
    /// Runs one iteration: handles queued events, advances the core and dispatches its effects.
    fn iterate(&mut self, by: RunBy) -> FollowUp;

    /// Returns the time at which the core thread must run the next iteration, even without an event.
    fn next_iteration(&self) -> MonoTime;

    /// Returns a time in microseconds that may be earlier than [`next_iteration`](Self::next_iteration).
    fn short_deadline_us(&self) -> Option<u64>;

    /// Returns whether a stop was requested and the log has been flushed or abandoned.
    fn has_stopped(&mut self) -> bool;
}

impl CoreSender {
    /// Returns a sender and the core's receiver.
    pub fn new() -> (CoreSender, Receiver<CoreEvent>) {
        let (events, receiver) = channel();
        (CoreSender { events, shared: Arc::new(Handover::new()) }, receiver)
    }

    /// Queues an event for the core thread and wakes it.
    ///
    /// # Errors
    /// The core has stopped.
    pub fn send(&self, event: CoreEvent) -> Result<(), CoreStopped> {
        self.enqueue(event)?;
        self.wake_if_idle();
        Ok(())
    }

    /// Queues an event. The caller must then call [`run_inline`](Self::run_inline) or
    /// [`wake_if_idle`](Self::wake_if_idle).
    ///
    /// # Errors
    /// The core has stopped.
    pub(crate) fn enqueue(&self, event: CoreEvent) -> Result<(), CoreStopped> {
        self.events.send(event).map_err(|_| CoreStopped)?;
        self.shared.announce();
        Ok(())
    }

    /// Wakes the core thread, unless another thread runs the core and will see the queued events.
    pub(crate) fn wake_if_idle(&self) {
        self.shared.wake_if_idle();
    }

    /// Runs the core on this thread if its lock is free. An I/O worker passes its frontend, and performs the follow-up
    /// itself.
    pub(crate) fn run_inline(&self, caller: Option<FrontendId>) -> FollowUp {
        let mut pending = FollowUp::default();
        self.shared.run_inline(|core| {
            let follow_up = ostler_platform::side_task::critical(|| core.iterate(RunBy::Inline(caller)));
            pending.has_inbox_work |= follow_up.has_inbox_work;
            pending.has_rounds |= follow_up.has_rounds;
            deadline_us(&**core)
        });
        pending
    }

    /// The body of the core thread: installs the core and runs it until it stops.
    pub fn run(&self, core: impl CoreTask) {
        self.shared.run(Box::new(core), |core| {
            core.iterate(RunBy::OwnThread);
            (!core.has_stopped()).then(|| deadline_us(&**core))
        });
    }
}

/// Returns the time of the core thread's next iteration, in microseconds.
fn deadline_us(core: &dyn CoreTask) -> u64 {
    core.next_iteration().get().saturating_mul(1_000).min(core.short_deadline_us().unwrap_or(u64::MAX))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::OnceLock;
    use std::sync::atomic::Ordering;
    use std::sync::mpsc::sync_channel;
    use std::thread::Thread;

    use ostler_platform::clock;
    use ostler_platform::testing::TEST_TIMEOUT;

    use super::handover::MAX_INLINE_ITERATIONS;
    use super::*;
    use crate::core::core_thread::tests::{Server, new_session};

    /// A thread that does nothing but wait to be woken.
    pub(crate) struct Sleeper {
        thread: Thread,
        woken: Receiver<()>,
    }

    impl Sleeper {
        /// Registers the sleeper in place of a real thread.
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
            self.woken.recv_timeout(TEST_TIMEOUT).expect("it is woken");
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

        /// Runs one iteration in place of the core thread.
        pub(crate) fn run_as_core_thread(&self) {
            self.shared.run_inline(|core| {
                core.iterate(RunBy::OwnThread);
                deadline_us(&**core)
            });
        }

        /// Installs a core without starting the core thread.
        pub(crate) fn install_core(&self, core: impl CoreTask) {
            *self.shared.task.lock() = Some(Box::new(core));
        }
    }

    #[test]
    fn the_core_thread_handles_earlier_events_and_stops_on_request() {
        let Server { core, sender, .. } = Server::serving();
        let (reply, replies) = sync_channel(1);
        sender.send(CoreEvent::Pulse(reply)).unwrap();
        sender.run_inline(None);
        assert!(replies.try_recv().is_err(), "there is no core yet");
        let shared = sender.clone();
        let thread = std::thread::spawn(move || shared.run(core));
        replies.recv_timeout(TEST_TIMEOUT).unwrap();
        // Wait for the iteration to finish.
        drop(sender.shared.task.lock());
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
    fn an_event_sent_while_the_core_is_locked_is_left_to_the_lock_holder() {
        let Server { core, sender, .. } = Server::serving();
        let mut guard = sender.shared.task.lock();
        *guard = Some(Box::new(core));
        sender.send(new_session()).unwrap();
        assert!(!sender.run_inline(None).has_rounds && sender.shared.has_new_events());
        drop(guard);
        assert!(sender.run_inline(Some(FrontendId(0))).has_rounds && !sender.shared.has_new_events());
    }

    #[test]
    fn an_inline_run_wakes_the_core_thread_for_remaining_work() {
        let Server { core, sender, .. } = Server::serving();
        sender.install_core(core);
        sender.shared.wakes_at.store(clock::now_us(), Ordering::Relaxed);
        let thread = sender.sleeper();
        for _ in 0..10 * ostler_node::CoreSchedule::events(true) {
            sender.enqueue(CoreEvent::Pulse(sync_channel(1).0)).unwrap();
        }
        sender.run_inline(None);
        thread.wait_until_woken();
        assert_eq!(sender.shared.wakes_at.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn an_inline_run_is_bounded_and_then_wakes_the_core_thread() {
        let (Server { core, sender, .. }, most) =
            (Server::serving(), ostler_node::CoreSchedule::events(true));
        sender.install_core(core);
        // An iteration blocks until each reply is received.
        let ((reply, replies), thread) = (sync_channel(0), sender.sleeper());
        (0..MAX_INLINE_ITERATIONS * most)
            .for_each(|_| sender.enqueue(CoreEvent::Pulse(reply.clone())).unwrap());
        let caller = sender.clone();
        std::thread::spawn(move || caller.run_inline(None));
        for taken in 0..MAX_INLINE_ITERATIONS * most {
            replies.recv_timeout(TEST_TIMEOUT).unwrap();
            if taken % most == 0 {
                sender.enqueue(CoreEvent::ResetProposals).unwrap();
            }
        }
        thread.wait_until_woken();
    }

    #[test]
    fn an_inline_run_reports_inbox_work_to_its_worker() {
        let mut server = Server::serving();
        server.deliver(new_session());
        server.write_log();
        server.sender.install_core(server.core);
        assert!(server.sender.run_inline(Some(FrontendId(0))).has_inbox_work);
    }

    #[test]
    fn the_log_thread_runs_the_core_after_a_write() {
        let Server { core, sender, log_writer, serving, .. } = Server::alone();
        sender.install_core(core);
        sender.run_inline(None);
        let thread = std::thread::spawn(move || log_writer.unwrap().run());
        serving.recv_timeout(TEST_TIMEOUT).unwrap();
        drop(sender.shared.task.lock().take());
        thread.join().unwrap();
    }
}
