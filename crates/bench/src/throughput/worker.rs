//! One load generator thread, with its sessions and statistics.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ostler_types::Xid;
use ostler_wire::multi::OpResult;
use ostler_wire::{OpCode, ReplyHeader, Response};

use super::args::{CreateIn, ThroughputArgs};
use super::mix::Operation;
use super::profile::Profile;
use super::schedule::Schedule;
use super::workload::{History, Sent, Workload};
use crate::fleet::{Fleet, Handler, REPLY_TIMEOUT};
use crate::process::ThreadUsageSample;
use crate::report::new_histogram;
use crate::verdict::Generator;
use crate::{BenchError, Result, minimize_timer_slack, paths};

/// Limit on outstanding requests per thread, at which an open loop is aborted.
const MAX_IN_FLIGHT: usize = 2_000_000;

/// The stage that all threads are in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum Stage {
    Prepare,
    WarmUp,
    Measure,
    Stop,
}

/// State shared by all threads.
#[derive(Debug, Default)]
pub(super) struct Shared {
    stage: AtomicU8,
    /// Start and end of the measurement. All threads use these times, even if they observe the stage change late.
    begun: OnceLock<Instant>,
    ended: OnceLock<Instant>,
    /// Requests answered so far, for the progress line.
    pub(super) answered: AtomicU64,
}

impl Shared {
    pub(super) fn set(&self, stage: Stage) {
        match stage {
            Stage::Measure => drop(self.begun.set(Instant::now())),
            Stage::Stop => drop(self.ended.set(Instant::now())),
            Stage::Prepare | Stage::WarmUp => {}
        }
        self.stage.store(stage as u8, Ordering::Release);
    }

    /// Returns the duration of the measurement.
    fn measured(&self) -> Duration {
        self.begun.get().zip(self.ended.get()).map_or(Duration::ZERO, |(begun, ended)| *ended - *begun)
    }

    fn get(&self) -> Stage {
        match self.stage.load(Ordering::Acquire) {
            0 => Stage::Prepare,
            1 => Stage::WarmUp,
            2 => Stage::Measure,
            _ => Stage::Stop,
        }
    }
}

/// A thread's message to the main thread.
pub(super) enum Notice {
    Ready,
    Failed,
}

/// Statistics collected during the measurement.
pub(super) struct Counts {
    /// In nanoseconds, by operation in the order of [`Operation::ALL`].
    pub(super) latencies: [Histogram<u64>; Operation::COUNT],
    /// Send delay behind schedule in an open loop, in nanoseconds.
    pub(super) late: Histogram<u64>,
    pub(super) events: u64,
    pub(super) failed: u64,
    pub(super) first_error: Option<i32>,
    /// Requests without a reply.
    pub(super) unanswered: u64,
    pub(super) operations_per_second: f64,
    pub(super) generator: Generator,
    /// Paths of znodes that were created under shared parents and still exist.
    pub(super) created: Vec<String>,
}

impl Counts {
    pub(super) fn new() -> Self {
        Counts {
            latencies: [(); Operation::COUNT].map(|()| new_histogram()),
            late: new_histogram(),
            events: 0,
            failed: 0,
            first_error: None,
            unanswered: 0,
            operations_per_second: 0.0,
            generator: Generator::default(),
            created: Vec::new(),
        }
    }

    pub(super) fn operations(&self) -> u64 {
        self.latencies.iter().map(Histogram::len).sum()
    }

    pub(super) fn add(&mut self, other: Counts) {
        for (mine, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            mine.add(theirs).expect("all histograms have the same bounds");
        }
        self.late.add(&other.late).expect("all histograms have the same bounds");
        self.events += other.events;
        self.failed += other.failed;
        self.first_error = self.first_error.or(other.first_error);
        self.unanswered += other.unanswered;
        self.operations_per_second += other.operations_per_second;
        self.generator = self.generator.and(&other.generator);
        self.created.extend(other.created);
    }
}

/// One thread's sessions and requests.
pub(super) struct Worker<'a> {
    args: &'a ThroughputArgs,
    shared: &'a Shared,
    workload: Workload,
    random: fastrand::Rng,
    first_session: u32,
    sessions: Vec<Session>,
    /// Time of the last batch; close enough to that of each of its requests.
    now: Instant,
    stage: Stage,
    /// Start of the measurement, once this thread has observed it, and the thread's CPU sample at that time.
    begun: Option<Instant>,
    since: ThreadUsageSample,
    in_flight: usize,
    answered: u64,
    counts: Counts,
}

struct Session {
    next_xid: i32,
    history: History,
    /// Oldest first, which is the order of the replies.
    in_flight: VecDeque<InFlightRequest>,
}

struct InFlightRequest {
    xid: i32,
    sent: Sent,
    /// Send time, or the scheduled send time in an open loop.
    since: Instant,
}

impl<'a> Worker<'a> {
    /// Drives `sessions` until the stop stage and returns the statistics. `thread` is this thread's index among
    /// `threads`.
    pub(super) fn run(
        args: &'a ThroughputArgs,
        profile: &Profile,
        sessions: Range<u32>,
        (thread, threads): (u32, u32),
        shared: &'a Shared,
        notify: &mpsc::Sender<Notice>,
    ) -> Result<Counts> {
        let mut fleet = Fleet::new(&args.target.target(), args.load.session_timeout_ms)?;
        fleet.open(sessions.len())?;
        let workload = Workload::new(&args.target.root, profile, &args.load);
        // Fails only if the main thread has exited.
        let _ = notify.send(Notice::Ready);
        while shared.get() == Stage::Prepare {
            fleet.keep_alive()?;
        }
        let mut worker = Worker {
            args,
            shared,
            workload,
            random: fastrand::Rng::with_seed(u64::from(sessions.start)),
            first_session: sessions.start,
            sessions: sessions
                .clone()
                .map(|_| Session { next_xid: 1, history: History::default(), in_flight: VecDeque::new() })
                .collect(),
            now: Instant::now(),
            stage: Stage::WarmUp,
            begun: None,
            since: ThreadUsageSample::now(),
            in_flight: 0,
            answered: 0,
            counts: Counts::new(),
        };
        match args.rate {
            None => worker.closed_loop(&mut fleet, profile.outstanding)?,
            Some(rate) => {
                minimize_timer_slack();
                let schedule = Schedule::new(rate, thread, threads);
                worker.open_loop(&mut fleet, schedule)?;
            }
        }
        fleet.close()?;
        worker.counts.created = worker.created();
        Ok(worker.counts)
    }

    fn closed_loop(&mut self, fleet: &mut Fleet, outstanding: u32) -> Result<()> {
        for index in 0..self.sessions.len() {
            fleet.send(index, |out| {
                for _ in 0..outstanding {
                    self.send_next(index, self.now, out);
                }
            })?;
        }
        while self.stage != Stage::Stop {
            fleet.poll_once(Duration::from_millis(20), self)?;
            self.check_stage();
        }
        self.finish();
        let unanswered = self.drain_replies(fleet)?;
        if unanswered > 0 {
            return Err(BenchError::Unanswered { unanswered, waited_s: REPLY_TIMEOUT.as_secs() });
        }
        Ok(())
    }

    fn open_loop(&mut self, fleet: &mut Fleet, mut schedule: Schedule) -> Result<()> {
        let start = Instant::now();
        let mut next = 0;
        while self.stage != Stage::Stop {
            self.now = Instant::now();
            while let Some(due) = schedule.take(self.now - start) {
                let (index, planned) = (next % self.sessions.len(), start + due);
                next += 1;
                if self.begun.is_some_and(|begun| planned >= begun) {
                    let late = self.now - planned;
                    self.counts.late.saturating_record(late.as_nanos() as u64);
                }
                fleet.send(index, |out| self.send_next(index, planned, out))?;
            }
            if self.in_flight > MAX_IN_FLIGHT {
                return Err(BenchError::FarBehind { in_flight: self.in_flight });
            }
            fleet.send_heartbeats()?;
            // Wake up at least every 20 ms to check for the stop stage.
            let soon = self.now + Duration::from_millis(20);
            fleet.poll_until(soon.min(start + schedule.due()), self)?;
            self.check_stage();
        }
        self.finish();
        // Requests already sent count until their replies, or slow ones would be left out.
        self.drain_replies(fleet)?;
        for session in &mut self.sessions {
            for request in session.in_flight.drain(..) {
                let waited = request.since.elapsed().as_nanos() as u64;
                self.counts.latencies[request.sent.operation as usize].saturating_record(waited);
                self.counts.unanswered += 1;
            }
        }
        Ok(())
    }

    /// Picks up stage changes and publishes the progress counter.
    fn check_stage(&mut self) {
        let stage = self.shared.get();
        if stage != self.stage {
            if self.begun.is_none() && stage >= Stage::Measure {
                self.counts = Counts::new();
                self.begun = self.shared.begun.get().copied();
                self.since = ThreadUsageSample::now();
            }
            self.stage = stage;
        }
        self.shared.answered.fetch_add(std::mem::take(&mut self.answered), Ordering::Relaxed);
    }

    /// Computes the final rate and CPU usage.
    fn finish(&mut self) {
        self.counts.generator = self.since.until_now();
        let measured = self.shared.measured().as_secs_f64().max(1e-9);
        self.counts.operations_per_second = self.counts.operations() as f64 / measured;
    }

    /// Waits for the outstanding replies and returns the number that timed out.
    fn drain_replies(&mut self, fleet: &mut Fleet) -> Result<usize> {
        let deadline = Instant::now() + REPLY_TIMEOUT;
        while self.in_flight > 0 && Instant::now() < deadline {
            fleet.poll_once(Duration::from_millis(100), self)?;
        }
        Ok(self.in_flight)
    }

    fn send_next(&mut self, index: usize, since: Instant, out: &mut Vec<u8>) {
        let session = &mut self.sessions[index];
        let xid = session.next_xid;
        session.next_xid = xid.checked_add(1).unwrap_or(1);
        let number = self.first_session + index as u32;
        let sent = self.workload.append(xid, number, &mut session.history, &mut self.random, out);
        session.in_flight.push_back(InFlightRequest { xid, sent, since });
        self.in_flight += 1;
    }

    /// Returns the znodes created under shared parents that still exist.
    fn created(&self) -> Vec<String> {
        if self.args.load.create_in == CreateIn::Own || !self.args.load.keep {
            return Vec::new();
        }
        let parents = self.workload.shape().parents();
        let root = &self.args.target.root;
        let all = self.sessions.iter().zip(self.first_session..).flat_map(|(session, number)| {
            let left = session.history.znodes();
            left.map(move |created| paths::created_among(root, created % parents, number, created))
        });
        all.collect()
    }
}

impl Handler for Worker<'_> {
    fn on_batch(&mut self, _index: usize) {
        self.now = Instant::now();
        self.check_stage();
    }

    fn on_reply(&mut self, index: usize, payload: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let Ok((header, body)) = ReplyHeader::decode(payload) else {
            return Err(BenchError::Protocol { index });
        };
        if header.xid == Xid::PING {
            return Ok(());
        }
        if header.xid == Xid::NOTIFICATION {
            self.counts.events += u64::from(self.stage == Stage::Measure);
            return Ok(());
        }
        let Some(first) =
            self.sessions[index].in_flight.pop_front().filter(|first| first.xid == header.xid.0)
        else {
            return Err(BenchError::Protocol { index });
        };
        self.in_flight -= 1;
        self.answered += 1;
        let is_open_loop = self.args.rate.is_some();
        // In an open loop, a request counts if it was scheduled during the measurement, whenever its reply arrives.
        let counts = match is_open_loop {
            true => self.begun.is_some_and(|begun| first.since >= begun),
            false => self.stage == Stage::Measure,
        };
        if counts {
            let latency_ns = (self.now - first.since).as_nanos() as u64;
            self.counts.latencies[first.sent.operation as usize].saturating_record(latency_ns);
            let is_multi = header.err == 0 && first.sent.operation == Operation::Multi;
            let error = if is_multi { error_of_multi(body) } else { header.err };
            if (error != 0) != first.sent.must_fail {
                self.counts.failed += 1;
                self.counts.first_error.get_or_insert(error);
            }
        }
        if self.stage != Stage::Stop && !is_open_loop {
            self.send_next(index, self.now, out);
        }
        Ok(())
    }
}

/// Returns the code of the operation that made a multi fail, or 0.
fn error_of_multi(body: &[u8]) -> i32 {
    // All results of a failed multi have the type -1, so a successful one need not be decoded.
    if body.starts_with(&(-1_i32).to_be_bytes())
        && let Ok(Response::Multi { results }) = Response::decode(OpCode::Multi, body)
        && let Some(OpResult::Error(code)) = results.into_iter().find(|result| *result != OpResult::Error(0))
    {
        return code;
    }
    0
}
