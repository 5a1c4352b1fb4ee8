//! A linearizability checker for histories of concurrent operations.
//!
//! Uses the search of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the memoization of Lowe
//! ("Testing for linearizability", 2017): depth first over the orders that real time allows, caching which sets of
//! operations led to which state. `stateright`'s tester has no memoization: an operation with an unknown outcome stays
//! in flight to the end, and a few dozen of them give more orders than it can try.
//!
//! ```
//! use ostler_testkit::linearizability::{Model, Operation, Verdict, check};
//!
//! /// A number that is written and read.
//! struct Register;
//!
//! impl Model for Register {
//!     type State = u32;
//!     type Input = Option<u32>;
//!     type Output = u32;
//!
//!     fn initial(&self) -> u32 {
//!         0
//!     }
//!
//!     fn step(&self, state: &u32, input: &Option<u32>, output: Option<&u32>) -> Option<u32> {
//!         match input {
//!             Some(written) => Some(*written),
//!             None => output.is_none_or(|read| read == state).then_some(*state),
//!         }
//!     }
//! }
//!
//! let write = Operation { input: Some(1), invoked: 0, returned: Some((10, 1)) };
//! let stale_read = Operation { input: None, invoked: 11, returned: Some((12, 0)) };
//! assert_eq!(check(&Register, &[write, stale_read], 1_000), Verdict::Impossible { explained: 1 });
//! ```

use std::collections::HashSet;
use std::hash::Hash;

/// The sequential specification of the object.
pub trait Model {
    /// The state between operations.
    type State: Clone + Eq + Hash;
    /// A request.
    type Input;
    /// An answer.
    type Output;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after an operation with the reply `output` (`None` if unknown), or `None` if that reply is
    /// impossible in `state`.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;
}

/// One operation of a history. Times are of one clock, in any unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<I, O> {
    /// The request.
    pub input: I,
    /// Time of the request. The effect comes no earlier.
    pub invoked: u64,
    /// Time and value of the answer. The effect came no later. Without an answer, the effect may come at any later
    /// time, or never.
    pub returned: Option<(u64, O)>,
}

/// The verdict on a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order that explains every answer.
    Possible,
    /// No order explains every answer.
    Impossible {
        /// The largest number of answers that any order explains.
        explained: usize,
    },
    /// The search reached its state limit.
    Undecided,
}

/// A set of operations, by position.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Done(Box<[u64]>);

impl Done {
    fn new(count: usize) -> Done {
        Done(vec![0; count.div_ceil(64)].into())
    }

    fn has(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    fn flip(&mut self, at: usize) {
        self.0[at / 64] ^= 1 << (at % 64);
    }
}

/// A step of the search, with the operations that may come next and are not tried yet.
struct Step<S> {
    state: S,
    candidates: std::vec::IntoIter<usize>,
    /// The operation that led here; none at the beginning.
    taken: Option<usize>,
}

/// Searches for a valid order, visiting at most `max_states` states.
pub fn check<M: Model>(model: &M, history: &[Operation<M::Input, M::Output>], max_states: usize) -> Verdict {
    let mut order: Vec<_> = history.iter().collect();
    order.sort_by_key(|operation| operation.invoked);
    let answered = order.iter().filter(|operation| operation.returned.is_some()).count();

    let mut done = Done::new(order.len());
    let mut seen = HashSet::new();
    // Answers explained by the current prefix, and the maximum so far.
    let (mut explained, mut most) = (0, 0);
    let state = model.initial();
    let mut steps = vec![Step { candidates: candidates(&order, &done), state, taken: None }];
    while let Some(step) = steps.last_mut() {
        if explained == answered {
            return Verdict::Possible;
        }
        let Some(next) = step.candidates.next() else {
            if let Some(taken) = step.taken {
                done.flip(taken);
                explained -= usize::from(order[taken].returned.is_some());
            }
            steps.pop();
            continue;
        };
        let output = order[next].returned.as_ref().map(|(_, output)| output);
        let Some(state) = model.step(&step.state, &order[next].input, output) else { continue };
        done.flip(next);
        if !seen.insert((done.clone(), state.clone())) {
            done.flip(next);
            continue;
        }
        if seen.len() > max_states {
            return Verdict::Undecided;
        }
        explained += usize::from(order[next].returned.is_some());
        most = most.max(explained);
        steps.push(Step { candidates: candidates(&order, &done), state, taken: Some(next) });
    }
    if answered == 0 { Verdict::Possible } else { Verdict::Impossible { explained: most } }
}

/// The operations that may come next: those invoked before any unfinished operation has returned. Answered operations
/// come first, in the order of their answers, which is usually the right one.
fn candidates<I, O>(order: &[&Operation<I, O>], done: &Done) -> std::vec::IntoIter<usize> {
    let returned = |at: usize| order[at].returned.as_ref().map_or(u64::MAX, |(at, _)| *at);
    let mut found = Vec::new();
    let mut earliest_return = u64::MAX;
    for (at, operation) in order.iter().enumerate() {
        if operation.invoked > earliest_return {
            break;
        }
        if !done.has(at) {
            earliest_return = earliest_return.min(returned(at));
            found.push(at);
        }
    }
    found.retain(|&at| order[at].invoked <= earliest_return);
    found.sort_by_key(|&at| returned(at));
    found.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A register as ZooKeeper has it: every write adds one to its version.
    struct Register;

    #[derive(Clone, Copy, Debug)]
    enum Input {
        Read,
        Write(u32),
        /// Compare-and-set: expected version, new value.
        Swap(u32, u32),
    }

    /// The resulting value and version, or `None` on a version mismatch.
    type Output = Option<(u32, u32)>;

    impl Model for Register {
        type State = (u32, u32);
        type Input = Input;
        type Output = Output;

        fn initial(&self) -> (u32, u32) {
            (0, 0)
        }

        fn step(&self, state: &(u32, u32), input: &Input, output: Option<&Output>) -> Option<(u32, u32)> {
            let (after, answer) = match *input {
                Input::Read => (*state, Some(*state)),
                Input::Write(value) => ((value, state.1 + 1), Some((value, state.1 + 1))),
                Input::Swap(version, value) if version == state.1 => {
                    ((value, version + 1), Some((value, version + 1)))
                }
                Input::Swap(..) => (*state, None),
            };
            output.is_none_or(|output| *output == answer).then_some(after)
        }
    }

    use Input::{Read, Swap, Write};

    /// Input, invocation time, and the time and value of the reply.
    type Case = (Input, u64, Option<(u64, Output)>);

    fn judge(history: &[Case]) -> Verdict {
        let history: Vec<_> = history
            .iter()
            .map(|&(input, invoked, returned)| Operation { input, invoked, returned })
            .collect();
        check(&Register, &history, 100_000)
    }

    fn ok(at: u64, value: u32, version: u32) -> Option<(u64, Output)> {
        Some((at, Some((value, version))))
    }

    const UNKNOWN: Option<(u64, Output)> = None;

    #[track_caller]
    fn possible(history: &[Case]) {
        assert_eq!(judge(history), Verdict::Possible);
    }

    #[track_caller]
    fn impossible(history: &[Case], explained: usize) {
        assert_eq!(judge(history), Verdict::Impossible { explained });
    }

    #[test]
    fn overlapping_operations_may_be_in_either_order() {
        possible(&[]);
        possible(&[(Write(1), 0, ok(10, 1, 1)), (Read, 5, ok(6, 0, 0)), (Read, 7, ok(8, 1, 1))]);
        possible(&[(Write(1), 0, ok(10, 1, 2)), (Write(2), 0, ok(10, 2, 1)), (Read, 11, ok(12, 1, 2))]);
        // Equal timestamps count as overlapping, because clocks are coarse.
        possible(&[(Write(1), 0, ok(10, 1, 1)), (Read, 10, ok(11, 0, 0))]);
    }

    #[test]
    fn a_stale_read_is_found() {
        impossible(&[(Write(1), 0, ok(10, 1, 1)), (Read, 11, ok(12, 0, 0))], 1);
        // Seen by one, then not by another.
        impossible(&[(Write(1), 0, ok(20, 1, 1)), (Read, 5, ok(6, 1, 1)), (Read, 7, ok(8, 0, 0))], 2);
    }

    #[test]
    fn a_lost_write_is_found() {
        let written = [(Write(1), 0, ok(10, 1, 1)), (Write(2), 11, ok(12, 2, 2))];
        possible(&written);
        impossible(&[written[0], written[1], (Read, 20, ok(21, 1, 1))], 2);
        // Another write in its place.
        impossible(&[written[0], (Write(3), 11, ok(12, 3, 1))], 1);
    }

    #[test]
    fn a_write_that_was_applied_twice_is_found() {
        impossible(&[(Write(1), 0, ok(10, 1, 1)), (Read, 11, ok(12, 1, 2))], 1);
        // Also if its outcome is unknown.
        possible(&[(Write(1), 0, UNKNOWN), (Read, 11, ok(12, 1, 1))]);
        impossible(&[(Write(1), 0, UNKNOWN), (Read, 11, ok(12, 1, 2))], 0);
    }

    #[test]
    fn a_write_of_unknown_outcome_takes_effect_late_or_never_but_not_early() {
        let unknown = (Write(1), 10, UNKNOWN);
        possible(&[unknown, (Read, 20, ok(21, 0, 0)), (Read, 30, ok(31, 1, 1))]);
        possible(&[unknown, (Read, 20, ok(21, 0, 0)), (Read, 1_000, ok(1_001, 0, 0))]);
        impossible(&[unknown, (Read, 5, ok(6, 1, 1))], 0);
        // And not undone once it was seen.
        impossible(&[unknown, (Read, 20, ok(21, 1, 1)), (Read, 30, ok(31, 0, 0))], 1);
    }

    #[test]
    fn a_swap_succeeds_once_per_version() {
        possible(&[(Swap(0, 1), 0, ok(10, 1, 1)), (Swap(0, 2), 0, Some((10, None)))]);
        impossible(&[(Swap(0, 1), 0, ok(10, 1, 1)), (Swap(0, 2), 0, ok(10, 2, 1))], 1);
        // Refused for no reason.
        impossible(&[(Swap(0, 1), 0, Some((10, None)))], 0);
    }

    #[test]
    fn many_unknown_outcomes_among_many_answers_are_decided_quickly() {
        let mut history = Vec::new();
        let mut version = 0;
        for round in 0..200 {
            let at = u64::from(round) * 10;
            if round % 10 == 0 {
                // Every second one took effect.
                history.push((Write(10_000 + round), at, UNKNOWN));
                version += u32::from(round % 20 == 0);
            }
            version += 1;
            history.push((Write(round), at + 1, ok(at + 5, round, version)));
            history.push((Read, at + 6, ok(at + 8, round, version)));
        }
        possible(&history);
        let last = history.len() - 1;
        history[last].2 = ok(2_000, 7, version);
        assert_ne!(judge(&history), Verdict::Possible);
    }

    #[test]
    fn a_search_that_takes_too_long_is_given_up() {
        let history: Vec<_> = (0..30)
            .map(|value| Operation { input: Write(value), invoked: 0, returned: None })
            .chain([Operation { input: Read, invoked: 0, returned: Some((1, Some((99, 9)))) }])
            .collect();
        assert_eq!(check(&Register, &history, 1_000), Verdict::Undecided);
    }
}
