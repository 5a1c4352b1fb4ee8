//! Address steps: single actions on disks, files and processes, in any order. Nothing has to serve between them, but production
//! must lose no write. The first other step gives all servers their right lines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::check::Check;
use super::copies::Lab;
use super::members::{HOSTS, Members, counterpart, server_id, spare};
use super::operator::Operator;
use super::site::Site;
use super::step::{Action, Release};
use crate::Result;
use crate::server::{ConfigMode, POLL_INTERVAL};

/// Time for an election, in a state that need not lead to one.
const ELECTION_WAIT: Duration = Duration::from_secs(6);

/// The effects of the address steps so far.
#[derive(Default)]
pub struct Layout {
    /// Members of production whose disks are on their spare hosts.
    moved: BTreeSet<u8>,
    /// Whether a file of production may name a spare host. No copy may run there then: nothing can separate servers whose files
    /// name each other.
    names_spares: bool,
    /// Hosts of the lab that have got one of production's disks.
    imaged: Vec<u8>,
}

impl Operator {
    pub fn begin_address_steps(&mut self) -> Result<()> {
        if self.layout.is_none() {
            self.remove_copies()?;
            self.settle()?;
            self.layout = Some(Layout::default());
        }
        Ok(())
    }

    /// Requires service with the right lines, and brings production back to its own hosts. A lab stays.
    pub fn end_address_steps(&mut self) -> Result<()> {
        let Some(layout) = &self.layout else { return Ok(()) };
        let moved: Vec<_> = layout.moved.iter().copied().map(spare).collect();
        self.correct_all_lines()?;
        if !moved.is_empty() {
            self.site.stop(&self.production().hosts)?;
            self.transfer(&moved)?;
            self.correct_all_lines()?;
        }
        self.layout = None;
        Ok(())
    }

    /// Returns production, on the hosts that have its disks.
    pub fn production(&self) -> Lab {
        let has_moved = |id| self.layout.as_ref().is_some_and(|layout| layout.moved.contains(&id));
        self.lab_of(&self.members, |id| if has_moved(id) { spare(id) } else { id })
    }

    pub fn act_on_hosts(&mut self, action: Action, hosts: &[u8]) -> Result<bool> {
        if let (Action::Join, &[host]) = (action, hosts) {
            return self.join_lab(host);
        }
        // This also keeps a disk that was left behind from starting.
        if hosts.iter().any(|&host| self.side_of(host).is_none()) {
            return Ok(false);
        }
        match action {
            Action::Image => return self.image(hosts),
            Action::Transfer if self.lab.is_none() => self.transfer(hosts)?,
            Action::Abandon if self.lab.is_none() => return self.abandon(hosts),
            Action::Transfer | Action::Abandon | Action::Join => return Ok(false),
            Action::Protect => self.site.set_config_mode(hosts, ConfigMode::ReadOnly),
            Action::Start => self.start_copies(hosts)?,
            Action::Stop => self.site.stop(hosts)?,
            Action::Crash => self.crash(hosts)?,
            Action::AwaitService if self.is_named => self.require_service(hosts, Check::Recovery)?,
            Action::AwaitService => return self.site.await_writes(hosts, ELECTION_WAIT),
        }
        Ok(true)
    }

    /// Writes the lines of each host's ensemble to its file, but with the hosts in `wrong` for their ids.
    pub fn write_lines(&mut self, on: &[u8], wrong: &[u8]) -> Result<bool> {
        let mut has_written = false;
        for &host in on {
            let Some(Lab { members, mut places, .. }) = self.side_of(host) else { continue };
            let (is_in_lab, has_lab) =
                (self.production().hosts.iter().all(|&it| it != host), self.lab.is_some());
            // An empty server with production's lines and secret is a new server of production.
            let may_be_wrong = if is_in_lab { self.layout().imaged.contains(&host) } else { !has_lab };
            for &other in wrong.iter().filter(|&&it| may_be_wrong && server_id(it) != server_id(host)) {
                let Some(&votes) = members.0.get(&server_id(other)) else { continue };
                let named = self.site.host(other);
                places.insert(server_id(other), named.place(votes, named.ports.quorum));
                self.layout().names_spares |= !is_in_lab;
            }
            self.write_places(host, &places)?;
            has_written = true;
        }
        Ok(has_written)
    }

    /// Opens the firewall and ends the faults. Then all servers of both ensembles restart with their right lines.
    pub fn correct_all_lines(&mut self) -> Result<()> {
        self.site.has_firewall = false;
        self.site.await_end_of_faults()?;
        let sides: Vec<_> = [self.production()].into_iter().chain(self.lab.clone()).collect();
        self.restart_with_right_lines(&sides)?;
        sides.iter().try_for_each(|side| self.require_right_members(side))
    }

    /// Upgrades the running servers in turn. All that serve before must serve again after each restart.
    pub fn upgrade_all(&mut self) -> Result<bool> {
        let production = self.production();
        let mut serving = production.hosts.clone();
        serving.retain(|&host| self.site.host(host).serves());
        if serving.len() * 2 <= production.hosts.len() {
            return Ok(false);
        }
        let waiting: Vec<_> =
            self.site.all_ids().into_iter().filter(|host| !serving.contains(host)).collect();
        waiting.iter().for_each(|&host| self.site.install(host, Release::Current));
        for &host in &serving {
            let is_outdated = self.check_advice(host, &production)?;
            self.site.stop(&[host])?;
            if is_outdated {
                self.write_places(host, &production.places)?;
            }
            self.site.install(host, Release::Current);
            self.site.start(&[host])?;
            self.require_service(&serving, Check::Procedure)?;
        }
        Ok(true)
    }

    /// Returns whether the file lacks the address of a member that serves. `--print-config` of the new release must name each.
    fn check_advice(&mut self, host: u8, production: &Lab) -> Result<bool> {
        let mut missing = self.missing_lines(host, production)?;
        missing.retain(|&other| self.site.host(other).serves());
        let config = self.site.host(host).server.config().display().to_string();
        let output = self.site.run(&["serve", "--print-config", &config])?;
        let text = output.stdout + &output.stderr;
        match missing.iter().map(|&other| self.site.host(other).line_start()).find(|it| !text.contains(it)) {
            Some(line) => Err(Check::Procedure
                .broken(format!("`serve --print-config` does not say that host {host} needs {line}"))),
            None => Ok(!missing.is_empty()),
        }
    }

    /// Copies the disks and files of a majority at one instant. With the spare hosts of the other members, they are the lab.
    fn image(&mut self, hosts: &[u8]) -> Result<bool> {
        let voters = self.members.voters();
        let is_majority = hosts.len() * 2 > voters.len() && voters == self.members.ids();
        if !is_majority || self.lab.is_some() || self.layout().names_spares {
            return Ok(false);
        }
        hosts.iter().for_each(|&host| self.site.host_mut(host).freeze());
        let lab = self.lab_of(&self.members, spare);
        for id in voters {
            if hosts.contains(&id) {
                self.copy_host(id, self.places(&self.members))?;
            } else {
                self.write_places(spare(id), &lab.places)?;
            }
            self.site.host_mut(spare(id)).is_damaged = false;
        }
        self.layout().imaged = hosts.iter().copied().map(spare).collect();
        self.site.ledger.lock().labs += 1;
        self.site.ledger.lock().lab_hosts.clone_from(&lab.hosts);
        self.lab = Some(lab);
        Ok(true)
    }

    /// Stops servers, and takes the disk and the lines of each to its other host.
    fn transfer(&mut self, hosts: &[u8]) -> Result<()> {
        let places = self.production().places;
        self.site.stop(hosts)?;
        for &host in hosts {
            self.copy_host(host, places.clone())?;
            self.site.empty(host)?;
            self.site.host_mut(counterpart(host)).is_damaged = false;
            let layout = self.layout();
            layout.names_spares = true;
            if !layout.moved.remove(&server_id(host)) {
                layout.moved.insert(host);
            }
        }
        Ok(())
    }

    /// The operator corrects the copy's own line, unless the server can listen with the old one.
    fn copy_host(&mut self, from: u8, mut places: BTreeMap<u8, String>) -> Result<()> {
        let (to, id) = (counterpart(from), server_id(from));
        let data = self.site.host(to).server.data();
        self.site.host_mut(from).copy_disk(&data)?;
        self.site.install(to, self.site.host(from).release);
        if !self.settings.contains_key("quorumListenOnAllIPs") {
            let host = self.site.host(to);
            places.insert(id, host.place(self.members.0[&id], host.ports.quorum));
        }
        self.write_places(to, &places)
    }

    /// Starts servers, and kills them as soon as one serves.
    fn crash(&mut self, hosts: &[u8]) -> Result<()> {
        self.site.start(hosts)?;
        let serves = |site: &Site| hosts.iter().any(|&host| site.host(host).serves());
        self.site.wait(ELECTION_WAIT, POLL_INTERVAL, serves)?;
        hosts.iter().try_for_each(|&host| {
            let host = self.site.host_mut(host);
            host.is_enabled = false;
            host.server.kill()
        })
    }

    /// Starts an empty server with the lab's lines and its own. With `reconfig`, the operator tries once to add it.
    fn join_lab(&mut self, host: u8) -> Result<bool> {
        let Some(before) = self.lab.clone().filter(|lab| host > HOSTS && !lab.hosts.contains(&host)) else {
            return Ok(false);
        };
        let members = Members::of_voters(before.members.ids().into_iter().chain([server_id(host)]));
        let lab = self.lab_of(&members, spare);
        self.write_places(host, &lab.places)?;
        self.site.host_mut(host).is_damaged = false;
        self.site.ledger.lock().lab_hosts.push(host);
        self.start_copies(&[host])?;
        if self.uses_reconfig
            && let Some(&member) = before.hosts.iter().find(|&&it| self.site.host(it).serves())
        {
            let line = format!("{}={}", server_id(host), lab.places[&server_id(host)]);
            self.site.run(&["reconfig", "--add", &line, &self.site.host(member).admin_option()])?;
        }
        self.lab = Some(lab);
        Ok(true)
    }

    /// These hosts are gone for good. The others restart with lines that name only themselves.
    fn abandon(&mut self, hosts: &[u8]) -> Result<bool> {
        let mut members = self.members.clone();
        members.0.retain(|id, _| !hosts.iter().any(|&host| server_id(host) == *id));
        if members.voters().len() < 3 || !self.members.can_become(&members) {
            return Ok(false);
        }
        self.site.stop(hosts)?;
        for &host in hosts {
            self.site.empty(host)?;
            self.layout().moved.remove(&server_id(host));
        }
        self.intend(members);
        self.correct_all_lines().map(|()| true)
    }

    /// Returns the ensemble to which a host belongs.
    fn side_of(&self, host: u8) -> Option<Lab> {
        [self.production()].into_iter().chain(self.lab.clone()).find(|side| side.hosts.contains(&host))
    }

    fn layout(&mut self) -> &mut Layout {
        self.layout.as_mut().expect("the first address step creates it")
    }
}
