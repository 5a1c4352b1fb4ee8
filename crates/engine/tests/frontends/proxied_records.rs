//! The records and counters of a proxy's connections.

use std::sync::atomic::Ordering::Relaxed;

use ostler_engine::ConnectionEnd;
use ostler_types::time::Millis;
use ostler_types::{ErrorCode, SessionId, Xid, Zxid};
use ostler_wire::ConnectRequest;
use ostler_wire::fence::Fence;
use ostler_wire::proxy::{Hello, MoveReason, PROXY_XID, STATUS_REQUEST, Status};
use ostler_wire::replay::ReplayStep;

use crate::records::{connect_as, path, read};
use crate::world::{Options, Peer, Session, World, code, create, create_with, data_of};

pub fn connect_proxy(world: &mut World, resume: Option<&Session>, moved: Option<MoveReason>) -> Session {
    let peer = greet(world, resume, Hello { moved, ..Hello::default() }, None);
    let (id, timeout_ms, password) = world.handshake_answer(peer).unwrap();
    Session { peer, id, password: password.unwrap().try_into().unwrap(), timeout_ms }
}

/// Sends a proxy's handshake.
pub fn greet(world: &mut World, resume: Option<&Session>, hello: Hello<'_>, fence: Option<Fence>) -> Peer {
    let (peer, mut bytes) = (world.open(1), Vec::new());
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 4_000,
        session: resume.map_or(SessionId::NONE, |session| session.id),
        password: Some(resume.map_or(&[0; 16], |session| &session.password)),
        read_only: Some(false),
    }
    .encode(&mut bytes);
    hello.append_to(&mut bytes);
    fence.inspect(|fence| fence.append_to(&mut bytes));
    world.send(peer, &bytes);
    world.settle();
    peer
}

#[test]
fn a_move_is_recorded_with_its_reason() {
    let mut world = World::new();
    let admin = connect_as(&mut world, b"ops:ops");
    let session = connect_proxy(&mut world, None, None);
    world.cut(session.peer);
    connect_proxy(&mut world, Some(&session), Some(MoveReason::Rebalanced));
    let record = read(&mut world, admin, &path(&session));
    let [first, second] = [0, 1].map(|at| &record["connections"][at]);
    assert_eq!([&first["is_proxied"], &second["is_proxied"]], [true; 2]);
    assert_eq!((first.get("move_reason"), &second["move_reason"]), (None, &"rebalanced".into()));
}

#[test]
fn the_status_shows_whether_the_server_is_degraded() {
    let mut world = World::new();
    let peer = world.open(0);
    for is_degraded in [true, false] {
        world.ensemble.set_degradation(is_degraded.then_some(ostler_engine::Degradation::General));
        world.send(peer, STATUS_REQUEST);
        world.turn_frontend(0);
        let (status, details) = Status::decode_with_details(&world.received(peer)[4..]).unwrap();
        assert_eq!((status.is_serving, details.unwrap().is_degraded), (true, is_degraded));
    }
}

#[test]
fn the_end_of_a_status_connection_is_no_failure() {
    let mut world = World::new();
    let [closed, abandoned, mute] = [0; 3].map(|frontend| world.open(frontend));
    for peer in [closed, abandoned] {
        world.send(peer, STATUS_REQUEST);
    }
    world.settle();
    world.cut(closed);
    world.advance(Millis(25_000));
    let ends = [abandoned, mute].map(|peer| world.closed(peer));
    assert_eq!(ends, [Some(ConnectionEnd::StatusAnswered), Some(ConnectionEnd::NoSession)]);
    let stats = &world.stats[0];
    let ends: Vec<_> = stats.closed_by_reason().filter(|&(_, count)| count > 0).collect();
    assert_eq!(ends, [("no_session", 1), ("status_answered", 2)]);
    assert_eq!((stats.dropped(), stats.sessionless_closed.get()), (0, 1));
}

#[test]
fn a_replay_gives_a_stock_client_the_quota_error_that_its_lost_reply_had() {
    let mut world = World::with(&Options { enforce_quota: true, ..Options::default() });
    world.room.sends_exact_errors.store(false, Relaxed);
    let operator = world.connect(0, 40_000).peer;
    world.must(operator, &create("/a", 0));
    world.must(operator, &create("/zookeeper/quota/a", 0));
    let limits = b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=1";
    world.must(operator, &create_with("/zookeeper/quota/a/zookeeper_limits", limits, 0));
    world.must(operator, &create_with("/zookeeper/quota/a/zookeeper_stats", b"count=0,bytes=0", 0));

    let session = connect_proxy(&mut world, None, None);
    let xid = Xid::telling(1, 0).0;
    let frames = world.call(session.peer, xid, &create("/a/x", 0));
    let lost = frames.iter().find(|frame| frame.xid == xid).unwrap();
    assert_eq!(lost.err, code(ErrorCode::QuotaExceeded));
    world.cut(session.peer);

    let peer = connect_proxy(&mut world, Some(&session), Some(MoveReason::ConnectionLost)).peer;
    let mut steps = Vec::new();
    ReplayStep::From(Zxid(lost.zxid - 1)).encode(PROXY_XID, &mut steps);
    ReplayStep::Write(Zxid(lost.zxid)).encode(PROXY_XID, &mut steps);
    world.send(peer, &steps);
    world.settle();
    let frames = world.frames(peer);
    let replayed = frames.iter().rfind(|frame| frame.xid == PROXY_XID.0).unwrap();
    assert_eq!(replayed.err, 0);
    assert_eq!(data_of(replayed), lost.err.to_be_bytes());
}
