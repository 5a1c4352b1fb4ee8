//! Steps in a lab that serves: it goes through the same changes as production.

use std::collections::BTreeMap;
use std::time::Instant;

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::copies::{CONTACT, Lab};
use super::members::{HOSTS, Members, spare};
use super::operator::Operator;
use super::site::{Site, TIMEOUT};
use super::step::LabStep;
use crate::Result;
use crate::server::ConfigMode;

impl Operator {
    pub fn change_lab(&mut self, step: &LabStep) -> Result<bool> {
        let is_usable = |lab: &Lab| lab.may_refuse.is_empty() && lab.hosts.iter().all(|&host| host > HOSTS);
        let Some(lab) = self.lab.clone().filter(is_usable) else { return Ok(false) };
        let is_member = |id| lab.members.contains(id) && lab.members.tolerance() > 0;
        self.site.await_end_of_faults()?;
        self.require_service(&lab.hosts, Check::Procedure)?;
        self.check_addresses(&lab)?;
        match *step {
            LabStep::Members(ref members) if members.0.len() > 1 && lab.members.can_become(members) => {
                self.change_lab_members(&lab, members)?;
            }
            LabStep::Wipe(id) if is_member(id) => {
                self.site.restart(spare(id), |site| site.empty(spare(id)))?;
                self.await_lab_health(&lab)?;
            }
            LabStep::Lead(id) if is_member(id) => {
                let data = self.site.host(spare(id)).server.data();
                self.site.run(&[
                    "leader",
                    "move",
                    &id.to_string(),
                    &format!("--data-dir={}", data.display()),
                ])?;
            }
            LabStep::Mistake(id) if is_member(id) => self.make_lab_mistake(&lab, id)?,
            _ => return Ok(false),
        }
        let lab = self.lab.clone().expect("no step removes it");
        self.require_service(&lab.hosts, Check::Procedure)?;
        self.check_addresses(&lab).map(|()| true)
    }

    fn change_lab_members(&mut self, before: &Lab, members: &Members) -> Result<()> {
        let lab = Lab { uses_reconfig: before.uses_reconfig, ..self.lab_of(members, spare) };
        let (kept, added): (Vec<u8>, Vec<u8>) =
            lab.hosts.iter().partition(|host| before.hosts.contains(host));
        self.site.ledger.lock().lab_hosts.extend(&added);
        let restarted = if lab.uses_reconfig { &[][..] } else { &kept };
        for &host in added.iter().chain(restarted) {
            self.site.host_mut(host).is_damaged = false;
            self.deploy_in_lab(&lab, host, &lab.places)?;
        }
        if lab.uses_reconfig {
            self.require_members(kept[0], &lab.places)?;
        }
        let deadline = Instant::now() + TIMEOUT;
        while self.published_hosts(kept[0])?.as_ref() != Some(&lab.hosts) {
            if Instant::now() > deadline {
                return Err(Check::Procedure.broken(format!("the lab does not get the members {members}")));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
        for &host in &kept {
            if self.site.host(host).server.mode != ConfigMode::Writable {
                let text = self.lab_file(&lab, host, &lab.places);
                self.site.host(host).server.configure(&text)?;
            }
        }
        for &host in before.hosts.iter().filter(|host| !lab.hosts.contains(host)) {
            self.site.stop(&[host])?;
            self.site.empty(host)?;
        }
        self.await_lab_health(&lab)?;
        self.lab = Some(lab);
        Ok(())
    }

    /// Runs a server with the line of a production server for a while. Production must not notice.
    fn make_lab_mistake(&mut self, lab: &Lab, id: u8) -> Result<()> {
        self.settle()?;
        let mut lines = self.places(&self.members).into_iter();
        let Some((other, line)) = lines.rfind(|&(other, _)| other != id && lab.members.contains(other))
        else {
            return Ok(());
        };
        let mut places = lab.places.clone();
        places.insert(other, line);
        self.keep_leader(&self.members.ids(), |operator| {
            operator.deploy_in_lab(lab, spare(id), &places)?;
            operator.site.sleep(CONTACT)
        })?;
        self.deploy_in_lab(lab, spare(id), &lab.places)?;
        self.check_dials(Some((spare(id), other)))
    }

    fn deploy_in_lab(&mut self, lab: &Lab, host: u8, places: &BTreeMap<u8, String>) -> Result<()> {
        let text = self.lab_file(lab, host, places);
        self.site.restart(host, |site| site.host(host).server.configure(&text))
    }

    fn lab_file(&mut self, lab: &Lab, host: u8, places: &BTreeMap<u8, String>) -> String {
        let of_production = std::mem::replace(&mut self.uses_reconfig, lab.uses_reconfig);
        let text = self.ensemble_file(host, places);
        self.uses_reconfig = of_production;
        text
    }

    /// Waits until every voter votes, so that the next step does not cost the majority.
    fn await_lab_health(&mut self, lab: &Lab) -> Result<()> {
        let synced = format!("zk_synced_followers\t{}\n", lab.members.voters().len() - 1);
        let is_healthy =
            |site: &Site| lab.hosts.iter().any(|&host| site.host(host).ask("mntr").contains(&synced));
        if self.site.wait(TIMEOUT, COMMAND_INTERVAL, is_healthy)? {
            return Ok(());
        }
        Err(Check::Procedure.broken(format!("not all of the lab's voters {} vote", lab.members)))
    }
}
