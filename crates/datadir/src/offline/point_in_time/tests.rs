//! Stores with a few entries, each a second after the one before.

use std::fs;
use std::path::Path;

use ostler_engine::replay;
use ostler_storage::{ArchivedLog, Identity};
use ostler_types::{Acl, NodeKind, Xid, open_acl};
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use super::*;
use crate::offline::new_data::NewData;

const CLUSTER: u64 = 0xc1;
const BEGIN_MS: i64 = 1_700_000_000_000;
/// Of slot 1, boot 1 and number 1.
const SESSION: i64 = (1 << 56) | (1 << 32) | 1;

/// When the entry `index` was proposed.
fn time(index: u64) -> i64 {
    BEGIN_MS + 1_000 * index as i64
}

fn zxid(count: i64) -> Zxid {
    Zxid((1 << 32) | count)
}

/// An entry with these commands, in the layout of `docs/reference/log-and-snapshot.md`.
pub(super) fn entry(index: u64, commands: &[Vec<u8>]) -> Entry {
    let mut data = vec![1];
    data.extend_from_slice(&time(index).to_be_bytes());
    data.extend_from_slice(&(commands.len() as u32).to_be_bytes());
    for command in commands {
        data.extend_from_slice(&(command.len() as u32).to_be_bytes());
        data.extend_from_slice(command);
    }
    Entry { term: 1, index, kind: 0, data: data.into() }
}

fn write(sequence: u64, request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.encode(Xid(0), &mut frame);
    write_of_frame(sequence, &frame)
}

pub(super) fn write_of_frame(sequence: u64, frame: &[u8]) -> Vec<u8> {
    let position = [SESSION.to_be_bytes(), 1u64.to_be_bytes(), sequence.to_be_bytes()].concat();
    // No identities; then the opcode and the body of the frame.
    [&[5u8][..], &position, &[0; 4], &frame[8..]].concat()
}

fn create(sequence: u64, path: &str) -> Vec<u8> {
    let acl: Vec<Acl> = open_acl();
    let acl = Some(acl.iter().map(AclEntry::from).collect());
    let form = CreateForm::Create;
    write(sequence, &Request::Create(Create { form, path: path.into(), data: Some(b"x"), acl, flags: 0 }))
}

/// /a from the second entry on, /a/b from the third to the fourth, /c from the middle of the fourth, /d from the fifth.
pub(super) fn log() -> Vec<Entry> {
    let register = [&[10u8, 1][..], &1u32.to_be_bytes(), &7u64.to_be_bytes()].concat();
    let session =
        [&[2u8, 1][..], &1u32.to_be_bytes(), &1u64.to_be_bytes(), &9_000u32.to_be_bytes(), &[0; 32]].concat();
    let delete = Request::Delete { path: "/a/b".into(), version: -1 };
    vec![
        entry(1, &[register, session]),
        entry(2, &[create(1, "/a")]),
        entry(3, &[create(2, "/a/b")]),
        entry(4, &[write(3, &delete), create(4, "/c")]),
        entry(5, &[create(5, "/d")]),
    ]
}

fn put(store: &Path, name: &str, bytes: &[u8]) {
    let file = store.join(name);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, bytes).unwrap();
}

/// A snapshot of the state after the entry `index`, begun half a second after it.
fn put_snapshot(store: &Path, index: u64, content: Option<&[u8]>) {
    put_snapshot_of(&log(), store, index, content);
}

pub(super) fn put_snapshot_of(log: &[Entry], store: &Path, index: u64, content: Option<&[u8]>) {
    let state: SharedState = Arc::new(RwLock::new(State::new()));
    let entries: Vec<LogEntry> = log.iter().cloned().map(|entry| log_entry(entry).unwrap()).collect();
    replay(&state, &entries[..index as usize]).unwrap();
    let made = tempfile::tempdir().unwrap();
    let data = NewData::begin(made.path(), made.path()).unwrap();
    data.fill(Arc::into_inner(state).unwrap().into_inner()).unwrap();
    let file = made.path().join(format!("ostler/{index:016x}.snap"));
    let saved = SavedSnapshot {
        cluster_id: CLUSTER,
        index,
        created_ms: time(index) as u64 + 500,
        bytes: 0,
        is_checked: false,
    };
    put(store, &saved.name(), content.unwrap_or(&fs::read(file).unwrap()));
}

fn put_log(store: &Path, first: u64, last: u64) {
    put_log_of(&log(), store, first, last);
}

pub(super) fn put_log_of(log: &[Entry], store: &Path, first: u64, last: u64) {
    let identity = Identity { cluster_id: CLUSTER, node_id: 1 };
    let entries = log[first as usize - 1..last as usize].to_vec();
    let saved = SavedLog { cluster_id: CLUSTER, first, last, read_ms: time(last) as u64 + 900, bytes: 0 };
    put(store, &saved.name(), &ArchivedLog { identity, entries }.encode());
}

pub(super) fn options(store: &Path, moment: Moment) -> PastOptions {
    PastOptions { store: store.to_str().unwrap().to_owned(), cluster: None, moment }
}

fn read(store: &Path, moment: Moment) -> Result<Past, PastError> {
    read_past(&options(store, moment), &mut |_| {})
}

/// Lists the znodes that exist at `moment`.
fn there(store: &Path, moment: Moment) -> String {
    let past = read(store, moment).unwrap();
    let is_there = |path: &&str| past.state.lookup(path).is_some();
    ["/a", "/a/b", "/c", "/d"].into_iter().filter(is_there).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_moment_is_the_newest_snapshot_and_the_log_up_to_it() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path();
    put_snapshot(store, 1, None);
    put_log(store, 1, 3);
    put_log(store, 3, 5);
    for (ms, expected) in [
        (time(2) - 1, ""),
        (time(2), "/a"),
        (time(3) + 999, "/a /a/b"),
        (time(4), "/a /c"),
        (time(9), "/a /c /d"),
    ] {
        assert_eq!(there(store, Moment::At(ms)), expected, "{}", ms - BEGIN_MS);
    }
    assert_eq!(there(store, Moment::Newest), "/a /c /d");
    let told = read(store, Moment::At(time(3))).unwrap().told;
    assert_eq!((told.time_ms, told.next_ms, told.entries), (time(3), Some(time(4)), 2));
    assert_eq!(told.zxid, zxid(3).to_string());
    put_snapshot(store, 4, None);
    assert_eq!(read(store, Moment::At(time(5))).unwrap().told.entries, 1, "it is nearer");
}

#[test]
fn a_transaction_names_a_state_in_the_middle_of_an_entry() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path();
    put_snapshot(store, 1, None);
    put_snapshot(store, 4, None);
    put_log(store, 1, 5);
    for (count, expected) in [(1, ""), (3, "/a /a/b"), (4, "/a"), (5, "/a /c"), (6, "/a /c /d")] {
        assert_eq!(there(store, Moment::After(zxid(count))), expected, "{count}");
    }
    for (wrong, expected) in [(Zxid(1), "older than"), (zxid(7), "0x100000006")] {
        let error = read(store, Moment::After(wrong)).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_last_state_with_a_znode_is_found() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path();
    put_snapshot(store, 1, None);
    put_snapshot(store, 4, None);
    put_log(store, 1, 5);
    let find = |path: &str, moment| find(&options(store, moment), path, &mut |_| {}).unwrap();
    let seen = find("/a/b", Moment::Newest).unwrap();
    let before_deletion = Some(Named { zxid: zxid(3).to_string(), time_ms: time(3) });
    assert_eq!(seen, Seen { zxid: zxid(3).to_string(), time_ms: time(3), is_newest: false, before_deletion });
    assert_eq!(there(store, Moment::After(zxid(3))), "/a /a/b");
    assert!(find("/a", Moment::Newest).unwrap().is_newest);
    assert_eq!(find("/a/b", Moment::At(time(2))), None);
    assert_eq!(find("/never", Moment::Newest), None);
    let shown = show(&options(store, Moment::Newest), "/a/b", &mut |_| {}).unwrap();
    assert!(shown.znode.is_none() && shown.to_string().contains("--zxid 0x100000003"), "{shown}");
}

#[test]
fn gaps_in_the_store_are_reported_and_worked_around() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path();
    put_snapshot(store, 1, None);
    put_log(store, 2, 2);
    put_log(store, 5, 5);
    put_snapshot(store, 4, None);
    let error = read(store, Moment::At(time(3))).map(drop).unwrap_err().to_string();
    assert!(error.contains(&format!("--zxid {}", zxid(2))), "{error}");
    let told = read(store, Moment::After(zxid(2))).unwrap().told;
    assert_eq!((told.time_ms, told.next_ms), (time(2), None));
    assert_eq!(told.unknown_until_ms, Some(time(4)), "in whole seconds");
    assert!(told.to_string().contains("has a gap until"), "{told}");

    // A corrupt snapshot is skipped, as at server startup.
    put_log(store, 3, 4);
    put_snapshot(store, 4, Some(b"damaged"));
    assert_eq!(there(store, Moment::Newest), "/a /c /d");
    assert_eq!(there(store, Moment::After(zxid(6))), "/a /c /d");
    put_snapshot(store, 1, Some(b"damaged"));
    assert!(matches!(read(store, Moment::Newest), Err(PastError::Snapshot(_))));
}

#[test]
fn a_restore_stops_at_files_that_contradict_each_other() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path();
    put_snapshot(store, 1, None);
    put_log(store, 1, 5);
    let mut of_copy = log();
    of_copy[3] = entry(4, &[create(3, "/copy")]);
    put_log_of(&of_copy, store, 3, 4);
    for has_later_snapshot in [false, true] {
        for moment in [Moment::Newest, Moment::At(time(4)), Moment::At(time(9)), Moment::After(zxid(6))] {
            let error = read(store, moment).err().unwrap().to_string();
            assert!(error.contains("differ from log entry 4 on"), "{has_later_snapshot} {moment:?}: {error}");
        }
        assert_eq!(there(store, Moment::At(time(3) - 1)), "/a");
        assert_eq!(there(store, Moment::After(zxid(3))), "/a /a/b");
        put_snapshot(store, 5, None);
    }
}

#[test]
fn times_without_a_state_are_refused() {
    let store = tempfile::tempdir().unwrap();
    assert!(matches!(read(store.path(), Moment::Newest), Err(PastError::Empty)));
    put_snapshot(store.path(), 1, None);
    let early = read(store.path(), Moment::At(BEGIN_MS)).err().unwrap().to_string();
    assert!(early.contains(&Utc(time(1)).to_string()), "{early}");
    let future = read(store.path(), Moment::At(clock::wall_ms() + 60_000));
    assert!(matches!(future, Err(PastError::Future { .. })));
}

#[test]
fn a_subtree_is_taken_with_its_history() {
    let store = tempfile::tempdir().unwrap();
    put_snapshot(store.path(), 4, None);
    let past = read(store.path(), Moment::Newest).unwrap();
    let subtree = past.subtree("/a");
    let [top] = &subtree.znodes[..] else { panic!("{subtree:?}") };
    assert_eq!((&*top.path, top.data.as_deref(), top.kind), ("/a", Some(&b"x"[..]), NodeKind::Plain));
    assert_eq!((top.next_number, top.stat.czxid), (1, zxid(2)), "it has had a child");
    let paths: Vec<_> = past.subtree("/").znodes.into_iter().map(|znode| znode.path).collect();
    assert_eq!(paths, ["/", "/a", "/c"], "without the servers' own");
    assert!(past.subtree("/none").znodes.is_empty());
}
