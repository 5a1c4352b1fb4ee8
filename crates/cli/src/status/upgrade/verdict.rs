//! Decides from the status of all servers whether one of them can be stopped.

use std::collections::BTreeMap;

use ostler_client::ServerAddress;
use ostler_diagnosis::counted;
use ostler_diagnosis::health::note::{Class, Kind};
use ostler_diagnosis::health::{Level, Name, Problem, Scope, Server, Service, leaderless, ranking};
use ostler_diagnosis::survival::Fault;
use serde::Serialize;

use super::super::health::{notes_of, ranked_notes, to_diagnosis};
use super::super::stats::Mode;
use super::super::{ServerStatus, State};
use super::sample::{Sample, release_number};
use crate::page::Page;

/// Indentation of reasons and notes.
const INDENT: &str = "  ";
/// Age in seconds above which a new backup is recommended.
const OLD_BACKUP: u64 = 86_400;
/// Name of the querying side in diagnosis messages.
const ME: &str = "this machine";
const WAIT: &str = "Wait for it to catch up.";

/// State of the scheduled backups, according to `mntr`.
#[derive(Clone, Copy, Debug)]
pub(super) enum BackupStatus {
    /// Age of the newest backup in seconds.
    Age(u64),
    /// No server reports a backup.
    NotFound,
    /// No server reports a backup, but at least one does not allow `mntr`.
    NotAllowed,
    /// No server reports a backup, but at least one did not respond to `mntr`.
    NoResponse,
}

/// Result of an upgrade check.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    #[serde(rename = "safe")]
    is_safe: bool,
    /// Address of the server to be stopped.
    server: String,
    /// Its server id, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i64>,
    /// Reasons not to stop the server.
    pub(super) reasons: Vec<Problem>,
    /// Informational notes.
    notes: Vec<String>,
    /// Age of the newest backup in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_age_s: Option<u64>,
    members: Vec<ServerStatus>,
}

impl Verdict {
    /// Returns a negative verdict for lack of information. `gap` is the cause.
    pub(super) fn unknown(server: &ServerAddress, gap: &str, remedy: &str) -> Verdict {
        Verdict::refusal(server, problem(format!("Ensemble state unknown: {gap}."), remedy))
    }

    pub(super) fn refusal(server: &ServerAddress, reason: Problem) -> Verdict {
        Verdict {
            is_safe: false,
            server: server.to_string(),
            id: None,
            reasons: vec![reason],
            notes: Vec::new(),
            backup_age_s: None,
            members: Vec::new(),
        }
    }

    pub(super) fn new(sample: Sample, backup_status: BackupStatus) -> Verdict {
        let reasons = reasons(&sample);
        let Sample { answers, stopped, .. } = sample;
        let server = &answers[stopped].member;
        let is_reason = |note: &String| reasons.iter().any(|reason| note.starts_with(&reason.text));
        let notes = notes(&answers, stopped)
            .into_iter()
            .filter(|note| !is_reason(note))
            .chain([backup(backup_status)])
            .collect();
        Verdict {
            is_safe: reasons.is_empty(),
            server: server.address.to_string(),
            id: server.id,
            reasons,
            notes,
            backup_age_s: match backup_status {
                BackupStatus::Age(age_s) => Some(age_s),
                BackupStatus::NotFound | BackupStatus::NotAllowed | BackupStatus::NoResponse => None,
            },
            members: answers,
        }
    }

    pub(super) fn is_safe(&self) -> bool {
        self.is_safe
    }

    /// Formats the result, followed by one line per reason and note.
    pub(super) fn text(&self, page: Page) -> String {
        let server = match self.id {
            Some(id) => format!("Server {id} ({})", self.server),
            None => self.server.clone(),
        };
        let answer = match (self.is_safe, self.members.len()) {
            (true, 1) => "can be stopped now.",
            (true, _) => "can be stopped now: clients of the other servers are not affected.",
            (false, _) => "should not be stopped now.",
        };
        let reasons = self.reasons.iter().map(|Problem { text, remedy, .. }| format!("{text} {remedy}"));
        let mut text = format!("{server} {answer}\n");
        for line in reasons.chain(self.notes.iter().cloned()) {
            text += &format!("{INDENT}{}\n", line.trim_end());
        }
        page.prose(&text)
    }
}

fn problem(text: impl Into<String>, remedy: impl Into<String>) -> Problem {
    Problem { level: Level::Critical, server: None, text: text.into(), remedy: remedy.into() }
}

fn mode(answer: &ServerStatus) -> Option<Mode> {
    Some(answer.state.stats()?.mode)
}

/// Returns the reasons not to stop the server.
pub(super) fn reasons(sample: &Sample) -> Vec<Problem> {
    let (answers, stopped) = (&sample.answers, sample.stopped);
    let others = || answers.iter().enumerate().filter(|(at, _)| *at != stopped).map(|(_, answer)| answer);
    let mut reasons = super::rehearsal::reasons(sample);
    if answers.len() == 1 {
        return reasons;
    }

    let (survival, id) = (sample.survival(), sample.id(stopped));
    let (voters, needed) = (survival.voters(), survival.quorum());
    if !survival.can_stop(id) {
        let left = survival.counting_without(Some(id));
        let text = format!(
            "Quorum would be lost: {left} of {voters} voters would remain and {needed} are needed. Writes would block until it restarts."
        );
        let remedy = match left + 1 == voters {
            true => {
                "Add a server first, or stop it during low traffic: clients wait and keep their sessions."
            }
            false => "",
        };
        reasons.push(problem(text, remedy));
    }
    // Even with a quorum, some server might not reach the next leader.
    if let Some(links) =
        survival.missing_links(Some(id)).filter(|_| sample.stops_leader() || !reasons.is_empty())
    {
        reasons.push(problem(
            format!("The remaining voters are not fully connected: {links}."),
            "Check the network and the firewalls between them, and whether large packets pass (MTU).",
        ));
    }

    let reports = |answer: &ServerStatus, kind| notes_of(answer).iter().any(|note| note.kind == kind);
    if answers[stopped].member.votes()
        && voters > 1
        && others().filter(|it| it.member.votes()).all(|it| reports(it, Kind::Drained))
    {
        reasons.push(problem("All other voters are drained.", "Run `ostler undrain` for one of them first."));
    }

    let servers: Vec<Server> = answers.iter().map(to_diagnosis).collect();
    let serving = servers
        .iter()
        .filter(|server| matches!(server.service, Service::Full { .. } | Service::Untold { .. }));
    reasons.extend(leaderless(&serving.cloned().collect::<Vec<_>>()));
    for (at, server) in servers.iter().enumerate() {
        if at != stopped {
            reasons.extend(server.outage(false, ME));
            reasons.extend(behind(sample, at, &server.name, survival.fault(sample.id(at))));
        }
        // The server's own failure may be the reason for stopping it. Its notes about the ensemble still count.
        let notes =
            notes_of(&answers[at]).iter().filter(|note| at != stopped || note.class != Class::Trouble);
        reasons.extend(notes.filter(|note| note.is_pressing()).filter_map(|note| note.problem(server)));
    }
    if answers.iter().any(|answer| reports(answer, Kind::MembershipChange)) {
        reasons.push(problem(
            "A membership change is in progress.",
            "Wait for the reconfig, the edited server.N lines or the replacement of an empty disk to take effect.",
        ));
    }
    reasons
}

/// Returns a problem if the server at index `at` serves, but does not count.
fn behind(sample: &Sample, at: usize, name: &Name, fault: Option<Fault>) -> Option<Problem> {
    let stats = sample.answers[at].state.stats()?;
    let lag = sample.behind(at).map(|zxid| zxid.lag(sample.newest));
    let (state, remedy) = match (lag, fault) {
        (Some(Some(lag)), _) if stats.zxid < sample.newest => (format!("is {lag} transactions behind"), WAIT),
        (Some(None), _) if stats.zxid < sample.newest => {
            ("has not synchronized with the current leader yet".into(), WAIT)
        }
        (Some(_), _) | (_, Some(Fault::Lagging)) => (
            "has not stored recent writes".into(),
            "Wait for it to catch up, or check the disk of its dataLogDir.",
        ),
        (_, Some(Fault::Joining)) => ("has no vote yet".into(), WAIT),
        (_, Some(Fault::NotServing)) if stats.trouble.is_none() && stats.mode != Mode::ReadOnly => {
            ("has recently not been serving".into(), "Wait, or see its log.")
        }
        _ => return None,
    };
    Some(problem(format!("{name} {state}."), remedy))
}

/// Returns the informational notes.
fn notes(answers: &[ServerStatus], stopped: usize) -> Vec<String> {
    let server = &answers[stopped];
    let mut notes = Vec::new();
    if answers.len() == 1 {
        notes.push(
            "Standalone server: clients wait until it restarts, and keep their sessions if it does so within their timeouts."
                .to_owned(),
        );
    }
    if mode(server) == Some(Mode::Leader) {
        notes.push(
            "It is the leader and transfers leadership before stopping. Restart the leader last to change leaders only once."
                .to_owned(),
        );
    }
    if let Service::No { .. } | Service::Silent = to_diagnosis(server).service {
        notes.push("It is not currently serving.".to_owned());
    }
    notes.extend(releases(answers, stopped));
    let (servers, reported): (Vec<_>, Vec<_>) =
        answers.iter().map(|it| (to_diagnosis(it), ranked_notes(it))).unzip();
    let problems = ranking::problems(&servers, &reported, Scope::Ensemble, "").into_iter();
    let warnings = problems.filter(|ranked| ranked.note.is_some_and(|note| note.class == Class::Warning));
    notes.extend(warnings.map(|ranked| format!("{} {}", ranked.problem.text, ranked.problem.remedy)));
    notes
}

/// Returns a note on the age of the newest backup.
fn backup(status: BackupStatus) -> String {
    let age_s = match status {
        BackupStatus::Age(age_s) => age_s,
        BackupStatus::NotFound => {
            return "No backup found. Create one with `ostler snapshot save`.".to_owned();
        }
        BackupStatus::NoResponse => {
            return "Backup status unknown: a server did not respond to mntr.".to_owned();
        }
        BackupStatus::NotAllowed => {
            return "Backup status unknown: add mntr to 4lw.commands.whitelist.".to_owned();
        }
    };
    let (count, unit) = match age_s {
        172_800.. => (age_s / 86_400, "day"),
        7_200.. => (age_s / 3_600, "hour"),
        _ => (age_s / 60, "minute"),
    };
    let remedy = if age_s > OLD_BACKUP { " Create a new one with `ostler snapshot save`." } else { "" };
    format!("The newest backup is {} old.{remedy}", counted(count as usize, unit))
}

/// Returns notes on mixed releases, if the servers run more than one.
fn releases(answers: &[ServerStatus], stopped: usize) -> Vec<String> {
    let release = |answer: &ServerStatus| match &answer.state {
        State::Serving(stats) => stats.release.clone(),
        State::NotServing { .. } | State::Unclear { .. } | State::Unreachable { .. } => None,
    };
    let mut servers: BTreeMap<(Vec<u64>, String), Vec<String>> = BTreeMap::new();
    for answer in answers {
        if let Some(release) = release(answer) {
            let name =
                answer.member.id.map_or_else(|| answer.member.address.to_string(), |id| id.to_string());
            servers.entry((release_number(&release), release)).or_default().push(name);
        }
    }
    let Some(((_, oldest), with_oldest)) = servers.first_key_value().filter(|_| servers.len() > 1) else {
        return Vec::new();
    };
    let list = servers.iter().map(|((_, release), names)| format!("{release} on {}", names.join(", ")));
    let mut notes = vec![format!(
        "Servers run different but compatible releases: {}.",
        list.collect::<Vec<_>>().join("; ")
    )];
    if with_oldest.len() == 1 && release(&answers[stopped]).as_ref() == Some(oldest) {
        notes.push(format!(
            "It is the last server on release {oldest}. Once all servers are upgraded, the log may contain entries that \
             {oldest} cannot read: a downgrade then requires a backup."
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use ostler_types::member::Role;

    use super::super::super::members::Member;
    use super::super::super::stats::Zxid;
    use super::*;

    const NEWEST: Zxid = Zxid(0x1_0000_0100);

    /// Builds the status of servers 1, 2 and so on from the trailing lines of their `srvr` responses.
    fn answers(lines: &[&str]) -> Vec<ServerStatus> {
        let answer = |(id, lines): (i64, &&str)| {
            let role = if lines.contains("observer") { Role::Observer } else { Role::Participant };
            let state = match *lines {
                "silent" => State::Unreachable { error: "timed out".into() },
                lines => State::read(&format!(
                    "Zookeeper version: 3.9.5-ostler-0.2.0, built on 2026-11-20 00:00 UTC\nZxid: 0x100000100\n{lines}\n"
                )),
            };
            let address = format!("zk{id}:2181").parse().unwrap();
            ServerStatus { member: Member { id: Some(id), role: Some(role), address }, state }
        };
        (1..).zip(lines).map(answer).collect()
    }

    fn decide(answers: Vec<ServerStatus>, stopped: usize, backup: BackupStatus) -> Verdict {
        let mut sample = Sample::new(answers, stopped);
        sample.newest = NEWEST;
        Verdict::new(sample, backup)
    }

    fn verdict(lines: &[&str], stopped: usize) -> Verdict {
        decide(answers(lines), stopped - 1, BackupStatus::Age(600))
    }

    #[track_caller]
    fn refused(lines: &[&str], stopped: usize, why: &str) {
        let text = verdict(lines, stopped).text(Page::default());
        assert!(text.contains("should not be stopped now.\n") && text.contains(why), "{text}");
    }

    const LEADS: &str = "Mode: leader";
    const FOLLOWS: &str = "Mode: follower";

    #[test]
    fn a_healthy_ensemble_can_do_without_any_one_server() {
        assert_eq!(
            verdict(&[LEADS, FOLLOWS, FOLLOWS], 2).text(Page::default()),
            "Server 2 (zk2:2181) can be stopped now: clients of the other servers are not affected.\n  \
             The newest backup is 10 minutes old.\n"
        );
        let leader = verdict(&[LEADS, FOLLOWS, FOLLOWS], 1);
        assert!(leader.is_safe() && leader.text(Page::default()).contains("\n  It is the leader"));
        // Observers do not count towards the quorum.
        assert!(verdict(&[LEADS, FOLLOWS, FOLLOWS, "Mode: observer"], 4).is_safe());
        // Stopping a server that is already down is safe.
        let down = verdict(&[LEADS, FOLLOWS, "silent"], 3);
        assert!(down.is_safe() && down.notes[0] == "It is not currently serving.", "{down:?}");
    }

    #[test]
    fn problems_of_other_servers_block_the_stop() {
        refused(
            &[LEADS, FOLLOWS, "silent"],
            2,
            "  Quorum would be lost: 1 of 3 voters would remain and 2 are needed",
        );
        refused(&[LEADS, FOLLOWS, "silent"], 2, "  Server 3 is unreachable. Check that it is running");
        // A quorum would remain, but the previously upgraded server may have failed to restart.
        refused(&[LEADS, FOLLOWS, FOLLOWS, FOLLOWS, "silent"], 2, "\n  Server 5 is unreachable.");
        refused(&[LEADS, FOLLOWS, FOLLOWS, "silent"], 1, "Server 4 is unreachable.");
        refused(&[FOLLOWS, FOLLOWS, FOLLOWS], 1, "No leader");
        refused(&[FOLLOWS, FOLLOWS, "silent"], 3, "No leader");
        refused(&[LEADS, FOLLOWS], 2, "Add a server first, or stop it during low traffic");
        let full = "Mode: follower\nTrouble: writes are refused: the disk is full; free some space";
        refused(
            &[LEADS, FOLLOWS, full],
            2,
            "Server 3: writes are refused: the disk is full. Free some space.",
        );
        assert!(verdict(&[LEADS, FOLLOWS, full], 3).is_safe(), "its own trouble is no reason to keep it");
        let changing = "Mode: leader\nMembers: a change is in progress";
        refused(&[changing, FOLLOWS, FOLLOWS], 1, "A membership change is in progress.");
        let warned = "Mode: leader\nWarning: a certificate of this server ends in 12 days; renew it";
        let warned = verdict(&[warned, FOLLOWS, FOLLOWS], 2);
        assert!(warned.is_safe());
        assert_eq!(warned.notes[0], "Server 1: a certificate of this server ends in 12 days. Renew it.");
    }

    #[test]
    fn lagging_servers_block_the_stop() {
        let lacking = |zxid: u64| {
            let mut answers = answers(&[LEADS, FOLLOWS, FOLLOWS]);
            let State::Serving(stats) = &mut answers[2].state else { unreachable!("it serves") };
            stats.zxid = Zxid(zxid);
            answers
        };
        let late = decide(lacking(0x1_0000_00f0), 1, BackupStatus::NotFound);
        assert!(
            late.text(Page::default()).contains("  Server 3 is 16 transactions behind. Wait"),
            "{late:?}"
        );
        let before = decide(lacking(0x50), 1, BackupStatus::NotFound);
        assert!(!before.is_safe() && before.reasons[1].text.contains("the current leader"), "{before:?}");
        assert!(decide(lacking(0x1_0000_00f0), 2, BackupStatus::NotFound).is_safe());
        assert!(
            decide(lacking(0x1_0000_0200), 1, BackupStatus::NotFound).is_safe(),
            "it has more than was asked for"
        );
    }

    /// Returns the lines of a server that reports its disk and the voters.
    fn reporting(mode: &str, id: u8, durable: Zxid, voters: &str) -> String {
        format!("{mode}\nCluster: 0x1\nServer id: {id}\nDurable: {durable}\nVoters: {voters}")
    }

    #[test]
    fn a_write_that_is_applied_but_not_on_the_disk_blocks_the_stop() {
        let hung = reporting(FOLLOWS, 3, Zxid(NEWEST.0 - 1), "1, 2, 3");
        refused(&[LEADS, FOLLOWS, &hung], 2, "Quorum would be lost: 1 of 3");
        refused(&[LEADS, FOLLOWS, &hung], 2, "Server 3 has not stored recent writes.");
        assert!(verdict(&[LEADS, FOLLOWS, &hung], 3).is_safe());
        let leader = reporting(LEADS, 1, NEWEST, "1, 2, 3 lagging");
        refused(&[&leader, FOLLOWS, FOLLOWS], 2, "Server 3 has not stored recent writes.");
    }

    #[test]
    fn the_leader_is_not_stopped_while_the_others_lack_links() {
        let hub = reporting(LEADS, 1, NEWEST, "1, 2, 3; no link 2/3");
        refused(&[&hub, FOLLOWS, FOLLOWS], 1, "there is no link between servers 2 and 3.");
        assert!(verdict(&[&hub, FOLLOWS, FOLLOWS], 2).is_safe());
    }

    #[test]
    fn a_server_that_has_just_started_gets_time_to_hear_from_the_leader() {
        let is_unsettled = |voters| {
            Sample::new(answers(&[LEADS, &reporting(FOLLOWS, 2, NEWEST, voters), FOLLOWS]), 1).is_unsettled()
        };
        assert!(is_unsettled("1 unreachable, 2, 3"));
        assert!(!is_unsettled("1, 2, 3"));
    }

    #[test]
    fn standalone_server_can_always_be_stopped() {
        let alone = verdict(&["Mode: standalone", "silent"], 1);
        assert!(alone.is_safe() && alone.members.len() == 1);
        assert!(alone.notes[0].starts_with("Standalone server"), "{alone:?}");
    }

    #[test]
    fn last_server_on_an_old_release_gets_a_downgrade_note() {
        let releases = |releases: [&str; 3], stopped: usize| {
            let mut answers = answers(&[LEADS, FOLLOWS, FOLLOWS]);
            for (answer, release) in answers.iter_mut().zip(releases) {
                let State::Serving(stats) = &mut answer.state else { unreachable!("it serves") };
                stats.release = Some(release.to_owned());
            }
            decide(answers, stopped - 1, BackupStatus::Age(600)).notes
        };
        assert_eq!(releases(["0.2.0"; 3], 2).len(), 1, "only of the backup");
        let mixed = releases(["0.10.0", "0.9.1", "0.9.1"], 2);
        assert_eq!(mixed[0], "Servers run different but compatible releases: 0.9.1 on 2, 3; 0.10.0 on 1.");
        assert_eq!(mixed.len(), 2);
        let last = releases(["0.10.0", "0.10.0", "0.9.1"], 3);
        assert!(last[1].starts_with("It is the last server on release 0.9.1."), "{last:?}");
    }

    #[test]
    fn old_or_missing_backups_are_noted() {
        assert_eq!(backup(BackupStatus::Age(7_300)), "The newest backup is 2 hours old.");
        assert_eq!(
            backup(BackupStatus::Age(200_000)),
            "The newest backup is 2 days old. Create a new one with `ostler snapshot save`."
        );
        assert!(backup(BackupStatus::NotFound).starts_with("No backup found."));
        assert!(backup(BackupStatus::NoResponse).starts_with("Backup status unknown: a server did not"));
        assert!(backup(BackupStatus::NotAllowed).starts_with("Backup status unknown: add mntr"));
    }

    #[test]
    fn programs_get_the_same_as_json() {
        let json = serde_json::to_value(verdict(&[LEADS, FOLLOWS, "silent"], 2)).unwrap();
        assert_eq!(
            (&json["safe"], &json["server"], &json["id"]),
            (&false.into(), &"zk2:2181".into(), &2.into())
        );
        assert_eq!(json["reasons"][1]["server"], 3);
        assert_eq!(json["members"][0]["release"], "0.2.0");
    }
}
