//! Coverage-guided search: generates runs under pressure, and branches from those that have reached the rarest states.
//!
//! Random seeds soon cover every line, but hardly ever combine a rare fault with a rare moment. The search replays a
//! run up to such a moment and reseeds it there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{Micros, Options, Outcome, Random};

/// Percentage of runs that start from scratch. They find the most in the first minutes, because replaying up to a state
/// takes time too.
const NEW_PERCENT: u64 = 75;
/// Number of states sampled when choosing one to branch from.
const DRAWN: u64 = 200;
/// Latest time to branch from; replaying further takes too long.
const FURTHEST: Micros = 40_000_000;

/// The cheapest known run that reaches a state.
#[derive(Debug)]
struct Prefix {
    run: Arc<Options>,
    at: Micros,
    /// Number of events in that run.
    cost: u64,
    /// Number of runs that have reached the state or branched from it.
    visits: u64,
}

/// The states that runs have reached.
pub struct Search {
    random: Random,
    /// Creates the run for a seed.
    run_of: Box<dyn Fn(u64) -> Options + Send>,
    prefixes: Vec<Prefix>,
    /// For each state, its index in `prefixes`.
    states: BTreeMap<u64, usize>,
    /// Runs from an earlier search.
    earlier: Vec<Options>,
}

impl Search {
    /// Creates a search, which is deterministic for `seed` if outcomes are reported in the same order. `run_of` creates
    /// a run under pressure from a seed.
    pub fn new(seed: u64, run_of: impl Fn(u64) -> Options + Send + 'static) -> Search {
        Search {
            random: Random::new(seed),
            run_of: Box::new(run_of),
            prefixes: Vec::new(),
            states: BTreeMap::new(),
            earlier: Vec::new(),
        }
    }

    /// Runs these first.
    pub fn begin_with(&mut self, runs: impl IntoIterator<Item = Options>) {
        self.earlier.extend(runs);
    }

    /// Returns the command lines of the runs that reach a state, and of the runs of an earlier search that have not
    /// been repeated yet.
    pub fn kept(&self) -> BTreeSet<String> {
        self.prefixes.iter().map(|prefix| &*prefix.run).chain(&self.earlier).map(Options::to_string).collect()
    }

    /// Returns the number of states reached.
    pub fn reached(&self) -> usize {
        self.prefixes.len()
    }

    /// The next run.
    pub fn next_run(&mut self) -> Options {
        if let Some(options) = self.earlier.pop() {
            return options;
        }
        let new = (self.run_of)(self.random.number() >> 16);
        if self.prefixes.is_empty() || self.random.chance(NEW_PERCENT) {
            return new;
        }
        let drawn = (0..DRAWN).map(|_| self.random.below(self.prefixes.len() as u64) as usize);
        let best = drawn
            .min_by_key(|&at| self.prefixes[at].visits * self.prefixes[at].cost)
            .expect("some are drawn");
        let prefix = &mut self.prefixes[best];
        prefix.visits += 1;
        if self.random.chance(50) {
            // The same ensemble and mix of faults may reach similar states.
            let turns = [self.random.between(1, 1_000_000)].into();
            return Options { turns, faults_ms: new.faults_ms, ..Options::clone(&prefix.run) };
        }
        // Each branch needs its own time, because the time determines the new seed.
        let turn = prefix.at + prefix.visits;
        let turns = prefix.run.turns.range(..=prefix.at).copied().chain([turn]).collect();
        // A stuck server is detected only if no later fault frees it.
        let further = new.faults_ms / self.random.pick(&[1, 4, 16]);
        Options { turns, faults_ms: turn / 1_000 + further, ..Options::clone(&prefix.run) }
    }

    /// Records the outcome of a run.
    pub fn learn(&mut self, options: &Options, outcome: &Outcome) {
        let mut reached: Vec<(u64, Micros)> = Vec::new();
        for (situation, &at) in outcome.reach.iter().filter(|&(_, &at)| at < FURTHEST) {
            reached.extend(situation.states().into_iter().map(|state| (state, at)));
        }
        reached.sort_unstable();
        reached.dedup_by_key(|&mut (state, _)| state);
        let (run, cost) = (Arc::new(options.clone()), outcome.events);
        for (state, at) in reached {
            let place = *self.states.entry(state).or_insert_with(|| {
                self.prefixes.push(Prefix { run: Arc::clone(&run), at, cost, visits: 0 });
                self.prefixes.len() - 1
            });
            let prefix = &mut self.prefixes[place];
            prefix.visits += 1;
            if cost < prefix.cost {
                (prefix.run, prefix.at, prefix.cost) = (Arc::clone(&run), at, cost);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Scenario, Situation};

    fn run_of(seed: u64) -> Options {
        Options::pressed(Scenario::Chaos, seed)
    }

    fn reaching(step: &'static str, at: Micros, events: u64) -> Outcome {
        Outcome {
            reach: [(Situation { step, before: "", facts: 0 }, at)].into(),
            events,
            ..Outcome::default()
        }
    }

    #[test]
    fn runs_branch_from_the_rarest_state_with_the_cheapest_run() {
        let mut search = Search::new(1, run_of);
        (100..200).for_each(|seed| search.learn(&run_of(seed), &reaching("common", 2_000_000, 10)));
        search.learn(&run_of(1), &reaching("rare", 3_000_000, 50));
        let cheapest = Options { turns: [4_000_000, 9_000_000].into(), ..run_of(2) };
        search.learn(&cheapest, &reaching("rare", 5_000_000, 10));
        search.learn(&run_of(3), &reaching("late", FURTHEST, 1));
        assert_eq!(search.reached(), 2);
        assert_eq!(search.kept(), [run_of(100).to_string(), cheapest.to_string()].into());

        let varied: Vec<Options> = (0..100).map(|_| search.next_run()).filter(|run| run.seed < 200).collect();
        assert!((10..50).contains(&varied.len()), "{} of 100 runs go on from others", varied.len());
        assert!(varied.iter().all(|run| run.seed == 2));
        let returns: Vec<&Options> = varied.iter().filter(|run| run.turns.contains(&4_000_000)).collect();
        let turns: BTreeSet<Micros> = returns.iter().map(|run| *run.turns.last().unwrap()).collect();
        assert!(returns.len() > 1 && turns.len() == returns.len(), "each takes another course");
        assert!(turns.iter().all(|turn| (5_000_001..5_000_100).contains(turn)), "{turns:?}");
        assert!(returns.iter().all(|run| run.faults_ms > 5_000));
    }

    #[test]
    fn the_same_seed_searches_in_the_same_way() {
        let lines = || {
            let mut search = Search::new(7, run_of);
            let next = |at: u64| {
                let options = search.next_run();
                search.learn(&options, &reaching(["one", "other"][at as usize % 2], at, 100 - at));
                options.to_string()
            };
            (0..100).map(next).collect::<Vec<String>>()
        };
        assert_eq!(lines(), lines());
    }
}
