//! The limits of tenants that frontends enforce.

use std::sync::atomic::Ordering::Relaxed;

use ostler_fairness::{Applicant, Meters};
use ostler_tree::{Settings, SizeLimits, Tenant, TenantWrite};
use ostler_types::time::Millis;
use ostler_types::{ErrorCode, WatcherKind};
use ostler_wire::multi::WriteOp;
use ostler_wire::{OpCode, Request, SetWatches};

use crate::keeper::{body, clickhouse, items};
use crate::records::connect_as;
use crate::world::{Options, Peer, World, code, create, create_with, delete, get, set};

pub fn world() -> World {
    let mut world = World::with(&Options { feature_level: Settings::TENANTS, ..Options::default() });
    let peer = world.connect(0, 40_000).peer;
    for path in ["/a", "/a/1", "/a/2", "/a/3", "/b"] {
        world.must(peer, &create(path, 0));
    }
    world
}

pub fn tenant() -> Tenant {
    Tenant::new("a", "/a")
}

pub fn add(world: &mut World, tenant: Tenant) {
    add_with(world, tenant, SizeLimits::default());
}

pub fn add_with(world: &mut World, tenant: Tenant, limits: SizeLimits) {
    world.advance(Millis(50));
    let plan = world.state.read().plan_tenant(&tenant, limits).unwrap();
    let creates = plan.iter().map(|write| {
        let TenantWrite::Create { path, data } = write else { panic!("{write:?}") };
        let Request::Create(create) = create_with(path, data.as_bytes(), 0) else { unreachable!() };
        WriteOp::Create(create)
    });
    let operator = connect_as(world, b"super:admin");
    world.must(operator, &Request::Multi(creates.collect()));
    assert!(world.state.read().tenants().get(&tenant.name).is_some());
}

fn is_refused(world: &mut World, peer: Peer, request: &Request<'_>) -> bool {
    let err = world.call(peer, 1, request).pop().unwrap().err;
    assert!([0, code(ErrorCode::QuotaExceeded)].contains(&err), "{err}");
    err != 0
}

#[test]
fn a_session_beyond_the_limit_is_refused_in_the_subtree_until_a_session_slot_is_free() {
    let mut world = world();
    let older = world.connect(0, 40_000);
    add(&mut world, Tenant { max_sessions: Some(1), ..tenant() });
    add(&mut world, Tenant::new("b", "/b"));
    let [first, second] = [0, 1].map(|frontend| world.connect(frontend, 40_000));
    world.must(first.peer, &get("/a", false));
    let check = |path: &'static str| WriteOp::Check { path: path.into(), version: -1 };
    for request in [get("/a/1", false), set("/a", b""), Request::Multi(vec![check("/b"), check("/a")])] {
        assert!(is_refused(&mut world, second.peer, &request), "{request:?}");
    }
    let second = world.resume(0, &second).unwrap();
    assert!(is_refused(&mut world, second.peer, &get("/a", false)), "a reconnect does not pass the limit");
    world.must(second.peer, &set("/b", b""));
    world.must(older.peer, &get("/a", false));
    let resumed = world.resume(1, &first).unwrap();
    world.must(resumed.peer, &get("/a", false));
    world.cut(resumed.peer);
    assert!(is_refused(&mut world, second.peer, &get("/a", false)));
    world.cut(older.peer);
    world.must(second.peer, &get("/a", false));
}

#[test]
fn an_outdated_refusal_does_not_keep_a_session_from_its_lock() {
    let mut world = world();
    add(&mut world, Tenant { max_sessions: Some(1), ..tenant() });
    let [holder, waiter] = [0, 1].map(|frontend| world.connect(frontend, 40_000));
    world.must(holder.peer, &create("/a/lock", 1));
    world.cut(holder.peer);
    world.must(waiter.peer, &get("/a/lock", true));
    let elsewhere = Meters::default();
    let applicant = Applicant { session: holder.id, timeout: Millis(40_000), may_be_member: false };
    assert!(!elsewhere.open("a").admit(applicant, Some(0), world.now));
    let (_, refusals) = elsewhere.take_reports(world.now);
    assert_eq!(refusals.len(), 1);
    world.ensemble.sharing().meters.record_refusals(refusals, world.now);
    let holder = world.resume(0, &holder).unwrap();
    world.must(holder.peer, &delete("/a/lock"));
}

#[test]
fn a_tenants_network_is_limited_on_every_path() {
    let mut world = world();
    let networks = vec![Tenant::parse_network("127.0.0.0/8").unwrap()];
    add(&mut world, Tenant { max_watches: Some(1), networks, ..tenant() });
    let peer = world.connect(0, 40_000).peer;
    assert_eq!(["/b", "/"].map(|path| is_refused(&mut world, peer, &get(path, true))), [false, true]);
}

#[test]
fn watches_count_until_they_fire_are_removed_or_lose_their_connection() {
    let mut world = world();
    add(&mut world, Tenant { max_watches: Some(2), ..tenant() });
    let [first, second] = [0, 1].map(|frontend| world.connect(frontend, 40_000).peer);
    let refuses = |world: &mut World, peer, path| is_refused(world, peer, &get(path, true));
    let refused = ["/a/1", "/a/2", "/a/3", "/a/1", "/b"].map(|path| refuses(&mut world, first, path));
    assert_eq!(refused, [false, false, true, false, false]);
    let keeper = clickhouse(&mut world).peer;
    let reads = items(&[(OpCode::GetData.code(), body("/a/3", &[1]))]);
    assert_eq!(world.call_raw(keeper, OpCode::MultiRead.code(), &reads).err, code(ErrorCode::BadArguments));
    world.must(second, &set("/a/1", b""));
    assert_eq!(["/a/1", "/a/2"].map(|path| refuses(&mut world, second, path)), [false, true]);
    world.must(second, &Request::RemoveWatches { path: "/a/1".into(), kind: WatcherKind::Any });
    assert!(!refuses(&mut world, second, "/a/2"));
    world.must(
        second,
        &Request::SetWatches(SetWatches { exist: vec!["/a/4".into()], ..SetWatches::default() }),
    );
    world.cut(first);
    assert!(refuses(&mut world, second, "/a/3"), "the restored watch counts");
    world.cut(second);
    assert!(!refuses(&mut world, keeper, "/a/3"));
}

#[test]
fn writes_above_the_rate_wait_in_order_and_keep_their_session() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(100), ..tenant() });
    let limited = [0, 1].map(|frontend| world.connect(frontend, 2_000));
    // Each client keeps four writes outstanding.
    let mut clients = limited.map(|session| (session, 0, Vec::new()));
    for _ in 0..1_000 {
        for (session, sent, replies) in &mut clients {
            replies.extend(world.frames(session.peer));
            let due = replies.len() as i32 + 4;
            (std::mem::replace(sent, due)..due).for_each(|xid| world.ask(session.peer, xid, &set("/a", b"")));
        }
        world.advance(Millis(5));
    }
    let other = world.connect(0, 2_000).peer;
    world.must(other, &set("/b", b""));
    world.must(other, &get("/a", false));
    for (session, _, replies) in clients {
        assert!((245..=275).contains(&replies.len()) && world.has_session(&session), "{}", replies.len());
        assert!(replies.iter().zip(0..).all(|(reply, xid)| (reply.xid, reply.err) == (xid, 0)));
    }
}

#[test]
fn a_write_that_waits_behind_a_read_or_for_disk_space_is_metered_once() {
    let mut world = world();
    world.room.sends_exact_errors.store(false, Relaxed);
    add(&mut world, Tenant { max_writes_per_second: Some(1), ..tenant() });
    let peer = world.connect(0, 40_000).peer;
    [set("/a", b""), get("/a", false), set("/a", b"")].iter().for_each(|request| world.ask(peer, 1, request));
    world.advance(Millis(900));
    assert_eq!(world.frames(peer).len(), 3);
    world.set_room(false);
    world.ask(peer, 1, &set("/a", b""));
    world.advance(Millis(1_200));
    world.set_room(true);
    world.advance(Millis(300));
    assert_eq!(world.frames(peer).len(), 1);
}

#[test]
fn a_raised_rate_ends_the_wait_of_a_write() {
    let mut world = world();
    world.room.sends_exact_errors.store(false, Relaxed);
    add(&mut world, Tenant { max_writes_per_second: Some(1), ..tenant() });
    let peer = world.connect(0, 40_000).peer;
    world.must(peer, &Request::Multi(vec![WriteOp::Check { path: "/a".into(), version: -1 }; 100]));
    assert_eq!(world.call(peer, 1, &set("/a", b"")), []);
    let raised = Tenant { max_writes_per_second: Some(2), ..tenant() };
    let plan = world.state.read().plan_tenant(&raised, SizeLimits::default()).unwrap();
    let operator = connect_as(&mut world, b"super:admin");
    for write in plan {
        let TenantWrite::SetData { path, data, .. } = write else { panic!("{write:?}") };
        world.must(operator, &set(&path, data.as_bytes()));
    }
    world.advance(Millis(300));
    assert_eq!(world.frames(peer).len(), 1);
}

#[test]
fn a_write_is_refused_before_its_client_would_give_up() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(10), ..tenant() });
    let keeper = clickhouse(&mut world).peer;
    (0..500).for_each(|xid| world.ask(keeper, xid, &set("/a", b"")));
    world.advance(Millis(2_500));
    let errors: Vec<i32> = world.frames(keeper).iter().map(|reply| reply.err).collect();
    assert_eq!((errors.len(), errors[0], errors[499]), (500, 0, code(ErrorCode::BadArguments)));

    let peer = world.connect(0, 3_000).peer;
    world.must(peer, &Request::Multi(vec![WriteOp::Check { path: "/a".into(), version: -1 }; 100]));
    assert_eq!(world.call(peer, 1, &set("/a", b"")), []);
    world.advance(Millis(500));
    assert_eq!(world.frames(peer)[0].err, code(ErrorCode::QuotaExceeded));
}

#[test]
fn a_backlog_does_not_keep_the_session_of_a_frozen_client() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(20), ..tenant() });
    let session = world.connect(0, 4_000);
    (0..2_000).for_each(|xid| world.ask(session.peer, xid, &set("/a", b"")));
    world.advance(Millis(1_000));
    assert_eq!(world.frames(session.peer).len(), 2_000);
    world.advance(Millis(4_500));
    assert!(!world.has_session(&session));
}

#[test]
fn an_earlier_backlog_does_not_refuse_later_writes() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(10), ..tenant() });
    let keeper = clickhouse(&mut world).peer;
    for _ in 0..4 {
        (0..6).for_each(|xid| world.ask(keeper, xid, &set("/a", b"")));
        world.ask(keeper, 6, &get("/a", false));
        world.advance(Millis(1_500));
        assert!(world.frames(keeper).iter().map(|reply| reply.err).eq([0; 7]));
    }
}

#[test]
fn scarce_memory_refuses_only_the_growth_of_the_tenant_above_its_share() {
    let mut world = world();
    add(&mut world, tenant());
    add(&mut world, Tenant::new("b", "/b"));
    let peer = world.connect(0, 40_000).peer;
    world.room.headroom.store(100_000, Relaxed);
    world.must(peer, &set("/a/1", &[0; 900_000]));
    assert_eq!(
        ["/a/x", "/b/x", "/x"].map(|path| is_refused(&mut world, peer, &create(path, 0))),
        [true, false, false]
    );
    world.must(peer, &set("/a/2", b""));
    world.must(peer, &delete("/a/1"));
    world.must(peer, &create("/a/x", 0));
}

#[test]
fn a_tenants_share_includes_the_memory_of_unpacked_znodes() {
    let mut world = world();
    add(&mut world, tenant());
    add(&mut world, Tenant::new("b", "/b"));
    let peer = world.connect(0, 40_000).peer;
    // As packed znodes they would take 8,000 bytes, and the share is about 13,000.
    for depth in 1..=100 {
        world.must(peer, &create(&format!("/a{}", "/x".repeat(depth)), 0));
    }
    world.room.headroom.store(1_000, Relaxed);
    world.must(peer, &set("/", &[0; 18_000]));
    assert_eq!(["/a/y", "/b/y"].map(|path| is_refused(&mut world, peer, &create(path, 0))), [true, false]);
}

#[test]
fn a_watch_does_not_admit_a_session_and_system_watches_are_not_limited() {
    let mut world = world();
    let networks = vec![Tenant::parse_network("127.0.0.0/8").unwrap()];
    add(&mut world, Tenant { max_sessions: Some(1), max_watches: Some(1), networks, ..tenant() });
    let [first, second] = [0, 1].map(|frontend| world.connect(frontend, 40_000).peer);
    world.must(first, &get("/a", true));
    world.must(second, &get("/zookeeper/config", true));
    world.must(
        second,
        &Request::SetWatches(SetWatches { exist: vec!["/a/4".into()], ..SetWatches::default() }),
    );
    assert!(is_refused(&mut world, second, &get("/a", false)));
}

#[test]
fn watches_from_before_a_tenant_count_for_it() {
    let mut world = world();
    let peer = world.connect(0, 40_000).peer;
    for path in ["/a/1", "/a/2", "/b"] {
        world.must(peer, &get(path, true));
    }
    add(&mut world, Tenant { max_watches: Some(3), ..tenant() });
    assert_eq!(["/a/3", "/a"].map(|path| is_refused(&mut world, peer, &get(path, true))), [false, true]);
}

#[test]
fn many_watches_are_counted_for_a_new_tenant_in_steps_and_exactly() {
    let mut world = world();
    let peer = world.connect(0, 40_000).peer;
    let exist = (0..30_000).map(|number| format!("/a/missing-{number}").into()).collect();
    let watches = SetWatches { relative_zxid: ostler_types::Zxid::ZERO, data: vec![], exist, child: vec![] };
    world.call(peer, 1, &Request::SetWatches(watches));
    add(&mut world, Tenant { max_watches: Some(30_000), ..tenant() });
    assert_eq!(world.call(peer, 2, &create("/a/missing-29999", 0)).len(), 2, "the reply and the event");
    (0..10).for_each(|_| world.advance(Millis(1)));
    assert_eq!(["/a/3", "/a"].map(|path| is_refused(&mut world, peer, &get(path, true))), [false, true]);
}

#[test]
fn each_tenant_is_charged_for_its_own_operations_of_a_multi() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(20), ..tenant() });
    add(&mut world, Tenant { max_writes_per_second: Some(10), ..Tenant::new("b", "/b") });
    let peer = world.connect(0, 3_000).peer;
    let check = |path: &'static str| WriteOp::Check { path: path.into(), version: -1 };
    world.must(peer, &Request::Multi([vec![check("/b")], vec![check("/a"); 100]].concat()));
    world.must(peer, &set("/b", b""));
    assert_eq!(world.call(peer, 1, &set("/a", b"")), []);
    world.advance(Millis(500));
    assert_eq!(world.frames(peer)[0].err, code(ErrorCode::QuotaExceeded));
}

#[test]
fn a_size_limit_has_a_code_that_does_not_end_a_session_of_clickhouse() {
    let mut world = world();
    add_with(&mut world, tenant(), SizeLimits { znodes: Some(1), bytes: None });
    let keeper = clickhouse(&mut world).peer;
    assert_eq!(world.call(keeper, 1, &create("/a/x", 0))[0].err, code(ErrorCode::BadArguments));
}

#[test]
fn the_retry_of_a_refused_large_write_waits_for_the_rate() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(10), ..tenant() });
    let peer = world.connect(0, 4_000).peer;
    world.must(peer, &Request::Multi(vec![WriteOp::Check { path: "/a".into(), version: -1 }; 100]));
    for _ in 0..2 {
        assert_eq!(world.call(peer, 1, &set("/a", &[0; 5_000])), []);
        world.advance(Millis(500));
        assert_eq!(world.frames(peer).len(), 1);
    }
}

#[test]
fn refused_writes_take_turns_and_their_backlog_does_not_start_again() {
    let mut world = world();
    add(&mut world, Tenant { max_writes_per_second: Some(1), ..tenant() });
    let [flood, quiet, other] = [(); 3].map(|()| world.connect(0, 4_000).peer);
    (0..2_000).for_each(|xid| world.ask(flood, xid, &set("/a", b"")));
    world.settle();
    // The thread is contended when the backlog reaches its deadline.
    world.advance(Millis(400));
    world.must(other, &get("/", false));
    world.must(quiet, &get("/b", false));
    let mut replies = Vec::new();
    // Each iteration takes longer than the gap that ends a backlog.
    for ms in [100].into_iter().chain([150; 14]) {
        world.ask(quiet, 1, &get("/b", false));
        world.turn_after(Millis(ms));
        replies.push(world.frames(flood).len());
    }
    assert_eq!(replies.iter().sum::<usize>(), 2_000, "{replies:?}");
    assert!(replies.iter().all(|&count| count < 500), "{replies:?}");
}
