//! Recognises a counter that counts twice, because the application repeats an increment whose reply was lost.
//!
//! A retry consists of the same requests as the next increment. Only its timing differs, so one lost reply proves nothing.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::Delivery;
use super::duplicates::EARLY;
use super::locks::Party;
use crate::effect::Effect;

/// Number of counters, and of the writers of each, that are remembered.
const MAX_REMEMBERED: usize = 1_000;
/// Number of a counter's latest pauses that are compared.
const MAX_PAUSES: usize = 32;
/// Repetitions count as retries if pauses of random length would be the shortest in at most one of this many drills.
const MIN_ODDS: usize = 200;

/// The number of times that an increment with a lost reply takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counting {
    /// Another lost reply may decide it.
    Undecided,
    /// The traffic cannot show it.
    Ambiguous,
    Once,
    Twice(DoubleCount),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DoubleCount {
    pub(crate) retries: usize,
    pub(crate) longest_delay: Duration,
    pub(crate) shortest_pause: Duration,
}

#[derive(Debug, Default)]
struct Writer {
    /// Whether it has read the counter since its last write.
    has_read: bool,
    last_increment: Option<Instant>,
    /// The amount of that increment, if its reply was lost.
    lost_amount: Option<i128>,
}

#[derive(Debug, Default)]
struct Trials {
    lost: usize,
    /// The times from a lost increment to the writer's next one, if that had the same amount.
    delays: Vec<Duration>,
    /// Whether anything else has followed a lost increment, as with a timestamp.
    has_differed: bool,
}

#[derive(Debug, Default)]
struct Counter {
    value: i128,
    writers: BTreeMap<Party, Writer>,
    /// The times from an acknowledged increment to the writer's next one.
    pauses: VecDeque<Duration>,
    trials: Trials,
}

impl Counter {
    fn set(&mut self, party: Party, value: i128, delivery: Delivery, now: Instant) {
        let amount = value.wrapping_sub(std::mem::replace(&mut self.value, value));
        let Some(writer) = self.writers.remove(&party) else { return };
        let is_increment = writer.has_read && amount != 0;
        let elapsed = writer.last_increment.filter(|_| is_increment).map(|last| now - last);
        match writer.lost_amount {
            Some(lost) if lost == amount => self.trials.delays.extend(elapsed),
            Some(_) => self.trials.has_differed = true,
            None => self.pauses.extend(elapsed),
        }
        if self.pauses.len() > MAX_PAUSES {
            self.pauses.pop_front();
        }
        if is_increment {
            let lost_amount = (delivery == Delivery::Lost).then_some(amount);
            self.trials.lost += usize::from(lost_amount.is_some());
            self.writers.insert(party, Writer { has_read: false, last_increment: Some(now), lost_amount });
        }
    }

    fn counting(&self) -> Counting {
        let Trials { lost, ref delays, has_differed } = self.trials;
        if has_differed {
            return Counting::Once;
        }
        if delays.len() < lost {
            return Counting::Ambiguous;
        }
        let Some((&longest_delay, &shortest_pause)) = delays.iter().max().zip(self.pauses.iter().min())
        else {
            return Counting::Undecided;
        };
        // The number of ways to choose the delays among all intervals.
        let odds = (1..=lost).fold(1_usize, |odds, n| odds.saturating_mul(self.pauses.len() + n) / n);
        if longest_delay >= shortest_pause.mul_f64(EARLY) {
            Counting::Ambiguous
        } else if odds < MIN_ODDS {
            Counting::Undecided
        } else {
            Counting::Twice(DoubleCount { retries: lost, longest_delay, shortest_pause })
        }
    }
}

/// An increment is a write of another number by a party that has read the znode. Its amount may be negative.
#[derive(Debug, Default)]
pub(crate) struct Counters(BTreeMap<String, Counter>);

impl Counters {
    pub(super) fn record(&mut self, party: Party, effect: &Effect, delivery: Delivery, now: Instant) {
        match effect {
            Effect::NumberSet(path, value) => {
                if self.0.len() == MAX_REMEMBERED && !self.0.contains_key(path) {
                    self.0.clear();
                }
                self.0.entry(path.clone()).or_default().set(party, *value, delivery, now);
            }
            Effect::Read(path) => {
                let Some(Counter { writers, .. }) = self.0.get_mut(path) else { return };
                if writers.len() == MAX_REMEMBERED {
                    writers.clear();
                }
                writers.entry(party).or_default().has_read = true;
            }
            Effect::Deleted(path) => drop(self.0.remove(path)),
            _ => {}
        }
    }

    /// Forgets the replies that earlier failures have lost, because those failures also delay a retry.
    pub(crate) fn restart(&mut self) {
        for counter in self.0.values_mut() {
            counter.trials = Trials::default();
            counter.writers.retain(|_, writer| writer.lost_amount.is_none());
        }
    }

    pub(crate) fn incremented_after(&self, time: Instant) -> Vec<String> {
        let is_active =
            |counter: &Counter| counter.writers.values().any(|writer| writer.last_increment > Some(time));
        self.0.iter().filter(|(_, counter)| is_active(counter)).map(|(path, _)| path.clone()).collect()
    }

    pub(crate) fn counting(&self, path: &str) -> Counting {
        self.0.get(path).map_or(Counting::Ambiguous, Counter::counting)
    }
}
