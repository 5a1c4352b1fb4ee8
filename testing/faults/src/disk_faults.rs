//! Faults that destroy a server's data. Each function injects one fault, checks the server's log message, and applies
//! the remedy.

use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::ensemble::{Ensemble, RECOVERY_TIMEOUT};
use crate::server::{POLL_INTERVAL, Server, flip, srvr};
use crate::{Failure, Result};

/// Exit status of a server that cannot write its log, or that has an unusable data directory and no peers to resync
/// from.
const DATA_UNUSABLE: i32 = 3;
/// Exit status for a failure that a restart fixes.
const FAILURE: i32 = 1;
/// Log message of a server that cannot write its log.
const WRITE_FAILURE_MESSAGE: &str = "the log cannot be made durable";
/// Log message of a server that resyncs all data from its peers.
const RESYNC_MESSAGE: &str = "the data of this server cannot be used";

/// Waits until a server replies on its client port. Before that, it handles neither SIGTERM nor a failed write as it does later.
pub fn wait_for_start(server: &Server) -> Result<()> {
    let started = Instant::now();
    while let Err(error) = srvr(server.address, Duration::from_secs(5)) {
        if started.elapsed() > RECOVERY_TIMEOUT {
            return Err(broken(server, &format!("does not reply ({error})")));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Terminates a server whose disk is read-only, unless it has already exited, as it must when a log write fails.
pub fn stop_on_read_only_disk(server: &mut Server) -> Result<()> {
    match server.ended()? {
        Some(status)
            if status.code() == Some(DATA_UNUSABLE) && server.log_tail().contains(WRITE_FAILURE_MESSAGE) =>
        {
            Ok(())
        }
        Some(status) => Err(broken(server, &format!("has a read-only disk and exited with {status}"))),
        None => server.kill(),
    }
}

/// Waits for a server to exit after SIGTERM, and requires a clean exit.
pub fn wait_for_stop(server: &mut Server) -> Result<()> {
    let started = Instant::now();
    match server.wait(RECOVERY_TIMEOUT)? {
        Some(status) if status.code() == Some(0) => Ok(()),
        Some(status) => Err(broken(server, &format!("received SIGTERM and exited with {status}"))),
        None if !server.runs() => Ok(()),
        None => Err(broken(server, &format!("is still running {:?} after SIGTERM", started.elapsed()))),
    }
}

fn broken(server: &Server, what: &str) -> Failure {
    Failure::Broken(format!("server {} {what}:\n{}", server.id, server.log_tail()))
}

/// Stops or kills a server, chosen at random.
fn take_down(server: &mut Server, rng: &mut fastrand::Rng) -> Result<()> {
    if rng.bool() {
        return server.kill();
    }
    server.terminate();
    wait_for_stop(server)
}

/// Waits until a server exits or starts serving.
fn wait_for_either(server: &mut Server) -> Result<Option<ExitStatus>> {
    let started = Instant::now();
    loop {
        let status = server.ended()?;
        if status.is_some() || server.mode().is_some() {
            return Ok(status);
        }
        if started.elapsed() > RECOVERY_TIMEOUT {
            return Err(broken(server, "is neither serving nor has it exited"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until a server has applied `count` more transactions in one epoch. Clients write continuously, so most of them
/// have been acknowledged.
fn wait_for_writes(server: &Server, count: u64) -> Result<()> {
    let started = Instant::now();
    let mut from = None;
    loop {
        if let Some(zxid) = server.zxid() {
            let first = *from.get_or_insert(zxid);
            if zxid >> 32 != first >> 32 {
                from = Some(zxid);
            } else if zxid.saturating_sub(first) >= count {
                return Ok(());
            }
        }
        if started.elapsed() > RECOVERY_TIMEOUT {
            return Err(broken(
                server,
                &format!("has not applied {count} transactions in {RECOVERY_TIMEOUT:?}"),
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Wipes a server's data and lets the server rejoin.
pub fn wipe(ensemble: &mut Ensemble, at: usize, rng: &mut fastrand::Rng) -> Result<()> {
    let server = &mut ensemble.servers[at];
    take_down(server, rng)?;
    server.wipe()?;
    server.start()
}

/// Restores an old copy of a server's data. The leader must detect this, and the server resyncs at its next start.
pub fn restore(ensemble: &mut Ensemble, at: usize, rng: &mut fastrand::Rng) -> Result<()> {
    let copy = ensemble.spare_dir();
    let server = &mut ensemble.servers[at];
    server.terminate();
    wait_for_stop(server)?;
    server.back_up(&copy)?;
    server.start()?;
    ensemble.wait_until_all_serve()?;
    let term = newest_term(&ensemble.servers[at]);
    wait_for_writes(&ensemble.servers[at], rng.u64(100..1_000))?;
    let server = &mut ensemble.servers[at];
    take_down(server, rng)?;
    server.restore(&copy)?;
    start_behind(ensemble, at, term)
}

/// Simulates a power failure on a disk that acknowledged writes without persisting them. The leader must detect that
/// the server's log is shorter.
pub fn lose_writes(ensemble: &mut Ensemble, at: usize, rng: &mut fastrand::Rng) -> Result<()> {
    let term = newest_term(&ensemble.servers[at]);
    ensemble.servers[at].control()?.lose_writes(true)?;
    let waited = wait_for_writes(&ensemble.servers[at], rng.u64(10..500));
    ensemble.servers[at].kill()?;
    let control = ensemble.servers[at].control()?;
    control.lose_writes(false)?;
    waited?;
    if !control.take_affected()? {
        return Err(Failure::Run("preload.c does not intercept the server's log writes".into()));
    }
    start_behind(ensemble, at, term)
}

/// Starts a server that lost the tail of its log since `term`. The leader must detect this, and the server resyncs at
/// its next start.
fn start_behind(ensemble: &mut Ensemble, at: usize, term: u64) -> Result<()> {
    let server = &mut ensemble.servers[at];
    let id = server.id;
    let before = server.log().len();
    server.start()?;
    let said = |server: &Server, what: &str| server.log()[before..].contains(what);
    let started = Instant::now();
    loop {
        let ended = ensemble.servers[at].ended()?;
        let server = &ensemble.servers[at];
        match ended {
            Some(status) if status.code() == Some(FAILURE) && said(server, "restoring an old copy") => {
                return ensemble.servers[at].start();
            }
            Some(status) => {
                return Err(broken(server, &format!("lost its log tail and exited with {status}")));
            }
            // The lost range spans two segments, which the server treats as corruption.
            None if said(server, RESYNC_MESSAGE) => {
                ensemble.timeline.record("the server resynced from its peers");
                return Ok(());
            }
            None => {}
        }
        if newest_term(server) > term {
            // A leader of a later term has no record of the server's former log and need not stop the server. Still, no
            // write may be lost.
            ensemble.timeline.record(format!("leader changed; server {id} continues with its data"));
            ensemble.servers[at].kill()?;
            break;
        }
        if started.elapsed() > RECOVERY_TIMEOUT {
            return Err(broken(server, "lost its log tail and keeps running"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    ensemble.timeline.record(format!("server {id} is wiped"));
    let server = &mut ensemble.servers[at];
    server.wipe()?;
    server.start()
}

/// Returns the term of the latest leader that a server has logged.
fn newest_term(server: &Server) -> u64 {
    let term = |line: &str| line.rsplit_once("term=")?.1.trim().parse().ok();
    server.log().lines().filter(|line| line.contains("there is a leader")).filter_map(term).max().unwrap_or(0)
}

/// Rolls all servers back to old copies of their data, which no server can detect.
pub fn forget(ensemble: &mut Ensemble) -> Result<()> {
    let copy = |ensemble: &Ensemble, at: usize| ensemble.spare_dir().join(at.to_string());
    let all = 0..ensemble.servers.len();
    for at in all.clone() {
        ensemble.servers[at].kill()?;
    }
    for at in all.clone() {
        ensemble.servers[at].back_up(&copy(ensemble, at))?;
        ensemble.servers[at].start()?;
    }
    ensemble.wait_until_all_serve()?;
    wait_for_writes(&ensemble.servers[0], 500)?;
    for at in all.clone() {
        ensemble.servers[at].kill()?;
    }
    for at in all {
        ensemble.servers[at].restore(&copy(ensemble, at))?;
        ensemble.servers[at].start()?;
    }
    Ok(())
}

/// The file and byte to corrupt.
struct CorruptionTarget {
    file: PathBuf,
    is_snapshot: bool,
    byte: u64,
}

/// Flips a bit. A standalone server must refuse to start and report the corruption, or start from intact files. An
/// ensemble member must recover by itself.
pub fn corrupt(ensemble: &mut Ensemble, at: usize, rng: &mut fastrand::Rng) -> Result<()> {
    let alone = ensemble.servers.len() == 1;
    let timeline = ensemble.timeline.clone();
    let server = &mut ensemble.servers[at];
    take_down(server, rng)?;
    let Some(target) = choose(&server.check()?, alone, rng) else {
        timeline.record("no data to corrupt yet");
        return server.start();
    };
    let (bit, name) = (rng.u8(..8), target.file.file_name().unwrap_or_default().display().to_string());
    timeline.record(format!("bit {bit} of byte {} of {name} is flipped", target.byte));
    let before_flip = flip(&target.file, target.byte, bit)?;
    let check = server.check()?;
    let torn = !check["log"]["torn_tail"].is_null();
    let warns = check["warnings"].as_array().is_some_and(|warnings| !warnings.is_empty());
    if check["good"] == true && !torn && !warns {
        // Zero padding between records is not checked.
        if target.is_snapshot || before_flip != 0 {
            let what = format!("has a flipped bit in byte {} of {name}, but check passes", target.byte);
            return Err(broken(server, &what));
        }
        timeline.record("the byte is unused");
        return server.start();
    }
    let before = server.log().len();
    server.start()?;
    let status = wait_for_either(server)?;
    let said = server.log()[before..].to_owned();
    match status {
        Some(status) => {
            let is_old = status.code() == Some(FAILURE) && said.contains("restoring an old copy");
            if !alone && is_old {
                timeline.record("the log tail was lost; restarting the server without it");
                return server.start();
            }
            if !alone || status.code() != Some(DATA_UNUSABLE) || !said.contains(&name) {
                return Err(broken(server, &format!("has corruption in {name} and exited with {status}")));
            }
            timeline.record(format!("the server refused to start: {}", last_error(&said)));
        }
        None if !alone && said.contains(RESYNC_MESSAGE) => {
            timeline.record("the server resynced from its peers");
            return Ok(());
        }
        None if target.is_snapshot => {
            timeline.record("the server recovered from another snapshot");
            return Ok(());
        }
        // Corruption in the log tail is indistinguishable from a torn write, which the server truncates. The leader has
        // the lost entries.
        None if torn && !alone => {
            timeline.record("the server started without its log tail");
            server.kill()?;
        }
        None => return Err(broken(server, &format!("has corruption in {name} and keeps running"))),
    }
    if alone {
        // Truncating the log loses the entries after the corruption.
        if torn {
            return Err(broken(server, &format!("mistook the corruption in {name} for a torn write")));
        }
        timeline.record("the bit is flipped back");
        flip(&target.file, target.byte, bit)?;
    } else {
        timeline.record(format!("server {} is wiped", server.id));
        server.wipe()?;
    }
    server.start()
}

/// Picks a byte of a snapshot or the log. A standalone server has no peer to recover its log tail from.
fn choose(check: &Value, alone: bool, rng: &mut fastrand::Rng) -> Option<CorruptionTarget> {
    let mut targets = Vec::new();
    for segment in check["log"]["segments"].as_array()? {
        let used = segment["used_bytes"].as_u64()?;
        let entries = segment["last_index"].as_u64()?.saturating_sub(segment["first_index"].as_u64()?);
        let until = if alone { used / 4 } else { used };
        if until > 0 && (entries > 8 || !alone) {
            let file = PathBuf::from(segment["file"].as_str()?);
            targets.push(CorruptionTarget { file, is_snapshot: false, byte: rng.u64(..until) });
        }
    }
    for snapshot in check["snapshots"].as_array()? {
        let file = PathBuf::from(snapshot["file"].as_str()?);
        let length = file.metadata().ok()?.len();
        targets.push(CorruptionTarget { file, is_snapshot: true, byte: rng.u64(..length) });
    }
    (!targets.is_empty()).then(|| targets.swap_remove(rng.usize(..targets.len())))
}

fn last_error(log: &str) -> String {
    let line = log.lines().rev().find(|line| line.contains("ERROR") || line.contains("error"));
    line.or(log.lines().last()).unwrap_or_default().chars().take(240).collect()
}
