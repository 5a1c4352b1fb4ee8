//! Finds the largest subtrees by znode count and data size.

use std::collections::HashMap;

use ostler_platform::clock;
use ostler_tree::ScanCursor;
use serde::Serialize;

use crate::handle::ServerHandle;
use crate::state_reader::Stopping;

/// Number of znode slots visited per acquisition of the state lock.
const SLOTS_PER_LOCK: u32 = 4_096;
/// A znode is omitted if one child holds this percentage of its subtree, because the child is more informative.
const NEARLY_ALL_PERCENT: u64 = 90;
const MAX_SUBTREES: usize = 500;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Sizes {
    at_ms: i64,
    subtrees: Vec<Subtree>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Subtree {
    path: String,
    znodes: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    znodes: u64,
    bytes: u64,
}

impl Totals {
    fn add(&mut self, other: Totals) {
        self.znodes += other.znodes;
        self.bytes += other.bytes;
    }

    fn is_nearly(self, all: Totals) -> bool {
        let nearly = |part: u64, all: u64| part * 100 >= all * NEARLY_ALL_PERCENT;
        nearly(self.znodes, all.znodes) && nearly(self.bytes, all.bytes)
    }
}

/// An inner znode: its parent, and the totals of the znode and its leaf children.
#[derive(Clone, Copy, Debug, Default)]
struct InnerZnode {
    parent: Option<u32>,
    own: Totals,
}

impl Sizes {
    pub(super) fn measure(server: &ServerHandle) -> Result<Sizes, Stopping> {
        let mut inner: HashMap<u32, InnerZnode> = HashMap::new();
        let mut next = Some(ScanCursor::default());
        while let Some(cursor) = next {
            next = server.state.read()?.scan(cursor, SLOTS_PER_LOCK, |znode| {
                let own = Totals { znodes: 1, bytes: znode.data().unwrap_or_default().len() as u64 };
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
            });
        }
        let mut largest = largest(&inner);
        largest.truncate(MAX_SUBTREES);
        let state = server.state.read()?;
        // A znode may have been deleted since the scan.
        let path = |place: u32| state.znode_at(place).map(|znode| znode.path());
        let subtree = |(place, Totals { znodes, bytes })| Some(Subtree { path: path(place)?, znodes, bytes });
        Ok(Sizes { at_ms: clock::wall_ms(), subtrees: largest.into_iter().filter_map(subtree).collect() })
    }

    pub(super) fn first(&self, limit: usize) -> Sizes {
        Sizes { at_ms: self.at_ms, subtrees: self.subtrees.iter().take(limit).cloned().collect() }
    }
}

/// Returns the subtree totals of the inner znodes, largest first.
fn largest(inner: &HashMap<u32, InnerZnode>) -> Vec<(u32, Totals)> {
    let mut sums: HashMap<u32, Totals> = HashMap::with_capacity(inner.len());
    let mut largest_child: HashMap<u32, Totals> = HashMap::new();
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
        |place: &u32, sum: Totals| largest_child.get(place).is_some_and(|child| child.is_nearly(sum));
    let mut all: Vec<(u32, Totals)> =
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
        let inner = |parent, znodes, bytes| InnerZnode { parent, own: Totals { znodes, bytes } };
        let all = HashMap::from([
            (0, inner(None, 1, 0)),
            (1, inner(Some(0), 1_000, 1_000)),
            (2, inner(Some(0), 10, 900_000)),
            (3, inner(Some(1), 9_990, 99_000)),
        ]);
        let found = largest(&all);
        let places: Vec<u32> = found.iter().map(|(place, _)| *place).collect();
        assert_eq!(places, [0, 3, 2], "nearly all of 1 is in 3");
        assert_eq!(found[0].1, Totals { znodes: 11_001, bytes: 1_000_000 });
        let circle = HashMap::from([(1, inner(Some(2), 1, 1)), (2, inner(Some(1), 1, 1))]);
        assert_eq!(largest(&circle).len(), 0);
    }
}
