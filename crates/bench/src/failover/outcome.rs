//! Results of the failover benchmark: client impact and consistency violations.

use std::fmt;
use std::io::{self, Write};
use std::time::Instant;

use serde::Serialize;

use super::args::{Action, FailoverArgs};
use super::pipeline::Checked;
use super::writer::Writer;
use crate::report::Report;

/// A run of the benchmark.
#[derive(Debug, Serialize)]
pub(super) struct Failover {
    pub(super) action: Action,
    pub(super) rounds: u32,
    pub(super) clients_per_server: u32,
    pub(super) interval_ms: u64,
    pub(super) session_timeout_ms: i32,
    pub(super) total: Total,
    pub(super) events: Vec<Event>,
}

/// One event: a server is killed, paused or restarted.
#[derive(Debug, Serialize)]
pub(super) struct Event {
    pub(super) round: u32,
    pub(super) action: Action,
    /// The server; `None` for all servers.
    pub(super) server: Option<String>,
    pub(super) was_leader: bool,
    /// Time from the signal until all servers are serving again.
    pub(super) recovered_ms: f64,
    #[serde(flatten)]
    pub(super) observed: Observed,
    #[serde(flatten)]
    pub(super) verdict: Verdict,
    /// Set with `--check-order`.
    pub(super) order: Option<Checked>,
}

/// Client-side observations for one event. Surviving servers are all except the victim, or all servers for `kill-all`.
#[derive(Debug, Serialize)]
pub(super) struct Observed {
    /// Writes acknowledged to all clients.
    pub(super) acknowledged: u64,
    /// Longest time without any acknowledged write of clients of surviving servers.
    pub(super) write_gap_ms: f64,
    /// The longest gap before the signal, for comparison.
    pub(super) calm_gap_ms: f64,
    /// Longest time without an acknowledged write of a single client of a surviving server.
    pub(super) client_gap_ms: f64,
    /// Failed operations of clients of surviving servers.
    pub(super) failed_operations: u64,
    /// Disconnects of clients of surviving servers.
    pub(super) disconnects: u64,
    /// Sessions lost by any client.
    pub(super) sessions_lost: u64,
    /// The first few errors of any client.
    pub(super) errors: Vec<String>,
}

/// Consistency violations, each counted on the worst server.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Verdict {
    /// Acknowledged writes that are missing.
    pub(super) missing: u64,
    /// Writes applied more than once.
    pub(super) repeated: u64,
    /// Writes applied before an earlier write of the same client.
    pub(super) out_of_order: u64,
    /// Missing ephemeral znodes of live sessions.
    pub(super) ephemerals_lost: u64,
    /// Servers whose tree differs from the first server's.
    pub(super) servers_that_differ: u64,
}

/// Totals over all events.
#[derive(Debug, Serialize)]
pub(super) struct Total {
    pub(super) acknowledged: u64,
    pub(super) write_gap_ms: Spread,
    pub(super) client_gap_ms: Spread,
    pub(super) recovered_ms: Spread,
    pub(super) failed_operations: u64,
    pub(super) disconnects: u64,
    pub(super) sessions_lost: u64,
    /// The sum over all events or the count of the final check, whichever is larger.
    pub(super) missing: u64,
    pub(super) repeated: u64,
    pub(super) out_of_order: u64,
    pub(super) ephemerals_lost: u64,
    /// The sum over all events or the count of the final whole-tree comparison, whichever is larger.
    pub(super) servers_that_differ: u64,
    /// Set with `--check-order`.
    pub(super) order: Option<Checked>,
}

/// Minimum, median and maximum, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Spread {
    min: f64,
    median: f64,
    max: f64,
}

impl Observed {
    pub(super) fn of(writers: &[Writer], victim: Option<usize>, began: Instant) -> Observed {
        let survivors = || writers.iter().filter(|writer| Some(writer.home) != victim);
        let mut together: Vec<Instant> =
            survivors().flat_map(|writer| writer.notes.acknowledged_at.iter().copied()).collect();
        together.sort_unstable();
        let each = survivors().map(|writer| gaps(&writer.notes.acknowledged_at, began).1);
        let (calm_gap_ms, write_gap_ms) = gaps(&together, began);
        let errors = writers.iter().flat_map(|writer| &writer.notes.errors).take(6).cloned().collect();
        Observed {
            acknowledged: writers.iter().map(|writer| writer.notes.acknowledged_at.len() as u64).sum(),
            write_gap_ms,
            calm_gap_ms,
            client_gap_ms: each.fold(0.0, f64::max),
            failed_operations: survivors().map(|writer| writer.notes.failed).sum(),
            disconnects: survivors().map(|writer| writer.notes.disconnects).sum(),
            sessions_lost: writers.iter().map(|writer| writer.notes.sessions_lost).sum(),
            errors,
        }
    }
}

/// The longest gaps between neighbours in `times`, which are in order: before `began`, and ending after it.
fn gaps(times: &[Instant], began: Instant) -> (f64, f64) {
    let mut longest = (0.0_f64, 0.0_f64);
    for pair in times.windows(2) {
        let gap = (pair[1] - pair[0]).as_secs_f64() * 1e3;
        let side = if pair[1] < began { &mut longest.0 } else { &mut longest.1 };
        *side = side.max(gap);
    }
    longest
}

impl Failover {
    /// `differing` and `missing` are the results of the final check.
    pub(super) fn new(args: &FailoverArgs, events: Vec<Event>, differing: u64, missing: u64) -> Failover {
        let sum = |figure: fn(&Event) -> u64| events.iter().map(figure).sum::<u64>();
        let spread = |figure: fn(&Event) -> f64| Spread::of(events.iter().map(figure).collect());
        let mut order = None;
        for checked in events.iter().filter_map(|event| event.order.as_ref()) {
            order.get_or_insert_with(Checked::default).add(checked);
        }
        let total = Total {
            acknowledged: sum(|event| event.observed.acknowledged),
            write_gap_ms: spread(|event| event.observed.write_gap_ms),
            client_gap_ms: spread(|event| event.observed.client_gap_ms),
            recovered_ms: spread(|event| event.recovered_ms),
            failed_operations: sum(|event| event.observed.failed_operations),
            disconnects: sum(|event| event.observed.disconnects),
            sessions_lost: sum(|event| event.observed.sessions_lost),
            missing: sum(|event| event.verdict.missing).max(missing),
            repeated: sum(|event| event.verdict.repeated),
            out_of_order: sum(|event| event.verdict.out_of_order),
            ephemerals_lost: sum(|event| event.verdict.ephemerals_lost),
            servers_that_differ: sum(|event| event.verdict.servers_that_differ).max(differing),
            order,
        };
        Failover {
            action: args.action,
            rounds: args.rounds,
            clients_per_server: args.clients,
            interval_ms: args.interval_ms,
            session_timeout_ms: args.session_timeout_ms,
            total,
            events,
        }
    }
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Spread {
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or_default();
        Spread { min: at(0), median: at(values.len() / 2), max: at(values.len().saturating_sub(1)) }
    }
}

impl Total {
    /// Counts violations of guarantees that must hold under any fault. Failed operations and disconnects are allowed.
    pub(super) fn violations(&self) -> u64 {
        self.sessions_lost
            + self.missing
            + self.repeated
            + self.out_of_order
            + self.ephemerals_lost
            + self.servers_that_differ
            + self.order.as_ref().map_or(0, |order| order.violations.len() as u64)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event { round, server, was_leader, recovered_ms, observed, verdict, .. } = self;
        let server = server.as_deref().unwrap_or("all");
        let leader = if *was_leader { " (leader)" } else { "" };
        write!(
            f,
            "round {round}: {server}{leader}: write gap {:.0} ms (baseline {:.0}, one client {:.0}), recovered after \
             {recovered_ms:.0} ms; {} acknowledged; failed {}, disconnects {}, sessions lost {}; missing {}, repeated \
             {}, out of order {}, ephemerals lost {}, differing {}",
            observed.write_gap_ms,
            observed.calm_gap_ms,
            observed.client_gap_ms,
            observed.acknowledged,
            observed.failed_operations,
            observed.disconnects,
            observed.sessions_lost,
            verdict.missing,
            verdict.repeated,
            verdict.out_of_order,
            verdict.ephemerals_lost,
            verdict.servers_that_differ,
        )?;
        if !observed.errors.is_empty() {
            write!(f, "\n  {}", observed.errors.join("\n  "))?;
        }
        self.order
            .iter()
            .flat_map(|order| &order.violations)
            .try_for_each(|text| write!(f, "\n  order violated at {text}"))
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "min {:.0}, median {:.0}, max {:.0} ms", self.min, self.median, self.max)
    }
}

impl Report for Failover {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Total { acknowledged, write_gap_ms, client_gap_ms, recovered_ms, .. } = &self.total;
        writeln!(
            out,
            "{:?} x {}: {} clients per server, a write every {} ms each, {acknowledged} acknowledged",
            self.action, self.rounds, self.clients_per_server, self.interval_ms
        )?;
        writeln!(out, "  clients of surviving servers")?;
        writeln!(out, "    write gap                    {write_gap_ms}")?;
        writeln!(out, "    write gap of a single client {client_gap_ms}")?;
        writeln!(out, "    failed operations            {}", self.total.failed_operations)?;
        writeln!(out, "    disconnects                  {}", self.total.disconnects)?;
        writeln!(out, "  all recovered after            {recovered_ms}")?;
        writeln!(out, "  sessions lost                  {}", self.total.sessions_lost)?;
        writeln!(out, "  acknowledged writes missing    {}", self.total.missing)?;
        writeln!(out, "  writes repeated                {}", self.total.repeated)?;
        writeln!(out, "  writes out of order            {}", self.total.out_of_order)?;
        writeln!(out, "  ephemerals lost                {}", self.total.ephemerals_lost)?;
        writeln!(out, "  servers that differ            {}", self.total.servers_that_differ)?;
        if let Some(Checked { replies, events, reconnects, violations }) = &self.total.order {
            let checked = format!("{replies} replies, {events} events, {reconnects} reconnects");
            writeln!(out, "  violations of order            {} in {checked}", violations.len())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_gap_belongs_to_the_side_on_which_it_ends() {
        let start = Instant::now();
        let at = |ms: &[u64]| ms.iter().map(|&ms| start + Duration::from_millis(ms)).collect::<Vec<_>>();
        let began = start + Duration::from_millis(100);
        assert_eq!(gaps(&at(&[0, 30, 90, 290, 300]), began), (60.0, 200.0));
        assert_eq!(gaps(&at(&[5]), began), (0.0, 0.0));
    }

    #[test]
    fn the_middle_of_values_in_any_order() {
        assert_eq!(Spread::of(vec![3.0, 1.0, 2.0]), Spread { min: 1.0, median: 2.0, max: 3.0 });
        assert_eq!(Spread::of(vec![]).to_string(), "min 0, median 0, max 0 ms");
    }
}
