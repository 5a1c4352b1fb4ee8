//! The main loop: rounds of faults under load, each followed by healing and checking.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum as _;

use crate::args::Arguments;
use crate::ensemble::{Ensemble, RECOVERY_TIMEOUT};
use crate::fault::{self, ActiveFault, Capabilities, FaultTarget, Kind};
use crate::preload::Library;
use crate::report::Report;
use crate::session_proxy::SessionProxy;
use crate::timeline::Timeline;
use crate::workload::round::{Load, RoundProgress};
use crate::{Failure, Result, isolation};

/// Timeout for checking a round.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of faults that affect no server.
const MAX_INEFFECTIVE_FAULTS: u32 = 20;
/// Poll interval of the fault loop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs all rounds and returns the report.
pub fn run(arguments: &Arguments) -> Result<Report> {
    let binary = binary(arguments.binary.as_deref())?;
    let library = Library::build(&binary);
    let means = Capabilities {
        servers: arguments.servers.into(),
        isolated: arguments.netns,
        no_library: library.as_ref().err().cloned(),
    };
    let kinds = kinds(arguments, &means)?;
    if arguments.netns {
        isolation::prepare()?;
    }
    let (dir, temporary) = directory(arguments.dir.as_deref())?;
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register(signal, interrupted.clone())
            .map_err(|error| Failure::Run(format!("cannot handle signals: {error}")))?;
    }
    let timeline = Timeline::start();
    timeline.record(format!("seed {}, {} servers, in {}", arguments.seed, arguments.servers, dir.display()));
    let mut left_out = Vec::new();
    if let (Err(reason), true) = (&library, arguments.faults.is_empty()) {
        left_out = Kind::value_variants()
            .iter()
            .filter(|kind| kind.is_preloaded())
            .map(|kind| kind.name())
            .collect();
        timeline.record(format!("left out: {}: {reason}", left_out.join(", ")));
    }
    let mut run = Run {
        arguments,
        kinds,
        bag: Vec::new(),
        rng: fastrand::Rng::with_seed(arguments.seed),
        ineffective_faults: 0,
        interrupted,
        report: Report {
            seed: arguments.seed,
            servers: arguments.servers,
            netns: arguments.netns,
            left_out,
            ..Report::default()
        },
    };
    let mut ensemble = Ensemble::form(arguments, &binary, library.ok(), &dir, &timeline)?;
    let proxy = arguments
        .proxy
        .then(|| SessionProxy::start(&binary, &ensemble.addresses(), None, &dir))
        .transpose()?;
    match run.rounds(&mut ensemble, proxy.as_ref(), &dir) {
        Ok(()) => {}
        Err(Failure::Interrupted) => run.report.interrupted = true,
        Err(Failure::Broken(what)) => {
            timeline.record(format!("BROKEN: {what}"));
            run.report.broken.push(what);
        }
        Err(failure) => return Err(failure),
    }
    let mut report = run.report;
    if report.broken.is_empty() && !report.interrupted {
        report.broken = report.doubts();
    }
    report.seconds = timeline.elapsed().as_secs_f64();
    report.timeline = timeline.lines();
    if !report.broken.is_empty() {
        ensemble.keep_data();
        let lines = report.timeline.join("\n") + "\n";
        if let Err(error) = std::fs::write(dir.join("timeline.txt"), lines) {
            timeline.record(format!("cannot write the timeline: {error}"));
        }
    }
    drop(proxy);
    drop(ensemble);
    let keep = !report.broken.is_empty() || temporary.is_none();
    if keep {
        report.kept_in = Some(dir.display().to_string());
        temporary.map(tempfile::TempDir::keep);
    }
    Ok(report)
}

/// Returns the fault kinds to inject.
fn kinds(arguments: &Arguments, means: &Capabilities) -> Result<Vec<Kind>> {
    if arguments.faults.is_empty() {
        let fair = Kind::value_variants().iter().copied().filter(|kind| kind.is_tolerated());
        return Ok(fair.filter(|kind| kind.unsupported_reason(means).is_none()).collect());
    }
    for kind in &arguments.faults {
        if let Some(unsupported_reason) = kind.unsupported_reason(means) {
            return Err(Failure::Run(format!("{} is not possible: {unsupported_reason}", kind.name())));
        }
    }
    Ok(arguments.faults.clone())
}

/// Returns the path of the server binary.
pub fn binary(named: Option<&Path>) -> Result<PathBuf> {
    let beside = || Some(std::env::current_exe().ok()?.parent()?.join("ostler"));
    let binary = named.map(Path::to_owned).or_else(beside).unwrap_or_default();
    match binary.canonicalize() {
        Ok(binary) => Ok(binary),
        Err(error) => Err(Failure::Run(format!(
            "{}: {error}; build it with `cargo build --release`, or name it with --binary",
            binary.display()
        ))),
    }
}

/// Returns the working directory and, if it is temporary, the guard that removes it.
pub fn directory(named: Option<&Path>) -> Result<(PathBuf, Option<tempfile::TempDir>)> {
    let convert_error = |error| Failure::Run(format!("no directory: {error}"));
    match named {
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(convert_error)?;
            if dir.read_dir().map_err(convert_error)?.next().is_some() {
                return Err(Failure::Run(format!("{} is not empty", dir.display())));
            }
            Ok((dir.canonicalize().map_err(convert_error)?, None))
        }
        None => {
            let dir = tempfile::Builder::new().prefix("ostler-faults-").tempdir().map_err(convert_error)?;
            Ok((dir.path().to_owned(), Some(dir)))
        }
    }
}

struct Run<'a> {
    arguments: &'a Arguments,
    kinds: Vec<Kind>,
    /// Kinds not yet injected in this cycle. Every kind is injected once before any repeats.
    bag: Vec<Kind>,
    rng: fastrand::Rng,
    /// Number of faults that affected no server.
    ineffective_faults: u32,
    interrupted: Arc<AtomicBool>,
    report: Report,
}

impl Run<'_> {
    fn rounds(&mut self, ensemble: &mut Ensemble, proxy: Option<&SessionProxy>, dir: &Path) -> Result<()> {
        let load = Load {
            addresses: ensemble.addresses(),
            proxy: proxy.map(|proxy| proxy.address),
            workloads: self.arguments.workload.clone(),
            clients: self.arguments.clients,
            session_timeout: Duration::from_millis(self.arguments.session_timeout_ms),
            seed: self.arguments.seed,
            through: self.arguments.client.kinds(),
            timeline: ensemble.timeline.clone(),
            dir: dir.to_owned(),
        };
        for number in 1.. {
            ensemble.timeline.record(format!("--- round {number}, {} clients", load.client(number)));
            self.round(number, ensemble, &load)?;
            self.report.proxy = proxy.map(SessionProxy::counts).transpose()?;
            if !self.report.broken.is_empty() || self.is_enough(number) {
                break;
            }
            if self.arguments.at_most.is_some_and(|time| ensemble.timeline.elapsed() >= time) {
                let times = self.arguments.each.unwrap_or(0);
                let rare: Vec<String> = self.rarer_than(times).collect();
                self.report.left_out.extend(rare);
                break;
            }
        }
        Ok(())
    }

    fn is_enough(&self, rounds: u64) -> bool {
        match self.arguments.each {
            Some(each) => self.all_injected(each),
            None => {
                let time = self.arguments.round * u32::try_from(rounds).unwrap_or(u32::MAX);
                time >= self.arguments.minutes && rounds >= self.arguments.client.kinds().len() as u64
            }
        }
    }

    /// Whether every fault kind was injected at least `times` times.
    fn all_injected(&self, times: u64) -> bool {
        self.rarer_than(times).next().is_none()
    }

    /// Returns the fault kinds injected fewer than `times` times.
    fn rarer_than(&self, times: u64) -> impl Iterator<Item = String> {
        let count = |kind: &Kind| self.report.faults.get(&kind.name()).copied().unwrap_or(0);
        self.kinds.iter().filter(move |kind| count(kind) < times).map(|kind| kind.name())
    }

    fn round(&mut self, number: u64, ensemble: &mut Ensemble, load: &Load) -> Result<()> {
        let over = Arc::new(AtomicBool::new(false));
        let news = load.begin(number, over.clone());
        match news.recv_timeout(RECOVERY_TIMEOUT) {
            Ok(RoundProgress::Begun) => {}
            Ok(RoundProgress::CheckResult(judged)) => return judged.map(|_| ()),
            Err(_) => return Err(Failure::Broken("clients failed to start with no fault active".into())),
        }
        let mut active = Vec::new();
        let disturbed = self.inject_faults(ensemble, &mut active);
        // Heal after a failure or Ctrl-C too, so that the clients can finish.
        for fault in active.drain(..) {
            self.end_one(&fault, ensemble)?;
        }
        disturbed?;
        let recovery = ensemble.wait_until_all_serve()?;
        ensemble.timeline.record(format!("all servers recovered after {:.1} s", recovery.as_secs_f64()));
        over.store(true, Ordering::Relaxed);
        let round = match news.recv_timeout(CHECK_TIMEOUT) {
            Ok(RoundProgress::CheckResult(judged)) => (*judged)?,
            Ok(RoundProgress::Begun) | Err(_) => {
                return Err(Failure::Broken(format!("checking timed out after {CHECK_TIMEOUT:?}")));
            }
        };
        // Servers must not exit between rounds either.
        ensemble.check_all_running()?;
        let checked: u64 = round.checked.iter().map(|(_, count)| count).sum();
        ensemble.timeline.record(format!(
            "checked: {} requests answered, {checked} observations, {} znodes on every server",
            round.counts.answered, round.znodes
        ));
        let report = &mut self.report;
        report.rounds += 1;
        *report.rounds_of.entry(load.client(number).to_string()).or_default() += 1;
        report.longest_recovery = report.longest_recovery.max(recovery.as_secs_f64());
        report.clients.add(round.counts);
        report.undecided += round.undecided;
        report.broken.extend(round.violations);
        for (workload, count) in round.checked {
            *report.checked.entry(workload.to_string()).or_default() += count;
        }
        Ok(())
    }

    /// Injects faults for the duration of a round, and until the last fault has run its course.
    fn inject_faults(&mut self, ensemble: &mut Ensemble, active: &mut Vec<ActiveFault>) -> Result<()> {
        let started = Instant::now();
        let mut next = Instant::now() + self.gap();
        let mut is_time = true;
        while is_time || !active.is_empty() {
            is_time = started.elapsed() < self.arguments.round
                && !self.arguments.each.is_some_and(|times| self.all_injected(times));
            if self.interrupted.load(Ordering::Relaxed) {
                return Err(Failure::Interrupted);
            }
            if let Some(at) = active.iter().position(|fault| fault.until <= Instant::now()) {
                let fault = active.swap_remove(at);
                self.end_one(&fault, ensemble)?;
                continue;
            }
            if Instant::now() >= next && is_time {
                next = Instant::now() + self.gap();
                self.begin_one(ensemble, active)?;
            }
            self.check_running_except(ensemble, active)?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Injects the next fault, unless it conflicts with the active ones.
    fn begin_one(&mut self, ensemble: &mut Ensemble, active: &mut Vec<ActiveFault>) -> Result<()> {
        if self.bag.is_empty() {
            self.bag.clone_from(&self.kinds);
            self.rng.shuffle(&mut self.bag);
        }
        let alone = active.is_empty();
        let room = active.len() < 2 && active.iter().all(|fault| fault.kind.may_overlap()) && self.rng.bool();
        let fits = |kind: &Kind| alone || room && kind.may_overlap();
        let Some(at) = self.bag.iter().position(fits) else { return Ok(()) };
        let kind = self.bag[at];
        if kind.needs_all() {
            // The other servers must have all data, or be a majority without this one.
            ensemble.wait_until_all_serve()?;
        }
        let count = self.report.faults.get(&kind.name()).copied().unwrap_or(0);
        let whom = if count % 2 == 0 { FaultTarget::Leader } else { FaultTarget::Other };
        let timeout = Duration::from_millis(self.arguments.session_timeout_ms);
        let Some(fault) = fault::begin(kind, ensemble, active, whom, timeout, &mut self.rng)? else {
            return Ok(());
        };
        self.bag.remove(at);
        *self.report.faults.entry(kind.name()).or_default() += 1;
        active.push(fault);
        if kind.loses_data() {
            ensemble.wait_until_all_serve()?;
        }
        Ok(())
    }

    /// Heals a fault. A fault that affected no server, because it was short or writes were blocked, is not counted.
    fn end_one(&mut self, fault: &ActiveFault, ensemble: &mut Ensemble) -> Result<()> {
        if fault::end(fault, ensemble)? {
            return Ok(());
        }
        let name = fault.kind.name();
        ensemble.timeline.record(format!("{name}: no server was affected"));
        self.ineffective_faults += 1;
        if self.ineffective_faults > MAX_INEFFECTIVE_FAULTS {
            return Err(Failure::Run(format!("{name}: servers use other calls than those in preload.c")));
        }
        if let Some(count) = self.report.faults.get_mut(&name) {
            *count -= 1;
        }
        Ok(())
    }

    /// Time until the next fault.
    fn gap(&mut self) -> Duration {
        Duration::from_millis(self.rng.u64(100..2_500))
    }

    /// Checks that no server has exited, except those whose active fault allows it.
    fn check_running_except(&self, ensemble: &mut Ensemble, active: &[ActiveFault]) -> Result<()> {
        let stopping =
            |at: usize| active.iter().any(|fault| fault.kind.may_exit() && fault.servers.contains(&at));
        for at in (0..ensemble.servers.len()).filter(|&at| !stopping(at)) {
            ensemble.check_running(at)?;
        }
        Ok(())
    }
}
