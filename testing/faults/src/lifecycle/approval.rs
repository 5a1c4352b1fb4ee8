//! Tries every answer that a server can be stopped: stops it, with the faults unchanged, and requires a write to succeed.

use std::time::{Duration, Instant};

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::operator::Operator;
use super::site::{QUERY_INTERVAL, TIMEOUT};
use super::step::{Adviser, Release};
use crate::Result;
use crate::plans::plan::name;

/// Time within which the servers report a silent link or a stalled disk.
const NOTICE: Duration = Duration::from_secs(8);
/// How long the operator keeps asking while no fault is active. A wiped server needs 5 s and a snapshot to regain its vote.
const PATIENCE: Duration = Duration::from_secs(10);

impl Operator {
    pub fn try_stop(&mut self, adviser: Adviser, id: u8) -> Result<bool> {
        // The answers of an old release are not under test.
        if !self.members.contains(id) || self.members.tolerance() == 0 || self.runs_release(Release::Old) {
            return Ok(false);
        }
        // Only upgrade-check claims to allow for a change of members.
        if !self.has_settled || (self.is_changing && adviser != Adviser::UpgradeCheck) {
            self.settle()?;
        }
        self.freeze_faults()?;
        let has_faults = self.site.faults.is_active();
        let deadline = Instant::now() + if has_faults { Duration::ZERO } else { PATIENCE };
        let mut is_approved = self.ask(adviser, id)?;
        while !is_approved && Instant::now() < deadline {
            self.site.sleep(if adviser == Adviser::Mntr { QUERY_INTERVAL } else { COMMAND_INTERVAL })?;
            is_approved = self.ask(adviser, id)?;
        }
        if is_approved && self.site.host(id).is_enabled {
            self.outcome.stops += 1;
            self.site.timeline.record(format!("stopping server {id}, as {} allows", name(&adviser)));
            self.site.stop(&[id])?;
            if !self.site.await_write()? {
                let details =
                    format!("{} allowed stopping server {id}; no write in {TIMEOUT:?}", name(&adviser));
                return Err(Check::Approval.broken(details));
            }
            self.site.start(&[id])?;
        }
        self.site.faults.is_frozen = false;
        Ok(is_approved || has_faults)
    }

    /// Keeps the active faults as they are, and waits until the servers can have noticed them.
    pub fn freeze_faults(&mut self) -> Result<()> {
        self.site.faults.is_frozen = true;
        self.site.tick()?;
        match self.site.faults.changed.filter(|_| self.site.faults.is_active()) {
            Some(changed) => self.site.sleep(NOTICE.saturating_sub(changed.elapsed())),
            None => Ok(()),
        }
    }

    fn ask(&mut self, adviser: Adviser, id: u8) -> Result<bool> {
        match adviser {
            Adviser::UpgradeCheck => {
                let output = self.site.run(&[
                    "upgrade-check",
                    "--json",
                    &self.site.host(id).server.address.to_string(),
                ])?;
                // For a standalone server, the answer includes that its clients will wait.
                Ok(output.succeeded
                    && output.json()["members"].as_array().is_some_and(|members| members.len() > 1))
            }
            Adviser::Drain => {
                let output = self.site.administer(&["drain", &id.to_string()])?;
                Ok(output.is_some_and(|output| output.succeeded && !output.stderr.contains("warning")))
            }
            Adviser::Status => {
                let output = self.site.status(&self.members)?;
                Ok(output.succeeded && !output.stdout.contains("\"warning\""))
            }
            Adviser::Mntr => {
                let metrics =
                    self.site.leader().map(|leader| self.site.host(leader).ask("mntr")).unwrap_or_default();
                let synced =
                    metrics.lines().find_map(|line| line.strip_prefix("zk_synced_followers\t")?.parse().ok());
                Ok(synced.is_some_and(|synced: usize| synced > self.members.voters().len() / 2))
            }
        }
    }
}
