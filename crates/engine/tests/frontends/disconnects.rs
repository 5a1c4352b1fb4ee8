//! An operator closes the connection of a session.

use ostler_engine::ConnectionEnd;
use ostler_tree::Settings;
use ostler_types::ErrorCode;
use ostler_types::time::Millis;
use ostler_wire::Request;

use crate::proxied_records::connect_proxy;
use crate::records::{connect_as, path, read};
use crate::world::{EPHEMERAL, Options, Peer, Session, World, create, create_with, delete, get};

const CONNECTIONS: &str = "/zookeeper/ostler/connections";

fn request_close(world: &mut World, operator: Peer, kind: &str, session: &Session) {
    world.ask(operator, 5, &delete(&format!("{CONNECTIONS}/{kind}/{}", session.id)));
}

fn close(world: &mut World, operator: Peer, kind: &str, session: &Session) -> Option<ErrorCode> {
    request_close(world, operator, kind, session);
    world.settle();
    world.advance(Millis(100));
    ErrorCode::from_code(world.frames(operator)[0].err)
}

#[test]
fn the_close_is_audited_and_the_session_survives() {
    let mut world = World::new();
    let operator = connect_as(&mut world, b"super:admin");
    let session = world.connect(1, 4_000);
    world.must(session.peer, &create("/e", EPHEMERAL));
    world.audited.take();
    assert_eq!(close(&mut world, operator, "direct", &session), None);
    assert_eq!(world.closed(session.peer), Some(ConnectionEnd::Rebalanced));
    let audited = world.audited.take();
    let entry = format!("delete {CONNECTIONS}/direct/{}: invoked", session.id);
    assert!(matches!(&audited[..], [line] if line.ends_with(&entry)), "{audited:?}");
    assert_eq!(close(&mut world, operator, "direct", &session), Some(ErrorCode::NoNode));
    assert!(world.resume(0, &session).is_some() && world.exists("/e"));
    let record = read(&mut world, operator, &path(&session));
    assert_eq!([&record["connections"][0]["end"], &record["connections"][0]["finding"]], ["rebalanced"; 2]);
}

#[test]
fn writes_in_flight_are_answered_first() {
    let mut world = World::new();
    let operator = connect_as(&mut world, b"super:admin");
    let session = world.connect(1, 4_000);
    request_close(&mut world, operator, "direct", &session);
    (1..=3).for_each(|xid| world.ask(session.peer, xid, &create(&format!("/n{xid}"), 0)));
    world.ask(session.peer, 4, &get("/n3", false));
    world.settle();
    world.advance(Millis(100));
    let replies: Vec<_> = world.frames(session.peer).iter().map(|frame| frame.err).collect();
    assert_eq!((replies, world.closed(session.peer)), (vec![0; 4], Some(ConnectionEnd::Rebalanced)));
}

#[test]
fn the_close_waits_for_a_slow_reader_but_only_for_a_third_of_the_timeout() {
    for (pause_ms, is_complete) in [(500, true), (1_500, false)] {
        let mut world = World::new();
        let operator = connect_as(&mut world, b"super:admin");
        let session = world.connect(1, 4_000);
        world.must(session.peer, &create_with("/large", &vec![0; 500_000], 0));
        world.takes(session.peer, 0);
        // The reads wait behind the write, so all are received before the output fills up.
        world.ask(session.peer, 1, &create("/first", 0));
        (2..=20).for_each(|xid| world.ask(session.peer, xid, &get("/large", false)));
        assert_eq!(close(&mut world, operator, "direct", &session), None);
        world.advance(Millis(pause_ms));
        world.takes(session.peer, usize::MAX);
        world.advance(Millis(200));
        assert_eq!(world.closed(session.peer), Some(ConnectionEnd::Rebalanced));
        assert_eq!(world.frames(session.peer).len() == 20, is_complete, "after {pause_ms} ms");
    }
}

#[test]
fn only_the_super_user_closes_and_only_the_named_kind_of_client() {
    let mut world = World::with(&Options { feature_level: Settings::EXPIRY_EVIDENCE, ..Options::default() });
    let (admin, operator) = (connect_as(&mut world, b"ops:ops"), world.connect(0, 40_000));
    world.call(
        operator.peer,
        -4,
        &Request::Auth { scheme: Some("digest".into()), auth: Some(b"super:admin") },
    );
    let (keeper, proxied) = (world.connect(1, 4_000), connect_proxy(&mut world, None, None));
    world.must(keeper.peer, &get("/keeper/feature_flags", false));
    world.advance(Millis(200));
    let list = read(&mut world, admin, CONNECTIONS);
    assert_eq!([&list["direct"]["count"], &list["keeper"]["count"], &list["proxied"]], [2, 1, 1]);
    assert_eq!(close(&mut world, admin, "keeper", &keeper), Some(ErrorCode::NoAuth));
    for (kind, session) in
        [("direct", &keeper), ("direct", &proxied), ("keeper", &proxied), ("proxied", &proxied)]
    {
        assert_eq!(close(&mut world, operator.peer, kind, session), Some(ErrorCode::NoNode), "{kind}");
        assert_eq!(world.closed(session.peer), None);
    }
    assert_eq!(close(&mut world, operator.peer, "direct", &operator), Some(ErrorCode::BadArguments));
    assert_eq!(close(&mut world, operator.peer, "keeper", &keeper), None);
    world.advance(Millis(6_000));
    assert_eq!(read(&mut world, admin, &path(&keeper))["end"]["evidence"]["finding"], "rebalanced");
}
