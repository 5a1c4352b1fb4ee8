//! Compares this server's `server.N` lines with the membership, announces them if they were edited, and tells the operator while
//! they differ (decision 23). Also keeps the core's conflicts with the listed servers on disk (decision 28).

use std::collections::BTreeSet;

use ostler_engine::identity::Conflicts;
use ostler_engine::{Core, SharedState};
use ostler_tree::{LinesDifference, Membership, ServerLines, missing_lines};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ServerId, Zxid};

use crate::{DataError, DataPaths, SERVER_LINES_FILE, list_lines};

const CHECK_INTERVAL_MS: Millis = Millis(500);
/// Time after which a server that does not serve reports a difference. Until then it may be replaying older memberships.
const REPLAY_MS: Millis = Millis(3_000);
/// Time in which the server has rewritten its files, if it can, and has read them again.
const REWRITE_MS: Millis = Millis(5_000);

/// A difference between the lines and the membership, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinesNotice {
    pub text: String,
    /// Whether the files mislead about the voters, so that an operator may stop one too many.
    pub is_trouble: bool,
}

/// The part of a server's configuration that concerns its lines.
#[derive(Clone, Debug)]
pub struct LinesSettings {
    pub server: ServerId,
    pub lines: ServerLines,
    /// Whether `reconfig` is off.
    pub follows_edits: bool,
    /// A rollback to ZooKeeper needs the members that it had.
    pub is_migration_trial: bool,
    /// Whether the server has joined a cluster, and has none of its data yet.
    pub is_empty: bool,
}

pub struct LinesWatch {
    settings: LinesSettings,
    /// The lines before an edit that the membership has not followed yet.
    before_edit: Option<ServerLines>,
    /// Whether the membership has not had the servers of the lines since this disk joined.
    is_new_disk: bool,
    /// The conflicts on disk.
    conflicts: Conflicts,
    is_prospective: bool,
    was_only_member: bool,
    started: MonoTime,
    next_check: MonoTime,
    compared: Option<Inputs>,
    /// The voters when this server began to serve.
    first_voters: Option<BTreeSet<ServerId>>,
    /// The time since which the files have lacked lines that `reconfig` should have written.
    outdated_since: Option<MonoTime>,
    notice: Option<LinesNotice>,
}

/// A change to the files in `dataDir`. They must be written in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinesRecord {
    /// The membership has followed the edit to these lines.
    Followed(ServerLines),
    /// This server has become a member.
    Member,
    /// This server serves as the only member, although its lines list others.
    OnlyMember,
    Conflicts(Conflicts),
}

/// Everything on which the records depend.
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

impl LinesWatch {
    /// Reads and updates the records in `dataDir`. Without them a server follows no edit, which is no reason to stop, so errors go
    /// to `on_error`. Passes the stored `conflicts` to the core, which must not have run yet.
    pub fn open(
        settings: LinesSettings,
        core: &mut Core,
        conflicts: Conflicts,
        paths: &DataPaths,
        on_error: &mut dyn FnMut(DataError),
        now: MonoTime,
    ) -> LinesWatch {
        conflicts.iter().for_each(|(&server, &conflict)| core.record_conflict(server, conflict, now));
        let is_new_disk = settings.follows_edits
            && paths.begin_joined(&settings.lines, settings.is_empty).map_err(&mut *on_error) == Ok(true);
        let before_edit = paths.begin_lines(&settings.lines, settings.follows_edits).map_err(&mut *on_error);
        let before_edit = before_edit.ok().flatten();
        LinesWatch {
            settings,
            is_new_disk: is_new_disk && before_edit.is_none(),
            before_edit,
            conflicts,
            is_prospective: paths.is_prospective().map_err(on_error) == Ok(true),
            was_only_member: false,
            started: now,
            next_check: now,
            compared: None,
            first_voters: None,
            outdated_since: None,
            notice: None,
        }
    }

    pub fn is_due(&self, core: &Core, now: MonoTime) -> bool {
        now >= self.next_check || self.conflicts != *core.conflicts()
    }

    /// Compares the lines with the membership, and repeats the announcements. Returns the records that the caller must write.
    pub fn check(&mut self, core: &mut Core, state: &SharedState, now: MonoTime) -> Vec<LinesRecord> {
        self.next_check = now + CHECK_INTERVAL_MS;
        let file = core.lines_in_files().unwrap_or_else(|| self.settings.lines.clone());
        let mut records = self.compare(state.read().membership(), &file, core.is_serving(), now);
        if self.conflicts != *core.conflicts() {
            self.conflicts.clone_from(core.conflicts());
            records.push(LinesRecord::Conflicts(self.conflicts.clone()));
        }
        let is_edited =
            self.before_edit.is_some() || self.is_new_disk && self.compared.is_some_and(|it| it.is_final);
        let LinesSettings { server, lines, follows_edits, is_migration_trial, .. } = &self.settings;
        if *follows_edits
            && !is_migration_trial
            // After another edit, the leader would store the addresses of one and the other in turn.
            && file == *lines
            && (is_edited || core.is_edit_of_another_voter(*server, lines, now))
        {
            core.announce_edited_lines(lines, now);
        }
        if self.is_prospective {
            core.announce_prospective(*server);
        }
        records
    }

    /// Returns the warning for the operator, as of the last check.
    pub fn notice(&self) -> Option<&LinesNotice> {
        self.notice.as_ref()
    }

    fn compare(
        &mut self,
        members: &Membership,
        file: &ServerLines,
        is_serving: bool,
        now: MonoTime,
    ) -> Vec<LinesRecord> {
        let inputs = Inputs {
            version: members.version,
            members: members.members.len(),
            voters: members.voters.len(),
            // A server that serves has applied everything that was logged before it started.
            is_final: is_serving && members.pending.is_none(),
            is_known: !members.members.is_empty() && (is_serving || now.since(self.started) > REPLAY_MS),
        };
        let is_new = self.compared.replace(inputs) != Some(inputs);
        let records = if is_new && inputs.is_final { self.take_records(members) } else { Vec::new() };
        let is_member = members.lines().contains_key(&self.settings.server);
        let outdated = (inputs.is_final && is_member).then(|| self.describe_files(members, file)).flatten();
        self.outdated_since = outdated.as_ref().map(|_| self.outdated_since.unwrap_or(now));
        let has_lasted = self.outdated_since.is_some_and(|since| now.since(since) >= REWRITE_MS);
        let warning = || self.describe(members).map(|text| LinesNotice { text, is_trouble: false });
        self.notice = outdated.filter(|_| has_lasted).or_else(|| warning().filter(|_| inputs.is_known));
        records
    }

    /// Describes files that have other voters than the membership, or that `reconfig` could not bring up to date.
    fn describe_files(&mut self, members: &Membership, file: &ServerLines) -> Option<LinesNotice> {
        let voters =
            |lines: &ServerLines| BTreeSet::from_iter(lines.iter().filter(|it| it.1.votes()).map(|it| *it.0));
        let (stored, listed) = (voters(&members.lines()), voters(file));
        let has_other_voters = *self.first_voters.get_or_insert_with(|| stored.clone()) != stored;
        let LinesSettings { server, ref lines, follows_edits, .. } = self.settings;
        if follows_edits {
            // A readiness probe must not stall the restarts that complete an edit.
            let is_rolling =
                self.before_edit.is_some() || self.is_new_disk || file != lines || has_other_voters;
            let text = self.describe(members).filter(|_| stored != listed && !is_rolling)?;
            return Some(LinesNotice { text, is_trouble: true });
        }
        let ids =
            |ids: &mut dyn Iterator<Item = &ServerId>| Vec::from_iter(ids.map(ToString::to_string)).join(",");
        let (unlisted, extra) = (ids(&mut stored.difference(&listed)), ids(&mut listed.difference(&stored)));
        let missing = list_lines(&missing_lines(members.lines(), server, file));
        let add = if missing.is_empty() { "add their lines" } else { &format!("add these lines: {missing}") };
        let text = match (unlisted.is_empty(), extra.is_empty()) {
            (false, _) => format!(
                "its server.N lines lack voters ({unlisted}) that count toward the quorum; if they are gone, run `ostler reconfig \
                 --remove {unlisted}`. Otherwise {add}"
            ),
            (true, false) => format!(
                "its server.N lines have voters ({extra}) that have no vote; add them with `ostler reconfig --add`, or correct the \
                 lines from `ostler config`"
            ),
            (true, true) if missing.is_empty() => return None,
            (true, true) => {
                format!("its server.N lines are out of date, and its next start uses them; {add}")
            }
        };
        Some(LinesNotice { text, is_trouble: stored != listed })
    }

    fn take_records(&mut self, members: &Membership) -> Vec<LinesRecord> {
        let (LinesSettings { server, lines, follows_edits, .. }, mut records) = (&self.settings, Vec::new());
        if self.before_edit.take_if(|before| members.has_followed(*server, before, lines)).is_some() {
            records.push(LinesRecord::Followed(lines.clone()));
        }
        // Another address may be only another name for the same host.
        if self.is_new_disk
            && matches!(members.difference(*server, lines), None | Some(LinesDifference::Address(_)))
        {
            self.is_new_disk = false;
            records.push(LinesRecord::Followed(lines.clone()));
        }
        if self.is_prospective && members.lines().contains_key(server) {
            self.is_prospective = false;
            records.push(LinesRecord::Member);
        }
        if !follows_edits && !self.was_only_member && lines.len() > 1 && members.lines().keys().eq([server]) {
            self.was_only_member = true;
            records.push(LinesRecord::OnlyMember);
        }
        records
    }

    fn describe(&self, members: &Membership) -> Option<String> {
        let LinesSettings { server, ref lines, follows_edits, is_migration_trial, .. } = self.settings;
        if self.is_prospective && !members.lines().contains_key(&server) {
            let remedy = if follows_edits {
                "add its server.N line on the members and restart them in turn"
            } else {
                "add it with `ostler reconfig --add`"
            };
            return Some(format!("server {server} is not a member and has no vote; {remedy}"));
        }
        let difference = members.difference(server, lines).filter(|_| follows_edits)?;
        let what = match difference {
            LinesDifference::Added(server) => format!("server {server} is missing"),
            LinesDifference::Removed(server) => format!("server {server} is still listed"),
            LinesDifference::Role(server) => format!("server {server} has another role"),
            LinesDifference::Address(server) => format!("server {server} has another address"),
        };
        let (voters, needed) = (members.voters.len(), Quorum::of(members.voters.len()).size());
        let remedy = if is_migration_trial {
            "edits take effect only at a restart after the migration trial".to_owned()
        } else if self.before_edit.is_some() || self.is_new_disk {
            format!("they take effect once {needed} of the {voters} voters run with the same edited lines")
        } else {
            format!(
                "correct them from `ostler config`. To change the members instead, give {needed} of the {voters} voters \
                 these lines, empty the file {SERVER_LINES_FILE} in dataDir on one of them, and restart it"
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

impl LinesRecord {
    /// # Errors
    /// Fails on an I/O error.
    pub fn write(&self, paths: &DataPaths) -> Result<(), DataError> {
        match self {
            LinesRecord::Followed(lines) => paths.record_lines(lines),
            LinesRecord::Member => paths.set_prospective(false),
            LinesRecord::OnlyMember => paths.mark_only_member(),
            LinesRecord::Conflicts(conflicts) => paths.store_conflicts(conflicts),
        }
    }
}
