//! Steps that replace the data of one server. A majority of the voters always keeps its data.

use std::net::SocketAddr;
use std::time::Duration;

use ostler_types::{CreateMode, open_acl};

use super::check::Check;
use super::clients::ROOT;
use super::host::replace_directory;
use super::membership::standalone_file;
use super::operator::Operator;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use super::step::Release;
use crate::server::four_letter;
use crate::workload::round::block_on;
use crate::{Result, trees};

/// Words of the remedy for voters that run with other disks than those that have their votes.
const LAST_DISKS: &str = "give them back the disks";

impl Operator {
    /// Runs a host standalone until it serves, as after the installation of a package.
    pub fn run_standalone(&mut self, id: u8, is_written: bool) -> Result<bool> {
        let host = self.site.host_mut(id);
        if host.release == Release::Zookeeper || host.standalone_write.is_some() {
            return Ok(false);
        }
        let address = host.standalone_address();
        (host.lines, host.is_damaged) = (None, true);
        host.server.configure(&standalone_file(address))?;
        self.site.start(&[id])?;
        let serves = |_: &Site| {
            four_letter(address, "srvr", Duration::from_secs(1)).is_ok_and(|it| it.contains("Mode: "))
        };
        if !self.site.wait(TIMEOUT, QUERY_INTERVAL, serves)? {
            return Err(Check::Procedure.broken(format!("server {id} does not serve standalone")));
        }
        if is_written {
            self.site.await_end_of_faults()?;
            self.site.wait(TIMEOUT, QUERY_INTERVAL, serves)?;
            let path = format!("{ROOT}/standalone-{id}-step-{}", self.outcome.steps);
            block_on(create(address, &path))?;
            self.site.ledger.lock().standalone_writes.insert(path.clone());
            self.site.host_mut(id).standalone_write = Some(path);
        }
        self.site.stop(&[id]).map(|()| true)
    }

    pub fn wipe(&mut self, id: u8) -> Result<bool> {
        if !self.prepare_damage(id)? {
            return Ok(false);
        }
        self.site.stop(&[id])?;
        self.site.empty(id)?;
        self.site.restart(id, |_| Ok(())).map(|()| true)
    }

    pub fn reinstall(&mut self, id: u8, is_written: bool) -> Result<bool> {
        if !self.prepare_damage(id)? {
            return Ok(false);
        }
        self.site.stop(&[id])?;
        self.site.empty(id)?;
        self.site.install(id, Release::Current);
        self.run_standalone(id, is_written)?;
        self.deploy(id, &self.members.clone()).map(|()| true)
    }

    /// Gives a server the data of another member.
    pub fn copy(&mut self, from: u8, to: u8) -> Result<bool> {
        if from == to || !self.members.contains(from) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        if self.site.host(from).is_damaged {
            self.settle()?;
        }
        if !self.prepare_damage(to)? {
            return Ok(false);
        }
        let copy = self.site.dir.join("copy");
        self.site.restart(from, |site| site.host(from).server.back_up(&copy))?;
        self.site.restart(to, |site| site.host(to).server.restore(&copy)).map(|()| true)
    }

    pub fn save_directory(&mut self, id: u8) -> Result<bool> {
        if !self.members.contains(id) {
            return Ok(false);
        }
        if self.is_changing || self.site.host(id).is_damaged {
            self.settle()?;
        }
        self.saved_directories.insert(id);
        self.site
            .restart(id, |site| site.host(id).server.back_up(&site.host(id).saved_directory()))
            .map(|()| true)
    }

    /// Starts a server from an old copy of its data. That is safe only while a leader that knows of its later writes stays
    /// in office (`docs/reference/server.md`, "The data directory"), so no fault overlaps this step.
    pub fn restore_directory(&mut self, id: u8) -> Result<bool> {
        if !self.saved_directories.contains(&id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        self.stop_minority(&[id])?;
        self.site.restart(id, |site| site.host(id).server.restore(&site.host(id).saved_directory()))?;
        self.settle().map(|()| true)
    }

    pub fn save_disk(&mut self, id: u8) -> Result<bool> {
        if !self.members.contains(id) {
            return Ok(false);
        }
        self.settle_if_needed()?;
        let image = self.site.host(id).saved_disk();
        self.site.host_mut(id).copy_disk(&image).map(|()| true)
    }

    /// Starts a server from an image of its disk, which may be from other members or an earlier cluster. Faults can follow once
    /// the server has met the others.
    pub fn roll_back(&mut self, id: u8) -> Result<bool> {
        let image = self.site.host(id).saved_disk();
        if !image.exists() || !self.members.contains(id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        self.stop_minority(&[id])?;
        replace_directory(&image, &self.site.host(id).server.data())?;
        self.has_rival = true;
        self.site.start(&[id])?;
        self.await_verdict(id).map(|()| true)
    }

    /// Restarts servers at the same time, each on its other volume, which is empty at first.
    pub fn swap_volumes(&mut self, ids: &[u8]) -> Result<bool> {
        let is_first = |id: &u8| !self.site.host(*id).other_volume().exists();
        if !ids.iter().all(|&id| self.members.contains(id))
            || ids.iter().filter(|id| is_first(id)).count() > self.members.tolerance()
        {
            return Ok(false);
        }
        self.site.await_end_of_faults()?;
        self.settle()?;
        self.exchange_volumes(ids)?;
        let now = self.site.timeline.now();
        let asks_for_disks =
            |site: &Site| site.hosts.iter().any(|host| host.ask("srvr").contains(LAST_DISKS));
        let has_verdict = |site: &Site| asks_for_disks(site) || site.ledger.lock().has_write_since(now, None);
        self.site.wait(TIMEOUT, QUERY_INTERVAL, has_verdict)?;
        if ids.len() > self.members.tolerance() && asks_for_disks(&self.site) {
            self.site.timeline.record(format!("REMEDY: servers {ids:?} get their last volumes"));
            self.exchange_volumes(ids)?;
        }
        self.settle().map(|()| true)
    }

    fn exchange_volumes(&mut self, ids: &[u8]) -> Result<()> {
        self.site.stop(ids)?;
        for &id in ids {
            let host = self.site.host_mut(id);
            let (data, other, swapped) = (host.server.data(), host.other_volume(), host.path("swapped"));
            replace_directory(&data, &swapped)?;
            if other.exists() { replace_directory(&other, &data) } else { host.empty() }?;
            replace_directory(&swapped, &other)?;
            host.is_damaged = true;
        }
        self.site.start(ids)
    }

    /// Stops servers whose data is about to be replaced, while the others have a leader and no fault.
    pub fn stop_minority(&mut self, ids: &[u8]) -> Result<()> {
        self.site.await_end_of_faults()?;
        self.settle()?;
        self.site.stop(ids)?;
        if !self.site.await_write()? {
            return Err(
                Check::Recovery.broken(format!("no write succeeds while only servers {ids:?} are stopped"))
            );
        }
        ids.iter().for_each(|&id| self.site.host_mut(id).is_damaged = true);
        Ok(())
    }

    /// Returns whether a server can lose its data, after waiting for others to regain theirs if necessary.
    fn prepare_damage(&mut self, id: u8) -> Result<bool> {
        if !self.members.contains(id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        let damaged = self.site.select(|host| host.is_damaged && host.is_enabled);
        if self.is_changing || damaged.contains(&id) || damaged.len() >= self.members.tolerance() {
            self.settle()?;
        }
        self.site.host_mut(id).is_damaged = true;
        Ok(true)
    }
}

async fn create(address: SocketAddr, path: &str) -> Result<()> {
    let client = trees::connect(address).await?;
    let refused =
        |error| Check::Procedure.broken(format!("the standalone server at {address} fails: {error}"));
    for path in [ROOT, path] {
        client.create(path, b"", &open_acl(), CreateMode::Persistent).await.map_err(refused)?;
    }
    client.close().await.map_err(refused)
}
