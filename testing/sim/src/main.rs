//! Runs seeds and reports the results.

mod planted;
mod race;
mod report;
mod work;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use clap::Parser;
use ostler_sim::{
    Aim, BUGS, Failure, IS_PATCHED, Kind, Moment, NOT_PATCHED, Options, Outcome, Plant, Planted, RARE,
    Scenario, Search, run, run_printing, shrink,
};
use report::Summary;
use work::{Progress, on_threads};

/// The server's allocator. Runs are a little faster with it.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The command that builds and runs this program.
const COMMAND: &str =
    if IS_PATCHED { "testing/sim/planted/run" } else { "cargo run -p ostler-sim --release --" };
/// Seeds that are run if nobody says which.
const DEFAULT_SEEDS: u64 = 100;
/// Runs that are spent on making a failure smaller if nobody says how many.
const DEFAULT_SHRINK: u32 = 400;
/// How long a search lasts if nobody says how long.
const DEFAULT_SEARCH: Duration = Duration::from_secs(60);

/// Simulates ensembles of Ostler servers with clients, in virtual time, from seeds.
///
/// Each seed is one run: servers and clients, things that go wrong, then a calm in which everything must become well
/// again. A run that breaks a promise is printed with the line that repeats it, and a smaller one that fails alike.
/// The exit code is 1 if a run failed and 2 if the arguments make no sense. docs/internals/testing.md tells more under "The
/// simulator".
#[derive(Clone, Debug, Parser)]
struct Arguments {
    /// Which seeds to run: how many, from 0 on, or FROM..TO, or FROM.. without end. Without it 100, or as many as there
    /// is time for.
    #[arg(long, value_parser = seeds, help_heading = "Which runs")]
    seeds: Option<Range<u64>>,
    /// Only this one.
    #[arg(long, conflicts_with = "seeds", help_heading = "Which runs")]
    seed: Option<u64>,
    /// Run seeds, one after the other, for this long: 90s, 30m, 2h.
    #[arg(long = "for", value_name = "TIME", value_parser = duration, conflicts_with = "seed", help_heading = "Which runs")]
    run_for: Option<Duration>,
    /// The same in hours.
    #[arg(long, value_name = "HOURS", value_parser = hours, conflicts_with_all = ["run_for", "seed"], help_heading = "Which runs")]
    soak: Option<Duration>,
    /// Search: make small runs under pressure, and return to the rarest situations that they reach. SEED decides where it
    /// begins. A minute, unless --for says how long. A run that goes on from another has its own length and turns.
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "0", conflicts_with_all = ["seeds", "seed"],
        help_heading = "Which runs")]
    search: Option<u64>,
    /// Begin the search with the runs in this file, as they stand there, and write those that are worth it into the file at the end.
    #[arg(long, value_name = "FILE", requires = "search", help_heading = "Which runs")]
    kept: Option<PathBuf>,
    /// Threads.
    #[arg(long, default_value_t = 1, value_parser = threads, help_heading = "Which runs")]
    jobs: usize,
    /// Go on after a failure.
    #[arg(long, help_heading = "Which runs")]
    keep_going: bool,
    /// The mix of faults; without it the scenarios take turns. `--scenario list` lists them, the kinds of faults, and moments.
    #[arg(long, help_heading = "What happens in them")]
    scenario: Option<String>,
    /// Servers in the ensemble: 1, 3, 5 or 7; without it from the seed.
    #[arg(long, value_parser = servers, help_heading = "What happens in them")]
    servers: Option<u8>,
    /// Session frontends of each server; without it 1 or 2, from the seed.
    #[arg(long, value_parser = frontends, help_heading = "What happens in them")]
    frontends: Option<usize>,
    /// Clients; without it as many as suit the scenario. With fewer than 5, judges may have nothing to judge.
    #[arg(long, value_parser = clients, help_heading = "What happens in them")]
    clients: Option<usize>,
    /// Further clients, which only hold a session; without it none, and in a search from the seed.
    #[arg(long, help_heading = "What happens in them")]
    idlers: Option<u16>,
    /// Programs on the Rust client, `ostler-client`; without it 3 for two seeds of three, and none for the third.
    #[arg(long, help_heading = "What happens in them")]
    programs: Option<usize>,
    /// Whether the servers have limits that a few clients reach: for requests in flight, unsent answers, expiries in a second and
    /// records of sessions; and small thresholds for splitting work. Without it for one seed of four.
    #[arg(long, help_heading = "What happens in them")]
    tight: Option<bool>,
    /// Writes between two snapshots, as the setting snapCount; without it from the seed, at each start of a server.
    #[arg(long, value_name = "WRITES", value_parser = clap::value_parser!(u64).range(2..), help_heading = "What happens in them")]
    snap_count: Option<u64>,
    /// Virtual milliseconds in which things go wrong; without it as suits the scenario. In less than 20000, judges may
    /// have nothing to judge.
    #[arg(long, help_heading = "What happens in them")]
    faults_ms: Option<u64>,
    /// The same in minutes.
    #[arg(long, value_parser = minutes, conflicts_with = "faults_ms", help_heading = "What happens in them")]
    minutes: Option<Duration>,
    /// Faults are brief, follow upon what servers do, and come so many times as often. Without it 0, which leaves the scenario as it
    /// is; in a search from the seed.
    #[arg(long, value_name = "TIMES", help_heading = "What happens in them")]
    pressure: Option<u8>,
    /// Only these kinds of the scenario's faults, or `none`.
    #[arg(long, value_name = "KIND,..", value_delimiter = ',', help_heading = "What happens in them")]
    only: Option<Vec<String>>,
    /// Leave out these faults, by the number that the trace shows.
    #[arg(long, value_name = "NUMBER,..", value_delimiter = ',', help_heading = "What happens in them")]
    without: Vec<u64>,
    /// No more faults than this in a run.
    #[arg(long, value_name = "FAULTS", help_heading = "What happens in them")]
    most_faults: Option<u64>,
    /// Besides, faults that wait for a moment, and then hit the server whose moment it is: crash@vote.2+150 is a crash 150
    /// us after the third vote. `--scenario list` lists the moments too.
    #[arg(
        long,
        value_name = "FAULT@MOMENT.N+US,..",
        value_delimiter = ',',
        help_heading = "What happens in them"
    )]
    aim: Vec<Aim>,
    /// At these virtual microseconds chance takes another course; what came before stays as it was.
    #[arg(long, value_name = "US,..", value_delimiter = ',', help_heading = "What happens in them")]
    turns: Vec<u64>,
    /// Put in these bugs, of those that --rare looks for.
    #[arg(long, value_name = "BUG,..", value_delimiter = ',', value_parser = rare_bug, conflicts_with_all = ["planted", "rare"],
        help_heading = "What happens in them")]
    with: Vec<Planted>,
    /// Print everything that happens; with --seed.
    #[arg(long, requires = "seed", help_heading = "What is printed")]
    trace: bool,
    /// Lines of the trace shown after a failure.
    #[arg(long, value_name = "LINES", default_value_t = 40, help_heading = "What is printed")]
    tail: usize,
    /// Runs spent on making a failure smaller; 0 leaves it as it is. Without it 400, and none for a planted bug.
    #[arg(long, value_name = "RUNS", conflicts_with = "new_seeds", help_heading = "What is printed")]
    shrink: Option<u32>,
    /// Print the summary as JSON.
    #[arg(long, help_heading = "What is printed")]
    json: bool,
    /// Instead: put bugs in on purpose, one after the other, or this one, and see that their judges notice. Heeds --seeds,
    /// --jobs, --shrink, and --for as the most processor time for a bug.
    #[arg(long, value_name = "BUG", num_args = 0..=1, default_missing_value = "", conflicts_with_all = [
        "seed", "search", "trace", "scenario", "servers", "frontends", "clients", "programs", "faults_ms", "minutes", "only", "without",
        "most_faults", "aim", "turns", "pressure", "idlers", "tight", "snap_count", "soak", "keep_going", "tail", "json",
    ])]
    planted: Option<String>,
    /// With --planted: print a seed for each bug, as testing/sim/src/plant/seeds.txt has them.
    #[arg(long, requires = "planted")]
    new_seeds: bool,
    /// Instead: put in all bugs that need a coincidence, and print when random seeds find each, in so many rounds. Heeds --search,
    /// --jobs, and --for as the processor time of a round.
    #[arg(long, value_name = "ROUNDS", num_args = 0..=1, default_missing_value = "1", value_parser = clap::value_parser!(u64).range(1..=1_000),
        conflicts_with_all = [
        "seed", "seeds", "kept", "planted", "trace", "scenario", "servers", "frontends", "clients", "programs", "faults_ms", "minutes", "only",
        "without", "most_faults", "aim", "turns", "pressure", "idlers", "tight", "snap_count", "soak", "keep_going", "tail", "json", "shrink", "new_seeds",
    ])]
    rare: Option<u64>,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let seeds = match text.split_once("..") {
        None => 0..number(text)?,
        Some((from, "")) => number(from)?..u64::MAX,
        Some((from, to)) => number(from)?..number(to)?,
    };
    if seeds.is_empty() { Err("there are no seeds in this".to_owned()) } else { Ok(seeds) }
}

fn duration(text: &str) -> Result<Duration, String> {
    const REMEDY: &str = "a number above 0 with s, m or h, as 90s or 2h";
    let (number, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or(REMEDY)?;
    let seconds = match unit {
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3_600.0,
        _ => return Err(REMEDY.to_owned()),
    };
    time(number, seconds).map_err(|_| REMEDY.to_owned())
}

fn hours(text: &str) -> Result<Duration, String> {
    time(text, 3_600.0)
}

fn minutes(text: &str) -> Result<Duration, String> {
    time(text, 60.0)
}

/// A time that is not nothing, in units of so many seconds.
fn time(text: &str, seconds: f64) -> Result<Duration, String> {
    let number = text.parse::<f64>().ok().filter(|number| *number > 0.0);
    let time = number.and_then(|number| Duration::try_from_secs_f64(number * seconds).ok());
    time.filter(|time| !time.is_zero()).ok_or_else(|| "a number above 0".to_owned())
}

fn servers(text: &str) -> Result<u8, String> {
    let number = text.parse().ok().filter(|number| [1, 3, 5, 7].contains(number));
    number.ok_or_else(|| {
        "an ensemble has 1, 3, 5 or 7 servers here; an even number survives no more failures than one less".to_owned()
    })
}

fn rare_bug(text: &str) -> Result<Planted, String> {
    RARE.iter().copied().find(|bug| format!("{bug:?}") == text).ok_or_else(|| format!("there are {RARE:?}"))
}

fn at_least_one(text: &str, otherwise: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|&number| number > 0);
    number.ok_or_else(|| format!("at least 1; {otherwise}"))
}

fn threads(text: &str) -> Result<usize, String> {
    at_least_one(text, "leave --jobs out for one thread")
}

fn clients(text: &str) -> Result<usize, String> {
    at_least_one(
        text,
        "without clients there is nothing to judge; leave --clients out for what suits the scenario",
    )
}

fn frontends(text: &str) -> Result<usize, String> {
    let frontends = at_least_one(text, "leave --frontends out for 1 or 2")?;
    // A frontend's number has two bytes on its way through a server.
    u16::try_from(frontends).map(usize::from).map_err(|_| "at most 65535".to_owned())
}

impl Arguments {
    /// How long to run at most.
    fn limit(&self) -> Option<Duration> {
        self.run_for.or(self.soak).or(self.search.map(|_| DEFAULT_SEARCH))
    }

    /// Returns whether the arguments enable a bug that only the patched build contains.
    fn needs_patches(&self) -> bool {
        let is_patch =
            |name: &String| BUGS.iter().any(|bug| bug.plant.is_patch() && bug.is_selected_by(name));
        self.rare.is_some() || !self.with.is_empty() || self.planted.as_ref().is_some_and(is_patch)
    }

    fn is_pressed(&self) -> bool {
        self.pressure.map_or(self.search.is_some(), |pressure| pressure > 0)
    }

    /// The seeds to run, as far as there is time.
    fn seeds(&self) -> Range<u64> {
        match (self.seed, &self.seeds, self.limit()) {
            (Some(seed), ..) => seed..seed + 1,
            (None, Some(seeds), _) => seeds.clone(),
            (None, None, Some(_)) => 0..u64::MAX,
            (None, None, None) => 0..DEFAULT_SEEDS,
        }
    }
}

/// The arguments, with all choices made.
struct Plan {
    arguments: Arguments,
    scenario: Option<Scenario>,
    only: Option<BTreeSet<Kind>>,
}

fn scenario(name: &str) -> Result<Scenario, String> {
    name.parse().map_err(|others| format!("--scenario: there is no {name}; {others}"))
}

fn kind(name: &str) -> Result<Kind, String> {
    name.parse().map_err(|others| format!("--only: there is no fault {name}; {others}"))
}

impl Plan {
    fn new(arguments: Arguments) -> Result<Plan, String> {
        let scenario = arguments.scenario.as_deref().map(scenario).transpose()?;
        let only = match arguments.only.as_deref() {
            None => None,
            Some([none]) if none == "none" => Some(BTreeSet::new()),
            Some(kinds) => Some(kinds.iter().map(|name| kind(name)).collect::<Result<_, _>>()?),
        };
        if scenario == Some(Scenario::LeaderChanges) && !arguments.aim.is_empty() {
            return Err("--aim: nothing but leaders may fail in leader-changes".to_owned());
        }
        let is_pressed = arguments.is_pressed();
        if let Some(scenario) = scenario.filter(|scenario| is_pressed && !scenario.bears_pressure()) {
            return Err(format!(
                "{scenario} bears no pressure, so it cannot be searched either; take another scenario"
            ));
        }
        if arguments.search.is_some() && !is_pressed {
            return Err("--search needs pressure; leave --pressure out, or give 1 at least".to_owned());
        }
        Ok(Plan { arguments, scenario, only })
    }

    fn options(&self, seed: u64) -> Options {
        let of_seed = if self.arguments.is_pressed() { Scenario::pressed } else { Scenario::of };
        let new = if self.arguments.search.is_some() { Options::pressed } else { Options::of };
        let mut options = new(self.scenario.unwrap_or(of_seed(seed)), seed);
        options.pressure = self.arguments.pressure.unwrap_or(options.pressure);
        let Arguments {
            servers,
            frontends,
            clients,
            programs,
            faults_ms,
            minutes,
            without,
            most_faults,
            aim,
            turns,
            ..
        } = &self.arguments;
        options.servers = servers.unwrap_or(options.servers);
        options.frontends = frontends.unwrap_or(options.frontends);
        options.clients = clients.unwrap_or(options.clients);
        options.idlers = self.arguments.idlers.map_or(options.idlers, usize::from);
        options.is_tight = self.arguments.tight.unwrap_or(options.is_tight);
        options.snap_count = self.arguments.snap_count;
        options.programs = programs.unwrap_or(options.programs);
        let minutes = minutes.map(|minutes| minutes.as_millis() as u64);
        options.faults_ms = minutes.or(*faults_ms).unwrap_or(options.faults_ms);
        options.only.clone_from(&self.only);
        options.without = without.iter().copied().collect();
        options.most_faults = *most_faults;
        options.aims = aim.iter().copied().collect();
        options.turns = turns.iter().copied().collect();
        let with = &self.arguments.with;
        options.plant = (!with.is_empty()).then(|| Plant::Several(with.iter().copied().collect()));
        options
    }

    /// One run, and everything about it.
    fn run_one(&self, options: Options) -> Result<Outcome, Box<Failure>> {
        let is_printed = self.arguments.trace;
        let result = if is_printed { run_printing(options) } else { run(options, false) };
        if let Err(failure) = &result {
            if is_printed {
                println!("seed {}: {}", failure.options.seed, failure.why);
            } else {
                self.explain(failure);
            }
        }
        result
    }

    /// Prints the failure, the command that repeats it, and the smallest run that fails in the same way.
    fn explain(&self, failure: &Failure) {
        println!("FAILED seed {}: {}", failure.options.seed, failure.why);
        println!("  replay: {COMMAND} {} --trace", failure.options);
        let smaller = shrink(failure.clone(), self.arguments.shrink.unwrap_or(DEFAULT_SHRINK));
        if smaller.options != failure.options {
            println!("  smaller: {COMMAND} {} --trace", smaller.options);
            println!("  which fails with: {}", smaller.why);
        }
        if let Err(again) = run(smaller.options, true) {
            let skipped = again.tail.len().saturating_sub(self.arguments.tail);
            again.tail[skipped..].iter().for_each(|line| println!("    {line}"));
        }
    }

    /// Many runs, on as many threads as wanted.
    fn run_many(&self, seeds: Range<u64>, limit: Option<Duration>) -> Summary {
        let began = Instant::now();
        let next = AtomicU64::new(seeds.start);
        let stop = AtomicBool::new(false);
        let search = self.search().map(Mutex::new);
        let total = Mutex::new((Summary::default(), Progress::new(seeds.clone(), limit)));
        on_threads(self.arguments.jobs, || {
            if stop.load(Ordering::Relaxed) || limit.is_some_and(|limit| began.elapsed() >= limit) {
                return false;
            }
            let options = match &search {
                Some(search) => locked(search).next_run(),
                None => {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return false;
                    }
                    self.options(seed)
                }
            };
            let result = self.run_one(options.clone());
            if result.is_err() && !self.arguments.keep_going {
                stop.store(true, Ordering::Relaxed);
            }
            let (summary, progress) = &mut *locked(&total);
            if let Some(search) = &search {
                let mut search = locked(search);
                // What goes on from a failed run would fail in the same way.
                result.iter().for_each(|outcome| search.learn(&options, outcome));
                summary.reached = Some(search.reached());
            }
            match result {
                Ok(outcome) => summary.add(&outcome),
                Err(failure) => summary.fail(&failure),
            }
            progress.show(summary);
            true
        });
        if let (Some(search), Some(path)) = (&search, &self.arguments.kept) {
            let lines: String = locked(search).kept().into_iter().map(|line| line + "\n").collect();
            if let Err(error) = std::fs::write(path, lines) {
                eprintln!("{}: {error}", path.display());
            }
        }
        let (mut summary, progress) = total.into_inner().expect("no thread has panicked");
        progress.end();
        summary.elapsed = began.elapsed();
        summary
    }

    /// The search that was asked for. It begins with the runs that an earlier one has kept.
    fn search(&self) -> Option<Search> {
        let seed = self.arguments.search?;
        let plan =
            Plan { arguments: self.arguments.clone(), scenario: self.scenario, only: self.only.clone() };
        let mut search = Search::new(seed, move |seed| plan.options(seed));
        let kept = self.arguments.kept.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
        for line in kept.unwrap_or_default().lines() {
            // Words of another revision may mean nothing now.
            let arguments = Arguments::try_parse_from(["ostler-sim"].into_iter().chain(line.split(' ')));
            let arguments = arguments.ok().filter(|arguments| IS_PATCHED || !arguments.needs_patches());
            let plan = arguments.and_then(|arguments| Plan::new(arguments).ok());
            search.begin_with(plan.and_then(|plan| Some(plan.options(plan.arguments.seed?))));
        }
        Some(search)
    }
}

/// What a thread that adds to it never leaves half done.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no thread panics while it holds this")
}

/// The seeds that were asked for and had no time.
fn left_out(asked: Option<&Range<u64>>, summary: &Summary) -> Option<String> {
    let asked = asked.filter(|seeds| seeds.end != u64::MAX)?;
    let asked = asked.end - asked.start;
    let is_short = summary.failed.is_empty() && summary.seeds < asked;
    is_short.then(|| format!("{} of {asked} seeds", asked - summary.seeds))
}

/// The revision that is being tested, if this is a working copy.
fn revision() -> String {
    let output = std::process::Command::new("git").args(["describe", "--always", "--dirty"]).output();
    let text = output.ok().filter(|output| output.status.success()).map(|output| output.stdout);
    text.map_or_else(|| "unknown".to_owned(), |text| String::from_utf8_lossy(&text).trim().to_owned())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.scenario.as_deref() == Some("list") {
        Scenario::ALL.iter().for_each(|scenario| println!("{:16} {}", scenario.name(), scenario.about()));
        println!("\nKinds of faults:");
        Kind::ALL.iter().for_each(|kind| println!("{:16} {}", kind.name(), kind.about()));
        println!("\nMoments for which a fault can wait:");
        Moment::ALL.iter().for_each(|moment| println!("{:16} {}", moment.name(), moment.about()));
        return ExitCode::SUCCESS;
    }
    if arguments.needs_patches() && !IS_PATCHED {
        eprintln!("{NOT_PATCHED}");
        return ExitCode::from(2);
    }
    if let Some(bug) = &arguments.planted {
        return planted::look(bug, &arguments);
    }
    if let Some(rounds) = arguments.rare {
        return race::look(rounds, &arguments);
    }
    let plan = match Plan::new(arguments) {
        Ok(plan) => plan,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    let arguments = &plan.arguments;
    let limit = arguments.limit();
    let seeds = arguments.seeds();
    let summary = plan.run_many(seeds.clone(), limit);
    if arguments.json {
        println!("{:#}", summary.json());
    } else {
        println!("{summary}");
        if let Some(left_out) = left_out(arguments.seeds.as_ref(), &summary) {
            println!("left out: {left_out}");
        }
    }
    if limit.is_some() && arguments.search.is_none() {
        println!(
            "soak: revision {}, scenario {}, seeds {}..{}, {:.1} virtual hours in {:.2} hours, {} failed",
            revision(),
            plan.scenario.map_or("all", Scenario::name),
            seeds.start,
            seeds.start + summary.seeds,
            summary.virtual_hours(),
            summary.elapsed.as_secs_f64() / 3_600.0,
            summary.failed.len()
        );
    }
    if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

// Adds the figures of one run.
impl Summary {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.total.add(outcome);
    }

    fn fail(&mut self, failure: &Failure) {
        self.add(&failure.outcome);
        self.failed.push((failure.options.clone(), failure.why.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split(' '))
    }

    #[test]
    fn seeds_are_those_that_were_asked_for() {
        for (line, seeds) in [
            ("sim", 0..100),
            ("sim --seed 7", 7..8),
            ("sim --seeds 20", 0..20),
            ("sim --seeds 5..9", 5..9),
            ("sim --for 2m", 0..u64::MAX),
            ("sim --for 2m --seeds 5..9", 5..9),
            ("sim --soak 0.5 --seeds 5..", 5..u64::MAX),
        ] {
            assert_eq!(parse(line).unwrap().seeds(), seeds, "{line}");
        }
        for line in ["sim --seeds 0", "sim --seeds 5..3", "sim --seeds 5..5", "sim --seeds five"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn seeds_that_had_no_time_are_counted() {
        let summary = Summary { seeds: 640, ..Summary::default() };
        assert_eq!(left_out(Some(&(0..1_000)), &summary).unwrap(), "360 of 1000 seeds");
        assert_eq!(left_out(Some(&(60..700)), &summary), None);
        assert_eq!(left_out(Some(&(5..u64::MAX)), &summary), None, "a soak has no end of its own");
        assert_eq!(left_out(None, &summary), None);
    }

    #[test]
    fn what_makes_no_sense_is_refused_and_the_remedy_named() {
        for (option, remedy) in [
            ("--servers 4", "1, 3, 5 or 7"),
            ("--servers 0", "1, 3, 5 or 7"),
            ("--servers 300", "1, 3, 5 or 7"),
            ("--jobs 0", "leave --jobs out"),
            ("--clients 0", "leave --clients out"),
            ("--frontends 0", "leave --frontends out"),
            ("--frontends 70000", "at most 65535"),
            ("--minutes 0", "a number above 0"),
            ("--minutes=-1", "a number above 0"),
            ("--minutes NaN", "a number above 0"),
            ("--soak 0", "a number above 0"),
            ("--soak=-2", "a number above 0"),
            ("--soak 1e300", "a number above 0"),
            ("--for 0s", "90s or 2h"),
            ("--for 2", "90s or 2h"),
            ("--for \u{e9}", "90s or 2h"),
        ] {
            let refusal = parse(&format!("sim {option}")).unwrap_err().to_string();
            assert!(refusal.contains(remedy), "{option}: {refusal}");
        }
        assert!(parse("sim --aim storm@vote.0+1").is_err());
        assert!(Plan::new(parse("sim --scenario leader-changes --aim crash@vote.0+1").unwrap()).is_err());
        for line in [
            "sim --scenario calm --search",
            "sim --scenario leader-changes --pressure 2",
            "sim --search --pressure 0",
        ] {
            assert!(Plan::new(parse(line).unwrap()).err().expect(line).contains("pressure"), "{line}");
        }
        for line in ["sim --scenario weather", "sim --only weather", "sim --only crash,weather"] {
            let why = Plan::new(parse(line).unwrap()).err().expect(line);
            assert!(why.contains("weather") && why.contains("there are"), "{why}");
        }
        for servers in ["1", "3", "5", "7"] {
            assert!(parse(&format!("sim --servers {servers}")).is_ok());
        }
    }

    #[test]
    fn a_run_of_the_search_is_repeated_by_its_line() {
        let plan = |line: &str| Plan::new(parse(line).unwrap()).unwrap();
        for seed in 0..40 {
            let options = plan("sim --search").options(seed);
            assert_eq!(plan(&format!("sim {options}")).options(seed), options);
        }
        let options = plan("sim --with OfferNotRepeated,OldAcknowledgement").options(3);
        assert!(options.plant.is_some());
        assert_eq!(plan(&format!("sim {options}")).options(3), options);
        assert_eq!(plan("sim --search --clients 7").options(0).clients, 7);
    }

    #[test]
    fn what_planted_does_not_heed_is_refused() {
        for option in [
            "--seed 1",
            "--scenario calm",
            "--servers 3",
            "--soak 2",
            "--json",
            "--minutes 1",
            "--shrink 9 --new-seeds",
        ] {
            let line = format!("sim --planted LostEvent {option}");
            assert!(parse(&line).is_err(), "{line}");
        }
        assert!(parse("sim --planted LostEvent --seeds 3..40 --jobs 2").is_ok());
        assert!(parse("sim --rare 3 --search --for 1m --jobs 2").is_ok());
        assert!(parse("sim --rare --servers 3").is_err());
    }
}
