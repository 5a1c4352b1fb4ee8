//! Performs the protocol's operations on this machine.

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroU32;
use std::sync::Arc;

use ostler_datadir::offline::new_data::{io_error, remove, sync};
use ostler_datadir::offline::{Survivor, examine};
use ostler_datadir::{deferred_snapshot, lost_data, recovery};
use ostler_peers::Secret;
use ostler_platform::clock;
use ostler_platform::listen::{self, PortUse};
use ostler_platform::random::random_id;
use ostler_server::Reserved;
use ostler_storage::{FileLock, SUBDIRECTORY};
use ostler_tree::State;
use ostler_types::quorum::Quorum;

use super::initial_state::InitialState;
use super::links::{Links, Question};
use super::restart::RestartWatch;
use super::service::{Service, server_config};
use crate::check;
use crate::context::Context;
use crate::error::{Result, bail};
use crate::layout::Lock;
use crate::machine::{Goal, Host, HostId, Progress, Record, Restart, Seal, Seals};
use crate::zookeeper::copy::Copy;
use crate::zookeeper::export;
use crate::zookeeper::follower::Follower;

pub struct LocalHost {
    context: Arc<Context>,
    links: Arc<Links>,
    service: Option<Service>,
    held: Held,
}

/// The resources of the current round.
#[derive(Default)]
struct Held {
    reserved: Option<Reserved>,
    /// The locks that keep ZooKeeper stopped, in the order in which they are taken.
    locks: Vec<FileLock>,
    copy: Option<Copy>,
    imported: Option<State>,
    /// The data of Ostler's stopped server.
    stopped: Option<Survivor>,
    restart: Option<RestartWatch>,
}

impl LocalHost {
    pub fn new(context: Arc<Context>, links: Arc<Links>) -> LocalHost {
        LocalHost { context, links, service: None, held: Held::default() }
    }

    /// Stops the server before the process exits.
    pub fn stop(self) {
        if let Some(server) =
            self.service.filter(|service| !service.is_starting()).and_then(Service::into_server)
        {
            server.stop();
        }
    }

    fn stop_server(&mut self) {
        if let Some(server) = self.service.take().and_then(Service::into_server) {
            server.stop_with_ensemble();
        }
    }

    /// Detects a ZooKeeper that runs without the guard, or that has not closed its sockets yet.
    fn check_ports_are_free(&self) -> Result<()> {
        let config = &self.context.config;
        let ensemble = config.ensemble.iter().filter(|_| !config.is_standalone());
        let quorum =
            ensemble.flat_map(|ensemble| ensemble.quorum_listen()).map(|address| (PortUse::Servers, address));
        let plain = config.listen.client.clone().map(|address| (PortUse::Clients, address));
        let secure = config.listen.secure.clone().map(|address| (PortUse::Secure, address));
        for (port_use, address) in quorum.chain(plain).chain(secure) {
            listen::bind(port_use, &address, 1, Some(NonZeroU32::MIN))?;
        }
        Ok(())
    }

    /// The longest log has every committed entry only if a majority of the voters' logs is readable.
    fn check_quorum_is_readable(&self, seals: &Seals) -> Result<()> {
        let readable = seals.iter().filter(|(_, seal)| seal.end.is_some()).map(|(&id, _)| id).collect();
        if !self.is_quorum(&readable) {
            bail!("Ostler's data is not readable on a majority of the voting servers; see their logs");
        }
        Ok(())
    }
}

impl Host for LocalHost {
    fn save(&mut self, record: &Record) -> Result<()> {
        self.context.layout.save_record(record)
    }

    fn follow(&mut self) -> Result<()> {
        if let Ok(follower) = self.context.follower() {
            return follower.status().map(drop);
        }
        check::memory_for_copy(&self.context)?;
        self.context.status.lock().follower = Some(Follower::start(self.context.layout.clone())?);
        Ok(())
    }

    fn is_quorum(&self, hosts: &BTreeSet<HostId>) -> bool {
        let mut voters = self.context.servers();
        voters.retain(|_, spec| spec.votes());
        let present = voters.keys().filter(|id| hosts.contains(id)).count();
        // A standalone server may have no line.
        if voters.is_empty() { !hosts.is_empty() } else { Quorum::of(voters.len()).is_met_by(present) }
    }

    fn check_ready(&mut self, record: &Record) -> Result<()> {
        check::preconditions(&self.context, record.goal)?;
        match record.goal {
            Goal::Cut if record.resumes.is_some() => Ok(()),
            Goal::Cut => check::guard_is_running(&self.context.layout).and_then(|()| self.links.catch_up()),
            _ if self.service.as_ref().is_some_and(Service::is_starting) => {
                bail!("Ostler is still starting; repeat the command")
            }
            Goal::Back => export::discard(&self.context.layout),
            Goal::Finish => Ok(()),
        }
    }

    fn stop_zookeeper(&mut self) -> Result<Progress<()>> {
        for lock in [Lock::Stop, Lock::ZooKeeper].into_iter().skip(self.held.locks.len()) {
            let Some(file) = self.context.layout.try_lock(lock)? else {
                return Ok(Progress::Waiting(
                    "ZooKeeper has not exited; check that its guard is running".to_owned(),
                ));
            };
            self.held.locks.push(file);
        }
        if let Err(error) = self.check_ports_are_free() {
            return Ok(Progress::Waiting(format!("ZooKeeper may be running without the guard: {error}")));
        }
        tracing::info!("ZooKeeper has exited");
        Ok(Progress::Done(()))
    }

    fn write_fence(&mut self) -> Result<()> {
        self.context.layout.write_fence()
    }

    fn remove_fence(&mut self) -> Result<()> {
        self.context.layout.remove_fence()
    }

    fn is_fenced(&self) -> bool {
        self.context.layout.is_fenced()
    }

    fn seal_zookeeper(&mut self, has_followed: bool) -> Result<Seal> {
        self.held.reserved = Some(Reserved::new(server_config(&self.context, true))?);
        let copy = if has_followed {
            self.context.follower()?.take()?
        } else {
            let mut copy = Copy::load(&self.context.layout, &mut |_| {})?;
            // An export has no epoch files.
            copy.epoch = copy.zxid().0 >> 32;
            copy
        };
        let copy = self.held.copy.insert(copy);
        copy.read_to_end()?;
        copy.sync_log()?;
        self.context.status.lock().tail = std::mem::take(&mut copy.recent);
        Ok(Seal {
            end: Some((copy.epoch, copy.zxid().0)),
            accepted_epoch: copy.accepted_epoch()?,
            node_id: random_id(),
            random: ostler_storage::Identity::new_seed(random_id()),
            time_ms: clock::wall_ms(),
            lines: self.context.servers().into_iter().map(|(id, spec)| (id, spec.to_string())).collect(),
        })
    }

    fn seal_ostler(&mut self) -> Result<Seal> {
        self.stop_server();
        let data = &self.context.config.data;
        // Data that is marked as lost may have diverged.
        if lost_data::find(&data.data_dir)?.is_none() {
            let read = examine(&data.data_dir, &data.data_log_dir);
            self.held.stopped =
                read.inspect_err(|error| tracing::error!("cannot read the data: {error}")).ok();
        }
        let end = self.held.stopped.as_ref().map(|stopped| {
            let state = stopped.state().read();
            (state.applied_term().0.cast_signed(), state.applied_index().0.cast_signed())
        });
        Ok(Seal { end, ..Seal::default() })
    }

    fn prepare_import(&mut self, source: HostId, seals: &Seals) -> Result<Progress<u64>> {
        let copy = self.held.copy.take().expect("a round is sealed before it is prepared");
        let tail = if seals[&source].end == seals[&self.context.id()].end {
            Vec::new()
        } else {
            self.links.ask(source, &Question::Tail { after: copy.import.last_zxid().0 })?
        };
        let state = InitialState::prepare(&self.context.layout, copy, source, seals, tail)?;
        Ok(Progress::Done(self.held.imported.insert(state).agreement_digest()))
    }

    fn prepare_export(&mut self, source: HostId, seals: &Seals) -> Result<Progress<u64>> {
        self.check_quorum_is_readable(seals)?;
        let layout = &self.context.layout;
        if source == self.context.id() {
            let stopped = self.held.stopped.as_ref().expect("the longest log is a readable one");
            let state = stopped.state().read();
            check::zookeeper_can_load(layout, &state)?;
            export::write(layout, &state)?;
        } else if !export::receive(layout, |offset| self.links.ask(source, &Question::Export { offset }))? {
            return Ok(Progress::Waiting(format!("server {source} has not completed the export")));
        }
        export::digest(layout).map(Progress::Done)
    }

    fn install_import(&mut self) -> Result<()> {
        let (layout, data) = (&self.context.layout, &self.context.config.data);
        let identity = InitialState::load(layout)?.identity(self.context.id())?;
        // There was no data before the cut, so any files are left from an interrupted call.
        let (snapshots, log) = recovery::directories(data);
        remove(&snapshots).and_then(|()| remove(&log))?;
        deferred_snapshot::create(data, identity)?;
        // With the agents' secret, the quorum port is protected from the start.
        if let Some(secret) = Secret::load(&layout.directory())? {
            secret.store(&snapshots).map_err(io_error("store the secret in", &snapshots))?;
        }
        Ok(())
    }

    fn install_export(&mut self, record: &Record) -> Result<()> {
        export::install(&self.context.layout, record.round)
    }

    fn discard_zookeeper(&mut self, record: &Record) -> Result<()> {
        export::set_files_aside(&self.context.layout, record.round)
    }

    fn discard_ostler(&mut self) -> Result<()> {
        if self.service.as_ref().is_some_and(Service::is_starting) {
            bail!(
                "the other servers have gone on without this one, which is still starting; if this persists, restart it"
            );
        }
        self.stop_server();
        let data = &self.context.config.data;
        for dir in [&data.data_dir, &data.data_log_dir] {
            let (own, kept) =
                (dir.join(SUBDIRECTORY), dir.join(format!("ostler.trial-{}", lost_data::stamp())));
            if own.exists() {
                fs::rename(&own, &kept).map_err(io_error("rename to", &kept))?;
            }
            sync(dir)?;
        }
        Ok(lost_data::clear(&data.data_dir)?)
    }

    fn watch_restart(&mut self) -> Restart {
        self.held.restart.get_or_insert_with(|| RestartWatch::new(&self.context)).poll(&self.context)
    }

    fn release(&mut self) {
        self.held = Held::default();
        let mut status = self.context.status.lock();
        (status.follower, status.tail) = Default::default();
        if let Err(error) = export::discard(&self.context.layout) {
            tracing::warn!("{error}");
        }
    }

    fn serve(&mut self, is_trial: bool) -> Result<()> {
        if let Some(service) = self.service.as_ref().filter(|service| !service.is_retry_due()) {
            return service.update(is_trial);
        }
        let cut = self.held.reserved.take().zip(self.held.imported.take());
        self.service = Some(Service::start(self.context.clone(), cut, is_trial)?);
        self.release();
        Ok(())
    }
}
