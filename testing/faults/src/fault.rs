//! Fault kinds, their targets, and how each is injected and healed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use serde::Serialize;

use crate::Result;
use crate::disk_faults;
use crate::ensemble::Ensemble;
use crate::network::Network;
use crate::proxy::{LinkQuality, Proxies};
use crate::reconfig;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// kill -9 of one server
    Kill,
    /// kill -9 of a majority, or of all servers
    KillMany,
    /// SIGTERM of one server
    Stop,
    /// SIGSTOP of one server for less than a second
    Pause,
    /// SIGSTOP of one server for longer than a session's timeout
    LongPause,
    /// SIGSTOP of a majority, or of all servers
    PauseMany,
    /// One server disconnected from servers and clients (--netns)
    Unplug,
    /// Partition of the servers into two groups; clients reach both (--netns)
    Split,
    /// One-way partition between one server and some or all others (--netns)
    OneWay,
    /// Partition between two servers; all others reach both (--netns)
    Pair,
    /// Latency and packet loss between one server and all others (--netns)
    Slow,
    /// 300 ms latency from one server to all others, or between all servers (--netns)
    Far,
    /// Half-open connections between one server and all others; new connections work. Sometimes the server restarts
    /// unnoticed by its peers (--netns)
    HalfOpen,
    /// Full file system on one server, or on all (--netns)
    DiskFull,
    /// Slow or hanging fsync on one server, or on all
    SlowDisk,
    /// Read-only file system on one server, as after a disk error
    ReadOnly,
    /// One server's disk acknowledges log writes and syncs, then loses them in a power failure
    LostWrites,
    /// Wall clock of one server, or of all, set back by minutes or days
    ClockBack,
    /// Wall clock of one server, or of all, set ahead by days or years
    ClockAhead,
    /// Wall clock set back or ahead for less than 200 ms
    ClockJump,
    /// One server removed by reconfig and added again
    Reconfig,
    /// A bit flipped in a log segment or a snapshot of a server that is down
    Corrupt,
    /// One server restarted without its data
    Wipe,
    /// One server restarted with an old copy of its data
    Restore,
    /// All servers restarted with old copies. Loses acknowledged writes, which the checkers must detect. Not injected
    /// by default
    Forget,
}

impl Kind {
    /// Returns the reason this fault is unsupported with `means`, if any.
    pub fn unsupported_reason(self, means: &Capabilities) -> Option<String> {
        let (least, isolated) = match self {
            Kind::Unplug | Kind::DiskFull => (1, true),
            Kind::Slow | Kind::Far | Kind::HalfOpen => (2, true),
            Kind::Split | Kind::OneWay | Kind::Pair => (3, true),
            Kind::KillMany | Kind::PauseMany | Kind::Reconfig => (3, false),
            Kind::Wipe | Kind::Restore | Kind::LostWrites => (3, false),
            _ => (1, false),
        };
        if means.servers < least {
            Some(format!("requires {least} servers"))
        } else if isolated && !means.isolated {
            Some("requires --netns".into())
        } else if self.is_preloaded() {
            means.no_library.clone()
        } else {
            None
        }
    }

    /// Whether the preload library injects this fault.
    pub fn is_preloaded(self) -> bool {
        matches!(self, Kind::SlowDisk | Kind::ReadOnly | Kind::LostWrites) || self.is_clock_fault()
    }

    fn is_clock_fault(self) -> bool {
        matches!(self, Kind::ClockBack | Kind::ClockAhead | Kind::ClockJump)
    }

    /// Whether this is a network fault. All network faults are healed together.
    fn is_network_fault(self) -> bool {
        matches!(self, Kind::Unplug | Kind::Split | Kind::OneWay | Kind::Pair) || self.is_proxy_fault()
    }

    /// Whether this fault routes peer traffic through a proxy in this program.
    fn is_proxy_fault(self) -> bool {
        matches!(self, Kind::Slow | Kind::Far | Kind::HalfOpen)
    }

    /// Whether the affected server is allowed to exit.
    pub fn may_exit(self) -> bool {
        matches!(self, Kind::Stop | Kind::ReadOnly)
    }

    /// Whether the ensemble is expected to tolerate this fault.
    pub fn is_tolerated(self) -> bool {
        self != Kind::Forget
    }

    /// Whether this fault destroys a server's data. No other server may have a fault at the same time, or more data is
    /// lost than a majority can recover.
    pub fn loses_data(self) -> bool {
        matches!(self, Kind::Corrupt | Kind::Wipe | Kind::Restore | Kind::LostWrites | Kind::Forget)
    }

    /// Whether all servers must be serving before this fault is injected.
    pub fn needs_all(self) -> bool {
        self.loses_data() || self == Kind::Reconfig
    }

    /// Whether other faults may be injected before this one is healed.
    pub fn may_overlap(self) -> bool {
        !self.needs_all() && !matches!(self, Kind::KillMany | Kind::PauseMany)
    }

    /// Returns the name used on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("every kind has a name");
        value.get_name().to_owned()
    }
}

/// The fault injection capabilities of this run.
#[derive(Debug)]
pub struct Capabilities {
    pub servers: usize,
    /// Whether the servers run in namespaces.
    pub isolated: bool,
    /// The reason the preload library is unavailable, if it is.
    pub no_library: Option<String>,
}

/// An injected fault that is not yet healed.
#[derive(Debug)]
pub struct ActiveFault {
    pub kind: Kind,
    /// Indexes of the affected servers.
    pub servers: BTreeSet<usize>,
    /// Time at which the fault is healed.
    pub until: Instant,
}

/// The target of a fault, if there is a choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// The leader, where a fault hurts most.
    Leader,
    /// Any other server.
    Other,
}

/// Injects a fault. Returns `None` if it conflicts with the active faults.
pub fn begin(
    kind: Kind,
    ensemble: &mut Ensemble,
    active: &[ActiveFault],
    whom: FaultTarget,
    session_timeout: Duration,
    rng: &mut fastrand::Rng,
) -> Result<Option<ActiveFault>> {
    let busy: BTreeSet<usize> = active.iter().flat_map(|fault| fault.servers.iter().copied()).collect();
    let all: BTreeSet<usize> = (0..ensemble.servers.len()).collect();
    let free: Vec<usize> = all.difference(&busy).copied().collect();
    let leader = ensemble.leader();
    let others: Vec<usize> = free.iter().copied().filter(|&at| leader != Some(at)).collect();
    let one = match (whom, leader) {
        (FaultTarget::Leader, Some(leader)) if free.contains(&leader) => leader,
        _ => match rng.choice(&others).or(free.first()) {
            Some(&one) => one,
            None => return Ok(None),
        },
    };
    let (servers, hold) = extent(kind, ensemble, &all, one, leader, session_timeout, rng);
    // Two faults on the same server, or two network faults, would heal each other.
    let twice = kind.is_network_fault() && active.iter().any(|fault| fault.kind.is_network_fault());
    if twice || !servers.is_disjoint(&busy) {
        return Ok(None);
    }
    let names: Vec<String> = servers
        .iter()
        .map(|&at| {
            let role = if leader == Some(at) { " (leader)" } else { "" };
            format!("{}{role}", ensemble.servers[at].id)
        })
        .collect();
    let of = format!("{}: server {}", kind.name(), names.join(", "));
    if let (true, Some(&at)) = (kind.loses_data(), servers.first()) {
        ensemble.timeline.record(of);
        match kind {
            Kind::Corrupt => disk_faults::corrupt(ensemble, at, rng)?,
            Kind::Wipe => disk_faults::wipe(ensemble, at, rng)?,
            Kind::LostWrites => disk_faults::lose_writes(ensemble, at, rng)?,
            Kind::Forget => disk_faults::forget(ensemble)?,
            _ => disk_faults::restore(ensemble, at, rng)?,
        }
        return Ok(Some(ActiveFault { kind, servers, until: Instant::now() + hold }));
    }
    let how = inflict(kind, ensemble, &servers, rng)?;
    ensemble.timeline.record(format!("{of}{how} for {:.1} s", hold.as_secs_f64()));
    Ok(Some(ActiveFault { kind, servers, until: Instant::now() + hold }))
}

/// Chooses the affected servers (`one`, or more of `all`) and the duration of a fault.
fn extent(
    kind: Kind,
    ensemble: &Ensemble,
    all: &BTreeSet<usize>,
    one: usize,
    leader: Option<usize>,
    session_timeout: Duration,
    rng: &mut fastrand::Rng,
) -> (BTreeSet<usize>, Duration) {
    let many = |rng: &mut fastrand::Rng| -> BTreeSet<usize> {
        if rng.bool() {
            return all.clone();
        }
        let mut order: Vec<usize> = all.iter().copied().collect();
        rng.shuffle(&mut order);
        order.into_iter().take(all.len() + 1 - ensemble.majority()).collect()
    };
    let one_or_all = |rng: &mut fastrand::Rng| -> BTreeSet<usize> {
        if rng.u8(..4) == 0 { all.clone() } else { BTreeSet::from([one]) }
    };
    let millis = |range: std::ops::Range<u64>, rng: &mut fastrand::Rng| Duration::from_millis(rng.u64(range));
    match kind {
        Kind::Kill | Kind::Stop => (BTreeSet::from([one]), millis(0..4_000, rng)),
        Kind::KillMany => (many(rng), millis(0..3_000, rng)),
        Kind::Pause => (BTreeSet::from([one]), millis(50..1_000, rng)),
        Kind::LongPause => (BTreeSet::from([one]), session_timeout + millis(500..2_500, rng)),
        Kind::PauseMany => (many(rng), millis(500..6_000, rng)),
        Kind::DiskFull | Kind::SlowDisk | Kind::ClockBack | Kind::ClockAhead => {
            (one_or_all(rng), millis(500..7_000, rng))
        }
        Kind::ClockJump => (one_or_all(rng), millis(10..200, rng)),
        Kind::Reconfig => (BTreeSet::from([one]), millis(0..5_000, rng)),
        Kind::Unplug | Kind::OneWay | Kind::Slow | Kind::HalfOpen | Kind::ReadOnly => {
            (BTreeSet::from([one]), millis(500..7_000, rng))
        }
        // An election takes several round trips.
        Kind::Far => (one_or_all(rng), millis(3_000..10_000, rng)),
        Kind::Pair => {
            let other =
                *rng.choice(all.iter().filter(|&&other| other != one).collect::<Vec<_>>()).expect("two");
            (BTreeSet::from([one, other]), millis(500..7_000, rng))
        }
        Kind::Split => {
            let mut order: Vec<usize> = all.iter().copied().collect();
            rng.shuffle(&mut order);
            (order.into_iter().take(rng.usize(1..all.len())).collect(), millis(500..7_000, rng))
        }
        Kind::Corrupt | Kind::Wipe => (BTreeSet::from([one]), Duration::ZERO),
        Kind::Forget => (all.clone(), Duration::ZERO),
        // Only the leader can detect these faults.
        Kind::Restore | Kind::LostWrites => {
            (BTreeSet::from([leader.map_or(one, |leader| (leader + 1) % all.len())]), Duration::ZERO)
        }
    }
}

/// Applies a fault and returns details for the timeline.
fn inflict(
    kind: Kind,
    ensemble: &mut Ensemble,
    servers: &BTreeSet<usize>,
    rng: &mut fastrand::Rng,
) -> Result<String> {
    let ids =
        |ensemble: &Ensemble| -> Vec<u8> { servers.iter().map(|&at| ensemble.servers[at].id).collect() };
    match kind {
        Kind::Kill | Kind::KillMany => {
            // Signal all servers before waiting for any.
            servers.iter().for_each(|&at| ensemble.servers[at].pause());
            for &at in servers {
                ensemble.servers[at].kill()?;
            }
        }
        Kind::Stop => servers.iter().for_each(|&at| ensemble.servers[at].terminate()),
        Kind::Pause | Kind::LongPause | Kind::PauseMany => {
            servers.iter().for_each(|&at| ensemble.servers[at].pause());
        }
        Kind::DiskFull => {
            for &at in servers {
                ensemble.servers[at].fill_disk()?;
            }
        }
        Kind::Reconfig => {
            for &at in servers {
                reconfig::remove(ensemble, at)?;
            }
        }
        Kind::Slow | Kind::Far | Kind::HalfOpen => {
            return route_through_proxies(kind, ensemble, servers, rng);
        }
        Kind::SlowDisk | Kind::ReadOnly | Kind::ClockBack | Kind::ClockAhead | Kind::ClockJump => {
            let mut how = String::new();
            for &at in servers {
                how += &ensemble.servers[at].control()?.begin(kind, rng)?;
            }
            return Ok(how);
        }
        Kind::Unplug | Kind::Split | Kind::OneWay | Kind::Pair => {
            let ids = ids(ensemble);
            let network = ensemble.network.as_mut().expect("possible only with a network of our own");
            return cut_network(kind, network, &ids, rng);
        }
        Kind::Corrupt | Kind::Wipe | Kind::Restore | Kind::LostWrites | Kind::Forget => {
            unreachable!("handled by the caller")
        }
    }
    Ok(String::new())
}

/// Degrades peer links with proxies and returns details for the timeline.
fn route_through_proxies(
    kind: Kind,
    ensemble: &mut Ensemble,
    servers: &BTreeSet<usize>,
    rng: &mut fastrand::Rng,
) -> Result<String> {
    let ids: Vec<u8> = ensemble.servers.iter().map(|server| server.id).collect();
    let is_at_bad_end = |id: u8| servers.iter().any(|&at| ids[at] == id);
    let pairs: Vec<(u8, u8)> = ids
        .iter()
        .flat_map(|&one| ids.iter().map(move |&other| (one, other)))
        .filter(|&(one, other)| one < other && (is_at_bad_end(one) || is_at_bad_end(other)))
        .collect();
    let quality = match kind {
        Kind::Slow => {
            let delay = Duration::from_millis(rng.u64(1..80));
            LinkQuality { delay, varies: delay, loss: rng.u8(..8) }
        }
        Kind::Far => LinkQuality { delay: Duration::from_millis(300), ..LinkQuality::default() },
        _ => LinkQuality::default(),
    };
    let proxies = ensemble.proxies.insert(Proxies::begin(&pairs, quality, rng.u64(..))?);
    match kind {
        Kind::Slow => return Ok(format!(" by {:?} and more, {} % lost", quality.delay, quality.loss)),
        Kind::Far => return Ok(format!(" by {:?}", quality.delay)),
        _ => {}
    }
    proxies.wait_for_connections(pairs.len());
    proxies.forget_connections();
    if rng.bool() {
        return Ok(String::new());
    }
    for &at in servers {
        ensemble.servers[at].kill()?;
        ensemble.servers[at].start()?;
    }
    Ok(", killed and restarted,".into())
}

/// Cuts links of the servers `ids` and returns details for the timeline.
fn cut_network(kind: Kind, network: &mut Network, ids: &[u8], rng: &mut fastrand::Rng) -> Result<String> {
    let others: Vec<u8> = network.others(ids[0]).collect();
    match kind {
        Kind::Unplug => network.unplug(ids[0])?,
        Kind::OneWay => {
            let count = if rng.bool() { others.len() } else { rng.usize(1..=others.len()) };
            let deaf = rng.bool();
            for &other in &others[..count] {
                let (from, to) = if deaf { (other, ids[0]) } else { (ids[0], other) };
                network.cut(from, to)?;
            }
            let how = if deaf { "receives nothing from" } else { "cannot send to" };
            return Ok(format!(" {how} {:?}", &others[..count]));
        }
        Kind::Split | Kind::Pair => {
            let group = if kind == Kind::Pair { &ids[..1] } else { ids };
            let beyond: Vec<u8> = if kind == Kind::Pair {
                ids[1..].to_vec()
            } else {
                (1..=others.len() as u8 + 1).filter(|id| !group.contains(id)).collect()
            };
            for &here in group {
                for &there in &beyond {
                    network.cut(here, there)?;
                    network.cut(there, here)?;
                }
            }
            return Ok(format!(": {group:?} | {beyond:?}"));
        }
        _ => unreachable!("not a network fault"),
    }
    Ok(String::new())
}

/// Heals a fault. Returns whether it affected any server.
pub fn end(fault: &ActiveFault, ensemble: &mut Ensemble) -> Result<bool> {
    ensemble.timeline.record(format!("{}: undone", fault.kind.name()));
    match fault.kind {
        Kind::Kill | Kind::KillMany => {
            for &at in &fault.servers {
                ensemble.servers[at].start()?;
            }
        }
        Kind::Stop => {
            for &at in &fault.servers {
                disk_faults::wait_for_stop(&mut ensemble.servers[at])?;
                ensemble.servers[at].start()?;
            }
        }
        Kind::Pause | Kind::LongPause | Kind::PauseMany => {
            fault.servers.iter().for_each(|&at| ensemble.servers[at].resume());
        }
        Kind::Reconfig => {
            for &at in &fault.servers {
                reconfig::add(ensemble, at)?;
            }
        }
        Kind::DiskFull => {
            for &at in &fault.servers {
                ensemble.servers[at].empty_disk()?;
            }
        }
        Kind::Slow | Kind::Far | Kind::HalfOpen => {
            if let Some(mut proxies) = ensemble.proxies.take() {
                proxies.undo()?;
            }
        }
        Kind::Unplug | Kind::Split | Kind::OneWay | Kind::Pair => {
            if let Some(network) = &mut ensemble.network {
                network.heal()?;
            }
        }
        Kind::SlowDisk | Kind::ReadOnly | Kind::ClockBack | Kind::ClockAhead | Kind::ClockJump => {
            let mut met = false;
            for &at in &fault.servers {
                let server = &mut ensemble.servers[at];
                if fault.kind == Kind::ReadOnly {
                    disk_faults::stop_on_read_only_disk(server)?;
                }
                met |= server.control()?.end()?;
                if fault.kind == Kind::ReadOnly {
                    server.start()?;
                }
            }
            return Ok(met);
        }
        Kind::Corrupt | Kind::Wipe | Kind::Restore | Kind::LostWrites | Kind::Forget => {}
    }
    Ok(true)
}
