//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::client;
use crate::fault::Kind;

/// Runs an ensemble of real servers under client load, injects faults, and checks the client histories.
///
/// A run consists of rounds. In each round, clients send requests while faults are injected. Then all faults are
/// healed, all servers must recover and hold the same tree, and the history of the round is checked. The seed
/// determines the faults and the requests but not their timing, so a seed does not reproduce a run exactly.
///
/// Exit status: 0 if all guarantees held, 1 if one was violated, 2 if the run could not be carried out.
#[derive(Clone, Debug, Parser)]
#[command(name = "ostler-faults", version, args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<crate::compare::Command>,
    /// Number of server processes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub servers: u8,
    /// Random seed for faults and clients
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// Total duration of fault injection
    #[arg(long, value_name = "MINUTES", default_value = "1.5", value_parser = minutes)]
    pub minutes: Duration,
    /// Instead of --minutes: run until each fault kind was injected this many times, every other time on the leader
    #[arg(long, value_name = "TIMES", conflicts_with = "minutes", value_parser = clap::value_parser!(u64).range(1..))]
    pub each: Option<u64>,
    /// Start no new round after this much wall-clock time, and list the faults that --each has not yet covered
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub at_most: Option<Duration>,
    /// Duration of fault injection in each round
    #[arg(long, value_name = "SECONDS", default_value = "20", value_parser = seconds)]
    pub round: Duration,
    /// Fault kinds to inject [default: all that this machine supports]
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',')]
    pub faults: Vec<Kind>,
    /// Client workloads to run
    #[arg(long, value_name = "WORKLOAD,...", value_delimiter = ',', default_values_t = Workload::ALL)]
    pub workload: Vec<Workload>,
    /// Number of clients per workload
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..100))]
    pub clients: u32,
    /// Client library to use
    #[arg(long, value_name = "CLIENT", default_value_t = ClientChoice::Both, value_enum)]
    pub client: ClientChoice,
    /// Connect the clients through `ostler proxy`
    #[arg(long)]
    pub proxy: bool,
    /// Session timeout that clients request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 4_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000))]
    pub session_timeout_ms: u64,
    /// Give each server its own network namespace and a small file system, which enables network and disk faults.
    /// Requires root or unprivileged user namespaces. Both are removed when this program exits
    #[arg(long)]
    pub netns: bool,
    /// Server binary [default: `ostler` in the directory of this program]
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Add a setting to the configuration of each server
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// Working directory, always kept [default: a temporary directory, kept only after a failure]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Print the report as JSON on standard output; the timeline goes to standard error either way
    #[arg(long)]
    pub json: bool,
    /// Set when this process already runs in its namespaces.
    #[arg(long, hide = true)]
    pub inside: bool,
}

/// The client library that sends the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClientChoice {
    /// Ostler's own client, which shares its codec with the servers
    Own,
    /// The third-party crate `zookeeper-client`, which reconnects and re-registers watches itself
    Stock,
    /// The stock client in odd rounds and Ostler's in even rounds; runs at least two rounds unless --each is given
    Both,
}

impl ClientChoice {
    /// Returns the clients that rounds alternate between, starting with round 0.
    pub fn kinds(self) -> Vec<client::Kind> {
        match self {
            ClientChoice::Own => vec![client::Kind::Own],
            ClientChoice::Stock => vec![client::Kind::Stock],
            ClientChoice::Both => vec![client::Kind::Own, client::Kind::Stock],
        }
    }
}

/// The client workloads. Each has its own checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Writes, compare-and-set by version, and reads; checked for linearizability
    Register,
    /// Creates, deletes and lists znodes
    Set,
    /// Sequential znodes, each taken by one consumer
    Queue,
    /// A lock of ephemeral sequential znodes, with fencing of the holder's writes
    Lock,
    /// Ephemeral znodes that live exactly as long as their sessions
    Membership,
    /// Watches on znodes that are created, changed and deleted
    Watch,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Workload; 6] = [
        Workload::Register,
        Workload::Set,
        Workload::Queue,
        Workload::Lock,
        Workload::Membership,
        Workload::Watch,
    ];
}

impl std::fmt::Display for Workload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Workload::Register => "register",
            Workload::Set => "set",
            Workload::Queue => "queue",
            Workload::Lock => "lock",
            Workload::Membership => "membership",
            Workload::Watch => "watch",
        })
    }
}

pub fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if !(0.1..=1e6).contains(&seconds) {
        return Err("expected 0.1 to 1000000".into());
    }
    Ok(Duration::from_secs_f64(seconds))
}

fn minutes(text: &str) -> Result<Duration, String> {
    seconds(text).map(|minutes| minutes * 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_arguments_of_the_documentation_are_understood() {
        Arguments::command().debug_assert();
        let line = "ostler-faults --netns --seed 7 --servers 5 --minutes 0.5 --faults kill,one-way --workload set,lock --json";
        let parsed = Arguments::try_parse_from(line.split(' ')).unwrap();
        assert_eq!((parsed.seed, parsed.minutes), (7, Duration::from_secs(30)));
        assert_eq!(parsed.faults, [Kind::Kill, Kind::OneWay]);
        assert_eq!(parsed.workload, [Workload::Set, Workload::Lock]);
        let standard = Arguments::try_parse_from(["ostler-faults"]).unwrap();
        assert_eq!(standard.workload, Workload::ALL);
        for wrong in ["--servers 0", "--minutes 0", "--faults nothing", "--session-timeout-ms 10"] {
            let line = format!("ostler-faults {wrong}");
            assert!(Arguments::try_parse_from(line.split(' ')).is_err(), "{wrong}");
        }
    }
}
