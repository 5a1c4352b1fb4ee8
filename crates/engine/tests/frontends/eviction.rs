//! Clients wait for memory, and are closed only if they have stalled while others wait for theirs.

use std::sync::atomic::Ordering::Relaxed;

use ostler_engine::ConnectionEnd;
use ostler_types::time::Millis;
use ostler_types::{EventType, Xid};
use ostler_wire::Request;

use crate::keeper::{MULTI_READ, items};
use crate::long_replies::data;
use crate::world::{Options, Peer, World, create, create_with, data_of, get, set};

const MB: usize = 1_000_000;
/// The output budget of one of two workers with `ostler.memoryLimit=512M`.
const UNSENT_LIMIT: usize = 32 << 20;

/// A server with the znode `/a` of this size. Returns its writer too.
fn with_znode(bytes: usize, unsent_limit: usize) -> (World, Peer) {
    let mut world =
        World::with(&Options { frontends: 1, max_frame: 2 * bytes, unsent_limit, ..Options::default() });
    let writer = world.connect(0, 40_000).peer;
    world.must(writer, &create_with("/a", &vec![b'x'; bytes], 0));
    (world, writer)
}

/// Clients that have asked for `/a`, and read this many bytes every 50 ms.
fn readers(world: &mut World, count: usize, takes: usize) -> Vec<Peer> {
    let peers: Vec<_> = (0..count).map(|_| world.connect(0, 40_000).peer).collect();
    for &peer in &peers {
        world.takes(peer, takes);
        world.ask(peer, 1, &get("/a", false));
    }
    world.settle();
    peers
}

fn xids(world: &mut World, peer: Peer) -> Vec<i32> {
    world.frames(peer).iter().map(|frame| frame.xid).collect()
}

#[test]
fn hundreds_of_readers_of_a_large_znode_wait_for_longer_than_their_timeout_and_get_pings_answered() {
    let (mut world, _) = with_znode(MB, UNSENT_LIMIT);
    let sessions: Vec<_> = (0..200).map(|_| world.connect_ostler(0, 2_000)).collect();
    for session in &sessions {
        world.takes(session.peer, 32_000);
        world.ask(session.peer, 1, &get("/a", false));
    }
    let mut answered = vec![0; sessions.len()];
    for round in 0..8 {
        sessions.iter().for_each(|session| world.ask(session.peer, Xid::PING.0, &Request::Ping));
        world.advance(Millis(1_000));
        let unsent: usize = sessions.iter().map(|session| world.unsent(session.peer)).sum();
        assert!(unsent <= UNSENT_LIMIT + 2 * MB, "{unsent} bytes");
        for (session, answered) in sessions.iter().zip(&mut answered) {
            let xids = xids(&mut world, session.peer);
            assert!(
                !xids.is_empty() || world.unsent(session.peer) > 0,
                "a client hears nothing in round {round}"
            );
            *answered += xids.iter().filter(|&&xid| xid == 1).count();
        }
        assert!(round > 2 || answered.contains(&0), "the wait is longer than a session timeout");
    }
    assert_eq!(answered, [1; 200]);
    assert!(
        sessions.iter().all(|session| world.closed(session.peer).is_none() && world.has_session(session))
    );
}

#[test]
fn a_znode_larger_than_the_whole_budget_is_readable_while_it_is_watched() {
    let (mut world, writer) = with_znode(45 * MB, UNSENT_LIMIT);
    world.room.headroom.store(0, Relaxed);
    let [first, second] = readers(&mut world, 2, 0)[..] else { unreachable!() };
    world.takes(first, usize::MAX);
    world.settle();
    assert_eq!(data_of(&world.frames(first)[0]).len(), 45 * MB);
    world.must(writer, &create("/b", 0));
    world.ask(first, 2, &get("/b", true));
    world.ask(first, 3, &get("/a", false));
    [first, second].into_iter().for_each(|peer| world.takes(peer, MB));
    world.advance(Millis(2_500));
    assert_eq!(data_of(&world.frames(second)[0]).len(), 45 * MB);
    world.must(writer, &set("/b", b"x"));
    world.advance(Millis(2_500));
    let frames = world.frames(first);
    assert_eq!(data_of(&frames[1]).len(), 45 * MB);
    assert_eq!(frames[2].event(), Some((EventType::NodeDataChanged, "/b".into())));
}

#[test]
fn clients_that_do_not_read_delay_only_large_replies_and_are_closed_only_while_others_wait() {
    let (mut world, good) = with_znode(MB, 7 * MB / 2);
    let deaf = readers(&mut world, 4, 0);
    world.advance(Millis(5_000));
    assert!(deaf.iter().all(|&peer| world.closed(peer).is_none()), "nobody waits");
    world.ask(good, 1, &get("/a", false));
    world.advance(Millis(100));
    assert_eq!(xids(&mut world, good), [1]);
    let ends: Vec<_> = deaf.iter().filter_map(|&peer| world.closed(peer)).collect();
    assert_eq!(ends, [ConnectionEnd::NotReading]);

    // Four hold the budget at a time, and each group gets 2 s.
    readers(&mut world, 8, 0);
    world.ask(good, 2, &get("/a", false));
    let newcomer = world.connect(0, 40_000).peer;
    world.must(newcomer, &create("/b", 0));
    world.must(newcomer, &get("/b", true));
    world.must(newcomer, &Request::GetChildren { path: "/".into(), watch: false });
    world.advance(Millis(1_900));
    assert_eq!(world.frames(good), []);
    world.advance(Millis(2_500));
    assert_eq!(xids(&mut world, good), [2]);
}

#[test]
fn pipelining_readers_starve_neither_single_reads_nor_long_replies() {
    let (mut world, single) = with_znode(MB, 2 * MB);
    let long = world.connect(0, 40_000).peer;
    let greedy = readers(&mut world, 4, 200_000);
    for &peer in &greedy {
        (2..100).for_each(|xid| world.ask(peer, xid, &get("/a", false)));
    }
    world.advance(Millis(500));
    world.ask(single, 1, &get("/a", false));
    world.ask_raw(long, 1, MULTI_READ, &items(&[data("/a"), data("/a")]));
    world.advance(Millis(1_000));
    assert_eq!([single, long].map(|peer| xids(&mut world, peer)), [[1], [1]]);
    assert!(greedy.iter().all(|&peer| (1..20).contains(&xids(&mut world, peer).len())));
}

#[test]
fn a_slow_sender_keeps_its_reservation_unless_it_only_trickles() {
    for (step, expected) in [(5_000, None), (1, Some(ConnectionEnd::Throttled))] {
        let (mut world, waiting) = with_znode(MB, UNSENT_LIMIT);
        world.room.headroom.store(0, Relaxed);
        let (slow, mut frame) = (world.connect(0, 6_000).peer, Vec::new());
        set("/a", &vec![b'y'; MB]).encode(Xid(1), &mut frame);
        world.send(slow, &frame[..100_000]);
        world.settle();
        world.send(waiting, &frame);
        for piece in frame[100_000..].chunks(step).take(10) {
            world.advance(Millis(500));
            world.send(slow, piece);
        }
        assert_eq!(world.closed(slow), expected);
        assert_eq!(xids(&mut world, waiting).len(), usize::from(expected.is_some()));
    }
}

#[test]
fn requests_behind_unread_replies_are_freed_when_others_wait_for_their_memory() {
    let (mut world, waiting) = with_znode(MB, UNSENT_LIMIT);
    let deaf = world.connect(0, 40_000).peer;
    world.takes(deaf, 0);
    world.ask_raw(deaf, 1, MULTI_READ, &items(&vec![data("/a"); 4]));
    world.ask(deaf, 2, &set("/a", &vec![b'y'; MB]));
    world.advance(Millis(3_000));
    assert_eq!(world.closed(deaf), None);
    world.room.headroom.store(0, Relaxed);
    world.ask(waiting, 1, &set("/a", &vec![b'z'; MB]));
    world.advance(Millis(200));
    assert_eq!((world.closed(deaf), xids(&mut world, waiting)), (Some(ConnectionEnd::NotReading), vec![1]));
}
