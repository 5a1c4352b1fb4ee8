//! Read access to sessions, quotas and cleaner candidates.

use ostler_tree::{CleanerCursor, Command, EndCause, EndCondition, Moment, Quota, Settings, State};
use ostler_types::{Slot, Term};

use crate::support::commands::{List, Op, Step, session_id, take, world};
use crate::support::writes::{create, write};

#[test]
fn the_applied_term_is_that_of_the_newest_entry() {
    let mut state = world();
    take(&mut state, &Step::Entry { new_term: true, elapsed_ms: 0 });
    assert_eq!(state.applied_term(), Term(2));
}

#[test]
fn sessions_and_their_ephemerals_are_listed_in_the_order_of_their_ids() {
    let mut state = world();
    for (session, path) in [(3, "/a"), (1, "/b"), (3, "/c")] {
        write(&mut state, session, create(path, "", 1)).unwrap();
    }
    let ids @ [first, second, third] = [1, 2, 3].map(session_id);
    assert_eq!(ids.map(|id| state.ephemeral_count_of(id)), [1, 0, 2]);
    assert_eq!(Vec::from_iter(state.ephemeral_owners()), [first, third]);
    assert_eq!(Vec::from_iter(state.ephemeral_owners_from(third)), [third]);
    assert_eq!(Vec::from_iter(state.sessions_from(second).map(|(id, _)| id)), [second, third]);
    write(&mut state, 1, Op::Delete { path: "/b", version: -1 }).unwrap();
    assert_eq!(Vec::from_iter(state.ephemeral_owners()), [third]);
}

#[test]
fn a_list_of_children_knows_how_many_are_left() {
    let state = world();
    let mut children = state.lookup("/zookeeper").unwrap().children();
    for left in [2, 1, 0] {
        assert_eq!(children.len(), left);
        assert_eq!(children.next().is_some(), left > 0);
    }
}

#[test]
fn a_quota_shows_its_hard_limits_and_where_it_has_none_the_soft_ones() {
    const LIMITS: &str = "/zookeeper/quota/a/zookeeper_limits";
    let mut state = world();
    for path in ["/a", "/a/b", "/zookeeper/quota/a", LIMITS, "/zookeeper/quota/a/zookeeper_stats"] {
        write(&mut state, 1, create(path, "abc", 0)).unwrap();
    }
    for (text, count_limit, byte_limit) in [
        ("count=5", 5, -1),
        ("count=5,bytes=7=;byteHardLimit=9", 5, 9),
        ("count=5,bytes=7=;byteHardLimit=-1;countHardLimit=0", 0, 7),
    ] {
        write(&mut state, 1, Op::SetData { path: LIMITS, data: Some(text), version: -1 }).unwrap();
        let quota = Quota { subtree: "/a", count_limit, byte_limit, count: 2, bytes: 6 };
        assert_eq!(["/a/b", "/ab"].map(|path| state.quota_of(path)), [Some(quota), None], "{text}");
        assert_eq!(Vec::from_iter(state.quotas_after("")), [quota], "{text}");
    }
}

#[test]
fn znodes_can_go_by_age_only_if_there_are_such_and_a_setting_lets_them() {
    for (flags, extended_types_enabled, container_max_never_used_ms, expected) in
        [(0, true, 1, false), (4, false, 0, false), (4, true, 0, true), (4, false, 1, true)]
    {
        let mut state = world();
        write(&mut state, 1, create("/a", "", flags)).unwrap();
        let settings =
            Settings { extended_types_enabled, container_max_never_used_ms, ..Settings::default() };
        take(&mut state, &Step::Configure(settings));
        assert_eq!(state.may_have_expiring_znodes(), expected, "flags {flags}, {settings:?}");
    }
}

#[test]
fn a_round_of_the_cleaner_ends_with_the_part_that_is_not_full() {
    let mut state = world();
    take(&mut state, &Step::Configure(Settings { container_max_never_used_ms: 1, ..Settings::default() }));
    for path in ["/a", "/b", "/c"] {
        write(&mut state, 1, create(path, "", 4)).unwrap();
    }
    let (now, mut found) = (Moment { time_ms: 9_000, witnessed_ms: 9_000 }, Vec::new());
    let cursor = state.cleaner_candidates(now, CleanerCursor::default(), 2, &mut found).unwrap();
    assert_eq!(state.cleaner_candidates(now, cursor, 2, &mut found), None);
    assert_eq!(Vec::from_iter(found.into_iter().map(|found| found.path)), ["/a", "/b", "/c"]);
}

#[test]
fn the_root_is_among_the_descendants_of_the_empty_path_as_in_zookeeper() {
    let state = world();
    assert_eq!(["/", ""].map(|path| state.all_descendants_count(path)), [Some(3), Some(4)]);
}

#[test]
fn a_multi_keeps_only_the_list_that_counts_afterwards() {
    let mut state = world();
    write(&mut state, 1, create("/a", "", 0)).unwrap();
    let (lists, lock) = (state.acl_list_count(), Op::SetAcl { path: "/a", acl: List::User, version: 0 });
    write(&mut state, 1, Op::Multi(vec![lock.clone(), Op::Check { path: "/none", version: -1 }])).unwrap();
    assert_eq!((state.lookup("/a").unwrap().stat().aversion, state.acl_list_count()), (0, lists));
    write(&mut state, 1, Op::Multi(vec![lock, Op::Delete { path: "/a", version: -1 }])).unwrap();
    assert!(state.lookup("/a").is_none());
    assert_eq!(state.acl_list_count(), lists);
}

#[test]
fn sessions_are_found_by_their_current_program() {
    let mut state = world();
    let [first, second, third] = [1, 2, 3].map(session_id);
    for (session, program) in [(third, "/a"), (second, "/a"), (first, "/a"), (first, "/a"), (second, "/b")] {
        state.set_program(session, program);
    }
    let found = |state: &State| {
        ["/a", "/b"].map(|program| Vec::from_iter(state.sessions_of_program(program).map(|(id, _)| id)))
    };
    assert_eq!(found(&state), [vec![first, third], vec![second]]);
    let (condition, cause) = (EndCondition::Always, EndCause::Killed);
    state.apply(
        &Command::EndSession { session: first, condition, cause, last_heard_ms: 0, owner: Slot(1) },
        None,
    );
    assert_eq!(found(&state), [[third], [second]]);
}
