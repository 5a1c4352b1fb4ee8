//! The command: starts the soak test in its namespaces, runs the rounds of each phase, and prints the report.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::churn::SESSIONS;
use super::deployment::Deployment;
use super::report::Report;
use super::sample::{self, Sample};
use super::schedule::{Phase, Schedule};
use crate::args::{binary, directory};
use crate::plans::contest::caller::{Commands, Library};
use crate::plans::trial::{self, INPUT, OUTPUT};
use crate::server::{file, process_status};
use crate::{Failure, Result, isolation};

/// The program does not report its allocated bytes. With these options jemalloc caches no freed memory, so resident memory follows them.
const ALLOCATOR: (&str, &str) =
    ("_RJEM_MALLOC_CONF", "narenas:1,tcache:false,dirty_decay_ms:0,muzzy_decay_ms:0,thp:never");

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Length of the run, such as 30m or 2h30m. The warm-up takes a fifth of it, and at least 10 minutes. The shortest run takes about 17 minutes
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Seed for the faults and the requests
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// Short sessions per second while a round has load
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=200))]
    sessions: u32,
    /// Client libraries, of which each round runs one
    #[arg(long, value_name = "LIBRARY,...", value_delimiter = ',', default_value = "java,c,kazoo,go,node")]
    libraries: Vec<Library>,
    /// Server binary [default: `ostler` in the directory of this program]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The script compat/refusals/build-caller. The script testing/faults/soak provides it
    #[arg(long, value_name = "FILE")]
    build_caller: PathBuf,
    /// Directory for logs and samples, always kept [default: a temporary one, which is kept after a failure]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
pub struct Soak {
    pub duration: Duration,
    pub seed: u64,
    pub sessions_per_second: u32,
    pub binary: PathBuf,
    pub callers: Commands,
}

/// Returns whether the test passed.
pub fn run(arguments: &Arguments) -> Result<bool> {
    let build = |&library: &Library| Ok((library, library.build(&arguments.build_caller)?));
    let soak = Soak {
        duration: arguments.duration,
        seed: arguments.seed,
        sessions_per_second: arguments.sessions,
        binary: binary(arguments.binary.as_deref())?,
        callers: arguments.libraries.iter().map(build).collect::<Result<_>>()?,
    };
    let (dir, temporary) = directory(arguments.dir.as_deref())?;
    println!("seed {}, logs and samples in {}", soak.seed, dir.display());
    let passed =
        trial::spawn_with(&[ALLOCATOR], "soak-trial", &soak, &dir).and_then(|report: Report| report.print());
    if let Some(mut temporary) = temporary {
        temporary.disable_cleanup(!matches!(passed, Ok(true)));
    }
    passed
}

/// The entry point of the child process.
pub fn run_trial(dir: &Path, is_in_namespaces: bool) -> Result<()> {
    if !is_in_namespaces {
        return Err(isolation::enter());
    }
    isolation::prepare()?;
    let soak: Soak = trial::read(&dir.join(INPUT))?;
    let (mut deployment, mut report) = (Deployment::start(&soak, dir)?, Report::default());
    if let Err(failure) = run_rounds(&soak, &mut deployment, &mut report, dir) {
        deployment.ensemble.keep_data();
        match failure {
            Failure::Broken(violation) => report.violation = Some(violation),
            other => report.error = Some(other.to_string()),
        }
    }
    trial::write(&dir.join(OUTPUT), &report)
}

fn run_rounds(soak: &Soak, deployment: &mut Deployment, report: &mut Report, dir: &Path) -> Result<()> {
    let (started, path) = (Instant::now(), dir.join("samples.jsonl"));
    let mut samples = file(&path, File::create(&path))?;
    let mut schedule = Schedule::new(soak.seed, soak.duration, soak.callers.keys().copied().collect());
    let mut terms = 0;
    while let Some(round) = schedule.next(started.elapsed()) {
        let totals = deployment.run(&round)?;
        if totals.new_terms > 0 {
            terms += 1;
            schedule.leader_changed();
        }
        let sample =
            Sample { phase: round.phase, at: started.elapsed(), terms, values: sample::take(deployment)? };
        file(
            &path,
            writeln!(samples, "{}", serde_json::to_string(&sample).expect("a sample is plain data")),
        )?;
        let memory = |process| sample.value(process, sample::Resource::Memory).unwrap_or_default();
        println!(
            "{:5} s {:9} {:34} {:4} sessions; KiB: servers {} and {}, proxy {}, this program {}",
            sample.at.as_secs(),
            round.phase.name(),
            round.to_string(),
            totals.checked.get(SESSIONS).unwrap_or(&0),
            memory("server 1"),
            memory("server 2"),
            memory("proxy"),
            process_status(std::process::id(), "RssAnon").unwrap_or_default(),
        );
        report.add(totals, (round.phase != Phase::WarmUp).then_some(sample));
    }
    Ok(())
}
