//! Back-pressure and oversized requests: memory stays bounded, and no well-behaved client is disconnected.

use ostler_engine::ConnectionEnd;
use ostler_tree::EndCause;
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode};
use ostler_wire::{OpCode, Request};

use crate::world::{Options, World, code, create, create_with, data_of, get, set};

#[test]
fn an_oversized_frame_is_rejected_in_order_and_the_connection_survives() {
    let mut world = World::with(&Options { max_frame: 1_000, ..Options::default() });
    let s = world.connect(0, 10_000);
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/a", 0));
    world.ask(s.peer, 2, &set("/a", &[b'x'; 5_000]));
    world.ask(s.peer, 3, &get("/a", false));
    world.ask_raw(s.peer, 4, 999, &[0; 200_000]);
    world.ask(s.peer, 5, &set("/a", &[b'y'; 900]));
    world.settle();
    assert_eq!(world.frames(s.peer), []);
    world.hold_disk = false;
    world.settle();
    let frames = world.frames(s.peer);
    let seen: Vec<_> = frames.iter().map(|f| (f.xid, f.err)).collect();
    let too_large = code(ErrorCode::BadArguments);
    assert_eq!(seen, [(1, 0), (2, too_large), (3, 0), (4, too_large), (5, 0)]);
    assert_eq!(world.stats[0].oversized.get(), 2);
}

#[test]
fn oversized_frames_may_arrive_in_any_pieces() {
    let mut world = World::with(&Options { max_frame: 100, ..Options::default() });
    let s = world.connect(0, 10_000);
    let mut bytes = vec![];
    set("/", &[b'x'; 300]).encode(ostler_types::Xid(1), &mut bytes);
    get("/", false).encode(ostler_types::Xid(2), &mut bytes);
    for size in [1, 3, 5, 7, 11, 50] {
        for piece in bytes.chunks(size) {
            world.send(s.peer, piece);
            world.settle();
        }
        let seen: Vec<_> = world.frames(s.peer).iter().map(|f| (f.xid, f.err)).collect();
        assert_eq!(seen, [(1, code(ErrorCode::BadArguments)), (2, 0)], "in pieces of {size}");
    }
}

#[test]
fn a_limit_smaller_than_a_header_breaks_nothing() {
    let mut world = World::with(&Options { max_frame: 4, ..Options::default() });
    let s = world.connect(0, 10_000);
    world.send(s.peer, &[0, 0, 0, 6, 0, 0, 0, 1, 0, 0]);
    world.settle();
    assert_eq!(world.closed(s.peer), Some(ConnectionEnd::BadFrame));
    let s = world.connect(0, 10_000);
    assert_eq!(world.call(s.peer, 1, &get("/", false))[0].err, code(ErrorCode::BadArguments));
    world.call(s.peer, -2, &Request::Ping);
    assert_eq!(world.closed(s.peer), None);
}

#[test]
fn unknown_and_internal_operations_are_answered() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    let own = [OpCode::DeleteContainer, OpCode::CreateSession, OpCode::Check].map(OpCode::code);
    for op in own.into_iter().chain([0, -1, 10, 23, 99, 108, i32::MIN, i32::MAX]) {
        world.ask_raw(s.peer, 9, op, b"\0\0\0\x01/");
        world.settle();
        let frames = world.frames(s.peer);
        assert_eq!(frames.len(), 1);
        assert_eq!((frames[0].xid, frames[0].zxid, frames[0].err), (9, -1, code(ErrorCode::Unimplemented)));
    }
    world.must(s.peer, &get("/", false));
}

#[test]
fn undecodable_bodies_are_answered_for_every_operation() {
    let mut world = World::new();
    let bodies = [&b""[..], &[0xff; 40], &[0x7f; 40], b"\0\0\0\x02\xc3\x28\0\0\0\0"];
    let bad = (0, Some(ConnectionEnd::BadFrame));
    let answered = (1, None);
    for &op in OpCode::ALL {
        // Number of replies, and the end of the connection. A closeSession has no body that could be wrong. A broken
        // authentication packet leaves the client's identity unknown, so the connection ends. No other request ends it.
        let expected = match op {
            OpCode::CloseSession => [(1, Some(ConnectionEnd::SessionEnded(EndCause::Closed))); 4],
            // The second is a packet with null for everything.
            OpCode::Auth => [bad, (1, Some(ConnectionEnd::AuthFailed)), bad, bad],
            // The second is a null token and the last one of two bytes.
            OpCode::Sasl => [bad, answered, bad, answered],
            _ => [answered; 4],
        };
        for (body, expected) in bodies.iter().zip(expected) {
            let s = world.connect(0, 10_000);
            world.ask_raw(s.peer, 5, op.code(), body);
            world.settle();
            let seen = (world.frames(s.peer).len(), world.closed(s.peer));
            assert_eq!(seen, expected, "{op:?} {body:x?}");
        }
    }
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/still-alive", 0));
}

#[test]
fn negative_lengths_and_frames_without_a_header_close_the_connection() {
    let mut world = World::new();
    for bytes in [&[0xff; 4][..], &[0x80, 0, 0, 0], &[0, 0, 0, 0], &[0, 0, 0, 7, 1, 2, 3, 4, 5, 6, 7]] {
        let s = world.connect(0, 10_000);
        world.send(s.peer, bytes);
        world.settle();
        assert_eq!(world.closed(s.peer), Some(ConnectionEnd::BadFrame), "{bytes:x?}");
        assert!(world.resume(0, &s).is_some());
    }
}

#[test]
fn past_the_outstanding_limit_sockets_are_paused_and_no_client_starves() {
    let mut world = World::with(&Options { frontends: 1, outstanding_limit: 10, ..Options::default() });
    let (greedy, modest) = (world.connect(0, 2_000), world.connect(0, 2_000));
    world.must(modest.peer, &create("/a", 0));
    world.hold_disk = true;
    for xid in 0..8_000 {
        world.ask(greedy.peer, xid, &set("/a", b"x"));
    }
    world.settle();
    assert!(world.unread(greedy.peer) > 0, "the socket is left alone");
    assert!(world.stats[0].outstanding.get() <= 10);
    // Another connection always has one request in flight.
    world.ask(modest.peer, 1, &set("/a", b"y"));
    world.settle();
    assert_eq!(world.unread(modest.peer), 0);
    // No session expires while its socket is not read.
    for _ in 0..100 {
        world.ask(modest.peer, -2, &Request::Ping);
        world.advance(Millis(100));
    }
    assert!(world.has_session(&greedy));
    world.hold_disk = false;
    world.settle();
    let xids: Vec<i32> = world.frames(greedy.peer).iter().map(|f| f.xid).collect();
    assert_eq!(xids, (0..8_000).collect::<Vec<_>>());
    assert_eq!(world.unread(greedy.peer), 0);
    assert_eq!(world.stats[0].outstanding.get(), 0);
}

#[test]
fn past_the_outstanding_limit_connections_take_turns_and_each_has_one_in_flight() {
    let mut world = World::with(&Options { frontends: 1, outstanding_limit: 4, ..Options::default() });
    let sessions: Vec<_> = (0..20).map(|_| world.connect(0, 10_000)).collect();
    world.must(sessions[0].peer, &create("/a", 0));
    world.hold_disk = true;
    for s in &sessions {
        for xid in 0..4_000 {
            world.ask(s.peer, xid, &set("/a", b"x"));
        }
    }
    world.settle();
    // The first connections have as many requests in flight as the frontend may hold. Each of the others still has one.
    let facts = world.frontends[0].connection_info(world.now);
    assert!(facts.iter().all(|f| !f.reading && f.outstanding >= 1), "{facts:?}");
    assert_eq!(facts.iter().map(|f| f.outstanding).sum::<usize>(), 4 + 19);
    // A connection that closes frees no capacity, and the others keep their positions in the queue.
    world.cut(sessions[3].peer);
    world.hold_disk = false;
    world.settle();
    for (i, s) in sessions.iter().enumerate().filter(|(i, _)| *i != 3) {
        let xids: Vec<i32> = world.frames(s.peer).iter().map(|f| f.xid).collect();
        assert_eq!(xids, (0..4_000).collect::<Vec<_>>(), "client {i}");
        assert_eq!(world.unread(s.peer), 0);
    }
}

#[test]
fn shutdown_visits_each_connection_once() {
    let mut world = World::with(&Options { frontends: 1, outstanding_limit: 1, ..Options::default() });
    let now = world.now;
    let frontend = &mut world.frontends[0];
    // If every close rescanned the other connections, this would take minutes.
    let ids: Vec<_> = (0..200_000).map(|_| frontend.open("127.0.0.1:4000".parse().unwrap(), now)).collect();
    frontend.begin_shutdown();
    for id in ids {
        assert!(frontend.is_closing(id) && !frontend.wants_read(id));
        frontend.output_progress(id, now);
        assert!(frontend.remove(id, ConnectionEnd::Shutdown, now).is_some());
    }
    assert_eq!(frontend.connection_ids(), []);
}

#[test]
fn input_ahead_of_the_session_stays_in_the_socket() {
    let mut world = World::with(&Options { frontends: 1, ..Options::default() });
    world.hold_disk = true;
    let peer = world.open(0);
    world.ask_session(peer, 10_000, None);
    for xid in 0..100 {
        world.ask(peer, xid, &create_with("/a", &[b'x'; 100_000], 0));
    }
    world.settle();
    assert!(world.unread(peer) > 9 << 20, "{} bytes are left in the socket", world.unread(peer));
    world.hold_disk = false;
    world.settle();
    assert!(world.handshake_answer(peer).is_some());
    let xids: Vec<i32> = world.frames(peer).iter().map(|f| f.xid).collect();
    assert_eq!(xids, (0..100).collect::<Vec<_>>());
}

#[test]
fn deferred_requests_hold_bounded_memory() {
    let mut world = World::with(&Options { frontends: 1, outstanding_limit: 100_000, ..Options::default() });
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/a", 0));
    world.hold_disk = true;
    let big = vec![b'x'; 1_000_000];
    world.ask(s.peer, 0, &set("/a", b"first"));
    world.ask(s.peer, 1, &get("/a", false));
    for xid in 2..102 {
        world.ask(s.peer, xid, &set("/a", &big));
    }
    world.settle();
    assert!(world.unread(s.peer) > 50 << 20, "100 MB of waiting requests were taken in");
    world.hold_disk = false;
    world.settle();
    let xids: Vec<i32> = world.frames(s.peer).iter().map(|f| f.xid).collect();
    assert_eq!(xids, (0..102).collect::<Vec<_>>());
}

#[test]
fn answers_to_requests_that_waited_are_made_no_faster_than_they_are_taken() {
    for outstanding_limit in [20, 1_000] {
        let mut world = World::with(&Options { frontends: 1, outstanding_limit, ..Options::default() });
        let s = world.connect(0, 40_000);
        world.must(s.peer, &create_with("/a", &vec![b'x'; 500_000], 0));
        world.must(s.peer, &create("/b", 0));
        world.hold_disk = true;
        world.takes(s.peer, 0);
        for xid in 0..200 {
            let request = if xid % 50 == 0 { set("/b", b"x") } else { get("/a", false) };
            world.ask(s.peer, xid, &request);
        }
        world.settle();
        world.hold_disk = false;
        world.settle();
        assert!(world.unsent(s.peer) < 2 << 20, "{} bytes wait for the client", world.unsent(s.peer));
        world.takes(s.peer, 700_000);
        world.advance(Millis(500));
        assert!(world.unsent(s.peer) < 2 << 20, "{} bytes wait for the client", world.unsent(s.peer));
        world.takes(s.peer, usize::MAX);
        world.settle();
        let xids: Vec<i32> = world.frames(s.peer).iter().map(|f| f.xid).collect();
        assert_eq!(xids, (0..200).collect::<Vec<_>>());
    }
}

#[test]
fn a_slow_reader_is_paused_and_resumes_when_it_catches_up() {
    let mut world = World::new();
    let s = world.connect(0, 4_000);
    world.must(s.peer, &create_with("/a", &vec![b'x'; 500_000], 0));
    world.takes(s.peer, 0);
    for xid in 0..20 {
        world.ask(s.peer, xid, &get("/a", false));
    }
    // With enough unsent output, the frontend does not read the socket.
    world.send(s.peer, &[]);
    world.settle();
    let held = world.frontends[0].connection_info(world.now)[0].clone();
    assert!(!held.reading && held.writing);
    // The client reads slowly for longer than its timeout, and its session does not expire.
    world.takes(s.peer, 50_000);
    for _ in 0..100 {
        world.advance(Millis(100));
    }
    world.takes(s.peer, usize::MAX);
    world.settle();
    let frames = world.frames(s.peer);
    assert_eq!(frames.iter().map(|f| f.xid).collect::<Vec<_>>(), (0..20).collect::<Vec<_>>());
    assert!(frames.iter().all(|f| data_of(f).len() == 500_000));
    assert!(world.has_session(&s));
}

#[test]
fn one_answer_that_takes_longer_than_the_timeout_does_not_expire_its_session() {
    let mut world = World::with(&Options { max_frame: 64 << 20, ..Options::default() });
    let s = world.connect(0, 2_000);
    world.must(s.peer, &create_with("/a", &vec![b'x'; 20 << 20], 0));
    world.takes(s.peer, 100_000);
    world.ask(s.peer, 1, &get("/a", false));
    world.advance(Millis(8_000));
    assert!(world.has_session(&s), "it takes 2 MB a second without a pause");
    world.takes(s.peer, usize::MAX);
    world.settle();
    assert_eq!(world.frames(s.peer).len(), 1);
}

#[test]
fn a_client_that_takes_nothing_expires_although_it_is_not_read_from() {
    let mut world = World::new();
    let (s, other) = (world.connect(0, 2_000), world.connect(0, 2_000));
    world.must(s.peer, &create_with("/a", &vec![b'x'; 900_000], 0));
    world.takes(s.peer, 0);
    for xid in 0..5 {
        world.ask(s.peer, xid, &get("/a", false));
    }
    for _ in 0..10 {
        world.ask(other.peer, -2, &Request::Ping);
        world.advance(Millis(500));
    }
    assert!(!world.has_session(&s) && world.has_session(&other));
}

#[test]
fn many_large_replies_are_built_sequentially_without_disconnects() {
    for waiting in [false, true] {
        let options =
            Options { frontends: 1, outstanding_limit: 100_000, unsent_limit: 1 << 20, ..Options::default() };
        let mut world = World::with(&options);
        let sessions: Vec<_> = (0..40).map(|_| world.connect(0, 10_000)).collect();
        world.must(sessions[0].peer, &create_with("/a", &[b'x'; 200_000], 0));
        world.must(sessions[0].peer, &create("/b", 0));
        world.hold_disk = true;
        for s in &sessions {
            if waiting {
                world.ask(s.peer, 0, &set("/b", b"x"));
            }
            for xid in 1..6 {
                world.ask(s.peer, xid, &get("/a", false));
            }
        }
        world.settle();
        world.hold_disk = false;
        world.settle();
        for s in &sessions {
            let xids: Vec<i32> = world.frames(s.peer).iter().map(|f| f.xid).collect();
            assert_eq!(xids, (i32::from(!waiting)..6).collect::<Vec<_>>());
            assert_eq!((world.closed(s.peer), world.unread(s.peer)), (None, 0));
        }
    }
}

#[test]
fn a_watcher_that_never_reads_is_closed_past_the_limit() {
    let mut world = World::new();
    let (s, writer) = (world.connect(0, 40_000), world.connect(1, 40_000));
    let watch = Request::AddWatch { path: "/".into(), mode: AddWatchMode::PersistentRecursive };
    world.must(s.peer, &watch);
    world.takes(s.peer, 0);
    let name = format!("/{}", "n".repeat(200_000));
    world.must(writer.peer, &create(&name, 0));
    for round in 0..500 {
        for xid in 0..2 {
            world.ask(writer.peer, xid, &set(&name, b"x"));
        }
        world.settle();
        world.frames(writer.peer);
        if world.closed(s.peer).is_some() {
            assert!(round > 100, "64 MB may pile up");
            break;
        }
    }
    assert_eq!(world.closed(s.peer), Some(ConnectionEnd::NotReading), "it is gone, not only marked");
    assert!(world.has_session(&s), "the session waits for a reconnect");
}

#[test]
fn large_requests_of_many_connections_also_wait_for_capacity() {
    let mut world = World::new();
    let first = world.connect(0, 30_000);
    world.must(first.peer, &create("/a", 0));
    let peers: Vec<_> = (0..150).map(|_| world.connect(0, 30_000).peer).collect();
    world.hold_disk = true;
    let large = vec![b'x'; 1_000_000];
    for &peer in &peers {
        world.ask(peer, 1, &set("/a", &large));
    }
    world.settle();
    let facts = world.frontends[0].connection_info(world.now);
    let taken = facts.iter().filter(|c| c.outstanding > 0).count();
    assert!((128..=140).contains(&taken), "{taken} of 150 MB were taken in");
    // Small requests and heartbeats are served.
    world.must(first.peer, &get("/a", false));
    assert_eq!(world.call(first.peer, -2, &Request::Ping).len(), 1);
    world.hold_disk = false;
    world.settle();
    for &peer in &peers {
        let answers: Vec<_> = world.frames(peer).iter().map(|f| (f.xid, f.err)).collect();
        assert_eq!(answers, [(1, 0)]);
    }
}
