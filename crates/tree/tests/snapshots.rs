//! Snapshots that are written while the state changes (invariant 16), and streams that must not be believed. The
//! records are those of `docs/log-and-snapshot.md`.

mod commands;
mod stream;
mod writes;

use commands::{List, Op, Step, dump, take, world};
use ostler_tree::snapshot::{Progress, RestoreError};
use stream::restore;
use writes::{create, write};

/// It has records of every kind.
const STREAM: &[u8] = include_bytes!("golden/snapshot-v7.bin");

// Kinds of records.
const SETTINGS: u8 = 2;
const SESSION: u8 = 4;
const TREE_DIGESTS: u8 = 5;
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

#[test]
fn a_snapshot_shows_its_beginning_wherever_it_stands_when_things_change() {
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
            (2, Op::SetData { path: "/a", data: None, version: 0 }),
            (2, Op::SetData { path: "/a", data: Some("new"), version: 1 }),
            (2, Op::Delete { path: "/a/b", version: 0 }),
            (3, create("/in-its-place", "", 0)),
            (3, create("/in-a-new-place", "", 0)),
            (2, Op::SetAcl { path: "/z", acl: List::User, version: 0 }),
        ] {
            write(&mut state, session, op).unwrap();
        }
        assert_eq!(state.walk_slice(&mut walk, 1, &mut stream), Progress::More);
        take(&mut state, &Step::Kill { session: 3 });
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
fn zeros_in_place_of_a_record_are_damage_wherever_a_piece_ends() {
    let (second, ..) = records(STREAM)[1];
    let stream = [&STREAM[..second], &[0; 16]].concat();
    let expected = Some(RestoreError::Damaged { offset: second as u64, what: "it is too short" });
    for piece in second..second + 5 {
        assert_eq!(restore(&stream, piece).err(), expected, "{piece} bytes");
    }
}

#[test]
fn a_record_of_a_newer_version_is_refused_with_its_place() {
    for (at, kind, _) in records(STREAM) {
        let version = match kind {
            SETTINGS | MEMBERSHIP => 3,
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
fn each_digest_of_the_footer_is_checked() {
    for from_end in [1, 9] {
        let mut stream = STREAM.to_vec();
        stream[STREAM.len() - from_end] ^= 1;
        let expected = RestoreError::Inconsistent("the digest is not that of the footer");
        assert_eq!(restore(&stream, stream.len()).err(), Some(expected));
    }
}

#[test]
fn a_record_that_no_server_writes_is_damage() {
    let first = |wanted| records(STREAM).into_iter().find(|&(_, kind, _)| kind == wanted).unwrap();
    let ((footer, ..), (.., root)) = (first(FOOTER), first(ZNODE));
    let longs = |longs: &[i64]| Vec::from_iter(longs.iter().flat_map(|long| long.to_be_bytes()));
    for (kind, payload, damage) in [
        (TREE_DIGESTS, vec![0; 1_024 * 20], None),
        (TREE_DIGESTS, vec![0; 1_025 * 20], Some("there are too many tree digests")),
        // Without eras, and with eras out of order.
        (WITNESS, longs(&[0, 0]), Some("its fields cannot be read")),
        (WITNESS, longs(&[0, 0, 2, 0, 1, 0]), Some("its fields cannot be read")),
        (ZNODE, [&1_000_u32.to_be_bytes(), &root[4..]].concat(), Some("it is a second root")),
    ] {
        let length = (payload.len() as u32 + 2).to_be_bytes();
        let stream = [&STREAM[..footer], &length, &[kind, 1], &payload, &STREAM[footer..]].concat();
        let expected = damage.map(|what| RestoreError::Damaged { offset: footer as u64, what });
        assert_eq!(restore(&stream, stream.len()).err(), expected);
    }
}
