//! Results of the throughput benchmark, as text and JSON.

use std::io::{self, Write};

use serde::Serialize;

use crate::Outcome;
use crate::report::{Latency, Report, write_latency};
use crate::verdict::{Generator, Machine, Schedule, Verdict};

/// One measurement of one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Measurement {
    pub(crate) server: String,
    pub(crate) sessions: u32,
    /// Requests in flight per session; `None` in an open loop.
    pub(crate) outstanding: Option<u32>,
    pub(crate) mix: String,
    pub(crate) value_bytes: Vec<u32>,
    pub(crate) znodes: u32,
    pub(crate) siblings: u32,
    pub(crate) seconds: f64,
    pub(crate) operations: u64,
    pub(crate) operations_per_second: f64,
    /// Watch events received.
    pub(crate) events: u64,
    /// Requests that failed, or that succeeded although the profile says that they fail (code 0).
    pub(crate) failed: u64,
    pub(crate) first_error: Option<i32>,
    /// Requests of an open loop without a reply 30 s after its end.
    pub(crate) unanswered: u64,
    pub(crate) verdict: Verdict,
    pub(crate) latency_us: Latency,
    /// Pairs of quantile and latency in microseconds.
    pub(crate) distribution: Vec<(f64, f64)>,
    pub(crate) by_operation: Vec<OperationStats>,
    pub(crate) server_process: Option<ServerProcess>,
    pub(crate) generator: Generator,
    pub(crate) generator_cpu_us_per_operation: f64,
    /// Set in an open loop only.
    pub(crate) schedule: Option<Schedule>,
    pub(crate) machine: Option<Machine>,
}

/// One kind of operation out of a mix.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OperationStats {
    pub(crate) operation: &'static str,
    pub(crate) operations: u64,
    pub(crate) latency_us: Latency,
}

/// Resource usage of the server during the measurement.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ServerProcess {
    pub(crate) cpu_us_per_operation: f64,
    pub(crate) cpu_cores: f64,
    pub(crate) resident_kib_before: u64,
    pub(crate) resident_kib_after: u64,
}

impl Measurement {
    pub(crate) fn outcome(&self) -> Outcome {
        Outcome::new(self.failed, "requests failed").with_verdict(&self.verdict)
    }
}

impl Report for Measurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Measurement { server, sessions, mix, znodes, seconds, .. } = self;
        let load = match (self.outstanding, self.schedule) {
            (Some(outstanding), _) => format!("{sessions} sessions x {outstanding} outstanding"),
            (None, Some(Schedule { rate, .. })) => format!("{sessions} sessions, {rate} requests/s"),
            (None, None) => format!("{sessions} sessions"),
        };
        let sizes = self.value_bytes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        writeln!(out, "{server}: {load}, {mix}, {sizes} bytes x {znodes} znodes, {seconds} s")?;
        writeln!(out, "  throughput  {:>10.0} operations/s", self.operations_per_second)?;
        write_latency(out, "latency", &self.latency_us)?;
        if self.by_operation.len() > 1 {
            for figures in &self.by_operation {
                write_latency(out, figures.operation, &figures.latency_us)?;
            }
        }
        if self.events > 0 {
            writeln!(out, "  events      {:>10.0} per second", self.events as f64 / seconds)?;
        }
        if let Some(server) = &self.server_process {
            writeln!(
                out,
                "  server      {:>10.2} us CPU/operation, {:.2} cores, memory {} -> {} MiB",
                server.cpu_us_per_operation,
                server.cpu_cores,
                server.resident_kib_before / 1024,
                server.resident_kib_after / 1024
            )?;
        }
        let Generator { busiest_thread, cpu_cores, threads, .. } = self.generator;
        writeln!(
            out,
            "  generator   {:>10.2} us CPU/operation, {cpu_cores:.2} cores, busiest of {threads} threads {:.0} %",
            self.generator_cpu_us_per_operation,
            busiest_thread * 100.0
        )?;
        if let Some(Schedule { late_p50_us, late_p99_us, .. }) = self.schedule {
            writeln!(out, "              send delay  p50 {late_p50_us:.0}  p99 {late_p99_us:.0} us")?;
        }
        if let Some(Machine { cores, busy_cores, other_cores: Some(other) }) = self.machine {
            writeln!(
                out,
                "  machine     {busy_cores:>10.2} of {cores:.0} cores busy, {other:.2} by other processes"
            )?;
        }
        writeln!(
            out,
            "  verdict     {}: {}",
            if self.verdict.valid { "valid" } else { "NOT VALID" },
            self.verdict.reason
        )?;
        if let Some(code) = self.first_error {
            writeln!(out, "  {} requests failed, the first one with code {code}", self.failed)?;
        }
        if self.unanswered > 0 {
            writeln!(out, "  {} requests had no reply", self.unanswered)?;
        }
        Ok(())
    }
}
