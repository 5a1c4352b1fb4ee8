//! `ostler bench sessions`: measures the cost of idle sessions.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::Args;
use ostler_types::Xid;
use ostler_values::Unit;
use serde::Serialize;

use super::args::{TargetArgs, seconds};
use super::fleet::{Fleet, Handler};
use super::process::{ThreadUsageSample, UsageSample};
use super::report::Report;
use super::verdict::{Generator, Machine, Verdict, find_bottleneck};
use super::{BenchError, Outcome, Result, report};
use ostler_cli::Progress;

/// Open, hold and close many sessions, and report rate, memory and CPU time
#[derive(Args, Clone, Debug)]
pub struct SessionsArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Sessions; each needs a file descriptor
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub sessions: u32,
    /// Maximum number of concurrent handshakes. Apache ZooKeeper's listen backlog is 50
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..))]
    pub handshakes: u32,
    /// Time to hold the sessions open
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    pub seconds: Duration,
    /// Session timeout to request, in milliseconds; the heartbeat interval is a third of it
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
}

/// Results of the sessions benchmark.
#[derive(Clone, Debug, Serialize)]
struct SessionsMeasurement {
    server: String,
    sessions: u32,
    /// Negotiated timeout.
    session_timeout_ms: u64,
    /// From the first connection to the last granted session.
    opening_seconds: f64,
    opened_per_second: f64,
    /// Validity of the opening rate.
    verdict: Verdict,
    generator: Generator,
    machine: Option<Machine>,
    /// Duration of the idle phase.
    seconds: f64,
    heartbeats: u64,
    /// Sessions whose connection the server closed meanwhile.
    lost: u64,
    closing_seconds: f64,
    server_process: Option<SessionsServerProcess>,
}

/// Results that require the server's pid.
#[derive(Clone, Debug, Serialize)]
struct SessionsServerProcess {
    resident_kib_before: u64,
    /// With all of them open, at the end of `seconds`.
    resident_kib_open: u64,
    /// When all of them were closed.
    resident_kib_closed: u64,
    resident_bytes_per_session: f64,
    cpu_us_per_session_opened: f64,
    cpu_us_per_session_closed: f64,
    /// While the sessions were only kept alive.
    cpu_cores_while_idle: f64,
}

/// Measures and prints the result.
pub(super) fn run(args: &SessionsArgs) -> Result<Outcome> {
    let measurement = measure(args)?;
    report::print(&measurement, args.target.json)?;
    Ok(Outcome::new(measurement.lost, "sessions were lost").with_verdict(&measurement.verdict))
}

fn measure(args: &SessionsArgs) -> Result<SessionsMeasurement> {
    let pids = args.target.pids();
    let mut fleet = Fleet::new(&args.target.target(), args.session_timeout_ms)?;
    fleet.handshakes(args.handshakes as usize);
    let before = UsageSample::now(&pids)?;
    let since = ThreadUsageSample::now();
    open(&mut fleet, args.sessions)?;
    let generator = since.until_now();
    let opened = UsageSample::now(&pids)?;

    let mut living = IdleCounters::default();
    let mut progress = Progress::new();
    let begun = Instant::now();
    while begun.elapsed() < args.seconds {
        fleet.keep_alive_with(&mut living)?;
        progress.at(|| {
            format!("idle: {:.0} of {:.0} s", begun.elapsed().as_secs_f64(), args.seconds.as_secs_f64())
        });
    }
    let idle = UsageSample::now(&pids)?;
    let granted = fleet.granted();
    fleet.close()?;
    let closed = UsageSample::now(&pids)?;

    let sessions = f64::from(args.sessions);
    let server_process =
        before.servers.zip(idle.servers).zip(closed.servers).map(|((before_use, open), end)| {
            let cpu =
                |from: &UsageSample, to: &UsageSample| from.server_us_until(to).unwrap_or_default() as f64;
            SessionsServerProcess {
                resident_kib_before: before_use.resident_kib,
                resident_kib_open: open.resident_kib,
                resident_kib_closed: end.resident_kib,
                resident_bytes_per_session: grown(before_use.resident_kib, open.resident_kib) / sessions,
                cpu_us_per_session_opened: cpu(&before, &opened) / sessions,
                cpu_us_per_session_closed: cpu(&idle, &closed) / sessions,
                cpu_cores_while_idle: cpu(&opened, &idle) / 1e6 / opened.seconds_until(&idle),
            }
        });
    let machine = before.machine_until(&opened, &generator);
    let opening_seconds = before.seconds_until(&opened);
    Ok(SessionsMeasurement {
        server: args.target.server.clone(),
        sessions: args.sessions,
        session_timeout_ms: granted.as_millis() as u64,
        opening_seconds,
        opened_per_second: sessions / opening_seconds,
        verdict: find_bottleneck(&generator, before.server_cores_until(&opened), machine, 0.0, 0.0, None),
        generator,
        machine,
        seconds: opened.seconds_until(&idle),
        heartbeats: living.heartbeats,
        lost: living.lost,
        closing_seconds: idle.seconds_until(&closed),
        server_process,
    })
}

/// Opens sessions and prints progress.
pub(super) fn open(fleet: &mut Fleet, sessions: u32) -> Result<()> {
    let mut progress = Progress::new();
    fleet.open_with_progress(sessions as usize, |open| {
        progress.at(|| format!("{open} of {sessions} sessions open"));
    })?;
    progress.done(&format!("{sessions} sessions open"));
    Ok(())
}

/// Returns the growth in bytes between two readings in KiB.
pub(super) fn grown(from_kib: u64, to_kib: u64) -> f64 {
    (to_kib as f64 - from_kib as f64) * 1024.0
}

/// Counts heartbeats and lost sessions during the idle phase.
#[derive(Default)]
struct IdleCounters {
    heartbeats: u64,
    lost: u64,
}

impl Handler for IdleCounters {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        match payload.first_chunk() {
            Some(&xid) if i32::from_be_bytes(xid) == Xid::PING.0 => {
                self.heartbeats += 1;
                Ok(())
            }
            _ => Err(BenchError::Protocol { index }),
        }
    }

    fn on_closed(&mut self, _index: usize) -> Result<()> {
        self.lost += 1;
        Ok(())
    }
}

impl Report for SessionsMeasurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}: {} sessions, kept alive for {:.0} s", self.server, self.sessions, self.seconds)?;
        writeln!(out, "  opened      {:>10.0} sessions/s", self.opened_per_second)?;
        if let Some(server) = &self.server_process {
            let [before, open, closed] =
                [server.resident_kib_before, server.resident_kib_open, server.resident_kib_closed]
                    .map(|kib| kib / 1024);
            let bytes = server.resident_bytes_per_session;
            writeln!(
                out,
                "  memory      {bytes:>10.0} bytes/session: {before} -> {open} MiB, closed {closed} MiB"
            )?;
            writeln!(
                out,
                "  server      {:>10.0} us CPU/session opened, {:.0} closed, {:.3} cores while idle",
                server.cpu_us_per_session_opened,
                server.cpu_us_per_session_closed,
                server.cpu_cores_while_idle
            )?;
        }
        writeln!(out, "  idle        {:>10} heartbeats, {} sessions lost", self.heartbeats, self.lost)?;
        let busy = self.generator.busiest_thread * 100.0;
        writeln!(out, "  generator   {busy:>10.0} % of a core while opening")?;
        let valid = if self.verdict.valid { "valid" } else { "opening rate NOT VALID" };
        writeln!(out, "  verdict     {valid}: {}", self.verdict.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::{FakeServer, Fault};
    use clap::Parser;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        sessions: SessionsArgs,
    }

    fn args(server: &FakeServer) -> SessionsArgs {
        let line = "bench --sessions 70 --handshakes 7 --seconds 1.5 --session-timeout-ms 150 --server";
        Program::parse_from(line.split(' ').chain([server.address.as_str()])).sessions
    }

    #[test]
    fn sessions_are_opened_kept_alive_and_closed() {
        let server = FakeServer::start(Fault::Nothing);
        let measurement = measure(&args(&server)).unwrap();
        assert_eq!((measurement.lost, measurement.session_timeout_ms), (0, 150));
        assert!(measurement.heartbeats >= 70, "{measurement:?}");
        assert_eq!(server.sessions_open(), 0);
    }

    #[test]
    fn lost_sessions_are_counted() {
        let server = FakeServer::start(Fault::CloseOnPing);
        // With more sessions, the first could be lost while the others are still being opened, which is an error.
        assert_eq!(measure(&SessionsArgs { sessions: 1, ..args(&server) }).unwrap().lost, 1);
    }
}
