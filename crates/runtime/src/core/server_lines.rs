//! Runs [`ostler_node::LinesWatch`]: writes its records, and logs and publishes its notice.

use std::mem::discriminant;
use std::thread::JoinHandle;

use ostler_config::ServerConfig;
use ostler_datadir::recovery;
use ostler_engine::{Core, SharedState};
use ostler_node::{DataError, DataPaths, LinesRecord, LinesSettings, LinesWatch};
use ostler_platform::log_rate_limit::{self, Line};
use ostler_types::time::MonoTime;

use crate::faults::Faults;

pub struct LinesTask {
    watch: LinesWatch,
    admits_prospects: bool,
    paths: DataPaths,
    /// The records that wait for the writer, oldest first.
    queued: Vec<LinesRecord>,
    /// The thread that writes records, because the core must not wait for a disk.
    writer: Option<JoinHandle<Vec<LinesRecord>>>,
}

/// Whether a server that is no member can authenticate. The secret that the servers generate is given only to members.
pub(crate) fn has_configured_secret(config: &ServerConfig) -> bool {
    config.quorum.secret_file.is_some() || config.quorum.logins.is_some()
}

/// Whether a server that is no member yet may serve as a learner.
pub(crate) fn admits_prospects(config: &ServerConfig) -> bool {
    has_configured_secret(config) && !config.sessions.is_migration_trial
}

impl LinesTask {
    /// Returns `None` without server lines.
    pub fn open(
        config: &ServerConfig,
        core: &mut Core,
        now: MonoTime,
    ) -> Result<Option<LinesTask>, DataError> {
        let Some(ensemble) = &config.ensemble else { return Ok(None) };
        let paths = recovery::data_paths(&config.data);
        let settings = LinesSettings {
            server: ensemble.server_id,
            lines: ensemble.servers.clone(),
            follows_edits: !config.reconfig_enabled,
            is_migration_trial: config.sessions.is_migration_trial,
            is_empty: core.status().membership.voters.is_empty(),
        };
        Ok(Some(LinesTask {
            watch: LinesWatch::open(settings, core, paths.conflicts()?, &paths, &mut warn, now),
            admits_prospects: admits_prospects(config),
            paths,
            writer: None,
            queued: Vec::new(),
        }))
    }

    pub(crate) fn admits_prospects(&self) -> bool {
        self.admits_prospects
    }

    pub(crate) fn run_if_due(
        &mut self,
        core: &mut Core,
        state: &SharedState,
        faults: &Faults,
        now: MonoTime,
    ) {
        if !self.watch.is_due(core, now) {
            return;
        }
        self.queued.extend(self.watch.check(core, state, now));
        if self.writer.as_ref().is_none_or(JoinHandle::is_finished) {
            self.join_writer();
            self.start_writer();
        }
        let notice = self.watch.notice();
        if faults.set_lines_notice(notice) {
            match notice {
                Some(notice) => tracing::warn!("{}", notice.text),
                None => tracing::info!("the server.N lines match the members"),
            }
        }
    }

    fn start_writer(&mut self) {
        if self.queued.is_empty() {
            return;
        }
        let (records, paths) = (self.queued.clone(), self.paths.clone());
        match std::thread::Builder::new()
            .name("ostler-lines".to_owned())
            .spawn(move || write(records, &paths))
        {
            Ok(writer) => (self.writer, self.queued) = (Some(writer), Vec::new()),
            Err(error) => warn(error),
        }
    }

    fn join_writer(&mut self) {
        if let Some(Ok(unwritten)) = self.writer.take().map(JoinHandle::join) {
            self.queued.splice(..0, unwritten);
        }
    }
}

impl Drop for LinesTask {
    fn drop(&mut self) {
        self.join_writer();
        write(std::mem::take(&mut self.queued), &self.paths);
    }
}

/// Writes records in order. Returns those that have failed, unless a later one of their kind replaces them.
fn write(records: Vec<LinesRecord>, paths: &DataPaths) -> Vec<LinesRecord> {
    let mut unwritten = Vec::new();
    for record in records {
        unwritten.retain(|earlier| discriminant(earlier) != discriminant(&record));
        if record.write(paths).map_err(warn).is_err() {
            unwritten.push(record);
        }
    }
    unwritten
}

fn warn(error: impl std::fmt::Display) {
    let line =
        Line::warning("cannot keep track of edits to the server.N lines, or of conflicts with their servers");
    if let Some(text) = log_rate_limit::due(line) {
        tracing::warn!(%error, "{text}");
    }
}

#[cfg(test)]
mod tests {
    use ostler_engine::identity::{Conflict, Conflicts};

    use super::*;

    #[test]
    fn only_the_newest_conflicts_are_written_again_after_a_failure() {
        let directory = tempfile::tempdir().unwrap();
        let config = ostler_config::standalone_default(&ostler_config::Overrides::default()).unwrap().config;
        let paths = DataPaths { data_dir: directory.path().to_owned(), ..recovery::data_paths(&config.data) };
        let conflicts = |server: u8| Conflicts::from([(server.into(), Conflict::OtherCluster)]);
        let subdirectory = directory.path().join(ostler_storage::SUBDIRECTORY);
        std::fs::write(&subdirectory, "").unwrap();
        let unwritten = write([2, 3].map(conflicts).map(LinesRecord::Conflicts).into(), &paths);
        assert_eq!(unwritten.len(), 1);
        std::fs::remove_file(&subdirectory).unwrap();
        std::fs::create_dir(&subdirectory).unwrap();
        assert_eq!(write(unwritten, &paths), []);
        assert_eq!(paths.conflicts().unwrap(), conflicts(3));
    }
}
