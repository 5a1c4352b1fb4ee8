//! Runs [`ostler_node::LinesWatch`]: writes its records, and logs and publishes its notice.

use ostler_config::ServerConfig;
use ostler_datadir::recovery;
use ostler_engine::{Core, SharedState};
use ostler_node::{DataPaths, LinesSettings, LinesWatch};
use ostler_types::time::MonoTime;

use crate::faults::Faults;

pub struct LinesTask {
    watch: LinesWatch,
    admits_prospects: bool,
    paths: DataPaths,
}

/// Whether a server that is no member can authenticate. The secret that the servers generate is given only to members.
pub(crate) fn has_configured_secret(config: &ServerConfig) -> bool {
    config.quorum.secret_file.is_some() || config.quorum.logins.is_some()
}

impl LinesTask {
    /// Returns `None` without server lines.
    pub fn open(config: &ServerConfig, now: MonoTime) -> Option<LinesTask> {
        let (ensemble, paths) = (config.ensemble.as_ref()?, recovery::data_paths(&config.data));
        let settings = LinesSettings {
            server: ensemble.server_id,
            lines: ensemble.servers.clone(),
            follows_edits: !config.reconfig_enabled,
            is_migration_trial: config.sessions.is_migration_trial,
        };
        Some(LinesTask {
            watch: LinesWatch::open(settings, &paths, &mut warn, now),
            admits_prospects: has_configured_secret(config) && !config.sessions.is_migration_trial,
            paths,
        })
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
        if !self.watch.is_due(now) {
            return;
        }
        for record in self.watch.check(core, state, now) {
            // The core must not wait for a disk.
            let (paths, thread) =
                (self.paths.clone(), std::thread::Builder::new().name("ostler-lines".to_owned()));
            if let Err(error) = thread.spawn(move || record.write(&paths).unwrap_or_else(warn)) {
                warn(error);
            }
        }
        let notice = self.watch.notice();
        if notice != faults.lines_notice().as_deref() {
            match notice {
                Some(notice) => tracing::warn!("{notice}"),
                None => tracing::info!("the server.N lines match the members"),
            }
            faults.set_lines_notice(notice.map(str::to_owned));
        }
    }
}

fn warn(error: impl std::fmt::Display) {
    tracing::warn!(%error, "cannot keep track of edits to the server.N lines");
}
