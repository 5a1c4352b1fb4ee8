//! Counts the persistent watches on paths with many watchers. One write to such a path causes many events.

use std::cmp::Reverse;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};

use crate::paths::PathId;
use crate::{Holders, Modes, WatchTable};

/// Fewer events than this cost less than one operation of a multi.
const MIN_WATCHES: usize = 4;
/// Minimum interval between two lists, and the work that adds a millisecond to it.
const LIST_MS: Millis = Millis(5);
const PATHS_PER_MS: usize = 256;
const BYTES_PER_MS: usize = 4 << 10;

/// Numbers of persistent and of recursive watches.
type Counts = [u32; 2];

#[derive(Debug, Default)]
pub(crate) struct Popular {
    /// For each entry of [`WatchTable::shared`].
    counts: Vec<Counts>,
    /// The paths with at least [`MIN_WATCHES`], and their entries.
    paths: HashSet<(PathId, u32), FixedState>,
    has_changed: bool,
    next_list: MonoTime,
}

fn counts_of(modes: Modes) -> Counts {
    [Modes::PERSISTENT, Modes::RECURSIVE].map(|mode| modes.intersects(mode).into())
}

fn total([persistent, recursive]: Counts) -> usize {
    (persistent + recursive) as usize
}

impl Popular {
    /// Starts the counts of a path that gets its second watcher, with the modes of the first.
    pub(crate) fn start(&mut self, at: usize, first: Modes) {
        self.counts.resize(self.counts.len().max(at + 1), [0; 2]);
        self.counts[at] = counts_of(first);
    }

    pub(crate) fn has_recursive(&self, at: u32) -> bool {
        self.counts[at as usize][1] > 0
    }
}

impl WatchTable {
    /// Call this after a connection's modes on a path have changed.
    #[inline]
    pub(crate) fn count_popular(&mut self, path: PathId, before: Modes, after: Modes) {
        let (before, after) = (counts_of(before), counts_of(after));
        if before == after {
            return;
        }
        let Holders::Many(at) = *self.paths.get(path) else { return };
        let Popular { counts, paths, has_changed, .. } = &mut self.popular;
        let counts = &mut counts[at as usize];
        *counts = [0, 1].map(|mode| counts[mode] + after[mode] - before[mode]);
        if total(*counts) >= scaled(MIN_WATCHES) {
            paths.insert((path, at));
            *has_changed = true;
        } else {
            *has_changed |= paths.remove(&(path, at));
        }
    }

    /// Lists at most `limit` paths with many persistent watches, if that list has changed and was not built very recently. `item` gets
    /// a path with its numbers of persistent and recursive watches.
    #[inline]
    pub fn take_popular<T>(
        &mut self,
        limit: usize,
        item: impl Fn(&str, u32, u32) -> T,
        now: MonoTime,
    ) -> Option<Vec<T>> {
        if now < self.popular.next_list || !std::mem::take(&mut self.popular.has_changed) {
            return None;
        }
        let mut paths: Vec<_> =
            self.popular.paths.iter().map(|&(path, at)| (path, self.popular.counts[at as usize])).collect();
        if paths.len() > limit {
            paths.select_nth_unstable_by_key(limit, |&(path, counts)| (Reverse(total(counts)), path));
        }
        let (mut list, mut bytes) = (Vec::new(), 0);
        for (path, [persistent, recursive]) in paths.into_iter().take(limit) {
            let path = self.paths.text(path);
            bytes += path.len();
            list.push(item(&path, persistent, recursive));
        }
        let work_ms = self.popular.paths.len() / PATHS_PER_MS + bytes / BYTES_PER_MS;
        self.popular.next_list = now + LIST_MS + Millis(work_ms as u64);
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{EventType, WatcherKind};

    use super::*;
    use crate::ConnId;

    #[test]
    fn paths_are_listed_while_they_have_many_persistent_watches() {
        let (mut table, mut now) = (WatchTable::default(), MonoTime(0));
        let mut list = |table: &mut WatchTable, limit| {
            now += LIST_MS;
            let mut list =
                table.take_popular(limit, |path, own, recursive| format!("{path} {own} {recursive}"), now)?;
            list.sort();
            Some(list.join(", "))
        };
        for (path, modes, connections) in [
            ("/once", Modes::DATA, 0..50),
            ("/few", Modes::PERSISTENT, 0..3),
            ("/a", Modes::CHILD, 0..50),
            ("/a", Modes::PERSISTENT, 0..20),
            ("/a", Modes::RECURSIVE, 10..40),
            ("/b", Modes::RECURSIVE, 0..4),
        ] {
            connections.for_each(|id| table.add(ConnId(id), path, modes));
        }
        assert_eq!(list(&mut table, 9).unwrap(), "/a 20 30, /b 0 4");
        table.trigger(EventType::NodeDeleted, "/a", &mut Vec::new());
        assert_eq!(list(&mut table, 9), None);
        assert!(table.remove(ConnId(15), "/a", WatcherKind::Any));
        assert_eq!(list(&mut table, 1).unwrap(), "/a 19 29");
        table.remove_connection(ConnId(0));
        assert_eq!(list(&mut table, 9).unwrap(), "/a 18 29");
        (1..50).for_each(|id| table.remove_connection(ConnId(id)));
        assert_eq!(list(&mut table, 9).unwrap(), "");
        assert!(table.popular.paths.is_empty());
    }
}
