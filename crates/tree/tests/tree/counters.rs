//! Counters at the end of their range, and the boot numbers of a new cluster.

use std::collections::BTreeSet;

use ostler_tree::{
    AclEntry, Command, Importer, KeeperOperation, MAX_BOOT, OpResult, Operation, Outcome, RestoreStep,
    Settings, Stamp, State, Verdict,
};
use ostler_types::{
    AuthId, ErrorCode, Generation, NodeKind, SessionId, Slot, Stat, StoredStat, WriteId, Zxid,
};

use crate::support::stream::{restore, snapshot};

const SESSION: SessionId = SessionId(1 << 56 | 5 << 32);

/// Imports `/p` with these counters and children.
fn imported(cversion: i32, version: i32, children: &[&str]) -> State {
    let (mut importer, plain) = (Importer::of_new_server(7), StoredStat::default());
    importer.open_session(SESSION, 10_000, [0; 32]);
    importer.znode("/p", None, -1, &StoredStat { cversion, version, aversion: version, ..plain }).unwrap();
    children.iter().for_each(|path| importer.znode(path, None, -1, &plain).unwrap());
    importer.finish(Stamp { zxid: Zxid(1), time_ms: 1 }).unwrap().state
}

fn at_level(feature_level: u32, mut state: State) -> State {
    state.apply(&Command::Configure(Settings { feature_level, ..Settings::default() }), None);
    state
}

fn bounded(cversion: i32, version: i32) -> State {
    at_level(Settings::BOUNDED_COUNTERS, imported(cversion, version, &[]))
}

fn write(state: &mut State, operation: Operation<'_>) -> Result<OpResult, ErrorCode> {
    let sequence = state.session(SESSION).unwrap().sequence.next();
    let id = WriteId { session: SESSION, generation: Generation(1), sequence };
    match state.apply(&Command::Write { id, auth: &[AuthId::new("super", "")], operation }, None) {
        Outcome::Write(Verdict::Applied { result, .. }) => result,
        other => panic!("{other:?}"),
    }
}

fn create(path: &str, flags: i32) -> Operation<'_> {
    Operation::Create {
        path,
        data: None,
        acl: Some(AclEntry::open()),
        flags,
        kind: NodeKind::Plain,
        want_stat: false,
    }
}

fn next_name(state: &mut State) -> Result<String, ErrorCode> {
    let OpResult::Created { path, .. } = write(state, create("/p/n", 2))? else { panic!() };
    Ok(path.to_string())
}

fn stat(state: &State) -> Stat {
    state.lookup("/p").unwrap().stat()
}

/// Whether `/p` is exhausted, if it is reported.
fn reported(state: &State) -> Option<bool> {
    let (path, left) = state.sequence_shortages().next()?;
    assert_eq!(path, "/p");
    Some(left == 0)
}

#[test]
fn the_last_sequence_number_is_used_once() {
    let mut state = bounded(i32::MAX, 0);
    write(&mut state, Operation::Multi(vec![create("/p/n", 2); 2])).unwrap();
    assert_eq!((stat(&state).num_children, reported(&state)), (0, Some(false)));
    assert_eq!(next_name(&mut state).unwrap(), "/p/n2147483647");
    write(&mut state, Operation::Delete { path: "/p/n2147483647", version: -1 }).unwrap();
    assert_eq!((next_name(&mut state), reported(&state)), (Err(ErrorCode::BadArguments), Some(true)));
}

#[test]
fn other_writes_do_not_restart_an_exhausted_counter() {
    let if_missing = KeeperOperation::CreateIfNotExists {
        path: "/p/a",
        data: None,
        acl: Some(AclEntry::open()),
        flags: 0,
    };
    for (operation, creates) in [
        (create("/p/a", 0), 1),
        (Operation::Keeper(if_missing), 1),
        (Operation::RestoreStep(RestoreStep::Count { path: "/p", next: 7 }), 0),
    ] {
        let mut state = bounded(-1, 0);
        let before = stat(&state).cversion;
        write(&mut state, operation).unwrap();
        assert_eq!(
            (next_name(&mut state), stat(&state).cversion),
            (Err(ErrorCode::BadArguments), before + creates)
        );
    }
}

#[test]
fn an_old_log_wraps_and_the_parent_is_then_exhausted() {
    let mut state = at_level(Settings::PRECISE_AGES, imported(i32::MAX, 0, &[]));
    assert_eq!([(); 2].map(|()| next_name(&mut state).unwrap()), ["/p/n2147483647", "/p/n-2147483648"]);
    let state = at_level(Settings::BOUNDED_COUNTERS, restore(&snapshot(&mut state), 100).unwrap());
    let mut state = at_level(Settings::TENANTS, state);
    assert_eq!((reported(&state), next_name(&mut state)), (Some(true), Err(ErrorCode::BadArguments)));
}

#[test]
fn reports_follow_rollbacks_and_deletes() {
    let (mut state, failing) = (bounded(1_999_999_999, 0), create("/none/a", 0));
    let delete = Operation::Keeper(KeeperOperation::RemoveRecursive { path: "/p", limit: 9 });
    for (operations, is_high) in [
        (vec![create("/p/a", 0), failing.clone()], false),
        (vec![create("/p/a", 0)], true),
        (vec![delete.clone(), failing], true),
        (vec![delete], false),
    ] {
        write(&mut state, Operation::Multi(operations)).unwrap();
        assert_eq!((state.has_high_counters(), reported(&state).is_some()), (is_high, is_high));
    }
}

#[test]
fn block_numbers_are_reported_early_and_need_no_feature_level() {
    const PARTITION: &str = "/block_numbers/all";
    let mut importer = Importer::of_new_server(7);
    importer.open_session(SESSION, 10_000, [0; 32]);
    for (path, cversion) in [("/p", 950_000_000), ("/block_numbers", 950_000_000), (PARTITION, 899_999_999)] {
        importer.znode(path, None, -1, &StoredStat { cversion, ..StoredStat::default() }).unwrap();
    }
    let mut state = importer.finish(Stamp { zxid: Zxid(1), time_ms: 1 }).unwrap().state;
    assert_eq!(state.block_shortages().count(), 0);
    write(&mut state, create("/block_numbers/all/block-", 2)).unwrap();
    assert_eq!(Vec::from_iter(state.block_shortages()), [(PARTITION.to_owned(), 100_000_000)]);
    assert_eq!((state.has_high_counters(), reported(&state)), (false, None));
    write(&mut state, Operation::Keeper(KeeperOperation::RemoveRecursive { path: PARTITION, limit: 9 }))
        .unwrap();
    assert_eq!(state.block_shortages().count(), 0);
}

#[test]
fn versions_skip_minus_one_except_in_old_logs() {
    for (level, version, next) in [
        (Settings::BOUNDED_COUNTERS, -2, 0),
        (Settings::PRECISE_AGES, -2, -1),
        (Settings::PRECISE_AGES, i32::MAX, i32::MIN),
    ] {
        let mut state = at_level(level, imported(0, version, &[]));
        write(&mut state, Operation::SetData { path: "/p", data: None, version }).unwrap();
        assert!(state.has_high_counters());
        write(&mut state, Operation::SetAcl { path: "/p", acl: Some(AclEntry::open()), version }).unwrap();
        assert_eq!((stat(&state).version, stat(&state).aversion), (next, next));
    }
}

#[test]
fn only_writes_that_use_a_counter_near_its_end_may_wrap() {
    let keeper = KeeperOperation::CreateIfNotExists { path: "/p/n", data: None, acl: None, flags: 2 };
    let creates = [create("/p/n", 3), Operation::Keeper(keeper), Operation::Multi(vec![create("/p/", 2)])];
    for (cversion, may_wrap) in
        [(0, false), (2_097_483_647, false), (2_097_483_648, true), (i32::MAX, true), (-1, true)]
    {
        let state = imported(cversion, 0, &[]);
        assert_eq!(creates.each_ref().map(|it| state.may_wrap(it)), [may_wrap; 3], "{cversion}");
        assert!(![create("/p/n", 0), create("/n", 2), create("n", 2)].iter().any(|it| state.may_wrap(it)));
    }
    let changes = [
        Operation::SetData { path: "/p", data: None, version: -1 },
        Operation::SetAcl { path: "/p", acl: None, version: -1 },
    ];
    for (version, may_wrap) in
        [(i32::MAX, false), (-50_000_001, false), (-50_000_000, true), (-2, true), (-1, false)]
    {
        let state = imported(0, version, &[]);
        assert_eq!(changes.each_ref().map(|it| state.may_wrap(it)), [may_wrap; 2], "{version}");
    }
}

#[test]
fn the_stopped_counter_of_zookeeper_is_imported_and_exported() {
    assert_eq!(reported(&imported(i32::MAX, 0, &["/p/n2147483646"])), Some(false));
    let state = imported(i32::MAX, 0, &["/p/n2147483647"]);
    assert_eq!(reported(&state), Some(true));
    let mut zookeeper = Importer::new(7);
    state.for_each_stored_znode(|znode| zookeeper.znode(znode.path, znode.data, -1, &znode.stat)).unwrap();
    assert_eq!(zookeeper.state().lookup("/p").unwrap().next_number(), i32::MAX);
    assert_eq!(zookeeper.tree_digest(), state.stored_tree_digest());
}

#[test]
fn renewed_boots_keep_their_distance_and_are_not_used_up() {
    let (mut state, mut seen) = (imported(0, 0, &[]), BTreeSet::new());
    let boot = |state: &State| state.lane(Slot(1)).unwrap().0;
    for round in 0..200_u32 {
        let before = boot(&state);
        state.renew_boots(round.wrapping_mul(0x9e37_79b9));
        assert!([5, before, MAX_BOOT].iter().all(|other| other.abs_diff(boot(&state)) > 500_000));
        assert!(seen.insert(boot(&state)));
    }
}
