//! Requests and replies of reads that are far longer than `jute.maxbuffer`, and their limits.

use ostler_engine::{ConnectionEnd, ReadMemory};
use ostler_types::time::Millis;
use ostler_types::{ErrorCode, EventType, Xid};
use ostler_wire::keeper::{Children, OUT_OF_MEMORY};
use ostler_wire::multi::OpResult;
use ostler_wire::{OpCode, Request, Response};

use crate::keeper::{FLAGS, MULTI_READ, body, clickhouse, items};
use crate::long_replies::{Read, data, with_data};
use crate::world::{Frame, Options, Peer, World, code, create, create_with, delete, get, set};

const UNSENT_LIMIT: usize = 1 << 20;

/// A server with little memory, and `/p` with children that are filled with their number. Returns the writer too.
fn with_children(count: u8, bytes: usize) -> (World, Peer) {
    let read_memory = ReadMemory::new(4 << 20, 2 << 20);
    let mut world = World::with(&Options { unsent_limit: UNSENT_LIMIT, read_memory, ..Options::default() });
    let writer = world.connect(0, 40_000).peer;
    world.must(writer, &create("/p", 0));
    for child in 0..count {
        world.must(writer, &create_with(&format!("/p/{child}"), &vec![child; bytes], 0));
    }
    (world, writer)
}

fn each_child(count: u8) -> Vec<Read> {
    (0..count).map(|child| data(&format!("/p/{child}"))).collect()
}

fn data_of_results(frame: &Frame) -> Vec<Vec<u8>> {
    let Response::Multi { results } = frame.response(OpCode::MultiRead) else { panic!() };
    let data = |result| match result {
        OpResult::GetData { data: Some(data), .. } => data,
        other => panic!("{other:?}"),
    };
    results.into_iter().map(data).collect()
}

#[test]
fn a_reply_of_40_mb_is_made_as_the_client_takes_it_and_shows_one_state() {
    let (mut world, writer) = with_children(80, 500_000);
    let reader = world.connect(0, 40_000).peer;
    world.must(reader, &get("/p/79", true));
    world.takes(reader, 100_000);
    world.ask_raw(reader, 5, MULTI_READ, &items(&each_child(80)));
    world.settle();
    world.ask(reader, Xid::PING.0, &Request::Ping);
    world.must(writer, &set("/p/79", b"new"));
    world.must(writer, &delete("/p/40"));
    for _ in 0..10 {
        world.advance(Millis(10));
        assert!(world.unsent(reader) <= UNSENT_LIMIT / 8, "{} bytes", world.unsent(reader));
    }
    assert!(world.unsent(reader) > 0 && world.frames(reader).is_empty());
    world.takes(reader, usize::MAX);
    world.advance(Millis(10));
    let frames = world.frames(reader);
    assert_eq!(frames.iter().map(|frame| frame.xid).collect::<Vec<_>>(), [5, -1, Xid::PING.0]);
    assert!(frames.is_sorted_by_key(|frame| frame.zxid));
    assert!(data_of_results(&frames[0]).into_iter().eq((0..80).map(|child| vec![child; 500_000])));
    assert_eq!(frames[1].event(), Some((EventType::NodeDataChanged, "/p/79".into())));
}

#[test]
fn a_list_with_much_data_is_complete() {
    let (mut world, _) = with_children(100, 20_000);
    let (reader, (op, body)) = (clickhouse(&mut world).peer, with_data("/p"));
    let children = Children::decode(&world.call_raw(reader, op, &body).body).unwrap();
    assert!(children.names.into_iter().eq((0..100).map(|child| child.to_string())));
    assert!(children.stats.iter().map(|stat| stat.data_length).eq([20_000; 100]));
    assert!(children.data.into_iter().eq((0..100).map(|child| Some(vec![child; 20_000]))));
}

#[test]
fn a_client_that_stops_reading_holds_up_no_other_long_reply() {
    let (mut world, writer) = with_children(4, 500_000);
    for _ in 0..6 {
        let stalled = world.connect(0, 40_000).peer;
        world.takes(stalled, 0);
        world.ask_raw(stalled, 5, MULTI_READ, &items(&each_child(4)));
    }
    assert_eq!(data_of_results(&world.call_raw(writer, MULTI_READ, &items(&each_child(4)))).len(), 4);
}

#[test]
fn a_reply_is_cut_off_when_the_old_versions_that_it_needs_exceed_their_limit() {
    let (mut world, writer) = with_children(8, 500_000);
    let reader = clickhouse(&mut world).peer;
    world.takes(reader, 1_000);
    world.ask_raw(reader, 5, MULTI_READ, &items(&each_child(8)));
    world.advance(Millis(10));
    for child in 0..8 {
        world.must(writer, &delete(&format!("/p/{child}")));
    }
    world.takes(reader, usize::MAX);
    world.advance(Millis(10));
    assert_eq!((world.frames(reader), world.closed(reader)), (vec![], Some(ConnectionEnd::ReadTooLarge)));
}

#[test]
fn before_its_first_byte_such_a_reply_is_an_error_for_keepers_client() {
    let (mut world, writer) = with_children(8, 500_000);
    let reader = world.connect(1, 40_000).peer;
    world.must(reader, &get(FLAGS, false));
    world.ask_raw(reader, 5, MULTI_READ, &items(&each_child(8)));
    world.turn_after(Millis::ZERO);
    world.asleep[1] = true;
    for child in 0..8 {
        world.must(writer, &delete(&format!("/p/{child}")));
    }
    world.asleep[1] = false;
    world.settle();
    assert_eq!((world.frames(reader)[0].err, world.closed(reader)), (OUT_OF_MEMORY, None));
}

/// Reads of about `bytes` bytes for a missing znode, and one of `/p/0`.
fn long_request(bytes: usize) -> Vec<u8> {
    let missing = data(&format!("/{}", "x".repeat(85)));
    items(&[vec![missing; bytes / 100], vec![data("/p/0")]].concat())
}

#[test]
fn a_request_beyond_jute_maxbuffer_is_served_in_order() {
    // The result of a failed read has 13 bytes for ZooKeeper's clients, and 9 for Keeper's.
    for (is_keepers, failed_bytes) in [(false, 13), (true, 9)] {
        let (mut world, _) = with_children(1, 10);
        let peer = if is_keepers { clickhouse(&mut world).peer } else { world.connect(0, 40_000).peer };
        world.ask(peer, 1, &set("/p/0", b"before"));
        world.ask_raw(peer, 2, MULTI_READ, &long_request(3_000_000));
        world.ask(peer, 3, &set("/p/0", b"after"));
        world.settle();
        let frames = world.frames(peer);
        assert_eq!(
            frames.iter().map(|frame| (frame.xid, frame.err)).collect::<Vec<_>>(),
            [(1, 0), (2, 0), (3, 0)]
        );
        assert!(frames[1].body[30_000 * failed_bytes + 9..].starts_with(b"\0\0\0\x06before"));
    }
}

#[test]
fn long_requests_of_all_frontends_wait_for_one_budget() {
    let (mut world, _) = with_children(1, 10);
    let [first, second] = [0, 1].map(|frontend| world.connect(frontend, 40_000).peer);
    world.send(first, &[3_000_000, 1, MULTI_READ].map(i32::to_be_bytes).concat());
    world.settle();
    world.ask_raw(second, 1, MULTI_READ, &long_request(2_000_000));
    world.advance(Millis(500));
    assert_eq!(world.frames(second), []);
    world.cut(first);
    world.advance(Millis(100));
    assert_eq!(world.frames(second)[0].err, 0);
}

#[test]
fn beyond_a_limit_keepers_client_gets_an_error_and_zookeepers_loses_its_connection() {
    let reply_of_2_gib = items(&vec![data("/p/0"); 2_200]);
    for request in [long_request(5_000_000), reply_of_2_gib] {
        let (mut world, zookeepers) = with_children(1, 1_000_000);
        let keepers = clickhouse(&mut world).peer;
        assert_eq!(world.call_raw(keepers, MULTI_READ, &request).err, code(ErrorCode::BadArguments));
        world.must(keepers, &get("/p", false));
        world.ask_raw(zookeepers, 1, MULTI_READ, &request);
        world.settle();
        assert_eq!(world.frames(zookeepers), []);
        assert_eq!(world.closed(zookeepers), Some(ConnectionEnd::ReadTooLarge));
    }
}

#[test]
fn a_long_request_with_too_many_watches_or_without_its_end_is_refused() {
    let (mut world, _) = with_children(0, 0);
    let peer = clickhouse(&mut world).peer;
    let watching = items(&vec![(3, body(&format!("/{}", "x".repeat(1_000)), &[1])); 1_100]);
    assert_eq!(world.call_raw(peer, MULTI_READ, &watching).err, code(ErrorCode::BadArguments));
    let cut = &long_request(2_000_000)[..1_500_000];
    assert_eq!(world.call_raw(peer, MULTI_READ, cut).err, code(ErrorCode::MarshallingError));
    assert!(world.frontends[0].watch_info().is_empty());
}

#[test]
fn a_client_that_stalls_in_a_long_reply_is_closed_when_its_memory_is_needed() {
    for is_tree_waiting in [true, false] {
        let (mut world, other) = with_children(1, 1_000_000);
        let reader = world.connect(0, 40_000).peer;
        world.takes(reader, 0);
        world.ask_raw(reader, 5, MULTI_READ, &long_request(3_000_000));
        world.advance(Millis(3_000));
        assert_eq!(world.closed(reader), None);
        if is_tree_waiting {
            world.set_memory(false);
        } else {
            world.ask_raw(other, 1, MULTI_READ, &long_request(2_000_000));
        }
        world.advance(Millis(300));
        assert_eq!(world.closed(reader), Some(ConnectionEnd::NotReading));
        assert_eq!(world.frames(other).len(), usize::from(!is_tree_waiting));
    }
}

#[test]
fn requests_behind_a_long_reply_stay_in_the_socket_and_are_answered_later() {
    let (mut world, _) = with_children(20, 500_000);
    let reader = world.connect(0, 40_000).peer;
    world.takes(reader, 0);
    world.ask_raw(reader, 1, MULTI_READ, &items(&each_child(20)));
    world.settle();
    for xid in 2..100 {
        world.ask(reader, xid, &get("/p", false));
        world.settle();
    }
    assert!(world.unread(reader) > 0);
    world.takes(reader, usize::MAX);
    world.advance(Millis(200));
    assert!(world.frames(reader).iter().map(|frame| frame.xid).eq(1..100));
}

#[test]
fn old_versions_may_use_spare_memory() {
    let (mut world, writer) = with_children(20, 500_000);
    world.room.headroom.store(100 << 20, std::sync::atomic::Ordering::Relaxed);
    let reader = world.connect(0, 40_000).peer;
    world.takes(reader, 0);
    world.ask_raw(reader, 1, MULTI_READ, &items(&each_child(20)));
    world.settle();
    for child in 0..20 {
        world.must(writer, &set(&format!("/p/{child}"), b"new"));
    }
    world.takes(reader, usize::MAX);
    world.advance(Millis(200));
    assert!(
        data_of_results(&world.frames(reader)[0]).into_iter().eq((0..20).map(|child| vec![child; 500_000]))
    );
}

#[test]
fn a_client_that_stalls_inside_a_long_request_is_evicted() {
    let (mut world, _) = with_children(1, 10);
    let [stalled, waiting] = [0, 1].map(|frontend| world.connect(frontend, 40_000).peer);
    world.send(stalled, &[4 << 20, 1, MULTI_READ].map(i32::to_be_bytes).concat());
    world.advance(Millis(3_000));
    assert_eq!(world.closed(stalled), None, "no other request waits");
    world.ask_raw(waiting, 1, MULTI_READ, &items(&vec![data(&format!("/{}", "x".repeat(1_000))); 1_100]));
    world.advance(Millis(1_000));
    assert_eq!(world.closed(stalled), Some(ConnectionEnd::Throttled));
    assert_eq!(world.frames(waiting).len(), 1);
}

#[test]
fn a_trickle_keeps_the_memory_that_others_need_for_one_session_timeout() {
    let (mut world, _) = with_children(1, 10);
    let (slow, waiting) = (world.connect(0, 6_000).peer, world.connect(1, 40_000).peer);
    world.send(slow, &[4 << 20, 1, MULTI_READ].map(i32::to_be_bytes).concat());
    world.settle();
    world.ask_raw(waiting, 1, MULTI_READ, &items(&vec![data(&format!("/{}", "x".repeat(1_000))); 1_100]));
    for _ in 0..6 {
        assert_eq!(world.closed(slow), None);
        world.send(slow, &[0; 8 << 10]);
        world.advance(Millis(1_100));
    }
    assert_eq!(world.closed(slow), Some(ConnectionEnd::Throttled));
    assert_eq!(world.frames(waiting).len(), 1);
}
