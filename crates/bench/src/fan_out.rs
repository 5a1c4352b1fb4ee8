//! `ostler bench watch`: watch fan-out from a single znode.

use std::io::{self, Write};
use std::time::Instant;

use clap::Args;
use hdrhistogram::Histogram;
use ostler_types::{CreateMode, Xid, open_acl};
use ostler_values::Unit;
use ostler_wire::{AclEntry, Create, CreateForm, ReplyHeader, Request};
use serde::Serialize;

use super::args::TargetArgs;
use super::fleet::{Fleet, Handler, REPLY_TIMEOUT};
use super::process::{ThreadUsageSample, UsageSample};
use super::report::{Latency, Report, distribution, latency, new_histogram, write_latency};
use super::verdict::{Generator, Verdict, find_bottleneck};
use super::znodes::value;
use super::{BenchError, Outcome, Result, paths, report, sessions, znodes};
use ostler_cli::Progress;

/// Measure watch delivery latency for one znode that thousands of sessions watch
#[derive(Args, Clone, Debug)]
pub struct WatchArgs {
    /// Number of watching sessions; each needs a file descriptor
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub sessions: u32,
    /// Number of changes; each waits until all sessions have received the previous event and set the watch again
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Size of the znode's data, which every session reads after each event
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = Unit::Bytes.within(0..=999_999_u32))]
    pub value_bytes: u32,
    /// Session timeout to request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
    #[command(flatten)]
    pub target: TargetArgs,
}

/// Results of the watch benchmark.
#[derive(Clone, Debug, Serialize)]
struct FanOutMeasurement {
    server: String,
    /// Number of watching sessions.
    sessions: u32,
    rounds: u32,
    value_bytes: u32,
    events: u64,
    /// Includes the read that follows each event.
    events_per_second: f64,
    /// From sending the change to reading each event.
    delivery_us: Latency,
    /// Pairs of quantile and delivery latency in microseconds.
    distribution: Vec<(f64, f64)>,
    /// Includes the read that follows the event.
    server_cpu_us_per_event: Option<f64>,
    resident_kib: Option<u64>,
    generator: Generator,
    verdict: Verdict,
}

/// Measures and prints the result.
pub(super) fn run(args: &WatchArgs) -> Result<Outcome> {
    let measurement = znodes::in_root(&args.target, || measure(args))?;
    report::print(&measurement, args.target.json)?;
    Ok(Outcome::default().with_verdict(&measurement.verdict))
}

fn measure(args: &WatchArgs) -> Result<FanOutMeasurement> {
    let pids = args.target.pids();
    let watchers = args.sessions as usize;
    let mut fleet = Fleet::new(&args.target.target(), args.session_timeout_ms)?;
    // The extra session is the writer.
    sessions::open(&mut fleet, args.sessions + 1)?;
    let mut audience = Watchers::new(args);
    let acl = open_acl();
    let create = Create {
        form: CreateForm::Create,
        path: audience.path.as_str().into(),
        data: None,
        acl: Some(acl.iter().map(AclEntry::from).collect()),
        flags: CreateMode::Persistent as i32,
    };
    audience.awaited = 1;
    fleet.send(watchers, |out| Request::Create(create).encode(Xid(1), out))?;
    audience.settle(&mut fleet)?;
    znodes::catch_up(&args.target.target(), &args.target.root)?;
    for index in 0..watchers {
        fleet.send(index, |out| audience.watch(out))?;
    }
    audience.awaited = watchers;
    audience.settle(&mut fleet)?;
    let before = UsageSample::now(&pids)?;
    let since = ThreadUsageSample::now();
    let mut progress = Progress::new();
    for round in 1..=args.rounds {
        audience.awaited = 2 * watchers + 1;
        audience.changed = Instant::now();
        fleet.send(watchers, |out| out.extend_from_slice(&audience.change))?;
        audience.settle(&mut fleet)?;
        progress.at(|| format!("{round} of {} changes", args.rounds));
    }
    let generator = since.until_now();
    let after = UsageSample::now(&pids)?;
    fleet.close()?;
    let events = audience.delivery.len();
    let delivery_us = latency(&audience.delivery);
    let machine = before.machine_until(&after, &generator);
    let (p50, p99) = (delivery_us.p50, delivery_us.p99);
    Ok(FanOutMeasurement {
        server: args.target.server.clone(),
        sessions: args.sessions,
        rounds: args.rounds,
        value_bytes: args.value_bytes,
        events,
        events_per_second: events as f64 / before.seconds_until(&after),
        verdict: find_bottleneck(&generator, before.server_cores_until(&after), machine, p50, p99, None),
        generator,
        delivery_us,
        distribution: distribution(&audience.delivery),
        server_cpu_us_per_event: before.server_us_until(&after).map(|us| us as f64 / events as f64),
        resident_kib: after.servers.map(|usage| usage.resident_kib),
    })
}

/// State of the watching sessions and the writer.
struct Watchers {
    path: String,
    read: Vec<u8>,
    change: Vec<u8>,
    /// Number of events and replies still expected in this round.
    awaited: usize,
    changed: Instant,
    /// From the change to each event, in nanoseconds.
    delivery: Histogram<u64>,
}

impl Watchers {
    fn new(args: &WatchArgs) -> Watchers {
        let (mut read, mut change) = (Vec::new(), Vec::new());
        let path = paths::watched(&args.target.root);
        Request::GetData { path: path.as_str().into(), watch: true }.encode(Xid(1), &mut read);
        let data = value(args.value_bytes);
        Request::SetData { path: path.as_str().into(), data: Some(&data), version: -1 }
            .encode(Xid(2), &mut change);
        Watchers { path, read, change, awaited: 0, changed: Instant::now(), delivery: new_histogram() }
    }

    fn watch(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.read);
    }

    fn settle(&mut self, fleet: &mut Fleet) -> Result<()> {
        let deadline = Instant::now() + REPLY_TIMEOUT;
        while self.awaited > 0 {
            if Instant::now() > deadline {
                return Err(BenchError::Unanswered {
                    unanswered: self.awaited,
                    waited_s: REPLY_TIMEOUT.as_secs(),
                });
            }
            fleet.keep_alive_with(self)?;
        }
        Ok(())
    }
}

impl Handler for Watchers {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let wrong = || BenchError::Protocol { index };
        let (header, _) = ReplyHeader::decode(payload).map_err(|_| wrong())?;
        match header.xid {
            Xid::PING => return Ok(()),
            Xid::NOTIFICATION => {
                self.delivery.saturating_record(self.changed.elapsed().as_nanos() as u64);
                self.watch(out);
            }
            _ if header.err != 0 => return Err(BenchError::Refused { index, code: header.err }),
            _ => {}
        }
        self.awaited = self.awaited.checked_sub(1).ok_or_else(wrong)?;
        Ok(())
    }
}

impl Report for FanOutMeasurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let FanOutMeasurement { server, sessions, rounds, value_bytes, .. } = self;
        writeln!(
            out,
            "{server}: one znode of {value_bytes} bytes watched by {sessions} sessions, {rounds} changes"
        )?;
        writeln!(out, "  throughput  {:>10.0} events/s, each with a read", self.events_per_second)?;
        write_latency(out, "delivery", &self.delivery_us)?;
        if let (Some(cpu_us), Some(kib)) = (self.server_cpu_us_per_event, self.resident_kib) {
            writeln!(out, "  server      {cpu_us:>10.2} us CPU/event and read, memory {} MiB", kib / 1024)?;
        }
        writeln!(out, "  generator   {:>10.0} % of a core", self.generator.busiest_thread * 100.0)?;
        let valid = if self.verdict.valid { "valid" } else { "NOT VALID" };
        writeln!(out, "  verdict     {valid}: {}", self.verdict.reason)
    }
}
