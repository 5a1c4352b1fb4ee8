//! Requests for which a client lacks the permission cost a tenant nothing.

use std::sync::atomic::Ordering::Relaxed;

use ostler_tree::Tenant;
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode, Perms};
use ostler_wire::keeper::{AnyWrite, Write, Writes};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{AclEntry, OpCode, Request, SetWatches};

use crate::records::connect_as;
use crate::tenants::{self, add, tenant};
use crate::world::{Peer, World, code, create, delete, get, set};

/// An ACL that gives its author all permissions, and anyone `public`.
fn set_acl(path: &str, public: Option<Perms>) -> Request<'_> {
    let author = AclEntry { perms: Perms::ALL, scheme: Some("auth".into()), id: Some("".into()) };
    let anyone =
        public.map(|perms| AclEntry { perms, scheme: Some("world".into()), id: Some("anyone".into()) });
    Request::SetAcl {
        path: path.into(),
        acl: Some([author].into_iter().chain(anyone).collect()),
        version: -1,
    }
}

fn owner(world: &mut World) -> Peer {
    connect_as(world, b"owner:secret")
}

fn stranger(world: &mut World) -> Peer {
    world.connect(0, 40_000).peer
}

/// Only the owner may use `/a` and `/a/1`. Anyone may read `/a/2`, and use `/a/3`.
fn world(limited: Tenant) -> World {
    let mut world = tenants::world();
    let peer = owner(&mut world);
    for (path, public) in [("/a", None), ("/a/1", None), ("/a/2", Some(Perms::READ))] {
        world.must(peer, &set_acl(path, public));
    }
    world.cut(peer);
    add(&mut world, limited);
    world
}

fn sets(path: &'static str) -> Vec<WriteOp<'static>> {
    vec![WriteOp::SetData { path: path.into(), data: None, version: -1 }; 100]
}

fn checks(path: &'static str) -> Vec<WriteOp<'static>> {
    vec![WriteOp::Check { path: path.into(), version: -1 }; 100]
}

fn denied_writes() -> Vec<Request<'static>> {
    let removal = vec![WriteOp::Delete { path: "/a".into(), version: -1 }];
    let multis = [
        sets("/a"),
        sets("/a/missing"),
        [checks("/a/2"), sets("/a/2")].concat(),
        [removal, sets("/a/1")].concat(),
    ];
    // The root permits these.
    let futile = [create("/a", 0), delete("/a")];
    let single =
        [set("/a/2", b""), create("/a/new", 0), create("/a/x/y", 0), delete("/a/3"), set_acl("/a", None)];
    multis.map(Request::Multi).into_iter().chain(single).chain(futile).collect()
}

fn is_rate_free(world: &mut World) -> bool {
    let peer = owner(world);
    world.call(peer, 1, &set("/a", b"")).first().is_some_and(|reply| reply.err == 0)
}

#[test]
fn denied_requests_take_no_session_slot_and_need_none() {
    for sends_exact_errors in [true, false] {
        let mut world = world(Tenant { max_sessions: Some(1), ..tenant() });
        world.room.sends_exact_errors.store(sends_exact_errors, Relaxed);
        let (early, late, owner) = (stranger(&mut world), stranger(&mut world), owner(&mut world));
        let reads = [get("/a", false), get("/a/missing", false), Request::Sync { path: Some("/a".into()) }];
        for request in reads.into_iter().chain(denied_writes()) {
            assert_eq!(world.call(early, 1, &request).len(), 1);
        }
        world.must(owner, &get("/a", false));
        assert_eq!(world.call(late, 1, &get("/a", false))[0].err, code(ErrorCode::NoAuth));
        let permitted = world.call(early, 1, &get("/a/2", false));
        assert!(permitted.iter().all(|reply| reply.err == code(ErrorCode::QuotaExceeded)), "{permitted:?}");
    }
}

#[test]
fn an_oversized_request_takes_no_session_slot_and_needs_none() {
    let mut world = world(Tenant { max_sessions: Some(1), ..tenant() });
    let (peer, owner) = (stranger(&mut world), owner(&mut world));
    let oversized = crate::keeper::body("/a/2", &vec![0; 2 << 20]);
    for _ in 0..2 {
        assert_eq!(
            world.call_raw(peer, OpCode::GetData.code(), &oversized).err,
            code(ErrorCode::BadArguments)
        );
        world.must(owner, &get("/a", false));
    }
}

#[test]
fn denied_writes_do_not_use_the_rate() {
    for sends_exact_errors in [true, false] {
        let mut world = world(Tenant { max_writes_per_second: Some(1), ..tenant() });
        world.room.sends_exact_errors.store(sends_exact_errors, Relaxed);
        let (peer, writes) = (stranger(&mut world), denied_writes());
        world.must(peer, &get("/a/2", false));
        writes.iter().for_each(|write| world.ask(peer, 1, write));
        world.advance(Millis(100));
        assert_eq!(world.frames(peer).len(), writes.len());
        assert!(is_rate_free(&mut world));
    }
}

#[test]
fn a_write_with_a_null_path_enters_the_log_and_so_uses_the_rate() {
    let networks = vec![Tenant::parse_network("127.0.0.0/8").unwrap()];
    let mut world = world(Tenant { max_writes_per_second: Some(1), networks, ..tenant() });
    let (peer, null) = (stranger(&mut world), [-1_i32; 3].map(i32::to_be_bytes).concat());
    assert_eq!(world.call_raw(peer, OpCode::SetData.code(), &null).err, code(ErrorCode::BadArguments));
    assert!(!is_rate_free(&mut world));
}

#[test]
fn a_permitted_operation_elsewhere_does_not_make_the_others_count() {
    let mut world = world(Tenant { max_writes_per_second: Some(1), ..tenant() });
    let peer = stranger(&mut world);
    let absent = || AnyWrite::Keeper(Write::CheckNotExists { path: "/a/missing".into(), version: -1 });
    let writes = checks("/b").into_iter().flat_map(|check| [AnyWrite::ZooKeeper(check), absent()]);
    let mut body = Vec::new();
    Writes::Multi(writes.collect()).encode_body(&mut body);
    assert_eq!(world.call_raw(peer, OpCode::Multi.code(), &body).err, 0);
    assert!(is_rate_free(&mut world));
}

#[test]
fn a_write_that_an_earlier_one_permits_uses_the_rate() {
    let mut world = world(Tenant { max_writes_per_second: Some(10), ..tenant() });
    let peer = stranger(&mut world);
    let anyone = |perms| AclEntry { perms, scheme: Some("world".into()), id: Some("anyone".into()) };
    let grant = |perms| Request::SetAcl { path: "/a/3".into(), acl: Some(vec![anyone(perms)]), version: -1 };
    world.must(peer, &grant(Perms::ADMIN));
    world.ask(peer, 1, &grant(Perms::ALL));
    world.ask(peer, 2, &Request::Multi(sets("/a/3")));
    world.advance(Millis(200));
    assert_eq!(world.frames(peer).len(), 2);
    assert!(!is_rate_free(&mut world));
}

#[test]
fn a_multi_that_succeeds_without_some_permission_uses_the_rate() {
    let Request::Create(again) = create("/a/3/locked", 0) else { unreachable!() };
    let removal = WriteOp::Delete { path: "/a/3/locked".into(), version: -1 };
    let replacing = [vec![removal, WriteOp::Create(again)], sets("/a/3/locked")].concat();
    let absent = AnyWrite::Keeper(Write::CheckNotExists { path: "/a/missing".into(), version: -1 });
    let checking = [absent].into_iter().chain(sets("/a/3").into_iter().map(AnyWrite::ZooKeeper));
    for writes in [replacing.into_iter().map(AnyWrite::ZooKeeper).collect(), checking.collect()] {
        let mut world = world(Tenant { max_writes_per_second: Some(10), ..tenant() });
        let (peer, owner) = (stranger(&mut world), owner(&mut world));
        world.must(owner, &create("/a/3/locked", 0));
        world.must(owner, &set_acl("/a/3/locked", None));
        world.advance(Millis(500));
        let mut body = Vec::new();
        Writes::Multi(writes).encode_body(&mut body);
        assert_eq!(world.call_raw(peer, OpCode::Multi.code(), &body).err, 0);
        assert!(!is_rate_free(&mut world));
    }
}

#[test]
fn the_watches_of_a_client_that_may_read_none_of_their_znodes_do_not_count() {
    let mut world = world(Tenant { max_watches: Some(1), ..tenant() });
    let (stranger, owner) = (stranger(&mut world), owner(&mut world));
    world.must(stranger, &Request::AddWatch { path: "/a".into(), mode: AddWatchMode::Persistent });
    world.call(stranger, 1, &Request::Exists { path: "/a/missing".into(), watch: true });
    let restored = SetWatches { exist: vec!["/a/4".into()], ..SetWatches::default() };
    world.must(stranger, &Request::SetWatches(restored));
    world.must(owner, &get("/a", true));
    assert_eq!(world.call(stranger, 1, &get("/a/1", true))[0].err, code(ErrorCode::NoAuth));
    assert_eq!(world.call(stranger, 1, &get("/a/2", true))[0].err, code(ErrorCode::QuotaExceeded));
}

#[test]
fn each_denied_request_is_recorded_with_the_denied_path() {
    let mut world = tenants::world();
    let (owner, stranger) = (owner(&mut world), stranger(&mut world));
    world.must(owner, &set_acl("/a/1", None));
    let reads = ["/a/2", "/a/1"].map(|path| ReadOp::GetData { path: path.into() });
    let requests = [
        get("/a/1", false),
        set("/a/1", b""),
        Request::Multi([sets("/a/2"), sets("/a/1")].concat()),
        Request::MultiRead(reads.into()),
    ];
    for (count, request) in (1..).zip(requests) {
        world.call(owner, 1, &request);
        world.call(stranger, 1, &request);
        let [(_, denied)] = world.recorder.denied_recently().try_into().unwrap();
        assert_eq!((world.recorder.denied_total(), &*denied.path), (count, "/a/1"), "{}", denied.operation);
    }
}
