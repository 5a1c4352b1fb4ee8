//! Checks [`Handover`] with loom, which runs every interleaving with up to two preemptions. A lost wake-up shows as a deadlock.

#![cfg(test)]

use loom::sync::Arc;
use loom::thread;

use self::handover::Handover;
use self::sync::{AtomicU64, NEVER, Ordering};

#[path = "../../../../crates/runtime/src/combiner/handover.rs"]
mod handover;

mod sync {
    use std::ops::{Deref, DerefMut};

    pub(super) use loom::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
    pub(super) use loom::thread::{Thread, current};

    pub(super) const NEVER: u64 = u64::MAX;

    /// Any other deadline has passed.
    pub(super) fn park_until(deadline: u64) {
        if deadline == NEVER {
            loom::thread::park();
        }
    }

    /// A lock with the memory orderings of `parking_lot`. Loom's own lock has no `is_locked`, and its state is never stale.
    pub(super) struct Mutex<T> {
        is_locked: AtomicBool,
        value: std::sync::Mutex<T>,
    }

    pub(super) struct Guard<'m, T> {
        is_locked: &'m AtomicBool,
        value: Option<std::sync::MutexGuard<'m, T>>,
    }

    impl<T> Mutex<T> {
        pub(super) fn new(value: T) -> Self {
            Mutex { is_locked: AtomicBool::new(false), value: std::sync::Mutex::new(value) }
        }

        pub(super) fn is_locked(&self) -> bool {
            self.is_locked.load(Ordering::Relaxed)
        }

        pub(super) fn try_lock(&self) -> Option<Guard<'_, T>> {
            let is_taken = !self.is_locked()
                && self.is_locked.compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed).is_ok();
            is_taken
                .then(|| Guard { is_locked: &self.is_locked, value: Some(self.value.try_lock().unwrap()) })
        }

        pub(super) fn lock(&self) -> Guard<'_, T> {
            loop {
                match self.try_lock() {
                    Some(guard) => return guard,
                    None => loom::thread::yield_now(),
                }
            }
        }
    }

    impl<T> Deref for Guard<'_, T> {
        type Target = T;

        fn deref(&self) -> &T {
            self.value.as_ref().unwrap()
        }
    }

    impl<T> DerefMut for Guard<'_, T> {
        fn deref_mut(&mut self) -> &mut T {
            self.value.as_mut().unwrap()
        }
    }

    impl<T> Drop for Guard<'_, T> {
        fn drop(&mut self) {
            self.value = None;
            self.is_locked.swap(false, Ordering::Release);
        }
    }
}

#[derive(Clone, Copy)]
enum Sender {
    Wakes,
    RunsInline,
}

/// Each sender queues one event. The task's thread stops when all are handled, and has no other deadline.
fn check(senders: &'static [Sender]) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(2);
    model.check(move || {
        let (handover, queued) = (Arc::new(Handover::<()>::new()), Arc::new(AtomicU64::new(0)));
        let is_complete = move |queued: &AtomicU64| queued.load(Ordering::Acquire) == senders.len() as u64;
        for &sender in senders {
            let (handover, queued) = (handover.clone(), queued.clone());
            thread::spawn(move || {
                queued.fetch_add(1, Ordering::Release);
                handover.announce();
                match sender {
                    Sender::Wakes => handover.wake_if_idle(),
                    // The last event leaves work for the task's own thread.
                    Sender::RunsInline => {
                        handover.run_inline(|()| if is_complete(&queued) { 0 } else { NEVER })
                    }
                }
            });
        }
        handover.run((), |()| (!is_complete(&queued)).then_some(NEVER));
    });
}

#[test]
fn an_event_wakes_the_thread_or_is_seen_by_it() {
    check(&[Sender::Wakes]);
}

#[test]
fn an_earlier_deadline_from_an_inline_run_wakes_the_thread() {
    check(&[Sender::RunsInline]);
}

#[test]
fn an_event_that_arrives_during_an_inline_run_is_handled() {
    check(&[Sender::RunsInline, Sender::Wakes]);
    check(&[Sender::RunsInline, Sender::RunsInline]);
}
