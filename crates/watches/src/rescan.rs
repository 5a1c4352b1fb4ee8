//! Lets the owner of a table count all watches anew, in steps of bounded work, while they change.
//!
//! A rescan proceeds in the order of the paths' ids. A watch is *scanned* if its path lies behind that position, also if it was set
//! later. So the owner's count is exact if it adds each visited watch, and follows the changes of the scanned ones.

use crate::paths::PathId;
use crate::scan::BYTES_PER_VISIT;
use crate::watcher::WatcherId;
use crate::{ConnId, Modes, WatchTable};

impl WatchTable {
    /// Makes every watch unscanned, also during a rescan.
    pub fn begin_rescan(&mut self) {
        self.rescan_from = Some(0);
        self.watchers.iter_mut().for_each(|(_, watcher)| watcher.unscanned = watcher.len() as u32);
    }

    pub fn is_rescanning(&self) -> bool {
        self.rescan_from.is_some()
    }

    /// Visits about this many more watches. Those of closed connections are omitted.
    pub fn continue_rescan(&mut self, visits: usize, mut visit: impl FnMut(ConnId, &str)) {
        let (mut work, mut holders) = (0, Vec::new());
        while let Some(path) = self.rescan_from.filter(|_| work < visits) {
            if path >= self.paths.id_limit() {
                self.rescan_from = None;
                return;
            }
            self.rescan_from = Some(path + 1);
            self.for_each_holder(path, |watcher, _| holders.push(watcher));
            let text = if holders.is_empty() { String::new() } else { self.paths.text(path) };
            work += 1 + holders.len() * (1 + text.len() / BYTES_PER_VISIT);
            for id in holders.drain(..) {
                let watcher = &mut self.watchers[id as usize];
                watcher.unscanned -= 1;
                if !watcher.is_closed {
                    visit(watcher.connection, &text);
                }
            }
        }
    }

    /// The number of a connection's scanned paths. Outside a rescan, that is all of them.
    pub fn scanned_count(&self, connection: ConnId) -> usize {
        let watcher = self.by_connection.get(&connection).map(|&id| &self.watchers[id as usize]);
        watcher.map_or(0, |watcher| watcher.len() - watcher.unscanned as usize)
    }

    /// Those paths.
    pub fn scanned_paths(&self, connection: ConnId) -> impl Iterator<Item = String> {
        let paths =
            self.by_connection.get(&connection).into_iter().flat_map(|&watcher| self.path_ids(watcher));
        paths.filter(|&path| !self.is_unscanned(path)).map(|path| self.paths.text(path))
    }

    #[inline]
    pub(crate) fn is_unscanned(&self, path: PathId) -> bool {
        self.rescan_from.is_some_and(|from| path >= from)
    }

    #[cold]
    pub(crate) fn count_unscanned(&mut self, watcher: WatcherId, before: Modes, after: Modes) {
        let unscanned = &mut self.watchers[watcher as usize].unscanned;
        *unscanned = *unscanned + u32::from(!after.is_empty()) - u32::from(!before.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ostler_types::{EventType, WatcherKind};
    use proptest::prelude::*;

    use super::*;
    use crate::crowd::tests::large_table;

    const CONNECTIONS: u32 = 24;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn a_count_that_follows_the_scanned_watches_is_exact(
            steps in prop::collection::vec((0..12_u8, 0..CONNECTIONS, 0..12_u8), 0..200),
        ) {
            let (mut table, mut counted) = (large_table(), vec![BTreeSet::new(); CONNECTIONS as usize]);
            let ballast = table.count();
            let all = || (0..CONNECTIONS).map(ConnId);
            for (step, id, path) in steps.into_iter().chain([(u8::MAX, 0, 0)]) {
                let (id, path) = (ConnId(id), format!("/{path}"));
                match step {
                    0 => {
                        table.begin_rescan();
                        // The paths that make the table large come first.
                        table.continue_rescan(2 * ballast, |id, _| assert!(id.0 >= CONNECTIONS));
                        counted.fill(BTreeSet::new());
                    }
                    1 => {
                        table.remove_connection(id);
                        counted[id.0 as usize].clear();
                    }
                    2 => all().for_each(|id| table.add(id, &path, Modes::DATA)),
                    3 => table.trigger(EventType::NodeDataChanged, &path, &mut Vec::new()),
                    4 => _ = table.remove(id, &path, WatcherKind::Any),
                    5 | 6 => table.add(id, &path, Modes::DATA),
                    7 => table.add(id, &path, Modes::CHILD),
                    _ => table.continue_rescan(if step == u8::MAX { usize::MAX } else { 5 }, |id, path| {
                        assert!(counted[id.0 as usize].insert(path.to_owned()));
                    }),
                }
                for (id, counted) in all().zip(&mut counted) {
                    match table.scanned_count(id).cmp(&counted.len()) {
                        std::cmp::Ordering::Greater => prop_assert!(counted.insert(path.clone())),
                        std::cmp::Ordering::Less => prop_assert!(counted.remove(&path)),
                        std::cmp::Ordering::Equal => {}
                    }
                    prop_assert_eq!(&table.scanned_paths(id).collect::<BTreeSet<_>>(), &*counted);
                }
            }
            prop_assert!(!table.is_rescanning() && all().all(|id| table.scanned_count(id) == table.paths_of(id)));
        }
    }
}
