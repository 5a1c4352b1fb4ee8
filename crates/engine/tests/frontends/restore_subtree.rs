//! The super user restores a subtree from steps that are stored in several znodes.

use ostler_types::{ErrorCode, EventType, NodeKind, Perms};
use ostler_wire::put_back::{self, Act, Step};
use ostler_wire::{AclEntry, OpCode, Request, Response};

use crate::world::{EPHEMERAL, Options, Peer, World, code, create_with, delete, get, set};

const PIECES: &str = "/steps-";

fn world() -> World {
    World::with(&Options { feature_level: 2, ..Options::default() })
}

fn super_user(world: &mut World) -> Peer {
    let peer = world.connect(0, 40_000).peer;
    world.ask(peer, -4, &Request::Auth { scheme: Some("digest".into()), auth: Some(b"super:admin") });
    world.settle();
    assert_eq!(world.frames(peer)[0].err, 0);
    peer
}

fn step(path: String, act: Act<'static>) -> Step<'static> {
    Step { path: path.into(), act }
}

/// A znode with 200 of its original 300 children.
fn steps() -> Vec<Step<'static>> {
    let create = |path| {
        let acl =
            vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }];
        let (data, kind) = (Some(&b"then"[..]), NodeKind::Plain);
        step(path, Act::Create { data, acl, kind, version: 4, aversion: 0, ctime: 1, mtime: 2 })
    };
    let mut steps = vec![create("/t".to_owned())];
    steps.extend((0..200).map(|number| create(format!("/t/{number}"))));
    steps.push(step("/t".to_owned(), Act::Count { next: 300 }));
    steps
}

fn lay_down(world: &mut World, peer: Peer, steps: &[Step<'_>]) {
    for (number, piece) in put_back::encode(steps).chunks(1_000).enumerate() {
        world.must(peer, &create_with(&put_back::piece(PIECES, number), piece, EPHEMERAL));
    }
}

#[test]
fn a_subtree_is_restored_in_one_transaction() {
    let mut world = world();
    let peer = super_user(&mut world);
    let watcher = world.connect(1, 40_000).peer;
    world.call(watcher, 1, &Request::Exists { path: "/t".into(), watch: true });
    lay_down(&mut world, peer, &steps());
    world.audited.take();
    let reply = world.must(peer, &set(put_back::PATH, PIECES.as_bytes()));
    let Response::Stat { stat } = reply.response(OpCode::SetData) else { panic!() };
    let Response::DataAndStat { data, stat: top } =
        world.must(peer, &get("/t", false)).response(OpCode::GetData)
    else {
        panic!()
    };
    assert_eq!((data.as_deref(), top.version, top.num_children), (Some(&b"then"[..]), 4, 200));
    assert_eq!((top.czxid, top.cversion), (stat.mzxid, 2 * 300 - 200));
    let events: Vec<_> = world.frames(watcher).iter().filter_map(|frame| frame.event()).collect();
    assert_eq!(events, [(EventType::NodeCreated, "/t".to_owned())]);
    let audited = world.audited.take();
    assert_eq!(audited.len(), 201, "{:?}", audited.first());
    assert!(audited[200].contains("create /t/199: success"), "{}", audited[200]);

    // The tree has changed since the steps were computed.
    assert_eq!(
        world.call(peer, 2, &set(put_back::PATH, PIECES.as_bytes()))[0].err,
        code(ErrorCode::NodeExists)
    );
    world.must(peer, &delete("/t/7"));
    assert_eq!(
        world.call(peer, 3, &set(put_back::PATH, PIECES.as_bytes()))[0].err,
        code(ErrorCode::NodeExists)
    );
    assert!(!world.exists("/t/7"), "all or nothing");
}

#[test]
fn only_the_super_user_may_and_only_whole_steps_count() {
    let mut world = world();
    let (somebody, peer) = (world.connect(0, 40_000).peer, super_user(&mut world));
    let exists = Request::Exists { path: put_back::PATH.into(), watch: false };
    let ask = set(put_back::PATH, PIECES.as_bytes());
    for request in [&exists, &ask] {
        assert_eq!(world.call(somebody, 1, request)[0].err, code(ErrorCode::NoAuth));
    }
    world.must(peer, &exists);
    assert_eq!(world.call(peer, 1, &ask)[0].err, code(ErrorCode::MarshallingError), "there are none");
    let no_path = set(put_back::PATH, b"/\xff");
    assert_eq!(world.call(peer, 1, &no_path)[0].err, code(ErrorCode::MarshallingError));
    lay_down(&mut world, peer, &steps());
    world.must(peer, &delete(&put_back::piece(PIECES, 3)));
    assert_eq!(world.call(peer, 2, &ask)[0].err, code(ErrorCode::MarshallingError), "one is missing");
    assert!(!world.exists("/t"));
}

#[test]
fn a_change_that_needs_more_memory_than_there_is_never_gets_into_the_log() {
    let mut world = world();
    let peer = super_user(&mut world);
    lay_down(&mut world, peer, &steps());
    let ask = set(put_back::PATH, PIECES.as_bytes());
    // 202 steps.
    world.set_memory_left(300_000);
    assert_eq!(world.call(peer, 1, &ask)[0].err, code(ErrorCode::ThrottledOp));
    assert_eq!((world.exists("/t"), world.stats[0].refused_full.get()), (false, 1));
    world.set_memory_left(400_000);
    world.must(peer, &ask);
}

#[test]
fn a_restore_is_rejected_unless_all_servers_support_it() {
    let mut world = World::new();
    let peer = super_user(&mut world);
    let exists = Request::Exists { path: put_back::PATH.into(), watch: false };
    assert_eq!(world.call(peer, 1, &exists)[0].err, code(ErrorCode::NoNode));
    let ask = set(put_back::PATH, PIECES.as_bytes());
    assert_eq!(world.call(peer, 2, &ask)[0].err, code(ErrorCode::Unimplemented));
}
