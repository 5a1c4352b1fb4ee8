//! A thread that steps in for an I/O thread that waits for the disk.
//!
//! An I/O thread may write the log itself, because on a quick disk that takes no longer than to wake the log's thread. Meanwhile it
//! leaves its worker here. If the disk takes its time after all, the thread that stands by goes on with the worker's connections,
//! and the other one stands by from then on.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::Worker;

/// Connections wait no longer than about twice this for a disk.
const PATIENCE: Duration = Duration::from_millis(2);
/// Looks without anything left here, after which whoever stands by sleeps until something is.
const CALM_LOOKS: u32 = 50;

#[derive(Default)]
pub struct StandIn {
    place: Mutex<Place>,
    changed: Condvar,
}

#[derive(Default)]
struct Place {
    /// At most one, since one thread at a time writes the log.
    worker: Option<(Instant, Box<Worker>)>,
    /// How often one was left.
    times: u64,
    /// Workers that have not ended.
    running: usize,
    is_asleep: bool,
}

impl StandIn {
    /// For so many workers.
    pub fn new(running: usize) -> StandIn {
        StandIn { place: Mutex::new(Place { running, ..Place::default() }), changed: Condvar::new() }
    }

    pub(super) fn leave(&self, worker: Box<Worker>) {
        let mut place = self.place.lock();
        place.worker = Some((Instant::now(), worker));
        place.times += 1;
        if place.is_asleep {
            self.changed.notify_one();
        }
    }

    /// The worker that was left, unless another thread goes on with it.
    pub(super) fn take_back(&self) -> Option<Box<Worker>> {
        self.place.lock().worker.take().map(|(_, worker)| worker)
    }

    /// Nobody stands by any more: not all workers could begin.
    pub fn dismiss(&self) {
        self.place.lock().running = 0;
        self.changed.notify_all();
    }

    /// A worker has ended.
    pub(super) fn ended(&self) {
        let mut place = self.place.lock();
        place.running = place.running.saturating_sub(1);
        drop(place);
        self.changed.notify_all();
    }

    /// Waits for a worker that was left for too long. `None` when all have ended.
    pub(super) fn wait(&self) -> Option<Box<Worker>> {
        let mut place = self.place.lock();
        let (mut times, mut calm) = (place.times, 0);
        while place.running > 0 {
            if let Some((_, worker)) = place.worker.take_if(|(since, _)| since.elapsed() >= PATIENCE) {
                return Some(worker);
            }
            calm = if place.times == times { calm + 1 } else { 0 };
            times = place.times;
            if place.worker.is_some() || calm < CALM_LOOKS {
                self.changed.wait_for(&mut place, PATIENCE);
            } else {
                place.is_asleep = true;
                self.changed.wait(&mut place);
                (place.is_asleep, calm) = (false, 0);
            }
        }
        None
    }
}

#[cfg(test)]
impl StandIn {
    pub(super) fn wait_until_asleep(&self) {
        let since = Instant::now();
        while !self.place.lock().is_asleep {
            assert!(since.elapsed() < ostler_platform::testing::FAILED, "he never sleeps");
            std::thread::sleep(PATIENCE);
        }
    }
}
