//! Hands a lock from a long-running writer to one reading thread.
//!
//! A reader of a `parking_lot` lock yields its processor seven times before it queues, and the writer can hand the lock only to queued
//! readers. On a busy machine each yield costs a time slice. The mutexes of `std` sleep without yielding.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use parking_lot::{RwLock, RwLockReadGuard};

/// See the module documentation. It affects only the order of access; the lock alone protects the data.
#[derive(Debug, Default)]
pub(crate) struct Turnstile {
    closed: Mutex<()>,
    /// Held by the reader until it has the lock.
    waiting: Mutex<()>,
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

    #[inline]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.lock.try_read().unwrap_or_else(|| {
            let _waiting = self.turnstile.waiting.lock();
            drop(self.turnstile.closed.lock());
            self.lock.read()
        })
    }

    /// Never waits, and succeeds if the caller already holds the lock.
    pub(crate) fn try_read_recursive(&self) -> Option<RwLockReadGuard<'_, T>> {
        self.lock.try_read_recursive()
    }
}

impl Turnstile {
    /// Makes a reader that finds the lock taken sleep until the result is dropped.
    pub(crate) fn close(&self) -> MutexGuard<'_, ()> {
        self.closed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_reader(&self) -> bool {
        matches!(self.waiting.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Returns when a waiting reader has the lock. The caller must have released the lock and opened the turnstile.
    pub(crate) fn let_pass(&self) {
        drop(self.waiting.lock());
    }
}
