//! Makes all files agree while no fault is active. The ensemble must then serve with those members, at the latest after the
//! remedies that `ostler status` names.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::host::Host;
use super::operator::Operator;
use super::schedule::Schedule;
use super::site::{QUERY_INTERVAL, TIMEOUT};
use super::step::Release;
use crate::Result;
use crate::server::{ConfigMode, file};

/// Interval between the operator's attempts to help.
const REMEDY_INTERVAL: Duration = Duration::from_secs(2);
/// On a busy machine, several JVMs take a minute to start, and so does a debug build on a restored log.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time after which an edit counts as stuck. Servers warn about their lines also while it proceeds.
const EDIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Bounds a cycle of remedies that do not work.
const MAX_REMEDIES: u32 = 8;
/// Words of the servers' messages.
pub const DRAINED: &str = "it is drained";
const OTHER_CLUSTER: &str = "another cluster";
const DISCARD: &str = "out of dataDir";
const LINES_FILE: &str = "ostler-server-lines";

/// The reason why the ensemble has not settled yet.
type Obstacle = Option<String>;

/// Whether a server's message says that its data conflicts with that of other servers.
pub fn names_conflict(text: &str) -> bool {
    text.contains(OTHER_CLUSTER) || text.contains(DISCARD)
}

impl Operator {
    /// Settles unless the members are the intended ones and all have their data.
    pub fn settle_if_needed(&mut self) -> Result<()> {
        let is_damaged = self.site.hosts.iter().any(|host| host.is_damaged && host.is_enabled);
        if self.is_changing || is_damaged { self.settle() } else { Ok(()) }
    }

    /// Suspends the faults meanwhile, so that they still overlap a step that has to settle first.
    pub fn settle(&mut self) -> Result<()> {
        let faults = std::mem::replace(&mut self.site.faults, Schedule::new());
        self.site.tick()?;
        self.converge()?;
        self.site.faults = faults.resumed();
        self.site.tick()
    }

    fn converge(&mut self) -> Result<()> {
        let members = self.members.clone();
        for id in self.new_servers_first() {
            let host = self.site.host(id);
            // With reconfig, the servers maintain their own lines.
            if !host.is_enabled
                || host.lines.as_ref().is_none_or(|lines| !self.uses_reconfig && *lines != members)
            {
                self.deploy(id, &members)?;
            }
        }
        let is_zookeeper = self.runs_release(Release::Zookeeper);
        let (mut since, mut remedies) = (self.site.timeline.now(), 0);
        let mut next_remedy = Instant::now() + REMEDY_INTERVAL;
        while let Some(obstacle) = self.obstacle(since)? {
            let waited = Duration::from_nanos(self.site.timeline.now() - since);
            if waited > SETTLE_TIMEOUT || remedies > MAX_REMEDIES {
                let status = self.site.status(&members)?.stdout;
                return Err(
                    Check::Recovery.broken(format!("all files list {members}, but {obstacle}\n{status}"))
                );
            }
            if Instant::now() > next_remedy && !is_zookeeper {
                self.site.timeline.record(format!("not settled: {obstacle}"));
                if self.apply_remedy(waited)? {
                    (since, remedies) = (self.site.timeline.now(), remedies + 1);
                }
                next_remedy = Instant::now() + REMEDY_INTERVAL;
            }
            self.site.sleep(QUERY_INTERVAL)?;
        }
        for id in members.ids() {
            let host = self.site.host_mut(id);
            (host.is_damaged, host.standalone_write) = (false, None);
        }
        (self.has_settled, self.has_rival, self.dispute) = (true, false, None);
        self.site.timeline.record(format!("settled with members {members}"));
        Ok(())
    }

    /// Requires all members to be healthy at the same time.
    pub fn await_health(&mut self) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.site.status(&self.members)?;
            if output.succeeded {
                return Ok(());
            }
            if Instant::now() > deadline {
                let details = format!("`ostler status` fails\n{}{}", output.stdout, output.stderr);
                return Err(Check::Recovery.broken(details));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }

    fn obstacle(&mut self, since: u64) -> Result<Obstacle> {
        let ids = self.members.ids();
        let answers: Vec<_> = ids.iter().map(|&id| (id, self.site.host(id).ask("srvr"))).collect();
        let count = |text: &str| answers.iter().filter(|(_, answer)| answer.contains(text)).count();
        if let Some((id, _)) = answers.iter().find(|(_, answer)| answer.contains(DRAINED)) {
            self.site.administer(&["undrain", &id.to_string()])?;
            return Ok(Some(format!("server {id} is drained")));
        }
        if let Some(id) = ids.iter().find(|&&id| !self.site.ledger.lock().has_write_since(since, Some(id))) {
            return Ok(Some(format!("server {id} acknowledges no write")));
        }
        let leaders = count("Mode: leader") + count("Mode: standalone");
        if leaders != 1 {
            return Ok(Some(format!("{leaders} of these servers are leaders")));
        }
        if count("Members: ") > 0 {
            return Ok(Some("a change of members is in progress".into()));
        }
        if self.is_changing {
            if let Some(difference) = self.difference()? {
                self.site.sleep(COMMAND_INTERVAL)?;
                return Ok(Some(difference));
            }
            self.is_changing = false;
            self.retire_former_members()?;
        }
        Ok(None)
    }

    /// Compares the output of `ostler config` with the intended members.
    pub fn difference(&mut self) -> Result<Obstacle> {
        if self.members.0.len() == 1 {
            return Ok(None);
        }
        let serving = self.members.ids().into_iter().map(|id| self.site.host(id)).find(|host| host.serves());
        let Some(address) = serving.map(|host| host.server.address.to_string()) else {
            return Ok(Some("no member serves".into()));
        };
        let config = self.site.run(&["config", "--json", "--server", &address])?.json();
        let summary =
            |server: &Value| json!([server["id"], server["role"], server["addresses"][0]["quorum_port"]]);
        let actual: Value = config["servers"].as_array().into_iter().flatten().map(summary).collect();
        let intended = self.members.0.iter().map(|(&id, &votes)| {
            json!([id, if votes { "participant" } else { "observer" }, self.site.host(id).ports.quorum])
        });
        Ok((actual != intended.collect::<Value>()).then(|| format!("the members are {actual}")))
    }

    fn retire_former_members(&mut self) -> Result<()> {
        for id in self.site.select(|host| host.is_enabled && !self.members.contains(host.server.id)) {
            self.site.stop(&[id])?;
            self.site.empty(id)?;
            self.site.install(id, Release::Current);
            self.site.host_mut(id).is_damaged = false;
        }
        Ok(())
    }

    /// Returns whether a remedy was applied. `waited` is the time since the last change of files.
    fn apply_remedy(&mut self, waited: Duration) -> Result<bool> {
        if let Some(id) = self.site.select(|host| host.has_refused_data).pop() {
            return self.discard_data(id).map(|()| true);
        }
        let status = self.site.status(&self.members)?.stdout;
        let lines = self.members.ids().into_iter().zip(status.lines());
        let foreign = lines.filter(|(_, line)| names_conflict(line)).map(|(id, _)| id);
        let foreign: Vec<_> = foreign.collect();
        if !foreign.is_empty()
            && let Some(dispute) = self.dispute
        {
            return self.end_dispute(dispute, &foreign);
        }
        // Once the ensemble has served, its data is the wanted one. Before that, the operator keeps the lowest id's.
        let unwanted =
            foreign.iter().map(|&id| self.site.host(id)).filter(|host| host.is_damaged || !self.has_settled);
        if let Some(id) =
            unwanted.max_by_key(|host| host.standalone_write.is_some()).map(|host| host.server.id)
        {
            if self.has_settled && !self.site.await_write()? {
                return Err(
                    Check::Recovery.broken(format!("the majority does not serve without server {id}"))
                );
            }
            return self.discard_data(id).map(|()| true);
        }
        // An emptied server has no record of its former lines, so it cannot know that they were edited.
        let has_lost_record = self.site.hosts.iter().any(|host: &Host| host.is_damaged && host.is_enabled);
        if has_lost_record && waited > EDIT_TIMEOUT && status.contains(LINES_FILE) {
            self.site.timeline.record(format!("REMEDY: emptying {LINES_FILE}"));
            for id in self.members.ids() {
                let record = self.site.host(id).server.data().join(LINES_FILE);
                self.site.restart(id, |_| file(&record, std::fs::write(&record, "")))?;
            }
            return Ok(true);
        }
        // Servers whose files have missed a `reconfig` may not name each other.
        let is_outdated = |host: &Host| {
            host.server.mode != ConfigMode::Writable
                && self.members.contains(host.server.id)
                && host.lines.as_ref() != Some(&self.members)
        };
        let outdated = self.site.select(is_outdated);
        if waited > EDIT_TIMEOUT && !outdated.is_empty() {
            self.site.timeline.record(format!("REMEDY: editing the outdated files of servers {outdated:?}"));
            return outdated.iter().try_for_each(|&id| self.deploy(id, &self.members.clone())).map(|()| true);
        }
        if self.uses_reconfig && self.is_changing && self.difference()?.is_some() {
            self.request_members()?;
        }
        Ok(false)
    }

    fn discard_data(&mut self, id: u8) -> Result<()> {
        self.site.timeline.record(format!("REMEDY: emptying the dataDir of server {id}"));
        self.site.restart(id, |site| site.empty(id))
    }
}
