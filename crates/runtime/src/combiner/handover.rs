//! Passes a task between the threads that may run it, so that no event and no deadline is left unattended.
//!
//! The primitives come from the parent module, so that `testing/model/handover` can check this file with loom's.

use std::sync::OnceLock;

use super::sync::{AtomicBool, AtomicU64, Mutex, Ordering, Thread, current, fence, park_until};

/// Maximum consecutive inline iterations while events keep arriving. After that the task's own thread takes over.
pub(super) const MAX_INLINE_ITERATIONS: usize = 4;

/// A task with a thread of its own, which other threads run inline if it is free. Deadlines are in microseconds.
pub(super) struct Handover<T> {
    /// `None` before the task's thread starts and after it stops.
    pub(super) task: Mutex<Option<T>>,
    /// Set if events may have arrived since the last iteration began. Always swapped, so that the thread that clears it
    /// sees those events.
    has_new_events: AtomicBool,
    /// Time at which the task's thread wakes by itself. Written only while `task` is locked.
    pub(super) wakes_at: AtomicU64,
    pub(super) thread: OnceLock<Thread>,
}

impl<T> Handover<T> {
    pub(super) fn new() -> Self {
        Handover {
            task: Mutex::new(None),
            has_new_events: AtomicBool::new(false),
            wakes_at: AtomicU64::new(0),
            thread: OnceLock::new(),
        }
    }

    /// Records that an event was queued. The caller must then call [`run_inline`](Self::run_inline) or
    /// [`wake_if_idle`](Self::wake_if_idle).
    pub(super) fn announce(&self) {
        self.has_new_events.swap(true, Ordering::SeqCst);
    }

    /// Wakes the task's thread unless the task is locked. The lock holder checks for new events after unlocking.
    pub(super) fn wake_if_idle(&self) {
        fence(Ordering::SeqCst);
        if !self.task.is_locked() {
            self.wake();
        }
    }

    /// Runs the task on this thread if its lock is free. `iterate` returns the next deadline.
    pub(super) fn run_inline(&self, mut iterate: impl FnMut(&mut T) -> u64) {
        for _ in 0..MAX_INLINE_ITERATIONS {
            fence(Ordering::SeqCst);
            let Some(mut guard) = self.task.try_lock() else { return };
            let Some(task) = &mut *guard else { return };
            self.has_new_events.swap(false, Ordering::SeqCst);
            let deadline = iterate(task);
            let is_earlier = deadline < self.wakes_at.load(Ordering::Relaxed);
            if is_earlier {
                self.wakes_at.store(deadline, Ordering::Relaxed);
            }
            drop(guard);
            if is_earlier {
                self.wake();
            }
            if !self.has_new_events() {
                return;
            }
        }
        self.wake();
    }

    /// The body of the task's only thread. `iterate` returns the next deadline, or `None` to stop.
    pub(super) fn run(&self, task: T, mut iterate: impl FnMut(&mut T) -> Option<u64>) {
        let _ = self.thread.set(current());
        *self.task.lock() = Some(task);
        loop {
            let mut guard = self.task.lock();
            let Some(task) = &mut *guard else { return };
            self.has_new_events.swap(false, Ordering::SeqCst);
            let Some(deadline) = iterate(task) else {
                let task = guard.take();
                drop(guard);
                // Dropping the core's senders stops the other threads.
                drop(task);
                return;
            };
            self.wakes_at.store(deadline, Ordering::Relaxed);
            drop(guard);
            if !self.has_new_events() {
                park_until(deadline);
            }
        }
    }

    /// Returns whether unhandled events may be queued. Call after unlocking the task: either this call sees an event,
    /// or its sender finds the lock free.
    pub(super) fn has_new_events(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_new_events.load(Ordering::SeqCst)
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}
