//! Selects the changes of a suspended command that may trigger watches, while the command proceeds.
//!
//! Looking up millions of changes at its end would stop the frontend, and with the state's lock also the core. No watch misses
//! an event: a request that would watch a changed znode waits for the end of the command.

use std::sync::Arc;

use ostler_tree::{Change, PackedChanges};
use ostler_types::EventType;
use ostler_watches::WatchTable;

#[derive(Debug, Default)]
pub(in crate::frontend) struct WatchedChanges(PackedChanges);

impl WatchedChanges {
    pub(super) fn select(&mut self, changes: Arc<PackedChanges>, watches: &WatchTable) {
        // The last watched parent, and whether it has a watch that is triggered more than once.
        let mut parent: Option<(_, bool)> = None;
        for change in changes.unpack().filter(|change| watches.may_trigger(change.event, &change.path)) {
            if change.event == EventType::NodeChildrenChanged {
                match parent.as_ref().filter(|(path, _)| *path == change.path) {
                    Some((_, false)) => continue,
                    Some((_, true)) => {}
                    None => parent = Some((change.path.clone(), watches.has_persistent(&change.path))),
                }
            }
            self.0.push(change);
        }
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = Change> + use<> {
        Arc::new(std::mem::take(&mut self.0)).unpack()
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn bytes(&self) -> usize {
        self.0.bytes()
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::State;
    use ostler_types::Zxid;
    use ostler_watches::{ConnId, Modes};

    use super::*;

    /// Returns the events that watches get from the changes.
    fn events(watches: &mut WatchTable, changes: impl Iterator<Item = Change>) -> Vec<(Change, Vec<ConnId>)> {
        let trigger = |change: Change| {
            let mut notified = Vec::new();
            watches.trigger(change.event, &change.path, &mut notified);
            (!notified.is_empty()).then_some((change, notified))
        };
        changes.filter_map(trigger).collect()
    }

    #[test]
    fn the_selected_changes_trigger_the_same_events_as_all() {
        let acl = State::new().lookup("/").unwrap().acl().clone();
        let change =
            |event, path: String| Change { event, path: path.into(), zxid: Zxid(1), acl: acl.clone() };
        let mut all = Vec::new();
        for (parent, child) in ["/a", "/b"].into_iter().flat_map(|it| (0..100).map(move |child| (it, child)))
        {
            all.push(change(EventType::NodeDeleted, format!("{parent}/{child}")));
            all.push(change(EventType::NodeChildrenChanged, parent.to_owned()));
        }
        let modes = [Modes::DATA, Modes::CHILD, Modes::PERSISTENT, Modes::RECURSIVE];
        let watches =
            Vec::from_iter(["/", "/a", "/a/7", "/c"].into_iter().flat_map(|it| modes.map(|mode| (it, mode))));
        for pair in watches.iter().flat_map(|&first| watches.iter().map(move |&second| [first, second])) {
            let [mut table, mut control] = [(); 2].map(|()| {
                let mut table = WatchTable::default();
                (0..).zip(pair).for_each(|(id, (path, modes))| table.add(ConnId(id), path, modes));
                table
            });
            let mut selected = WatchedChanges::default();
            for part in all.chunks(150) {
                let mut packed = PackedChanges::default();
                part.iter().for_each(|change| packed.push(change.clone()));
                selected.select(Arc::new(packed), &table);
            }
            let selected: Vec<Change> = selected.take().collect();
            let expected = events(&mut control, all.iter().cloned());
            assert!(selected.len() <= expected.len() + 4, "{pair:?}: {}", selected.len());
            assert_eq!(events(&mut table, selected.into_iter()), expected, "{pair:?}");
        }
    }
}
