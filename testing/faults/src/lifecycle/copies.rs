//! Steps that run copies of production on the spare hosts. A clone's file leads to production, and its client counts as one of
//! production's. The lab is a second ensemble, whose files name only its own hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::check::Check;
use super::members::{HOSTS, Members, spare};
use super::operator::Operator;
use super::step::{Release, Source};
use crate::Result;
use crate::server::ConfigMode;

/// Time for a copy that has started to contact other servers.
pub const CONTACT: Duration = Duration::from_millis(1_500);

#[derive(Clone)]
pub struct Lab {
    pub members: Members,
    pub hosts: Vec<u8>,
    pub uses_reconfig: bool,
    /// The values of its `server.N` lines.
    pub places: BTreeMap<u8, String>,
    /// The hosts with data, if the lab was made in a way that may end in a refusal. Otherwise it must serve.
    pub may_refuse: Vec<u8>,
}

impl Operator {
    pub fn clone_host(&mut self, id: u8, is_readdressed: bool) -> Result<bool> {
        // Nothing tells the clone of an only voter from its original.
        if !self.members.contains(id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        let clone = spare(id);
        if self.site.host(clone).is_enabled {
            self.remove_copies()?;
        }
        self.settle_if_needed()?;
        self.copy_to_spare(id)?;
        let (host, mut places) = (self.site.host(clone), self.places(&self.members));
        if is_readdressed {
            places.insert(id, host.place(self.members.0[&id], host.ports.quorum));
        }
        // It has the original's certificate and secret.
        host.server.configure(&format!("quorumListenOnAllIPs=true\n{}", self.ensemble_file(id, &places)))?;
        self.site.host_mut(clone).is_damaged = true;
        self.cloned.extend(self.members.0[&id].then_some(id));
        self.start_copies(&[clone]).map(|()| true)
    }

    pub fn move_host(&mut self, id: u8) -> Result<bool> {
        if !self.members.contains(id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        self.remove_copies()?;
        self.prepare_change(&self.members.clone(), true)?;
        self.stop_minority(&[id])?;
        self.copy_to_spare(id)?;
        let Lab { hosts, places, .. } =
            self.lab_of(&self.members, |member| if member == id { spare(id) } else { member });
        self.site.host(spare(id)).server.configure(&self.ensemble_file(spare(id), &places))?;
        self.site.host_mut(spare(id)).is_damaged = false;
        self.site.start(&[spare(id)])?;
        self.require_members(*hosts.iter().min().expect("there are three voters"), &places)?;
        self.require_service(&hosts, Check::Procedure)?;
        self.moved = Some(id);
        self.start_copies(&[id]).map(|()| true)
    }

    pub fn make_lab(&mut self, members: &Members, source: Option<Source>, on: &[u8]) -> Result<bool> {
        let is_voter = |id| self.members.voters().contains(id) && members.voters().contains(id);
        if !on.iter().all(is_voter) || (source == Some(Source::Restore) && self.backup.is_none()) {
            return Ok(false);
        }
        self.remove_copies()?;
        self.settle_if_needed()?;
        if source != Some(Source::Restore) {
            // Disks from different times are old copies, and a majority of those loses writes on ZooKeeper too.
            on.iter().for_each(|&id| self.site.host_mut(id).freeze());
            on.iter().try_for_each(|&id| self.copy_to_spare(id))?;
        }
        if let Some(source) = source {
            on.iter().try_for_each(|&id| self.make_cluster(source, spare(id)))?;
        }
        let must_serve = match source {
            Some(Source::Restore) => true,
            Some(Source::Recover) => on.len() == 1,
            // The servers cannot tell this from new addresses for all hosts.
            None => *members == self.members && on.len() * 2 > members.voters().len(),
        };
        let mut lab = self.lab_of(members, spare);
        if !must_serve {
            lab.may_refuse = on.iter().copied().map(spare).collect();
        }
        self.start_lab(lab).map(|()| true)
    }

    pub fn reuse(&mut self, id: u8) -> Result<bool> {
        if !self.members.contains(id) || self.members.tolerance() == 0 {
            return Ok(false);
        }
        self.remove_copies()?;
        self.stop_minority(&[id])?;
        self.site.empty(id)?;
        self.site.install(id, Release::Current);
        let members = Members::of_voters((1..=HOSTS).filter(|&other| other != id).take(2).chain([id]));
        let lab = self.lab_of(&members, |member| if member == id { id } else { spare(member) });
        self.start_lab(lab).map(|()| true)
    }

    /// Returns the production host whose member has moved away, or that the lab has.
    pub fn vacated_host(&self) -> Option<u8> {
        self.moved.or_else(|| self.lab.as_ref()?.hosts.iter().copied().find(|&host| host <= HOSTS))
    }

    pub fn remove_copies(&mut self) -> Result<()> {
        let vacated = self.vacated_host();
        let spares = self.site.spares.iter().filter(|host| host.is_enabled).map(|host| host.server.id);
        let copies: Vec<_> = spares.chain(vacated).collect();
        if copies.is_empty() {
            return Ok(());
        }
        self.site.await_end_of_faults()?;
        if vacated.is_none() {
            self.settle()?;
        }
        if let Some(moved) = self.moved {
            self.edit_after_move(moved)?;
        }
        self.check_isolation(&copies)?;
        self.site.stop(&copies)?;
        copies.iter().try_for_each(|&id| self.site.empty(id))?;
        self.lab = None;
        self.cloned.clear();
        self.site.ledger.lock().lab_hosts.clear();
        self.site.ledger.lock().resting.clear();
        let Some(id) = vacated else { return Ok(()) };
        self.site.host_mut(id).is_damaged = true;
        self.deploy(id, &self.members.clone())?;
        match self.moved.take().and_then(|_| self.members.ids().into_iter().find(|&other| other != id)) {
            Some(other) => self.require_members(other, &self.places(&self.members)),
            None => Ok(()),
        }
    }

    /// Starts servers, and gives them the time to contact others.
    pub fn start_copies(&mut self, ids: &[u8]) -> Result<()> {
        self.site.start(ids)?;
        self.site.await_start(ids)?;
        self.site.sleep(CONTACT)
    }

    /// Gives the new address to the servers that cannot store it in their files.
    fn edit_after_move(&mut self, moved: u8) -> Result<()> {
        let places = self.lab_of(&self.members, |id| if id == moved { spare(id) } else { id }).places;
        for id in self.members.ids().into_iter().filter(|&id| id != moved) {
            if self.site.host(id).server.mode != ConfigMode::Writable {
                let text = self.ensemble_file(id, &places);
                self.site.host_mut(id).lines = None;
                self.site.restart(id, |site| site.host(id).server.configure(&text))?;
            }
        }
        Ok(())
    }

    fn copy_to_spare(&mut self, id: u8) -> Result<()> {
        let data = self.site.host(spare(id)).server.data();
        self.site.host_mut(id).copy_disk(&data)
    }

    pub fn lab_of(&self, members: &Members, host_of: impl Fn(u8) -> u8) -> Lab {
        let place = |(&id, &votes): (&u8, &bool)| {
            let host = self.site.host(host_of(id));
            (id, host.place(votes, host.ports.quorum))
        };
        let places = members.0.iter().map(place).collect();
        let hosts = members.ids().into_iter().map(host_of).collect();
        Lab {
            members: members.clone(),
            hosts,
            uses_reconfig: self.uses_reconfig,
            places,
            may_refuse: Vec::new(),
        }
    }

    fn start_lab(&mut self, lab: Lab) -> Result<()> {
        for &id in &lab.hosts {
            self.site.host(id).server.configure(&self.ensemble_file(id, &lab.places))?;
            self.site.host_mut(id).is_damaged = !lab.may_refuse.is_empty();
        }
        self.site.links.iter().for_each(|links| _ = links.take_dials());
        self.site.ledger.lock().labs += 1;
        self.site.ledger.lock().lab_hosts.clone_from(&lab.hosts);
        self.start_copies(&lab.hosts)?;
        self.lab = Some(lab);
        Ok(())
    }
}
