//! The records and counters of a proxy's connections.

use ostler_engine::ConnectionEnd;
use ostler_types::time::Millis;
use ostler_types::{SessionId, Zxid};
use ostler_wire::ConnectRequest;
use ostler_wire::proxy::{Hello, MoveReason, STATUS_REQUEST};

use crate::records::{connect_as, path, read};
use crate::world::{Session, World};

pub fn connect_proxy(world: &mut World, resume: Option<&Session>, moved: Option<MoveReason>) -> Session {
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
    Hello { moved, ..Hello::default() }.append_to(&mut bytes);
    world.send(peer, &bytes);
    world.settle();
    let (id, timeout_ms, password) = world.handshake_answer(peer).unwrap();
    Session { peer, id, password: password.unwrap().try_into().unwrap(), timeout_ms }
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
