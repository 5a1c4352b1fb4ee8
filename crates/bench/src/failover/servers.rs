//! Finds the server processes, polls their roles, and sends them signals.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ostler_cli::access::{Access, addresses};
use ostler_cli::status::stats::{self, ServerStats};
use ostler_client::connection::net::timeout;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;

use super::args::FailoverArgs;
use crate::process::listening;
use crate::{BenchError, Result};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for `srvr`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum response size. Real responses are a few hundred bytes.
const MAX_ANSWER_BYTES: usize = 1 << 16;

/// The servers of the ensemble under test.
#[derive(Debug)]
pub(super) struct Servers {
    servers: Vec<Server>,
    access: Access,
}

#[derive(Debug)]
struct Server {
    address: String,
    process: Process,
    /// The process that was last signalled.
    signalled: Option<Pid>,
}

/// Source of a server's pid.
#[derive(Clone, Debug)]
enum Process {
    Pid(i32),
    /// The process that listens at its port.
    Port,
    File(PathBuf),
    /// Written by `ostler dev --json`.
    Dev(PathBuf),
}

/// The role that a server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Leads,
    Follows,
    /// Not serving, or unreachable.
    DoesNotServe,
}

impl Servers {
    pub(super) fn find(args: &FailoverArgs) -> Result<Servers> {
        let mut processes: BTreeMap<String, Process> = BTreeMap::new();
        let mut order = addresses(&args.servers);
        if let Some(file) = &args.dev_json {
            for address in dev_processes(file)?.into_keys() {
                if args.servers.is_empty() {
                    order.push(address.clone());
                }
                processes.insert(address, Process::Dev(file.clone()));
            }
        }
        let pids = args.pid.iter().map(|pid| (pid.server.clone(), Process::Pid(pid.pid)));
        let files = args.pid_file.iter().map(|pid| (pid.server.clone(), Process::File(pid.file.clone())));
        processes.extend(pids.chain(files));
        let servers = order.into_iter().map(|address| {
            let process = processes.remove(&address).unwrap_or(Process::Port);
            Server { address, process, signalled: None }
        });
        Ok(Servers { servers: servers.collect(), access: args.access.get() })
    }

    pub(super) fn len(&self) -> usize {
        self.servers.len()
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.address.clone()).collect()
    }

    /// Waits until every server serves and exactly one of them leads.
    pub(super) async fn all_serve(&self, limit: Duration) -> Result<()> {
        self.leader(limit).await.map(drop)
    }

    /// Like [`all_serve`](Self::all_serve), and returns the leader's index.
    pub(super) async fn leader(&self, limit: Duration) -> Result<usize> {
        let started = Instant::now();
        loop {
            let mut modes = Vec::new();
            for server in &self.servers {
                modes.push(mode(&self.access, &server.address).await);
            }
            let leaders: Vec<_> = (0..modes.len()).filter(|&at| modes[at] == Mode::Leads).collect();
            if let [leader] = leaders[..]
                && !modes.contains(&Mode::DoesNotServe)
            {
                return Ok(leader);
            }
            if started.elapsed() > limit {
                let states = self
                    .servers
                    .iter()
                    .zip(modes)
                    .map(|(server, mode)| format!("{}: {mode:?}", server.address));
                let states = states.collect::<Vec<_>>().join(", ");
                return Err(BenchError::NotServing { waited_s: limit.as_secs(), states });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn signal(&mut self, index: usize, signal: Signal) -> Result<()> {
        let server = &mut self.servers[index];
        let address = &server.address;
        let no_process = || BenchError::NoProcess { address: address.clone() };
        let pid = match &server.process {
            Process::Pid(pid) => *pid,
            Process::Port => match listening(address)[..] {
                [pid] => pid as i32,
                _ => return Err(no_process()),
            },
            Process::File(file) => {
                read(file)?.trim().parse().ok().filter(|&pid| pid > 0).ok_or_else(no_process)?
            }
            Process::Dev(file) => *dev_processes(file)?.get(address).ok_or_else(no_process)?,
        };
        let pid = Pid::from_raw(pid).ok_or_else(no_process)?;
        kill_process(pid, signal).map_err(|error| BenchError::Signal {
            pid: pid.as_raw_nonzero().get(),
            address: address.clone(),
            source: error.into(),
        })?;
        server.signalled = Some(pid);
        Ok(())
    }

    /// Waits for the last signalled process to exit.
    pub(super) async fn wait_for_exit(&self, index: usize, limit: Duration) -> Result<()> {
        let (started, server) = (Instant::now(), &self.servers[index]);
        while server.signalled.is_some_and(|pid| test_kill_process(pid).is_ok() && !is_zombie(pid)) {
            if started.elapsed() > limit {
                let states = format!("{} has not exited", server.address);
                return Err(BenchError::NotServing { waited_s: limit.as_secs(), states });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Whether the process has exited but has not been reaped.
fn is_zombie(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    stat.is_ok_and(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z')))
}

async fn mode(access: &Access, address: &str) -> Mode {
    let ask = access.ask(address, b"srvr", MAX_ANSWER_BYTES);
    let Ok(Ok(answer)) = timeout(QUERY_TIMEOUT, ask).await else { return Mode::DoesNotServe };
    let answer = String::from_utf8_lossy(&answer);
    match ServerStats::read(&answer).map(|stats| stats.mode) {
        Some(stats::Mode::Leader | stats::Mode::Standalone) => Mode::Leads,
        Some(stats::Mode::Follower | stats::Mode::Observer) => Mode::Follows,
        Some(stats::Mode::ReadOnly) | None => Mode::DoesNotServe,
    }
}

fn read(file: &Path) -> Result<String> {
    ostler_values::file::read_to_string(file)
        .map_err(|source| BenchError::File { file: file.to_owned(), source })
}

/// The newest process of each server, by client address.
fn dev_processes(file: &Path) -> Result<BTreeMap<String, i32>> {
    let text = read(file)?;
    parse_dev(&text).ok_or_else(|| BenchError::NotDev { file: file.to_owned() })
}

fn parse_dev(text: &str) -> Option<BTreeMap<String, i32>> {
    // An unfinished line is not JSON yet.
    let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut by_id = BTreeMap::new();
    for server in lines.next()?["servers"].as_array()? {
        let pid = i32::try_from(server["pid"].as_i64()?).ok()?;
        by_id.insert(server["id"].as_u64()?, (server["client_address"].as_str()?.to_owned(), pid));
    }
    for news in lines.filter(|news| news["event"] == "started") {
        if let Some((_, pid)) = by_id.get_mut(&news["id"].as_u64()?) {
            *pid = i32::try_from(news["pid"].as_i64()?).ok()?;
        }
    }
    Some(by_id.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_process_counts() {
        let text = "{\"servers\":[{\"id\":1,\"client_address\":\"h:1\",\"pid\":5},{\"id\":2,\"client_address\":\"h:2\",\
                    \"pid\":6}]}\n{\"event\":\"ended\",\"id\":1,\"pid\":5}\n{\"event\":\"started\",\"id\":1,\"pid\":9}\n\
                    {\"event\":\"sta";
        let expected = BTreeMap::from([("h:1".to_owned(), 9), ("h:2".to_owned(), 6)]);
        assert_eq!(parse_dev(text), Some(expected));
        assert_eq!(parse_dev("{}\n"), None);
        assert_eq!(parse_dev(""), None);
    }
}
