//! Runs [`ostler_node::LinesWatch`]: writes its records, and logs and publishes its notice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use ostler_config::ServerConfig;
use ostler_datadir::recovery;
use ostler_engine::{Core, SharedState};
use ostler_node::{DataError, DataPaths, LinesRecord, LinesSettings, LinesWatch};
use ostler_types::time::MonoTime;

use crate::faults::Faults;

pub struct LinesTask {
    watch: LinesWatch,
    admits_prospects: bool,
    paths: DataPaths,
    /// The thread that writes the last record.
    writer: Option<JoinHandle<()>>,
    has_unstored_conflicts: Arc<AtomicBool>,
}

/// Whether a server that is no member can authenticate. The secret that the servers generate is given only to members.
pub(crate) fn has_configured_secret(config: &ServerConfig) -> bool {
    config.quorum.secret_file.is_some() || config.quorum.logins.is_some()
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
            admits_prospects: has_configured_secret(config) && !config.sessions.is_migration_trial,
            paths,
            writer: None,
            has_unstored_conflicts: Arc::default(),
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
        let retry = self
            .has_unstored_conflicts
            .swap(false, Ordering::Relaxed)
            .then(|| LinesRecord::Conflicts(core.conflicts().clone()));
        for record in self.watch.check(core, state, now).into_iter().chain(retry) {
            // The core must not wait for a disk.
            let (paths, thread) =
                (self.paths.clone(), std::thread::Builder::new().name("ostler-lines".to_owned()));
            let (previous, must_retry) = (self.writer.take(), self.has_unstored_conflicts.clone());
            let write = move || {
                let _ = previous.map(JoinHandle::join);
                if let Err(error) = record.write(&paths) {
                    must_retry.fetch_or(matches!(record, LinesRecord::Conflicts(_)), Ordering::Relaxed);
                    warn(error);
                }
            };
            self.writer = thread.spawn(write).map_err(warn).ok();
        }
        let notice = self.watch.notice();
        if faults.set_lines_notice(notice) {
            match notice {
                Some(notice) => tracing::warn!("{notice}"),
                None => tracing::info!("the server.N lines match the members"),
            }
        }
    }
}

impl Drop for LinesTask {
    fn drop(&mut self) {
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

fn warn(error: impl std::fmt::Display) {
    tracing::warn!(%error, "cannot keep track of edits to the server.N lines, or of conflicts with their servers");
}
