//! The phases of the soak test, and the leader, fault and library of each round.
//!
//! A restart frees leaked memory, so only the last server is ever killed. The end of a term or of a link frees some too, so the last
//! phase disturbs neither the first two servers nor their link.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::growth::MIN_SAMPLES;
use crate::plans::contest::caller::Library;
use crate::plans::plan::{Plan, name};

pub const SERVERS: u8 = 3;
/// The index of the only server that restarts.
pub const RESTARTING: usize = 2;

/// The period of the console's charts, the slowest cache that fills by time and has no setting.
const MIN_WARM_UP: Duration = Duration::from_secs(600);
/// A long run warms up for a fifth of its time, because the allocator's metadata and partly used pages grow for about 30 minutes.
const WARM_UP_DIVISOR: u32 = 5;
/// Each server gets each of the [`LONG_FAULTS`] twice. By then the backups have reached their retention period.
const MIN_WARM_UP_ROUNDS: usize = 2 * LONG_FAULTS.len() * SERVERS as usize;
/// The most times that the last phase begins again after an unplanned election.
const MAX_EXTENSIONS: usize = 3;
const FAULTS: [&str; 8] = [
    "pause:",
    "outage:",
    "partition:drop=in,",
    "partition:drop=out,",
    "half-open:",
    "stalled-disk:",
    "slow-disk:sync=100ms,",
    "link:rtt=40ms,loss=2%,",
];
/// The time that the probes and the library run after the start of the fault, unless the fault lasts longer.
const ROUND_S: u32 = 6;
const FAULT_MS: Range<u32> = 2_000..4_000;
/// The faults of the first rounds, with their milliseconds. The queues and buffers of the write path keep the capacity of their largest
/// backlog. A new peak after the warm-up would look like growth, so these faults cause a higher one first.
const LONG_FAULTS: [(&str, u32); 2] = [("stalled-disk:", 8_000), ("pause:", 6_000)];
const RESTARTS: [&str; 2] = ["down:", "silent-restart:"];
const WORKLOADS: &str = "--workload register,set,queue,lock,membership,watch --clients 2 --timeout 2";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Like `Elections`, but not judged: the bounded caches fill.
    WarmUp,
    /// The servers lead in turn, and each fault hits the leader.
    Elections,
    /// The first server leads, and each fault hits the last.
    OneTerm,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::WarmUp => "warm-up",
            Phase::Elections => "elections",
            Phase::OneTerm => "one term",
        }
    }
}

pub struct Round {
    pub phase: Phase,
    /// The index of the server that leads at the start.
    pub leader: usize,
    /// The index of the server with the fault.
    pub target: usize,
    /// Whether the probes and the library connect through the proxy.
    pub is_proxied: bool,
    /// The fault, the probes and the library.
    pub plan: Plan,
    pub workloads: Plan,
}

impl Round {
    /// Returns the order of servers in which the plan's condition, which is on the last follower, hits the target.
    pub fn roles(&self) -> Vec<usize> {
        (0..SERVERS.into()).filter(|&at| at != self.target).chain([self.target]).collect()
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.plan.conditions[0].text.split(':').next().unwrap_or_default();
        let library: String = self.plan.libraries.iter().map(name).collect();
        write!(f, "{fault} on server {}, {library}", self.target + 1)
    }
}

pub struct Schedule {
    rng: fastrand::Rng,
    duration: Duration,
    libraries: Vec<Library>,
    phase: Phase,
    rounds: usize,
    rounds_in_phase: usize,
    extensions: usize,
}

impl Schedule {
    pub fn new(seed: u64, duration: Duration, libraries: Vec<Library>) -> Schedule {
        let rng = fastrand::Rng::with_seed(seed);
        Schedule {
            rng,
            duration,
            libraries,
            phase: Phase::WarmUp,
            rounds: 0,
            rounds_in_phase: 0,
            extensions: 0,
        }
    }

    /// Returns the round that starts at `now`, or `None` at the end of the test.
    pub fn next(&mut self, now: Duration) -> Option<Round> {
        let warm_up = MIN_WARM_UP.max(self.duration / WARM_UP_DIVISOR);
        let (end, min_rounds, following) = match self.phase {
            Phase::WarmUp => (warm_up, MIN_WARM_UP_ROUNDS, Some(Phase::Elections)),
            Phase::Elections => ((warm_up + self.duration) / 2, MIN_SAMPLES, Some(Phase::OneTerm)),
            Phase::OneTerm => (self.duration, MIN_SAMPLES, None),
        };
        if now >= end && self.rounds_in_phase >= min_rounds {
            (self.phase, self.rounds_in_phase) = (following?, 0);
        }
        let round = self.draw();
        self.rounds += 1;
        self.rounds_in_phase += 1;
        Some(round)
    }

    /// Notes that the leader changed in the last round. The last phase needs enough rounds in one term.
    pub fn leader_changed(&mut self) {
        if self.phase == Phase::OneTerm
            && (2..=MIN_SAMPLES).contains(&self.rounds_in_phase)
            && self.extensions < MAX_EXTENSIONS
        {
            (self.rounds_in_phase, self.extensions) = (1, self.extensions + 1);
        }
    }

    fn draw(&mut self) -> Round {
        let (rng, turn) = (&mut self.rng, self.rounds % usize::from(SERVERS));
        let (leader, target) = if self.phase == Phase::OneTerm { (0, RESTARTING) } else { (turn, turn) };
        let faults: &[&str] = if target == RESTARTING && rng.bool() { &RESTARTS } else { &FAULTS };
        let (fault, millis) = if self.rounds < MIN_WARM_UP_ROUNDS {
            LONG_FAULTS[self.rounds / usize::from(SERVERS) % LONG_FAULTS.len()]
        } else {
            (faults[rng.usize(..faults.len())], rng.u32(FAULT_MS))
        };
        let seconds = millis.div_ceil(1_000).max(ROUND_S);
        let library = name(&self.libraries[self.rounds % self.libraries.len()]);
        let mut parse = |text: &str| {
            Plan::parse(&format!("{text} --rng-seed {}", rng.u64(..))).expect("the plan is valid")
        };
        let plan = parse(&format!(
            "--seconds {seconds} --timeout 4 --libraries={library} --condition {fault}on=last-follower,for={millis}ms"
        ));
        let workloads = parse(WORKLOADS);
        Round { phase: self.phase, leader, target, is_proxied: rng.bool(), plan, workloads }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plans::condition::Fault;

    fn rounds(seed: u64, duration: Duration) -> Vec<Round> {
        let mut schedule = Schedule::new(seed, duration, vec![Library::Java, Library::C]);
        (0..).map_while(|number| schedule.next(Duration::from_secs(15 * number))).collect()
    }

    #[test]
    fn two_servers_never_restart_and_each_server_leads() {
        let rounds = rounds(1, Duration::from_secs(9_000));
        assert_eq!(rounds.len(), 600);
        let restarts =
            |round: &&Round| round.plan.has(Fault::Down) || round.plan.has(Fault::HalfOpen { restart: true });
        assert!(rounds.iter().filter(restarts).count() > 100);
        assert!(rounds.iter().filter(restarts).all(|round| round.roles()[2] == RESTARTING));
        assert!(
            (0..3).all(|at| rounds.iter().any(|round| round.phase == Phase::Elections && round.leader == at))
        );
    }

    #[test]
    fn each_server_has_its_longest_stall_and_pause_in_the_warm_up() {
        let rounds = rounds(3, Duration::from_secs(9_000));
        for (target, fault) in (0..3).flat_map(|target| [(target, "stalled-disk:"), (target, "pause:")]) {
            let hits =
                |round: &&Round| round.target == target && round.plan.conditions[0].text.starts_with(fault);
            let longest = rounds
                .iter()
                .filter(hits)
                .max_by_key(|round| round.plan.conditions[0].lasts.min(Some(round.plan.length)));
            assert_eq!(longest.unwrap().phase, Phase::WarmUp, "{fault} {target}");
        }
    }

    #[test]
    fn the_warm_up_is_a_fifth_of_a_long_run_and_the_other_phases_share_the_rest() {
        for (minutes, expected) in [(30, [10, 10, 10]), (150, [30, 60, 60])] {
            let rounds = rounds(4, Duration::from_secs(60 * minutes));
            let minutes_of = |phase| rounds.iter().filter(|round| round.phase == phase).count() / 4;
            assert_eq!([Phase::WarmUp, Phase::Elections, Phase::OneTerm].map(minutes_of), expected);
        }
    }

    #[test]
    fn a_short_run_is_extended_until_each_phase_can_be_judged() {
        let rounds = rounds(2, Duration::from_secs(1));
        for phase in [Phase::Elections, Phase::OneTerm] {
            assert_eq!(rounds.iter().filter(|round| round.phase == phase).count(), MIN_SAMPLES);
        }
    }
}
