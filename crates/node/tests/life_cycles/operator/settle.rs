//! Waits until a site serves as intended.

use ostler_types::time::Millis;

use super::Operator;
use crate::Outcome;
use crate::world::votes;

const POLL_MS: u64 = 250;
/// Time in which a site with the right lines must settle. An abandoned change takes 30 s.
const SETTLE_MS: u64 = 90_000;
/// Time after which the operator corrects files that may be in the way.
const CORRECT_MS: u64 = 12_000;

impl Operator {
    /// Stops all servers, gives them the right lines and starts them. That must always work.
    pub(super) fn cure(&mut self, site: usize) -> Outcome {
        self.note(format!("stop site {site}, and start it with the right lines"));
        self.stop_site(site);
        self.plans[site].may_need_lines = self.plans[site].needs_reconfig && self.file_kinds != (0, 0);
        self.deploy_all(site)
    }

    /// Waits until all intended members serve and vote, with their own addresses in the membership.
    pub(super) fn settle(&mut self, site: usize) -> Outcome {
        if self.plans[site].may_refuse {
            return self.world.pass(3_000);
        }
        let (began, mut is_cured) = (self.world.now, false);
        while !self.plans[site].is_settled {
            let waited = self.world.now.since(began);
            if waited > Millis(SETTLE_MS) {
                return Err(format!("site {site} does not settle"));
            }
            if waited > Millis(CORRECT_MS)
                && self.plans[site].may_need_lines
                && !std::mem::replace(&mut is_cured, true)
            {
                self.cure(site)?;
            }
            self.request_members(site);
            self.world.pass(POLL_MS)?;
            if self.has_intended_members(site) {
                self.retire(site);
                // A restarted server may still campaign.
                self.world.pass(1_500)?;
                self.plans[site].is_settled = self.has_intended_members(site);
            }
        }
        let host = self.pick(site);
        self.note(format!("site {site} has settled"));
        self.world.sites[site].term = self.world.hosts[host].core().map(|core| core.status().term);
        Ok(())
    }

    pub(super) fn wait_for_service(&mut self, hosts: &[usize]) -> Outcome {
        for _ in 0..SETTLE_MS / POLL_MS {
            if hosts.iter().all(|&host| self.world.hosts[host].serves()) {
                return Ok(());
            }
            self.world.pass(POLL_MS)?;
        }
        Err(format!("the hosts {hosts:?} do not serve"))
    }

    fn has_intended_members(&self, site: usize) -> bool {
        let (lines, hosts) = (self.world.sites[site].lines(), self.hosts_of(site));
        let voters = hosts.iter().map(|&host| &self.world.hosts[host]).filter(|host| votes(host.id));
        let nodes = voters.map(|host| host.disk.node).collect();
        self.world.sites[site].partition.is_none()
            && hosts.into_iter().map(|host| &self.world.hosts[host]).all(|host| {
                let Some(state) = host.running().map(|it| it.state.read()) else { return false };
                let members = state.membership();
                host.has_contact(self.world.now)
                    && members.lines() == lines
                    && members.pending.is_none()
                    && members.voters == nodes
            })
    }

    /// Half of the removed servers keep running.
    fn retire(&mut self, site: usize) {
        self.plans[site].needs_reconfig = false;
        for host in std::mem::take(&mut self.plans[site].leaving).into_values() {
            self.world.hosts[host].process.take_if(|_| self.world.rng.bool());
        }
    }
}
