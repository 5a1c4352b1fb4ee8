//! The checks behind the health probes.
//!
//! A server is *alive* while its threads make progress. Liveness needs neither a quorum nor disk space: a restart
//! restores neither, and a probe that required them would restart all servers at once. A server is *ready* when it
//! serves sessions, however slowly, and *healthy* when all other checks pass too.

use ostler_runtime::stats::Mode;

use super::survival::why_not_counting;
use super::thread_probes::ThreadProbes;
use super::unavailability::Unavailability;
use crate::handle::ServerHandle;
use crate::metrics::Trouble;

/// A health check. `?exclude=NAME` skips it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// No thread is stuck.
    Threads,
    /// The data is loaded and the log is applied.
    Data,
    /// The server is connected to a quorum and has caught up with it.
    Majority,
    /// The server is not draining its clients for lack of disk space.
    Disk,
    /// The log can grow.
    Log,
    /// All servers have enough memory for the tree to grow.
    Memory,
    /// Snapshots can be written.
    Snapshots,
    /// No operator has drained the server, or no other server accepts clients.
    Drain,
    /// Neither requests nor the disk are very slow.
    Latency,
    /// The server counts toward the quorum, or the others cannot do without it. Only `?include=voter` runs this.
    Voter,
}

pub(crate) const ALIVE: &[Check] = &[Check::Threads];
pub(crate) const READY: &[Check] = &[Check::Data, Check::Majority, Check::Disk, Check::Drain];
pub(crate) const HEALTHY: &[Check] = &[
    Check::Threads,
    Check::Data,
    Check::Majority,
    Check::Disk,
    Check::Log,
    Check::Memory,
    Check::Snapshots,
    Check::Drain,
    Check::Latency,
];

impl Check {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Check::Threads => "threads",
            Check::Data => "data",
            Check::Majority => "majority",
            Check::Disk => "disk",
            Check::Log => "log",
            Check::Memory => "memory",
            Check::Snapshots => "snapshots",
            Check::Drain => "drain",
            Check::Latency => "latency",
            Check::Voter => "voter",
        }
    }

    /// Runs the check and returns the reason if it fails.
    pub(crate) fn fault(self, server: &ServerHandle, probes: &ThreadProbes) -> Option<String> {
        let trouble = |is_meant: fn(&Trouble) -> bool| {
            server.metrics.troubles().find(is_meant).map(|trouble| trouble.to_string())
        };
        match self {
            Check::Threads => probes.fault(server),
            Check::Data => Some(server.metrics.status()).filter(|status| !status.serving).map(|status| {
                let (applied, last) = server.metrics.applied_of();
                match status.expansion {
                    Some(expansion) => {
                        format!("the server is not serving: {}", expansion.describe(false))
                    }
                    None => {
                        format!("the server is starting: {applied} of {last} log entries are applied")
                    }
                }
            }),
            Check::Majority => match server.metrics.mode() {
                Some(Mode::Standalone | Mode::Leader | Mode::Follower | Mode::Observer) => None,
                Some(Mode::ReadOnly) => {
                    Some("the server cannot reach a quorum, and serves only read-only clients".to_owned())
                }
                None => Some(format!("the server is not serving: {}", Unavailability::of(server).summary)),
            },
            Check::Disk => server.metrics.is_out_of_space().then(|| {
                "the log cannot grow on this server, so its clients must use the other servers".to_owned()
            }),
            Check::Log => trouble(|trouble| matches!(trouble, Trouble::Log(_) | Trouble::LogElsewhere(_))),
            Check::Memory => {
                trouble(|trouble| matches!(trouble, Trouble::Memory(_) | Trouble::MemoryElsewhere(_)))
            }
            Check::Snapshots => trouble(|trouble| matches!(trouble, Trouble::Snapshots(_))),
            Check::Drain => server.metrics.is_drained().then(|| "the server is drained".to_owned()),
            Check::Voter => why_not_counting(&server.metrics).map(str::to_owned),
            Check::Latency => {
                let metrics = &server.metrics;
                let requests = metrics
                    .slow_requests()
                    .filter(|(_, it)| it.is_severe)
                    .map(|(stage, it)| format!("the slowest stage is {} ({})", stage.name(), it.figures));
                let disk = || metrics.slow_disk().filter(|it| it.is_severe);
                requests.or_else(|| {
                    disk().map(|it| format!("the disk is very slow or not responding ({})", it.figures))
                })
            }
        }
    }
}

/// The outcome of a set of checks.
pub(crate) struct Health {
    pub(crate) checks: Vec<(Check, Outcome)>,
    /// Names in `exclude` that match no check.
    pub(crate) unknown: Vec<String>,
}

pub(crate) enum Outcome {
    Passed,
    Excluded,
    Failed(String),
}

impl Health {
    pub(crate) fn of(
        checks: &[Check],
        excluded: &[String],
        fault: impl Fn(Check) -> Option<String>,
    ) -> Health {
        let outcome = |&check: &Check| {
            let outcome = match excluded.iter().any(|name| name == check.name()) {
                true => Outcome::Excluded,
                false => fault(check).map_or(Outcome::Passed, Outcome::Failed),
            };
            (check, outcome)
        };
        let is_unknown = |name: &&String| !HEALTHY.iter().chain(checks).any(|check| check.name() == **name);
        Health {
            checks: checks.iter().map(outcome).collect(),
            unknown: excluded.iter().filter(is_unknown).cloned().collect(),
        }
    }
}
