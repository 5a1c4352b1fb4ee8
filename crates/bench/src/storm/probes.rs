//! Probe sessions that measure latency on a dedicated thread. Each reads, watches and writes a znode of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ostler_types::{CreateMode, Xid, open_acl};
use ostler_wire::{ReplyHeader, Request};

use super::StormArgs;
use super::timeline::{Kind, Sample};
use crate::fleet::{Fleet, Handler};
use crate::process::ThreadUsageSample;
use crate::report::new_histogram;
use crate::verdict::Generator;
use crate::{BenchError, Result, minimize_timer_slack, paths, znodes};

/// Nice value of the probes' thread.
const PRIORITY: i32 = -10;
const VALUE_BYTES: usize = 100;

/// Phase of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Stage {
    Idle,
    Storm,
    Stop,
}

/// Handle to the probe thread.
pub(super) struct Probes {
    shared: Arc<Shared>,
    thread: JoinHandle<Result<ProbeResults>>,
}

struct Shared {
    stage: AtomicU8,
    has_baseline: AtomicBool,
}

/// Probe results, in nanoseconds. Index 0 is the baseline, index 1 the storm and after.
pub(super) struct ProbeResults {
    pub(super) reads: [Histogram<u64>; 2],
    pub(super) writes: [Histogram<u64>; 2],
    pub(super) heartbeats: [Histogram<u64>; 2],
    pub(super) samples: Vec<Sample>,
    /// Send delay behind schedule since the storm began, caused by the generator itself.
    pub(super) late: Histogram<u64>,
    /// CPU usage of this thread since the storm began.
    pub(super) generator: Generator,
    /// Probes whose connection the server has closed.
    pub(super) lost: u64,
    stage: usize,
    /// For each probe, its reads and writes, and its heartbeats, whose replies may overtake those.
    in_flight: Vec<[VecDeque<(Kind, Instant)>; 2]>,
}

impl Probes {
    /// Creates the znodes of the probes.
    pub(super) fn prepare(args: &StormArgs) -> Result<()> {
        let (target, root) = (&args.target.target(), &args.target.root);
        znodes::with_client(target, async |client| {
            for probe in 0..args.probes {
                client.create(&paths::session(root, probe), b"", &open_acl(), CreateMode::Persistent).await?;
            }
            Ok(())
        })?;
        znodes::catch_up(target, root)
    }

    /// Opens the sessions and begins to measure.
    pub(super) fn start(args: &StormArgs) -> Result<Probes> {
        let mut fleet = Fleet::new(&args.target.target(), args.session_timeout_ms)?;
        fleet.open(args.probes as usize)?;
        let shared = Arc::new(Shared { stage: AtomicU8::new(Stage::Idle as u8), has_baseline: false.into() });
        let (args, for_thread) = (args.clone(), shared.clone());
        let thread = std::thread::spawn(move || ProbeResults::run(&args, fleet, &for_thread));
        Ok(Probes { shared, thread })
    }

    /// Returns whether the probes still wait for the first reply to one kind of request.
    pub(super) fn is_baseline_pending(&self) -> bool {
        !self.shared.has_baseline.load(Ordering::Acquire) && !self.thread.is_finished()
    }

    /// Switches to the given phase.
    pub(super) fn stage(&self, stage: Stage) {
        self.shared.stage.store(stage as u8, Ordering::Release);
    }

    /// Ends the measurement.
    pub(super) fn stop(self) -> Result<ProbeResults> {
        self.stage(Stage::Stop);
        self.thread.join().expect("the probes do not panic")
    }
}

impl ProbeResults {
    fn new(count: usize) -> ProbeResults {
        ProbeResults {
            reads: [(); 2].map(|()| new_histogram()),
            writes: [(); 2].map(|()| new_histogram()),
            heartbeats: [(); 2].map(|()| new_histogram()),
            samples: Vec::new(),
            late: new_histogram(),
            generator: Generator::default(),
            lost: 0,
            stage: 0,
            in_flight: vec![Default::default(); count],
        }
    }

    fn run(args: &StormArgs, mut fleet: Fleet, shared: &Shared) -> Result<ProbeResults> {
        minimize_timer_slack();
        // Raise the priority, so that probes are not delayed by the main thread. Without the privilege, any delay is
        // reported as lateness.
        let _ = rustix::process::setpriority_process(None, PRIORITY);
        let mut probed = ProbeResults::new(args.probes as usize);
        let started = Instant::now();
        // The time of a request, from its number among the reads and heartbeats, or among the writes.
        let due = |number: u32, rate: u32| {
            Duration::from_secs(number.into()).checked_div(rate).map(|it| started + it)
        };
        let (mut others, mut writes) = (0, 0);
        let has_writes = args.probe_write_rate > 0;
        let mut since = ThreadUsageSample::now();
        loop {
            match shared.stage.load(Ordering::Acquire) {
                stage if stage == Stage::Stop as u8 => break,
                stage => {
                    if probed.stage != usize::from(stage) {
                        since = ThreadUsageSample::now();
                    }
                    probed.stage = usize::from(stage);
                }
            }
            let now = Instant::now();
            // Open loop: send on schedule regardless of outstanding replies.
            while let Some(due) = due(others, args.probe_rate).filter(|&due| due <= now) {
                let (probe, kind) = read_or_heartbeat(others, args.probes);
                probed.send(&mut fleet, &args.target.root, probe, kind, due)?;
                others += 1;
            }
            while let Some(due) = due(writes, args.probe_write_rate).filter(|&due| due <= now) {
                probed.send(&mut fleet, &args.target.root, writes % args.probes, Kind::Write, due)?;
                writes += 1;
            }
            let next = [due(others, args.probe_rate), due(writes, args.probe_write_rate)]
                .into_iter()
                .flatten()
                .min();
            fleet.poll_until(next.unwrap_or(now), &mut probed)?;
            shared
                .has_baseline
                .store(probed.unmeasured(Stage::Idle, has_writes).next().is_none(), Ordering::Release);
        }
        probed.generator = since.until_now();
        // Record outstanding requests with their elapsed time as a lower bound.
        for (kind, sent) in std::mem::take(&mut probed.in_flight).into_iter().flatten().flatten() {
            probed.record(kind, sent);
        }
        fleet.close()?;
        Ok(probed)
    }

    /// Names the kinds of request that have no latency in this stage.
    pub(super) fn unmeasured(&self, stage: Stage, has_writes: bool) -> impl Iterator<Item = &'static str> {
        [
            ("reads", &self.reads, true),
            ("writes", &self.writes, has_writes),
            ("heartbeats", &self.heartbeats, true),
        ]
        .into_iter()
        .filter(move |(_, histograms, is_sent)| *is_sent && histograms[stage as usize].is_empty())
        .map(|(name, ..)| name)
    }

    fn send(&mut self, fleet: &mut Fleet, root: &str, probe: u32, kind: Kind, due: Instant) -> Result<()> {
        let (index, path) = (probe as usize, paths::session(root, probe).into());
        if fleet.connected(index..index + 1) == 0 {
            return Ok(());
        }
        let (request, xid) = match kind {
            Kind::Read => (Request::GetData { path, watch: true }, Xid(1)),
            Kind::Write => (Request::SetData { path, data: Some(&[0; VALUE_BYTES]), version: -1 }, Xid(1)),
            Kind::Heartbeat => (Request::Ping, Xid::PING),
        };
        let sent = Instant::now();
        if self.stage == Stage::Storm as usize {
            self.late.saturating_record((sent - due).as_nanos() as u64);
        }
        self.in_flight[index][usize::from(xid == Xid::PING)].push_back((kind, sent));
        fleet.send(index, |out| request.encode(xid, out))
    }

    fn record(&mut self, kind: Kind, sent: Instant) {
        let histograms = match kind {
            Kind::Read => &mut self.reads,
            Kind::Write => &mut self.writes,
            Kind::Heartbeat => &mut self.heartbeats,
        };
        let latency = sent.elapsed();
        histograms[self.stage].saturating_record(latency.as_nanos() as u64);
        self.samples.push(Sample { sent, latency_us: latency.as_secs_f32() * 1e6, kind });
    }
}

impl Handler for ProbeResults {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        let header = ReplyHeader::decode(payload).ok().map(|(header, _)| header).filter(|it| it.err == 0);
        let xid = header.ok_or(BenchError::Protocol { index })?.xid;
        if xid != Xid::NOTIFICATION {
            let request = self.in_flight[index][usize::from(xid == Xid::PING)].pop_front();
            let (kind, sent) = request.ok_or(BenchError::Protocol { index })?;
            self.record(kind, sent);
        }
        Ok(())
    }

    fn on_closed(&mut self, index: usize) -> Result<()> {
        self.lost += 1;
        self.in_flight[index] = Default::default();
        Ok(())
    }
}

/// Chooses the probe and the kind of a request, from its number among the reads and heartbeats.
///
/// The kinds alternate for each probe and between probes, so that a short storm has both.
fn read_or_heartbeat(number: u32, probes: u32) -> (u32, Kind) {
    let (round, probe) = (number / probes, number % probes);
    (probe, if (round + probe).is_multiple_of(2) { Kind::Read } else { Kind::Heartbeat })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_without_a_latency_are_named_for_each_stage() {
        let mut probed = ProbeResults::new(1);
        probed.record(Kind::Read, Instant::now());
        probed.stage = Stage::Storm as usize;
        probed.record(Kind::Heartbeat, Instant::now());
        let unmeasured = |stage, has_writes| probed.unmeasured(stage, has_writes).collect::<Vec<_>>();
        assert_eq!(unmeasured(Stage::Idle, true), ["writes", "heartbeats"]);
        assert_eq!(unmeasured(Stage::Storm, true), ["reads", "writes"]);
        assert_eq!(unmeasured(Stage::Storm, false), ["reads"]);
    }

    #[test]
    fn each_probe_alternates_between_reads_and_heartbeats() {
        for probes in 1..=17 {
            for number in 0..4 * probes {
                let (probe, kind) = read_or_heartbeat(number, probes);
                let (same_probe, next_kind) = read_or_heartbeat(number + probes, probes);
                assert_eq!((probe, same_probe), (number % probes, probe));
                assert_ne!(kind, next_kind, "request {number} of {probes} probes");
            }
        }
    }

    #[test]
    fn any_three_consecutive_requests_include_both_kinds() {
        for probes in 1..=17 {
            for first in 0..4 * probes {
                let kinds = [first, first + 1, first + 2].map(|number| read_or_heartbeat(number, probes).1);
                let has_both = kinds.contains(&Kind::Read) && kinds.contains(&Kind::Heartbeat);
                assert!(has_both, "{kinds:?} from request {first} of {probes} probes");
            }
        }
    }
}
