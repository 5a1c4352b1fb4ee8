//! Deals new connections to the workers.

use crate::messages::{AcceptedConnection, WorkerHandle};

/// Deals connections out to the workers.
#[derive(Clone)]
pub struct ConnectionDispatcher {
    workers: Vec<WorkerHandle>,
    /// Which have been given connections that they do not know of yet.
    needs_wake: Vec<bool>,
    next: usize,
}

impl ConnectionDispatcher {
    /// To these workers, of which there is at least one.
    pub fn new(workers: Vec<WorkerHandle>) -> ConnectionDispatcher {
        ConnectionDispatcher { needs_wake: vec![false; workers.len()], workers, next: 0 }
    }

    /// Gives a connection to the worker that has fewest, among equals in turn. It learns of it when it is
    /// [woken](Self::wake).
    pub fn give(&mut self, arrival: AcceptedConnection) {
        let count = self.workers.len();
        let chosen = (0..count)
            .map(|i| (self.next + i) % count)
            .min_by_key(|&i| self.workers[i].connections())
            .expect("there is a worker");
        self.next = (chosen + 1) % count;
        self.needs_wake[chosen] = true;
        self.workers[chosen].give(arrival);
    }

    /// Wakes the workers that have new connections.
    pub fn wake(&mut self) {
        for (worker, needs_wake_up) in self.workers.iter().zip(&mut self.needs_wake) {
            if std::mem::take(needs_wake_up) {
                worker.wake();
            }
        }
    }
}
