//! Steps that save and restore a backup, as in `docs/manual/backup.md`.

use super::check::Check;
use super::operator::Operator;
use super::step::Release;
use crate::Result;

impl Operator {
    pub fn back_up(&mut self) -> Result<bool> {
        if !self.has_settled {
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

    pub fn restore(&mut self, id: u8) -> Result<bool> {
        let Some(backup) = self.backup.filter(|_| self.members.voters().contains(&id)) else {
            return Ok(false);
        };
        self.site.stop_all()?;
        self.site.ledger.lock().revert_to(backup);
        for host in self.site.select(|_| true) {
            self.site.discard_standalone_write(host);
            let server = &self.site.host(host).server;
            if server.files().exists() {
                server.wipe()?;
            }
            self.site.install(host, Release::Current);
            self.site.host_mut(host).is_damaged = false;
        }
        let data = self.site.host(id).server.data().display().to_string();
        let output = self.site.run(&["snapshot", "restore", &self.backup_file(backup), "--into", &data])?;
        if !output.succeeded {
            return Err(Check::Procedure.broken(format!("snapshot restore: {}", output.stderr)));
        }
        self.uses_reconfig = true;
        self.intend(self.members.clone());
        self.configure_all()?;
        self.site.restart(id, |_| Ok(()))?;
        self.site.start(&self.members.ids())?;
        if self.members.0.len() > 1 {
            self.request_members()?;
        }
        Ok(true)
    }

    fn backup_file(&self, time: u64) -> String {
        self.site.dir.join(format!("backup-{time}.snap")).display().to_string()
    }
}
