//! Sums the znodes and the data of every subtree.

use std::hash::{BuildHasherDefault, Hasher};

use hashbrown::HashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ScanCursor;
use crate::state::State;

/// Number of znode slots visited per acquisition of the state lock.
const SLOTS_PER_LOCK: u32 = 4_096;
/// A znode is omitted if one child holds this percentage of its subtree, because the child is more informative.
const NEARLY_ALL_PERCENT: u64 = 90;

#[derive(Debug, Default)]
pub struct SubtreeSizes {
    inner: BySlot<InnerZnode>,
}

impl SubtreeSizes {
    /// Adds the znodes in the next slots from `cursor` on. Returns the next cursor, or `None` at the end.
    pub fn step(&mut self, state: &State, cursor: ScanCursor) -> Option<ScanCursor> {
        let inner = &mut self.inner;
        state.scan(cursor, SLOTS_PER_LOCK, |znode| {
            let own = SubtreeSize { znodes: 1, bytes: znode.data().unwrap_or_default().len() as u64 };
            let parent = znode.parent().map(|parent| parent.place());
            // Leaves far outnumber inner znodes, so add them to their parent instead of storing them.
            if znode.children().len() > 0 {
                let known = inner.entry(znode.place()).or_default();
                known.parent = parent;
                known.own.add(own);
            } else if let Some(parent) = parent {
                inner.entry(parent).or_default().own.add(own);
            }
            true
        })
    }

    /// Returns the [slots](crate::ZnodeRef::place) of the inner znodes with the sizes of their subtrees, largest first.
    pub fn largest(&self) -> Vec<(u32, SubtreeSize)> {
        largest(&self.inner)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubtreeSize {
    pub znodes: u64,
    pub bytes: u64,
}

impl SubtreeSize {
    fn add(&mut self, other: SubtreeSize) {
        self.znodes += other.znodes;
        self.bytes += other.bytes;
    }

    fn is_nearly(self, all: SubtreeSize) -> bool {
        let nearly = |part: u64, all: u64| part * 100 >= all * NEARLY_ALL_PERCENT;
        nearly(self.znodes, all.znodes) && nearly(self.bytes, all.bytes)
    }
}

/// An inner znode: its parent, and the totals of the znode and its leaf children.
#[derive(Clone, Copy, Debug, Default)]
struct InnerZnode {
    parent: Option<u32>,
    own: SubtreeSize,
}

type BySlot<T> = HashMap<u32, T, BuildHasherDefault<SlotHasher>>;

/// Needs no secret seed, because clients do not choose the numbers of slots.
#[derive(Default)]
struct SlotHasher(u64);

impl Hasher for SlotHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

fn largest(inner: &BySlot<InnerZnode>) -> Vec<(u32, SubtreeSize)> {
    let mut sums: BySlot<SubtreeSize> = HashMap::with_capacity_and_hasher(inner.len(), Default::default());
    let mut largest_child: BySlot<SubtreeSize> = HashMap::default();
    for (&place, InnerZnode { own, .. }) in inner {
        let above = std::iter::successors(Some(place), |place| inner.get(place)?.parent);
        // Bound the walk: changes to the tree during the scan can produce a cycle of parents.
        above.take(inner.len()).for_each(|place| sums.entry(place).or_default().add(*own));
    }
    for (place, sum) in &sums {
        if let Some(parent) = inner.get(place).and_then(|inner| inner.parent) {
            let largest = largest_child.entry(parent).or_default();
            if sum.znodes + sum.bytes > largest.znodes + largest.bytes {
                *largest = *sum;
            }
        }
    }
    let has_dominant_child =
        |place: &u32, sum: SubtreeSize| largest_child.get(place).is_some_and(|child| child.is_nearly(sum));
    let mut all: Vec<(u32, SubtreeSize)> =
        sums.into_iter().filter(|(place, sum)| !has_dominant_child(place, *sum)).collect();
    all.sort_by_key(|&(place, sum)| (std::cmp::Reverse((sum.znodes, sum.bytes)), place));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_znode_with_a_dominant_child_is_omitted() {
        // /0 has /0/1 with a thousand znodes, and /0/2 with ten and many bytes.
        let inner = |parent, znodes, bytes| InnerZnode { parent, own: SubtreeSize { znodes, bytes } };
        let all = BySlot::from_iter([
            (0, inner(None, 1, 0)),
            (1, inner(Some(0), 1_000, 1_000)),
            (2, inner(Some(0), 10, 900_000)),
            (3, inner(Some(1), 9_990, 99_000)),
        ]);
        let found = largest(&all);
        let places: Vec<u32> = found.iter().map(|(place, _)| *place).collect();
        assert_eq!(places, [0, 3, 2], "nearly all of 1 is in 3");
        assert_eq!(found[0].1, SubtreeSize { znodes: 11_001, bytes: 1_000_000 });
        let circle = BySlot::from_iter([(1, inner(Some(2), 1, 1)), (2, inner(Some(1), 1, 1))]);
        assert_eq!(largest(&circle).len(), 0);
    }
}
