//! Runs under pressure: faults are brief, come often, and follow upon what the ones before have caused.
//!
//! A bug that needs two things at once shows with the square of their frequency. The limit is an ensemble that never works, so faults
//! wait for a committed entry after a few of them.

use std::collections::BTreeMap;

use super::moment::DELAYS;
use super::{Fault, Kind, SECOND, Scenario};
use crate::world::{Event, World};
use crate::{Micros, Options, Random};

/// How long a brief fault lasts at most: less than a heartbeat, than an election, than a lease, than a short session.
const BRIEF: [Micros; 5] = [30_000, 300_000, 1_500_000, 1_500_000, 5 * SECOND];
/// No process starts sooner.
const BRIEFEST: Micros = 5_000;
/// Longer than an fsync and a message, and well within what the judges allow for a turn.
const LATEST: Micros = 5_000;
/// At a pressure of 1, steps of one name draw a fault no more often.
const REST: Micros = 16 * SECOND;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Pressure {
    /// Faults come so many times as often as in their scenario.
    pub(super) level: u64,
    /// When they begin.
    pub(super) from: Micros,
    /// So many steps of 100 draw a fault, and so many faults of 100 are brief.
    follow_percent: u64,
    brief_percent: u64,
    /// So many threads of 100 that are woken come late.
    late_percent: u64,
    /// So many connections of 100 are reset soon after they have asked for a session.
    reset_percent: u64,
    /// The one server that faults hit, so that the others go on and leave it behind.
    pub(super) victim: Option<usize>,
    /// Faults between two committed entries at most. A victim must have applied the entry.
    burst: u64,
    /// Entries at the last fault, and faults since the last of those.
    spent: (u64, u64),
    /// When a step of each name has last drawn a fault.
    followed: BTreeMap<&'static str, Micros>,
    /// The server of the last step.
    last: Option<usize>,
}

impl Pressure {
    /// That of a run, if it has any.
    pub(super) fn of(options: &Options) -> Option<Pressure> {
        let mut random = Random::new(options.seed ^ 0x9e55);
        // Faults of a whole ensemble are left out for a victim, so the run must be about others.
        let may_single_out = options.servers > 1
            && options.scenario != Scenario::NoQuorum
            && options.only.as_ref().is_none_or(|only| only.iter().any(|kind| !kind.hits_all()));
        (options.pressure > 0).then(|| Pressure {
            level: u64::from(options.pressure),
            from: if random.chance(10) { 0 } else { 3 * SECOND / 2 },
            follow_percent: random.pick(&[10, 30, 60]),
            brief_percent: random.pick(&[50, 90, 100]),
            late_percent: random.pick(&[0, 5, 30]),
            reset_percent: random.pick(&[0, 0, 40]),
            victim: (may_single_out && random.chance(40)).then_some(0),
            burst: random.pick(&[2, 4, 8]),
            spent: (0, 0),
            followed: BTreeMap::new(),
            last: None,
        })
    }
}

impl Kind {
    /// Whether it disturbs the whole ensemble, whichever server it is meant for.
    pub(super) fn hits_all(self) -> bool {
        matches!(self, Kind::PowerCut | Kind::NoQuorum | Kind::Partition | Kind::HandOver)
    }
}

impl super::Faults {
    /// How long a fault lasts that would last so long without pressure.
    pub(crate) fn lasting(&mut self, usual: Micros) -> Micros {
        let Some(pressure) = &self.pressure else { return usual };
        if !self.random.chance(pressure.brief_percent) {
            return usual;
        }
        let longest = self.random.pick(&BRIEF);
        self.random.between(BRIEFEST, longest)
    }

    /// Between a step and its fault.
    fn delay(&mut self) -> Micros {
        let longest = self.random.pick(&DELAYS);
        self.random.below(longest)
    }

    /// How long a thread that is woken waits for a processor.
    pub(crate) fn lateness(&mut self) -> Micros {
        let is_late = self.pressure.as_ref().is_some_and(|it| self.random.chance(it.late_percent));
        if is_late { self.random.below(LATEST) } else { 0 }
    }
}

impl World {
    /// A server has taken a step, which may draw a fault.
    pub(crate) fn may_follow(&mut self, server: Option<usize>, step: &'static str) {
        let Some(pressure) = &mut self.faults.pressure else { return };
        pressure.last = server;
        let is_rested = pressure.followed.get(step).is_none_or(|&at| at + REST / pressure.level <= self.now);
        if self.now >= pressure.from && is_rested && self.faults.random.chance(pressure.follow_percent) {
            pressure.followed.insert(step, self.now);
            self.follow(server);
        }
    }

    /// Chance has taken another course. The search does that just after a rare step, so a fault follows.
    pub(super) fn follow_turn(&mut self) {
        let Some(pressure) = &mut self.faults.pressure else { return };
        pressure.spent.1 = 0;
        let server = pressure.last;
        self.follow(server);
    }

    fn follow(&mut self, server: Option<usize>) {
        let delay = self.faults.delay();
        let server = server.filter(|_| self.faults.chance(60));
        self.at(delay, Event::Fault(Fault::Follows { server }));
    }

    /// A client has asked for a session on this connection.
    pub(crate) fn may_reset(&mut self, socket: usize) {
        let Some(pressure) = &self.faults.pressure else { return };
        let is_over =
            self.is_calm || self.faults.mix.weights.is_empty() || self.faults.drawn >= self.faults.limit;
        if !is_over && self.faults.random.chance(pressure.reset_percent) {
            let delay = self.faults.delay();
            self.at(delay, Event::Fault(Fault::Reset { socket }));
        }
    }

    /// Whether the ensemble bears another fault, which is then counted.
    pub(super) fn bears_more(&mut self) -> bool {
        let Some(pressure) = &mut self.faults.pressure else { return true };
        let entries = match pressure.victim.map(|victim| &self.servers[victim].process) {
            None => self.promises.history.len() as u64,
            Some(Some(process)) => process.core.applied().0.max(pressure.spent.0),
            Some(None) => pressure.spent.0,
        };
        let before = if pressure.spent.0 == entries { pressure.spent.1 } else { 0 };
        pressure.spent = (entries, before + 1);
        before < pressure.burst
    }
}
