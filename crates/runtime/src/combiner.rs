//! Decides which thread runs the core.
//!
//! The core has its own thread, for timers and slow work. But waking a thread takes longer than the core needs for a
//! request. So the thread that produces an event runs the core inline if the core's lock is free: an I/O worker with a
//! request, the log thread with a durable round, the peer thread with frames. Under load the lock is always held, and
//! events from other threads wait in the channel for the next iteration.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use ostler_engine::FrontendId;
use ostler_platform::clock;
use ostler_types::time::MonoTime;
use parking_lot::Mutex;

use crate::messages::CoreEvent;

/// Maximum consecutive inline iterations while events keep arriving. After that the core thread takes over.
const MAX_INLINE_ITERATIONS: usize = 4;

/// Handle through which other threads send events to the core and run it inline.
#[derive(Clone)]
pub struct CoreSender {
    events: Sender<CoreEvent>,
    shared: Arc<CoreLock>,
}

/// The core has stopped, and the server is shutting down.
#[derive(Clone, Copy, Debug)]
pub struct CoreStopped;

#[derive(Default)]
struct CoreLock {
    /// `None` before the core thread starts and after it stops.
    core: Mutex<Option<Box<dyn CoreTask>>>,
    /// Set if events may have arrived since the last iteration began. Always swapped, so that the thread that clears it
    /// sees those events.
    has_new_events: AtomicBool,
    /// Time at which the core thread wakes by itself, in microseconds. Written only while `core` is locked.
    wakes_at: AtomicU64,
    thread: OnceLock<Thread>,
}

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
        (CoreSender { events, shared: Arc::default() }, receiver)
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
        self.shared.has_new_events.swap(true, Ordering::SeqCst);
        Ok(())
    }

    /// Wakes the core thread unless the core is locked. The lock holder checks for new events after unlocking.
    pub(crate) fn wake_if_idle(&self) {
        fence(Ordering::SeqCst);
        if !self.shared.core.is_locked() {
            self.shared.wake();
        }
    }

    /// Runs the core on this thread if its lock is free. An I/O worker passes its frontend, and performs the follow-up
    /// itself.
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
            let deadline = deadline_us(&**core);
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

    /// The body of the core thread: installs the core and runs it until it stops.
    pub fn run(&self, core: impl CoreTask) {
        let shared = &self.shared;
        // There is only one core thread.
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
                // Dropping the core's senders stops the other threads.
                drop(core);
                return;
            }
            let deadline = deadline_us(&**core);
            shared.wakes_at.store(deadline, Ordering::Relaxed);
            drop(guard);
            if !shared.has_new_events() {
                std::thread::park_timeout(Duration::from_micros(deadline.saturating_sub(clock::now_us())));
            }
        }
    }
}

/// Returns the time of the core thread's next iteration, in microseconds.
fn deadline_us(core: &dyn CoreTask) -> u64 {
    core.next_iteration().get().saturating_mul(1_000).min(core.short_deadline_us().unwrap_or(u64::MAX))
}

impl CoreLock {
    /// Returns whether unhandled events may be queued. Call after unlocking the core: either this call sees an event,
    /// or its sender finds the lock free.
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

    use ostler_platform::testing::TEST_TIMEOUT;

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

        /// Installs a core without starting the core thread.
        pub(crate) fn install_core(&self, core: impl CoreTask) {
            *self.shared.core.lock() = Some(Box::new(core));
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
    fn an_event_sent_while_the_core_is_locked_is_left_to_the_lock_holder() {
        let Server { core, sender, .. } = Server::serving();
        let mut guard = sender.shared.core.lock();
        *guard = Some(Box::new(core));
        sender.send(new_session()).unwrap();
        assert!(!sender.run_inline(None).has_rounds && sender.shared.has_new_events());
        drop(guard);
        assert!(sender.run_inline(Some(FrontendId(0))).has_rounds && !sender.shared.has_new_events());
    }

    #[test]
    fn an_inline_run_wakes_the_core_thread_for_deferred_work() {
        let Server { core, sender, .. } = Server::serving();
        sender.install_core(core);
        sender.shared.wakes_at.store(clock::now_us(), Ordering::Relaxed);
        let thread = sender.sleeper();
        sender.enqueue(CoreEvent::Deadlines(sync_channel(1).0)).unwrap();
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
        drop(sender.shared.core.lock().take());
        thread.join().unwrap();
    }
}
