//! `ostler bench storm`: expires, closes or reconnects thousands of sessions at once and measures the impact on other
//! sessions.
//!
//! One [`Fleet`] holds the *victims*, each the owner of an ephemeral znode, followed by the *bystanders*, which watch
//! those znodes. A few more sessions, the *probes*, measure latency on a separate thread, so that the generator's other
//! work does not distort their results.

mod probes;
mod report;
mod timeline;

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use ostler_types::{CreateMode, Xid, open_acl};
use ostler_values::Unit;
use ostler_wire::{AclEntry, Create, CreateForm, ReplyHeader, Request, WatchEvent};
use serde::Serialize;

use super::args::{TargetArgs, seconds};
use super::fleet::{Fleet, Handler, REPLY_TIMEOUT};
use super::paths::{victim as victim_path, victim_number};
use super::process::{ThreadUsageSample, UsageSample};
use super::report::{latency, new_histogram, print};
use super::verdict::{Schedule, find_bottleneck};
use super::{BenchError, Outcome, Result, descriptors, sessions, znodes};
use probes::{Probes, Stage};
use report::StormMeasurement;
use timeline::timeline;

/// Time that the probes keep measuring after the storm.
const COOL_DOWN: Duration = Duration::from_secs(1);

/// Expire, close or reconnect thousands of sessions at once, and measure the impact on other clients
#[derive(Args, Clone, Debug)]
pub struct StormArgs {
    /// Event that hits the victim sessions
    #[arg(long, value_name = "EVENT", default_value = "drop")]
    pub event: StormEvent,
    /// Number of sessions, including victims but not probes; each needs a file descriptor
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(2..))]
    pub sessions: u32,
    /// Number of sessions hit by the event, fewer than --sessions. Each owns an ephemeral znode that another session
    /// watches
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub victims: u32,
    /// Number of additional sessions that measure latency
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub probes: u32,
    /// Requests per second of all probes together, half of them reads and half heartbeats
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..100_000))]
    pub probe_rate: u32,
    /// Writes per second of all probes together, in addition to --probe-rate
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(..100_000))]
    pub probe_write_rate: u32,
    /// Print "waiting" to standard error and wait for a line of standard input, before the event and again before the sessions
    /// are closed. Several generators can then make one storm
    #[arg(long)]
    pub coordinated: bool,
    /// Duration of the baseline measurement before the event. It is extended by up to 30 s, until each kind of request has had a reply
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    pub calm: Duration,
    /// Session timeout to request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
    /// Time after which a victim abandons an unanswered reconnect, and tries the next server within a second [default: a third of the
    /// session timeout]
    #[arg(long, value_name = "MS", value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub connect_timeout_ms: Option<i32>,
    #[command(flatten)]
    pub target: TargetArgs,
}

/// The event that hits all victims at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum StormEvent {
    /// Victims disconnect without closing, so their sessions expire
    Drop,
    /// Victims close their sessions
    Close,
    /// Victims disconnect and immediately reconnect to the same server
    Reconnect,
    /// Victims disconnect and immediately reconnect to the next server in the list
    Move,
}

/// Runs the benchmark and prints the result. It counts as a failure if a bystander is disconnected, a victim cannot
/// reconnect, or an ephemeral znode is deleted too early or never.
pub(super) fn run(args: &StormArgs) -> Result<Outcome> {
    if args.victims >= args.sessions {
        return Err(BenchError::NoBystanders);
    }
    if args.event == StormEvent::Move && !args.target.server.contains(',') {
        return Err(BenchError::NowhereToMove);
    }
    if args.connect_timeout_ms.is_some() && matches!(args.event, StormEvent::Drop | StormEvent::Close) {
        return Err(BenchError::NoReconnects);
    }
    // Like any client, each probe must send three times per session timeout.
    let pause_ms = u64::from(args.probes) * 1000 / u64::from(args.probe_rate);
    if pause_ms * 3 > args.session_timeout_ms.unsigned_abs().into() {
        return Err(BenchError::ProbesTooSlow { pause_ms });
    }
    let measurement = znodes::in_root(&args.target, || measure(args))?;
    print(&measurement, args.target.json)?;
    let StormMeasurement { innocents_lost, refused, not_over, gone_early, .. } = measurement;
    let broken = innocents_lost + refused + not_over + gone_early;
    Ok(Outcome::new(broken, "sessions were lost or ended too early").with_verdict(&measurement.verdict))
}

fn measure(args: &StormArgs) -> Result<StormMeasurement> {
    let pids = args.target.pids();
    descriptors::allow(args.sessions as usize + args.probes as usize)?;
    Probes::prepare(args)?;
    let before = UsageSample::now(&pids)?;
    let mut fleet = Fleet::new(&args.target.target(), args.session_timeout_ms)?;
    sessions::open(&mut fleet, args.sessions)?;
    let opening_seconds = before.seconds_until(&UsageSample::now(&pids)?);
    let mut crowd = StormSessions::new(args);
    crowd.prepare(&mut fleet, args)?;

    let probes = Probes::start(args)?;
    crowd.live(&mut fleet, args.calm, |_| false)?;
    crowd.live(&mut fleet, REPLY_TIMEOUT, |_| !probes.is_baseline_pending())?;
    crowd.coordinate(&mut fleet, args)?;
    let opened = UsageSample::now(&pids)?;
    let since = ThreadUsageSample::now();
    fleet.take_silences();
    probes.stage(Stage::Storm);
    eprintln!("starting the storm");
    let happened = Instant::now();
    let limit = match args.event {
        StormEvent::Drop => fleet.granted() * 2 + REPLY_TIMEOUT,
        StormEvent::Close | StormEvent::Reconnect | StormEvent::Move => REPLY_TIMEOUT,
    };
    trigger_event(args, &mut fleet, &mut crowd)?;
    let over = match args.event {
        StormEvent::Drop | StormEvent::Close => |crowd: &StormSessions| crowd.gone == crowd.ephemerals,
        StormEvent::Reconnect | StormEvent::Move => |crowd: &StormSessions| crowd.returning == 0,
    };
    let is_over = crowd.live(&mut fleet, limit, over)?;
    let lasted = happened.elapsed();
    if !is_over {
        eprintln!("storm not finished after {:.0} s", lasted.as_secs_f64());
    }
    let after = UsageSample::now(&pids)?;
    let crowd_cpu = since.until_now();
    crowd.live(&mut fleet, COOL_DOWN, |_| false)?;
    crowd.coordinate(&mut fleet, args)?;
    let (silences, abandoned) = (fleet.take_silences(), fleet.abandoned());
    let probes = probes.stop()?;
    fleet.close()?;
    for (stage, when) in [(Stage::Idle, "before"), (Stage::Storm, "during")] {
        for requests in probes.unmeasured(stage, args.probe_write_rate > 0) {
            eprintln!(
                "no {requests} were measured {when} the storm, so their latency is reported as 0. \
                 If the server was answering, raise --probe-rate or --probe-write-rate"
            );
        }
    }

    let reads = latency(&probes.reads[1]);
    let late = |quantile| probes.late.value_at_quantile(quantile) as f64 / 1e3;
    let rate = f64::from(args.probe_rate);
    let schedule = Schedule {
        rate,
        // Connected probes get every reply; delays show up as latency.
        answered_per_second: rate,
        late_p50_us: late(0.5),
        late_p99_us: late(0.99),
    };
    let ephemerals_gone = matches!(args.event, StormEvent::Drop | StormEvent::Close);
    Ok(StormMeasurement {
        server: args.target.server.clone(),
        event: args.event,
        sessions: args.sessions,
        victims: args.victims,
        session_timeout_ms: crowd.granted_ms,
        opening_seconds,
        opened_per_second: f64::from(args.sessions) / opening_seconds,
        storm_seconds: is_over.then_some(lasted.as_secs_f64()),
        innocents_lost: crowd.lost + probes.lost,
        refused: crowd.refused,
        abandoned,
        not_over: if ephemerals_gone { crowd.ephemerals - crowd.gone } else { crowd.returning } as u64,
        // A session that reconnects must not lose its ephemeral znode.
        gone_early: if ephemerals_gone { crowd.early } else { crowd.gone as u64 },
        lateness_ms: (!crowd.lateness.is_empty()).then(|| latency(&crowd.lateness).in_milliseconds()),
        watch_events: crowd.events,
        longest_silence_seconds: silences.longest.as_secs_f64(),
        read_timeouts: silences.read_timeouts,
        close_timeouts: silences.close_timeouts,
        reads_idle: latency(&probes.reads[0]),
        verdict: find_bottleneck(&probes.generator, None, None, reads.p50, reads.p99, Some(schedule)),
        reads_storm: reads,
        writes_idle: latency(&probes.writes[0]),
        writes_storm: latency(&probes.writes[1]),
        heartbeats_idle: latency(&probes.heartbeats[0]),
        heartbeats_storm: latency(&probes.heartbeats[1]),
        probe_late_us_max: probes.late.max() as f64 / 1e3,
        probe_late: schedule,
        probes: probes.generator,
        crowd: crowd_cpu,
        resident_kib_before: before.servers.map(|usage| usage.resident_kib),
        resident_kib_open: opened.servers.map(|usage| usage.resident_kib),
        cpu_seconds: opened.server_us_until(&after).map(|us| us as f64 / 1e6),
        timeline: timeline(&probes.samples, happened, &crowd.done),
    })
}

/// Applies the event to the victims.
fn trigger_event(args: &StormArgs, fleet: &mut Fleet, crowd: &mut StormSessions) -> Result<()> {
    let victims = args.victims as usize;
    match args.event {
        StormEvent::Drop => {
            crowd.deadlines = (0..victims).map(|index| fleet.last_sent(index) + fleet.granted()).collect();
            fleet.cut(0..victims);
        }
        StormEvent::Close => fleet.end_with(0..victims, crowd)?,
        StormEvent::Reconnect | StormEvent::Move => {
            fleet.cut(0..victims);
            crowd.returning = victims;
            let given = args.connect_timeout_ms.map(|ms| Duration::from_millis(ms.unsigned_abs().into()));
            fleet.reconnect(
                0..victims,
                usize::from(args.event == StormEvent::Move),
                given.unwrap_or(fleet.granted() / 3),
            )?;
        }
    }
    Ok(())
}

/// All sessions but the probes.
struct StormSessions {
    root: String,
    victims: usize,
    granted_ms: u32,
    /// Number of outstanding replies.
    awaited: usize,
    ephemerals: usize,
    gone: usize,
    /// Earliest allowed expiry of each victim's session. Only for `drop`.
    deadlines: Vec<Instant>,
    is_gone: Vec<bool>,
    /// Delay from the deadline to the deletion of each ephemeral znode, in nanoseconds.
    lateness: Histogram<u64>,
    /// Number of ephemeral znodes deleted before their deadline.
    early: u64,
    events: u64,
    /// Times at which an ephemeral znode was deleted or a victim reconnected.
    done: Vec<Instant>,
    /// Number of victims still reconnecting.
    returning: usize,
    refused: u64,
    lost: u64,
}

impl StormSessions {
    fn new(args: &StormArgs) -> StormSessions {
        StormSessions {
            root: args.target.root.clone(),
            victims: args.victims as usize,
            granted_ms: 0,
            awaited: 0,
            ephemerals: 0,
            gone: 0,
            deadlines: Vec::new(),
            is_gone: vec![false; args.victims as usize],
            lateness: new_histogram(),
            early: 0,
            events: 0,
            done: Vec::new(),
            returning: 0,
            refused: 0,
            lost: 0,
        }
    }

    /// Creates the ephemeral znodes and sets the watches.
    fn prepare(&mut self, fleet: &mut Fleet, args: &StormArgs) -> Result<()> {
        self.granted_ms = u32::try_from(fleet.granted().as_millis()).unwrap_or(u32::MAX);
        let acl = open_acl();
        for index in 0..self.victims {
            let path = victim_path(&self.root, index as u32);
            let create = Create {
                form: CreateForm::Create,
                path: path.as_str().into(),
                data: None,
                acl: Some(acl.iter().map(AclEntry::from).collect()),
                flags: CreateMode::Ephemeral as i32,
            };
            fleet.send(index, |out| Request::Create(create).encode(Xid(1), out))?;
            self.awaited += 1;
        }
        self.settle(fleet)?;
        // Sync first, or a lagging server would set the watch before the znode exists there.
        znodes::catch_up(&args.target.target(), &args.target.root)?;
        self.ephemerals = self.victims;
        let bystanders = args.sessions as usize - self.victims;
        for index in 0..self.victims {
            let path = victim_path(&self.root, index as u32);
            let watch = Request::Exists { path: path.as_str().into(), watch: true };
            let watcher = self.victims + index % bystanders;
            fleet.send(watcher, |out| watch.encode(Xid(2 + (index / bystanders) as i32), out))?;
            self.awaited += 1;
        }
        self.settle(fleet)
    }

    fn settle(&mut self, fleet: &mut Fleet) -> Result<()> {
        if !self.live(fleet, REPLY_TIMEOUT, |crowd| crowd.awaited == 0)? {
            return Err(BenchError::Unanswered {
                unanswered: self.awaited,
                waited_s: REPLY_TIMEOUT.as_secs(),
            });
        }
        Ok(())
    }

    /// Keeps the sessions alive until `is_enough` holds or `time` elapses. Returns whether `is_enough` held.
    fn live(
        &mut self,
        fleet: &mut Fleet,
        time: Duration,
        mut is_enough: impl FnMut(&StormSessions) -> bool,
    ) -> Result<bool> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            if is_enough(self) {
                return Ok(true);
            }
            fleet.keep_alive_with(self)?;
        }
        Ok(is_enough(self))
    }

    /// With `--coordinated`, keeps the sessions alive until standard input has a line or ends.
    fn coordinate(&mut self, fleet: &mut Fleet, args: &StormArgs) -> Result<()> {
        if args.coordinated {
            eprintln!("waiting");
            let reader = std::thread::spawn(|| std::io::stdin().read_line(&mut String::new()));
            while !reader.is_finished() {
                fleet.keep_alive_with(self)?;
            }
        }
        Ok(())
    }

    fn deleted(&mut self, path: &str) {
        let Some(victim) = victim_number(&self.root, path).map(|victim| victim as usize) else { return };
        let Some(is_gone) = self.is_gone.get_mut(victim).filter(|is_gone| !**is_gone) else { return };
        *is_gone = true;
        self.gone += 1;
        self.done.push(Instant::now());
        if let Some(&deadline) = self.deadlines.get(victim) {
            let now = Instant::now();
            if now < deadline {
                self.early += 1;
            }
            self.lateness.saturating_record(now.saturating_duration_since(deadline).as_nanos() as u64);
        }
    }
}

impl Handler for StormSessions {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        let wrong = || BenchError::Protocol { index };
        let (header, body) = ReplyHeader::decode(payload).map_err(|_| wrong())?;
        match header.xid {
            Xid::PING => {}
            Xid::NOTIFICATION => {
                self.events += 1;
                let event = WatchEvent::decode(body).map_err(|_| wrong())?;
                self.deleted(&event.path);
            }
            _ if header.err != 0 => return Err(BenchError::Refused { index, code: header.err }),
            _ => self.awaited = self.awaited.checked_sub(1).ok_or_else(wrong)?,
        }
        Ok(())
    }

    fn on_open(&mut self, _index: usize) {
        self.returning = self.returning.saturating_sub(1);
        self.done.push(Instant::now());
    }

    fn on_refused(&mut self, _index: usize) -> Result<()> {
        self.returning = self.returning.saturating_sub(1);
        self.refused += 1;
        Ok(())
    }

    fn on_closed(&mut self, _index: usize) -> Result<()> {
        self.lost += 1;
        Ok(())
    }
}
