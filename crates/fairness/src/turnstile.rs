//! Hands a lock from a long-running writer to one reading thread.
//!
//! A reader of a `parking_lot` lock yields its processor seven times before it queues, and the writer can hand the lock only to queued
//! readers. On a busy machine each yield costs a time slice. The mutexes of `std` sleep without yielding.

use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

use parking_lot::{RwLock, RwLockReadGuard};

/// See the module documentation. It affects only the order of access; the lock alone protects the data.
#[derive(Debug, Default)]
pub struct Turnstile {
    closed: Mutex<()>,
    /// Held by the reader until it has the lock.
    waiting: Mutex<()>,
}

impl Turnstile {
    /// Takes the read lock.
    #[inline]
    pub fn read<'l, T>(&self, lock: &'l RwLock<T>) -> RwLockReadGuard<'l, T> {
        lock.try_read().unwrap_or_else(|| {
            let _waiting = self.waiting.lock();
            drop(self.closed.lock());
            lock.read()
        })
    }

    /// Makes a reader that finds the lock taken sleep until the result is dropped.
    pub fn close(&self) -> MutexGuard<'_, ()> {
        self.closed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn has_reader(&self) -> bool {
        matches!(self.waiting.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Returns when a waiting reader has the lock. The caller must have released the lock and opened the turnstile.
    pub fn let_pass(&self) {
        drop(self.waiting.lock());
    }
}
