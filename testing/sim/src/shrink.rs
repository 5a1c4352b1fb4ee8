//! Shrinks a failing run, so that its trace is short enough to read.

use std::collections::BTreeSet;

use crate::{Failure, Options, Outcome, run};

/// Trace length at which shrinking stops.
pub const FEW_LINES: u64 = 100;
/// Virtual milliseconds that suffice for a few faults and their consequences.
const SHORT_MS: u64 = 12_000;
/// A snapCount small enough to cause an early snapshot.
const EARLY_SNAPSHOTS: u64 = 20;

/// Searches for a smaller run with the same kind of failure: fewer faults, clients and servers, less time, and if
/// necessary another seed. Tries at most `runs` runs. Returns the one with the shortest trace.
pub fn shrink(failure: Failure, runs: u32) -> Failure {
    let mut shrinking = Shrinker { kind: kind_of(&failure.why), best: failure, runs, tried: BTreeSet::new() };
    shrinking.leave_out();
    for seed in 0..u64::from(runs) {
        if shrinking.best.outcome.lines > FEW_LINES && shrinking.try_seed(seed) {
            shrinking.leave_out();
        }
    }
    shrinking.best
}

struct Shrinker {
    kind: String,
    best: Failure,
    runs: u32,
    tried: BTreeSet<String>,
}

impl Shrinker {
    /// Runs `options`, and keeps the result if it fails in the same way with a trace that is no longer. Returns whether
    /// it did.
    fn attempt(&mut self, options: Options) -> bool {
        if self.runs == 0 || options == self.best.options || !self.tried.insert(options.to_string()) {
            return false;
        }
        self.runs -= 1;
        match run(options, false) {
            Err(other)
                if kind_of(&other.why) == self.kind && other.outcome.lines <= self.best.outcome.lines =>
            {
                self.best = *other;
                true
            }
            _ => false,
        }
    }

    /// Removes everything that the failure does not need.
    fn leave_out(&mut self) {
        let mut is_smaller = true;
        while is_smaller && self.runs > 0 {
            is_smaller = false;
            for change in CHANGES {
                while change(&self.best.options, &self.best.outcome)
                    .into_iter()
                    .any(|options| self.attempt(options))
                {
                    is_smaller = true;
                }
            }
        }
    }

    /// Returns whether another seed fails sooner. Most attempts are smaller than the best run, because another seed may
    /// need less.
    fn try_seed(&mut self, seed: u64) -> bool {
        let mut options = Options { seed, without: BTreeSet::new(), ..self.best.options.clone() };
        if seed & 1 != 0 {
            (options.clients, options.programs) = (options.clients.div_ceil(3), options.programs.div_ceil(3));
        }
        if seed & 2 != 0 {
            options.servers = options.servers.min(3);
            options.faults_ms = options.faults_ms.min(SHORT_MS);
        }
        if seed & 4 != 0 {
            options.snap_count = Some(EARLY_SNAPSHOTS);
        }
        self.attempt(options)
    }
}

/// Returns smaller variants of the options, smallest first.
type Change = fn(&Options, &Outcome) -> Vec<Options>;

const CHANGES: [Change; 8] = [time, clients, servers, pressure, aims, kinds, number_of_faults, single_faults];

/// Ends the fault phase earlier; no faults are needed after the failure.
fn time(options: &Options, outcome: &Outcome) -> Vec<Options> {
    let now = options.faults_ms;
    let shorter =
        [now / 4, now / 2, outcome.virtual_ms + 1].into_iter().filter(|&ms| (1_000..now).contains(&ms));
    shorter.map(|faults_ms| Options { faults_ms, ..options.clone() }).collect()
}

fn clients(options: &Options, _: &Outcome) -> Vec<Options> {
    let Options { clients, idlers, greedy, programs, .. } = *options;
    let fewer = |now: usize, least: usize| {
        [least, now / 2, now.saturating_sub(1)].into_iter().filter(move |few| (least..now).contains(few))
    };
    let clients = fewer(clients, 1).map(|clients| Options { clients, ..options.clone() });
    let idlers = fewer(idlers, 0).map(|idlers| Options { idlers, ..options.clone() });
    let programs = fewer(programs, 0).map(|programs| Options { programs, ..options.clone() });
    let greedy = fewer(greedy, 0).map(|greedy| Options { greedy, ..options.clone() });
    greedy.chain(idlers).chain(clients).chain(programs).collect()
}

fn servers(options: &Options, _: &Outcome) -> Vec<Options> {
    let fewer = [1, 3, 5].into_iter().filter(|&servers| servers < options.servers);
    let servers = fewer.map(|servers| Options { servers, ..options.clone() });
    let one_frontend = (options.frontends > 1).then(|| Options { frontends: 1, ..options.clone() });
    let usual_limits = options.is_tight.then(|| Options { is_tight: false, ..options.clone() });
    let direct = options.is_proxied.then(|| Options { is_proxied: false, ..options.clone() });
    servers.chain(one_frontend).chain(usual_limits).chain(direct).collect()
}

fn pressure(options: &Options, _: &Outcome) -> Vec<Options> {
    let less = [0, options.pressure / 2].into_iter().filter(|&less| less < options.pressure);
    less.map(|pressure| Options { pressure, ..options.clone() }).collect()
}

/// Removes triggered faults and reseeds.
fn aims(options: &Options, _: &Outcome) -> Vec<Options> {
    let aims = options.aims.iter().map(|left_out| {
        let aims = options.aims.iter().copied().filter(|aim| aim != left_out).collect();
        Options { aims, ..options.clone() }
    });
    let turns = options.turns.iter().map(|left_out| {
        let turns = options.turns.iter().copied().filter(|turn| turn != left_out).collect();
        Options { turns, ..options.clone() }
    });
    aims.chain(turns).collect()
}

fn kinds(options: &Options, outcome: &Outcome) -> Vec<Options> {
    let kinds: BTreeSet<_> = match &options.only {
        Some(only) => only.clone(),
        None => outcome.faults.keys().copied().collect(),
    };
    let none = (options.only.as_ref() != Some(&BTreeSet::new())).then(BTreeSet::new);
    let fewer = kinds.iter().map(|left_out| kinds.iter().copied().filter(|kind| kind != left_out).collect());
    none.into_iter().chain(fewer).map(|only| Options { only: Some(only), ..options.clone() }).collect()
}

fn number_of_faults(options: &Options, outcome: &Outcome) -> Vec<Options> {
    let faults: u64 = outcome.faults.values().sum();
    let most = options.most_faults.unwrap_or(u64::MAX).min(faults);
    let fewer = [0, most / 2, most.saturating_sub(1)].into_iter().filter(|&fewer| fewer < most);
    fewer.map(|most| Options { most_faults: Some(most), ..options.clone() }).collect()
}

fn single_faults(options: &Options, outcome: &Outcome) -> Vec<Options> {
    let faults: u64 = outcome.faults.values().sum();
    let others = (0..faults.min(40)).filter(|number| !options.without.contains(number));
    let without = others.map(|number| options.without.iter().copied().chain([number]).collect());
    without.map(|without| Options { without, ..options.clone() }).collect()
}

/// Returns a failure message without its numbers.
pub fn kind_of(why: &str) -> String {
    why.split(|c: char| !c.is_ascii_alphabetic())
        .filter(|word| word.len() > 2)
        .take(8)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_differ_in_more_than_numbers() {
        assert_eq!(
            kind_of("client 3 receives zxid 0x12 after 0x13"),
            kind_of("client 5 receives zxid 0x7 after 0x9")
        );
        assert_ne!(kind_of("servers 1 and 2 both lead"), kind_of("server 1 has stopped"));
    }
}
