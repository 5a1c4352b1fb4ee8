//! Compares this server's `server.N` lines with the membership, announces them if they were edited, and tells the operator while
//! they differ (decision 23).

use ostler_config::ServerConfig;
use ostler_datadir::recovery;
use ostler_engine::Core;
use ostler_node::{DataError, DataPaths, SERVER_LINES_FILE};
use ostler_tree::{LinesDifference, Membership, ServerLines};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ServerId, Zxid};

use crate::faults::Faults;

const CHECK_INTERVAL_MS: Millis = Millis(500);
/// Time after which a server that does not serve reports a difference. Until then it may be replaying older memberships.
const REPLAY_MS: Millis = Millis(3_000);

pub struct LinesWatch {
    server: ServerId,
    lines: ServerLines,
    /// The lines before an edit that the membership has not followed yet.
    before_edit: Option<ServerLines>,
    /// Whether `reconfig` is off.
    follows_edits: bool,
    /// A rollback to ZooKeeper needs the members that it had.
    is_migration_trial: bool,
    is_prospective: bool,
    admits_prospects: bool,
    paths: DataPaths,
    started: MonoTime,
    next_check: MonoTime,
    compared: Option<Inputs>,
}

/// Everything on which the result of a comparison depends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Inputs {
    version: Zxid,
    members: usize,
    voters: usize,
    /// Whether the membership is the latest, and no change is pending.
    is_final: bool,
    /// Whether a difference is worth reporting.
    is_known: bool,
}

/// Whether a server that is no member can authenticate. The secret that the servers generate is given only to members.
pub(crate) fn has_configured_secret(config: &ServerConfig) -> bool {
    config.quorum.secret_file.is_some() || config.quorum.logins.is_some()
}

impl LinesWatch {
    /// Reads the records in `dataDir`, and creates the first one. Returns `None` without server lines.
    pub fn open(config: &ServerConfig, now: MonoTime) -> Option<LinesWatch> {
        let (ensemble, paths) = (config.ensemble.as_ref()?, recovery::data_paths(&config.data));
        let (lines, follows_edits) = (ensemble.servers.clone(), !config.reconfig_enabled);
        let before_edit = match or_warn(paths.recorded_lines()) {
            Some(Some(recorded)) if recorded == lines => None,
            Some(Some(recorded)) if follows_edits => Some(recorded),
            Some(_) => or_warn(paths.record_lines(&lines)).and(None),
            None => None,
        };
        Some(LinesWatch {
            server: ensemble.server_id,
            lines,
            before_edit,
            follows_edits,
            is_migration_trial: config.sessions.is_migration_trial,
            is_prospective: or_warn(paths.is_prospective()) == Some(true),
            admits_prospects: has_configured_secret(config) && !config.sessions.is_migration_trial,
            paths,
            started: now,
            next_check: now,
            compared: None,
        })
    }

    pub(crate) fn admits_prospects(&self) -> bool {
        self.admits_prospects
    }

    pub(crate) fn is_due(&self, now: MonoTime) -> bool {
        now >= self.next_check
    }

    /// Compares the lines with the membership unless nothing has changed, and updates the notice for the operator.
    pub(crate) fn compare(&mut self, members: &Membership, is_serving: bool, faults: &Faults, now: MonoTime) {
        self.next_check = now + CHECK_INTERVAL_MS;
        let inputs = Inputs {
            version: members.version,
            members: members.members.len(),
            voters: members.voters.len(),
            // A server that serves has applied everything that was logged before it started.
            is_final: is_serving && members.pending.is_none(),
            is_known: !members.members.is_empty() && (is_serving || now.since(self.started) > REPLAY_MS),
        };
        if self.compared.replace(inputs) == Some(inputs) {
            return;
        }
        if inputs.is_final {
            self.update_records(members);
        }
        let notice = if inputs.is_known { self.notice(members) } else { None };
        if notice != faults.lines_notice() {
            match &notice {
                Some(notice) => tracing::warn!("{notice}"),
                None => tracing::info!("the server.N lines match the members"),
            }
            faults.set_lines_notice(notice);
        }
    }

    pub(crate) fn announce(&self, core: &mut Core, now: MonoTime) {
        if self.before_edit.is_some() && !self.is_migration_trial {
            core.announce_edited_lines(&self.lines, now);
        }
        if self.is_prospective {
            core.announce_prospective(self.server);
        }
    }

    fn update_records(&mut self, members: &Membership) {
        if self.before_edit.take_if(|before| members.has_followed(self.server, before, &self.lines)).is_some()
        {
            let lines = self.lines.clone();
            self.write(move |paths| paths.record_lines(&lines));
        }
        if self.is_prospective && members.lines().contains_key(&self.server) {
            self.is_prospective = false;
            self.write(|paths| paths.set_prospective(false));
        }
    }

    /// The core must not wait for a disk. Each file changes at most once in a process, so the writes need no order.
    fn write(&self, write: impl FnOnce(&DataPaths) -> Result<(), DataError> + Send + 'static) {
        let paths = self.paths.clone();
        let thread = std::thread::Builder::new().name("ostler-lines".to_owned());
        or_warn(thread.spawn(move || or_warn(write(&paths))));
    }

    fn notice(&self, members: &Membership) -> Option<String> {
        if self.is_prospective && !members.lines().contains_key(&self.server) {
            let remedy = if self.follows_edits {
                "add its server.N line on the members and restart them in turn"
            } else {
                "add it with `ostler reconfig --add`"
            };
            return Some(format!("server {} is not a member and has no vote; {remedy}", self.server));
        }
        let difference = members.difference(self.server, &self.lines).filter(|_| self.follows_edits)?;
        let what = match difference {
            LinesDifference::Added(server) => format!("server {server} is missing"),
            LinesDifference::Removed(server) => format!("server {server} is still listed"),
            LinesDifference::Role(server) => format!("server {server} has another role"),
            LinesDifference::Address(server) => format!("server {server} has another address"),
        };
        let remedy = if self.is_migration_trial {
            "edits take effect only at a restart after the migration trial".to_owned()
        } else if self.before_edit.is_some() {
            let needed = members.voters.len() / 2 + 1;
            format!(
                "they take effect once {needed} of the {} voters run with the same edited lines",
                members.voters.len()
            )
        } else {
            format!(
                "correct them from `ostler config`. To change the members instead, empty the file {SERVER_LINES_FILE} in \
                 dataDir on a majority of the voters, and restart those"
            )
        };
        let lost = match difference {
            LinesDifference::Removed(server) if members.lines()[&server].votes() => {
                ". If a majority is lost for good, see `ostler recover --help`"
            }
            _ => "",
        };
        Some(format!("the server.N lines differ from the membership, in which {what}; {remedy}{lost}"))
    }
}

/// Without its records a server follows no edit, which is no reason to stop.
fn or_warn<T>(result: Result<T, impl std::fmt::Display>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(%error, "cannot keep track of edits to the server.N lines"))
        .ok()
}
