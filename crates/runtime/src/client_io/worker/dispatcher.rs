//! Distributes new connections among the workers.

use crate::messages::{AcceptedConnection, WorkerHandle};

/// Assigns each connection to the least loaded worker.
#[derive(Clone)]
pub struct ConnectionDispatcher {
    workers: Vec<WorkerHandle>,
    /// For each worker, whether it has received connections since its last wake-up.
    needs_wake: Vec<bool>,
    next: usize,
}

impl ConnectionDispatcher {
    /// `workers` must not be empty.
    pub fn new(workers: Vec<WorkerHandle>) -> ConnectionDispatcher {
        ConnectionDispatcher { needs_wake: vec![false; workers.len()], workers, next: 0 }
    }

    /// Queues a connection for the worker with the fewest connections, round-robin among equals. The worker picks it up
    /// after [`wake`](Self::wake).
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
