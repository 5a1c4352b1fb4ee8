//! Steps that replace ZooKeeper by Ostler and back, as in `docs/manual/migration.md`.

use std::fs;
use std::path::PathBuf;

use super::check::Check;
use super::operator::Operator;
use super::step::Release;
use crate::Result;
use crate::server::{copy_files, file};

/// ZooKeeper's directory in `dataDir`.
const VERSION_2: &str = "version-2";

impl Operator {
    /// Replaces the program on all hosts at once, if they run ZooKeeper.
    pub fn take_over(&mut self) -> Result<bool> {
        if !self.runs_release(Release::Zookeeper) {
            return Ok(false);
        }
        if self.is_changing {
            self.settle()?;
        }
        self.site.stop_all()?;
        self.start_release(Release::Current).map(|()| true)
    }

    /// Stops all servers under the current faults, and starts ZooKeeper on an export.
    pub fn export(&mut self) -> Result<()> {
        self.remove_copies()?;
        self.settle_if_needed()?;
        self.freeze_faults()?;
        let leader = self.site.leader();
        self.site.stop_all()?;
        self.site.faults.is_frozen = false;
        self.site.heal()?;

        let mut ids = self.members.ids();
        ids.sort_by_key(|&id| Some(id) != leader);
        let export = self.export_newest(&ids)?;
        for id in ids {
            self.site.empty(id)?;
            let target = self.site.host(id).server.data().join(VERSION_2);
            file(&target, copy_files(&export.join(VERSION_2), &target))?;
        }
        self.uses_reconfig = false;
        self.start_release(Release::Zookeeper)?;
        self.settle()
    }

    /// Returns an export that the command gave no reason to doubt. The operator tries the first server's directory alone,
    /// and compares the logs only after a warning or a refusal.
    fn export_newest(&mut self, ids: &[u8]) -> Result<PathBuf> {
        let dir = self.site.dir.join(format!("export-{}", self.outcome.steps));
        file(&dir, fs::create_dir(&dir))?;
        let data: Vec<_> =
            ids.iter().map(|&id| self.site.host(id).server.data().display().to_string()).collect();
        let alone = dir.join("alone");
        let output = self.site.run(&[
            "export-zookeeper",
            &data[0],
            "--json",
            "--into",
            &alone.display().to_string(),
        ])?;
        if output.succeeded && output.json()["completeness"].as_str().is_none_or(|it| it == "proven") {
            return Ok(alone);
        }
        let mut comparisons = Vec::new();
        for (id, data) in ids.iter().zip(&data).filter(|(id, _)| self.members.0[id]) {
            let report = dir.join(format!("{id}.json"));
            file(&report, fs::write(&report, self.site.run(&["check", "--json", data])?.stdout))?;
            comparisons.push(format!("--compare={}", report.display()));
        }
        let mut refusals = String::new();
        for (id, data) in ids.iter().zip(&data) {
            let export = dir.join(id.to_string());
            let target = export.display().to_string();
            let mut arguments = vec!["export-zookeeper", data, "--into", &target];
            arguments.extend(comparisons.iter().map(String::as_str));
            let output = self.site.run(&arguments)?;
            if output.succeeded {
                return Ok(export);
            }
            refusals += &output.stderr;
        }
        Err(Check::Procedure.broken(format!("no server's data can be exported:\n{refusals}")))
    }

    fn start_release(&mut self, release: Release) -> Result<()> {
        self.intend(self.members.clone());
        self.configure_all()?;
        let ids = self.members.ids();
        ids.iter().for_each(|&id| self.site.install(id, release));
        self.site.start(&ids)
    }
}
