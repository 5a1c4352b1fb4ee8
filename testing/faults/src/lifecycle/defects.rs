//! Steps that leave the ensemble serving until the next start, handshake or election, and their repair.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::approval::NOTICE;
use super::check::Check;
use super::credentials::{KEYS, SECRET, TRUST, new_secret, read, replace};
use super::members::HOSTS;
use super::operator::Operator;
use super::step::{Damage, Filter, Release, Renewal};
use crate::Result;
use crate::isolation::run;
use crate::network::{address, namespace};
use crate::server::{POLL_INTERVAL, file};

/// Time within which a server uses changed stores, with a margin for a busy machine.
const RELOAD: Duration = Duration::from_secs(11);
/// The largest packet that a tunnel with broken path MTU discovery passes, in bytes.
const TUNNEL_MTU: usize = 1_400;

#[derive(Default)]
pub struct Defects {
    /// The last good contents of each damaged file.
    originals: BTreeMap<PathBuf, String>,
    /// Hosts with a packet filter.
    filtered: BTreeSet<u8>,
    /// Servers that `upgrade-check` has refused to stop meanwhile.
    pub refused: BTreeSet<u8>,
}

impl Defects {
    pub fn is_empty(&self) -> bool {
        self.originals.is_empty() && self.filtered.is_empty()
    }

    /// Returns the last good contents of a file that is about to be damaged.
    fn save(&mut self, path: &Path) -> Result<String> {
        if !self.originals.contains_key(path) {
            self.originals.insert(path.to_owned(), read(path)?);
        }
        Ok(self.originals[path].clone())
    }
}

impl Operator {
    pub fn damage(&mut self, id: u8, damage: Damage) -> Result<bool> {
        let host = self.site.host(id);
        let (path, is_in_use) = match damage {
            Damage::Config => (host.server.config(), true),
            Damage::KeyPath => (host.server.config(), self.uses_tls()),
            Damage::SslQuorum => (host.server.config(), self.authority.is_some()),
            Damage::Key => (host.path(KEYS), self.uses_tls()),
            Damage::Myid => (host.server.data().join("myid"), true),
            Damage::Secret | Damage::NoSecret => (host.path(SECRET), self.secret.is_some()),
        };
        if !is_in_use || !self.members.contains(id) || !self.prepare_maintenance()? || !path.exists() {
            return Ok(false);
        }
        let good = self.defects.save(&path)?;
        let bad = match damage {
            Damage::Config => good.replace("tickTime=", "tickTime=x"),
            Damage::KeyPath => good.replace(KEYS, "kyes.pem"),
            Damage::SslQuorum if self.uses_tls() => good.replace("sslQuorum=true", "sslQuorum=false"),
            Damage::SslQuorum => good.replace("sslQuorum=false", "sslQuorum=true"),
            Damage::Key => good[..good.len() / 2].to_owned(),
            Damage::Myid => format!("{}\n", id % HOSTS + 1),
            Damage::Secret => new_secret(),
            Damage::NoSecret => return file(&path, fs::remove_file(&path)).map(|()| true),
        };
        self.change_file(&path, &bad).map(|()| true)
    }

    pub fn renew(&mut self, ids: &[u8], renewal: Renewal) -> Result<bool> {
        let Some(authority) = self.authority.clone() else { return Ok(false) };
        if !self.prepare_maintenance()? {
            return Ok(false);
        }
        for &id in ids {
            let (name, text) = match renewal {
                Renewal::OtherTrust => (TRUST, self.site.authority("unused-ca")?),
                _ => (KEYS, self.site.issue(id, &authority, renewal)?),
            };
            let path = self.site.host(id).path(name);
            if renewal != Renewal::Good {
                self.defects.save(&path)?;
            }
            self.change_file(&path, &text)?;
        }
        Ok(true)
    }

    /// Aborts all connections between the servers once they can have reloaded their files, and requires all to serve again.
    pub fn reset_links(&mut self) -> Result<bool> {
        // The next leader might be behind a filter.
        if !self.defects.filtered.is_empty() {
            self.repair()?;
        }
        if !self.prepare_maintenance()? {
            return Ok(false);
        }
        self.site
            .sleep(self.file_changed.map_or(Duration::ZERO, |at| RELOAD.saturating_sub(at.elapsed())))?;
        let (ids, links) = (self.members.ids(), self.site.links.clone().expect("the step needs --netns"));
        links.take_dials();
        let peers: Vec<_> = ids.iter().map(|&id| format!("dst {}", address(id))).collect();
        ids.iter().try_for_each(|&id| run_on(id, &format!("ss --kill --tcp {}", peers.join(" or "))))?;
        self.require_service(&ids, Check::Renewal)?;
        // `ss` also succeeds on a kernel that cannot abort connections.
        self.site.wait(NOTICE, POLL_INTERVAL, |_| !links.take_dials().is_empty())
    }

    /// Drops packets between the servers that do not lead.
    pub fn filter(&mut self, filter: Filter) -> Result<bool> {
        if !self.prepare_maintenance()? {
            return Ok(false);
        }
        let Some(leader) = self.site.leader() else { return Ok(false) };
        let others = || self.members.0.iter().filter(|(id, _)| **id != leader);
        for (&to, &to_votes) in others() {
            for (&from, &from_votes) in others().filter(|(from, _)| **from != to) {
                let length = match (filter, from_votes && to_votes) {
                    (Filter::LargePackets, true) => TUNNEL_MTU + 1,
                    (Filter::Observers, false) => 0,
                    _ => continue,
                };
                let source = address(from);
                run_on(to, &format!("iptables -A INPUT -s {source} -m length --length {length}: -j DROP"))?;
                self.defects.filtered.insert(to);
            }
        }
        if self.defects.filtered.is_empty() {
            return Ok(false);
        }
        self.site.ledger.lock().value_size = TUNNEL_MTU;
        self.site.sleep(NOTICE).map(|()| true)
    }

    /// Undoes all defects. Each refusal that they caused must turn into an approval.
    pub fn repair(&mut self) -> Result<bool> {
        let defects = std::mem::take(&mut self.defects);
        if defects.is_empty() {
            return Ok(false);
        }
        self.site.timeline.record("repairing files and links");
        defects.originals.iter().try_for_each(|(path, good)| self.change_file(path, good))?;
        defects.filtered.iter().try_for_each(|&id| run_on(id, "iptables -F INPUT"))?;
        self.site.ledger.lock().value_size = 0;
        defects.refused.iter().try_for_each(|&id| self.require_approval(id)).map(|()| true)
    }

    /// Returns whether the ensemble can spare a server. It is then healthy apart from the defects, and no fault is due that
    /// would restart a server with a damaged file.
    pub fn prepare_maintenance(&mut self) -> Result<bool> {
        if self.members.tolerance() == 0 || self.runs_release(Release::Old) {
            return Ok(false);
        }
        if self.defects.is_empty() {
            self.remove_copies()?;
            self.site.await_end_of_faults()?;
            self.settle()?;
            self.await_health()?;
        }
        Ok(true)
    }

    pub fn change_file(&mut self, path: &Path, text: &str) -> Result<()> {
        self.file_changed = Some(Instant::now());
        replace(path, text)
    }
}

/// Runs a command in a host's network namespace.
fn run_on(id: u8, command: &str) -> Result<()> {
    run("ip", &format!("netns exec {} {command}", namespace(id)).split(' ').collect::<Vec<_>>())
}
