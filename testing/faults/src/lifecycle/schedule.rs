//! The faults that are active or due. Their clock can be stopped, so that an answer is tried in the state that it was given in.

use std::time::{Duration, Instant};

use crate::plans::condition::{Condition, Fault};
use crate::plans::injector::State;

pub struct Schedule {
    faults: Vec<Scheduled>,
    /// The time of the faults' clock at `ticked`.
    clock: Duration,
    ticked: Instant,
    pub is_frozen: bool,
    /// When a fault last began or ended.
    pub changed: Option<Instant>,
}

struct Scheduled {
    hosts: Vec<u8>,
    /// `None` is a partition between these hosts and the others.
    fault: Option<Fault>,
    from: Duration,
    until: Duration,
}

impl Schedule {
    pub fn new() -> Schedule {
        Schedule {
            faults: Vec::new(),
            clock: Duration::ZERO,
            ticked: Instant::now(),
            is_frozen: false,
            changed: None,
        }
    }

    pub fn add(&mut self, hosts: Vec<u8>, condition: &Condition) {
        let from = self.clock + condition.at;
        let until = from + condition.lasts.unwrap_or_default();
        self.faults.push(Scheduled { hosts, fault: Some(condition.fault), from, until });
    }

    pub fn add_partition(&mut self, hosts: Vec<u8>, lasts: Duration) {
        self.faults.push(Scheduled { hosts, fault: None, from: self.clock, until: self.clock + lasts });
    }

    /// Returns one side of each active partition.
    pub fn partitions(&self) -> Vec<Vec<u8>> {
        self.active().filter(|it| it.fault.is_none()).map(|it| it.hosts.clone()).collect()
    }

    pub fn advance(&mut self) {
        let elapsed = std::mem::replace(&mut self.ticked, Instant::now()).elapsed();
        if !self.is_frozen {
            // Stop at the next start, so that a busy machine skips no fault.
            let next = self.faults.iter().map(|fault| fault.from).filter(|&from| from > self.clock).min();
            self.clock = (self.clock + elapsed).min(next.unwrap_or(Duration::MAX));
            self.faults.retain(|fault| fault.until > self.clock);
        }
    }

    /// Returns the schedule without the time since it last advanced.
    pub fn resumed(self) -> Schedule {
        Schedule { ticked: Instant::now(), ..self }
    }

    pub fn clear(&mut self) {
        self.faults.clear();
    }

    pub fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    pub fn is_active(&self) -> bool {
        self.active().next().is_some()
    }

    /// Returns the combined effect of the active faults on a host.
    pub fn state(&self, host: u8) -> State {
        let mut state = State::default();
        for fault in self.active().filter(|it| it.hosts.contains(&host)).filter_map(|it| it.fault) {
            state.add(fault, 1.0, self.clock);
        }
        state
    }

    fn active(&self) -> impl Iterator<Item = &Scheduled> {
        self.faults.iter().filter(|fault| fault.from <= self.clock)
    }
}
