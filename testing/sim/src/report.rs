//! Summary statistics of many runs, as text or JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ostler_sim::{Options, Outcome};

/// Limit for the share of expiries with an unknown cause, and the number of seeds from which it applies.
pub(crate) const MAX_UNKNOWN_PERCENT: u64 = 5;
const ENOUGH_SEEDS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) seeds: u64,
    pub(crate) total: Outcome,
    pub(crate) failed: Vec<(Options, String)>,
    /// Number of states that a search has reached.
    pub(crate) reached: Option<usize>,
    /// Elapsed real time.
    pub(crate) elapsed: Duration,
}

impl Summary {
    pub(crate) fn virtual_hours(&self) -> f64 {
        self.total.virtual_ms as f64 / 3_600_000.0
    }

    pub(crate) fn has_too_many_unknown_causes(&self) -> bool {
        let (all, unknown) = (self.total.verdicts.values().sum::<u64>(), self.total.verdicts.get("Unknown"));
        self.seeds >= ENOUGH_SEEDS && unknown.is_some_and(|unknown| unknown * 100 > all * MAX_UNKNOWN_PERCENT)
    }

    /// Returns the ratio of virtual time to processor time.
    fn times_real_time(&self) -> f64 {
        self.total.virtual_ms as f64 / 1_000.0 / self.total.took.as_secs_f64().max(1e-9)
    }

    fn figures(&self) -> [(&'static str, u64); 14] {
        let total = &self.total;
        [
            ("log entries", total.entries),
            ("requests", total.requests),
            ("answers", total.answers),
            ("requests cut off", total.unknown),
            ("handshakes", total.connections),
            ("sessions told expired", total.expired),
            ("watch events", total.watch_events),
            ("states compared", total.comparisons),
            ("processes ended", total.crashes),
            ("news of leaders", total.leader_changes),
            ("snapshots written", total.snapshots),
            ("snapshots installed", total.installs),
            ("reconfigs done", total.reconfigs),
            ("events", total.events),
        ]
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        let faults: BTreeMap<&str, u64> =
            self.total.faults.iter().map(|(kind, &count)| (kind.name(), count)).collect();
        let checks: BTreeMap<&str, u64> =
            self.total.checks.iter().map(|(promise, &count)| (promise.name(), count)).collect();
        let failed: Vec<_> = self
            .failed
            .iter()
            .map(|(options, why)| serde_json::json!({ "options": options.to_string(), "why": why }))
            .collect();
        serde_json::json!({
            "seeds": self.seeds,
            "states_reached": self.reached,
            "failed": failed,
            "virtual_ms": self.total.virtual_ms,
            "cpu_ms": self.total.took.as_millis() as u64,
            "elapsed_ms": self.elapsed.as_millis() as u64,
            "times_real_time": self.times_real_time(),
            "trace_hash": format!("{:016x}", self.total.trace_hash),
            "figures": self.figures().into_iter().collect::<BTreeMap<_, _>>(),
            "faults": faults,
            "rare": self.total.rare,
            "closed": self.total.closed,
            "proxies": self.total.proxies,
            "verdicts": self.total.verdicts,
            "judged": checks,
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_minute = self.total.virtual_ms as f64 / 60_000.0;
        writeln!(
            f,
            "{} seeds, {} failed; {:.2} virtual hours in {:.1} s of processor time, {:.1} s by the clock: {:.0} times real time on one core",
            self.seeds,
            self.failed.len(),
            self.virtual_hours(),
            self.total.took.as_secs_f64(),
            self.elapsed.as_secs_f64(),
            self.times_real_time()
        )?;
        if let Some(states) = self.reached {
            writeln!(f, "{states} states reached")?;
        }
        for (what, count) in self.figures() {
            writeln!(f, "  {what:40} {count:>12}  {:>10.1} a minute", count as f64 / per_minute.max(1e-9))?;
        }
        let mut table = |title: &str, rows: Vec<(&str, u64)>| {
            writeln!(f, "{title}")?;
            rows.into_iter().try_for_each(|(what, count)| writeln!(f, "  {what:40} {count:>12}"))
        };
        table("faults", self.total.faults.iter().map(|(kind, &count)| (kind.name(), count)).collect())?;
        table("rare branches", self.total.rare.iter().map(|(&what, &count)| (what, count)).collect())?;
        table(
            "connections closed by servers",
            self.total.closed.iter().map(|(why, &count)| (why.as_str(), count)).collect(),
        )?;
        table("proxies", self.total.proxies.iter().map(|(what, &count)| (what.as_str(), count)).collect())?;
        table(
            "causes of expiries",
            self.total.verdicts.iter().map(|(cause, &count)| (cause.as_str(), count)).collect(),
        )?;
        table("judged", self.total.checks.iter().map(|(promise, &count)| (promise.name(), count)).collect())?;
        for (options, why) in &self.failed {
            writeln!(f, "FAILED {options}: {why}")?;
        }
        write!(f, "trace {:016x}", self.total.trace_hash)
    }
}
