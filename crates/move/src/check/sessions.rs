//! Estimates the pauses, and finds the sessions that they put at risk.

use std::fmt;

use ostler_tree::{NextSecret, Session, State};
use ostler_types::Generation;
use serde::{Deserialize, Serialize};

use super::{Finding, Severity};
use crate::machine::Goal;

/// The exit of a JVM with a few GiB, and the cut itself.
const CUT_PAUSE_MS: u64 = 1_000;
/// The start of a JVM and ZooKeeper's election.
const BACK_PAUSE_MS: u64 = 5_000;
/// Exporting a million znodes and loading them into ZooKeeper takes about 13 s.
const ZNODES_PER_MS: u64 = 75;
/// Writing, sending and loading 100 MB takes about 2 s.
const BYTES_PER_MS: u64 = 50_000;
/// Java clients wait up to 2 s between attempts, and may need two.
const RECONNECT_MS: u64 = 5_000;
/// Number of sessions that a report names.
const LISTED: usize = 10;

/// A summary of the znodes and sessions.
#[derive(Clone, Serialize, Deserialize)]
pub struct Tree {
    pub znodes: u64,
    pub sessions: usize,
    /// Memory use, which also bounds the size of a snapshot.
    pub bytes: u64,
    cut_pause_ms: u64,
    back_pause_ms: u64,
    at_risk_in_cut: Sessions,
    at_risk_in_back: Sessions,
    not_reconnected: Sessions,
}

#[derive(Clone, Serialize, Deserialize)]
struct Sessions {
    count: usize,
    /// Those with the shortest timeouts.
    shortest: Vec<SessionRow>,
}

#[derive(Clone, Serialize, Deserialize)]
struct SessionRow {
    id: String,
    timeout_ms: u32,
    ephemerals: usize,
}

impl Tree {
    pub fn of(state: &State) -> Tree {
        let znodes = state.node_count().saturating_sub(1) as u64;
        let back_pause_ms =
            BACK_PAUSE_MS + znodes / ZNODES_PER_MS + state.approximate_data_size() / BYTES_PER_MS;
        let at_risk =
            |pause_ms| Sessions::of(state, |row| u64::from(row.timeout_ms) < pause_ms + RECONNECT_MS);
        Tree {
            znodes,
            sessions: state.sessions().len(),
            bytes: state.footprint(),
            cut_pause_ms: CUT_PAUSE_MS,
            back_pause_ms,
            at_risk_in_cut: at_risk(CUT_PAUSE_MS),
            at_risk_in_back: at_risk(back_pause_ms),
            not_reconnected: Sessions::of(state, |row| {
                row.generation == Generation(1) && row.next_secret == NextSecret::Due
            }),
        }
    }

    pub fn findings(&self, goal: Option<Goal>) -> Vec<Finding> {
        let Tree { znodes, sessions, bytes, .. } = self;
        let size = format!("{znodes} znodes, {sessions} sessions, {} MiB in memory", bytes.div_ceil(1 << 20));
        let mut findings = vec![(Severity::Note, size)];
        let cut = ("cut", self.cut_pause_ms, &self.at_risk_in_cut, Severity::Risk);
        let back = |severity| ("rollback", self.back_pause_ms, &self.at_risk_in_back, severity);
        let pauses = match goal {
            Some(Goal::Cut) => vec![cut, back(Severity::Note)],
            Some(Goal::Back) => vec![back(Severity::Risk)],
            Some(Goal::Finish) | None => Vec::new(),
        };
        for (name, pause_ms, at_risk, severity) in pauses {
            let seconds = pause_ms / 1_000;
            findings.push((
                Severity::Note,
                format!("expected pause of a {name}: about {seconds} s, plus the reconnect"),
            ));
            if at_risk.count > 0 {
                findings.push((
                    severity,
                    format!("sessions whose timeouts may be too short for a {name}: {at_risk}"),
                ));
            }
        }
        if goal != Some(Goal::Cut) && self.not_reconnected.count > 0 {
            findings.push((
                Severity::Note,
                format!("sessions that have not reconnected yet: {}", self.not_reconnected),
            ));
        }
        findings
    }
}

impl Sessions {
    fn of(state: &State, is_wanted: impl Fn(&Session) -> bool) -> Sessions {
        let wanted = state.sessions().filter(|(_, row)| is_wanted(row));
        let mut all: Vec<_> = wanted.map(|(id, row)| (row.timeout_ms, id)).collect();
        all.sort_unstable();
        let shortest = all.iter().take(LISTED).map(|&(timeout_ms, id)| SessionRow {
            id: id.to_string(),
            timeout_ms,
            ephemerals: state.ephemeral_count_of(id),
        });
        Sessions { count: all.len(), shortest: shortest.collect() }
    }
}

impl fmt::Display for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        for SessionRow { id, timeout_ms, ephemerals } in &self.shortest {
            write!(f, "\n{id}  timeout {timeout_ms} ms, {ephemerals} ephemeral")?;
        }
        Ok(())
    }
}
