//! Connection and request statistics for operators: `cons`, `srvr` and `mntr`.

use ostler_engine::{ConnectionEnd, ConnectionInfo, HistogramSnapshot};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, Request, SetWatches};

use crate::keeper::body;
use crate::world::{Options, World, code, create, get, set};

fn facts(world: &World) -> ConnectionInfo {
    world.frontends[0].connection_info(world.now).remove(0)
}

#[test]
fn every_kind_of_request_and_of_frame_is_counted_once() {
    let mut world = World::with(&Options { max_frame: 100, ..Options::default() });
    let peer = world.connect(0, 40_000).peer;
    let watches = SetWatches { data: vec!["/gone".into(); 20], ..SetWatches::default() };
    for (request, frames) in [
        (get("/", true), 1),
        (set("/", b"with an event"), 2),
        (set("/", &[0; 200]), 1),
        (Request::SetWatches(watches), 21),
    ] {
        let before = facts(&world);
        world.stats[0].reset();
        assert_eq!(world.call(peer, 1, &request).len() as u64, frames);
        let after = facts(&world);
        let counted =
            [after.received - before.received, after.sent - before.sent, after.answered - before.answered];
        assert_eq!(counted, [1, frames, 1], "{request:?}");
        assert_eq!([world.stats[0].received.get(), world.stats[0].sent.get()], [1, frames], "{request:?}");
    }
}

#[test]
fn a_login_is_counted_and_one_that_fails_ends_its_connection() {
    for (scheme, text, is_good) in [
        ("ostler", "reads=local", true),
        ("ostler", "reads=fast", false),
        ("digest", "u:p", true),
        ("other", "", false),
    ] {
        let mut world = World::new();
        let peer = world.connect(0, 40_000).peer;
        world.stats[0].reset();
        let login = Request::Auth { scheme: Some(scheme.into()), auth: Some(text.as_bytes()) };
        let told =
            (world.call(peer, -4, &login)[0].err, world.closed(peer), world.stats[0].auth_failed.get());
        let refused = (code(ErrorCode::AuthFailed), Some(ConnectionEnd::AuthFailed), 1);
        assert_eq!(told, if is_good { (0, None, 0) } else { refused }, "{login:?}");
        assert_eq!(world.stats[0].sent.get(), 1, "{login:?}");
    }
}

#[test]
fn writes_and_keepers_reads_count_for_their_paths() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    world.hold_disk = true;
    world.ask(peer, 1, &set("/", b""));
    world.ask_raw(peer, 2, 500, &body("/zookeeper", &[0, 0]));
    world.settle();
    world.stall(Millis(30));
    world.hold_disk = false;
    world.settle();
    let mut paths = world.frontends[0].path_stats(world.now);
    paths.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    let told: Vec<_> = paths.iter().map(|of| (&*of.path, of.writes_per_s > 0.0, of.latency_max_ms)).collect();
    assert_eq!(told, [("/", true, 30), ("/zookeeper", false, 30)]);
}

#[test]
fn a_connection_reports_its_last_reply_and_latencies_until_reset() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    world.frontends[0].reset_connection_stats();
    for (xid, latency) in [(1, 30), (2, 20)] {
        world.hold_disk = true;
        world.ask(peer, xid, &set("/", b""));
        world.settle();
        world.stall(Millis(latency));
        world.hold_disk = false;
        world.settle();
    }
    assert_eq!(facts(&world).min_latency_ms, 20);
    let zxid = Zxid(world.frames(peer)[1].zxid);
    // The reply to an unknown operation has no zxid, and this xid is a reserved one.
    world.ask_raw(peer, Xid::PING.0, 999, b"");
    world.settle();
    world.stall(Millis(7));
    let told = facts(&world);
    assert_eq!(
        (told.last_xid, told.last_zxid, told.last_response_ago_ms),
        (Some(Xid(2)), zxid, Some(Millis(7)))
    );
    assert_eq!((told.answered, told.total_latency_ms, told.max_latency_ms), (3, 50, 30));
    assert_eq!((told.reading, told.writing), (true, false));

    world.frontends[0].reset_connection_stats();
    let told = facts(&world);
    assert_eq!((told.received, told.sent, told.last_op, told.last_response_ago_ms), (0, 0, None, None));
    assert_eq!(told.age_ms, Millis(57));
    world.takes(peer, 0);
    world.call(peer, 3, &get("/", false));
    assert_eq!((facts(&world).last_op, facts(&world).writing), (Some(OpCode::GetData), true));
}

#[test]
fn sizes_of_frames_events_and_ends_are_counted_until_they_are_reset() {
    let mut world = World::new();
    let [first, second] = [(); 2].map(|()| world.connect(0, 40_000).peer);
    let stats = world.stats[0].clone();
    let sizes = || [&stats.min_frame, &stats.last_frame.0, &stats.max_frame].map(|gauge| gauge.get());
    assert_eq!(sizes(), [0; 3], "handshakes do not count");
    // A header has 16 bytes, and a Stat 68.
    let exists = Request::Exists { path: "/".into(), watch: false };
    for (request, expected) in
        [(create("/a", 0), [22; 3]), (exists, [22, 84, 84]), (Request::Ping, [16, 16, 84])]
    {
        world.call(first, 1, &request);
        assert_eq!(sizes(), expected, "{request:?}");
    }

    world.must(first, &get("/a", true));
    world.must(second, &get("/a", true));
    world.call(first, 1, &set("/a", b""));
    assert_eq!(stats.last_frame.1.get(), world.now.get());
    let told = || {
        stats
            .notified
            .each_ref()
            .map(|tally| HistogramSnapshot::of([tally], MonoTime::ZERO))
            .map(|spread| (spread.count, spread.sum))
    };
    assert_eq!((told(), stats.watches.get()), ([(0, 0), (0, 0), (1, 2), (0, 0)], 0));

    world.cut(first);
    let sent = stats.sent.get();
    world.call(second, 1, &Request::CloseSession);
    assert_eq!(stats.sent.get(), sent + 1);
    let ends: Vec<_> = stats.closed_by_reason().filter(|&(_, count)| count > 0).collect();
    assert_eq!((ends, stats.dropped()), (vec![("peer_closed", 1), ("session_closed", 1)], 1));
    assert!(stats.closed_by_reason().all(|(name, _)| name != "server_ended"), "nobody is left to count it");

    stats.reset();
    assert_eq!((sizes(), told(), stats.dropped(), stats.received.get()), ([0; 3], [(0, 0); 4], 0, 0));
}

#[test]
fn pages_list_each_connection_once() {
    let mut world = World::new();
    let mut sessions = Vec::from_iter((0..7).map(|_| world.connect(0, 4_000)));
    for closed in sessions.drain(2..4) {
        world.call(closed.peer, 1, &Request::CloseSession);
    }
    let (mut listed, mut next) = (Vec::new(), Some(ostler_engine::ConnId(0)));
    while let Some(first) = next {
        let (page, rest) = world.frontends[0].connection_page(first, 2, world.now);
        assert!(page.len() <= 2);
        listed.extend(page.iter().map(|connection| connection.session));
        next = rest;
    }
    assert_eq!(listed, Vec::from_iter(sessions.iter().map(|session| session.id)));
}
