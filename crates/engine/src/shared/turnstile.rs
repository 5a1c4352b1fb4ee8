//! Lets the core and one frontend take turns at the state's lock, and sleep while they wait.
//!
//! A thread that finds a `parking_lot` lock taken yields its processor seven times before it queues. On a busy machine each yield costs
//! a time slice, and a writer that yields keeps all readers out meanwhile. The mutexes of `std` sleep without yielding, so both threads
//! wait here and then find the lock free.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use parking_lot::{RwLock, RwLockReadGuard};

/// A mutex that a thread cannot take again ahead of one that waits. It affects only the order of access; the lock alone protects the
/// data.
#[derive(Debug, Default)]
pub(crate) struct Turnstile {
    inside: Mutex<()>,
    /// Held by the thread that waits for `inside`.
    next: Mutex<()>,
    has_waiter: AtomicBool,
}

impl Turnstile {
    /// Waits for the caller's turn, which lasts until the result is dropped.
    #[inline]
    pub(crate) fn enter(&self) -> MutexGuard<'_, ()> {
        if !self.has_waiter()
            && let Ok(turn) = self.inside.try_lock()
        {
            return turn;
        }
        self.wait()
    }

    #[inline]
    pub(crate) fn has_waiter(&self) -> bool {
        self.has_waiter.load(Ordering::Acquire)
    }

    #[cold]
    fn wait(&self) -> MutexGuard<'_, ()> {
        let _next = self.next.lock();
        self.has_waiter.store(true, Ordering::Release);
        let turn = self.inside.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_waiter.store(false, Ordering::Release);
        turn
    }
}

/// A reader's handle of a lock. It offers no way to wait for the lock other than through the turnstile.
#[derive(Debug)]
pub(crate) struct Reader<T> {
    lock: Arc<RwLock<T>>,
    turnstile: Arc<Turnstile>,
}

impl<T> Reader<T> {
    pub(crate) fn new(lock: Arc<RwLock<T>>, turnstile: Arc<Turnstile>) -> Self {
        Reader { lock, turnstile }
    }

    /// Deadlocks if the caller already holds the lock.
    #[inline]
    pub(crate) fn read(&self) -> ReadGuard<'_, T> {
        let turn = self.turnstile.enter();
        ReadGuard { value: self.lock.read(), _turn: turn }
    }

    /// Never waits. It fails while a writer holds the lock or waits for it.
    pub(crate) fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        self.lock.try_read()
    }

    #[cfg(test)]
    pub(crate) fn write(&self) -> parking_lot::RwLockWriteGuard<'_, T> {
        self.lock.write()
    }
}

/// A read lock and its turn, which are released in this order.
pub(crate) struct ReadGuard<'r, T> {
    value: RwLockReadGuard<'r, T>,
    _turn: MutexGuard<'r, ()>,
}

impl<T> Deref for ReadGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_writer_goes_before_the_next_read() {
        let (lock, turnstile) = (Arc::new(RwLock::new(0)), Arc::<Turnstile>::default());
        let reader = Reader::new(lock.clone(), turnstile.clone());
        std::thread::scope(|scope| {
            for writes in 0..40 {
                let value = reader.read();
                assert_eq!(*value, writes);
                scope.spawn(|| {
                    let _turn = turnstile.enter();
                    *lock.try_write().expect("the reader has left") += 1;
                });
                while !turnstile.has_waiter() {
                    std::thread::yield_now();
                }
            }
        });
    }
}
