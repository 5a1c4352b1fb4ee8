//! Memory shortage: writes that make the tree larger are rejected, and everything else is served.

use std::sync::atomic::Ordering::Relaxed;

use ostler_types::{ErrorCode, Perms, Xid};
use ostler_wire::keeper::{AnyWrite, KeeperOp, Write, Writes};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request};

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

    // Existing and missing znodes give their usual errors.
    assert_eq!(world.call(client.peer, 1, &create("/a", 0))[0].err, code(ErrorCode::NodeExists));
    assert_eq!(world.call(client.peer, 1, &set("/c", b"x"))[0].err, code(ErrorCode::NoNode));
    let stay = [
        set("/a", &[b'y'; 1_020]),
        set("/b", b"short"),
        // Applications test for a missing znode this way.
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
fn keeper_writes_have_the_same_memory_checks() {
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
        // The name is eight bytes shorter, and the data takes sixteen more.
        (multi([delete("/long-name"), create_with("/a", &[b'x'; 20], 0)]), refused),
        (create_with("/zookeeper/quota/a", &[b'x'; 257], 0), refused),
        (create_with("/zookeeper/quota/a", &[b'x'; 256], 0), 0),
        (create("/zookeeper/quota/b", 0), 0),
    ] {
        assert_eq!(world.call(peer, 1, &request)[0].err, err, "{request:?}");
    }
}

#[test]
fn after_a_recursive_delete_only_paths_in_the_subtree_count_as_new() {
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

fn acl_of(scheme: &'static str, id: &'static str, entries: i32) -> Option<Vec<AclEntry<'static>>> {
    let entry = |number| AclEntry {
        perms: Perms(31 + 32 * number),
        scheme: Some(scheme.into()),
        id: Some(id.into()),
    };
    Some((0..entries).map(entry).collect())
}

fn body_of(request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.encode(Xid(1), &mut frame);
    frame.split_off(12)
}

fn keeper_multi<'a>(first: Write<'a>, rest: impl IntoIterator<Item = Request<'a>>) -> Vec<u8> {
    let Request::Multi(rest) = multi(rest) else { panic!() };
    let mut body = vec![];
    let writes = [AnyWrite::Keeper(first)].into_iter().chain(rest.into_iter().map(AnyWrite::ZooKeeper));
    Writes::Multi(writes.collect()).encode_body(&mut body);
    body
}

/// Requests with this code that make the tree of the test below larger.
fn growing(op: OpCode) -> Vec<Vec<u8>> {
    let data = &[b'x'; 500];
    let new = |form, flags| Create {
        form,
        path: "/new".into(),
        data: Some(data),
        acl: acl_of("world", "anyone", 50),
        flags,
    };
    let requests = match op {
        OpCode::Create => vec![Request::Create(new(CreateForm::Create, 0)), create("/a/lock-", 3)],
        OpCode::Create2 => vec![Request::Create(new(CreateForm::Create2, 1))],
        OpCode::CreateContainer => vec![Request::Create(new(CreateForm::Container, 4))],
        OpCode::CreateTtl => vec![Request::Create(new(CreateForm::Ttl(60_000), 5))],
        OpCode::SetData => vec![set("/a/child", data)],
        OpCode::SetAcl => {
            vec![Request::SetAcl { path: "/a".into(), acl: acl_of("world", "anyone", 50), version: -1 }]
        }
        OpCode::Multi => vec![
            multi([delete("/large"), Request::Create(new(CreateForm::Create, 0))]),
            multi([delete("/large"), create("/a/n-", 2), set("/a/n-0000000001", &[b'x'; 5_000])]),
        ],
        OpCode::Reconfig
        | OpCode::Delete
        | OpCode::DeleteContainer
        | OpCode::CreateSession
        | OpCode::CloseSession
        | OpCode::Check
        | OpCode::Exists
        | OpCode::GetData
        | OpCode::GetAcl
        | OpCode::GetChildren
        | OpCode::GetChildren2
        | OpCode::GetEphemerals
        | OpCode::GetAllChildrenNumber
        | OpCode::MultiRead
        | OpCode::Sync
        | OpCode::Ping
        | OpCode::CheckWatches
        | OpCode::RemoveWatches
        | OpCode::AddWatch
        | OpCode::SetWatches
        | OpCode::SetWatches2
        | OpCode::Auth
        | OpCode::Sasl
        | OpCode::WhoAmI => vec![],
    };
    requests.iter().map(body_of).collect()
}

fn growing_of_keeper(op: KeeperOp) -> Vec<Vec<u8>> {
    let try_remove = |path: &'static str, version| Write::TryRemove { path: path.into(), version };
    match op {
        KeeperOp::CreateIfNotExists => vec![create_body("/new", b"", 0)],
        KeeperOp::Multi => vec![
            // None of these deletes anything.
            keeper_multi(try_remove("/large", 7), [create("/new", 0)]),
            keeper_multi(try_remove("/a", -1), [create("/b", 0)]),
            keeper_multi(try_remove("/a", -1), [set("/a", &[b'x'; 100])]),
            keeper_multi(Write::RemoveRecursive { path: "/missing".into(), limit: 9 }, [create("/new", 0)]),
        ],
        KeeperOp::RemoveRecursive
        | KeeperOp::TryRemove
        | KeeperOp::CheckNotExists
        | KeeperOp::CheckStat
        | KeeperOp::MultiRead
        | KeeperOp::FilteredList
        | KeeperOp::FilteredListWithStatsAndData
        | KeeperOp::ListRecursive => vec![],
    }
}

#[test]
fn no_operation_grows_the_tree_during_a_shortage_or_by_more_than_its_estimate() {
    let of_zookeeper = OpCode::ALL.iter().map(|&op| (op.code(), growing(op)));
    let of_keeper = KeeperOp::ALL.iter().map(|&op| (op.code(), growing_of_keeper(op)));
    for (op, bodies) in of_zookeeper.chain(of_keeper) {
        for (number, body) in bodies.iter().enumerate() {
            let mut world = world_with_writes();
            let peer = world.connect(0, 40_000).peer;
            for request in [create("/a", 0), create("/a/child", 0), create_with("/large", &[b'x'; 1_000], 0)]
            {
                world.must(peer, &request);
            }
            let before = world.state.read().footprint();
            world.set_memory(false);
            assert_ne!(world.call_raw(peer, op, body).err, 0, "{op}, {number}");
            assert_eq!(world.state.read().footprint(), before, "{op}, {number}");
            world.set_memory(true);
            assert_eq!(world.call_raw(peer, op, body).err, 0, "{op}, {number}");
            let grown = world.state.read().footprint() - before;
            assert!((1..=world.room.last_kept.load(Relaxed)).contains(&grown), "{op}, {number}: {grown}");
        }
    }
}

#[test]
fn a_write_that_unpacks_a_znode_grows_the_tree() {
    let large = [b'x'; 1_020];
    for request in [
        multi([delete("/b"), create("/a/b", 0)]),
        multi([create("/a/b", 0), delete("/a/b")]),
        // The data stay in their size class.
        set("/a", &large),
        create_with("/a/b", &large, 0),
    ] {
        let mut world = World::new();
        let peer = world.connect(0, 10_000).peer;
        world.must(peer, &create_with("/a", &large[..900], 0));
        world.must(peer, &create("/b", 0));
        let before = world.state.read().footprint();
        world.set_memory(false);
        assert_eq!(world.call(peer, 1, &request)[0].err, code(ErrorCode::ThrottledOp), "{request:?}");
        world.set_memory(true);
        world.must(peer, &request);
        let grown = world.state.read().footprint() - before;
        assert!((96..=world.room.last_kept.load(Relaxed)).contains(&grown), "{request:?}: {grown}");
    }
}

#[test]
fn an_acl_that_is_stored_already_may_be_set_during_a_shortage() {
    let mut world = World::new();
    let peer = world.connect(0, 10_000).peer;
    let set_acl = |path: &'static str| Request::SetAcl {
        path: path.into(),
        acl: acl_of("world", "anyone", 9),
        version: -1,
    };
    for request in [create("/a", 0), create("/b", 0), set_acl("/a")] {
        world.must(peer, &request);
    }
    world.set_memory(false);
    world.must(peer, &set_acl("/b"));
}

#[test]
fn a_small_request_that_would_take_much_memory_to_apply_stays_out_of_the_log() {
    let mut world = world_with_writes();
    let peer = world.connect(0, 40_000).peer;
    let names: Vec<String> = (0..1_000).map(|number| format!("/a/{number}")).collect();
    world.must(peer, &multi([create("/a", 0)].into_iter().chain(names.iter().map(|name| create(name, 0)))));
    for user in 0..20 {
        let auth = format!("user{user}:password");
        world.must(peer, &Request::Auth { scheme: Some("digest".into()), auth: Some(auth.as_bytes()) });
    }
    world.room.largest_write.store(100_000, Relaxed);
    let zxid = world.state.read().last_zxid();
    let expanding = Request::SetAcl { path: "/a".into(), acl: acl_of("auth", "", 100), version: -1 };
    for request in [expanding, multi(names.iter().map(|name| delete(name)))] {
        assert_eq!(world.call(peer, 1, &request)[0].err, code(ErrorCode::ThrottledOp));
    }
    let remove = || Write::RemoveRecursive { path: "/a".into(), limit: 5_000 };
    assert_ne!(world.call_raw(peer, 14, &keeper_multi(remove(), [set("/", b"")])).err, 0);
    assert_eq!(world.state.read().last_zxid(), zxid);
    // As the last operation it needs no undo records.
    assert_eq!(world.call_raw(peer, 14, &keeper_multi(remove(), [])).err, 0);
    assert!(!world.exists("/a"));
}

#[test]
fn an_acl_that_expands_to_more_than_the_limit_is_refused_whatever_the_memory() {
    let mut world = World::new();
    let peer = world.connect(0, 6_000).peer;
    for user in 0..200 {
        let auth = format!("user{user}:password");
        world.must(peer, &Request::Auth { scheme: Some("digest".into()), auth: Some(auth.as_bytes()) });
    }
    for (entries, error) in [(4_000, code(ErrorCode::BadArguments)), (30, 0)] {
        let request = Request::SetAcl { path: "/".into(), acl: acl_of("auth", "", entries), version: -1 };
        assert_eq!(world.call(peer, 1, &request)[0].err, error);
    }
}
