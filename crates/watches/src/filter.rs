//! Lets another thread find out whether a change may trigger a watch of a table.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use foldhash::quality::FixedState;

use crate::paths::split;

/// A path that shares its directory with 1,000 watched ones is a false positive in one case of nine.
const SLOTS: usize = 8 << 10;

/// Counts the watched paths by their hashes. It has false positives, but no false negatives.
///
/// Only the table changes it. A reader must synchronize with the adding of watches by other means.
#[derive(Debug, Default)]
pub struct WatchFilter {
    directories: Counts<{ SLOTS / 4 }>,
    paths: Counts<SLOTS>,
    subtrees: Counts<{ SLOTS / 4 }>,
    all_subtrees: Counts<1>,
}

impl WatchFilter {
    /// Whether there may be a watch on `path`, or a recursive one above it.
    pub fn matches(&self, path: &str) -> bool {
        let (directory, name) = split(path);
        let directory = hash(0, directory);
        self.directories.contains(directory) && self.paths.contains(hash(directory, name))
            || self.is_in_subtree(path)
    }

    fn is_in_subtree(&self, path: &str) -> bool {
        self.all_subtrees.contains(0) && prefixes(path).any(|prefix| self.subtrees.contains(prefix))
    }

    pub(super) fn count_path(&self, (directory, name): (&str, &str), change: i32) {
        let directory = hash(0, directory);
        self.directories.add(directory, change);
        self.paths.add(hash(directory, name), change);
    }

    pub(super) fn count_subtree(&self, path: &str, change: i32) {
        self.subtrees.add(prefixes(path).last().unwrap_or_default(), change);
        self.all_subtrees.add(0, change);
    }
}

/// The hashes of the root, of each further ancestor, and of the path.
fn prefixes(path: &str) -> impl Iterator<Item = u64> {
    path.trim_end_matches('/').split('/').scan(0, |prefix, name| {
        *prefix = hash(*prefix, name);
        Some(*prefix)
    })
}

fn hash(seed: u64, text: &str) -> u64 {
    FixedState::with_seed(seed).hash_one(text)
}

#[derive(Debug)]
struct Counts<const N: usize>([AtomicU32; N]);

impl<const N: usize> Default for Counts<N> {
    fn default() -> Self {
        Counts([const { AtomicU32::new(0) }; N])
    }
}

impl<const N: usize> Counts<N> {
    fn contains(&self, hash: u64) -> bool {
        self.0[hash as usize % N].load(Relaxed) > 0
    }

    fn add(&self, hash: u64, change: i32) {
        let count = &self.0[hash as usize % N];
        count.store(count.load(Relaxed).wrapping_add_signed(change), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::EventType;

    use crate::{ConnId, Modes, WatchTable};

    const PATHS: [&str; 6] = ["/", "/a", "/ab", "/a/b", "/a/b/c", "/b/a"];

    #[test]
    fn the_filter_follows_the_table() {
        for watched in PATHS {
            for modes in [Modes::DATA, Modes::CHILD, Modes::PERSISTENT, Modes::RECURSIVE, Modes::ALL] {
                let mut table = WatchTable::default();
                let check = |table: &WatchTable| {
                    let expected = PATHS.map(|path| table.may_trigger(EventType::NodeDeleted, path));
                    assert_eq!(PATHS.map(|path| table.filter.matches(path)), expected, "{watched} {modes}");
                };
                [0, 1, 1].into_iter().for_each(|id| table.add(ConnId(id), watched, modes));
                table.remove_connection(ConnId(0));
                check(&table);
                table.trigger(EventType::NodeDataChanged, watched, &mut Vec::new());
                check(&table);
                table.remove_connection(ConnId(1));
                check(&table);
            }
        }
    }
}
