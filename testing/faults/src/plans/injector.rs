//! Applies the conditions of a plan to servers and links.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::condition::{Condition, Damage, Fault, Target};
use super::diagnosis::Occurrence;
use super::links::{Links, Quality};
use super::monitor::Monitor;
use super::plan::Plan;
use crate::ensemble::Ensemble;
use crate::server::Server;
use crate::{Failure, Result, disk_faults, network, reconfig};

/// The sync of a healthy disk, typical of network storage.
const HEALTHY_SYNC: Duration = Duration::from_millis(2);
/// The default period of a CPU quota in Linux, in seconds.
const CPU_PERIOD: f64 = 0.1;
/// The resolution of schedules.
const TICK: Duration = Duration::from_millis(5);
/// The part of a silent restart for which the server is down.
const RESTART_PART: f64 = 0.1;
/// Maximum number of repetitions of conditions that affected no call.
const MAX_REPETITIONS: u32 = 20;

pub struct Injector<'a> {
    ensemble: &'a mut Ensemble,
    links: &'a Links,
    healthy_sync: Duration,
    applied: Vec<State>,
    rng: fastrand::Rng,
    /// Servers that exited by themselves, with the end of their logs.
    pub exits: Vec<String>,
    /// The longest time that this thread waited for a CPU.
    pub lag: Duration,
    pub occurrences: Vec<Occurrence>,
}

/// The indices of the servers that an active condition affects, and of all others in random order.
#[derive(Clone)]
struct Active {
    servers: Vec<usize>,
    others: Vec<usize>,
}

/// The combined effect of the active conditions on one server.
#[derive(Clone, Default, PartialEq)]
pub struct State {
    sync: Duration,
    pub link: Quality,
    full: bool,
    paused: bool,
    down: bool,
    no_dns: bool,
    /// The indices of the servers that receive nothing from this one.
    cut: BTreeSet<usize>,
    half_open: bool,
    unplugged: bool,
    blacked_out: bool,
    clock_ms: i64,
    stopped: bool,
    read_only: bool,
}

impl<'a> Injector<'a> {
    pub fn new(ensemble: &'a mut Ensemble, links: &'a Links) -> Result<Self> {
        Self::with_healthy_sync(ensemble, links, HEALTHY_SYNC)
    }

    pub fn with_healthy_sync(
        ensemble: &'a mut Ensemble,
        links: &'a Links,
        healthy_sync: Duration,
    ) -> Result<Self> {
        let applied = vec![State::default(); ensemble.servers.len()];
        let mut injector = Injector {
            ensemble,
            links,
            healthy_sync,
            applied,
            rng: fastrand::Rng::new(),
            exits: Vec::new(),
            lag: Duration::ZERO,
            occurrences: Vec::new(),
        };
        injector.heal().map(|()| injector)
    }

    /// Runs the fault phase, which starts at `begin` on the timeline. `roles` has the indices of the leader and the followers.
    pub fn run(&mut self, plan: &Plan, begin: Duration, roles: &[usize], monitor: &Monitor) -> Result<()> {
        self.rng.seed(plan.rng_seed);
        let mut ineffective = self.follow(plan, begin, roles, monitor)?;
        let mut repetitions = 0..MAX_REPETITIONS;
        // A condition may have been too short, or another may have blocked the writes.
        while let Some(condition) = ineffective.pop() {
            if repetitions.next().is_none() {
                return Err(Failure::Run(format!(
                    "{}: servers use other calls than those in preload.c",
                    condition.text
                )));
            }
            self.recover()?;
            self.ensemble.timeline.record(format!("{} affected no call and is repeated", condition.text));
            let length = condition.lasts.unwrap_or(plan.length);
            let conditions = vec![Condition { at: Duration::ZERO, every: None, ..condition }];
            let begin = self.ensemble.timeline.elapsed();
            ineffective.extend(self.follow(
                &Plan { conditions, length, ..plan.clone() },
                begin,
                roles,
                monitor,
            )?);
        }
        Ok(())
    }

    pub fn heal(&mut self) -> Result<()> {
        self.apply(self.healthy())
    }

    /// Heals all faults, and returns the time until all servers serve.
    pub fn recover(&mut self) -> Result<Duration> {
        self.heal()?;
        self.check_exits()?;
        self.ensemble.wait_until_all_serve()
    }

    /// Follows the schedules of a plan. With workloads, returns the conditions that affected no call.
    ///
    /// A measurement keeps to the timeline. Otherwise the schedules stand still while a fault is applied or remedied, and pass over
    /// no start, so that a slow machine injects the same faults as a fast one.
    fn follow(
        &mut self,
        plan: &Plan,
        begin: Duration,
        roles: &[usize],
        monitor: &Monitor,
    ) -> Result<Vec<Condition>> {
        let timeline = self.ensemble.timeline.clone();
        let mut active: Vec<Option<Active>> = vec![None; plan.conditions.len()];
        let (mut leader, mut now, mut ineffective) = (roles[0], Duration::ZERO, Vec::new());
        loop {
            if plan.measures() {
                now = timeline.elapsed().saturating_sub(begin);
            }
            let is_due = |condition: &Condition| condition.progress(now, plan.length).is_some();
            for (condition, active) in plan.conditions.iter().zip(&mut active) {
                if let Some(Active { servers, .. }) = active.take_if(|_| !is_due(condition))
                    && !self.end(condition, &servers)?
                    && !plan.measures()
                {
                    ineffective.push(condition.clone());
                }
            }
            if now >= plan.length {
                return Ok(ineffective);
            }
            leader = monitor.leader().unwrap_or(leader);
            for (index, condition) in plan.conditions.iter().enumerate() {
                let (None, Some(occurrence)) = (&active[index], condition.occurrence(now, plan.length))
                else {
                    continue;
                };
                if !plan.measures() {
                    self.apply(self.states(plan, &active, now))?;
                }
                let started = self.begin(condition, leader, roles, &active)?;
                self.occurrences.push(Occurrence {
                    fault: condition.fault,
                    servers: ids(&started.servers),
                    from: begin + now,
                    until: begin + occurrence.end.min(plan.length),
                });
                active[index] = Some(started);
            }
            self.apply(self.states(plan, &active, now))?;
            if !plan.measures() {
                self.check_exits()?;
            }
            let asleep = Instant::now();
            std::thread::sleep(TICK);
            self.lag = self.lag.max(asleep.elapsed().saturating_sub(TICK));
            now = plan
                .conditions
                .iter()
                .filter_map(|it| it.next_start(now, plan.length))
                .fold(now + asleep.elapsed(), Duration::min);
        }
    }

    /// Selects the servers of an occurrence, and carries out the part of its fault that is no [`State`].
    fn begin(
        &mut self,
        condition: &Condition,
        leader: usize,
        roles: &[usize],
        active: &[Option<Active>],
    ) -> Result<Active> {
        let fault = condition.fault;
        if fault.is_exclusive() {
            self.recover()?;
        }
        let (ensemble, rng) = (&mut *self.ensemble, &mut self.rng);
        let mut others: Vec<usize> = (0..roles.len()).collect();
        rng.shuffle(&mut others);
        let servers = match condition.on {
            Target::Leader => vec![leader],
            Target::Follower => vec![roles[1]],
            Target::LastFollower => vec![roles[roles.len() - 1]],
            Target::Others => [&roles[..1], &roles[2..]].concat(),
            Target::Minority => roles[..(roles.len() - 1) / 2].to_vec(),
            Target::Majority => others[..=roles.len() / 2].to_vec(),
            Target::All => roles.to_vec(),
            Target::FreeLeader | Target::FreeFollower => {
                // The monitor may not have noticed the last fault yet.
                let (leader, wants_leader) = (ensemble.leader(), condition.on == Target::FreeLeader);
                let is_busy = |at| active.iter().flatten().any(|other| other.servers.contains(&at));
                Vec::from_iter(
                    others
                        .iter()
                        .copied()
                        .min_by_key(|&at| (is_busy(at), (leader == Some(at)) != wants_leader)),
                )
            }
        };
        others.retain(|at| !servers.contains(at));
        ensemble.timeline.record(format!("{} begins on servers {:?}", condition.text, ids(&servers)));
        if fault.is_preloaded() {
            take_affected(ensemble, &servers)?;
        }
        match fault {
            Fault::Stop | Fault::ReadOnlyDisk => {
                servers.iter().try_for_each(|&at| disk_faults::wait_for_start(&ensemble.servers[at]))?;
            }
            Fault::Reconfig => reconfig::remove(ensemble, servers[0])?,
            Fault::Data(damage) => {
                match damage {
                    Damage::Corrupt => disk_faults::corrupt(ensemble, servers[0], rng)?,
                    Damage::Wipe => disk_faults::wipe(ensemble, servers[0], rng)?,
                    Damage::Restore => disk_faults::restore(ensemble, servers[0], rng)?,
                    Damage::LostWrites => disk_faults::lose_writes(ensemble, servers[0], rng)?,
                    Damage::Forget => disk_faults::forget(ensemble)?,
                }
                ensemble.wait_until_all_serve()?;
            }
            _ => {}
        }
        Ok(Active { servers, others })
    }

    /// Returns false if the occurrence should have affected a call, and has not.
    fn end(&mut self, condition: &Condition, servers: &[usize]) -> Result<bool> {
        self.ensemble.timeline.record(format!("{} ends", condition.text));
        match condition.fault {
            Fault::Reconfig => reconfig::add(self.ensemble, servers[0]).map(|()| true),
            Fault::Data(_) => Ok(true),
            fault => Ok(!fault.is_preloaded() || take_affected(self.ensemble, servers)?),
        }
    }

    fn check_exits(&mut self) -> Result<()> {
        self.exits.pop().map_or(Ok(()), |exit| Err(Failure::Broken(exit)))
    }

    fn healthy(&self) -> Vec<State> {
        vec![State { sync: self.healthy_sync, ..State::default() }; self.applied.len()]
    }

    fn states(&self, plan: &Plan, active: &[Option<Active>], now: Duration) -> Vec<State> {
        let mut states = self.healthy();
        for (condition, active) in plan.conditions.iter().zip(active) {
            let (Some(Active { servers, others }), Some(progress)) =
                (active, condition.progress(now, plan.length))
            else {
                continue;
            };
            for &at in servers {
                states[at].add(condition.fault, progress, now);
                if let Fault::Partition { inbound, outbound, peers } = condition.fault {
                    for &peer in others.iter().take(peers as usize) {
                        states[at].cut.extend(outbound.then_some(peer));
                        states[peer].cut.extend(inbound.then_some(at));
                    }
                }
            }
        }
        states
    }

    fn apply(&mut self, states: Vec<State>) -> Result<()> {
        let index = |id: u8| usize::from(id) - 1;
        self.links.set(|id| states[index(id)].link);
        self.links.cut(|from, to| states[index(from)].cut.contains(&index(to)));
        self.links.set_half_open(|id| states[index(id)].half_open);
        if let Some(network) = &mut self.ensemble.network
            && states.iter().zip(&self.applied).any(|(state, before)| state.unplugged != before.unplugged)
        {
            network.heal()?;
            (1..)
                .zip(&states)
                .filter(|(_, state)| state.unplugged)
                .try_for_each(|(id, _)| network.unplug(id))?;
        }
        for (id, (state, before)) in (1..).zip(states.iter().zip(&self.applied)) {
            if state.blacked_out != before.blacked_out {
                network::black_out(network::CLIENTS, id, state.blacked_out)?;
            }
        }
        // Killing a server takes time, and servers that fail together must not outlive each other.
        for (server, _) in self
            .ensemble
            .servers
            .iter_mut()
            .zip(&states)
            .filter(|(server, state)| state.down && server.runs())
        {
            server.pause();
        }
        for ((server, state), before) in self.ensemble.servers.iter_mut().zip(&states).zip(&self.applied) {
            if !before.may_exit()
                && let Some(status) = server.ended()?
            {
                self.exits.push(format!("server {} exited ({status}):\n{}", server.id, server.log_tail()));
            }
            state.apply(before, server)?;
        }
        self.applied = states;
        Ok(())
    }
}

impl State {
    pub fn add(&mut self, fault: Fault, progress: f64, now: Duration) {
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
            Fault::HalfOpen { restart } => {
                self.half_open = true;
                self.down |= restart && progress < RESTART_PART;
            }
            Fault::Unplug => (self.unplugged, self.link) = (true, Quality::OUTAGE),
            Fault::Blackout => self.blacked_out = true,
            Fault::Clock(offset) => self.clock_ms += offset,
            Fault::Stop => self.stopped = true,
            Fault::ReadOnlyDisk => self.read_only = true,
            Fault::Partition { .. } | Fault::Reconfig | Fault::Data(_) => {}
        }
    }

    /// Whether the server may exit by itself. Its exit status is checked when the fault ends.
    fn may_exit(&self) -> bool {
        self.stopped || self.read_only
    }

    pub fn apply(&self, before: &State, server: &mut Server) -> Result<()> {
        if before.read_only && !self.read_only {
            disk_faults::stop_on_read_only_disk(server)?;
        }
        let preloaded = |state: &State| (state.sync, state.no_dns, state.clock_ms, state.read_only);
        if preloaded(self) != preloaded(before) {
            let control = server.control()?;
            control.delay_syncs(self.sync)?;
            control.resolve_only(self.no_dns.then_some(server.id))?;
            control.shift_clock(self.clock_ms)?;
            control.refuse_writes(self.read_only)?;
        }
        match (before.full, self.full) {
            (false, true) => server.fill_disk()?,
            (true, false) => server.empty_disk()?,
            _ => {}
        }
        match (before.stopped, self.stopped) {
            (false, true) => server.terminate(),
            (true, false) => {
                server.resume();
                disk_faults::wait_for_stop(server)?;
            }
            _ => {}
        }
        if self.down {
            server.kill()?;
        } else if !server.runs() && !self.full && !self.may_exit() {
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

fn take_affected(ensemble: &Ensemble, servers: &[usize]) -> Result<bool> {
    servers.iter().try_fold(false, |any, &at| Ok(ensemble.servers[at].control()?.take_affected()? || any))
}

fn ids(servers: &[usize]) -> Vec<usize> {
    servers.iter().map(|at| at + 1).collect()
}
