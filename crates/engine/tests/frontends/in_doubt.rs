//! Clients query the outcomes of writes whose replies they have lost.

use ostler_types::{ErrorCode, Generation, Xid};
use ostler_wire::multi::WriteOp;
use ostler_wire::{OpCode, Request, Response, WritesInDoubt, in_doubt};

use crate::world::{Peer, World, create, data_of, delete, get, set};

/// Flags of a persistent sequential znode.
const SEQUENTIAL: i32 = 2;

/// The xid, the error and the reply body of a write.
type End = (Xid, i32, Option<Vec<u8>>);

/// The generation of a client's connection, the generation of its writes, and their outcomes.
fn ask(world: &mut World, peer: Peer) -> (Generation, Generation, Vec<End>) {
    let data = data_of(&world.must(peer, &get(in_doubt::PATH, false)));
    let record = WritesInDoubt::decode(&data).unwrap();
    let writes = record.writes.iter().map(|end| (end.xid, end.error, end.reply.map(<[u8]>::to_vec)));
    (record.generation, record.written_in, writes.collect())
}

#[test]
fn a_client_that_lost_its_replies_learns_them_on_its_next_connection() {
    let mut world = World::new();
    let session = world.connect(0, 40_000);
    assert_eq!(ask(&mut world, session.peer), (Generation(1), Generation(0), vec![]));
    let requests = [
        create("/q-", SEQUENTIAL),
        set("/nowhere", b"x"),
        Request::Multi(vec![
            WriteOp::Delete { path: "/q-0000000000".into(), version: -1 },
            WriteOp::Check { path: "/nowhere".into(), version: -1 },
        ]),
        delete("/q-0000000000"),
    ];
    for (number, request) in requests.iter().enumerate() {
        world.ask(session.peer, Xid::telling(number as i32, number).0, request);
    }
    world.settle();
    let replies = world.frames(session.peer);
    assert_eq!(replies.len(), 4);
    world.cut(session.peer);
    // The first reply may be lost, so the query can be repeated.
    let mut session = session;
    for generation in 2..4 {
        session = world.resume(1, &session).unwrap();
        let (asked, written_in, writes) = ask(&mut world, session.peer);
        assert_eq!((asked, written_in), (Generation(generation), Generation(1)));
        let errors: Vec<i32> = writes.iter().map(|(_, error, _)| *error).collect();
        let no_node = ErrorCode::NoNode.code();
        assert_eq!(errors, [0, no_node, no_node, 0]);
        for (reply, (xid, _, body)) in replies.iter().zip(&writes) {
            assert_eq!((reply.xid, Some(&reply.body)), (xid.0, body.as_ref()));
        }
        let path = Response::decode(OpCode::Create, writes[0].2.as_ref().unwrap()).unwrap();
        assert_eq!(path, Response::Path { path: "/q-0000000000".to_owned() });
    }
    // The first write on this connection acknowledges the outcomes.
    world.ask(session.peer, Xid::telling(9, 0).0, &create("/a", 0));
    world.settle();
    let last = world.resume(0, &session).unwrap();
    let (_, written_in, writes) = ask(&mut world, last.peer);
    assert_eq!((written_in, writes.len(), writes[0].0), (Generation(3), 1, Xid::telling(9, 0)));
}

#[test]
fn a_write_rejected_without_a_transaction_has_no_outcome() {
    let mut world = World::new();
    let session = world.connect(0, 40_000);
    ask(&mut world, session.peer);
    world.ask(session.peer, Xid::telling(1, 0).0, &create("/a", 0));
    world.settle();
    world.set_room(false);
    world.ask(session.peer, Xid::telling(2, 1).0, &create("/b", 0));
    world.settle();
    world.set_room(true);
    let session = world.resume(1, &session).unwrap();
    let (_, _, writes) = ask(&mut world, session.peer);
    assert_eq!(writes.iter().map(|(xid, ..)| *xid).collect::<Vec<_>>(), [Xid::telling(1, 0)]);
    assert!(world.exists("/a") && !world.exists("/b"));
}

#[test]
fn outcomes_are_retained_only_on_request() {
    let mut world = World::new();
    let session = world.connect(0, 40_000);
    world.must(session.peer, &create("/a", 0));
    assert_eq!(world.state.read().session(session.id).unwrap().in_doubt, None);
    // The znode is private to its session, and read-only.
    let exists = Request::Exists { path: in_doubt::PATH.into(), watch: false };
    for request in [exists, get(in_doubt::PATH, true), set(in_doubt::PATH, b"")] {
        let error = ErrorCode::from_code(world.call(session.peer, 5, &request)[0].err);
        assert_eq!(error, Some(ErrorCode::NoAuth), "{request:?}");
    }
    world.must(session.peer, &create("/b", 0));
    assert_eq!(world.state.read().session(session.id).unwrap().in_doubt, None);
    ask(&mut world, session.peer);
    world.must(session.peer, &create("/c", 0));
    assert!(world.state.read().session(session.id).unwrap().in_doubt.is_some());
    // The next connection has to opt in again.
    let session = world.resume(0, &session).unwrap();
    world.must(session.peer, &create("/d", 0));
    let state = world.state.read();
    let record = state.session(session.id).unwrap().in_doubt.as_ref().unwrap();
    assert_eq!((record.generation(), record.outcomes().len()), (Generation(1), 1));
}
