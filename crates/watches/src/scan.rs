//! Reads a table for reports, in pages of bounded work.
//!
//! The table may change between two pages. A watch that exists throughout a scan is reported at least once. Closed
//! connections are omitted.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

use crate::paths::PathId;
use crate::shared::{Shared, SharedId};
use crate::watcher::WatcherId;
use crate::{ConnId, Holders, Modes, WatchTable};

/// Copying this many bytes of a path counts as much as visiting a path or a watcher.
pub(crate) const BYTES_PER_VISIT: usize = 64;

/// A position among the paths of one connection. The default is the start.
#[derive(Clone, Copy, Debug)]
pub struct WatchCursor {
    /// The list comes first and is read backwards, because its entries only move to lower indexes, or to a crowd.
    listed_below: usize,
    crowds_from: SharedId,
}

impl Default for WatchCursor {
    fn default() -> WatchCursor {
        WatchCursor { listed_below: usize::MAX, crowds_from: 0 }
    }
}

impl WatchTable {
    /// The connections with data watches, and the number of paths on which each has any.
    pub fn data_watchers(&self) -> impl Iterator<Item = (ConnId, usize)> {
        let watchers = self.watchers.iter().map(|(_, watcher)| watcher);
        watchers
            .filter(|watcher| !watcher.is_closed && watcher.data_paths > 0)
            .map(|watcher| (watcher.connection, watcher.data_paths as usize))
    }

    /// An upper bound for the number of watched paths.
    pub fn path_slots(&self) -> usize {
        self.paths.id_limit() as usize
    }

    /// Returns a page of the paths on which any of `modes` is held, each with an upper bound for its number of watchers,
    /// and the next cursor. The first cursor is 0. A page ends after about `visits` paths and watchers.
    pub fn scan_paths(
        &self,
        modes: Modes,
        cursor: u32,
        visits: usize,
    ) -> (Vec<(String, usize)>, Option<u32>) {
        self.scan(modes, cursor, visits, |(directory, name), watchers| ([directory, name].concat(), watchers))
    }

    /// Like [`scan_paths`](Self::scan_paths), with a hash for each path that is the same in all tables.
    pub fn scan_hashes(&self, modes: Modes, cursor: u32, visits: usize) -> (Vec<u64>, Option<u32>) {
        self.scan(modes, cursor, visits, |parts, _| FixedState::default().hash_one(parts))
    }

    fn scan<T>(
        &self,
        modes: Modes,
        cursor: u32,
        visits: usize,
        item: impl Fn((&str, &str), usize) -> T,
    ) -> (Vec<T>, Option<u32>) {
        let (mut page, mut work) = (Vec::new(), 0);
        for path in cursor..self.paths.id_limit() {
            if work >= visits {
                return (page, Some(path));
            }
            work += 1;
            let mut is_match = |(watcher, held): (WatcherId, Modes)| {
                work += 1;
                held.intersects(modes) && !self.watchers[watcher as usize].is_closed
            };
            let (is_held, watchers) = match *self.paths.get(path) {
                Holders::Empty => continue,
                Holders::One(watcher, hold) => (is_match((watcher, hold.modes)), 1),
                Holders::Many(at) => match &self.shared[at] {
                    Shared::Listed(holds) => {
                        (holds.iter().any(|(&id, hold)| is_match((id, hold.modes))), holds.len())
                    }
                    Shared::Crowd(crowd) => (crowd.iter().any(is_match), crowd.len()),
                },
            };
            if is_held {
                let parts = self.paths.parts(path);
                work += (parts.0.len() + parts.1.len()) / BYTES_PER_VISIT;
                page.push(item(parts, watchers));
            }
        }
        (page, None)
    }

    /// Calls `visit` for each connection with any of `modes` on exactly this path, with all of its modes there.
    pub fn for_each_watcher(&self, path: &str, modes: Modes, mut visit: impl FnMut(ConnId, Modes)) {
        let Some(path) = self.paths.find(path) else { return };
        self.for_each_holder(path, |watcher, held| {
            let watcher = &self.watchers[watcher as usize];
            if held.intersects(modes) && !watcher.is_closed {
                visit(watcher.connection, held);
            }
        });
    }

    /// Returns a page of the paths on which a connection has data watches, and the next cursor. `visits` is reduced by
    /// the work, and the page ends when none are left.
    pub fn scan_data_watches(
        &self,
        connection: ConnId,
        mut cursor: WatchCursor,
        visits: &mut usize,
    ) -> (Vec<String>, Option<WatchCursor>) {
        let mut page = Vec::new();
        let Some(&id) = self.by_connection.get(&connection) else { return (page, None) };
        let watcher = &self.watchers[id as usize];
        let mut visit = |path: PathId| {
            let Some(left) = visits.checked_sub(1) else { return false };
            let text = self.modes(path, id).is_data().then(|| self.paths.text(path));
            *visits = left.saturating_sub(text.as_ref().map_or(0, String::len) / BYTES_PER_VISIT);
            page.extend(text);
            true
        };
        for at in (0..cursor.listed_below.min(watcher.listed.len())).rev() {
            if !visit(watcher.listed[at]) {
                return (page, Some(WatchCursor { listed_below: at + 1, ..cursor }));
            }
        }
        cursor.listed_below = 0;
        for crowd in watcher.crowds_from(cursor.crowds_from) {
            if !visit(self.path_of(crowd)) {
                return (page, Some(WatchCursor { crowds_from: crowd, ..cursor }));
            }
        }
        (page, None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ostler_types::WatcherKind;

    use super::*;
    use crate::crowd::tests::large_table;

    #[test]
    fn a_scan_of_a_connection_misses_no_watch_that_moves_between_pages() {
        let (mut table, path) = (large_table(), |number| format!("/{number}"));
        let crowd = |table: &mut WatchTable, number| {
            (1..20).for_each(|id| table.add(ConnId(id), &path(number), Modes::DATA));
        };
        (0..200).for_each(|number| table.add(ConnId(0), &path(number), Modes::DATA));
        (100..140).for_each(|number| crowd(&mut table, number));
        table.add(ConnId(0), "/children", Modes::CHILD);
        let (mut seen, mut cursor) = (BTreeSet::new(), Some(WatchCursor::default()));
        for number in 0..50 {
            let Some(from) = cursor else { break };
            let (page, next) = table.scan_data_watches(ConnId(0), from, &mut 7);
            assert!(page.len() <= 7);
            seen.extend(page);
            cursor = next;
            table.remove(ConnId(0), &path(number), WatcherKind::Any);
            crowd(&mut table, 50 + number);
        }
        assert!(cursor.is_none() && !seen.contains("/children"));
        assert!((50..200).all(|number| seen.contains(&path(number))));
    }

    #[test]
    fn a_page_of_paths_ends_early_if_they_have_many_other_watchers() {
        let mut table = WatchTable::default();
        (0..50).for_each(|id| table.add(ConnId(id), "/children", Modes::CHILD));
        table.add(ConnId(0), "/a", Modes::PERSISTENT | Modes::DATA);
        assert_eq!(table.scan_paths(Modes::DATA_TABLE, 0, 20), (vec![], Some(1)));
        assert_eq!(table.scan_paths(Modes::DATA_TABLE, 1, 20), (vec![("/a".to_owned(), 1)], None));
        assert_eq!(
            table.scan_paths(Modes::ALL, 0, 20).0,
            [("/children".to_owned(), 50), ("/a".to_owned(), 1)]
        );
    }
}
