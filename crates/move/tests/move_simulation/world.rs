//! Models of ZooKeeper and of Ostler's server, and the checks of their clients.

use std::collections::BTreeSet;

use ostler_move::machine::Record;

/// A zxid and a unique number.
pub type Write = (i64, u64);
pub type Log = Vec<Write>;

/// A defect in the protocol's inputs or effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    SealBeforeExit,
    MajorityOfSeals,
    FenceRemovedByTimer,
    NoEpochCheck,
    VoteNotStored,
    ExportAtReplay,
    ExportOfOwnLog,
    EpochNotAdvanced,
    MinorityGoesOn,
    ResumeWithoutTail,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum System {
    ZooKeeper,
    Ostler,
}

/// A server of either system. Both elect the newest log of a majority, and truncate the others to it.
#[derive(Clone, Default)]
pub struct Server {
    pub is_running: bool,
    pub log: Log,
    pub accepted_epoch: i64,
    pub current_epoch: i64,
}

#[derive(Clone, Default)]
pub struct Node {
    pub zookeeper: Server,
    pub ostler: Server,
    pub record: Record,
    pub is_fenced: bool,
    /// The prepared import or export.
    pub staged: Log,
    /// Set until the host is fenced again. Its empty ZooKeeper has no majority.
    pub has_new_disk: bool,
    /// Its ZooKeeper exits when it is started.
    pub is_broken: bool,
    /// A rollback has given this host up. Its Ostler server may still run, but belongs to no cluster that has a majority.
    pub is_outdated: bool,
    /// The following fields are lost in a crash.
    pub holds_stop_lock: bool,
    pub copy: Option<(i64, Log)>,
}

#[derive(Default)]
pub struct World {
    pub random: fastrand::Rng,
    pub bug: Option<Bug>,
    pub nodes: Vec<Node>,
    /// The leader of each system.
    pub leaders: [Option<usize>; 2],
    pub acknowledged: Log,
    pub violation: Option<String>,
    pub reached: BTreeSet<&'static str>,
    /// One in this many operations fails or crashes.
    pub fault_rate: Option<u32>,
    pub crash_at: Option<usize>,
    pub crash_points: usize,
    /// The first export that was installed in the latest rollback.
    pub export: (u64, Log),
}

pub fn last_zxid(log: &Log) -> i64 {
    log.last().map_or(0, |&(zxid, _)| zxid)
}

impl Server {
    pub fn of(log: Log) -> Server {
        let epoch = last_zxid(&log) >> 32;
        Server { is_running: false, log, accepted_epoch: epoch, current_epoch: epoch }
    }

    pub fn position(&self) -> (i64, i64) {
        (self.current_epoch, last_zxid(&self.log))
    }
}

impl World {
    pub fn check(&mut self, holds: bool, violation: &str) {
        if !holds {
            self.violation.get_or_insert_with(|| violation.to_owned());
        }
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(..count) == 0
    }

    pub fn is_zookeeper_serving(&self) -> bool {
        let epoch = self.leaders[System::ZooKeeper as usize].map(|at| self.nodes[at].zookeeper.current_epoch);
        self.nodes.iter().all(|node| node.zookeeper.is_running && Some(node.zookeeper.current_epoch) == epoch)
    }

    /// Lets the guards and both systems act.
    pub fn tick(&mut self) {
        for node in &mut self.nodes {
            if self.random.u8(..3) == 0 {
                node.zookeeper.is_running = !node.holds_stop_lock
                    && (node.zookeeper.is_running || !node.is_fenced && !node.is_broken);
            }
        }
        for system in [System::ZooKeeper, System::Ostler] {
            match self.leaders[system as usize].filter(|leader| self.running(system).contains(leader)) {
                Some(leader) => self.lead(system, leader),
                None => self.elect(system),
            }
        }
        let can_run = |node: &Node| !node.has_new_disk && (node.zookeeper.is_running || !node.is_fenced);
        let is_shared = self.nodes.iter().any(can_run) && !self.running(System::Ostler).is_empty();
        self.check(!is_shared, "M1: Ostler runs while a ZooKeeper runs or can start");
    }

    pub fn elect(&mut self, system: System) {
        self.leaders[system as usize] = None;
        let mut voters = self.running(system);
        // A server without data does not vote.
        voters.retain(|&at| !self.server(system, at).log.is_empty());
        self.random.shuffle(&mut voters);
        let Some(voters) = voters.get(..self.nodes.len() / 2 + 1) else { return };
        let leader = voters.iter().copied().max_by_key(|&at| self.server(system, at).position()).unwrap();
        let epoch = voters.iter().map(|&at| self.server(system, at).accepted_epoch).max().unwrap() + 1;
        voters.iter().for_each(|&at| self.server(system, at).accepted_epoch = epoch);
        // The election may fail after this step.
        if !self.one_in(4) {
            self.server(system, leader).current_epoch = epoch;
            self.leaders[system as usize] = Some(leader);
        }
    }

    fn lead(&mut self, system: System, leader: usize) {
        let (number, is_writing) = (self.random.u64(..), self.one_in(3));
        let server = self.server(system, leader);
        let (epoch, last) = server.position();
        let zxid = if last >> 32 == epoch { last + 1 } else { epoch << 32 | 1 };
        server.log.extend(is_writing.then_some((zxid, number)));
        let log = server.log.clone();
        let mut copies = 0;
        for at in self.running(system) {
            if self.server(system, at).accepted_epoch > epoch {
                return self.elect(system);
            }
            if at == leader || self.one_in(3) {
                let synced = Server {
                    is_running: true,
                    log: log.clone(),
                    accepted_epoch: epoch,
                    current_epoch: epoch,
                };
                let before = std::mem::replace(self.server(system, at), synced).log;
                self.reached.extend((before.len() > log.len()).then_some("truncation"));
                copies += 1;
            }
        }
        if copies > self.nodes.len() / 2 && is_writing {
            self.check(zxid > last_zxid(&self.acknowledged), "M6: a zxid went back");
            self.check(log.starts_with(&self.acknowledged), "M2: an acknowledged write was lost");
            self.acknowledged = log;
        }
    }

    fn running(&self, system: System) -> Vec<usize> {
        let is_running = |node: &Node| match system {
            System::ZooKeeper => node.zookeeper.is_running,
            System::Ostler => node.ostler.is_running && !node.is_outdated,
        };
        (0..self.nodes.len()).filter(|&at| is_running(&self.nodes[at])).collect()
    }

    fn server(&mut self, system: System, at: usize) -> &mut Server {
        match system {
            System::ZooKeeper => &mut self.nodes[at].zookeeper,
            System::Ostler => &mut self.nodes[at].ostler,
        }
    }
}
