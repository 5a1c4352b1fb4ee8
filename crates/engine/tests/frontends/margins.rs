//! Sessions that come near a limit are listed until the remedy.

use ostler_engine::MarginKind;
use ostler_types::time::Millis;
use ostler_wire::Request;
use ostler_wire::multi::WriteOp;

use crate::world::{Peer, World, create, get};

fn margins(world: &World) -> Vec<(MarginKind, u64)> {
    let all = world.recorder.margins(&world.state.read(), world.now);
    all.into_iter().map(|(kind, margin)| (kind, margin.left)).collect()
}

fn ping_after(world: &mut World, peer: Peer, ms: u64) {
    world.advance(Millis(ms));
    world.call(peer, -2, &Request::Ping);
}

#[test]
fn a_high_xid_is_listed_until_it_wraps() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    for (xid, left) in
        [(1_999_999_999, None), (i32::MAX - 5, Some(5)), (1, None), (i32::MAX, Some(0)), (i32::MIN, None)]
    {
        world.call(peer, xid, &get("/", false));
        (0..10).for_each(|_| ping_after(&mut world, peer, 3_000));
        assert_eq!(margins(&world), Vec::from_iter(left.map(|left| (MarginKind::Xids, left))));
    }
}

#[test]
fn a_silence_near_the_timeout_is_listed_for_ten_minutes_unless_the_server_stalled() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    ping_after(&mut world, peer, 7_000);
    world.stall(Millis(9_000));
    ping_after(&mut world, peer, 0);
    assert_eq!(margins(&world), []);
    ping_after(&mut world, peer, 9_000);
    assert_eq!(margins(&world), [(MarginKind::Silence, 1_000)]);
    (0..200).for_each(|_| ping_after(&mut world, peer, 3_000));
    assert_eq!(margins(&world), []);
}

#[test]
fn a_multi_near_the_size_limit_is_listed() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    world.must(peer, &create("/a", 0));
    let part = WriteOp::SetData { path: "/a".into(), data: Some(&[0; 100_000]), version: -1 };
    world.must(peer, &Request::Multi(vec![part.clone(); 8]));
    assert_eq!(margins(&world), []);
    world.must(peer, &Request::Multi(vec![part; 10]));
    assert!(matches!(margins(&world)[..], [(MarginKind::Request, 48_000..48_575)]));
}

#[test]
fn a_silence_lasts_until_the_reconnect() {
    for (away_ms, expected) in [(500, None), (2_000, Some((MarginKind::Silence, 1_000)))] {
        let mut world = World::new();
        let session = world.connect(0, 10_000);
        world.advance(Millis(7_000));
        world.cut(session.peer);
        world.settle();
        world.advance(Millis(away_ms));
        assert_eq!(margins(&world), []);
        world.resume(0, &session).unwrap();
        assert_eq!(margins(&world), Vec::from_iter(expected));
    }
}
