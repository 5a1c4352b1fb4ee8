//! A standby thread that takes over a worker whose I/O thread is blocked on the disk.
//!
//! An I/O thread may write the log inline, because on a fast disk that is no slower than waking the log thread.
//! Meanwhile it parks its worker here. If the write is slow after all, the standby thread takes over the worker, and
//! the blocked thread becomes the standby.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::Worker;

/// A slow disk stalls a worker's connections for at most about twice this time.
const TAKEOVER_DELAY: Duration = Duration::from_millis(2);
/// After this many polls without a parked worker, the standby thread sleeps until one is parked.
const IDLE_POLLS: u32 = 50;

#[derive(Default)]
pub struct StandbySlot {
    slot: Mutex<Slot>,
    changed: Condvar,
}

#[derive(Default)]
struct Slot {
    /// At most one, since one thread at a time writes the log.
    worker: Option<(Instant, Box<Worker>)>,
    /// Number of times that a worker was parked.
    deposits: u64,
    /// Number of workers that have not exited.
    running: usize,
    is_asleep: bool,
}

impl StandbySlot {
    /// Creates the slot for `running` workers.
    pub fn new(running: usize) -> StandbySlot {
        StandbySlot { slot: Mutex::new(Slot { running, ..Slot::default() }), changed: Condvar::new() }
    }

    pub(super) fn leave(&self, worker: Box<Worker>) {
        let mut slot = self.slot.lock();
        slot.worker = Some((Instant::now(), worker));
        slot.deposits += 1;
        if slot.is_asleep {
            self.changed.notify_one();
        }
    }

    /// Returns the parked worker, unless the standby thread has taken it over.
    pub(super) fn take_back(&self) -> Option<Box<Worker>> {
        self.slot.lock().worker.take().map(|(_, worker)| worker)
    }

    /// Releases the standby thread, because not all workers could be started.
    pub fn dismiss(&self) {
        self.slot.lock().running = 0;
        self.changed.notify_all();
    }

    /// Records that a worker has exited.
    pub(super) fn ended(&self) {
        let mut slot = self.slot.lock();
        slot.running = slot.running.saturating_sub(1);
        drop(slot);
        self.changed.notify_all();
    }

    /// Waits for a worker that has been parked for too long. Returns `None` when all workers have exited.
    pub(super) fn wait(&self) -> Option<Box<Worker>> {
        let mut slot = self.slot.lock();
        let (mut deposits, mut idle) = (slot.deposits, 0);
        while slot.running > 0 {
            if let Some((_, worker)) = slot.worker.take_if(|(since, _)| since.elapsed() >= TAKEOVER_DELAY) {
                return Some(worker);
            }
            idle = if slot.deposits == deposits { idle + 1 } else { 0 };
            deposits = slot.deposits;
            if slot.worker.is_some() || idle < IDLE_POLLS {
                self.changed.wait_for(&mut slot, TAKEOVER_DELAY);
            } else {
                slot.is_asleep = true;
                self.changed.wait(&mut slot);
                (slot.is_asleep, idle) = (false, 0);
            }
        }
        None
    }
}

#[cfg(test)]
impl StandbySlot {
    pub(super) fn wait_until_asleep(&self) {
        let since = Instant::now();
        while !self.slot.lock().is_asleep {
            assert!(
                since.elapsed() < ostler_platform::testing::TEST_TIMEOUT,
                "the standby thread never sleeps"
            );
            std::thread::sleep(TAKEOVER_DELAY);
        }
    }
}
