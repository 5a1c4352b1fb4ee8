//! Admission control: reports a simulated server's disk space and memory to its frontends, as a real server does.

use std::sync::atomic::{AtomicBool, Ordering};

use ostler_engine::{Admission, SpaceElsewhere};
use ostler_node::LogSpace;
use ostler_storage::Space;
use ostler_types::time::MonoTime;

use crate::faults::Kind;
use crate::world::World;

impl World {
    /// Whether a server has lacked disk space or memory in this run.
    pub(crate) fn may_refuse_writes(&self) -> bool {
        [Kind::FullDisk, Kind::ShortMemory].iter().any(|kind| self.faults.counts.contains_key(kind))
    }

    /// Whether a stock client may lose its connection for that.
    pub(crate) fn may_close_for_refusals(&self) -> bool {
        self.options.has_stock_clients() && self.may_refuse_writes()
    }
}

#[derive(Debug)]
pub(crate) struct AdmissionGate {
    log: LogSpace,
    has_memory: AtomicBool,
    sends_exact_errors: bool,
}

impl AdmissionGate {
    pub(crate) fn new(sends_exact_errors: bool) -> Self {
        AdmissionGate { log: LogSpace::default(), has_memory: AtomicBool::new(true), sends_exact_errors }
    }

    /// Sets the state of the log's disk. Returns whether ordinary writes had space before.
    pub(crate) fn set_space(&self, space: Space) -> bool {
        self.log.set_local(space)
    }

    /// Returns whether there is disk space for ordinary writes.
    pub(crate) fn has_capacity(&self) -> bool {
        self.log.has_local()
    }

    /// Records whether too few voters have disk space to form a quorum, and whether the other voters form one.
    pub(crate) fn set_quorum_space(&self, is_full: bool, elsewhere: SpaceElsewhere) {
        self.log.set_elsewhere(elsewhere);
        self.log.set_quorum_full(is_full);
    }

    /// Records whether there is memory for the tree to grow.
    pub(crate) fn set_memory(&self, has_memory: bool) {
        self.has_memory.store(has_memory, Ordering::Relaxed);
    }
}

impl Admission for AdmissionGate {
    fn writes_allowed(&self) -> bool {
        self.log.writes_allowed()
    }

    fn awaits_space_reports(&self) -> bool {
        self.log.awaits_space_reports()
    }

    fn sends_exact_errors(&self) -> bool {
        self.sends_exact_errors
    }

    fn deletes_allowed(&self) -> bool {
        self.log.deletes_allowed()
    }

    fn growth_allowed(&self) -> bool {
        self.has_memory.load(Ordering::Relaxed)
    }

    fn connect_allowed(&self, renew: bool, _now: MonoTime) -> bool {
        renew || self.deletes_allowed()
    }
}
