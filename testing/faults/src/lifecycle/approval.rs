//! Tries every answer that a server can be stopped: stops it, with the faults unchanged, and requires a write to succeed.
//! `upgrade-check` also promises that all other members serve, and that the server returns with its files as they are.

use std::time::{Duration, Instant};

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::operator::Operator;
use super::settle::DRAINED;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use super::step::{Adviser, Release};
use crate::Result;
use crate::plans::plan::name;

/// Time within which the servers report a silent link or a stalled disk.
pub const NOTICE: Duration = Duration::from_secs(8);
/// How long the operator keeps asking while no fault is active. A wiped server needs 5 s and a snapshot to regain its vote.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same with a defect, so that a brief lag does not hide a wrong answer.
const PATIENCE_WITH_DEFECT: Duration = Duration::from_secs(1);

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
        let has_defects = !self.defects.is_empty();
        let patience = match (has_faults, has_defects) {
            (true, _) => Duration::ZERO,
            (false, true) => PATIENCE_WITH_DEFECT,
            (false, false) => PATIENCE,
        };
        let is_approved = self.stop_if_approved(adviser, id, patience)?;
        if has_defects && !is_approved {
            self.defects.refused.insert(id);
        }
        self.site.faults.is_frozen = false;
        Ok(is_approved || has_faults || has_defects)
    }

    /// Requires `upgrade-check` to approve a stop, and tries it.
    pub fn require_approval(&mut self, id: u8) -> Result<()> {
        if self.stop_if_approved(Adviser::UpgradeCheck, id, TIMEOUT)? {
            return Ok(());
        }
        let answer = self.site.run(&["upgrade-check", &self.site.host(id).server.address.to_string()])?;
        Err(Check::Veto.broken(answer.stdout + &answer.stderr))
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

    fn stop_if_approved(&mut self, adviser: Adviser, id: u8, patience: Duration) -> Result<bool> {
        let deadline = Instant::now() + patience;
        while !self.ask(adviser, id)? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.site.sleep(if adviser == Adviser::Mntr { QUERY_INTERVAL } else { COMMAND_INTERVAL })?;
        }
        if !self.site.host(id).is_enabled {
            return Ok(true);
        }
        let is_promised = |&member: &u8| adviser == Adviser::UpgradeCheck && self.is_established(member);
        let (own, others): (Vec<_>, Vec<_>) =
            self.members.ids().into_iter().filter(is_promised).partition(|&member| member == id);
        self.outcome.stops += 1;
        self.site.timeline.record(format!("stopping server {id}, as {} allows", name(&adviser)));
        self.site.stop(&[id])?;
        if !self.site.await_write()? {
            let details = format!("{} allowed stopping server {id}; no write in {TIMEOUT:?}", name(&adviser));
            return Err(Check::Approval.broken(details));
        }
        self.require_service_or_drain(&others, Check::Approval)?;
        self.site.start(&[id])?;
        // The server's own fault may have been the reason to stop it.
        self.site.faults.is_frozen = false;
        self.require_service_or_drain(&own, Check::Rejoin).map(|()| true)
    }

    /// Whether a member serves, or needs no remedy to do so.
    fn is_established(&self, id: u8) -> bool {
        let host = self.site.host(id);
        host.is_enabled && ((!self.is_changing && !host.is_damaged && host.lines.is_some()) || host.serves())
    }

    fn require_service_or_drain(&mut self, ids: &[u8], check: Check) -> Result<()> {
        let now = self.site.timeline.now();
        for &id in ids {
            let serves = |site: &Site| {
                let has_written = site.ledger.lock().has_write_since(now, Some(id));
                has_written || site.host(id).ask("srvr").contains(DRAINED)
            };
            if !self.site.wait(TIMEOUT, QUERY_INTERVAL, serves)? {
                let answer = self.site.host(id).ask("srvr");
                return Err(check.broken(format!("server {id} acknowledges no write\n{answer}")));
            }
        }
        Ok(())
    }

    pub fn ask(&mut self, adviser: Adviser, id: u8) -> Result<bool> {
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
