//! Steps that copy a site, move all of it, or make its files name another.

use super::{Operator, Plan};
use crate::Outcome;
use crate::host::Host;
use crate::world::{Site, line_of};

impl Operator {
    /// Copies any subset of the disks at one moment, and starts them beside empty servers.
    pub(super) fn copy(&mut self, from: usize) -> Outcome {
        let (source, site) = (&self.plans[from], self.plans.len());
        let hosts =
            Vec::from_iter(self.world.sites[from].members.values().chain(source.leaving.values()).copied());
        let mut copied = hosts.clone();
        if self.world.rng.bool() {
            self.world.rng.shuffle(&mut copied);
            copied.truncate(self.world.rng.usize(1..=hosts.len()));
        }
        let has_majority = copied.len() == hosts.len()
            || source.is_settled && self.count_voters(&copied) * 2 > self.count_voters(&hosts);
        let (may_refuse, needs_reconfig) =
            (source.may_refuse || !has_majority, self.needs_reconfig_with_leaving(from));
        let history = if may_refuse { Vec::new() } else { self.world.sites[from].history.clone() };
        self.world.sites.push(Site { history, ..Site::default() });
        self.plans.push(Plan { may_refuse, needs_reconfig, ..Plan::default() });
        let mut clones = Vec::new();
        for &host in &hosts {
            let Host { id, disk, .. } = &self.world.hosts[host];
            let clone = self.add_host(site, *id, copied.contains(&host).then(|| disk.copy()));
            clones.extend(copied.contains(&host).then_some((clone, host)));
        }
        self.note(format!("copy {copied:?} of hosts {hosts:?} to {:?} of site {site}", self.hosts_of(site)));
        self.may_partition(site);
        let is_original_down = self.world.rng.u8(..3) == 0;
        if is_original_down {
            self.note(format!("stop site {from}"));
            self.stop_site(from);
        }
        // A sole voter needs no link to serve, so nothing tells its unchanged clone from it.
        let has_voters = self.plans[from].is_settled || self.world.cluster.founders.len() >= 3;
        match self.world.rng.u8(..3) {
            0 if self.count_voters(&hosts) >= 3 && has_voters && self.mistakes_name_older => {
                self.boot_clones(site, &clones)?;
            }
            1 if hosts.len() >= 3 => self.make_mistakes(site)?,
            _ => {}
        }
        self.deploy_all(site)?;
        if self.world.sites[site].is_walled && !may_refuse && self.count_voters(&hosts) < super::MAX_VOTERS {
            self.settle(site)?;
            self.disturb(site);
            self.grow(site)?;
            self.pause()?;
        }
        self.world.sites[site].is_walled = false;
        if is_original_down {
            self.restart_site(from)?;
        }
        Ok(())
    }

    /// Whether a site needs a `reconfig` if the servers that were leaving it are members again.
    fn needs_reconfig_with_leaving(&self, site: usize) -> bool {
        self.plans[site].needs_reconfig
            || self.world.cluster.has_reconfig && !self.plans[site].leaving.is_empty()
    }

    /// Boots each clone with the files of its original, mostly behind a firewall, and then gives it its own.
    fn boot_clones(&mut self, site: usize, clones: &[(usize, usize)]) -> Outcome {
        self.world.sites[site].is_walled = self.world.rng.u8(..4) > 0;
        self.note(format!(
            "boot site {site} with the original's files; firewall: {}",
            self.world.sites[site].is_walled
        ));
        for &(clone, original) in clones {
            let lines = self.world.hosts[original].file.clone();
            let hosts = lines.values().filter_map(|line| crate::world::host_at(&line.addresses[0].host));
            self.world.sites[site].wrong_hosts.extend(hosts);
            self.edit(clone, lines);
            self.world.start(clone);
        }
        self.world.pass(2_000)?;
        self.replace_lines(site)
    }

    /// Gives the hosts of a site the right lines and restarts them, in turn or after all edits.
    fn replace_lines(&mut self, site: usize) -> Outcome {
        self.note(format!("edit and restart site {site}"));
        self.plans[site].may_need_lines = true;
        if self.world.rng.bool() {
            self.in_any_order(self.hosts_of(site), Operator::give_right_lines)?;
        }
        self.in_any_order(self.hosts_of(site), Operator::deploy)
    }

    /// Stops all servers, and starts their disks on new hosts: with the new lines, with the old ones first, or only to take them back.
    pub(super) fn renumber(&mut self, site: usize) -> Outcome {
        self.plans[site].needs_reconfig = self.needs_reconfig_with_leaving(site);
        let leaving = std::mem::take(&mut self.plans[site].leaving);
        self.world.sites[site].members.extend(leaving);
        let (before, old_lines) = (self.hosts_of(site), self.world.sites[site].lines());
        self.stop_site(site);
        self.stop_left_behind(site);
        for &host in &before {
            let Host { id, disk, .. } = &self.world.hosts[host];
            self.add_host(site, *id, Some(disk.copy()));
        }
        let after = self.hosts_of(site);
        self.note(format!("renumber hosts {before:?} to {after:?}"));
        match self.world.rng.u8(..4) {
            0 => {
                self.note("boot them with the old lines".to_owned());
                for &host in &after {
                    self.edit(host, old_lines.clone());
                    self.world.start(host);
                }
                self.pause()?;
                self.replace_lines(site)
            }
            1 => {
                self.deploy_all(site)?;
                self.pause()?;
                self.note("take the disks back".to_owned());
                self.stop_site(site);
                for (&old, &new) in before.iter().zip(&after) {
                    self.world.hosts[old].disk = self.world.hosts[new].disk.copy();
                    self.world.sites[site].members.insert(self.world.hosts[old].id, old);
                }
                self.deploy_all(site)
            }
            _ => self.deploy_all(site),
        }
    }

    /// Gives some hosts lines of another site, with or without a restart.
    pub(super) fn make_mistakes(&mut self, site: usize) -> Outcome {
        let others =
            (0..self.plans.len()).filter(|&it| it != site && (it < site) == self.mistakes_name_older);
        let Some(other) = self.world.rng.choice(Vec::from_iter(others)) else { return Ok(()) };
        let mut wrong = self.world.sites[other].members.clone();
        let (share, everywhere) = (self.world.rng.u8(2..5), self.world.rng.bool());
        wrong.retain(|id, _| {
            self.world.sites[site].members.contains_key(id) && self.world.rng.u8(..share) == 0
        });
        self.world.sites[site].wrong_hosts.extend(wrong.values());
        self.plans[site].may_need_lines = true;
        for host in self.hosts_of(site) {
            let Host { id: own, process, .. } = &self.world.hosts[host];
            let (own, restarts) = (*own, process.is_none() || self.world.rng.bool());
            if everywhere || self.world.rng.u8(..3) == 0 {
                self.note(format!("give host {host} the lines of {wrong:?}; restart: {restarts}"));
                let wrong =
                    wrong.iter().filter(|it| *it.0 != own).map(|(&id, &host)| (id, line_of(id, host)));
                self.edit(host, self.world.sites[site].lines().into_iter().chain(wrong).collect());
                restarts.then(|| self.world.start(host));
            }
        }
        Ok(())
    }
}
