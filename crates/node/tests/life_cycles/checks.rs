//! The properties that hold at every step.

use ostler_engine::address_book::QuorumAddress;
use ostler_tree::ServerLines;

use crate::Outcome;
use crate::host::Host;
use crate::world::{World, host_at};

impl World {
    fn is_foreign(&self, host: usize, name: &str) -> bool {
        host_at(name).is_some_and(|other| self.hosts[other].site != self.hosts[host].site)
    }

    /// A server dials or writes an address of another site only if the operator has put it into a file of its own site.
    pub fn check_use(&self, host: usize, verb: &str, address: &QuorumAddress) -> Outcome {
        let wrong_hosts = &self.sites[self.hosts[host].site].wrong_hosts;
        if self.is_foreign(host, &address.host)
            && !host_at(&address.host).is_some_and(|it| wrong_hosts.contains(&it))
        {
            return Err(format!("host {host} {verb} {address} of another site"));
        }
        Ok(())
    }

    pub fn check_link(&self, from: usize, to: usize) -> Outcome {
        if self.hosts[from].site != self.hosts[to].site {
            return Err(format!("host {to} reads the frames of host {from} of another site"));
        }
        Ok(())
    }

    fn check_addresses(&self, host: usize, lines: &ServerLines) -> Outcome {
        match lines.values().flat_map(QuorumAddress::all).find(|it| self.is_foreign(host, &it.host)) {
            Some(address) => Err(format!("host {host} serves the address {address} of another site")),
            None => Ok(()),
        }
    }

    /// A server that serves names only its own site, has its own backup folder, and has applied the same entries as the others.
    pub fn check_service(&mut self, host: usize) -> Outcome {
        let Host { site, disk, process, .. } = &mut self.hosts[host];
        let running = process.as_mut().and_then(|it| it.member.as_mut());
        let Some(running) = running.filter(|it| it.core.is_serving()) else { return Ok(()) };
        let (history, entries) = (&mut self.sites[*site].history, &disk.log.as_ref().unwrap().entries);
        let applied = entries.partition_point(|entry| entry.index <= running.core.applied());
        if running.compared == applied {
            return Ok(());
        }
        for (at, entry) in entries[..applied].iter().enumerate().skip(running.compared) {
            match history.get(at) {
                Some(other) if other != entry => {
                    return Err(format!("host {host} has lost entry {}", entry.index));
                }
                Some(_) => {}
                None => history.push(entry.clone()),
            }
        }
        running.compared = applied;
        let members = running.state.read().membership().clone();
        self.check_addresses(host, &members.lines())?;
        self.check_addresses(host, &members.pending_lines().unwrap_or_default())?;
        let site = self.hosts[host].site;
        // Nothing tells a sole voter at 0.0.0.0 from its copy. The store of backups does.
        let is_distinct = !self.cluster.has_wildcards || self.cluster.founders.len() >= 3;
        if *self.deployments.entry(members.deployment.id.max(1)).or_insert(site) != site && is_distinct {
            return Err(format!("host {host} serves with the backup folder of another site"));
        }
        Ok(())
    }

    pub fn check_undisturbed(&self) -> Outcome {
        for (site, term) in self.sites.iter().filter_map(|site| Some((site, site.term?))) {
            let is_disturbed =
                |host: &Host| !host.serves() || host.running().unwrap().core.status().term != term;
            if let Some(host) = site.members.values().find(|&&host| is_disturbed(&self.hosts[host])) {
                return Err(format!("host {host} is disturbed, although its site was left alone"));
            }
        }
        Ok(())
    }
}
