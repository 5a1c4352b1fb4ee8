//! Watch events precede any reply that reflects the change, and arrive in the order of the changes.

use ostler_engine::ConnectionEnd;
use ostler_types::{AddWatchMode, EventType, Perms, Xid, Zxid};
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request, Response, SetWatches};

use crate::world::{Frame, Options, World, create, data_of, delete, get, set};

fn shown(frames: &[Frame]) -> Vec<String> {
    frames
        .iter()
        .map(|f| match f.event() {
            Some((kind, path)) => format!("{kind:?} {path}"),
            None => format!("#{}", f.xid),
        })
        .collect()
}

/// An ACL that allows everything to the creator, and nothing to others.
fn own_acl() -> Option<Vec<AclEntry<'static>>> {
    Some(vec![AclEntry { perms: Perms::ALL, scheme: Some("auth".into()), id: Some("".into()) }])
}

fn open() -> Option<Vec<AclEntry<'static>>> {
    Some(vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }])
}

fn create_own(path: &str) -> Request<'_> {
    let form = CreateForm::Create;
    Request::Create(Create { form, path: path.into(), data: Some(b""), acl: own_acl(), flags: 0 })
}

fn credentials() -> Request<'static> {
    Request::Auth { scheme: Some("digest".into()), auth: Some(b"u:p") }
}

#[test]
fn the_event_of_ones_own_write_comes_before_its_reply() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/a", 0));
    world.ask(s.peer, 1, &get("/a", true));
    world.ask(s.peer, 2, &Request::GetChildren { path: "/".into(), watch: true });
    world.ask(s.peer, 3, &Request::Exists { path: "/b".into(), watch: true });
    world.ask(s.peer, 4, &set("/a", b"x"));
    world.ask(s.peer, 5, &create("/b", 0));
    world.ask(s.peer, 6, &delete("/a"));
    world.settle();
    let frames = world.frames(s.peer);
    assert_eq!(
        shown(&frames),
        ["#1", "#2", "#3", "NodeDataChanged /a", "#4", "NodeCreated /b", "NodeChildrenChanged /", "#5", "#6"]
    );
    assert_eq!(frames[3].zxid, frames[4].zxid);
    assert!(frames.is_sorted_by_key(|f| f.zxid));
}

#[test]
fn events_of_other_sessions_come_in_the_order_of_their_zxids_before_anything_later() {
    let mut world = World::new();
    let writers = [world.connect(0, 10_000), world.connect(1, 10_000)];
    let watcher = world.connect(1, 10_000);
    let watch = Request::AddWatch { path: "/".into(), mode: AddWatchMode::PersistentRecursive };
    world.must(watcher.peer, &watch);
    for i in 0..40 {
        world.ask(writers[i % 2].peer, i as i32, &create(&format!("/n{i}"), 0));
        if i % 5 == 0 {
            world.ask(watcher.peer, i as i32, &Request::Exists { path: "/n39".into(), watch: false });
            world.ask(watcher.peer, -2, &Request::Ping);
        }
        if i % 7 == 0 {
            world.settle();
        }
    }
    world.settle();
    let frames = world.frames(watcher.peer);
    let events: Vec<i64> = frames.iter().filter(|f| f.event().is_some()).map(|f| f.zxid).collect();
    assert_eq!(events.len(), 40);
    assert!(events.is_sorted_by(|a, b| a < b));
    assert!(frames.is_sorted_by_key(|f| f.zxid), "ping and read replies included: {frames:?}");
}

#[test]
fn a_read_shows_no_state_whose_event_has_not_been_queued() {
    let mut world = World::new();
    let (writer, watcher) = (world.connect(0, 10_000), world.connect(1, 10_000));
    world.must(writer.peer, &create("/a", 0));
    world.must(watcher.peer, &get("/a", true));
    // The watcher's worker sleeps while the write is applied, and its client sends a read in the meantime.
    world.asleep[1] = true;
    world.ask(writer.peer, 1, &set("/a", b"new"));
    world.settle();
    world.ask(watcher.peer, 2, &get("/a", false));
    world.asleep[1] = false;
    world.settle();
    let frames = world.frames(watcher.peer);
    assert_eq!(shown(&frames), ["NodeDataChanged /a", "#2"]);
    assert_eq!(data_of(&frames[1]), b"new");
}

#[test]
fn set_watches_sends_missed_events_and_sets_the_other_watches() {
    let mut world = World::new();
    let (s, writer) = (world.connect(0, 10_000), world.connect(1, 10_000));
    for path in ["/same", "/changed", "/gone", "/parent", "/quiet"] {
        world.must(writer.peer, &create(path, 0));
    }
    let seen = world.must(s.peer, &get("/same", false)).zxid;
    world.cut(s.peer);
    world.must(writer.peer, &set("/changed", b"x"));
    world.must(writer.peer, &delete("/gone"));
    world.must(writer.peer, &create("/parent/child", 0));
    world.must(writer.peer, &create("/appeared", 0));

    let s = world.resume(1, &s).unwrap();
    let paths = |paths: &[&'static str]| paths.iter().map(|&p| p.into()).collect::<Vec<_>>();
    let watches = SetWatches {
        relative_zxid: Zxid(seen),
        data: paths(&["/same", "/changed", "/gone"]),
        exist: paths(&["/appeared", "/still-missing"]),
        child: paths(&["/parent", "/quiet", "/gone"]),
    };
    let frames = world.call(s.peer, -8, &Request::SetWatches(watches));
    assert_eq!(
        shown(&frames),
        [
            "NodeDataChanged /changed",
            "NodeDeleted /gone",
            "NodeCreated /appeared",
            "NodeChildrenChanged /parent",
            "NodeDeleted /gone",
            "#-8"
        ]
    );
    assert!(frames[..5].iter().all(|f| f.zxid == -1));

    world.must(writer.peer, &set("/same", b"x"));
    world.must(writer.peer, &create("/still-missing", 0));
    world.must(writer.peer, &create("/quiet/child", 0));
    // The watch was consumed by the delivered event.
    world.must(writer.peer, &set("/changed", b"y"));
    world.settle();
    assert_eq!(
        shown(&world.frames(s.peer)),
        ["NodeDataChanged /same", "NodeCreated /still-missing", "NodeChildrenChanged /quiet"]
    );
}

/// The C client sends all its watches in one request and ignores the reply, so after an error it would wait for events
/// forever.
#[test]
fn more_watches_than_a_request_may_hold_are_set_as_they_arrive() {
    let mut world = World::with(&Options { max_frame: 1_000, ..Options::default() });
    let (s, writer) = (world.connect(0, 10_000), world.connect(1, 10_000));
    let seen = world.must(writer.peer, &create("/old", 0)).zxid;
    world.must(writer.peer, &create("/p", 0));
    let missing: Vec<String> = (0..20_000).map(|i| format!("/missing/{i}")).collect();
    let watches = SetWatches {
        relative_zxid: Zxid(seen),
        data: vec!["/old".into(), "/gone".into()],
        exist: missing.iter().map(|path| path.as_str().into()).chain(["/p".into()]).collect(),
        child: vec!["/old".into()],
    };
    // Requests before the setWatches are answered before it, and requests behind it after it.
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/own", 0));
    let (persistent, persistent_recursive) = (vec!["/own".into()], vec!["/p".into()]);
    let request = Request::SetWatches2 { one_shot: watches, persistent, persistent_recursive };
    world.ask(s.peer, -8, &request);
    world.ask(s.peer, 2, &get("/own", false));
    world.settle();
    assert_eq!(world.frames(s.peer), []);
    assert_eq!(world.stats[0].watches.get(), 0);
    world.hold_disk = false;
    world.settle();
    let frames = world.frames(s.peer);
    assert_eq!(shown(&frames), ["#1", "NodeDeleted /gone", "NodeCreated /p", "#-8", "#2"]);
    assert!(frames.iter().all(|frame| frame.err == 0));
    // "/old" is watched for its data and for its children, and a persistent watch is for both.
    assert_eq!(world.stats[0].watches.get(), 20_005);

    for request in [set("/old", b"x"), create("/old/child", 0), set("/own", b"x"), create("/p/child", 0)] {
        world.must(writer.peer, &request);
    }
    world.must(writer.peer, &create("/missing", 0));
    world.must(writer.peer, &create("/missing/19999", 0));
    world.settle();
    assert_eq!(
        shown(&world.frames(s.peer)),
        [
            "NodeDataChanged /old",
            "NodeChildrenChanged /old",
            "NodeDataChanged /own",
            "NodeCreated /p/child",
            "NodeCreated /missing/19999"
        ]
    );
}

#[test]
fn no_zxid_is_shown_while_watches_arrive_that_may_have_missed_something() {
    let mut world = World::new();
    let (s, writer) = (world.connect(0, 10_000), world.connect(1, 10_000));
    world.must(writer.peer, &create("/first", 0));
    let seen = world.must(writer.peer, &create("/last", 0)).zxid;
    let watches = SetWatches {
        relative_zxid: Zxid(seen),
        data: vec!["/first".into()],
        exist: (0..10_000).map(|i| format!("/missing/{i}").into()).collect(),
        child: vec!["/last".into()],
    };
    let mut bytes = vec![];
    Request::SetWatches(watches).encode(Xid::SET_WATCHES, &mut bytes);
    let (begin, rest) = bytes.split_at(bytes.len() / 2);
    world.send(s.peer, begin);
    world.settle();
    world.must(writer.peer, &create("/last/child", 0));
    world.must(writer.peer, &set("/first", b"x"));
    world.settle();
    let frames = world.frames(s.peer);
    assert_eq!((shown(&frames), frames[0].zxid), (vec!["NodeDataChanged /first".to_owned()], -1));
    world.send(s.peer, rest);
    world.settle();
    assert_eq!(shown(&world.frames(s.peer)), ["NodeChildrenChanged /last", "#-8"]);
    let created = world.must(writer.peer, &create("/missing", 0)).zxid;
    assert!(world.must(writer.peer, &create("/missing/1", 0)).zxid > created);
    world.settle();
    assert!(world.frames(s.peer)[0].zxid > created);
}

#[test]
fn a_ping_shows_no_zxid_while_watches_wait_that_may_have_missed_something() {
    let mut world = World::new();
    let (s, writer) = (world.connect_ostler(0, 10_000), world.connect(1, 10_000));
    let seen = world.must(writer.peer, &create("/a", 0)).zxid;
    world.must(writer.peer, &set("/a", b"x"));
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/own", 0));
    let watches = SetWatches { relative_zxid: Zxid(seen), data: vec!["/a".into()], ..SetWatches::default() };
    world.ask(s.peer, -8, &Request::SetWatches(watches));
    world.ask(s.peer, -2, &Request::Ping);
    world.settle();
    let frames = world.frames(s.peer);
    assert_eq!((shown(&frames), frames[0].zxid), (vec!["#-2".to_owned()], 0));
    world.hold_disk = false;
    world.settle();
    assert_eq!(shown(&world.frames(s.peer)), ["#1", "NodeDataChanged /a", "#-8"]);
    assert!(world.call(s.peer, -2, &Request::Ping)[0].zxid > seen);
}

#[test]
fn a_client_learns_from_its_connection_that_many_watches_could_not_be_read() {
    let mut world = World::with(&Options { max_frame: 1_000, ..Options::default() });
    let s = world.connect(0, 10_000);
    // The second path is null.
    let body = [&[0; 8][..], b"\0\0\0\x02\0\0\0\x02/a\xff\xff\xff\xff", &[0; 2_000]].concat();
    world.ask_raw(s.peer, -8, OpCode::SetWatches.code(), &body);
    world.settle();
    assert_eq!(shown(&world.frames(s.peer)), ["NodeDeleted /a"]);
    assert_eq!(world.closed(s.peer), Some(ConnectionEnd::BadFrame));
}

#[test]
fn persistent_watches_are_restored_by_set_watches_2() {
    let mut world = World::new();
    let (s, writer) = (world.connect(0, 10_000), world.connect(0, 10_000));
    world.must(writer.peer, &create("/p", 0));
    world.cut(s.peer);
    let s = world.resume(1, &s).unwrap();
    let request = Request::SetWatches2 {
        one_shot: SetWatches { exist: vec!["/q".into()], ..SetWatches::default() },
        persistent: vec!["/p".into()],
        persistent_recursive: vec!["/p".into()],
    };
    world.must(s.peer, &request);
    world.must(writer.peer, &create("/q", 0));
    world.must(writer.peer, &set("/p", b"1"));
    world.must(writer.peer, &create("/p/c", 0));
    assert_eq!(
        shown(&world.frames(s.peer)),
        ["NodeCreated /q", "NodeDataChanged /p", "NodeCreated /p/c", "NodeChildrenChanged /p"]
    );
}

#[test]
fn bytes_behind_the_watches_of_a_long_request_are_ignored() {
    let mut world = World::with(&Options { max_frame: 100, ..Options::default() });
    let s = world.connect(0, 10_000);
    assert_eq!(world.call_raw(s.peer, OpCode::SetWatches.code(), &[0; 200]).err, 0);
    world.must(s.peer, &get("/", false));
}

#[test]
fn a_list_with_a_stat_watches_the_children() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    let list = world.must(s.peer, &Request::GetChildren2 { path: "/".into(), watch: true });
    let Response::ChildrenAndStat { children, stat } = list.response(OpCode::GetChildren2) else { panic!() };
    assert_eq!((children, stat.num_children), (vec!["zookeeper".to_owned()], 1));
    assert_eq!(shown(&world.call(s.peer, 1, &create("/a", 0))), ["NodeChildrenChanged /", "#1"]);
}

#[test]
fn watches_end_with_their_connection() {
    let mut world = World::new();
    let (s, writer) = (world.connect(0, 10_000), world.connect(0, 10_000));
    world.must(writer.peer, &create("/a", 0));
    world.must(s.peer, &get("/a", true));
    let moved = world.resume(1, &s).unwrap();
    world.must(writer.peer, &set("/a", b"x"));
    assert_eq!(world.frames(moved.peer), []);
    assert_eq!(world.frames(s.peer), []);
    assert_eq!((world.stats[0].watches.get(), world.stats[1].watches.get()), (0, 0));
}

#[test]
fn the_end_of_a_session_deletes_its_ephemerals_under_one_zxid() {
    let mut world = World::new();
    let (owner, watcher) = (world.connect(0, 10_000), world.connect(1, 10_000));
    for path in ["/e1", "/e2", "/e3"] {
        world.must(owner.peer, &create(path, crate::world::EPHEMERAL));
        world.must(watcher.peer, &get(path, true));
    }
    let reply = world.must(owner.peer, &Request::CloseSession);
    let frames = world.frames(watcher.peer);
    assert_eq!(frames.len(), 3);
    assert!(frames.iter().all(|f| f.event().unwrap().0 == EventType::NodeDeleted && f.zxid == reply.zxid));
}

/// ZOOKEEPER-4799 (CVE-2024-23944): a client that may not read a znode gets no event about it, not even its name.
#[test]
fn events_require_read_permission() {
    let mut world = World::new();
    let writer = world.connect(0, 10_000);
    let (friend, stranger) = (world.connect(0, 10_000), world.connect(1, 10_000));
    for session in [&writer, &friend] {
        world.call(session.peer, -4, &credentials());
    }
    for mode in [AddWatchMode::PersistentRecursive, AddWatchMode::Persistent] {
        for session in [&friend, &stranger] {
            let path = if mode == AddWatchMode::Persistent { "/own" } else { "/" };
            world.must(session.peer, &Request::AddWatch { path: path.into(), mode });
        }
    }
    world.must(writer.peer, &create_own("/own"));
    world.must(writer.peer, &set("/own", b"x"));
    // This child is world-readable, but only the friend may be notified that its parent has a new child.
    world.must(writer.peer, &create("/own/open", 0));
    world.must(writer.peer, &create_own("/own/hidden"));
    world.must(writer.peer, &delete("/own/hidden"));
    world.must(writer.peer, &delete("/own/open"));
    world.must(writer.peer, &delete("/own"));
    assert_eq!(shown(&world.frames(stranger.peer)), ["NodeCreated /own/open", "NodeDeleted /own/open"]);
    assert_eq!(
        shown(&world.frames(friend.peer)),
        [
            "NodeCreated /own",
            "NodeDataChanged /own",
            "NodeCreated /own/open",
            "NodeChildrenChanged /own",
            "NodeCreated /own/hidden",
            "NodeChildrenChanged /own",
            "NodeDeleted /own/hidden",
            "NodeChildrenChanged /own",
            "NodeDeleted /own/open",
            "NodeChildrenChanged /own",
            "NodeDeleted /own",
        ]
    );
}

#[test]
fn a_watch_is_used_up_by_an_event_that_is_withheld() {
    let mut world = World::new();
    let (writer, reader) = (world.connect(0, 10_000), world.connect(1, 10_000));
    world.call(writer.peer, -4, &credentials());
    let set_acl = |acl| Request::SetAcl { path: "/a".into(), acl, version: -1 };
    world.must(writer.peer, &create("/a", 0));
    world.must(reader.peer, &get("/a", true));
    world.must(reader.peer, &Request::GetChildren { path: "/a".into(), watch: true });
    world.must(writer.peer, &set_acl(own_acl()));
    world.must(writer.peer, &set("/a", b"1"));
    world.must(writer.peer, &create("/a/b", 0));
    world.must(writer.peer, &set_acl(open()));
    world.must(writer.peer, &set("/a", b"2"));
    world.must(writer.peer, &delete("/a/b"));
    assert_eq!(world.frames(reader.peer), []);
    assert_eq!(world.stats[1].watches.get(), 0);
}

#[test]
fn read_permission_is_checked_when_the_event_fires() {
    let mut world = World::new();
    let (writer, reader) = (world.connect(0, 10_000), world.connect(1, 10_000));
    world.call(writer.peer, -4, &credentials());
    world.call(reader.peer, 1, &Request::Exists { path: "/own".into(), watch: true });
    world.call(reader.peer, -4, &credentials());
    world.must(writer.peer, &create_own("/own"));
    assert_eq!(shown(&world.frames(reader.peer)), ["NodeCreated /own"]);
    world.must(reader.peer, &get("/own", true));
    world.must(writer.peer, &set("/own", b"x"));
    assert_eq!(shown(&world.frames(reader.peer)), ["NodeDataChanged /own"]);
}
