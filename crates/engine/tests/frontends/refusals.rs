//! The outcome of a refused request for each type of client.

use std::sync::atomic::Ordering::Relaxed;

use ostler_engine::ConnectionEnd;
use ostler_tree::{SizeLimits, Tenant};
use ostler_types::time::Millis;
use ostler_types::{ErrorCode, SessionId, Xid, Zxid};
use ostler_wire::multi::WriteOp;
use ostler_wire::{ConnectRequest, Request};

use crate::keeper::clickhouse;
use crate::tenants::{self, add, add_with, tenant};
use crate::world::{Peer, World, code, create, create_with, delete, get, set};

const TIMEOUT_MS: i32 = 4_000;
const TIMEOUT: Millis = Millis(TIMEOUT_MS as u64);

/// The znodes of the tenants' tests, and clients that are stock clients unless they say otherwise.
fn world() -> World {
    let world = tenants::world();
    world.room.sends_exact_errors.store(false, Relaxed);
    world
}

fn answers(world: &mut World, peer: Peer) -> Vec<(i32, i32)> {
    world.frames(peer).iter().filter(|frame| frame.xid > 0).map(|frame| (frame.xid, frame.err)).collect()
}

/// Lets time pass while the client sends pings. Its connection stays open, and no other request is answered.
fn wait(world: &mut World, peer: Peer, time: Millis) {
    for _ in 0..time.get() / 500 {
        world.ask(peer, Xid::PING.0, &Request::Ping);
        world.settle();
        assert_eq!((answers(world, peer), world.closed(peer)), (vec![], None));
        world.advance(Millis(500));
    }
}

/// Checks that a request and the read behind it wait without an answer, and succeed once `lift` has ended the cause.
fn check_delay(world: &mut World, peer: Peer, request: &Request<'_>, lift: impl FnOnce(&mut World)) {
    world.ask(peer, 1, request);
    world.ask(peer, 2, &get("/b", false));
    wait(world, peer, 2 * TIMEOUT);
    lift(world);
    world.advance(Millis(500));
    assert_eq!((answers(world, peer), world.closed(peer)), (vec![(1, 0), (2, 0)], None));
}

#[test]
fn a_stock_clients_write_waits_for_disk_space_or_memory_and_is_counted_once() {
    for set_resource in [World::set_room, World::set_memory] {
        let mut world = world();
        let peer = world.connect(0, TIMEOUT_MS).peer;
        set_resource(&mut world, false);
        check_delay(&mut world, peer, &create("/c", 0), |world| set_resource(world, true));
        assert!(world.exists("/c"));
        assert_eq!(world.stats[0].refused_full.get(), 1);
    }
}

#[test]
fn a_stock_client_waits_at_each_limit_of_its_tenant() {
    let Request::Create(new) = create("/a/new", 0) else { unreachable!() };
    let removal = WriteOp::Delete { path: "/a/2".into(), version: -1 };
    for request in [create("/a/new", 0), Request::Multi(vec![WriteOp::Create(new), removal])] {
        let mut world = world();
        add_with(&mut world, tenant(), SizeLimits { znodes: Some(4), bytes: None });
        let [peer, other] =
            [0, 1].map(|frontend| world.connect(frontend, [TIMEOUT_MS, 40_000][frontend]).peer);
        assert_eq!(world.call(peer, 9, &create("/a/1", 0))[0].err, code(ErrorCode::NodeExists));
        assert_eq!(world.call(peer, 9, &create("/a/no/child", 0))[0].err, code(ErrorCode::NoNode));
        check_delay(&mut world, peer, &request, |world| drop(world.must(other, &delete("/a/1"))));
    }
    for limited in [Tenant { max_watches: Some(1), ..tenant() }, Tenant { max_sessions: Some(1), ..tenant() }]
    {
        let mut world = world();
        add(&mut world, limited);
        let [peer, other] = [TIMEOUT_MS, 40_000].map(|timeout| world.connect(0, timeout).peer);
        world.must(other, &get("/a/1", true));
        check_delay(&mut world, peer, &get("/a/2", true), |world| world.cut(other));
    }
}

#[test]
fn the_size_of_a_multi_is_predicted_from_its_earlier_operations() {
    let mut world = world();
    add_with(&mut world, tenant(), SizeLimits { znodes: Some(5), bytes: None });
    let [peer, other] = [TIMEOUT_MS, 40_000].map(|timeout| world.connect(0, timeout).peer);
    let creates = ["/a/x", "/a/x/y"].map(|path| match create(path, 0) {
        Request::Create(create) => WriteOp::Create(create),
        _ => unreachable!(),
    });
    check_delay(&mut world, peer, &Request::Multi(creates.into()), |world| {
        drop(world.must(other, &delete("/a/1")))
    });
}

#[test]
fn a_stock_clients_backlog_proceeds_at_the_rate_of_its_tenant() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(10), ..tenant() });
    let peer = world.connect(0, TIMEOUT_MS).peer;
    (1..=35).for_each(|xid| world.ask(peer, xid, &set("/a", b"")));
    world.ask(peer, Xid::PING.0, &Request::Ping);
    world.advance(Millis(1_000));
    let mut frames = world.frames(peer);
    assert!(frames.len() < 29, "{frames:?}");
    world.advance(Millis(3_000));
    frames.extend(world.frames(peer));
    let expected = (1..=35).chain([Xid::PING.0]).map(|xid| (xid, 0));
    assert!(frames.iter().map(|frame| (frame.xid, frame.err)).eq(expected), "{frames:?}");
    assert_eq!(world.closed(peer), None);
}

#[test]
fn a_read_between_two_writes_does_not_share_the_delay_of_the_second() {
    let lack_of_space = |world: &mut World| world.leave_room_for_deletes();
    let rate = |world: &mut World| add(world, Tenant { max_writes_per_second: Some(1), ..tenant() });
    for impose in [lack_of_space, rate] {
        let mut world = world();
        impose(&mut world);
        let peer = world.connect(0, TIMEOUT_MS).peer;
        let deletes = ["/a/1", "/a/2", "/a/3"].map(|path| WriteOp::Delete { path: path.into(), version: -1 });
        world.ask(peer, 1, &Request::Multi(deletes.into()));
        world.ask(peer, 2, &get("/a", false));
        world.ask(peer, 3, &create("/a/x", 0));
        world.advance(Millis(100));
        assert_eq!(answers(&mut world, peer), [(1, 0), (2, 0)]);
        world.set_room(true);
        world.advance(Millis(3_000));
        assert_eq!(answers(&mut world, peer), [(3, 0)]);
    }
}

#[test]
fn after_ten_timeouts_a_stock_client_loses_its_connection_and_keeps_its_session() {
    let mut world = world();
    let session = world.connect(0, TIMEOUT_MS);
    world.set_memory(false);
    world.ask(session.peer, 1, &create("/c", 0));
    wait(&mut world, session.peer, 10 * TIMEOUT - Millis(500));
    world.advance(Millis(1_000));
    assert_eq!(
        (answers(&mut world, session.peer), world.closed(session.peer)),
        (vec![], Some(ConnectionEnd::Throttled))
    );
    world.set_memory(true);
    assert!(world.resume(1, &session).is_some() && !world.exists("/c"));
}

#[test]
fn a_delete_behind_a_large_delayed_write_ends_the_wait_after_one_timeout() {
    let mut world = world();
    let peer = world.connect(0, TIMEOUT_MS).peer;
    world.set_memory(false);
    world.room.headroom.store(0, Relaxed);
    world.ask(peer, 1, &create_with("/c", &[0; 900_000], 0));
    world.ask(peer, 2, &delete("/b"));
    wait(&mut world, peer, TIMEOUT - Millis(500));
    world.advance(Millis(1_000));
    assert_eq!((answers(&mut world, peer), world.closed(peer)), (vec![], Some(ConnectionEnd::Throttled)));
    assert!(world.exists("/b"), "only a prefix of a connection's writes is executed");
}

#[test]
fn delayed_writes_hold_up_no_other_connection_and_take_limited_memory() {
    let mut world = world();
    world.set_memory(false);
    world.room.headroom.store(0, Relaxed);
    let delayed = [(); 40].map(|()| {
        let peer = world.connect(0, 40_000).peer;
        world.ask(peer, 1, &create_with("/c", &[0; 1_000_000], 0));
        world.advance(Millis(300));
        peer
    });
    let waiting = delayed.iter().filter(|&&peer| world.closed(peer).is_none()).count();
    assert!((20..=33).contains(&waiting), "{waiting}");
    let checks = (0..1_000).map(|_| WriteOp::Check { path: "/a".into(), version: -1 });
    let removal = WriteOp::Delete { path: "/b".into(), version: -1 };
    let other = world.connect(0, TIMEOUT_MS).peer;
    world.ask(other, 1, &Request::Multi(checks.chain([removal]).collect()));
    world.advance(Millis(200));
    assert_eq!(answers(&mut world, other), [(1, 0)]);
}

#[test]
fn delayed_requests_do_not_keep_the_session_of_a_client_that_is_no_longer_read() {
    let mut world = world();
    let session = world.connect(0, TIMEOUT_MS);
    world.set_memory(false);
    (1..=5).for_each(|xid| world.ask(session.peer, xid, &create_with("/c", &[0; 200_000], 0)));
    world.advance(TIMEOUT + Millis(1_000));
    assert_eq!(world.closed(session.peer), Some(ConnectionEnd::Throttled));
    world.advance(TIMEOUT);
    assert!(!world.has_session(&session));
}

#[test]
fn stock_clients_take_turns_at_the_full_rate_of_their_tenant() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(5), ..tenant() });
    let mut clients = [(); 10].map(|()| (world.connect(0, TIMEOUT_MS).peer, 0));
    clients.iter().for_each(|&(peer, _)| world.ask(peer, 1, &set("/a", b"")));
    for _ in 0..200 {
        world.advance(Millis(50));
        for (peer, done) in &mut clients {
            if !answers(&mut world, *peer).is_empty() {
                *done += 1;
                world.ask(*peer, 1, &set("/a", b""));
            }
        }
    }
    assert!(clients.iter().all(|(_, done)| (4..=7).contains(done)), "{clients:?}");
}

#[test]
fn a_write_waits_for_any_debt_of_its_tenant() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(1), ..tenant() });
    let peer = world.connect(0, TIMEOUT_MS).peer;
    let check = || WriteOp::Check { path: "/a".into(), version: -1 };
    world.must(peer, &Request::Multi((0..10).map(|_| check()).collect()));
    world.ask(peer, 1, &set("/a", b""));
    wait(&mut world, peer, 2 * TIMEOUT);
    world.advance(Millis(2_500));
    assert_eq!(answers(&mut world, peer), [(1, 0)]);
}

#[test]
fn closing_the_session_does_not_wait_for_a_delayed_request() {
    let mut world = world();
    let session = world.connect(0, TIMEOUT_MS);
    world.set_memory(false);
    world.call(session.peer, 1, &create("/c", 0));
    world.ask(session.peer, 2, &Request::CloseSession);
    world.advance(Millis(300));
    assert!(world.closed(session.peer).is_some() && !world.has_session(&session) && !world.exists("/c"));
}

#[test]
fn a_session_beyond_the_limit_waits_without_a_deadline() {
    let mut world = world();
    add(&mut world, Tenant { max_sessions: Some(1), ..tenant() });
    let first = world.connect(0, 40_000).peer;
    world.must(first, &get("/a", false));
    let second = world.connect(0, 1_000).peer;
    world.ask(second, 1, &create("/a/new", 0));
    wait(&mut world, second, Millis(12_000));
    assert!(world.closed(second).is_none());
    world.ask(second, 2, &Request::CloseSession);
    world.advance(Millis(300));
    assert!(world.closed(second).is_some() && !world.exists("/a/new"));
}

#[test]
fn a_limit_that_only_apply_detects_costs_a_stock_client_its_connection() {
    let mut world = world();
    add_with(&mut world, tenant(), SizeLimits { znodes: Some(5), bytes: None });
    let peer = world.connect(0, TIMEOUT_MS).peer;
    world.ask(peer, 1, &create("/a/x", 0));
    world.ask(peer, 2, &create("/a/y", 0));
    world.advance(Millis(200));
    assert_eq!(answers(&mut world, peer), [(1, 0)]);
    assert_eq!(world.closed(peer), Some(ConnectionEnd::Throttled));
}

#[test]
fn other_clients_get_their_error_at_once_also_after_a_reconnect() {
    let mut world = world();
    let (first, keeper) = (world.connect_ostler(0, TIMEOUT_MS), clickhouse(&mut world).peer);
    world.set_memory(false);
    let error = |world: &mut World, peer| world.call(peer, 1, &create("/c", 0))[0].err;
    assert_eq!(error(&mut world, keeper), ostler_wire::keeper::OUT_OF_MEMORY);
    assert_eq!(error(&mut world, first.peer), code(ErrorCode::ThrottledOp));
    let second = world.resume(1, &first).unwrap();
    assert_eq!(error(&mut world, second.peer), code(ErrorCode::ThrottledOp));
}

#[test]
fn no_client_is_refused_before_the_other_servers_have_reported_their_disk_space() {
    let mut world = world();
    let peer = world.connect_ostler(0, TIMEOUT_MS).peer;
    world.set_room(false);
    world.room.awaits_space_reports.store(true, Relaxed);
    check_delay(&mut world, peer, &create("/c", 0), |world| world.set_room(true));
}

#[test]
fn a_client_that_is_ahead_of_the_server_is_not_told_that_its_session_has_expired() {
    let mut world = world();
    let (peer, mut bytes) = (world.open(0), Vec::new());
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid(9 << 32),
        timeout_ms: TIMEOUT_MS,
        session: SessionId(0x0200_0001_0000_0001),
        password: Some(&[7; 16]),
        read_only: Some(false),
    }
    .encode(&mut bytes);
    world.send(peer, &bytes);
    world.settle();
    assert_eq!((world.received(peer), world.closed(peer)), (vec![], Some(ConnectionEnd::ClientAhead)));
}
