//! Cumulative load under a bounded number of names, for the labels of metrics.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use ostler_types::time::{Millis, MonoTime};

use super::Load;

/// Half-life of a name's claim to its row.
const HALF_LIFE_MS: Millis = Millis(10_000);
/// Minimum interval between replacements. Each one adds series to the monitoring system.
const REPLACE_INTERVAL_MS: Millis = Millis(5_000);

/// Counters of the load by name. No counter decreases, but a light name can lose its row to a heavy one.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// The total of each name, and its decaying [`Load::rank`].
    named: BTreeMap<Arc<str>, (Load, u64)>,
    other: Load,
    halved_at: MonoTime,
    replaced_at: MonoTime,
}

impl Totals {
    /// Maximum number of names.
    pub const MAX_NAMES: usize = 100;

    /// Returns the load of each name since it got its row.
    pub fn named(&self) -> impl Iterator<Item = (&str, Load)> {
        self.named.iter().map(|(name, (load, _))| (&**name, *load))
    }

    /// Returns the load that was counted under no name.
    pub fn other(&self) -> Load {
        self.other
    }

    pub(super) fn add<'a>(
        &mut self,
        loads: impl Iterator<Item = (Option<&'a Arc<str>>, Load)>,
        now: MonoTime,
    ) {
        let halvings = now.since(self.halved_at).get() / HALF_LIFE_MS.get();
        if halvings > 0 {
            self.halved_at = now;
            self.named.values_mut().for_each(|(_, rank)| *rank >>= halvings.min(63));
        }
        let mut new: BTreeMap<&Arc<str>, Load> = BTreeMap::new();
        for (name, load) in loads.filter(|(_, load)| *load != Load::default()) {
            match name.map(|name| (name, self.named.get_mut(name))) {
                Some((_, Some((total, rank)))) => {
                    *total += load;
                    *rank += load.rank();
                }
                Some((name, None)) => *new.entry(name).or_default() += load,
                None => self.other += load,
            }
        }
        let mut new = Vec::from_iter(new);
        new.sort_by_key(|(_, load)| Reverse(load.rank()));
        if let Some((_, heaviest)) = new.first() {
            self.make_room(heaviest.rank(), now);
        }
        for (name, load) in new {
            if self.named.len() < Totals::MAX_NAMES {
                self.named.insert(name.clone(), (load, load.rank()));
            } else {
                self.other += load;
            }
        }
    }

    /// Drops the lightest name for one whose load in a single report exceeds all of its recent load.
    fn make_room(&mut self, rank: u64, now: MonoTime) {
        if self.named.len() < Totals::MAX_NAMES {
            return;
        }
        let ranks = || self.named.iter().map(|(name, (_, rank))| (*rank, name));
        // Otherwise the light names of one frontend could take every turn from a heavy name of another.
        let is_dominant = ranks().all(|(other, _)| other < rank / 2);
        let is_due = is_dominant || now.since(self.replaced_at) >= REPLACE_INTERVAL_MS;
        if let Some((_, name)) = ranks().min().filter(|(least, _)| is_due && *least < rank) {
            let name = name.clone();
            self.named.remove(&name);
            self.replaced_at = now;
        }
    }
}
