//! Latency histograms and result printing, shared by all benchmarks.

use std::io::{self, Write};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::{BenchError, Result};

/// Time from sending a request to reading its reply, in microseconds.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Latency {
    pub(super) mean: f64,
    pub(super) p50: f64,
    pub(super) p90: f64,
    pub(super) p99: f64,
    #[serde(rename = "p99.9")]
    pub(super) p999: f64,
    pub(super) max: f64,
}

/// Creates a histogram for latencies in nanoseconds.
pub(super) fn new_histogram() -> Histogram<u64> {
    // From 1 us to well above twice the reply timeout, with three significant digits.
    Histogram::new_with_bounds(1_000, 240_000_000_000, 3).expect("the bounds are valid")
}

/// Summary of latencies recorded in nanoseconds.
pub(super) fn latency(histogram: &Histogram<u64>) -> Latency {
    let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
    Latency {
        mean: histogram.mean() / 1e3,
        p50: at(0.5),
        p90: at(0.9),
        p99: at(0.99),
        p999: at(0.999),
        max: histogram.max() as f64 / 1e3,
    }
}

/// Returns pairs of quantile and latency in microseconds, denser towards the tail.
pub(super) fn distribution(histogram: &Histogram<u64>) -> Vec<(f64, f64)> {
    histogram.iter_quantiles(5).map(|at| (at.quantile(), at.value_iterated_to() as f64 / 1e3)).collect()
}

impl Latency {
    /// The same in milliseconds.
    pub(super) fn in_milliseconds(self) -> Latency {
        let ms = |us: f64| us / 1e3;
        Latency {
            mean: ms(self.mean),
            p50: ms(self.p50),
            p90: ms(self.p90),
            p99: ms(self.p99),
            p999: ms(self.p999),
            max: ms(self.max),
        }
    }
}

/// A result that can be printed as text or JSON.
pub(super) trait Report: Serialize {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// Prints to stdout.
pub(super) fn print(report: &impl Report, json: bool) -> Result<()> {
    let written = if json {
        let text = serde_json::to_string_pretty(report).map_err(io::Error::from);
        text.and_then(|text| ostler_cli::terminal::print(&(text + "\n")))
    } else {
        let mut text = Vec::new();
        let formatted = report.write_text(&mut text);
        formatted.and_then(|()| ostler_cli::terminal::print_prose(&String::from_utf8_lossy(&text)))
    };
    written.map_err(BenchError::Output)
}

pub(super) fn write_latency(out: &mut dyn Write, name: &str, latency: &Latency) -> io::Result<()> {
    let Latency { mean, p50, p90, p99, p999, max } = latency;
    writeln!(
        out,
        "  {name:<10}  mean {mean:.0}  p50 {p50:.0}  p90 {p90:.0}  p99 {p99:.0}  p99.9 {p999:.0}  max {max:.0} us"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_reported_in_microseconds() {
        let mut histogram = new_histogram();
        for us in 1..=1000u64 {
            histogram.record(us * 1_000).unwrap();
        }
        let latency = latency(&histogram);
        for (value, expected) in
            [(latency.mean, 500.5), (latency.p50, 500.0), (latency.p99, 990.0), (latency.max, 1000.0)]
        {
            assert!((value - expected).abs() <= expected * 0.002, "{value} is not {expected}");
        }
        let points = distribution(&histogram);
        let half = points.iter().find(|(share, _)| *share >= 0.5).unwrap();
        assert!((half.1 - 500.0).abs() <= 1.0, "{half:?}");
        assert_eq!(points.last().unwrap().0, 1.0);
    }
}
