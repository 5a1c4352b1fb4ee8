//! The order of Keeper requests within a connection, and the znodes that describe the server.

use ostler_types::time::Millis;
use ostler_types::{Acl, ErrorCode, Perms, Stat};
use ostler_wire::{OpCode, Request, Response};

use crate::keeper::{FLAGS, MULTI_READ, body, create_body, greeting, items, long, world_with_writes};
use crate::records::connect_as;
use crate::world::{World, code, create};

#[test]
fn its_reads_see_the_writes_before_them() {
    let mut world = world_with_writes();
    let peer = world.connect(0, 40_000).peer;
    for (xid, path) in [(1, "/a"), (3, "/b")] {
        world.ask_raw(peer, xid, 502, &create_body(path, b"", 0));
        world.ask_raw(peer, xid + 1, 500, &body(path, &[0, 0]));
    }
    world.settle();
    let seen: Vec<_> = world.frames(peer).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(seen, [(1, 0), (2, 0), (3, 0), (4, 0)]);
}

#[test]
fn a_list_of_some_hundred_children_is_answered_at_once() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    world.must(peer, &create("/p", 0));
    (0..200).for_each(|_| world.ask(peer, 1, &create("/p/", 2)));
    world.settle();
    world.frames(peer);
    world.ask_raw(peer, 2, 500, &body("/p", &[0, 0]));
    world.turn_after(Millis::ZERO);
    assert_eq!(world.frames(peer).len(), 1);
}

#[test]
fn exists_watches_only_if_it_is_asked_to_and_never_a_record() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    let reads = [(3, body("/missing", &[0])), (3, body("/zookeeper/ostler", &[1]))];
    assert_eq!(world.call_raw(peer, MULTI_READ, &items(&reads)).err, 0);
    assert_eq!(world.stats[0].watches.get(), 0);
}

#[test]
fn the_flags_look_like_a_znode_to_every_read() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    let (stat, watch) = (Stat { data_length: 2, ..Stat::default() }, false);
    let acl = vec![Acl::new(Perms::READ, "world", "anyone")];
    for (request, expected) in [
        (Request::Exists { path: FLAGS.into(), watch }, Response::Stat { stat }),
        (
            Request::GetChildren2 { path: FLAGS.into(), watch },
            Response::ChildrenAndStat { children: vec![], stat },
        ),
        (Request::GetAcl { path: FLAGS.into() }, Response::AclAndStat { acl, stat }),
    ] {
        assert_eq!(world.must(peer, &request).response(request.op()), expected);
    }
    assert_eq!(world.must(peer, &Request::GetChildren { path: FLAGS.into(), watch }).body, [0; 4]);
}

#[test]
fn only_much_that_is_sent_ahead_of_the_session_stays_in_the_socket() {
    let mut world = World::new();
    let peer = world.open(0);
    let write = |data: &[u8]| [long(1, OpCode::Create.code(), &create_body("/a", data, 2)), vec![0]].concat();
    world.hold_disk = true;
    for bytes in [greeting(12, &[1, 0]), write(b""), write(b"")] {
        world.send(peer, &bytes);
        world.settle();
        assert_eq!(world.unread(peer), 0);
    }
    world.send(peer, &write(&vec![7; 200_000]));
    world.settle();
    assert!(world.unread(peer) > 100_000);
    world.hold_disk = false;
    world.settle();
    assert!(world.unread(peer) == 0 && world.exists("/a0000000002"));
}

#[test]
fn a_multi_read_shows_the_flags_and_refuses_a_path_with_a_nul() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    let flags = world.call_raw(peer, 4, &body(FLAGS, &[0])).body;
    // A result has its operation, a byte, and its error before it.
    let answer = world.call_raw(peer, MULTI_READ, &items(&[(4, body(FLAGS, &[0]))]));
    assert!(answer.body[9..].starts_with(&flags));
    let answer = world.call_raw(peer, MULTI_READ, &items(&[(3, body("/a\0", &[0]))]));
    assert_eq!(answer.body[5..9], code(ErrorCode::BadArguments).to_be_bytes());
}

#[test]
fn keeper_writes_cannot_modify_the_records() {
    let mut world = world_with_writes();
    let (anybody, root) = (world.connect(0, 40_000).peer, connect_as(&mut world, b"super:admin"));
    for (peer, error) in [(anybody, ErrorCode::NoAuth), (root, ErrorCode::Unimplemented)] {
        assert_eq!(world.call_raw(peer, 502, &create_body("/zookeeper/ostler", b"", 0)).err, code(error));
    }
}

#[test]
fn a_client_gets_keepers_codes_after_its_handshake_or_a_multi_with_its_writes() {
    let mut world = world_with_writes();
    let (greeted, writer) = (world.open(0), world.connect(0, 40_000).peer);
    world.send(greeted, &greeting(11, &[0]));
    world.call_raw(writer, OpCode::Multi.code(), &items(&[(502, create_body("/a", b"", 0))]));
    world.received(greeted);
    world.set_room(false);
    assert_eq!(world.call(writer, 1, &create("/b", 0))[0].err, -10);
    world.send(greeted, &long(1, OpCode::Create.code(), &create_body("/b", b"", 0)));
    world.settle();
    assert!(world.received(greeted).ends_with(&(-10_i32).to_be_bytes()));
}
