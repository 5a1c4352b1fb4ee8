//! Whole ensembles with their clients, on one thread and in virtual time, from one number (`docs/internals/testing.md`, "The simulator").
//!
//! A simulated server has the parts of `ostler-server`: a [`Core`](ostler_engine::Core), frontends, a log, snapshots.
//! They run on a disk that loses power ([`SimDisk`](ostler_storage::SimDisk)), a clock of their own and a network that
//! is slow, breaks, or goes silent. Simulated clients speak the wire protocol's bytes. The judges in `promises` check
//! the promises of servers and clients. They see only what clients and disks see.
//!
//! ```
//! use ostler_sim::{Options, run};
//!
//! let options = Options { faults_ms: 5_000, ..Options::new(7) };
//! let first = run(options.clone(), false).unwrap();
//! assert_eq!(first.trace_hash, run(options, false).unwrap().trace_hash);
//! ```

mod birth;
mod bounds;
mod client;
mod clock;
mod effort;
mod faults;
mod finish;
mod gate;
mod life;
mod loss;
mod network;
mod observe;
mod panics;
mod perform;
mod plant;
mod program;
mod promises;
mod random;
mod reach;
mod rehearsal;
mod search;
mod server;
mod shrink;
mod snapshots;
mod steps;
mod trace;
mod turns;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use clock::Clock;
pub use faults::{Aim, Kind, Mix, Moment, Scenario};
pub use plant::{BUGS, Bug, IS_PATCHED, NOT_PATCHED, Plant, Planted, Plants, RARE};
pub use promises::Promise;
pub use random::Random;
pub use reach::Situation;
pub use search::Search;
pub use shrink::shrink;
pub use trace::Trace;
use world::World;

/// Virtual time since the beginning of a run, microseconds.
pub type Micros = u64;

/// How a run is set up. Displayed, it is the command line that repeats the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Everything follows from it.
    pub seed: u64,
    /// Servers, 1 to 7 or more.
    pub servers: u8,
    /// Session frontends of each server.
    pub frontends: usize,
    pub clients: usize,
    /// Further clients, which only hold a session.
    pub idlers: usize,
    /// Programs on the Rust client.
    pub programs: usize,
    /// Whether the servers have limits that a few clients reach.
    pub is_tight: bool,
    /// Writes between two snapshots. Without it each start of a server draws a number.
    pub snap_count: Option<u64>,
    /// Virtual milliseconds in which things go wrong; the time to heal comes on top.
    pub faults_ms: u64,
    /// The mix of faults.
    pub scenario: Scenario,
    /// Faults are brief, follow upon each other, and come so many times as often. 0 leaves the scenario as it is.
    pub pressure: u8,
    /// Of its faults only these kinds.
    pub only: Option<BTreeSet<Kind>>,
    /// Of its faults none of these, by number.
    pub without: BTreeSet<u64>,
    /// No more faults than this.
    pub most_faults: Option<u64>,
    /// Faults that wait for a moment, besides those of the scenario.
    pub aims: BTreeSet<Aim>,
    /// At these times chance takes another course. What came before stays as it was.
    pub turns: BTreeSet<Micros>,
    /// A planted bug.
    pub plant: Option<Plant>,
}

impl Options {
    /// A run like most: three servers, half a virtual minute of what often goes wrong.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            servers: 3,
            frontends: 1 + (seed % 2) as usize,
            clients: 6,
            idlers: 0,
            programs: if seed.is_multiple_of(3) { 0 } else { 3 },
            is_tight: false,
            snap_count: None,
            faults_ms: 30_000,
            scenario: if seed % 4 == 3 { Scenario::LeaderChanges } else { Scenario::Chaos },
            pressure: 0,
            only: None,
            without: BTreeSet::new(),
            most_faults: None,
            aims: BTreeSet::new(),
            turns: BTreeSet::new(),
            plant: None,
        }
    }

    /// Its kinds of faults, and how often each comes.
    pub(crate) fn mix(&self) -> Mix {
        let mut random = Random::new(self.seed ^ 0x5eed);
        let mut mix = self.scenario.mix(&mut random);
        if self.pressure > 0 && random.chance(60) {
            mix.blend(&mut random);
        }
        mix
    }

    /// A run of a scenario, with an ensemble drawn from the seed.
    pub fn of(scenario: Scenario, seed: u64) -> Options {
        let mut random = Random::new(seed ^ 0x0b5e);
        let servers = match random.below(100) {
            0..8 if !matches!(scenario, Scenario::LeaderChanges | Scenario::NoQuorum) => 1,
            0..65 => 3,
            65..90 => 5,
            _ => 7,
        };
        let (clients, faults_ms) = (scenario.clients(), scenario.faults_ms());
        Options { servers, clients, is_tight: random.chance(25), faults_ms, scenario, ..Options::new(seed) }
    }

    /// A run as the search makes them: small and short, so that its time goes to faults.
    pub fn pressed(scenario: Scenario, seed: u64) -> Options {
        let mut random = Random::new(seed ^ 0x5ea2);
        let usual = Options::of(scenario, seed);
        Options {
            servers: if random.chance(75) { 3 } else { usual.servers },
            clients: random.pick(&[2, 3, 4, 6, 10]),
            programs: random.pick(&[0, 0, 0, 2]),
            faults_ms: random.pick(&[8_000, 15_000, 30_000]),
            pressure: random.pick(&[2, 8, 16, 16, 32]),
            idlers: random.pick(&[0, 10, 30]),
            ..usual
        }
    }
}

impl std::fmt::Display for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Options { seed, servers, frontends, clients, programs, faults_ms, scenario, .. } = self;
        write!(f, "--seed {seed} --scenario {scenario} --servers {servers}")?;
        let usual = Options::of(*scenario, *seed);
        if *frontends != usual.frontends {
            write!(f, " --frontends {frontends}")?;
        }
        if *clients != usual.clients {
            write!(f, " --clients {clients}")?;
        }
        if self.idlers != usual.idlers {
            write!(f, " --idlers {}", self.idlers)?;
        }
        if *programs != usual.programs {
            write!(f, " --programs {programs}")?;
        }
        if self.is_tight != usual.is_tight {
            write!(f, " --tight {}", self.is_tight)?;
        }
        if let Some(count) = self.snap_count {
            write!(f, " --snap-count {count}")?;
        }
        if *faults_ms != usual.faults_ms {
            write!(f, " --faults-ms {faults_ms}")?;
        }
        if self.pressure > 0 {
            write!(f, " --pressure {}", self.pressure)?;
        }
        if let Some(only) = &self.only {
            let kinds: Vec<&str> = only.iter().map(|kind| kind.name()).collect();
            write!(f, " --only {}", if kinds.is_empty() { "none".to_owned() } else { kinds.join(",") })?;
        }
        let bugs = RARE.iter().filter(|&&bug| self.plant.is_some_and(|plant| plant.inside().has(bug)));
        for (option, values) in [
            ("with", bugs.map(|bug| format!("{bug:?}")).collect()),
            ("without", self.without.iter().map(u64::to_string).collect::<Vec<_>>()),
            ("aim", self.aims.iter().map(Aim::to_string).collect()),
            ("turns", self.turns.iter().map(Micros::to_string).collect()),
        ] {
            if !values.is_empty() {
                write!(f, " --{option} {}", values.join(","))?;
            }
        }
        if let Some(most) = self.most_faults {
            write!(f, " --most-faults {most}")?;
        }
        Ok(())
    }
}

/// A run that kept every promise.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Equal for equal runs.
    pub trace_hash: u64,
    /// Virtual time, milliseconds.
    pub virtual_ms: u64,
    pub events: u64,
    /// Log entries applied.
    pub entries: u64,
    /// Requests clients have sent.
    pub requests: u64,
    /// Of these, answered.
    pub answers: u64,
    /// Of these, cut off by the end of their connection.
    pub unknown: u64,
    /// Handshakes that gave a client its session.
    pub connections: u64,
    /// Clients that were told that their session has expired.
    pub expired: u64,
    pub watch_events: u64,
    /// Comparisons of two servers' states.
    pub comparisons: u64,
    /// Processes that died.
    pub crashes: u64,
    /// News of a leader, on all servers.
    pub leader_changes: u64,
    /// Snapshots written, and received.
    pub snapshots: u64,
    /// See [`snapshots`](Self::snapshots).
    pub installs: u64,
    /// Changes of membership that were answered with success.
    pub reconfigs: u64,
    /// How often each promise was judged.
    pub judged: BTreeMap<Promise, u64>,
    /// What went wrong on purpose, by kind.
    pub faults: BTreeMap<Kind, u64>,
    /// Branches that are rarely reached.
    pub rare: BTreeMap<&'static str, u64>,
    /// Connections that servers closed, by reason.
    pub closed: BTreeMap<String, u64>,
    /// Reads of a counter that was there but not yet where it was read.
    pub late_counters: u64,
    /// Under pressure: the situations that it has reached since its last turn, and when.
    pub reach: BTreeMap<Situation, Micros>,
    /// Lines of the trace.
    pub lines: u64,
    /// Processor time that it took.
    pub took: Duration,
}

impl Outcome {
    /// Adds another run's figures to this one's.
    pub fn add(&mut self, other: &Outcome) {
        self.trace_hash ^= other.trace_hash;
        self.took += other.took;
        for (sum, value) in [
            (&mut self.virtual_ms, other.virtual_ms),
            (&mut self.events, other.events),
            (&mut self.lines, other.lines),
            (&mut self.entries, other.entries),
            (&mut self.requests, other.requests),
            (&mut self.answers, other.answers),
            (&mut self.unknown, other.unknown),
            (&mut self.connections, other.connections),
            (&mut self.expired, other.expired),
            (&mut self.watch_events, other.watch_events),
            (&mut self.comparisons, other.comparisons),
            (&mut self.crashes, other.crashes),
            (&mut self.leader_changes, other.leader_changes),
            (&mut self.snapshots, other.snapshots),
            (&mut self.installs, other.installs),
            (&mut self.late_counters, other.late_counters),
            (&mut self.reconfigs, other.reconfigs),
        ] {
            *sum += value;
        }
        for (&promise, count) in &other.judged {
            *self.judged.entry(promise).or_default() += count;
        }
        for (reason, count) in &other.closed {
            *self.closed.entry(reason.clone()).or_default() += count;
        }
        for (&kind, count) in &other.faults {
            *self.faults.entry(kind).or_default() += count;
        }
        for (what, count) in &other.rare {
            *self.rare.entry(what).or_default() += count;
        }
    }
}

/// A promise that was broken.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Repeat it.
    pub options: Options,
    pub promise: Promise,
    /// Its name, and how.
    pub why: String,
    /// The run until then.
    pub outcome: Outcome,
    /// The last lines of the trace, oldest first; empty if lines were not kept.
    pub tail: Vec<String>,
}

/// Runs one seed. `keep_lines` makes a failure readable and the run slower.
///
/// # Errors
/// A promise was broken, or a server panicked.
///
/// # Panics
/// If the planted bug needs the patched build and this is not it.
pub fn run(options: Options, keep_lines: bool) -> Result<Outcome, Box<Failure>> {
    begin(options, Trace::new(keep_lines, false))
}

/// As [`run`], printing every line of the trace.
///
/// # Errors
/// As [`run`].
pub fn run_printing(options: Options) -> Result<Outcome, Box<Failure>> {
    begin(options, Trace::new(false, true))
}

fn begin(options: Options, trace: Trace) -> Result<Outcome, Box<Failure>> {
    assert!(IS_PATCHED || !options.plant.is_some_and(Plant::is_patch), "{NOT_PATCHED}");
    let own = options.clone();
    let course = move || {
        // Both settings are thread-local, and each run has its own thread.
        own.plant.map_or(Plants::default(), Plant::inside).enable();
        bounds::scale_thresholds(&own);
        let (mut result, took) = effort::measured(|| World::new(own, trace).whole_run());
        match &mut result {
            Ok(outcome) => outcome.took = took,
            Err(failure) => failure.outcome.took = took,
        }
        result
    };
    panics::guarded(course).unwrap_or_else(|why| {
        let promise = Promise::Running;
        let why = format!("{}: {why}", promise.name());
        Err(Box::new(Failure { options, promise, why, outcome: Outcome::default(), tail: Vec::new() }))
    })
}
