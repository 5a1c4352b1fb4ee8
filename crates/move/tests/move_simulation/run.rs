//! Schedules the agents, their links, the operators and the faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_move::machine::{Command, Goal, HostId, Machine, Phase, Record, State};
use ostler_types::time::{Millis, MonoTime};

use crate::host::ModelHost;
use crate::world::{Bug, Node, Server, System, World};

const TICK: Millis = Millis(100);
/// A pause or partition lasts up to twice the protocol's timeout.
const MAX_OUTAGE_MS: u64 = 10_000;
/// A host that is lost stays away long enough to be given up.
const MAX_LOSS_MS: u64 = 40_000;

pub struct Run {
    world: World,
    now: MonoTime,
    agents: Vec<Agent>,
    /// The outcome of each round.
    outcomes: BTreeMap<Round, Phase>,
}

/// Hosts that have given each other up can open different rounds with one number.
type Round = (u64, BTreeSet<HostId>);

#[derive(Default)]
struct Agent {
    machine: Option<Machine>,
    paused_until: MonoTime,
    /// The link from each host: its records in transit, and the end of its partition.
    links: BTreeMap<usize, (VecDeque<Record>, MonoTime)>,
}

impl Run {
    pub fn with_random_faults(seed: u64, bug: Option<Bug>) -> World {
        let mut run = Run::new([3, 1, 3, 5, 2, 4][seed as usize % 6], seed);
        let rate = [40, 150, 600][run.world.random.usize(..3)];
        (run.world.bug, run.world.fault_rate) = (bug, Some(rate));
        for tick in 0..800 {
            if run.world.one_in(rate / 4) {
                run.inject_fault();
            }
            if run.world.one_in(3) {
                let goals = [Goal::Cut, Goal::Back, if tick > 600 { Goal::Finish } else { Goal::Cut }];
                let command = run.world.random.choice(goals.map(Command::Begin)).unwrap();
                let command = if run.world.one_in(3) { Command::Cut } else { command };
                let command = match command {
                    Command::Begin(goal) if run.world.one_in(2) => {
                        Command::BeginWithout(goal, run.some_hosts())
                    }
                    Command::Cut if run.world.one_in(20) => Command::Resume,
                    command => command,
                };
                run.command(command);
            }
            run.tick();
        }
        run.world.fault_rate = None;
        run.world.nodes.iter_mut().for_each(|node| node.is_broken = false);
        run.drive_to(State::Done);
        run.world
    }

    /// Cuts, rolls back, cuts again and finishes.
    pub fn with_one_crash(size: usize, point: Option<usize>) -> World {
        let mut run = Run::new(size, 0);
        run.world.crash_at = point;
        [State::Left, State::Done].into_iter().for_each(|state| run.drive_to(state));
        run.world
    }

    /// Rolls back to a ZooKeeper that is `is_broken` or not, while the last `lost` hosts are down. They return afterwards.
    pub fn with_rollback(size: usize, lost: usize, is_broken: bool, point: Option<usize>) -> World {
        let mut run = Run::new(size, 0);
        run.drive_to(State::Trial);
        run.world.nodes.iter_mut().for_each(|node| node.is_broken = is_broken);
        let left = size - lost;
        for at in left..size {
            run.crash(at);
            run.agents[at].paused_until = run.now + Millis(1 << 40);
        }
        (run.world.crash_at, run.world.crash_points) = (point, 0);
        let back = Command::BeginWithout(Goal::Back, (left as HostId..size as HostId).collect());
        let expected = if is_broken { State::Trial } else { State::Left };
        run.run_until("a system serves after the rollback", |run| {
            if run.world.export.0 == 0 {
                run.command(back.clone());
            }
            run.world.export.0 > 0
                && run.world.nodes[..left].iter().all(|node| node.record.state() == expected)
        });
        run.agents.iter_mut().for_each(|agent| agent.paused_until = run.now);
        run.run_until("the lost hosts follow", |run| {
            run.world.nodes.iter().all(|node| node.record.state() == expected && !node.is_outdated)
        });
        run.world
    }

    fn new(size: usize, seed: u64) -> Run {
        let node = Node { zookeeper: Server::of(vec![(1, 0)]), ..Node::default() };
        let world =
            World { random: fastrand::Rng::with_seed(seed), nodes: vec![node; size], ..World::default() };
        let agents = (0..size).map(|_| Agent::default()).collect();
        Run { world, now: MonoTime::ZERO, agents, outcomes: BTreeMap::new() }
    }

    /// Repeats commands until all hosts are in `state` and a write is acknowledged.
    fn drive_to(&mut self, state: State) {
        let goal = if state == State::Left { Goal::Back } else { Goal::Finish };
        self.run_until(&format!("{state:?}"), |run| {
            let arrived = run.world.nodes.iter().filter(|node| node.record.state() == state).count();
            if arrived == 0 {
                run.command(Command::Cut);
                // Like `ostler move`, begin a copy only after ZooKeeper's election.
                run.command(Command::Begin(if run.world.is_zookeeper_serving() { Goal::Cut } else { goal }));
            }
            arrived == run.agents.len()
        });
    }

    /// Calls `step` at each tick, until it returns true and a write is acknowledged.
    fn run_until(&mut self, aim: &str, mut step: impl FnMut(&mut Run) -> bool) {
        for _ in 0..2_000 {
            let (has_arrived, before) = (step(self), self.world.acknowledged.len());
            self.tick();
            if has_arrived && self.world.acknowledged.len() > before {
                return;
            }
        }
        let records: Vec<_> =
            self.agents.iter().map(|agent| agent.machine.as_ref().map(Machine::record)).collect();
        self.world.check(false, &format!("no progress to {aim}: {records:?}"));
    }

    /// Mostly the hosts that are out of contact, sometimes any.
    fn some_hosts(&mut self) -> BTreeSet<HostId> {
        let (now, is_random) = (self.now, self.world.one_in(3));
        let is_away =
            |agent: &Agent| now < agent.paused_until || agent.links.values().any(|&(_, until)| now < until);
        let chosen =
            |&at: &usize| if is_random { self.world.random.bool() } else { is_away(&self.agents[at]) };
        (0..self.agents.len()).filter(chosen).map(|at| at as HostId).collect()
    }

    fn command(&mut self, command: Command) {
        let at = self.world.random.usize(..self.agents.len());
        self.act(at, |machine, host, now| drop(machine.command(command, host, now)));
    }

    fn tick(&mut self) {
        self.now += TICK;
        if self.world.violation.is_some() {
            return;
        }
        self.world.tick();
        for at in 0..self.agents.len() {
            if !self.world.one_in(4) {
                self.act(at, |machine, host, now| drop(machine.step(host, now)));
            }
        }
    }

    /// Starts the agent if necessary, delivers some records, runs `action`, and sends the result.
    fn act(&mut self, at: usize, action: impl FnOnce(&mut Machine, &mut ModelHost<'_>, MonoTime)) {
        let (size, now, world) = (self.agents.len(), self.now, &mut self.world);
        let known = if world.bug == Some(Bug::MajorityOfSeals) { size / 2 + 1 } else { size };
        let Agent { machine, links, paused_until } = &mut self.agents[at];
        if now < *paused_until {
            return;
        }
        let others = (0..known).filter(|&other| other != at).map(|other| other as HostId);
        let machine = machine.get_or_insert_with(|| {
            Machine::new(at as HostId, others.collect(), world.nodes[at].record.clone(), now)
        });
        for (&from, (records, _)) in links.iter_mut().filter(|(_, (_, until))| now >= *until) {
            if let Some(record) = records.drain(..world.random.usize(..=records.len())).next_back() {
                machine.receive(from as HostId, record, now);
            }
        }
        let (before, mut host) = (machine.record().phase, ModelHost { world, at, has_crashed: false });
        action(machine, &mut host, now);
        if host.has_crashed {
            self.crash(at);
        } else if let Some(record) = machine.announcement().cloned() {
            self.observe(at, before, &record);
            for agent in self.agents.iter_mut().filter(|agent| agent.machine.is_some()) {
                agent.links.entry(at).or_default().0.push_back(record.clone());
            }
        }
    }

    fn observe(&mut self, at: usize, before: Phase, record: &Record) {
        let world = &mut self.world;
        world.reached.insert(record.state().name());
        world
            .reached
            .extend(((before, record.phase) == (Phase::VotedAbort, Phase::Committed)).then_some("outvoted"));
        if record.phase == Phase::Committed {
            world.reached.extend(record.resumes.is_some().then_some("resumed"));
            world.reached.extend(
                (record.goal == Goal::Finish && !record.given_up.is_empty())
                    .then_some("finished without a host"),
            );
        }
        // A round that fails before its first record is stored may be opened again.
        if record.phase >= Phase::Committed && record.is_pending && !record.given_up.contains(&(at as HostId))
        {
            let outcome =
                *self.outcomes.entry((record.round, record.given_up.clone())).or_insert(record.phase);
            world.check(outcome == record.phase, "M3: a round has two outcomes");
            let commits = self
                .outcomes
                .iter()
                .filter(|&((round, _), &phase)| (*round, phase) == (record.round, Phase::Committed));
            world.check(commits.count() <= 1, "M3: two rounds with one number have committed");
        }
        if world.bug == Some(Bug::FenceRemovedByTimer) && record.phase == Phase::VotedAbort {
            world.nodes[at].is_fenced = false;
        }
    }

    fn inject_fault(&mut self) {
        let [at, other] = [(); 2].map(|()| self.world.random.usize(..self.agents.len()));
        match self.world.random.u8(..12) {
            0 => self.crash(at),
            1 => self.agents[at].paused_until = self.end_of_outage(),
            2 => self.agents[at].links.entry(other).or_default().1 = self.end_of_outage(),
            3 => self.world.nodes[at].zookeeper.is_running = false,
            4 => self.world.elect(System::ZooKeeper),
            5 => self.world.elect(System::Ostler),
            6 => self.command(Command::Cancel),
            7 => self.replace_disk(at),
            8 => {
                self.crash(at);
                self.agents[at].paused_until = self.now + Millis(self.world.random.u64(..MAX_LOSS_MS));
            }
            9 => self.isolate(at),
            10 => self.world.nodes[at].is_broken ^= true,
            _ => {
                let is_broken = self.world.one_in(2);
                self.world.nodes.iter_mut().for_each(|node| node.is_broken = is_broken);
            }
        }
    }

    /// Cuts the links of an agent. Its servers keep running.
    fn isolate(&mut self, at: usize) {
        let until = self.now + Millis(self.world.random.u64(..MAX_LOSS_MS));
        for other in 0..self.agents.len() {
            self.agents[at].links.entry(other).or_default().1 = until;
            self.agents[other].links.entry(at).or_default().1 = until;
        }
    }

    /// Replaces a disk during the trial, unless that alone would lose a write.
    fn replace_disk(&mut self, at: usize) {
        let World { nodes, acknowledged, .. } = &self.world;
        let is_current = |node: &Node| {
            node.record.state() == State::Trial
                && !node.is_outdated
                && node.ostler.log.starts_with(acknowledged)
        };
        if nodes.len() > 2 && nodes.iter().all(is_current) {
            self.crash(at);
            self.world.nodes[at] = Node { has_new_disk: true, ..Node::default() };
            // The number of a round that no other host had joined is free again.
            self.outcomes
                .retain(|&(round, _), _| self.world.nodes.iter().any(|node| node.record.round >= round));
            self.world.reached.insert("new disk");
            self.world.elect(System::Ostler);
        }
    }

    fn crash(&mut self, at: usize) {
        let paused_until = if self.world.one_in(3) { self.end_of_outage() } else { self.now };
        self.agents[at] = Agent { paused_until, ..Agent::default() };
        let node = &mut self.world.nodes[at];
        (node.holds_stop_lock, node.copy, node.ostler.is_running) = (false, None, false);
    }

    fn end_of_outage(&mut self) -> MonoTime {
        self.now + Millis(self.world.random.u64(..MAX_OUTAGE_MS))
    }
}
