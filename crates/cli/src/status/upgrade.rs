//! `ostler upgrade-check`: checks that stopping a server does not affect the clients of the others.

mod rehearsal;
mod sample;
mod verdict;

use std::io;
use std::time::Duration;

use ostler_client::ConnectString;
use tokio::time::{Instant, sleep};

use super::stats::ServerStats;
use super::{Result, ServerStatus, UpgradeCheckArgs, ask, members, split};
use crate::access::local::LocalError;
use crate::access::{Access, TargetError};
use crate::page::Page;
use crate::{Progress, four_letter};

use sample::Sample;
use verdict::{BackupStatus, Verdict};

/// Interval between checks with `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for polling lagging servers. Healthy servers catch up within milliseconds.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);
/// Time after which the servers report a silent link or a stalled disk: 3 s of silence, and 1 s each for the report and its use.
const DETECTION_TIME: Duration = Duration::from_secs(5);

/// Returns whether the server can be stopped.
pub(super) async fn run(args: &UpgradeCheckArgs) -> Result<bool> {
    let (target, time_limit) = (args.target.resolve_one()?, Duration::from_millis(args.timeout.into()));
    let until = Instant::now() + args.wait;
    let mut progress = Progress::new();
    let verdict = loop {
        // The local server may still be starting.
        let (servers, access) = match target.words(time_limit).await {
            Err(error @ TargetError::Local(LocalError::NotRunning { .. })) if Instant::now() < until => {
                progress.waits_for(&error.to_string());
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            found => found?,
        };
        let verdict = check(&access, &servers, time_limit).await;
        let left = until.saturating_duration_since(Instant::now());
        if verdict.is_safe() || left.is_zero() {
            break verdict;
        }
        progress.waits_for(&verdict.reasons[0].text);
        sleep(RETRY_INTERVAL.min(left)).await;
    };
    drop(progress);
    let text = match args.json {
        true => serde_json::to_string(&verdict).map_err(io::Error::from)? + "\n",
        false => verdict.text(Page::of_stdout()),
    };
    crate::terminal::print_styled(&text)?;
    Ok(verdict.is_safe())
}

/// Queries the whole ensemble and decides whether the first of `servers` can be stopped.
async fn check(access: &Access, servers: &ConnectString, time_limit: Duration) -> Verdict {
    let named = &servers.servers[0];
    // This opens a session. That is a write, so it also tests the disks of an idle ensemble.
    let (members, gap) = members::find(access, servers, time_limit).await;
    if let Some(gap) = gap {
        let remedy = if servers.servers.len() == 1 {
            "List other members after this server: HOST:PORT,HOST:PORT,..."
        } else {
            ""
        };
        return Verdict::unknown(named, &gap, remedy);
    }
    let Some(server) = members::position(access, &members, named, time_limit).await else {
        let gap = "the server is unreachable and its address matches no ensemble member";
        return Verdict::unknown(named, gap, "Use the address that `ostler members` shows.");
    };
    let mut answers = ask(access, &members, time_limit).await;
    let written = Instant::now();
    // Other servers on the command line are irrelevant to a standalone server.
    if !sample::is_standalone(&answers[server])
        && let Some(problem) = split::find(access, &mut answers, time_limit).await
    {
        return Verdict::refusal(named, problem);
    }
    let mut sample = Sample::new(answers, server);
    settle(access, &mut sample, time_limit).await;
    if sample.may_hide_faults() && verdict::reasons(&sample).is_empty() {
        tokio::time::sleep_until(written + DETECTION_TIME).await;
        // Another write, because a disk may have failed during the wait.
        members::find(access, servers, time_limit).await;
        sample.refresh(access, time_limit).await;
        sample = Sample::new(sample.answers, sample.stopped);
        settle(access, &mut sample, time_limit).await;
    }
    if verdict::reasons(&sample).is_empty() {
        sample.reports = rehearsal::run(access, &sample, time_limit).await;
        sample.refresh(access, time_limit).await;
    }
    let backup = backup_status(access, &sample.answers, time_limit).await;
    Verdict::new(sample, backup)
}

/// Gives the serving members time to catch up, and to learn of each other's recovery.
async fn settle(access: &Access, sample: &mut Sample, time_limit: Duration) {
    let until = Instant::now() + time_limit;
    while Instant::now() < until && sample.is_unsettled() {
        sleep(CATCH_UP_INTERVAL).await;
        sample.refresh(access, time_limit).await;
    }
}

/// Queries the servers for the newest scheduled backup.
async fn backup_status(access: &Access, answers: &[ServerStatus], time_limit: Duration) -> BackupStatus {
    let mut status = BackupStatus::NotFound;
    for answer in answers.iter().filter(|answer| answer.state.stats().is_some_and(ServerStats::is_ostler)) {
        let response =
            four_letter::ask(access, &answer.member.address.to_string(), b"mntr", time_limit).await;
        let Some(response) = response.ok().filter(|response| !response.is_empty()) else {
            status = BackupStatus::NoResponse;
            continue;
        };
        if let Some(age) = backup_age_in(&response) {
            return BackupStatus::Age(age);
        }
        if response.contains(four_letter::NOT_ALLOWED) {
            status = BackupStatus::NotAllowed;
        }
    }
    status
}

fn backup_age_in(metrics: &str) -> Option<u64> {
    let metric = |name: &str| {
        let value = |line: &str| line.strip_prefix(name)?.trim().parse::<u64>().ok();
        metrics.lines().find_map(value)
    };
    // Before the first backup, the age metric is the server's uptime.
    metric("zk_ostler_backup_bytes\t").filter(|bytes| *bytes > 0)?;
    metric("zk_ostler_backup_age_seconds\t")
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::super::members::Member;
    use super::*;

    #[tokio::test]
    async fn a_server_that_does_not_respond_may_have_a_backup() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string().parse().unwrap();
        let state = State::read(
            "Zookeeper version: 3.9.5-ostler-0.2.0, built on 2026-11-20 00:00 UTC\nZxid: 0x1\nMode: standalone\n",
        );
        let answers = [ServerStatus { member: Member { id: None, role: None, address }, state }];
        let status = backup_status(&Access::default(), &answers, Duration::from_millis(10)).await;
        assert!(matches!(status, BackupStatus::NoResponse), "{status:?}");
    }

    #[test]
    fn only_a_backup_that_exists_has_an_age() {
        let metrics = |bytes: u64| {
            format!("zk_version\t3.9.5\nzk_ostler_backup_age_seconds\t70\nzk_ostler_backup_bytes\t{bytes}\n")
        };
        assert_eq!(backup_age_in(&metrics(5)), Some(70));
        assert_eq!(backup_age_in(&metrics(0)), None);
        assert_eq!(backup_age_in("mntr is not executed because it is not in the whitelist.\n"), None);
    }
}
