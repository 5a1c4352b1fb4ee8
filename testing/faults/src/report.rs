//! The report of a run.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::session::Counts;
use crate::session_proxy::ProxyCounts;

/// The verdict on a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    pub seed: u64,
    pub servers: u8,
    pub netns: bool,
    pub rounds: u64,
    /// Number of rounds per client implementation.
    pub rounds_of: BTreeMap<String, u64>,
    /// Set when the user interrupted the run.
    pub interrupted: bool,
    /// Total duration in seconds.
    pub seconds: f64,
    /// Number of injections per fault kind.
    pub faults: BTreeMap<String, u64>,
    /// Requested fault kinds that were skipped for lack of time.
    pub left_out: Vec<String>,
    /// Outcomes of requests and sessions.
    pub clients: Counts,
    /// With `--proxy`: the sessions that the proxy moved and the connections that it closed.
    pub proxy: Option<ProxyCounts>,
    /// Number of observations checked, by workload.
    pub checked: BTreeMap<String, u64>,
    /// Number of histories too long to check.
    pub undecided: u64,
    /// Longest time from healing a round's last fault until all servers were serving, in seconds.
    pub longest_recovery: f64,
    /// Violated guarantees.
    pub broken: Vec<String>,
    /// Directory of the run, if it was kept.
    pub kept_in: Option<String>,
    /// Events of the run with their times.
    pub timeline: Vec<String>,
}

impl Report {
    /// Returns the reasons the run is inconclusive.
    pub fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        for (workload, checked) in &self.checked {
            if *checked == 0 {
                doubts.push(format!("{workload}: nothing was checked"));
            }
        }
        if self.faults.is_empty() {
            doubts.push("no fault was injected: the run was too short".into());
        }
        if self.undecided * 20 > self.rounds {
            doubts.push(format!("{} histories in {} rounds were not decided", self.undecided, self.rounds));
        }
        doubts
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { seed, servers, rounds, seconds, clients, .. } = self;
        writeln!(f, "seed {seed}, {servers} servers, {rounds} rounds in {seconds:.0} s")?;
        let list = |all: &BTreeMap<String, u64>| {
            all.iter().map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>().join(", ")
        };
        writeln!(f, "clients:  {} (rounds of each)", list(&self.rounds_of))?;
        writeln!(f, "faults:   {}", list(&self.faults))?;
        writeln!(
            f,
            "requests: {} answered, {} refused, {} of unknown outcome",
            clients.answered, clients.refused, clients.unknown
        )?;
        writeln!(
            f,
            "sessions: {} opened, moved {} times, {} expired",
            clients.sessions, clients.moves, clients.expired
        )?;
        if let Some(proxy) = &self.proxy {
            writeln!(f, "proxy:    moves: {}; closes: {}", list(&proxy.moves), list(&proxy.closes))?;
        }
        writeln!(f, "judged:   {}; {} undecided", list(&self.checked), self.undecided)?;
        writeln!(f, "recovery: at most {:.1} s", self.longest_recovery)?;
        if self.broken.is_empty() && self.interrupted {
            return writeln!(f, "verdict:  none: interrupted; no violations in {rounds} rounds");
        }
        if self.broken.is_empty() {
            if !self.left_out.is_empty() {
                writeln!(f, "left out: faults {}", self.left_out.join(", "))?;
            }
            return writeln!(f, "verdict:  all guarantees held");
        }
        writeln!(f, "verdict:  BROKEN")?;
        for broken in &self.broken {
            writeln!(f, "  {broken}")?;
        }
        if let Some(dir) = &self.kept_in {
            writeln!(f, "Kept in {dir}:")?;
            writeln!(f, "  timeline.txt               events with timestamps")?;
            writeln!(f, "  server-N/server.log        log of each server")?;
            if self.proxy.is_some() {
                writeln!(f, "  proxy.log                  log of the proxy")?;
            }
            writeln!(f, "  server-N/data*             data of each server (`ostler check DIR`)")?;
            writeln!(f, "  round-N-WORKLOAD.jsonl     client requests and replies, times in ns")?;
        }
        Ok(())
    }
}
