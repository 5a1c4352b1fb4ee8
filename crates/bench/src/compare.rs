//! Compares two servers on one machine. Runs alternate, so that both see the same background load.

use std::io::{self, Write};
use std::str::FromStr;

use clap::Args;
use ostler_cli::access::AccessArgs;
use serde::Serialize;

use super::args::{TargetArgs, root, servers};
use super::report::Report;
use super::throughput::mix::Mix;
use super::throughput::report::Measurement;
use super::throughput::{self, LoadArgs, ThroughputArgs};
use super::{Outcome, Result, report};

/// Arguments of `ostler bench compare`.
#[derive(Args, Clone, Debug)]
pub struct CompareArgs {
    /// First server, or the servers of the first ensemble
    #[arg(long, value_name = "HOST:PORT,...", value_parser = servers)]
    pub a: String,
    /// Process ids of the first server or ensemble [default: detected as for `throughput`]
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pub a_pid: Vec<u32>,
    /// Second server or ensemble; ratios are a/b
    #[arg(long, value_name = "HOST:PORT,...", value_parser = servers)]
    pub b: String,
    /// Process ids of the second server or ensemble
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pub b_pid: Vec<u32>,
    /// Number of runs per cell and server; results are medians
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Sessions x outstanding requests
    #[arg(long, value_name = "SxO,...", value_delimiter = ',', default_value = "1x1,16x16,128x64")]
    pub cells: Vec<Cell>,
    /// Operation mix, as for `throughput`; repeatable
    #[arg(long, default_values = ["get", "set", "90/10"])]
    pub mix: Vec<Mix>,
    #[command(flatten)]
    pub load: LoadArgs,
    /// Root znode for the benchmark, created and deleted by it; a chroot does not apply. An existing znode that no
    /// benchmark created is never modified
    #[arg(long, value_name = "PATH", default_value = "/ostler-bench", value_parser = root)]
    pub root: String,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub access: AccessArgs,
}

/// One load level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Cell {
    /// Number of sessions.
    pub sessions: u32,
    /// Requests in flight per session.
    pub outstanding: u32,
}

impl FromStr for Cell {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text
            .split_once('x')
            .and_then(|(sessions, outstanding)| Some((sessions.parse().ok()?, outstanding.parse().ok()?)));
        match parsed {
            Some((sessions, outstanding)) if sessions > 0 && outstanding > 0 => {
                Ok(Cell { sessions, outstanding })
            }
            _ => Err("expected SESSIONSxOUTSTANDING, such as 16x16".into()),
        }
    }
}

impl std::fmt::Display for Cell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}x{}", self.sessions, self.outstanding)
    }
}

/// Measures all cells of all mixes and prints medians and ratios.
pub(super) fn run(args: &CompareArgs) -> Result<Outcome> {
    let mut rows = Vec::new();
    let mut measurements = Vec::new();
    for mix in &args.mix {
        for &cell in &args.cells {
            let (mut a, mut b) = (Vec::new(), Vec::new());
            for round in 0..args.rounds {
                // Alternate which server runs first, so that neither always inherits the other's disk state.
                let order = if round % 2 == 0 { [true, false] } else { [false, true] };
                for is_a in order {
                    let measurement = throughput::measure(&throughput_args(args, is_a, mix, cell))?;
                    let name = if is_a { "a" } else { "b" };
                    let rate = measurement.operations_per_second;
                    let flag =
                        if measurement.verdict.valid { "" } else { ", NOT VALID: generator bottleneck" };
                    eprintln!("{mix} {cell} round {}: {name} {rate:.0} operations/s{flag}", round + 1);
                    if is_a { &mut a } else { &mut b }.push(measurement);
                }
            }
            let invalid = |of: &[Measurement]| of.iter().any(|measurement| !measurement.verdict.valid);
            let (a_invalid, b_invalid) = (invalid(&a), invalid(&b));
            rows.push(Row { mix: mix.to_string(), cell, a_invalid, b_invalid, figures: figures(&a, &b) });
            measurements.append(&mut a);
            measurements.append(&mut b);
        }
    }
    let failed = measurements.iter().map(|measurement| measurement.failed).sum();
    let invalid = rows.iter().filter(|row| row.a_invalid || row.b_invalid).count();
    let comparison =
        Comparison { a: args.a.clone(), b: args.b.clone(), rounds: args.rounds, rows, measurements };
    report::print(&comparison, args.json)?;
    let mut outcome = Outcome::new(failed, "requests failed");
    outcome.invalid = (invalid > 0).then(|| format!("the generator was the bottleneck in {invalid} cells"));
    Ok(outcome)
}

fn throughput_args(args: &CompareArgs, is_a: bool, mix: &Mix, cell: Cell) -> ThroughputArgs {
    let (server, pid) = if is_a { (&args.a, &args.a_pid) } else { (&args.b, &args.b_pid) };
    ThroughputArgs {
        target: TargetArgs {
            server: server.clone(),
            pid: pid.clone(),
            root: args.root.clone(),
            json: args.json,
            access: args.access.clone(),
        },
        sessions: cell.sessions,
        outstanding: cell.outstanding,
        rate: None,
        profile: None,
        mix: mix.clone(),
        load: args.load.clone(),
    }
}

#[derive(Debug, Serialize)]
struct Comparison {
    a: String,
    b: String,
    rounds: u32,
    rows: Vec<Row>,
    measurements: Vec<Measurement>,
}

#[derive(Debug, Serialize)]
struct Row {
    mix: String,
    cell: Cell,
    /// Whether the generator was the bottleneck in any round.
    a_invalid: bool,
    b_invalid: bool,
    figures: Vec<MetricComparison>,
}

/// One metric on both servers.
#[derive(Debug, PartialEq, Serialize)]
struct MetricComparison {
    name: &'static str,
    a: Summary,
    b: Summary,
    /// Median of a over median of b.
    ratio: f64,
}

#[derive(Debug, PartialEq, Serialize)]
struct Summary {
    min: f64,
    median: f64,
    max: f64,
}

type Quantity = (&'static str, fn(&Measurement) -> Option<f64>);

const QUANTITIES: [Quantity; 4] = [
    ("operations/s", |measurement| Some(measurement.operations_per_second)),
    ("p50 us", |measurement| Some(measurement.latency_us.p50)),
    ("p99 us", |measurement| Some(measurement.latency_us.p99)),
    ("CPU us/operation", |measurement| Some(measurement.server_process.as_ref()?.cpu_us_per_operation)),
];

/// Returns the metrics that are available for both servers.
fn figures(a: &[Measurement], b: &[Measurement]) -> Vec<MetricComparison> {
    let values = |measurements: &[Measurement], quantity: fn(&Measurement) -> Option<f64>| {
        measurements.iter().map(quantity).collect::<Option<Vec<f64>>>().and_then(Summary::of)
    };
    QUANTITIES
        .into_iter()
        .filter_map(|(name, quantity)| {
            let (a, b) = (values(a, quantity)?, values(b, quantity)?);
            let ratio = a.median / b.median;
            Some(MetricComparison { name, a, b, ratio })
        })
        .collect()
}

impl Summary {
    fn of(mut values: Vec<f64>) -> Option<Summary> {
        values.sort_by(f64::total_cmp);
        let (&min, &max) = (values.first()?, values.last()?);
        let middle = values.len() / 2;
        let median = if values.len() % 2 == 1 {
            values[middle]
        } else {
            f64::midpoint(values[middle - 1], values[middle])
        };
        Some(Summary { min, median, max })
    }
}

impl Report for Comparison {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "a = {}, b = {}; medians (min..max) of {} rounds", self.a, self.b, self.rounds)?;
        writeln!(
            out,
            "{:<18} {:>7}  {:<17} {:>10} {:<21} {:>10} {:<21} {:>6}",
            "mix", "cell", "", "a", "", "b", "", "a/b"
        )?;
        for row in &self.rows {
            let mark = |invalid: bool| if invalid { "*" } else { " " };
            let (a_mark, b_mark) = (mark(row.a_invalid), mark(row.b_invalid));
            for (line, figure) in row.figures.iter().enumerate() {
                let (mix, cell) = match line {
                    0 => (row.mix.as_str(), row.cell.to_string()),
                    _ => ("", String::new()),
                };
                let [(a, a_range), (b, b_range)] = [&figure.a, &figure.b].map(cell_text);
                let MetricComparison { name, ratio, .. } = figure;
                writeln!(
                    out,
                    "{mix:<18} {cell:>7}  {name:<17} {a:>10}{a_mark}{a_range:<21} {b:>10}{b_mark}{b_range:<21} \
                     {ratio:>6.2}"
                )?;
            }
        }
        if self.rows.iter().any(|row| row.a_invalid || row.b_invalid) {
            writeln!(
                out,
                "* the load generator was the bottleneck in at least one round: the server may be faster"
            )?;
        }
        Ok(())
    }
}

/// Median, and range in parentheses.
fn cell_text(summary: &Summary) -> (String, String) {
    let number = |value: f64| if value < 100.0 { format!("{value:.1}") } else { format!("{value:.0}") };
    (number(summary.median), format!("({}..{})", number(summary.min), number(summary.max)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians() {
        let median = |values: &[f64]| Summary::of(values.to_vec()).unwrap().median;
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median(&[7.0]), 7.0);
        assert_eq!(Summary::of(vec![]), None);
    }
}
