//! Random histories: the state against a simple model, multis against their own undoing, snapshots against the
//! state they were taken of.

use ostler_tree::snapshot::Progress;
use ostler_tree::{MultiResult, OpResult, Outcome, State, Verdict};
use proptest::prelude::*;

use crate::support::agreement;
use crate::support::commands::{self, Auth, Op, Step, dump, multi, session_id, step, take, world};
use crate::support::stream::{restore, snapshot};

/// Cases per property: together they take some seconds without optimisation. `PROPTEST_CASES` raises them.
const CASES: u32 = 192;

fn config() -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(CASES);
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    /// The same answers, events, znodes and Stats as the model, after every single command.
    #[test]
    fn the_state_agrees_with_the_model(steps in prop::collection::vec(step(), 1..120)) {
        agreement::compare(&steps);
    }

    /// No change is mistaken for an unwritten tree, even if it is undone.
    #[test]
    fn a_tree_is_unwritten_until_it_changes(steps in prop::collection::vec(step(), 1..12)) {
        let mut state = world();
        let (digest, mut has_changed) = (state.tree_digest(), false);
        for step in &steps {
            has_changed |= take(&mut state, step).is_some_and(|(_, changes)| !changes.is_empty());
            has_changed |= state.tree_digest() != digest;
            prop_assert!(!has_changed || !state.is_unwritten(), "{step:?}");
        }
        prop_assert!(world().is_unwritten());
    }

    /// A multi that fails leaves no trace but its zxid and sequence.
    #[test]
    fn a_failed_multi_leaves_no_trace(
        steps in prop::collection::vec(step(), 1..80),
        multis in prop::collection::vec(multi(), 1..20),
    ) {
        let mut state = world();
        for step in &steps {
            take(&mut state, step);
        }
        let session = (1..=commands::SESSIONS + 2).find(|&number| state.session(session_id(number)).is_some());
        // All of them may have ended, rarely.
        let Some(session) = session else { return Ok(()) };
        for op in multis {
            let Op::Multi(mut ops) = op else { unreachable!() };
            ops.push(Op::Delete { path: "/no/such/parent", version: -1 });
            let znodes = |state: &State| {
                let text = dump(state);
                let znodes = text.lines().filter(|line| line.starts_with('/'));
                (znodes.map(str::to_owned).collect::<Vec<_>>(), state.tree_digest(), state.node_count())
            };
            let before = znodes(&state);
            let step = Step::Write {
                session, behind: 0, ahead: 0, auth: Auth::User, op: Op::Multi(ops),
            };
            let (outcome, changes) = take(&mut state, &step).unwrap();
            let Outcome::Write(Verdict::Applied { result: Ok(OpResult::Multi(results)), .. }) = outcome else {
                return Err(TestCaseError::fail(format!("{outcome:?}")));
            };
            prop_assert!(results.iter().any(|result| matches!(result, MultiResult::Failed(_))));
            prop_assert!(changes.is_empty());
            prop_assert_eq!(znodes(&state), before);
            let kept = (state.agreement_digest(), state.tree_digest());
            prop_assert_eq!(kept, state.recompute_digests());
        }
    }

    /// A snapshot written in slices during changes equals the state at its start, and the restored state behaves like
    /// the original.
    #[test]
    fn a_snapshot_is_exact_and_a_restored_state_behaves_identically(
        before in prop::collection::vec(step(), 0..120),
        after in prop::collection::vec(step(), 0..120),
        slots in 1u32..4,
        pause in 1usize..6,
    ) {
        let mut state = world();
        for step in &before {
            take(&mut state, step);
        }
        let expected = dump(&state);
        let digest = state.agreement_digest();
        let mut walk = state.begin_snapshot_walk();
        let mut stream = Vec::new();
        let mut done = false;
        let mut original = Vec::new();
        for (at, step) in after.iter().enumerate() {
            original.push(take(&mut state, step));
            if at % pause == 0 && !done {
                done = state.walk_slice(&mut walk, slots, &mut stream) == Progress::Done;
            }
        }
        while !done {
            done = state.walk_slice(&mut walk, slots, &mut stream) == Progress::Done;
        }
        prop_assert_eq!(state.walk_slice(&mut walk, slots, &mut stream), Progress::Ended);
        drop(state.end_snapshot_walk());

        let mut restored = restore(&stream, 1 + pause * 7).map_err(|e| TestCaseError::fail(e.to_string()))?;
        prop_assert_eq!(dump(&restored), expected);
        prop_assert_eq!(restored.agreement_digest(), digest);
        prop_assert_eq!(restored.recompute_digests(), (digest, restored.tree_digest()));
        for (step, original) in after.iter().zip(original) {
            prop_assert_eq!(take(&mut restored, step), original, "{:?}", step);
        }
        prop_assert_eq!(dump(&restored), dump(&state));
        prop_assert_eq!(restored.agreement_digest(), state.agreement_digest());
    }

    /// Corruption is detected: if a corrupted stream can be restored at all, the result is the original state.
    #[test]
    fn a_corrupt_snapshot_is_rejected(
        steps in prop::collection::vec(step(), 0..60),
        damage in prop::collection::vec((any::<prop::sample::Index>(), 1u8..), 1..3),
        cut in prop::option::of(any::<prop::sample::Index>()),
    ) {
        let mut state = world();
        for step in &steps {
            take(&mut state, step);
        }
        let stream = snapshot(&mut state);
        let mut damaged = stream.clone();
        for (at, flip) in damage {
            damaged[at.index(stream.len())] ^= flip;
        }
        if let Some(cut) = cut {
            prop_assert!(restore(&stream[..cut.index(stream.len())], 100).is_err());
            damaged.truncate(cut.index(damaged.len()));
        }
        if let Ok(restored) = restore(&damaged, 100) {
            prop_assert_eq!(restored.agreement_digest(), state.agreement_digest());
        }
    }

    /// Random bytes never cause a panic.
    #[test]
    fn any_bytes_are_survived(bytes in prop::collection::vec(any::<u8>(), 0..300), piece in 1usize..50) {
        prop_assert!(restore(&bytes, piece).is_err());
    }
}
