//! Steps that save a backup, and that make a new cluster: as in `docs/manual/backup.md` and `recovery.md`, or against them.

use super::check::Check;
use super::operator::Operator;
use super::step::{Release, Source};
use crate::Result;

/// Several clusters share the hosts, and none has a majority. The servers may refuse until the operator chooses one.
#[derive(Clone, Copy)]
pub struct Dispute {
    /// The start on the timeline.
    since: u64,
    preferred: u8,
}

impl Operator {
    pub fn back_up(&mut self) -> Result<bool> {
        if !self.has_settled || self.dispute.is_some() {
            self.settle()?;
        }
        let started = self.site.timeline.now();
        let output = self.site.administer(&["snapshot", "save", &self.backup_file(started)])?;
        let is_saved = output.is_some_and(|output| output.succeeded);
        if is_saved {
            self.backup = Some(started);
        }
        Ok(is_saved)
    }

    pub fn rebuild(&mut self, source: Source, on: &[u8], beside: &[u8]) -> Result<bool> {
        let voters = self.members.voters();
        if on.iter().any(|id| !voters.contains(id) || beside.contains(id))
            || (source == Source::Restore && self.backup.is_none())
        {
            return Ok(false);
        }
        if voters.iter().filter(|id| beside.contains(id)).count() * 2 > voters.len() {
            self.rebuild_minority(source, on)?;
        } else {
            self.replace_cluster(source, on, beside)?;
        }
        Ok(true)
    }

    /// Runs the command on a stopped server. The faults wait for it, so that they overlap the start.
    pub fn make_cluster(&mut self, source: Source, id: u8) -> Result<()> {
        self.site.install(id, Release::Current);
        let data = self.site.host(id).server.data().display().to_string();
        self.site.faults.is_frozen = true;
        let output = match source {
            Source::Restore => {
                self.move_data_aside(id)?;
                let backup = self.backup_file(self.backup.expect("the step is skipped without a backup"));
                self.site.run(&["snapshot", "restore", &backup, "--into", &data])?
            }
            Source::Recover => self.site.run(&["recover", &data, "--new-cluster", "--accept-loss"])?,
        };
        self.site.faults.is_frozen = false;
        if output.succeeded {
            Ok(())
        } else {
            Err(Check::Procedure.broken(format!("on host {id}: {}", output.stderr)))
        }
    }

    /// Keeps the cluster that has acknowledged writes, or else the preferred one. Returns whether a server was emptied.
    pub fn end_dispute(&mut self, dispute: Dispute, refused: &[u8]) -> Result<bool> {
        let has_written = |id| self.site.ledger.lock().has_write_since(dispute.since, id);
        let mut unwanted = self.members.ids();
        if has_written(None) {
            unwanted.retain(|&id| {
                !has_written(Some(id)) && (refused.contains(&id) || self.site.host(id).is_damaged)
            });
        } else {
            // If the preferred server names others, the rest may have joined it.
            let answer = self.site.host(dispute.preferred).ask("srvr");
            let named = answer.split_once(") have a copy").map(|(before, _)| before);
            let is_named = |id| named.is_none_or(|named| named.contains(&format!("server {id}")));
            unwanted.retain(|&id| id != dispute.preferred && is_named(id));
        }
        unwanted.retain(|&id| self.site.host(id).is_damaged || refused.contains(&id));
        if unwanted.is_empty() {
            return Ok(false);
        }
        self.site.timeline.record(format!("REMEDY: emptying the dataDir of servers {unwanted:?}"));
        self.site.stop(&unwanted)?;
        for &id in &unwanted {
            self.site.empty(id)?;
            self.site.host_mut(id).is_damaged = false;
        }
        self.site.start(&unwanted).map(|()| true)
    }

    /// The old cluster keeps its majority, so it must lose no write.
    fn rebuild_minority(&mut self, source: Source, on: &[u8]) -> Result<()> {
        self.stop_minority(on)?;
        on.iter().try_for_each(|&id| self.make_cluster(source, id))?;
        self.has_rival = true;
        self.site.start(on)?;
        on.iter().try_for_each(|&id| self.await_verdict(id))
    }

    fn replace_cluster(&mut self, source: Source, on: &[u8], beside: &[u8]) -> Result<()> {
        let is_disputed = !beside.is_empty() || (source == Source::Recover && on.len() > 1);
        let now = self.site.timeline.now();
        if source == Source::Recover || is_disputed {
            // Every server then has the writes until now, and a graceful stop puts them on its disk.
            self.site.await_end_of_faults()?;
            self.settle()?;
        }
        let stopped = self.site.select(|host| !beside.contains(&host.server.id));
        self.site.stop(&stopped)?;
        self.site.ledger.lock().revert_to(self.backup.filter(|_| source == Source::Restore).unwrap_or(now));
        for &id in &stopped {
            self.site.discard_standalone_write(id);
            if on.contains(&id) {
                self.make_cluster(source, id)?;
            } else {
                self.move_data_aside(id)?;
                self.site.install(id, Release::Current);
            }
        }
        for host in &mut self.site.hosts {
            host.is_damaged = host.is_enabled || (is_disputed && on[1..].contains(&host.server.id));
        }
        self.dispute = is_disputed.then(|| Dispute { since: self.site.timeline.now(), preferred: on[0] });
        let is_documented = on.len() == 1 && !is_disputed;
        self.intend(self.members.clone());
        self.configure_all()?;
        self.start_copies(&on[..1])?;
        self.site.start(&self.members.ids())?;
        if !is_documented {
            on.iter().try_for_each(|&id| self.await_verdict(id))?;
        }
        Ok(())
    }

    fn move_data_aside(&self, id: u8) -> Result<()> {
        let server = &self.site.host(id).server;
        if server.files().exists() { server.wipe() } else { Ok(()) }
    }

    fn backup_file(&self, time: u64) -> String {
        self.site.dir.join(format!("backup-{time}.snap")).display().to_string()
    }
}
