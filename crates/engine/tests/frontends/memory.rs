//! Memory is short: what makes the tree larger is refused, and everything else goes on.

use ostler_types::ErrorCode;
use ostler_wire::Request;
use ostler_wire::keeper::{AnyWrite, Write, Writes};
use ostler_wire::multi::WriteOp;

use crate::keeper::{create_body, world_with_writes};
use crate::world::{World, code, create, create_with, delete, get, set};

/// A multi of creates, deletes and changes.
fn multi<'a>(requests: impl IntoIterator<Item = Request<'a>>) -> Request<'a> {
    let write = |request| match request {
        Request::Create(create) => WriteOp::Create(create),
        Request::Delete { path, version } => WriteOp::Delete { path, version },
        Request::SetData { path, data, version } => WriteOp::SetData { path, data, version },
        other => panic!("{other:?} is no part of a multi"),
    };
    Request::Multi(requests.into_iter().map(write).collect())
}

#[test]
fn without_memory_the_tree_may_change_and_not_grow() {
    let mut world = World::new();
    let client = world.connect(0, 10_000);
    world.must(client.peer, &create_with("/a", &[b'x'; 1_000], 0));
    world.must(client.peer, &create_with("/b", b"", 0));
    world.set_memory(false);

    let grow = [
        create("/c", 0),
        create("/a/lock-", 3),
        set("/b", &[b'x'; 100]),
        multi([create("/c", 0), delete("/missing"), create("/d", 0)]),
        multi([create_with("/c", &[b'x'; 2_000], 0), delete("/a")]),
        multi([delete("/a"), create_with("/a", &[b'x'; 2_000], 0)]),
        multi([set("/a", b""), set("/a", b""), create_with("/c", &[b'x'; 1_000], 0)]),
    ];
    for request in grow {
        let answer = &world.call(client.peer, 1, &request)[0];
        assert_eq!(answer.err, code(ErrorCode::ThrottledOp), "{request:?}");
    }
    assert!(!world.exists("/c") && !world.exists("/d"));

    // What is there already, and what is not, is told as ever.
    assert_eq!(world.call(client.peer, 1, &create("/a", 0))[0].err, code(ErrorCode::NodeExists));
    assert_eq!(world.call(client.peer, 1, &set("/c", b"x"))[0].err, code(ErrorCode::NoNode));
    let stay = [
        set("/a", &[b'y'; 1_020]),
        set("/b", b"short"),
        // As programs look whether a znode is missing.
        multi([create("/c", 0), delete("/c")]),
        multi([delete("/b"), create("/e", 0)]),
        get("/a", true),
        delete("/a"),
    ];
    for request in stay {
        assert_eq!(world.call(client.peer, 1, &request).last().unwrap().err, 0, "{request:?}");
    }
    let other = world.connect(1, 10_000);
    world.must(other.peer, &get("/e", false));

    world.set_memory(true);
    world.must(client.peer, &create("/c", 0));
}

#[test]
fn the_writes_of_clickhouse_are_judged_alike() {
    let mut world = world_with_writes();
    let client = world.connect(0, 40_000);
    world.must(client.peer, &create("/a", 0));
    world.set_memory(false);
    let create_if_missing =
        |world: &mut World, path| world.call_raw(client.peer, 502, &create_body(path, b"", 0)).err;
    assert_eq!(create_if_missing(&mut world, "/b"), -10);
    assert_eq!(create_if_missing(&mut world, "/a"), 0);
    let with_create = |first, path| {
        let Request::Create(create) = create_with(path, &[b'x'; 100], 0) else { panic!() };
        let mut body = vec![];
        let writes = [AnyWrite::Keeper(first), AnyWrite::ZooKeeper(WriteOp::Create(create))];
        Writes::Multi(writes.into()).encode_body(&mut body);
        body
    };
    // Nothing is deleted, or less than is created.
    let nothing =
        Write::TryRemove { path: "/a-long-name-of-a-znode-that-is-missing".repeat(4).into(), version: -1 };
    let little = Write::RemoveRecursive { path: "/a".into(), limit: 10 };
    for body in [with_create(nothing, "/b"), with_create(little, "/a")] {
        assert_eq!(world.call_raw(client.peer, 14, &body).err, -10);
    }
    world.must(client.peer, &delete("/a"));
    assert!(!world.exists("/b"));
}

#[test]
fn names_count_as_data_do_and_quotas_may_still_be_set() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    world.must(peer, &create("/long-name", 0));
    world.set_memory(false);
    let refused = code(ErrorCode::ThrottledOp);
    for (request, err) in [
        (multi([delete("/long-name"), create("/longer-name", 0)]), refused),
        // Eight bytes less of a name, and sixteen more for data.
        (multi([delete("/long-name"), create_with("/a", &[b'x'; 20], 0)]), refused),
        (create_with("/zookeeper/quota/a", &[b'x'; 257], 0), refused),
        (create_with("/zookeeper/quota/a", &[b'x'; 256], 0), 0),
        (create("/zookeeper/quota/b", 0), 0),
    ] {
        assert_eq!(world.call(peer, 1, &request)[0].err, err, "{request:?}");
    }
}

#[test]
fn after_a_subtree_is_removed_what_was_in_it_is_new_and_the_rest_is_as_it_was() {
    let mut world = world_with_writes();
    let peer = world.connect(0, 40_000).peer;
    for path in ["/a", "/a/child", "/b"] {
        world.must(peer, &create(path, 0));
    }
    world.set_memory(false);
    let large = [b'x'; 1_000];
    for rest in [multi([create("/a", 0), create_with("/a/child", &large, 0)]), multi([set("/b", &large)])] {
        let Request::Multi(rest) = rest else { panic!() };
        let remove = AnyWrite::Keeper(Write::RemoveRecursive { path: "/a".into(), limit: 10 });
        let mut body = vec![];
        Writes::Multi([remove].into_iter().chain(rest.into_iter().map(AnyWrite::ZooKeeper)).collect())
            .encode_body(&mut body);
        assert_eq!(world.call_raw(peer, 14, &body).err, code(ErrorCode::ThrottledOp));
    }
}
