//! Steps that change the members of a settled site.

use ostler_types::ServerId;

use super::Operator;
use crate::Outcome;
use crate::host::Host;
use crate::world::{OBSERVER, votes};

impl Operator {
    pub(super) fn grow(&mut self, site: usize) -> Outcome {
        let members = self.world.sites[site].members.clone();
        let is_alone = self.count_voters(&self.hosts_of(site)) == 1;
        let count = if is_alone { 2 } else { self.world.rng.usize(1..=2) };
        let free = (1..=OBSERVER).map(ServerId::from).filter(|id| !members.contains_key(id));
        let added = Vec::from_iter(free.take(count).map(|id| self.add_host(site, id, None)));
        self.note(format!("add hosts {added:?} to site {site}"));
        self.change(site, &added)
    }

    pub(super) fn shrink(&mut self, host: usize) -> Outcome {
        let &Host { id, site, .. } = &self.world.hosts[host];
        self.note(format!("remove host {host}"));
        self.world.sites[site].members.remove(&id);
        self.plans[site].leaving.insert(id, host);
        self.change(site, &[])
    }

    pub(super) fn move_member(&mut self, from: usize) -> Outcome {
        let (site, has_disk) = (self.world.hosts[from].site, self.world.rng.bool());
        let to = self.replace_host(from, has_disk);
        self.plans[site].left_behind = has_disk.then_some(from);
        self.change(site, &[to])
    }

    /// Begins a move, and takes the disk back at any moment.
    pub(super) fn call_off_move(&mut self, from: usize) -> Outcome {
        let &Host { id, site, .. } = &self.world.hosts[from];
        let to = self.replace_host(from, true);
        self.change(site, &[to])?;
        self.pause()?;
        self.note(format!("take the disk of host {to} back"));
        self.world.hosts[to].process = None;
        self.world.hosts[from].disk = self.world.hosts[to].disk.copy();
        self.world.sites[site].members.insert(id, from);
        if self.world.rng.bool() { self.cure(site) } else { self.change(site, &[from]) }
    }

    /// Stops all servers and moves one. A majority must serve with the new lines before the others start.
    pub(super) fn move_while_stopped(&mut self, from: usize) -> Outcome {
        let site = self.world.hosts[from].site;
        self.stop_site(site);
        self.replace_host(from, true);
        let mut voters = self.hosts_of(site);
        voters.retain(|&host| votes(self.world.hosts[host].id));
        self.world.rng.shuffle(&mut voters);
        voters.truncate(voters.len() / 2 + 1);
        self.note(format!("start hosts {voters:?} first"));
        self.in_any_order(voters.clone(), Operator::deploy)?;
        self.wait_for_service(&voters)?;
        self.deploy_all(site)
    }

    /// Starts the disk that the last move has left on its old host, and restarts the others, whose files may still name that host.
    pub(super) fn start_left_behind(&mut self, site: usize) -> Outcome {
        let Some(host) = self.plans[site].left_behind else { return Ok(()) };
        self.note(format!("start the old disk on host {host}"));
        self.world.start(host);
        self.restart_site(site)
    }

    pub(super) fn stop_left_behind(&mut self, site: usize) {
        if let Some(host) = self.plans[site].left_behind.take() {
            self.world.hosts[host].process = None;
        }
    }

    /// A host dies. Returns the one that takes its place.
    fn replace_host(&mut self, from: usize, has_disk: bool) -> usize {
        let Host { id, site, disk, process, .. } = &mut self.world.hosts[from];
        let (id, site, disk) = (*id, *site, has_disk.then(|| disk.copy()));
        *process = None;
        self.stop_left_behind(site);
        let to = self.add_host(site, id, disk);
        self.note(format!("move host {from} to {to}, with its disk: {has_disk}"));
        to
    }

    /// Starts the new hosts, and asks for the intended members.
    fn change(&mut self, site: usize, added: &[usize]) -> Outcome {
        added.iter().for_each(|&host| self.deploy(host));
        if self.world.cluster.has_reconfig {
            return self.reconfig(site);
        }
        let mut others = self.hosts_of(site);
        others.retain(|host| !added.contains(host));
        if self.world.rng.bool() {
            self.in_any_order(others.clone(), Operator::give_right_lines)?;
        }
        self.world.rng.shuffle(&mut others);
        others.into_iter().try_for_each(|host| {
            self.deploy(host);
            self.world.pass(1_000)
        })
    }

    /// Sends the `reconfig`. In one case of three, all servers crash as soon as it is acknowledged, and it is not sent again.
    fn reconfig(&mut self, site: usize) -> Outcome {
        self.plans[site].needs_reconfig = true;
        self.plans[site].may_need_lines |= self.file_kinds != (0, 0);
        self.world.pass(600)?;
        let had_members = self.has_stored_members(site);
        self.request_members(site);
        if had_members || self.plans[site].may_need_lines || self.world.rng.u8(..3) > 0 {
            return Ok(());
        }
        for _ in 0..200 {
            self.world.pass(25)?;
            if self.has_stored_members(site) {
                self.plans[site].needs_reconfig = false;
                return self.restart_site(site);
            }
        }
        Ok(())
    }

    fn has_stored_members(&self, site: usize) -> bool {
        let running = self.hosts_of(site).into_iter().filter_map(|host| self.world.hosts[host].running());
        let mut states = running.map(|it| it.state.read());
        states.any(|it| {
            it.membership().lines() == self.world.sites[site].lines() && it.membership().pending.is_none()
        })
    }

    pub(super) fn request_members(&mut self, site: usize) {
        let (host, lines) = (self.pick(site), self.world.sites[site].lines());
        if self.plans[site].needs_reconfig && self.world.hosts[host].serves() {
            self.world.reconfig(host, &lines);
        }
    }
}
