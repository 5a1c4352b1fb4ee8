//! Probe sessions that measure latency on a dedicated thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ostler_types::Xid;
use ostler_wire::{ReplyHeader, Request};

use super::StormArgs;
use super::timeline::Sample;
use crate::fleet::{Fleet, Handler};
use crate::process::ThreadUsageSample;
use crate::report::new_histogram;
use crate::verdict::Generator;
use crate::{BenchError, Result, minimize_timer_slack};

/// Nice value of the probes' thread.
const PRIORITY: i32 = -10;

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
    stage: Arc<AtomicU8>,
    thread: JoinHandle<Result<ProbeResults>>,
}

/// Probe results, in nanoseconds. Index 0 is the baseline, index 1 the storm and after.
pub(super) struct ProbeResults {
    pub(super) reads: [Histogram<u64>; 2],
    pub(super) heartbeats: [Histogram<u64>; 2],
    pub(super) samples: Vec<Sample>,
    /// Send delay behind schedule since the storm began, caused by the generator itself.
    pub(super) late: Histogram<u64>,
    /// CPU usage of this thread since the storm began.
    pub(super) generator: Generator,
    /// Probes whose connection the server has closed.
    pub(super) lost: u64,
    stage: usize,
    in_flight: Vec<VecDeque<(bool, Instant)>>,
}

impl Probes {
    /// Opens the sessions and begins to measure.
    pub(super) fn start(args: &StormArgs) -> Result<Probes> {
        let mut fleet = Fleet::new(&args.target.target(), args.session_timeout_ms)?;
        fleet.open(args.probes as usize)?;
        let stage = Arc::new(AtomicU8::new(Stage::Idle as u8));
        let (args, shared) = (args.clone(), stage.clone());
        let thread = std::thread::spawn(move || ProbeResults::run(&args, fleet, &shared));
        Ok(Probes { stage, thread })
    }

    /// Switches to the given phase.
    pub(super) fn stage(&self, stage: Stage) {
        self.stage.store(stage as u8, Ordering::Release);
    }

    /// Ends the measurement.
    pub(super) fn stop(self) -> Result<ProbeResults> {
        self.stage(Stage::Stop);
        self.thread.join().expect("the probes do not panic")
    }
}

impl ProbeResults {
    fn run(args: &StormArgs, mut fleet: Fleet, stage: &AtomicU8) -> Result<ProbeResults> {
        minimize_timer_slack();
        // Raise the priority, so that probes are not delayed by the main thread. Without the privilege, any delay is
        // reported as lateness.
        let _ = rustix::process::setpriority_process(None, PRIORITY);
        let count = args.probes as usize;
        let mut probed = ProbeResults {
            reads: [(); 2].map(|()| new_histogram()),
            heartbeats: [(); 2].map(|()| new_histogram()),
            samples: Vec::new(),
            late: new_histogram(),
            generator: Generator::default(),
            lost: 0,
            stage: 0,
            in_flight: vec![VecDeque::new(); count],
        };
        let (mut read, mut heartbeat) = (Vec::new(), Vec::new());
        Request::GetData { path: args.target.root.as_str().into(), watch: false }.encode(Xid(1), &mut read);
        Request::Ping.encode(Xid::PING, &mut heartbeat);
        let interval = Duration::from_secs(1) / args.probe_rate;
        let mut due = Instant::now();
        let mut number = 0;
        let mut since = ThreadUsageSample::now();
        loop {
            match stage.load(Ordering::Acquire) {
                stage if stage == Stage::Stop as u8 => break,
                stage => {
                    if probed.stage != usize::from(stage) {
                        since = ThreadUsageSample::now();
                    }
                    probed.stage = usize::from(stage);
                }
            }
            let now = Instant::now();
            while due <= now {
                // Open loop: send on schedule regardless of outstanding replies.
                let (index, is_read) = (number % count, (number / count).is_multiple_of(2));
                if fleet.connected(index..index + 1) == 1 {
                    let sent = Instant::now();
                    if probed.stage == Stage::Storm as usize {
                        probed.late.saturating_record((sent - due).as_nanos() as u64);
                    }
                    probed.in_flight[index].push_back((is_read, sent));
                    fleet
                        .send(index, |out| out.extend_from_slice(if is_read { &read } else { &heartbeat }))?;
                }
                number += 1;
                due += interval;
            }
            fleet.poll_until(due, &mut probed)?;
        }
        probed.generator = since.until_now();
        // Record outstanding requests with their elapsed time as a lower bound.
        for index in 0..count {
            while let Some((is_read, sent)) = probed.in_flight[index].pop_front() {
                probed.record(is_read, sent);
            }
        }
        fleet.close()?;
        Ok(probed)
    }

    fn record(&mut self, is_read: bool, sent: Instant) {
        let histograms = if is_read { &mut self.reads } else { &mut self.heartbeats };
        let latency = sent.elapsed();
        histograms[self.stage].saturating_record(latency.as_nanos() as u64);
        self.samples.push(Sample { sent, latency_us: latency.as_secs_f32() * 1e6, is_read });
    }
}

impl Handler for ProbeResults {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        let is_reply = ReplyHeader::decode(payload).is_ok_and(|(header, _)| header.err == 0);
        let Some((is_read, sent)) = self.in_flight[index].pop_front().filter(|_| is_reply) else {
            return Err(BenchError::Protocol { index });
        };
        self.record(is_read, sent);
        Ok(())
    }

    fn on_closed(&mut self, index: usize) -> Result<()> {
        self.lost += 1;
        self.in_flight[index].clear();
        Ok(())
    }
}
