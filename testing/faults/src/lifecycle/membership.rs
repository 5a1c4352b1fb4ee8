//! Steps that write configuration files or change the members, as in `docs/manual/members.md`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::credentials::{KEYS, SECRET, TRUST, new_secret};
use super::members::{Members, server_id, spare};
use super::operator::Operator;
use super::site::{Site, TIMEOUT};
use super::step::{Mistake, Release, Setup};
use super::store::STORE;
use super::switches::JAAS;
use crate::Result;
use crate::server::{ConfigMode, file};

/// Snapshots are frequent, so that servers also catch up and restart from them.
const SETTINGS: &str = "tickTime=1000\ninitLimit=20\nsyncLimit=10\nsnapCount=100\npreAllocSize=64\nmaxClientCnxns=0\n\
                        4lw.commands.whitelist=*\nadmin.enableServer=false\nostler.ioThreads=1\ntakeOverZooKeeper=true\n";
/// An edit of too few files never takes effect.
const EDIT_WAIT: Duration = Duration::from_secs(6);
/// The id in a line for a server that does not exist.
const NO_SERVER: u8 = 9;

/// Returns the file of a server without `server.N` lines.
pub fn standalone_file(address: SocketAddr) -> String {
    format!("{SETTINGS}clientPortAddress={}\nclientPort={}\n", address.ip(), address.port())
}

impl Operator {
    pub fn set_up(&mut self, setup: Setup) -> Result<()> {
        match setup {
            Setup::Reconfig => self.uses_reconfig = true,
            Setup::Scripts => self.site.install_scripts()?,
            Setup::SecretFile => self.site.distribute(SECRET, self.secret.insert(new_secret()))?,
            Setup::ListenAll => _ = self.settings.insert("quorumListenOnAllIPs", "true".into()),
            Setup::Wildcard => self.has_wildcards = true,
            Setup::InvalidNames => self.site.name_hosts()?,
            Setup::ReadOnly => self.site.set_config_mode(&self.site.all_ids(), ConfigMode::ReadOnly),
            Setup::Regenerated => self.site.set_config_mode(&self.site.all_ids(), ConfigMode::Regenerated),
            Setup::Store => {
                let store = self.site.dir.join("store");
                file(&store, std::fs::create_dir_all(&store))?;
                self.settings.insert(STORE, store.display().to_string());
                self.settings.insert("ostler.backup.logSeconds", "1".into());
            }
            Setup::Tls => {
                self.create_stores()?;
                self.settings.insert("sslQuorum", "true".into());
            }
        }
        Ok(())
    }

    pub fn form(&mut self, members: &Members) -> Result<()> {
        self.members = members.clone();
        for id in self.site.select(|host| !members.contains(host.server.id)) {
            self.site.install(id, Release::Current);
            // Empty servers that are added with it could form a majority with its data.
            if self.site.host(id).standalone_write.is_some() {
                self.site.empty(id)?;
            }
        }
        members.ids().into_iter().try_for_each(|id| self.deploy(id, members))
    }

    pub fn edit(&mut self, members: &Members, on: Option<&[u8]>) -> Result<bool> {
        if *members == self.members || members.0.len() == 1 || !self.members.can_become(members) {
            return Ok(false);
        }
        self.prepare_change(members, false)?;
        self.before_edit = Some(self.intend(members.clone()));
        let on = on.map_or_else(|| self.new_servers_first(), <[u8]>::to_vec);
        on.into_iter().filter(|&id| members.contains(id)).try_for_each(|id| self.deploy(id, members))?;
        Ok(true)
    }

    /// Returns whether the edit has taken effect.
    pub fn await_edit(&mut self) -> Result<bool> {
        let deadline = Instant::now() + EDIT_WAIT;
        while self.is_changing && self.difference()?.is_some() {
            if Instant::now() > deadline {
                return Ok(false);
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
        Ok(true)
    }

    /// Restores the old files, whether or not the edit has taken effect.
    pub fn undo_edit(&mut self) -> Result<bool> {
        let is_possible = |before: &Members| before.0.len() > 1 && self.members.can_become(before);
        let Some(before) = self.before_edit.clone().filter(is_possible) else { return Ok(false) };
        if self.has_foreign_data() {
            self.settle()?;
        }
        self.intend(before.clone());
        self.new_servers_first().into_iter().try_for_each(|id| self.deploy(id, &before))?;
        Ok(true)
    }

    pub fn make_mistake(&mut self, id: u8, mistake: Mistake) -> Result<bool> {
        if !self.members.contains(id) || self.members.voters().len() < 3 {
            return Ok(false);
        }
        let is_damaged = self.site.hosts.iter().any(|host| host.is_damaged && host.is_enabled);
        // A majority of files that name the lab would make it a member.
        if !self.has_settled || is_damaged || mistake == Mistake::Lab {
            self.settle()?;
        }
        // The same mistake in a majority of the files takes effect.
        if self.site.hosts.iter().any(|host| host.is_enabled && host.lines.is_none()) {
            self.intend(self.members.clone());
        }
        let mut places = self.places(&self.members);
        let (&other, &votes) =
            self.members.0.iter().rfind(|(other, _)| **other != id).expect("there are three voters");
        let host = self.site.host(other);
        let (ip, unused) = (host.server.address.ip(), host.ports.unused);
        match mistake {
            Mistake::Port => places.insert(other, host.place(votes, unused)),
            Mistake::Missing => places.remove(&other),
            Mistake::Extra => places.insert(NO_SERVER, format!("{ip}:{unused}:{}", host.ports.standalone)),
            Mistake::Lab => {
                places.insert(other, self.site.host(spare(other)).place(votes, host.ports.quorum))
            }
        };
        let text = self.ensemble_file(id, &places);
        self.site.host_mut(id).lines = None;
        self.site.restart(id, |site| site.host(id).server.configure(&text)).map(|()| true)
    }

    pub fn reconfig(&mut self, members: &Members) -> Result<bool> {
        if *members == self.members || members.0.len() == 1 {
            return Ok(false);
        }
        self.prepare_change(members, true)?;
        let before = self.intend(members.clone());
        for (&id, &votes) in members.0.iter().filter(|(id, _)| !before.contains(**id)) {
            let mut lines = before.clone();
            lines.0.insert(id, votes);
            self.deploy(id, &lines)?;
        }
        self.request_members().map(|()| true)
    }

    /// Runs `ostler reconfig`. If it fails, `settle` repeats it.
    pub fn request_members(&mut self) -> Result<()> {
        let command = reconfig_command(&self.places(&self.members));
        self.site.administer(&command.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
    }

    /// Runs `ostler reconfig` on a host until it succeeds.
    pub fn require_members(&mut self, id: u8, places: &BTreeMap<u8, String>) -> Result<()> {
        let mut command = reconfig_command(places);
        command.push(self.site.host(id).admin_option());
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.site.run(&command.iter().map(String::as_str).collect::<Vec<_>>())?;
            if output.succeeded {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Check::Procedure.broken(format!("reconfig on host {id}: {}", output.stderr)));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }

    /// Gives a host a file with these members, and starts or restarts it.
    pub fn deploy(&mut self, id: u8, members: &Members) -> Result<()> {
        let text = self.file(id, &self.places(members));
        self.site.host_mut(id).lines = Some(members.clone());
        self.site.restart(id, |site: &mut Site| site.host(id).server.configure(&text))
    }

    /// Gives all members their file, while all servers are stopped.
    pub fn configure_all(&mut self) -> Result<()> {
        for id in self.members.ids() {
            self.write_places(id, &self.places(&self.members))?;
            self.site.host_mut(id).lines = Some(self.members.clone());
        }
        Ok(())
    }

    pub fn new_servers_first(&self) -> Vec<u8> {
        let mut ids = self.members.ids();
        ids.sort_by_key(|&id| self.site.host(id).is_enabled);
        ids
    }

    /// Records that the members are about to change. Returns those that were intended so far.
    pub fn intend(&mut self, members: Members) -> Members {
        (self.is_changing, self.before_edit) = (true, None);
        self.saved_directories.clear();
        self.cloned.clear();
        std::mem::replace(&mut self.members, members)
    }

    /// Completes the last change, and sets `reconfigEnabled` in a rolling restart.
    pub fn prepare_change(&mut self, next: &Members, uses_reconfig: bool) -> Result<()> {
        let switches = self.uses_reconfig != uses_reconfig;
        // If no voter in edited lines has the data, they bootstrap a second ensemble.
        let lacks_data =
            !uses_reconfig && self.members.kept_voters(next).all(|id| self.site.host(id).is_damaged);
        if self.is_changing || switches || lacks_data || self.has_foreign_data() {
            self.settle()?;
        }
        if switches {
            self.uses_reconfig = uses_reconfig;
            let members = self.members.clone();
            members.ids().into_iter().try_for_each(|id| self.deploy(id, &members))?;
            self.settle()?;
        }
        Ok(())
    }

    /// Whether a server has the data of another cluster, with which new servers could form a majority.
    fn has_foreign_data(&self) -> bool {
        self.site.hosts.iter().any(|host| host.standalone_write.is_some()) || self.has_rival
    }

    pub fn file(&self, host: u8, places: &BTreeMap<u8, String>) -> String {
        if places.len() > 1 || self.uses_reconfig {
            return self.ensemble_file(host, places);
        }
        let backups = self.settings.iter().filter(|(key, _)| key.starts_with("ostler.backup."));
        let lines: String = backups.map(|(key, value)| format!("{key}={value}\n")).collect();
        standalone_file(self.site.host(host).server.address) + &lines
    }

    pub fn ensemble_file(&self, host: u8, places: &BTreeMap<u8, String>) -> String {
        let path = |name| self.site.host(host).path(name).display().to_string();
        let mut settings = self.settings.clone();
        if self.secret.is_some() {
            settings.insert("quorum.secretFile", path(SECRET));
        }
        if self.authority.is_some() {
            settings.insert("ssl.quorum.keyStore.location", path(KEYS));
            settings.insert("ssl.quorum.trustStore.location", path(TRUST));
        }
        if let Some(port) = settings.get_mut("secureClientPort") {
            let address = self.site.host(host).standalone_address();
            *port = address.port().to_string();
            settings.insert("secureClientPortAddress", address.ip().to_string());
            settings.insert("ssl.keyStore.location", path(KEYS));
            settings.insert("ssl.trustStore.location", path(TRUST));
        }
        settings.entry("ostler.jaasFile").and_modify(|file| *file = path(JAAS));
        if self.site.options.is_control {
            settings.insert("skipACL", "yes".into());
        }
        let mut places = places.clone();
        if self.has_wildcards
            && let Some(own) = places.get_mut(&server_id(host))
        {
            own.replace_range(..own.find(':').expect("a port follows the host"), "0.0.0.0");
        }
        let settings = settings.iter().map(|(key, value)| format!("{key}={value}\n"));
        let lines: String =
            settings.chain(places.iter().map(|(id, place)| format!("server.{id}={place}\n"))).collect();
        format!("{SETTINGS}reconfigEnabled={}\n{lines}", self.uses_reconfig)
    }

    pub fn places(&self, members: &Members) -> BTreeMap<u8, String> {
        let place = |id, votes| self.site.host(id).place(votes, self.site.host(id).ports.quorum);
        members.0.iter().map(|(&id, &votes)| (id, place(id, votes))).collect()
    }
}

fn reconfig_command(places: &BTreeMap<u8, String>) -> Vec<String> {
    let options = places.iter().map(|(id, place)| format!("--members={id}={place}"));
    ["reconfig".to_owned()].into_iter().chain(options).collect()
}
