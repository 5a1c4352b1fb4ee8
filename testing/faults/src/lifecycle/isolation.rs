//! Checks that production and its copies leave each other alone, and that a server that refuses says why. The clients check
//! meanwhile that no write crosses over.

use std::time::Instant;

use super::check::Check;
use super::clients::ROOT;
use super::command::COMMAND_INTERVAL;
use super::copies::{CONTACT, Lab};
use super::host::Host;
use super::members::{HOSTS, spare};
use super::operator::Operator;
use super::settle::names_conflict;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use crate::server::POLL_INTERVAL;
use crate::workload::round::block_on;
use crate::{Result, trees};

/// A busy machine causes elections too, so only one in each of this many observations is a disturbance.
const OBSERVATIONS: u32 = 5;
/// Words with which a copy explains that it does not serve, apart from those of a conflict.
const REFUSALS: [&str; 4] =
    ["name other hosts", "is not at the address", "have gone different ways", "has moved away from"];

impl Operator {
    /// Requires that no fault is active. The lab's clients rest afterwards.
    pub fn check_isolation(&mut self, copies: &[u8]) -> Result<()> {
        let mut production = self.members.ids();
        production.retain(|id| !copies.contains(id));
        production.extend(self.moved.map(spare));
        let copies: Vec<_> = copies.iter().copied().filter(|id| !production.contains(id)).collect();
        self.keep_leader(&production, |operator| {
            operator.site.stop(&copies)?;
            operator.start_copies(&copies)
        })?;
        self.cloned.clone().into_iter().try_for_each(|id| self.check_clone_is_named(spare(id)))?;
        let Some(lab) = self.lab.clone() else { return Ok(()) };
        if lab.may_refuse.is_empty() {
            self.require_service(&lab.hosts, Check::Procedure)?;
            self.keep_leader(&lab.hosts, |operator| operator.site.sleep(CONTACT))?;
            self.check_lab_writes(&lab)?;
            self.check_backup(lab.hosts[0])?;
        }
        self.check_addresses(&lab)?;
        lab.may_refuse.iter().try_for_each(|&id| self.await_verdict(id))
    }

    /// Waits until a server with replaced data has joined or refused.
    pub fn await_verdict(&mut self, id: u8) -> Result<()> {
        let now = self.site.timeline.now();
        let has_verdict = |site: &Site| {
            let has_written = site.ledger.lock().has_write_since(now, Some(id));
            let answer = site.host(id).ask("srvr");
            let has_refused = names_conflict(&answer) || REFUSALS.iter().any(|words| answer.contains(words));
            has_written || has_refused || site.host(id).has_refused_data
        };
        if self.site.wait(TIMEOUT, QUERY_INTERVAL, has_verdict)? {
            return Ok(());
        }
        let answer = self.site.host(id).ask("srvr");
        Err(Check::Refusal
            .broken(format!("host {id} acknowledges no write, and answers srvr with: {answer}")))
    }

    pub fn require_service(&mut self, ids: &[u8], check: Check) -> Result<()> {
        // Ten JVMs may start at the same time.
        let limit = if self.site.options.is_control { 3 * TIMEOUT } else { TIMEOUT };
        if self.site.await_writes(ids, limit)? {
            return Ok(());
        }
        let answers: Vec<_> =
            ids.iter().map(|&id| format!("host {id}: {}", self.site.host(id).ask("srvr").trim())).collect();
        Err(check.broken(format!("not all of hosts {ids:?} acknowledge writes\n{}", answers.join("\n"))))
    }

    /// Requires all these servers to serve before and after an action, under the same leader.
    pub fn keep_leader(&mut self, ids: &[u8], action: impl Fn(&mut Operator) -> Result<()>) -> Result<()> {
        for _ in 0..OBSERVATIONS {
            let before = self.await_leadership(ids)?;
            action(self)?;
            let after = self.await_leadership(ids)?;
            if before.is_some() && before == after {
                return Ok(());
            }
            self.site.timeline.record(format!("leader and epoch were {before:?}, and are {after:?}"));
        }
        Err(Check::Isolation.broken(format!("hosts {ids:?} keep losing their leader")))
    }

    fn await_leadership(&mut self, ids: &[u8]) -> Result<Option<(u8, u64)>> {
        self.require_service(ids, Check::Isolation)?;
        Ok(ids.iter().find_map(|&id| Some((id, self.site.host(id).leadership()?))))
    }

    /// A clone says why it has no vote, and production's `status` names it.
    fn check_clone_is_named(&mut self, clone: u8) -> Result<()> {
        self.await_verdict(clone)?;
        let (ip, deadline) =
            (self.site.host(clone).server.address.ip().to_string(), Instant::now() + TIMEOUT);
        loop {
            let status = self.site.status(&self.members)?.stdout;
            if status.contains(&ip) || self.site.host(clone).has_refused_data {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Check::Refusal
                    .broken(format!("`ostler status` does not name the clone at {ip}\n{status}")));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }

    fn check_lab_writes(&mut self, lab: &Lab) -> Result<()> {
        self.site.ledger.lock().resting.clone_from(&lab.hosts);
        let is_idle = |site: &Site| !site.ledger.lock().busy.iter().any(|id| lab.hosts.contains(id));
        self.site.wait(TIMEOUT, POLL_INTERVAL, is_idle)?;
        let addresses: Vec<_> = lab.hosts.iter().map(|&id| self.site.host(id).server.address).collect();
        let tree = block_on(trees::compare(&addresses, ROOT))?;
        self.site.ledger.lock().check_lab(&tree)
    }

    /// The lab must have dialed no other host, except by this wrong line.
    pub fn check_dials(&self, allowed: Option<(u8, u8)>) -> Result<()> {
        let hosts = self.site.ledger.lock().lab_hosts.clone();
        let mut dials =
            self.site.links.iter().flat_map(|links| links.take_dials()).filter(|&it| Some(it) != allowed);
        match dials.find(|(from, to)| hosts.contains(from) && !hosts.contains(to)) {
            Some((from, to)) => Err(Check::Isolation
                .broken(format!("host {from} has dialed host {to}, which its file does not name"))),
            None => Ok(()),
        }
    }

    /// Returns the hosts in `/zookeeper/config`, if this host serves it.
    pub fn published_hosts(&mut self, id: u8) -> Result<Option<Vec<u8>>> {
        if !self.site.host(id).serves() {
            return Ok(None);
        }
        let address = self.site.host(id).server.address.to_string();
        let output = self.site.run(&["config", "--server", &address])?;
        let is_named = |host: &&Host| output.stdout.contains(&format!("={}:", host.name));
        Ok(output
            .succeeded
            .then(|| self.site.all_hosts().filter(is_named).map(|host| host.server.id).collect()))
    }

    /// The lab must neither have dialed another host, nor have its address in a configuration file. Neither side may publish the other.
    pub fn check_addresses(&mut self, lab: &Lab) -> Result<()> {
        self.check_dials(None)?;
        let hosts = self.site.ledger.lock().lab_hosts.clone();
        // The address of a dead member may have gone to the lab.
        let production = self.members.ids().into_iter().filter(|id| !hosts.contains(id));
        for id in lab.hosts.iter().copied().chain(production) {
            let is_foreign =
                |&other: &u8| if hosts.contains(&id) { !hosts.contains(&other) } else { other > HOSTS };
            if let Some(other) = self.published_hosts(id)?.into_iter().flatten().find(is_foreign) {
                return Err(
                    Check::Isolation.broken(format!("host {id} has host {other} in /zookeeper/config"))
                );
            }
        }
        for &id in &lab.hosts {
            let text = self.site.host(id).server_lines()?;
            let mut others = self.site.all_hosts().filter(|host| !hosts.contains(&host.server.id));
            if others.any(|host| text.contains(&format!("={}:", host.name))) {
                return Err(
                    Check::Isolation.broken(format!("the file of host {id} was rewritten to:\n{text}"))
                );
            }
        }
        Ok(())
    }
}
