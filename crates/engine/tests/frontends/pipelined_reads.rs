//! Reads between the writes of one session: they do not delay the writes, and show the state at their place in the order.

use std::sync::atomic::Ordering;

use ostler_engine::ConnectionEnd;
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode, EventType};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{OpCode, Request, Response};
use proptest::prelude::*;

use crate::world::{Frame, Options, Peer, World, code, create, create_with, data_of, delete, get, set};

const EVENT: i32 = -1;
const LARGE: usize = 400_000;

fn xids(frames: &[Frame]) -> Vec<i32> {
    frames.iter().map(|frame| frame.xid).collect()
}

/// Sends requests with the xids 1, 2 and so on, and applies all that reach the log before the frontend sees a result.
fn apply_ahead_of_frontend(world: &mut World, peer: Peer, requests: &[Request<'_>]) {
    world.hold_disk = true;
    (1..).zip(requests).for_each(|(xid, request)| world.ask(peer, xid, request));
    world.settle();
    (world.asleep[0], world.hold_disk) = (true, false);
    world.settle();
}

fn wake(world: &mut World, peer: Peer) -> Vec<Frame> {
    world.asleep[0] = false;
    world.settle();
    world.frames(peer)
}

#[test]
fn no_read_of_znodes_delays_a_later_write() {
    let path = || "/a".into();
    for read in [
        get("/a", true),
        Request::Exists { path: path(), watch: false },
        Request::GetAcl { path: path() },
        Request::GetChildren { path: path(), watch: false },
        Request::GetChildren2 { path: path(), watch: true },
        Request::MultiRead(vec![ReadOp::GetData { path: path() }]),
        Request::Sync { path: Some(path()) },
        Request::AddWatch { path: path(), mode: AddWatchMode::Persistent },
    ] {
        let mut world = World::new();
        let peer = world.connect(0, 10_000).peer;
        apply_ahead_of_frontend(&mut world, peer, &[create("/a", 0), read.clone(), create("/b", 0)]);
        assert!(world.exists("/b"), "{read:?}");
        let frames = wake(&mut world, peer);
        assert_eq!(xids(&frames), [1, 2, 3]);
        assert_eq!((frames[1].err, frames[1].zxid), (0, frames[0].zxid), "{read:?}");
    }
}

#[test]
fn a_watch_is_set_at_the_place_of_its_read() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    let requests =
        [create_with("/a", b"1", 0), set("/a", b"2"), get("/a", true), delete("/a"), get("/a", true)];
    apply_ahead_of_frontend(&mut world, peer, &requests);
    let frames = wake(&mut world, peer);
    assert_eq!(xids(&frames), [1, 2, 3, EVENT, 4, 5]);
    assert_eq!(data_of(&frames[2]), b"2");
    assert_eq!(frames[3].event(), Some((EventType::NodeDeleted, "/a".to_owned())));
    assert_eq!(frames[5].err, code(ErrorCode::NoNode));
}

#[test]
fn a_read_that_a_pin_cannot_serve_delays_later_writes() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    let count = Request::GetAllChildrenNumber { path: "/a".into() };
    apply_ahead_of_frontend(&mut world, peer, &[create("/a", 0), count, create("/a/b", 0)]);
    assert!(!world.exists("/a/b"));
    assert_eq!(wake(&mut world, peer)[1].response(OpCode::GetAllChildrenNumber), Response::Int { value: 0 });
}

/// Such a request may have to wait, which a pipelined read cannot.
#[test]
fn a_request_for_a_virtual_znode_delays_later_writes() {
    let path = || "/zookeeper/ostler/changes/x".into();
    let watch = Request::AddWatch { path: path(), mode: AddWatchMode::Persistent };
    for read in [watch, Request::GetAcl { path: path() }, Request::GetData { path: path(), watch: false }] {
        let mut world = World::new();
        let peer = world.connect(0, 10_000).peer;
        apply_ahead_of_frontend(&mut world, peer, &[create("/a", 0), read.clone(), create("/b", 0)]);
        assert!(!world.exists("/b"), "{read:?}");
        assert_eq!(xids(&wake(&mut world, peer)), [1, 2, 3]);
    }
}

#[test]
fn reads_delay_later_writes_while_memory_is_short() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    world.must(peer, &create_with("/a", b"1", 0));
    world.set_memory(false);
    apply_ahead_of_frontend(&mut world, peer, &[set("/a", b"2"), get("/a", false), delete("/a")]);
    assert!(world.exists("/a"));
    assert_eq!(data_of(&wake(&mut world, peer)[1]), b"2");
}

#[test]
fn a_read_is_served_before_a_long_multi_behind_it() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    let overwrite = WriteOp::SetData { path: "/a".into(), data: Some(b"2"), version: -1 };
    let requests = [create_with("/a", b"1", 0), get("/a", true), Request::Multi(vec![overwrite; 500])];
    apply_ahead_of_frontend(&mut world, peer, &requests);
    let frames = wake(&mut world, peer);
    assert_eq!((xids(&frames), data_of(&frames[1])), (vec![1, 2, EVENT, 3], b"1".to_vec()));
}

#[test]
fn a_consumer_that_deletes_large_znodes_behind_its_reads_gets_them_all() {
    let read_memory = ostler_engine::ReadMemory::new(4 << 20, LARGE / 2);
    let mut world = World::with(&Options { read_memory, ..Options::default() });
    let peer = world.connect(0, 10_000).peer;
    let paths: Vec<String> = (0..40).map(|number| format!("/{number}")).collect();
    for path in &paths {
        world.must(peer, &create_with(path, &vec![7; LARGE], 0));
    }
    world.takes(peer, 0);
    let requests: Vec<_> = paths.iter().flat_map(|path| [get(path, false), delete(path)]).collect();
    apply_ahead_of_frontend(&mut world, peer, &requests);
    assert!(!world.exists("/5") && world.exists("/20"), "deletes go ahead only while the replies fit");
    wake(&mut world, peer);
    world.advance(Millis(200));
    assert_eq!(world.state.read().retained_for_pins(), 0);
    world.takes(peer, usize::MAX);
    let frames = wake(&mut world, peer);
    assert!(frames.len() == 80 && frames.iter().step_by(2).all(|frame| data_of(frame).len() == LARGE));
}

/// A client that reads nothing, with `reads` reads of a znode that has grown since they arrived. A write follows each.
fn stalled_reader(options: &Options, reads: usize) -> (World, Peer) {
    let mut world = World::with(options);
    let peer = world.connect(0, 10_000).peer;
    world.must(peer, &create("/a", 0));
    world.takes(peer, 0);
    let value = vec![7; LARGE];
    let pairs = std::iter::repeat_n([get("/large", true), set("/a", b"x")], reads).flatten();
    let requests: Vec<_> =
        [create_with("/large", &value, 0)].into_iter().chain(pairs).chain([delete("/large")]).collect();
    apply_ahead_of_frontend(&mut world, peer, &requests);
    assert!(!world.exists("/large"));
    assert_eq!(wake(&mut world, peer), []);
    (world, peer)
}

#[test]
fn replies_are_built_only_as_fast_as_the_client_reads_them() {
    let (mut world, peer) = stalled_reader(&Options::default(), 40);
    world.ask(peer, 83, &Request::CloseSession);
    world.takes(peer, LARGE);
    while world.closed(peer).is_none() {
        assert!(world.unsent(peer) < 6 << 20, "{} bytes", world.unsent(peer));
        world.advance(Millis(50));
    }
    let frames = world.frames(peer);
    assert_eq!(xids(&frames), (1..=81).chain([EVENT, 82, 83]).collect::<Vec<_>>());
    assert!(frames[1..81].iter().step_by(2).all(|frame| data_of(frame).len() == LARGE));
    assert!(frames.is_sorted_by_key(|frame| frame.zxid));
    world.advance(Millis(200));
    assert_eq!(world.state.read().retained_for_pins(), 0);
}

#[test]
fn a_client_that_does_not_read_cannot_retain_old_versions_beyond_the_limit() {
    let read_memory = ostler_engine::ReadMemory::new(4 << 20, LARGE / 2);
    let (mut world, peer) = stalled_reader(&Options { read_memory, ..Options::default() }, 30);
    world.advance(Millis(200));
    assert!(world.state.read().retained_for_pins() <= 30, "only the revoked pins are left");
    world.takes(peer, usize::MAX);
    world.advance(Millis(50));
    assert_eq!(world.closed(peer), Some(ConnectionEnd::ReadTooLarge));
}

#[test]
fn one_frontend_may_use_the_request_capacity_that_the_others_leave() {
    for (spare, submitted) in [(0, 10), (25, 25)] {
        let mut world = World::with(&Options { outstanding_limit: 10, ..Options::default() });
        world.room.spare_requests.store(spare, Ordering::Relaxed);
        let peer = world.connect(0, 10_000).peer;
        world.hold_disk = true;
        (0..40).for_each(|xid| world.ask(peer, xid, &set("/a", b"x")));
        world.settle();
        assert_eq!(world.stats[0].outstanding.get(), submitted);
    }
}

fn request() -> impl Strategy<Value = Request<'static>> {
    static VALUE: [u8; 300_000] = [1; 300_000];
    let paths = prop::sample::select(&["/a", "/a/b", "/a/c", "/d"][..]);
    let lengths = prop::sample::select(vec![0, 1, 2, 3, 4, 5, 6, VALUE.len()]);
    (0..12, paths, lengths, any::<bool>()).prop_map(|(kind, name, length, watch)| {
        let path = name.into();
        match kind {
            0 | 1 => create_with(name, &VALUE[..length], 0),
            2 => set(name, &VALUE[..length]),
            3 => delete(name),
            4..=6 => get(name, watch),
            7 => Request::Exists { path, watch },
            8 => Request::GetChildren2 { path, watch },
            9 => Request::GetAcl { path },
            10 => {
                Request::MultiRead(vec![ReadOp::GetData { path }, ReadOp::GetChildren { path: "/a".into() }])
            }
            _ => Request::AddWatch { path, mode: AddWatchMode::PersistentRecursive },
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn pipelining_changes_no_byte_of_the_replies_and_events(
        requests in prop::collection::vec(request(), 60),
        is_stalled in any::<bool>(),
    ) {
        let mut world = World::new();
        let peer = world.connect(0, 10_000).peer;
        let expected: Vec<Frame> = (1..).zip(&requests).flat_map(|(xid, request)| world.call(peer, xid, request)).collect();

        let mut world = World::new();
        let peer = world.connect(0, 10_000).peer;
        world.takes(peer, if is_stalled { 0 } else { usize::MAX });
        apply_ahead_of_frontend(&mut world, peer, &requests);
        world.asleep[0] = false;
        world.settle();
        world.takes(peer, usize::MAX);
        let frames = wake(&mut world, peer);
        prop_assert_eq!(xids(&frames), xids(&expected));
        prop_assert!(frames == expected);
    }
}
