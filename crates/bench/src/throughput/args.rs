//! Arguments of `ostler bench throughput`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use ostler_values::Unit;

use super::mix::Mix;
use super::profile::Profile;
use crate::args::{TargetArgs, seconds};

/// Maximum value size. Value and path must fit into ZooKeeper's jute.maxbuffer of 1,048,575 bytes.
pub(super) const MAX_VALUE_BYTES: i64 = 1_048_000;
/// Maximum number of znodes; their names have seven digits.
const MAX_ZNODES: i64 = 10_000_000;

/// Measure throughput, latency and CPU cost with pipelined requests or at a fixed rate
#[derive(Args, Clone, Debug)]
pub struct ThroughputArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Sessions, each on its own connection
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..100_000))]
    pub sessions: u32,
    /// Requests in flight per session; the next is sent when a reply arrives
    #[arg(long, visible_alias = "depth", value_name = "N", default_value_t = 16,
          value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "rate")]
    pub outstanding: u32,
    /// Send at this fixed total rate (requests per second) regardless of replies. Latency is then measured from the
    /// scheduled send time
    #[arg(long, value_name = "N", value_parser = rate)]
    pub rate: Option<f64>,
    /// Operations: OPERATION=WEIGHT,... of get, set, exists, children, create, delete and multi, or percentages of get
    /// and set such as 90/10
    #[arg(long, default_value = "get")]
    pub mix: Mix,
    /// Replay the recorded load of an application instead of --mix, --sessions and --outstanding; see benches/README.md
    #[arg(long, value_name = "FILE", value_parser = Profile::read,
          conflicts_with_all = ["sessions", "outstanding", "mix", "value_bytes", "children", "multi_ops", "create_in"])]
    pub profile: Option<Profile>,
    #[command(flatten)]
    pub load: LoadArgs,
}

/// Arguments of both `throughput` and `compare`.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// Duration of the measurement
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    pub seconds: Duration,
    /// Duration of the warm-up before measuring
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    pub warmup: Duration,
    /// Data size per znode; with several sizes, each write picks one at random
    #[arg(long, value_name = "BYTES,...", value_delimiter = ',', default_value = "100",
          value_parser = Unit::Bytes.within(0..=MAX_VALUE_BYTES as u32))]
    pub value_bytes: Vec<u32>,
    /// Znodes that get, set, exists and multi choose from
    #[arg(long, value_name = "N", default_value_t = 1000,
          value_parser = clap::value_parser!(u32).range(1..=MAX_ZNODES))]
    pub znodes: u32,
    /// Number of znodes per parent
    #[arg(long, value_name = "N", default_value_t = 1000,
          value_parser = clap::value_parser!(u32).range(1..=MAX_ZNODES))]
    pub siblings: u32,
    /// Children of the znode that `children` lists
    #[arg(long, value_name = "N", default_value_t = 10,
          value_parser = clap::value_parser!(u32).range(..=MAX_ZNODES))]
    pub children: u32,
    /// Number of setData operations per multi
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub multi_ops: u32,
    /// Parent znodes for create and delete
    #[arg(long, value_name = "WHERE", default_value = "own")]
    pub create_in: CreateIn,
    /// Load generator threads; increase only if the generator is reported as the bottleneck
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..64))]
    pub threads: u32,
    /// Session timeout to request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
    /// Keep the znodes, for reuse by a later run with the same parameters
    #[arg(long)]
    pub keep: bool,
}

/// Parent under which sessions create znodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CreateIn {
    /// Each session uses its own parent
    Own,
    /// All sessions use the parents of the --znodes znodes
    Shared,
}

impl ThroughputArgs {
    /// Returns the load to generate.
    pub(super) fn to_profile(&self) -> Profile {
        self.profile.clone().unwrap_or_else(|| {
            let mut profile = Profile::of_mix(&self.mix, &self.load);
            (profile.sessions, profile.outstanding) = (self.sessions, self.outstanding);
            profile
        })
    }
}

fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.001..=100_000_000.0).contains(rate));
    rate.ok_or_else(|| "expected a number of requests per second".into())
}
