//! Command-line arguments that select plans and systems.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use super::plan::{Options, System};

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Named cases to run, or `all`. Without cases, seeds and mixes, the options describe a single run
    #[arg(value_name = "CASE")]
    pub cases: Vec<String>,
    /// Run the plan of a seed, or of each seed from FIRST up to and excluding END
    #[arg(long, value_name = "N|FIRST..END", value_parser = seeds)]
    pub seeds: Option<Range<u64>>,
    /// The same for a second series of plans, in which all libraries resume their sessions amid slow disks and elections
    #[arg(long, value_name = "N|FIRST..END", value_parser = seeds)]
    pub library_seeds: Option<Range<u64>>,
    /// Run the mix of a seed, or of each seed in a range: all workloads under every kind of fault, in several plans of at most
    /// --seconds [default: 20]. Odd seeds aim at the leader, and even seeds at followers
    #[arg(long, value_name = "N|FIRST..END", value_parser = seeds)]
    pub mixes: Option<Range<u64>>,
    /// Let mixes include the faults that need namespaces: those of links, and full disks
    #[arg(long, requires = "mixes")]
    pub netns: bool,
    /// Restrict mixes to these kinds of conditions
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', requires = "mixes")]
    pub faults: Vec<String>,
    /// Print the plans instead of running them
    #[arg(long, conflicts_with = "json")]
    pub list: bool,
    /// Systems to run. Ostler is compared with ZooKeeper, and proxied with Ostler, if both are selected
    /// [default: all with --zookeeper, otherwise ostler]
    #[arg(long, value_name = "SYSTEM,...", value_delimiter = ',')]
    pub systems: Vec<System>,
    /// Number of runs at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub jobs: u8,
    /// Number of repetitions in which a finding must recur to fail a run. A violated guarantee fails at once
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub confirm: u8,
    /// Stop before a run that would outlast this time at the pace of the previous one
    #[arg(long, value_name = "SECONDS", value_parser = crate::args::seconds)]
    pub at_most: Option<Duration>,
    /// Server binary [default: `ostler` in the directory of this program]
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Java class path of ZooKeeper. The script testing/faults/compare provides it
    #[arg(long, value_name = "CLASSPATH")]
    pub zookeeper: Option<String>,
    /// The program in testing/faults/porcupine. The script testing/faults/compare provides it
    #[arg(long, value_name = "FILE")]
    pub porcupine: Option<PathBuf>,
    /// The script compat/refusals/build-caller, for plans with libraries. The script testing/faults/compare provides it
    #[arg(long, value_name = "FILE")]
    pub build_caller: Option<PathBuf>,
    /// Directory for logs and histories, always kept [default: a temporary one, in which only runs with findings are kept]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Print the report of each run as a line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten, next_help_heading = "Plan (also modifies cases, seeds and mixes)")]
    pub plan: Options,
}

/// More seeds than a machine can run in a month.
const MAX_SEEDS: u64 = 100_000;

pub fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let range = match text.split_once("..") {
        Some((first, end)) => number(first)?..number(end)?,
        None => number(text)?..number(text)?.saturating_add(1),
    };
    if range.is_empty() || range.end - range.start > MAX_SEEDS {
        return Err(format!("expected 1 to {MAX_SEEDS} seeds"));
    }
    Ok(range)
}
