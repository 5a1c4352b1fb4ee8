//! Learns which writes only the holder of a lock sends, and notices a former holder that goes on with them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::locks::{Locks, Party};
use super::writes::{MAX_KINDS, OCCASION};
use crate::effect::Effect;
use crate::names::{parent, pattern};
use crate::trap::{Operation, Write};

/// Number of occasions on which a write must be seen under a lock, to count as the holder's.
const LEARNED_OCCASIONS: usize = 2;
/// A former holder goes on once it has written on this many occasions, over this long. A correct application may complete
/// a write that it began under the lock, because libraries retry it in the next session.
pub(crate) const STRAY_OCCASIONS: usize = 3;
const STRAY_PERIOD: Duration = Duration::from_secs(1);
/// A lock that changes hands all the time is taken away within this time after it was acquired, when most of the work is left.
const FRESH: Duration = Duration::from_millis(200);

/// A former holder and its successor that both send the holder's writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SplitBrain {
    pub(crate) lock: String,
    pub(crate) former: Party,
    pub(crate) holder: Party,
    /// The latest write of the former holder, and the number and duration of all.
    pub(crate) write: Write,
    pub(crate) count: usize,
    pub(crate) duration: Duration,
}

#[derive(Debug)]
struct Series {
    first: Instant,
    last_occasion: Instant,
    occasions: usize,
    count: usize,
}

impl Series {
    fn new(now: Instant) -> Series {
        Series { first: now, last_occasion: now, occasions: 1, count: 0 }
    }

    fn add(&mut self, now: Instant) {
        if now - self.last_occasion >= OCCASION {
            (self.occasions, self.last_occasion) = (self.occasions + 1, now);
        }
        self.count += 1;
    }
}

/// The writes of a party since it last held the lock.
#[derive(Debug)]
struct Strays {
    series: Series,
    /// A party that has meanwhile written under the lock, with that lock.
    holder: Option<(Party, String)>,
}

/// One kind of write.
#[derive(Debug)]
struct Work {
    /// The locks that the writer held every time. Empty if the write needs none.
    guards: BTreeSet<String>,
    /// The guards for which another party was seen to wait. Without any, the guards may include a mere registration.
    contested: BTreeSet<String>,
    learned: Series,
    /// The parties that have written under a guard.
    holders: BTreeSet<Party>,
    /// The znode, or the parent, that was last written under a guard.
    target: String,
    strays: BTreeMap<Party, Strays>,
}

#[derive(Debug, Default)]
pub(crate) struct Holders {
    pub(crate) locks: Locks,
    pub(crate) is_learning: bool,
    /// The first one that was seen.
    pub(crate) split_brain: Option<SplitBrain>,
    /// The parties that have sent a holder's write under its lock since the last baseline.
    writers: BTreeSet<Party>,
    work: BTreeMap<(Operation, String), Work>,
    /// The parties that were connected when the learning ended.
    known: BTreeSet<Party>,
}

impl Holders {
    pub(super) fn record(&mut self, party: Party, effect: &Effect, now: Instant) {
        // Ephemeral znodes are the locks themselves, and not the work under them.
        let is_work = match effect {
            Effect::Created(creation) => {
                self.locks.remove(&creation.path, now);
                if creation.mode.is_ephemeral() {
                    self.locks.add(party, creation, now);
                }
                !creation.mode.is_ephemeral()
            }
            Effect::Deleted(path) => !self.locks.remove(path, now),
            Effect::EphemeralRefused(path) => {
                self.locks.note_attempt(party, path);
                false
            }
            _ => true,
        };
        let Some(write) = Write::of(effect).filter(|_| is_work) else { return };
        let operation = write.kind.operation;
        let target = if operation == Operation::Update { &write.path } else { parent(&write.path) };
        let kind = (operation, pattern(target));
        if self.is_learning {
            self.learn(kind, target, party, now);
        } else {
            self.check(&kind, target, party, &write, now);
        }
    }

    fn learn(&mut self, kind: (Operation, String), target: &str, party: Party, now: Instant) {
        if self.work.len() == MAX_KINDS && !self.work.contains_key(&kind) {
            return;
        }
        let locks = &self.locks;
        let work = self.work.entry(kind).or_insert_with(|| Work {
            guards: locks.names().cloned().collect(),
            contested: BTreeSet::new(),
            learned: Series::new(now),
            holders: BTreeSet::new(),
            target: String::new(),
            strays: BTreeMap::new(),
        });
        work.guards.retain(|name| locks.holder(name) == Some(party));
        work.contested.extend(work.guards.iter().filter(|name| locks.is_contested(name)).cloned());
        work.learned.add(now);
        target.clone_into(&mut work.target);
        work.holders.insert(party);
    }

    /// `watches` are the data watches of the parties.
    pub(super) fn end_learning(&mut self, parties: BTreeSet<Party>, watches: &[(Party, &str)]) {
        // Replicas run the same code, so a write that only one of them sends depends on a role. Sessions may have different jobs.
        let are_alike = parties.iter().all(|party| matches!(party, Party::Replica(_)));
        let registrations = self.locks.registrations(&parties);
        if are_alike {
            // A standby need not try to create the leader's znode while it exists. It then has fewer znodes than the leader.
            let held: BTreeMap<_, _> =
                parties.iter().map(|party| (*party, self.locks.held_by(*party).count())).collect();
            for (party, name) in watches.iter().filter(|(_, name)| !registrations.contains(*name)) {
                if self.locks.holder(name).is_some_and(|holder| held.get(&holder) > held.get(party)) {
                    self.locks.note_attempt(*party, name);
                }
            }
        }
        self.work.retain(|_, work| {
            // A lock that changes hands may be uncontested just now.
            let is_registration =
                |name: &String| registrations.contains(name) && !work.contested.contains(name);
            if is_registration(&work.target) && work.guards.contains(&work.target) {
                return false;
            }
            work.guards.retain(|name| !is_registration(name));
            work.contested.retain(|name| work.guards.contains(name));
            if !work.contested.is_empty() || !are_alike {
                work.guards.clone_from(&work.contested);
            }
            !work.guards.is_empty() && work.learned.occasions >= LEARNED_OCCASIONS
        });
        (self.is_learning, self.known) = (false, parties);
    }

    fn check(&mut self, kind: &(Operation, String), target: &str, party: Party, write: &Write, now: Instant) {
        let Some(work) = self.work.get_mut(kind) else { return };
        let is_held = |name: &String| self.locks.holder(name) == Some(party);
        if let Some(lock) = work.guards.iter().find(|name| is_held(name)).cloned() {
            if work.holders.insert(party) && work.contested.is_empty() {
                work.guards.retain(is_held);
            }
            self.writers.insert(party);
            target.clone_into(&mut work.target);
            work.strays.remove(&party);
            work.strays.values_mut().for_each(|strays| strays.holder = Some((party, lock.clone())));
            return;
        }
        // Each job or shard may have a lock of its own, with a similar name.
        let is_similar = |name: &String| work.guards.iter().any(|guard| pattern(guard) == pattern(name));
        if target != work.target && self.locks.names().any(|name| is_held(name) && is_similar(name)) {
            return;
        }
        let Strays { series, holder } =
            work.strays.entry(party).or_insert_with(|| Strays { series: Series::new(now), holder: None });
        series.add(now);
        let duration = now - series.first;
        let goes_on = series.occasions >= STRAY_OCCASIONS && duration >= STRAY_PERIOD;
        let Some((holder, lock)) = holder.clone().filter(|_| goes_on) else { return };
        let (write, count) = (write.clone(), series.count);
        if self.known.contains(&party) && !work.holders.contains(&party) {
            // It has never held the lock, so the write does not need it after all.
            self.work.remove(kind);
        } else {
            self.split_brain.get_or_insert(SplitBrain {
                lock,
                former: party,
                holder,
                write,
                count,
                duration,
            });
        }
    }

    /// Begins a failure. One late write after each of several failures is no work that goes on.
    pub(super) fn restart(&mut self) {
        self.writers.clear();
        self.work.values_mut().for_each(|work| work.strays.clear());
    }

    /// The number of a holder's writes that `party` has sent since it lost the lock.
    pub(crate) fn strays(&self, party: Party) -> usize {
        self.work.values().filter_map(|work| work.strays.get(&party)).map(|strays| strays.series.count).sum()
    }

    /// Whether a write is known that only a holder sends.
    pub(crate) fn has_work(&self) -> bool {
        !self.work.is_empty()
    }

    /// A lock that can be taken from its holder now. One that guards writes is preferred.
    pub(crate) fn ripe_lock(&self, min_age: Duration, now: Instant) -> Option<(String, Party)> {
        let names: Vec<&String> = match self.has_work() {
            true => self.work.values().flat_map(|work| &work.guards).collect(),
            false => self.locks.names().filter(|name| self.locks.is_contested(name)).collect(),
        };
        let is_ripe = |name: &&String| {
            self.locks.held_since(name).is_some_and(|since| !(FRESH..min_age).contains(&(now - since)))
        };
        let name = names.into_iter().find(is_ripe)?;
        Some((name.clone(), self.locks.holder(name)?))
    }

    /// Whether a party other than `former` has sent a holder's write under its lock since the last baseline.
    pub(crate) fn has_successor(&self, former: Party) -> bool {
        self.writers.iter().any(|party| *party != former)
    }
}
