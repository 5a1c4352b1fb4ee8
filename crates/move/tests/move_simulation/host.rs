//! The protocol's operations on a modelled host. Each can fail or crash before or after its effect.

use std::collections::BTreeSet;

use ostler_move::machine::{Host, HostId, Phase, Progress, Record, Restart, Seal, Seals};
use ostler_move::{Error, Result};

use crate::world::{Bug, Log, Node, Server, System, World, last_zxid};

pub struct ModelHost<'w> {
    pub world: &'w mut World,
    pub at: usize,
    pub has_crashed: bool,
}

impl ModelHost<'_> {
    fn node(&mut self) -> &mut Node {
        &mut self.world.nodes[self.at]
    }

    fn has(&self, bug: Bug) -> bool {
        self.world.bug == Some(bug)
    }

    fn operation<T>(&mut self, effect: impl FnOnce(&mut Self) -> T) -> Result<T> {
        self.fault()?;
        let result = effect(self);
        self.fault().map(|()| result)
    }

    fn fault(&mut self) -> Result<()> {
        let world = &mut *self.world;
        let fails = world.fault_rate.is_some_and(|rate| world.one_in(rate));
        self.has_crashed |= world.crash_at == Some(world.crash_points) || fails && world.one_in(2);
        world.crash_points += 1;
        if fails || self.has_crashed { Err(Error("injected fault".to_owned())) } else { Ok(()) }
    }

    /// Like the real copy, this only appends, and so misses a truncation.
    fn read_log(&mut self) -> (i64, i64) {
        let Node { copy, zookeeper, .. } = self.node();
        let (epoch, copy) = copy.get_or_insert((zookeeper.current_epoch, Log::new()));
        append_later(copy, &zookeeper.log);
        (*epoch, last_zxid(copy))
    }

    /// Only a resumed trial relies on the digest. Otherwise it is constant, so that the protocol must be safe without it.
    fn stage(&mut self, log: Log) -> Result<Progress<u64>> {
        let is_compared = self.node().record.resumes.is_some() && !self.has(Bug::ResumeWithoutTail);
        let digest = log.iter().filter(|_| is_compared).fold(0, |sum, (_, number)| sum ^ number);
        self.operation(|host| host.node().staged = log).map(|()| Progress::Done(digest))
    }
}

fn append_later(log: &mut Log, from: &Log) {
    let last = last_zxid(log);
    log.extend(&from[from.partition_point(|&(zxid, _)| zxid <= last)..]);
}

impl Host for ModelHost<'_> {
    fn save(&mut self, record: &Record) -> Result<()> {
        let is_skipped = self.has(Bug::VoteNotStored) && record.phase >= Phase::Prepared && record.is_pending;
        self.operation(|host| {
            if !is_skipped {
                host.node().record = record.clone();
            }
        })
    }

    fn follow(&mut self) -> Result<()> {
        self.read_log();
        Ok(())
    }

    fn is_quorum(&self, hosts: &BTreeSet<HostId>) -> bool {
        2 * hosts.len() > self.world.nodes.len() || self.has(Bug::MinorityGoesOn)
    }

    fn check_ready(&mut self, _: &Record) -> Result<()> {
        self.fault()
    }

    fn stop_zookeeper(&mut self) -> Result<Progress<()>> {
        self.operation(|host| host.node().holds_stop_lock = true)?;
        let is_running = self.node().zookeeper.is_running && !self.has(Bug::SealBeforeExit);
        Ok(if is_running { Progress::Waiting("ZooKeeper runs".to_owned()) } else { Progress::Done(()) })
    }

    fn write_fence(&mut self) -> Result<()> {
        self.operation(|host| {
            let node = host.node();
            node.is_outdated &= !node.ostler.log.is_empty();
            (node.is_fenced, node.has_new_disk) = (true, false);
        })
    }

    fn remove_fence(&mut self) -> Result<()> {
        self.operation(|host| host.node().is_fenced = false)
    }

    fn is_fenced(&self) -> bool {
        self.world.nodes[self.at].is_fenced || self.has(Bug::ExportAtReplay)
    }

    fn seal_zookeeper(&mut self, _: bool) -> Result<Seal> {
        let (epoch, zxid) = self.operation(Self::read_log)?;
        let (epoch, accepted_epoch) =
            if self.has(Bug::NoEpochCheck) { (0, 0) } else { (epoch, self.node().zookeeper.accepted_epoch) };
        Ok(Seal { end: Some((epoch, zxid)), accepted_epoch, ..Seal::default() })
    }

    fn seal_ostler(&mut self) -> Result<Seal> {
        self.operation(|host| host.node().ostler.is_running = false)?;
        Ok(Seal { end: Some(self.node().ostler.position()), ..Seal::default() })
    }

    fn prepare_import(&mut self, source: HostId, _: &Seals) -> Result<Progress<u64>> {
        let Some((_, longest)) = self.world.nodes[source as usize].copy.clone() else {
            return Err(Error("the source is gone".to_owned()));
        };
        let (_, mut log) = self.node().copy.clone().unwrap();
        self.world.reached.extend((log.len() < longest.len()).then_some("tail"));
        if !self.has(Bug::ResumeWithoutTail) || self.node().record.resumes.is_none() {
            append_later(&mut log, &longest);
        }
        self.stage(log)
    }

    fn prepare_export(&mut self, source: HostId, _: &Seals) -> Result<Progress<u64>> {
        let source = if self.has(Bug::ExportOfOwnLog) { self.at } else { source as usize };
        self.stage(self.world.nodes[source].ostler.log.clone())
    }

    fn install_import(&mut self) -> Result<()> {
        self.operation(|host| {
            let mut server = Server::of(host.node().staged.clone());
            // A host may install the import of a trial that has since ended without it.
            let is_late = host.node().is_outdated;
            let current = host.world.nodes.iter().filter(|node| !node.is_outdated);
            let newest = current.map(|node| &node.zookeeper).max_by_key(|server| server.position());
            let is_newest = is_late || newest.unwrap().log == server.log;
            host.world.check(is_newest, "M2: the import is not ZooKeeper's newest log");
            let is_new = last_zxid(&host.node().ostler.log) <= last_zxid(&server.log);
            host.world.check(is_new, "M4: an import replaced newer data");
            if host.has(Bug::EpochNotAdvanced) {
                server.accepted_epoch = 0;
            }
            host.node().ostler = server;
        })
    }

    fn install_export(&mut self, record: &Record) -> Result<()> {
        self.operation(|host| {
            let Node { staged, is_fenced, .. } = host.node().clone();
            let world = &mut *host.world;
            world.check(is_fenced, "M4: an export replaced the files of an unfenced ZooKeeper");
            if world.export.0 != record.round {
                world.check(staged.starts_with(&world.acknowledged), "M5: the export lacks a write");
                world.export = (record.round, staged.clone());
                world.leaders = [None; 2];
                record.given_up.iter().for_each(|&id| world.nodes[id as usize].is_outdated = true);
            }
            world.check(world.export.1 == staged, "M5: the exports differ");
            host.node().zookeeper = Server::of(staged);
        })
    }

    fn discard_zookeeper(&mut self, _: &Record) -> Result<()> {
        self.operation(|host| {
            let is_fenced = host.node().is_fenced;
            host.world.check(is_fenced, "M4: the files of an unfenced ZooKeeper were discarded");
            host.world.reached.insert("returned to ZooKeeper");
            host.node().zookeeper = Server::default();
        })
    }

    fn discard_ostler(&mut self) -> Result<()> {
        self.operation(|host| {
            let Node { is_outdated, record, .. } = host.node().clone();
            host.world
                .reached
                .extend((is_outdated && !record.is_pending).then_some("returned to a new trial"));
            (host.node().ostler, host.node().is_outdated) = (Server::default(), false);
        })
    }

    /// A fault is a start that takes too long, or a guard that is restarted.
    fn watch_restart(&mut self) -> Restart {
        let leader = self.world.leaders[System::ZooKeeper as usize];
        let epoch = leader.map(|at| self.world.nodes[at].zookeeper.current_epoch);
        let Node { zookeeper, is_broken, .. } = self.node().clone();
        if zookeeper.is_running && Some(zookeeper.current_epoch) == epoch {
            Restart::Served
        } else if self.fault().is_err() || is_broken && !zookeeper.is_running {
            Restart::Failed("it exited".to_owned())
        } else {
            Restart::Awaited
        }
    }

    fn release(&mut self) {
        (self.node().holds_stop_lock, self.node().copy) = (false, None);
    }

    fn serve(&mut self, _: bool) -> Result<()> {
        if !self.node().ostler.is_running {
            self.operation(|host| host.node().ostler.is_running = true)?;
            self.release();
        }
        Ok(())
    }
}
