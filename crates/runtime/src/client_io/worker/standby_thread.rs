//! A thread that steps in for an I/O thread that waits for the disk.
//!
//! An I/O thread may write the log itself, because on a quick disk that takes no longer than to wake the log's thread. Meanwhile it
//! leaves its worker here. If the disk takes its time after all, the thread that stands by goes on with the worker's connections,
//! and the other one stands by from then on.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::Worker;

/// Connections wait no longer than about twice this for a disk.
const TAKEOVER_DELAY: Duration = Duration::from_millis(2);
/// Looks without anything left here, after which whoever stands by sleeps until something is.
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
    /// How often one was left.
    deposits: u64,
    /// Workers that have not ended.
    running: usize,
    is_asleep: bool,
}

impl StandbySlot {
    /// For so many workers.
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

    /// The worker that was left, unless another thread goes on with it.
    pub(super) fn take_back(&self) -> Option<Box<Worker>> {
        self.slot.lock().worker.take().map(|(_, worker)| worker)
    }

    /// Nobody stands by any more: not all workers could begin.
    pub fn dismiss(&self) {
        self.slot.lock().running = 0;
        self.changed.notify_all();
    }

    /// A worker has ended.
    pub(super) fn ended(&self) {
        let mut slot = self.slot.lock();
        slot.running = slot.running.saturating_sub(1);
        drop(slot);
        self.changed.notify_all();
    }

    /// Waits for a worker that was left for too long. `None` when all have ended.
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
            assert!(since.elapsed() < ostler_platform::testing::FAILED, "he never sleeps");
            std::thread::sleep(TAKEOVER_DELAY);
        }
    }
}
