//! Tests of tables that are large enough to form crowds.

use std::collections::BTreeMap;

use ostler_types::{EventType, WatcherKind};
use proptest::prelude::*;

use super::*;
use crate::ConnId;

const BALLAST: ConnId = ConnId(u32::MAX);

/// Returns a table in which [`BALLAST`] has enough child watches for crowds to form.
pub(crate) fn large_table() -> WatchTable {
    let mut table = WatchTable::default();
    (0..MIN_TABLE_WATCHES).for_each(|i| table.add(BALLAST, &format!("/ballast/{i}"), Modes::CHILD));
    table
}

fn sweep(table: &mut WatchTable) {
    while !table.is_swept() {
        table.sweep();
    }
}

#[test]
fn shared_watches_take_under_three_bytes_also_after_churn() {
    let mut table = large_table();
    let (before, paths): (_, Vec<_>) = (table.bytes(), (0..200).map(|i| format!("/{i}")).collect());
    for round in 0..3 {
        for i in (0..500 * 200).map(|i| i * 7_919 % (500 * 200)) {
            table.add(ConnId(i as u32 / 200), &paths[i % 200], Modes::DATA);
        }
        assert!((500 * 200..3 * 500 * 200).contains(&(table.bytes() - before)));
        for path in paths.iter().skip(round).step_by(2) {
            table.trigger(EventType::NodeDeleted, path, &mut Vec::new());
        }
        (0..500).step_by(3).for_each(|id| table.remove_connection(ConnId(id)));
        sweep(&mut table);
    }
    (0..500).for_each(|id| table.remove_connection(ConnId(id)));
    sweep(&mut table);
    assert_eq!(table.bytes(), before);
}

#[test]
fn the_sample_of_a_connections_paths_includes_those_with_crowds() {
    let mut table = large_table();
    for i in 0..1_000 {
        table.add(ConnId(0), &format!("/own/{i}"), Modes::DATA);
        (0..20).for_each(|id| table.add(ConnId(id), &format!("/all/{i}"), Modes::DATA));
    }
    assert_eq!(table.estimate(ConnId(0), |path| path.starts_with("/all")), Some(1_000));
    assert!(table.path_ids(1).eq((0..).map_while(|n| table.nth_path(1, n))));
}

const CONNECTIONS: u32 = 40;
const PATHS: usize = 50;

/// Path 0 is the parent of the others.
fn path(number: usize) -> String {
    if number == 0 { "/p".to_owned() } else { format!("/p/{number}") }
}

/// The modes by connection and number of the path.
#[derive(Default)]
struct Model(BTreeMap<(ConnId, usize), Modes>);

impl Model {
    fn take(&mut self, key: (ConnId, usize), modes: Modes) -> bool {
        let Some(held) = self.0.remove(&key) else { return false };
        if held.0 & !modes.0 != 0 {
            self.0.insert(key, Modes(held.0 & !modes.0));
        }
        held.0 & modes.0 != 0
    }

    fn trigger(&mut self, event: EventType, number: usize) -> Vec<ConnId> {
        let (one_shot, lasting) = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => (Modes::DATA, Modes::RECURSIVE),
            EventType::NodeDeleted => (Modes::DATA | Modes::CHILD, Modes::RECURSIVE),
            EventType::NodeChildrenChanged => (Modes::CHILD, Modes::NONE),
        };
        let is_notified = |&id: &ConnId| {
            let is_consumed = self.take((id, number), one_shot);
            let holds = |number, modes| self.0.get(&(id, number)).is_some_and(|held| held.intersects(modes));
            is_consumed || holds(number, Modes::PERSISTENT | lasting) || holds(0, lasting)
        };
        (0..CONNECTIONS).map(ConnId).filter(is_notified).collect()
    }

    fn check(&self, table: &WatchTable) {
        let data_watchers: BTreeMap<_, _> = table.data_watchers().collect();
        for id in (0..CONNECTIONS).map(ConnId) {
            let own = self.0.range((id, 0)..(id, PATHS));
            let own: BTreeMap<_, _> = own.map(|(&(_, number), &modes)| (path(number), modes)).collect();
            assert_eq!(table.paths_of(id), own.len());
            let data_paths = own.values().filter(|modes| modes.is_data()).count();
            assert_eq!(data_watchers.get(&id), (data_paths > 0).then_some(&data_paths));
            assert_eq!(table.watches_of(id).collect::<BTreeMap<_, _>>(), own);
        }
        if table.is_swept() {
            let entries = |of| self.0.values().filter(|modes| modes.intersects(of)).count();
            let expected = entries(Modes::DATA_TABLE) + entries(Modes::CHILD_TABLE);
            assert_eq!(table.count() - MIN_TABLE_WATCHES, expected);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Each step applies to every few connections and paths.
    #[test]
    fn behaves_like_a_map(
        steps in prop::collection::vec((0u8..9, (0..CONNECTIONS, 1usize..4), (0..PATHS, 1usize..9), 0usize..4), 100)
    ) {
        use {EventType::*, WatcherKind::*};
        let (mut table, mut model) = (large_table(), Model::default());
        let (empty_bytes, mut has_had_crowds) = (table.bytes(), false);
        for (what, (first_id, id_step), (first_path, path_step), choice) in steps {
            let ids = (0..CONNECTIONS).step_by(id_step).map(|id| ConnId((first_id + id) % CONNECTIONS));
            let numbers = (0..PATHS).step_by(path_step).map(|number| (first_path + number) % PATHS);
            let keys = ids.clone().flat_map(|id| numbers.clone().map(move |number| (id, number)));
            match what {
                0..=3 => for key in keys {
                    table.add(key.0, &path(key.1), Modes(1 << choice));
                    model.0.entry(key).or_insert(Modes::NONE).0 |= 1 << choice;
                },
                4..=5 => for number in numbers {
                    let event = [NodeCreated, NodeDeleted, NodeDataChanged, NodeChildrenChanged][choice];
                    let mut notified = Vec::new();
                    table.trigger(event, &path(number), &mut notified);
                    notified.sort_unstable();
                    prop_assert_eq!(notified, model.trigger(event, number));
                },
                6 => for key in keys {
                    let (kind, modes) =
                        [(Data, Modes::DATA), (Children, Modes::CHILD), (Persistent, Modes::PERSISTENT), (Any, Modes::ALL)][choice];
                    prop_assert_eq!(table.remove(key.0, &path(key.1), kind), model.take(key, modes));
                },
                // Closes connections, and leaves their watches to a later sweep.
                7 => for id in ids {
                    if let Some(watcher) = table.by_connection.remove(&id) {
                        table.watchers[watcher as usize].is_closed = true;
                        table.closed.push(watcher);
                    }
                    model.0.retain(|&(other, _), _| other != id);
                },
                _ => sweep(&mut table),
            }
            has_had_crowds |= table.crowds.watches > 0;
            model.check(&table);
        }
        (0..CONNECTIONS).for_each(|id| table.remove_connection(ConnId(id)));
        sweep(&mut table);
        prop_assert!(has_had_crowds && table.shared.is_empty() && table.recursive.is_empty());
        prop_assert_eq!((table.bytes(), table.watchers.len()), (empty_bytes, 1));
    }
}
