//! Coverage: the situations that a run has reached. The search branches from the rare ones.
//!
//! A situation is coarse and cheap to compute. It is a step of a server, such as a vote or a lost link, together with
//! facts about that moment: a vote while another server fetches a snapshot differs from one while none does.

use std::collections::BTreeMap;

use crate::Micros;
use crate::server::Server;
use crate::trace::hashed;
use crate::world::World;

/// Time for which a process counts as newly started, and a step as recent.
const RECENT_US: Micros = 1_000_000;

/// A step and its circumstances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Situation {
    pub(crate) step: &'static str,
    /// The previous step of the same server, if it is recent and different.
    pub(crate) before: &'static str,
    /// One bit for each fact about this server, the leader, and any other server.
    pub(crate) facts: u64,
}

impl Situation {
    /// Returns the states of this situation: hashes of the step with any two of its circumstances. Nearly all whole
    /// situations are rare, so a rare pair is more informative.
    pub(crate) fn states(self) -> Vec<u64> {
        let step = hashed(1, self.step.as_bytes());
        let facts = (0..64).filter(|bit| self.facts >> bit & 1 == 1);
        let all: Vec<u64> = facts.chain([hashed(2, self.before.as_bytes())]).collect();
        let with = |hash: u64, fact: &u64| hashed(hash, &fact.to_le_bytes());
        let from = |(at, first)| all[at..].iter().map(move |second| with(with(step, first), second));
        all.iter().enumerate().flat_map(from).collect()
    }
}

/// The situations of a run since its last reseed, each with the time when it was first reached.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// The last step of each server.
    last: BTreeMap<usize, (&'static str, Micros)>,
    pub(crate) situations: BTreeMap<Situation, Micros>,
}

/// Number of bits for the facts about one server.
const FACTS: usize = 18;

impl World {
    /// Records a step of a server, or an event that belongs to no server.
    pub(crate) fn record_step(&mut self, server: Option<usize>, step: &'static str) {
        if self.options.pressure == 0 || self.is_calm || self.is_between_steps() {
            return;
        }
        let (now, mut facts) = (self.now, 0);
        for (other, machine) in self.servers.iter().enumerate() {
            let leads = machine.process.as_ref().is_some_and(|process| process.core.is_leader());
            let place = if Some(other) == server { 0 } else { 2 - usize::from(leads) };
            let holding = self.facts(other, machine).into_iter().enumerate().filter(|&(_, holds)| holds);
            facts |= holding.map(|(bit, _)| 1_u64 << (FACTS * place + bit)).sum::<u64>();
        }
        let before = server.and_then(|server| self.reach.last.insert(server, (step, now)));
        let before = before.filter(|&(last, at)| last != step && at + RECENT_US > now).map_or("", |it| it.0);
        self.reach.situations.entry(Situation { step, before, facts }).or_insert(now);
        self.may_follow(server, step);
    }

    fn facts(&self, server: usize, machine: &Server) -> [bool; FACTS] {
        let now = self.now;
        let mut facts = [false; FACTS];
        let Some(process) = &machine.process else {
            facts[usize::from(machine.is_uninitialized)] = true;
            return facts;
        };
        let status = process.core.status();
        let others = || (0..self.servers.len()).filter(|&other| other != server);
        [
            false,
            false,
            status.is_leader,
            status.leader.is_none(),
            machine.started + RECENT_US > now,
            machine.paused_until > now,
            machine.has_slow_disk(now),
            !process.gate.has_capacity(),
            !machine.clock.is_right(now),
            status.pending.1 > 0,
            status.last > status.committed,
            self.promises.history.len() as u64 > status.applied.0 + 20,
            process.writing.is_some(),
            process.fetch.is_some(),
            !status.membership.voters.contains(&status.node),
            process.pending.is_some(),
            others().any(|other| self.links.is_late(other, server, now)),
            others().any(|other| self.links.is_late(server, other, now)),
        ]
    }
}
