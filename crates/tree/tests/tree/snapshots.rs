//! Snapshots that are written while the state changes (invariant 16), and streams that must be rejected. The
//! records are those of `docs/reference/log-and-snapshot.md`.

use ostler_tree::snapshot::{Executor, Footprint, Job, Progress, RestoreError, Restorer};
use ostler_tree::{Command, Settings, State};
use ostler_types::Xid;

use crate::support::commands::{Auth, List, Op, Step, dump, session_id, take, world};
use crate::support::stream::{restore, snapshot};
use crate::support::writes::{create, write};

/// It has records of every kind.
const STREAM: &[u8] = include_bytes!("../golden/snapshot-v7.bin");

// Kinds of records.
const HEADER: u8 = 1;
const SETTINGS: u8 = 2;
const SESSION: u8 = 4;
const TREE_DIGESTS: u8 = 5;
const ACL: u8 = 6;
const ZNODE: u8 = 7;
const FOOTER: u8 = 8;
const MEMBERSHIP: u8 = 9;
const WITNESS: u8 = 10;

/// The offset, the kind and the payload of each record.
fn records(stream: &[u8]) -> Vec<(usize, u8, &[u8])> {
    let (mut records, mut at) = (Vec::new(), 0);
    while let Some(&length) = stream[at..].first_chunk() {
        let end = at + 4 + u32::from_be_bytes(length) as usize;
        records.push((at, stream[at + 4], &stream[at + 6..end]));
        at = end;
    }
    records
}

/// The offset and the bytes of the first record of this kind in [`STREAM`].
fn first(wanted: u8) -> (usize, &'static [u8]) {
    let (at, _, payload) = records(STREAM).into_iter().find(|&(_, kind, _)| kind == wanted).unwrap();
    (at, &STREAM[at..at + 6 + payload.len()])
}

fn record(kind: u8, version: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32 + 2).to_be_bytes()[..], &[kind, version], payload].concat()
}

/// The root's parent.
const NONE: u32 = u32::MAX;

/// An open znode without data, which is ephemeral if it has a session.
fn znode(id: u32, parent: u32, name: &str, session: Option<u64>) -> Vec<u8> {
    let ids = [id, parent, 0].map(u32::to_be_bytes);
    let owner = session.map_or(0, |number| session_id(number).0).to_be_bytes();
    let (kind, length) = ([u8::from(session.is_some())], (name.len() as u32).to_be_bytes());
    record(ZNODE, 1, &[ids.as_flattened(), &kind, &owner, &[0; 52], &length, name.as_bytes(), &[0]].concat())
}

fn error_of(parts: &[&[u8]]) -> Option<RestoreError> {
    restore(&parts.concat(), usize::MAX).err()
}

#[test]
fn a_snapshot_shows_its_start_state_despite_concurrent_changes() {
    for slices in 0..12 {
        let mut state = world();
        for (session, path, flags) in [(1, "/a", 0), (1, "/a/b", 0), (3, "/e", 1), (1, "/z", 0)] {
            write(&mut state, session, create(path, "old", flags)).unwrap();
        }
        let (expected, digest) = (dump(&state), state.agreement_digest());
        let (mut walk, mut stream) = (state.begin_snapshot_walk(), Vec::new());
        for _ in 0..slices {
            assert_eq!(state.walk_slice(&mut walk, 1, &mut stream), Progress::More);
        }
        for (session, op) in [
            (1, Op::SetData { path: "/a", data: None, version: 0 }),
            (1, Op::SetData { path: "/a", data: Some("new"), version: 1 }),
            (1, Op::Delete { path: "/a/b", version: 0 }),
            (3, create("/in-its-place", "", 0)),
            (3, create("/in-a-new-place", "", 0)),
            (1, Op::SetAcl { path: "/z", acl: List::User, version: 0 }),
        ] {
            write(&mut state, session, op).unwrap();
        }
        assert_eq!(state.walk_slice(&mut walk, 1, &mut stream), Progress::More);
        take(&mut state, &Step::Kill { session: 3 });
        take(&mut state, &Step::Kill { session: 2 });
        take(&mut state, &Step::CreateSession { number: 4 });
        assert_eq!(state.walk_slice(&mut walk, u32::MAX, &mut stream), Progress::Done);
        assert_eq!((walk.znodes(), walk.agreement_digest()), (8, digest));
        assert_eq!(dump(&restore(&stream, stream.len()).unwrap()), expected, "after {slices} slices");
    }
}

#[test]
fn a_slice_has_no_more_sessions_and_znodes_than_were_asked_for() {
    let mut state = world();
    let mut walk = state.begin_snapshot_walk();
    for expected in [[2, 0], [1, 2], [0, 2]] {
        let mut slice = Vec::new();
        assert_eq!(state.walk_slice(&mut walk, 2, &mut slice), Progress::More);
        let count = |wanted| records(&slice).iter().filter(|&&(_, kind, _)| kind == wanted).count();
        assert_eq!([SESSION, ZNODE].map(count), expected);
    }
}

#[test]
fn a_walk_that_is_replaced_or_complete_writes_nothing_more() {
    let mut state = world();
    let (mut replaced, mut walk) = (state.begin_snapshot_walk(), state.begin_snapshot_walk());
    let mut more = Vec::new();
    assert_eq!(state.walk_slice(&mut replaced, u32::MAX, &mut more), Progress::Ended);
    assert_eq!(state.walk_slice(&mut walk, u32::MAX, &mut Vec::new()), Progress::Done);
    assert_eq!(state.walk_slice(&mut walk, u32::MAX, &mut more), Progress::Ended);
    assert!(more.is_empty());
}

#[test]
fn a_stream_may_come_in_pieces_of_any_size() {
    let expected = dump(&restore(STREAM, STREAM.len()).unwrap());
    for piece in [1, 2, 3, 5, 7, 64, 500] {
        assert_eq!(dump(&restore(STREAM, piece).unwrap()), expected, "{piece} bytes");
    }
}

#[test]
fn a_zeroed_record_is_corrupt_at_any_chunk_boundary() {
    let (second, ..) = records(STREAM)[1];
    let stream = [&STREAM[..second], &[0; 16]].concat();
    let expected = Some(RestoreError::Damaged { offset: second as u64, what: "it is too short" });
    for piece in second..second + 5 {
        assert_eq!(restore(&stream, piece).err(), expected, "{piece} bytes");
    }
}

#[test]
fn a_record_of_a_newer_version_is_rejected_with_its_offset() {
    for (at, kind, _) in records(STREAM) {
        let version = match kind {
            SETTINGS => 3,
            MEMBERSHIP => 4,
            SESSION => 5,
            _ => 2,
        };
        let mut stream = STREAM.to_vec();
        stream[at + 5] = version;
        let expected = RestoreError::Unsupported { offset: at as u64, kind, version };
        assert_eq!(restore(&stream, stream.len()).err(), Some(expected));
    }
}

#[test]
fn a_feature_level_of_a_newer_version_is_rejected() {
    let (mut state, feature_level) = (State::new(), Settings::NEWEST_LEVEL + 1);
    state.apply(&Command::Configure(Settings { feature_level, ..Settings::default() }), None);
    let stream = snapshot(&mut state);
    assert_eq!(restore(&stream, stream.len()).err(), Some(RestoreError::FeatureLevel(feature_level)));
}

#[test]
fn each_footer_field_is_checked() {
    for (from_end, what) in [
        (1, "the digest does not match the footer"),
        (9, "the digest does not match the footer"),
        (17, "the number of sessions does not match the footer"),
        (25, "the number of znodes does not match the footer"),
    ] {
        let mut stream = STREAM.to_vec();
        stream[STREAM.len() - from_end] ^= 1;
        assert_eq!(error_of(&[&stream]), Some(RestoreError::Inconsistent(what)));
    }
}

#[test]
fn an_impossible_record_is_reported_as_corrupt() {
    const UNREADABLE: Option<&str> = Some("its fields cannot be read");
    let (at, footer) = first(FOOTER);
    let longs = |longs: &[i64]| Vec::from_iter(longs.iter().flat_map(|long| long.to_be_bytes()));
    let repeated = |times: u8, item: &[u8]| [vec![0, 0, 0, times], item.repeat(times.into())].concat();
    let membership = |members, voters| {
        let member = [&[1][..], &longs(&[7]), &[0, 0, 0, 5], b"a:1:2"].concat();
        let payload = [vec![0; 8], repeated(members, &member), repeated(voters, &longs(&[7])), vec![0; 5]];
        record(MEMBERSHIP, 1, &payload.concat())
    };
    for (record, damage) in [
        (record(TREE_DIGESTS, 1, &vec![0; 1_024 * 20]), None),
        (record(TREE_DIGESTS, 1, &vec![0; 1_025 * 20]), Some("there are too many tree digests")),
        // Without eras, and with eras out of order.
        (record(WITNESS, 1, &longs(&[0, 0])), UNREADABLE),
        (record(WITNESS, 1, &longs(&[0, 0, 2, 0, 1, 0])), UNREADABLE),
        // The same member twice, and the same voter.
        (membership(2, 1), UNREADABLE),
        (membership(1, 2), UNREADABLE),
        // More outcomes than a client can have in doubt.
        (record(SESSION, 2, &vec![0; 69 + 17 * (Xid::MOST_UNANSWERED + 2)]), UNREADABLE),
        (first(HEADER).1.to_vec(), Some("the header is not the first record, or not the only one")),
        (first(SESSION).1.to_vec(), Some("duplicate session")),
        (first(ACL).1.to_vec(), Some("duplicate ACL")),
        (znode(1_000, NONE, "", None), Some("it is a second root")),
        (znode(1_000, 0, "x/y", None), Some("invalid znode name")),
        (znode(1_000, 0, "x", Some(9)), Some("its session does not exist")),
        (znode(1, 0, "x", None), Some("duplicate znode id")),
    ] {
        let expected = damage.map(|what| RestoreError::Damaged { offset: at as u64, what });
        assert_eq!(error_of(&[&STREAM[..at], &record, footer]), expected);
    }
    let expected = RestoreError::Damaged { offset: STREAM.len() as u64, what: "it follows the footer" };
    assert_eq!(error_of(&[STREAM, footer]), Some(expected));
}

#[test]
fn znodes_that_do_not_make_a_tree_are_refused() {
    let (_, footer) = first(FOOTER);
    let root = || znode(1, NONE, "", None);
    for (znodes, what) in [
        ([znode(0, 1, "a", None), root(), znode(2, 1, "b", None)], "the root znode is not the first"),
        ([root(), znode(2, 1, "a", Some(1)), znode(3, 2, "b", None)], "an ephemeral znode has children"),
        ([root(), znode(2, 1, "a", None), znode(3, 1, "a", None)], "two znodes have the same path"),
        ([root(), znode(2, 3, "a", None), znode(3, 2, "b", None)], "some znodes are not below the root"),
    ] {
        let error = error_of(&[&STREAM[..first(ZNODE).0], &znodes.concat(), footer]);
        assert_eq!(error, Some(RestoreError::Inconsistent(what)));
    }
}

#[test]
fn the_first_znode_that_cannot_be_linked_determines_the_error() {
    let (_, footer) = first(FOOTER);
    let defects = [
        (9_999_999, "x", "a znode has no parent"),
        (2, "x", "an ephemeral znode has children"),
        (1, "e", "two znodes have the same path"),
    ];
    let filler: Vec<u8> = (10..20_000).flat_map(|id| znode(id, 1, &id.to_string(), None)).collect();
    for (parent, name, what) in defects {
        for (later_parent, later_name, _) in defects {
            let (root, ephemeral) = (znode(1, NONE, "", None), znode(2, 1, "e", Some(1)));
            let (defect, later) =
                (znode(5, parent, name, None), znode(30_000, later_parent, later_name, None));
            let stream =
                [&STREAM[..first(ZNODE).0], &root, &ephemeral, &defect, &filler, &later, footer].concat();
            assert_eq!(restore_backwards(&stream, usize::MAX).err(), Some(RestoreError::Inconsistent(what)));
        }
    }
}

/// Runs jobs in the opposite order.
struct Backwards;

impl Executor for Backwards {
    fn threads(&self) -> usize {
        11
    }

    fn run(&self, jobs: Vec<Job<'_>>) {
        jobs.into_iter().rev().for_each(|job| job());
    }
}

fn restore_backwards(stream: &[u8], piece: usize) -> Result<State, RestoreError> {
    let mut restorer = Restorer::new(5);
    stream.chunks(piece).try_for_each(|piece| restorer.feed_on(piece, &Backwards))?;
    restorer.finish_on(&Backwards)
}

#[test]
fn a_tree_of_many_jobs_is_restored_in_any_order_and_can_be_changed() {
    let mut state = world();
    let mut apply = |session, op| write(&mut state, session, op).map(drop).unwrap();
    let text = |path: String| &*path.leak();
    for number in 0..300 {
        apply(1, create(text(format!("/gap{number}")), "", 0));
    }
    for number in 0..100 {
        apply(1, create(text(format!("/{number}")), "", 0));
    }
    // Some children get lower ids than their parents, and some ids stay unused.
    let delete = |number| Op::Delete { path: text(format!("/gap{number}")), version: 0 };
    (0..150).for_each(|number| apply(1, delete(number)));
    for number in 0..17_000 {
        apply(3, create(text(format!("/{}/{number}", number / 3 % 100)), "data", i32::from(number % 7 == 0)));
    }
    (150..300).for_each(|number| apply(1, delete(number)));
    let stream = snapshot(&mut state);
    let mut restored = restore_backwards(&stream, 300_001).unwrap();
    for state in [&mut state, &mut restored] {
        assert_eq!(state.recompute_digests(), (state.agreement_digest(), state.tree_digest()));
        (0..2_000).for_each(|number| _ = write(state, 1, create(text(format!("/7/{number}")), "", 0)));
        take(state, &Step::Kill { session: 3 });
    }
    assert_eq!(restored.approximate_data_size(), state.approximate_data_size());
    assert!(dump(&restored) == dump(&state));
}

#[test]
fn a_restored_state_charges_its_quotas() {
    let state = restore(STREAM, STREAM.len()).unwrap();
    assert_eq!(state.quota_of("/a/b").map(|quota| quota.subtree), Some("/a"));
}

fn set_roots_list(state: &mut State, acl: List) {
    let op = Op::SetAcl { path: "/", acl, version: -1 };
    take(state, &Step::Write { session: 1, behind: 0, ahead: 0, auth: Auth::Super, op });
}

#[test]
fn a_list_that_loses_its_last_znode_during_a_walk_is_written_and_then_leaves_memory() {
    let lists = world().acl_list_count();
    for is_replaced in [false, true] {
        let mut state = world();
        set_roots_list(&mut state, List::User);
        let expected = dump(&state);
        let (mut walk, mut stream) = (state.begin_snapshot_walk(), Vec::new());
        set_roots_list(&mut state, List::Open);
        assert_eq!(state.walk_slice(&mut walk, u32::MAX, &mut stream), Progress::Done);
        assert_eq!(dump(&restore(&stream, stream.len()).unwrap()), expected);
        if is_replaced {
            state.begin_snapshot_walk();
        } else {
            state.end_snapshot_walk();
        }
        assert_eq!(state.acl_list_count(), lists);
    }
}

#[test]
fn a_restored_list_leaves_memory_with_its_last_znode() {
    let mut state = world();
    set_roots_list(&mut state, List::User);
    let mut restored = restore(&snapshot(&mut state), usize::MAX).unwrap();
    set_roots_list(&mut restored, List::Open);
    assert_eq!(restored.acl_list_count(), world().acl_list_count());
}

#[test]
fn the_footprint_of_a_snapshot_is_that_of_its_state() {
    let mut state = world();
    let large = &*"x".repeat(5_000).leak();
    for (path, data) in [("/a", ""), ("/a/small", "data"), ("/a/large", large)] {
        write(&mut state, 1, create(path, data, 0)).unwrap();
    }
    let stream = snapshot(&mut state);
    for piece in [1, 7, usize::MAX] {
        let mut footprint = Footprint::default();
        stream.chunks(piece).for_each(|piece| footprint.feed(piece));
        // The built-in parents have never counted a child.
        let missing = state.footprint() - footprint.bytes();
        assert!(missing <= 2 * ostler_tree::footprint::UNPACKED, "{missing}");
    }
}

/// Grants this many requests for memory.
struct Scarce(std::sync::atomic::AtomicI32);

impl Executor for Scarce {
    fn threads(&self) -> usize {
        1
    }

    fn run(&self, jobs: Vec<Job<'_>>) {
        jobs.into_iter().for_each(|job| job());
    }

    fn has_memory_for(&self, _: u64) -> bool {
        self.0.fetch_sub(1, std::sync::atomic::Ordering::Relaxed) > 0
    }
}

#[test]
fn every_stage_of_a_restore_asks_for_memory() {
    let restore = |granted: i32| {
        let (mut restorer, executor) = (Restorer::new(7), Scarce(granted.into()));
        restorer.feed_on(STREAM, &executor).and_then(|()| restorer.finish_on(&executor)).err()
    };
    assert!((0..3).all(|granted| restore(granted) == Some(RestoreError::NoMemory)));
    assert_eq!(restore(4), None);
}
