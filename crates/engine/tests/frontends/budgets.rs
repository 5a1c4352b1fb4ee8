//! Memory for watches, sessions, events and requests while there is no headroom.

use std::sync::atomic::Ordering::Relaxed;

use ostler_engine::ConnectionEnd;
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode, EventType, Xid};
use ostler_wire::{Request, SetWatches};

use crate::world::{EPHEMERAL, Options, World, code, create, get, set};

fn without_headroom(options: Options) -> World {
    let world = World::with(&Options { frontends: 1, ..options });
    world.room.headroom.store(0, Relaxed);
    world
}

#[test]
fn watches_beyond_their_budget_are_refused_and_other_clients_keep_a_few() {
    let mut world = without_headroom(Options::default());
    let [greedy, modest, returning] = [(); 3].map(|()| world.connect(0, 40_000).peer);
    let path = |number: usize| format!("/{number}{}", "x".repeat(500_000));
    let mut exists =
        |path: String| world.call(greedy, 1, &Request::Exists { path: path.into(), watch: true })[0].err;
    let watched = (0..100).take_while(|&number| exists(path(number)) == code(ErrorCode::NoNode)).count();
    // The margin is the frontend's limit for requests, 32 MiB.
    assert_eq!((watched, exists(path(watched))), (67, code(ErrorCode::ThrottledOp)));
    assert_eq!(exists(path(0)), code(ErrorCode::NoNode), "this watch already exists");
    let short =
        (0..10_000).take_while(|number| exists(format!("/{number}")) == code(ErrorCode::NoNode)).count();
    assert!(short < 10_000);
    world.must(greedy, &get("/", false));
    world.must(modest, &get("/", true));

    // Clients ignore an error in the response to this request.
    let again = Request::SetWatches(SetWatches { exist: vec![path(99).into()], ..SetWatches::default() });
    world.ask(returning, 1, &again);
    world.settle();
    assert_eq!(world.closed(returning), Some(ConnectionEnd::Throttled));
    world.cut(greedy);
    world.must(modest, &Request::AddWatch { path: path(99).into(), mode: AddWatchMode::Persistent });
}

#[test]
fn a_batch_of_restored_watches_shows_no_zxid_while_the_next_may_be_refused() {
    let mut world = without_headroom(Options::default());
    let peer = world.connect(0, 40_000).peer;
    let batch = Request::SetWatches(SetWatches { exist: vec!["/a".into()], ..SetWatches::default() });
    assert_eq!(world.call(peer, 1, &batch)[0].zxid, -1);
    world.room.headroom.store(1 << 30, Relaxed);
    assert!(world.call(peer, 2, &batch)[0].zxid > 0);
}

#[test]
fn new_sessions_have_a_margin_and_existing_ones_may_always_return() {
    let mut world = without_headroom(Options::default());
    let mut sessions = Vec::new();
    for _ in 0..1_000 {
        let session = world.connect(0, 40_000);
        world.cut(session.peer);
        sessions.push(session);
    }
    let late = world.open(0);
    world.ask_session(late, 40_000, None);
    world.settle();
    assert_eq!(world.closed(late), Some(ConnectionEnd::Throttled));
    let returned = world.resume(0, &sessions[0]).unwrap();
    world.must(returned.peer, &Request::CloseSession);
    world.connect(0, 40_000);
}

#[test]
fn partial_requests_stay_in_their_sockets_and_stalled_ones_are_evicted() {
    let mut world = without_headroom(Options::default());
    let stalled = [(); 4].map(|()| world.connect(0, 40_000).peer);
    let [large, small] = [(); 2].map(|()| world.connect(0, 40_000).peer);
    let mut frame = Vec::new();
    set("/", &vec![b'x'; 1_000_000]).encode(Xid(1), &mut frame);
    world.send(stalled[0], &frame[..900_000]);
    world.advance(Millis(5_000));
    assert_eq!(world.closed(stalled[0]), None, "no other connection waits");
    world.send(stalled[0], &frame[900_000..900_001]);
    for peer in &stalled[1..] {
        world.send(*peer, &frame[..900_000]);
    }
    world.send(large, &frame);
    world.settle();
    assert_eq!(stalled.map(|peer| world.unread(peer) > 800_000), [false, true, true, true]);
    world.must(small, &create("/a", 0));
    // The first has stalled already, and each of the others gets 2 s.
    world.advance(Millis(6_500));
    assert_eq!(stalled.map(|peer| world.closed(peer)), [Some(ConnectionEnd::Throttled); 4]);
    assert_eq!(world.frames(large).iter().map(|frame| frame.err).collect::<Vec<_>>(), [0]);
}

#[test]
fn pipelined_large_writes_are_taken_one_by_one_and_all_succeed() {
    let mut world = without_headroom(Options::default());
    let peers = [(); 8].map(|()| world.connect(0, 40_000).peer);
    let data = vec![b'x'; 500_000];
    world.hold_disk = true;
    for peer in peers {
        (0..3).for_each(|xid| world.ask(peer, xid, &set("/", &data)));
    }
    world.advance(Millis(3_000));
    let unread: usize = peers.iter().map(|&peer| world.unread(peer)).sum();
    assert!(unread > 20 * data.len(), "{unread}");
    world.hold_disk = false;
    world.settle();
    for peer in peers {
        let answers: Vec<_> = world.frames(peer).iter().map(|frame| (frame.xid, frame.err)).collect();
        assert_eq!(answers, [(0, 0), (1, 0), (2, 0)]);
    }
}

#[test]
fn the_events_of_many_ephemerals_arrive_in_order_unless_they_do_not_fit() {
    for (unsent_limit, fits) in [(1 << 20, true), (10_000, false)] {
        let mut world = without_headroom(Options { unsent_limit, ..Options::default() });
        let [owner, of_all, of_one] = [(); 3].map(|()| world.connect(0, 40_000).peer);
        let mut paths: Vec<String> = (0..1_200).map(|number| format!("/{number}")).collect();
        for path in &paths {
            world.must(owner, &create(path, EPHEMERAL));
        }
        world.must(of_all, &Request::AddWatch { path: "/".into(), mode: AddWatchMode::PersistentRecursive });
        world.must(of_one, &get("/7", true));
        world.audited.take();
        world.must(owner, &Request::CloseSession);
        let mut events =
            |peer| world.frames(peer).iter().filter_map(|frame| frame.event()).collect::<Vec<_>>();
        assert_eq!(events(of_one), [(EventType::NodeDeleted, "/7".to_owned())]);
        paths.sort();
        let expected: Vec<_> = paths.into_iter().map(|path| (EventType::NodeDeleted, path)).collect();
        assert_eq!(events(of_all) == expected, fits);
        assert_eq!(world.closed(of_all), (!fits).then_some(ConnectionEnd::NotReading));
        assert_eq!(world.audited.take().len(), expected.len());
    }
}
