//! Runs under pressure: faults are brief and frequent, and follow the steps that earlier faults have caused.
//!
//! A bug that needs two simultaneous events appears with the square of their frequency. Too many faults would stop the
//! ensemble altogether, so after a few of them the next waits for a committed entry.

use std::collections::BTreeMap;

use super::trigger::DELAYS;
use super::{Fault, Kind, SECOND, Scenario};
use crate::world::{Event, World};
use crate::{Micros, Options, Random};

/// Upper bounds for a brief fault: below a heartbeat, an election, a lease, and a short session timeout.
const BRIEF: [Micros; 5] = [30_000, 300_000, 1_500_000, 1_500_000, 5 * SECOND];
/// Shortest fault. No process restarts faster.
const BRIEFEST: Micros = 5_000;
/// Longest scheduling delay of a thread: longer than an fsync and a message, and well within the checkers' tolerance.
const LATEST: Micros = 5_000;
/// Minimum interval, at pressure 1, between faults that follow steps of the same name.
const REST: Micros = 16 * SECOND;

/// Parameters and state of a run under pressure.
#[derive(Debug)]
pub(super) struct Pressure {
    /// Factor by which faults are more frequent than in the scenario.
    pub(super) level: u64,
    /// Time at which faults start.
    pub(super) from: Micros,
    /// Percentage of steps that are followed by a fault, and of faults that are brief.
    follow_percent: u64,
    brief_percent: u64,
    /// Percentage of thread wakeups that are delayed.
    late_percent: u64,
    /// Percentage of connections that are reset soon after their ConnectRequest.
    reset_percent: u64,
    /// The only server that faults hit, so that it falls behind the others.
    pub(super) victim: Option<usize>,
    /// Maximum number of faults between two committed entries. A victim must have applied the entry.
    burst: u64,
    /// Number of entries at the last fault, and faults since the last of these entries.
    spent: (u64, u64),
    /// For each step name, the time at which it last caused a fault.
    followed: BTreeMap<&'static str, Micros>,
    /// The server of the last step.
    last: Option<usize>,
}

impl Pressure {
    /// Returns `None` for a run without pressure.
    pub(super) fn of(options: &Options) -> Option<Pressure> {
        let mut random = Random::new(options.seed ^ 0x9e55);
        // Ensemble-wide faults are omitted when there is a victim, so the scenario must have other faults.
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
    /// Returns whether the fault affects the whole ensemble, regardless of its target.
    pub(super) fn hits_all(self) -> bool {
        matches!(
            self,
            Kind::PowerCut
                | Kind::LaggingPowerCut
                | Kind::NoQuorum
                | Kind::Partition
                | Kind::HandOver
                | Kind::TornChange
                | Kind::LostResume
                | Kind::RepeatedResume
                | Kind::MoveLeader
                | Kind::EditLines
        )
    }
}

impl super::Faults {
    /// Returns the duration of a fault that would last `usual` without pressure.
    pub(crate) fn lasting(&mut self, usual: Micros) -> Micros {
        let Some(pressure) = &self.pressure else { return usual };
        if !self.random.chance(pressure.brief_percent) {
            return usual;
        }
        let longest = self.random.pick(&BRIEF);
        self.random.between(BRIEFEST, longest)
    }

    /// Draws the delay between a step and its fault.
    fn delay(&mut self) -> Micros {
        let longest = self.random.pick(&DELAYS);
        self.random.below(longest)
    }

    /// Draws the scheduling delay of a woken thread.
    pub(crate) fn lateness(&mut self) -> Micros {
        let is_late = self.pressure.as_ref().is_some_and(|it| self.random.chance(it.late_percent));
        if is_late { self.random.below(LATEST) } else { 0 }
    }
}

impl World {
    /// Records a server's step, which may cause a fault.
    pub(crate) fn may_follow(&mut self, server: Option<usize>, step: &'static str) {
        let Some(pressure) = &mut self.faults.pressure else { return };
        pressure.last = server;
        let is_rested = pressure.followed.get(step).is_none_or(|&at| at + REST / pressure.level <= self.now);
        if self.now >= pressure.from && is_rested && self.faults.random.chance(pressure.follow_percent) {
            pressure.followed.insert(step, self.now);
            self.follow(server);
        }
    }

    /// Injects a fault after a reseed, which the search places just after a rare step.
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

    /// May schedule the reset of a connection on which a ConnectRequest was just sent.
    pub(crate) fn may_reset(&mut self, socket: usize) {
        let Some(pressure) = &self.faults.pressure else { return };
        let is_over =
            self.is_calm || self.faults.mix.weights.is_empty() || self.faults.drawn >= self.faults.limit;
        if !is_over && self.faults.random.chance(pressure.reset_percent) {
            let delay = self.faults.delay();
            self.at(delay, Event::Fault(Fault::Reset { socket }));
        }
    }

    /// Returns whether the budget allows another fault, and counts it if so.
    pub(super) fn has_fault_budget(&mut self) -> bool {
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
