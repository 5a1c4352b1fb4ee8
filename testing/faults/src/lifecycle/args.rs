//! Command-line arguments of the life cycles.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use super::plan::Plan;

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Named cases to run, or `all`
    #[arg(value_name = "CASE", required_unless_present_any = ["seeds", "plan"])]
    pub cases: Vec<String>,
    /// Run the plan of a seed, or of each seed from FIRST up to and excluding END
    #[arg(long, value_name = "N|FIRST..END", value_parser = crate::plans::args::seeds)]
    pub seeds: Option<Range<u64>>,
    /// Run these steps, separated by semicolons or line breaks
    #[arg(long, value_name = "STEPS")]
    pub plan: Option<Plan>,
    /// Print the plans instead of running them
    #[arg(long)]
    pub list: bool,
    /// Number of runs at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub jobs: u8,
    /// Start no new run after this time
    #[arg(long, value_name = "SECONDS", value_parser = crate::args::seconds)]
    pub at_most: Option<Duration>,
    /// Time for shrinking each failed seed or --plan. 0 disables shrinking
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub shrink: u64,
    /// Server binary [default: `ostler` in the directory of this program]
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Server binary of the release to upgrade from. Without it, upgrades are left out
    #[arg(long, value_name = "FILE")]
    pub old_binary: Option<PathBuf>,
    /// Java class path of ZooKeeper. Without it, takeovers and exports are left out. The script testing/faults/lifecycle
    /// provides it
    #[arg(long, value_name = "CLASSPATH")]
    pub zookeeper: Option<String>,
    /// Run ZooKeeper instead of Ostler, as a control. Plans with steps that need Ostler are left out
    #[arg(long, requires = "zookeeper")]
    pub control: bool,
    /// Java class path of the cases in compat/curator. Without it, Curator's clients are left out. The script
    /// testing/faults/lifecycle provides it
    #[arg(long, value_name = "CLASSPATH")]
    pub curator: Option<String>,
    /// The repository's directory `packaging`. Without it, no server is started by zkServer.sh. The script
    /// testing/faults/lifecycle provides it
    #[arg(long, value_name = "DIR")]
    pub packaging: Option<PathBuf>,
    /// Give each server a network namespace, which needs root. Without it, link faults and spare hosts are left out
    #[arg(long)]
    pub netns: bool,
    /// Directory for logs and data, always kept [default: a temporary one, in which only failed runs are kept]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
