//! Applies the conditions of a plan to servers and links.

use std::time::{Duration, Instant};

use super::condition::{Fault, Target};
use super::diagnosis::Occurrence;
use super::links::{Links, Quality};
use super::monitor::Monitor;
use super::plan::Plan;
use crate::Result;
use crate::ensemble::Ensemble;
use crate::server::Server;

/// The sync of a healthy disk, typical of network storage.
const HEALTHY_SYNC: Duration = Duration::from_millis(2);
/// The default period of a CPU quota in Linux, in seconds.
const CPU_PERIOD: f64 = 0.1;
/// The resolution of schedules.
const TICK: Duration = Duration::from_millis(5);

pub struct Injector<'a> {
    ensemble: &'a mut Ensemble,
    links: &'a Links,
    applied: Vec<State>,
    /// Servers that exited by themselves, with the end of their logs.
    pub exits: Vec<String>,
    /// The longest time that this thread waited for a CPU.
    pub lag: Duration,
    pub occurrences: Vec<Occurrence>,
}

/// The combined effect of the active conditions on one server.
#[derive(Clone, Copy, Default, PartialEq)]
struct State {
    sync: Duration,
    link: Quality,
    full: bool,
    paused: bool,
    down: bool,
    no_dns: bool,
}

impl<'a> Injector<'a> {
    pub fn new(ensemble: &'a mut Ensemble, links: &'a Links) -> Result<Self> {
        let applied = vec![State::default(); ensemble.servers.len()];
        let mut injector = Injector {
            ensemble,
            links,
            applied,
            exits: Vec::new(),
            lag: Duration::ZERO,
            occurrences: Vec::new(),
        };
        injector.heal().map(|()| injector)
    }

    /// Runs the fault phase, which starts at `begin` on the timeline. `roles` has the indices of the leader and the followers.
    pub fn run(&mut self, plan: &Plan, begin: Duration, roles: &[usize], monitor: &Monitor) -> Result<()> {
        let timeline = self.ensemble.timeline.clone();
        let mut active: Vec<Option<Vec<usize>>> = vec![None; plan.conditions.len()];
        let mut leader = roles[0];
        loop {
            let now = timeline.elapsed().saturating_sub(begin);
            if now >= plan.length {
                return Ok(());
            }
            leader = monitor.leader().unwrap_or(leader);
            let mut states = self.healthy();
            for (condition, servers) in plan.conditions.iter().zip(&mut active) {
                let Some(progress) = condition.progress(now, plan.length) else {
                    if servers.take().is_some() {
                        timeline.record(format!("{} ends", condition.text));
                    }
                    continue;
                };
                let servers = servers.get_or_insert_with(|| {
                    let servers = select(condition.on, leader, roles);
                    let ids: Vec<_> = servers.iter().map(|at| at + 1).collect();
                    timeline.record(format!("{} begins on servers {ids:?}", condition.text));
                    let (from, rest) = (begin + now, plan.length - now);
                    let until = from + condition.lasts.map_or(rest, |lasts| lasts.min(rest));
                    self.occurrences.push(Occurrence { fault: condition.fault, servers: ids, from, until });
                    servers
                });
                servers.iter().for_each(|&at| states[at].add(condition.fault, progress, now));
            }
            self.apply(states)?;
            let due = Instant::now() + TICK;
            std::thread::sleep(TICK);
            self.lag = self.lag.max(due.elapsed());
        }
    }

    pub fn heal(&mut self) -> Result<()> {
        self.apply(self.healthy())
    }

    fn healthy(&self) -> Vec<State> {
        vec![State { sync: HEALTHY_SYNC, ..State::default() }; self.applied.len()]
    }

    fn apply(&mut self, states: Vec<State>) -> Result<()> {
        self.links.set(|id| states[usize::from(id) - 1].link);
        for ((server, state), before) in self.ensemble.servers.iter_mut().zip(&states).zip(&self.applied) {
            if let Some(status) = server.ended()? {
                self.exits.push(format!("server {} exited ({status}):\n{}", server.id, server.log_tail()));
            }
            state.apply(before, server)?;
        }
        self.applied = states;
        Ok(())
    }
}

impl State {
    fn add(&mut self, fault: Fault, progress: f64, now: Duration) {
        match fault {
            Fault::SlowDisk(sync) => self.sync = self.sync.max(sync),
            Fault::DecayingDisk(sync) => self.sync = self.sync.max(sync.mul_f64(progress)),
            Fault::StalledDisk => self.sync = Duration::MAX,
            Fault::FullDisk => self.full = true,
            Fault::Link(quality) => self.link = self.link.worst(quality),
            Fault::Outage => self.link = self.link.worst(Quality::OUTAGE),
            Fault::Pause => self.paused = true,
            Fault::Cpu(share) => self.paused |= (now.as_secs_f64() / CPU_PERIOD).fract() >= share,
            Fault::Down => self.down = true,
            Fault::Dns => self.no_dns = true,
        }
    }

    fn apply(&self, before: &State, server: &mut Server) -> Result<()> {
        if self != before {
            server.control()?.delay_syncs(self.sync)?;
            server.control()?.resolve_only(self.no_dns.then_some(server.id))?;
        }
        match (before.full, self.full) {
            (false, true) => server.fill_disk()?,
            (true, false) => server.empty_disk()?,
            _ => {}
        }
        if self.down {
            server.kill()?;
        } else if !server.runs() && !self.full {
            // This also restarts ZooKeeper, which exits on a full disk, once there is room.
            server.start()?;
        }
        match (server.is_paused(), self.paused && server.runs()) {
            (false, true) => server.pause(),
            (true, false) => server.resume(),
            _ => {}
        }
        Ok(())
    }
}

fn select(target: Target, leader: usize, roles: &[usize]) -> Vec<usize> {
    match target {
        Target::Leader => vec![leader],
        Target::Follower => vec![roles[1]],
        Target::Others => [&roles[..1], &roles[2..]].concat(),
        Target::Minority => roles[..(roles.len() - 1) / 2].to_vec(),
        Target::All => roles.to_vec(),
    }
}
