//! A plan: the topology, loads, conditions and goals of a run. Its text form is a list of command-line options.

use std::fmt;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

use super::condition::{Condition, Fault, Target};
use super::load::{Kind, Load};
use super::outcome::PLACEMENT;
use super::parameters::Parsed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    Zookeeper,
    Ostler,
    Proxied,
}

impl System {
    /// Returns the system that this one is compared with.
    pub fn reference(self) -> Option<System> {
        match self {
            System::Zookeeper => None,
            System::Ostler => Some(System::Zookeeper),
            System::Proxied => Some(System::Ostler),
        }
    }
}

/// A requirement on Ostler that is independent of ZooKeeper's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Goal {
    /// The median write of each client takes at most 1.5 times as long as in the calm phase
    Calm,
    /// No client is disconnected
    Connected,
    /// The leader's epoch does not change
    NoElection,
    /// Every bulk request succeeds during the fault phase
    Answered,
    /// The follower receives at most 1.2 times the bulk data
    CatchUp,
    /// The dead client's lock is free within 1.5 timeouts of time in service (1.1 on a standalone server)
    Lock,
    /// The median sync of each client takes at most 1.5 round trips between servers
    Sync,
    /// Every server serves at the end of the fault phase
    Serving,
    /// After 30 s, the median write of each client but the slowest takes at most 1.5 times as long as a follower's in the calm phase
    Placed,
}

// Changes to a plan. Clap would show a doc comment as the description of the command.
#[derive(Clone, Debug, Parser)]
#[command(no_binary_name = true)]
pub struct Options {
    /// Number of servers [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=9))]
    servers: Option<u8>,
    /// Length of the fault phase [default: 8]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=3_600))]
    seconds: Option<u64>,
    /// Session timeout [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(4..=40))]
    timeout: Option<u64>,
    /// Use TLS for clients and between servers
    #[arg(long)]
    tls: bool,
    /// Memory limit of each server: ostler.memoryLimit, or the size of ZooKeeper's heap
    #[arg(long, value_name = "MIB")]
    memory: Option<u64>,
    /// Let a client that holds a lock die at the start of the fault phase
    #[arg(long)]
    dead_client: bool,
    /// Add a condition: slow-disk:sync=200ms, decaying-disk:sync=2s, stalled-disk, full-disk, link:rtt=80ms,loss=1%,rate=1MB,
    /// outage, pause, cpu:share=20%, down or dns. Each takes on=leader|follower|others|minority|all, at=1s, for=2s and every=8s
    #[arg(long, value_name = "KIND:KEY=VALUE,...")]
    condition: Vec<Condition>,
    /// Add a load: values:size=1MB, multis:creates=500,size=100B or readers:clients=50,size=100kB. Each takes count=3,
    /// rest=2s and on=leader|follower
    #[arg(long, value_name = "KIND:KEY=VALUE,...")]
    load: Vec<Load>,
    /// Add goals
    #[arg(long, value_name = "GOAL,...", value_delimiter = ',')]
    goal: Vec<Goal>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Plan {
    pub servers: u8,
    pub length: Duration,
    pub timeout: Duration,
    pub tls: bool,
    pub memory_mib: Option<u64>,
    pub dead_client: bool,
    pub conditions: Vec<Condition>,
    pub loads: Vec<Load>,
    pub goals: Vec<Goal>,
}

impl Plan {
    pub fn parse(text: &str) -> Parsed<Plan> {
        let default = Plan {
            servers: 3,
            length: Duration::from_secs(8),
            timeout: Duration::from_secs(10),
            tls: false,
            memory_mib: None,
            dead_client: false,
            conditions: Vec::new(),
            loads: Vec::new(),
            goals: Vec::new(),
        };
        default.with(&Options::try_parse_from(text.split_whitespace()).map_err(|error| error.to_string())?)
    }

    pub fn with(mut self, options: &Options) -> Parsed<Plan> {
        self.servers = options.servers.unwrap_or(self.servers);
        self.length = options.seconds.map_or(self.length, Duration::from_secs);
        self.timeout = options.timeout.map_or(self.timeout, Duration::from_secs);
        self.tls |= options.tls;
        self.memory_mib = options.memory.or(self.memory_mib);
        self.dead_client |= options.dead_client;
        self.conditions.extend_from_slice(&options.condition);
        self.loads.extend_from_slice(&options.load);
        self.goals.extend_from_slice(&options.goal);
        self.validate().map(|()| self)
    }

    pub fn has(&self, fault: Fault) -> bool {
        self.conditions.iter().any(|condition| condition.fault == fault)
    }

    /// Returns the longest round trip between servers.
    pub fn round_trip(&self) -> Duration {
        let of = |condition: &Condition| match condition.fault {
            Fault::Link(quality) => quality.round_trip,
            _ => Duration::ZERO,
        };
        self.conditions.iter().map(of).max().unwrap_or_default()
    }

    pub fn has_bulk_writes(&self) -> bool {
        self.loads.iter().any(|load| !matches!(load.kind, Kind::Readers { .. }))
    }

    /// Refuses conditions and goals that would have no effect.
    fn validate(&self) -> Parsed<()> {
        for Condition { text, fault, on, at, .. } in &self.conditions {
            let needs_peers = matches!(fault, Fault::Link(_) | Fault::Outage | Fault::Dns)
                || !matches!(on, Target::Leader | Target::All);
            if needs_peers && self.servers < 3 {
                return Err(format!("{text} needs at least three servers"));
            }
            if *at >= self.length {
                return Err(format!("{text} starts after the fault phase; raise --seconds"));
            }
        }
        for goal in &self.goals {
            let missing = match goal {
                Goal::Lock if !self.dead_client => "--dead-client",
                Goal::Placed if self.servers == 1 || self.length <= PLACEMENT => {
                    "followers and more than 30 --seconds"
                }
                Goal::Sync if self.round_trip().is_zero() => "a link with an rtt",
                Goal::Answered if self.loads.is_empty() => "a --load",
                Goal::CatchUp if self.servers == 1 || !self.has_bulk_writes() => {
                    "a follower and a --load that writes"
                }
                _ => continue,
            };
            return Err(format!("the goal {} needs {missing}", name(goal)));
        }
        Ok(())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, timeout) = (self.length.as_secs(), self.timeout.as_secs());
        write!(f, "--servers {} --seconds {seconds} --timeout {timeout}", self.servers)?;
        f.write_str(if self.tls { " --tls" } else { "" })?;
        f.write_str(if self.dead_client { " --dead-client" } else { "" })?;
        self.memory_mib.iter().try_for_each(|limit| write!(f, " --memory {limit}"))?;
        self.conditions.iter().try_for_each(|condition| write!(f, " --condition {}", condition.text))?;
        self.loads.iter().try_for_each(|load| write!(f, " --load {}", load.text))?;
        self.goals.iter().try_for_each(|goal| write!(f, " --goal {}", name(goal)))
    }
}

impl From<Plan> for String {
    fn from(plan: Plan) -> String {
        plan.to_string()
    }
}

impl TryFrom<String> for Plan {
    type Error = String;

    fn try_from(text: String) -> Parsed<Plan> {
        Plan::parse(&text)
    }
}

/// Returns the spelling of a value on the command line.
pub fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_prints_the_options_that_reproduce_it() {
        let text = "--servers 5 --seconds 9 --timeout 6 --tls --dead-client --memory 128 \
                    --condition outage:for=2s --load values:size=1MB --goal no-election";
        assert_eq!(Plan::parse(text).unwrap().to_string(), text);
    }

    #[test]
    fn options_without_effect_are_refused() {
        for text in
            ["--servers 1 --condition outage", "--condition pause:at=8s", "--goal lock", "--goal catch-up"]
        {
            assert!(Plan::parse(text).is_err(), "{text}");
        }
    }
}
