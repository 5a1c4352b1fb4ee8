//! Runs the same steps on the state and on the model, and compares all observable state after each. Used by the
//! property tests and by the fuzzer (`fuzz/`).

use ostler_tree::{Command, Settings};
use ostler_types::{EventType, Slot};

use super::commands::{self, Step, all_paths, session_id, world};
use super::model::{Expected, Model};

/// Takes the steps on a fresh state and on a fresh model.
///
/// # Panics
/// At the first difference in answers, events, znodes, Stats or digests.
pub(crate) fn compare(steps: &[Step]) {
    let mut state = world();
    let mut model = Model::new();
    model.begin_entry(1, 1_000);
    model.apply(&Command::Configure(Settings { extended_types_enabled: true, ..Settings::default() }));
    for number in 1..=commands::SESSIONS {
        model.apply(&Command::CreateSession {
            server: Slot(1),
            boot: 1,
            number,
            timeout_ms: 5_000,
            secret_hash: [0; 32],
        });
    }
    for step in steps {
        let taken = commands::take_with(&mut state, step, |state, command| match command {
            Some(command) => Some(model.apply(command)),
            None => {
                model.begin_entry(state.last_term().0, state.time_ms());
                None
            }
        });
        if let (Some((outcome, changes)), Some((expected, events))) = taken {
            assert_eq!(Expected::of(outcome), expected, "{step:?}");
            let mut seen: Vec<(EventType, String)> =
                changes.iter().map(|change| (change.event, change.path.to_string())).collect();
            let mut events = events;
            if matches!(step, Step::Write { op, .. } if op.removes_subtree()) {
                for all in [&mut seen, &mut events] {
                    all.sort_by_key(|(event, path)| (*event as i32, path.clone()));
                }
            }
            assert_eq!(seen, events, "{step:?}");
            assert!(changes.iter().all(|change| change.zxid == state.last_zxid()));
        }
        assert_eq!(state.last_zxid().0, model.zxid);
        assert_eq!(all_paths(&state), model.paths(), "{step:?}");
        for path in model.paths() {
            let znode = state.lookup(&path).unwrap();
            let acl: &[_] = znode.acl();
            assert_eq!((znode.data(), acl, znode.stat()), model.shown(&path), "{path} {step:?}");
        }
        assert_eq!(state.acl_list_count(), model.acl_lists());
        assert_eq!(state.node_count(), model.paths().len() + 1);
        assert_eq!(state.approximate_data_size(), model.bytes() as u64);
        for number in 1..=commands::SESSIONS + 2 {
            let session = session_id(number);
            assert_eq!(state.ephemerals_of(session), model.ephemerals(session));
        }
        let kept = (state.agreement_digest(), state.tree_digest());
        assert_eq!(kept, state.recompute_digests(), "{step:?}");
    }
}
