//! A plan: the topology, loads, conditions and goals of a run. Its text form is a list of command-line options.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

use super::condition::{Condition, Fault};
use super::contest::caller::Library;
use super::load::{Kind, Load};
use super::outcome::PLACEMENT;
use super::parameters::{Parsed, duration};
use super::step::Step;
use crate::client;
use crate::workload::Workload;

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
    /// The dead client's lock is free within five timeouts of its death. This counts as a guarantee
    Freed,
    /// The median sync of each client takes at most 1.5 round trips between servers
    Sync,
    /// Every server serves at the end of the fault phase
    Serving,
    /// After 30 s, the median write of each client but the slowest takes at most 1.5 times as long as a follower's in the calm phase
    Placed,
}

// Changes to a plan. Clap would show a doc comment as the description of the command.
#[derive(Clone, Debug, Parser)]
pub struct Options {
    /// Number of servers [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=9))]
    pub servers: Option<u8>,
    /// Length of the fault phase [default: 8]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=3_600))]
    pub seconds: Option<u64>,
    /// Session timeout: 4 to 40, or 1 to 10 with workloads [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    /// Use TLS for clients and between servers
    #[arg(long)]
    tls: bool,
    /// Memory limit of each server: ostler.memoryLimit, or the size of ZooKeeper's heap
    #[arg(long, value_name = "MIB")]
    memory: Option<u64>,
    /// Let a client that holds a lock die at the start of the fault phase
    #[arg(long)]
    dead_client: bool,
    /// Let a client that holds a lock send a delete from a host that is cut off, and resume its session from another
    #[arg(long)]
    moving_client: bool,
    /// Let the moving client take these steps instead: resume:on=leader|follower, delete or stale-delete. Each takes at=1s
    #[arg(long, value_name = "KIND:KEY=VALUE,...")]
    step: Vec<Step>,
    /// Let real client libraries contend for locks: all, or those listed
    #[arg(long, value_name = "LIBRARY,...", value_delimiter = ',', num_args = 0..=1, require_equals = true)]
    libraries: Option<Vec<Library>>,
    /// Disconnect the libraries' idle holders at the start of the fault phase, and let them resume after this time
    #[arg(long, value_name = "TIME", value_parser = duration)]
    late_resume: Option<Duration>,
    /// Let the clients that measure or contend only ping for this time at the start of the fault phase
    #[arg(long, value_name = "TIME", value_parser = duration)]
    idle: Option<Duration>,
    /// Judge only the guarantees, which do not depend on the speed of the machine
    #[arg(long)]
    only_guarantees: bool,
    /// Add a condition: slow-disk:sync=200ms, decaying-disk:sync=2s, stalled-disk, full-disk,
    /// link:rtt=80ms,jitter=5ms,loss=1%,rate=1MB, outage, partition:drop=in|out|both,peers=1, half-open, silent-restart, unplug,
    /// blackout, pause, cpu:share=20%, down, dns, clock-ahead:by=1y or clock-back:by=2h. With workloads also stop, read-only-disk, reconfig,
    /// corrupt, wipe, restore, lost-writes or forget. Most take on=leader|follower|last-follower|others|minority|majority|all|free-leader|free-follower,
    /// at=1s, for=2s, every=8s and grow=50%
    #[arg(long, value_name = "KIND:KEY=VALUE,...")]
    condition: Vec<Condition>,
    /// Add a load: values:size=1MB, multis:creates=500,size=100B or readers:clients=50,size=100kB. Each takes count=3,
    /// rest=2s and on=leader|follower
    #[arg(long, value_name = "KIND:KEY=VALUE,...")]
    load: Vec<Load>,
    /// Add goals
    #[arg(long, value_name = "GOAL,...", value_delimiter = ',')]
    goal: Vec<Goal>,
    /// Run workloads and their checkers in place of the clients that measure, on Ostler with short ticks and frequent snapshots
    #[arg(long, value_name = "WORKLOAD,...", value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Number of clients of each workload [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..100))]
    clients: Option<u32>,
    /// Client library of the workloads [default: stock]
    #[arg(long)]
    client: Option<client::Kind>,
    /// Seed for the requests of workloads and for the random choices of conditions [default: 0]
    #[arg(long, value_name = "N")]
    rng_seed: Option<u64>,
    /// Add a setting to the configuration of each server
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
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
    pub moving_client: bool,
    pub steps: Vec<Step>,
    pub libraries: BTreeSet<Library>,
    pub late_resume: Option<Duration>,
    pub idle: Option<Duration>,
    pub only_guarantees: bool,
    pub conditions: Vec<Condition>,
    pub loads: Vec<Load>,
    pub goals: Vec<Goal>,
    pub workloads: Vec<Workload>,
    /// Number of clients of each workload.
    pub clients: u32,
    pub client: client::Kind,
    pub rng_seed: u64,
    pub settings: Vec<String>,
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
            moving_client: false,
            steps: Vec::new(),
            libraries: BTreeSet::new(),
            late_resume: None,
            idle: None,
            only_guarantees: false,
            conditions: Vec::new(),
            loads: Vec::new(),
            goals: Vec::new(),
            workloads: Vec::new(),
            clients: 3,
            client: client::Kind::Stock,
            rng_seed: 0,
            settings: Vec::new(),
        };
        let words = std::iter::once("plan").chain(text.split_whitespace());
        default.with(&Options::try_parse_from(words).map_err(|error| error.to_string())?)
    }

    pub fn with(mut self, options: &Options) -> Parsed<Plan> {
        self.servers = options.servers.unwrap_or(self.servers);
        self.length = options.seconds.map_or(self.length, Duration::from_secs);
        self.timeout = options.timeout.map_or(self.timeout, Duration::from_secs);
        self.tls |= options.tls;
        self.memory_mib = options.memory.or(self.memory_mib);
        self.dead_client |= options.dead_client;
        self.moving_client |= options.moving_client;
        self.steps.extend_from_slice(&options.step);
        if let Some(listed) = &options.libraries {
            let libraries = if listed.is_empty() { Library::value_variants() } else { listed };
            self.libraries = libraries.iter().copied().collect();
        }
        self.late_resume = options.late_resume.or(self.late_resume);
        self.idle = options.idle.or(self.idle);
        self.only_guarantees |= options.only_guarantees;
        self.conditions.extend_from_slice(&options.condition);
        self.loads.extend_from_slice(&options.load);
        self.goals.extend_from_slice(&options.goal);
        if !options.workload.is_empty() {
            self.workloads.clone_from(&options.workload);
        }
        self.clients = options.clients.unwrap_or(self.clients);
        self.client = options.client.unwrap_or(self.client);
        self.rng_seed = options.rng_seed.unwrap_or(self.rng_seed);
        self.settings.extend_from_slice(&options.set);
        if self.measures() && (options.clients.is_some() || options.client.is_some()) {
            return Err("--client and --clients need a --workload".into());
        }
        self.validate().map(|()| self)
    }

    /// Whether the clients are probes, whose figures are compared, instead of workloads.
    pub fn measures(&self) -> bool {
        self.workloads.is_empty()
    }

    /// Whether the plan needs namespaces and tun devices. A measurement counts the bytes on links, and has its disks in memory.
    pub fn needs_namespaces(&self) -> bool {
        let has_network_fault = self.conditions.iter().any(|condition| condition.fault.is_network());
        self.measures()
            || has_network_fault
            || [Fault::FullDisk, Fault::Dns, Fault::Blackout].iter().any(|&fault| self.has(fault))
    }

    pub fn needs_library(&self) -> bool {
        self.measures()
            || self.has(Fault::Dns)
            || self.conditions.iter().any(|condition| condition.fault.is_preloaded())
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

    /// Whether slow disks may keep a library from resuming until it gives up its session. ZooKeeper answers a resume without a commit.
    pub fn may_exhaust(&self, library: Library) -> bool {
        // The library's wait for one handshake, and the time for which it retries.
        let (handshake, retries) = match library {
            Library::Zookeeper => (Duration::from_secs(2), Duration::ZERO),
            Library::ZookeeperClient => (self.timeout / 3, self.timeout),
            _ => return false,
        };
        let mut lasting = self.conditions.iter().filter(|it| it.lasts.unwrap_or(self.length) > retries);
        lasting.any(|condition| match condition.fault {
            // A resume waits for the commit in progress, and then for its own.
            Fault::SlowDisk(sync) | Fault::DecayingDisk(sync) => 2 * sync >= handshake,
            fault => fault == Fault::StalledDisk,
        })
    }

    pub fn has_bulk_writes(&self) -> bool {
        self.loads.iter().any(|load| !matches!(load.kind, Kind::Readers { .. }))
    }

    /// Refuses conditions and goals that would have no effect.
    fn validate(&self) -> Parsed<()> {
        // Servers grant 2 to 20 ticks.
        let timeouts = if self.measures() { 4..=40 } else { 1..=10 };
        if !timeouts.contains(&self.timeout.as_secs()) {
            return Err(format!("--timeout must be in {timeouts:?}"));
        }
        if !self.measures()
            && (self.tls
                || self.dead_client
                || self.moving_client
                || !self.loads.is_empty()
                || !self.goals.is_empty())
        {
            return Err("--workload excludes --tls, --dead-client, --moving-client, --load and --goal".into());
        }
        if !self.measures() && (!self.libraries.is_empty() || self.idle.is_some()) {
            return Err("--workload excludes --libraries and --idle".into());
        }
        if self
            .late_resume
            .is_some_and(|time| self.libraries.is_empty() || time.is_zero() || time >= self.length)
        {
            return Err("--late-resume needs --libraries, and a time within the fault phase".into());
        }
        if !self.steps.is_empty() && !self.moving_client {
            return Err("--step needs --moving-client".into());
        }
        if !self.steps.iter().map(|step| step.at).chain([self.length]).is_sorted_by(|one, next| one < next) {
            return Err("each --step must follow the previous one, within the fault phase".into());
        }
        if self.idle.is_some_and(|time| time >= self.length) {
            return Err("--idle must end within the fault phase".into());
        }
        if self.settings.iter().any(|setting| setting.contains(char::is_whitespace)) {
            return Err("--set takes no spaces".into());
        }
        for condition @ Condition { text, fault, at, .. } in &self.conditions {
            if self.servers < condition.least_servers() {
                return Err(format!("{text} needs at least {} servers", condition.least_servers()));
            }
            // These check Ostler's reaction, and take a time that the phases of a measurement do not allow for.
            if self.measures() && (fault.is_exclusive() || matches!(fault, Fault::Stop | Fault::ReadOnlyDisk))
            {
                return Err(format!("{text} needs a --workload"));
            }
            let overlaps = |other: &&Condition| other.at < condition.end() && *at < other.end();
            if fault.is_exclusive() && self.conditions.iter().filter(overlaps).count() > 1 {
                return Err(format!("{text} must not overlap another condition"));
            }
            if *at >= self.length {
                return Err(format!("{text} starts after the fault phase; raise --seconds"));
            }
        }
        for goal in &self.goals {
            let missing = match goal {
                Goal::Lock | Goal::Freed if !self.dead_client => "--dead-client",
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
        f.write_str(if self.moving_client { " --moving-client" } else { "" })?;
        self.steps.iter().try_for_each(|step| write!(f, " --step {}", step.text))?;
        if self.libraries.len() == Library::value_variants().len() {
            f.write_str(" --libraries")?;
        } else if !self.libraries.is_empty() {
            write!(f, " --libraries={}", self.libraries.iter().map(name).collect::<Vec<_>>().join(","))?;
        }
        self.late_resume.iter().try_for_each(|time| write!(f, " --late-resume {}ms", time.as_millis()))?;
        self.idle.iter().try_for_each(|time| write!(f, " --idle {}ms", time.as_millis()))?;
        f.write_str(if self.only_guarantees { " --only-guarantees" } else { "" })?;
        self.memory_mib.iter().try_for_each(|limit| write!(f, " --memory {limit}"))?;
        if !self.measures() {
            let workloads: Vec<_> = self.workloads.iter().map(name).collect();
            write!(
                f,
                " --workload {} --clients {} --client {}",
                workloads.join(","),
                self.clients,
                name(&self.client)
            )?;
        }
        if self.rng_seed != 0 {
            write!(f, " --rng-seed {}", self.rng_seed)?;
        }
        self.settings.iter().try_for_each(|setting| write!(f, " --set {setting}"))?;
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
        let text = "--servers 5 --seconds 9 --timeout 6 --tls --dead-client --moving-client --memory 128 \
                    --condition outage:for=2s --load values:size=1MB --goal no-election";
        assert_eq!(Plan::parse(text).unwrap().to_string(), text);
        let text = "--servers 3 --seconds 9 --timeout 2 --workload set,lock --clients 2 --client own --rng-seed 7 \
                    --set snapCount=50 --condition wipe";
        assert_eq!(Plan::parse(text).unwrap().to_string(), text);
        for options in [
            "--moving-client --step resume:on=leader,at=1s --step stale-delete:at=2s",
            "--libraries --late-resume 1500ms --idle 500ms",
            "--libraries=c,zookeeper --only-guarantees",
        ] {
            let text = format!("--servers 3 --seconds 9 --timeout 6 {options}");
            assert_eq!(Plan::parse(&text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn options_without_effect_are_refused() {
        for text in [
            "--servers 1 --condition outage",
            "--condition pause:at=8s",
            "--goal lock",
            "--goal freed",
            "--step delete:at=1s",
            "--moving-client --step delete:at=8s",
            "--moving-client --step delete:at=2s --step resume:on=leader,at=1s",
            "--goal catch-up",
            "--condition wipe",
            "--client own",
            "--late-resume 1s",
            "--idle 8s",
            "--libraries --late-resume 8s",
            "--libraries --workload set",
            "--workload set --goal calm",
            "--workload set --condition wipe:at=1s --condition pause:for=2s",
        ] {
            assert!(Plan::parse(text).is_err(), "{text}");
        }
    }
}
