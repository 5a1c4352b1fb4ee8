//! ClickHouse Keeper clients, alongside ZooKeeper clients.

use ostler_types::time::Millis;
use ostler_types::{ErrorCode, EventType};
use ostler_wire::multi::{OpResult, ReadOp};
use ostler_wire::{AclEntry, OpCode, Request, Response};

use crate::world::{
    EPHEMERAL, Frame, Options, Peer, Session, World, code, create, create_with, data_of, delete, get, set,
};

pub const FLAGS: &str = "/keeper/feature_flags";
pub const MULTI_READ: i32 = 22;
/// The end of a multiRead, and of its results.
const END: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff];

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i32).to_be_bytes()[..], text.as_bytes()].concat()
}

/// The body of a read: a path, then the remaining fields.
pub fn body(path: &str, rest: &[u8]) -> Vec<u8> {
    [&string(path)[..], rest].concat()
}

/// Items of a multiRead.
pub fn items(items: &[(i32, Vec<u8>)]) -> Vec<u8> {
    let mut all = vec![];
    for (op, body) in items {
        all.extend_from_slice(&[&op.to_be_bytes()[..], &[0, 0xff, 0xff, 0xff, 0xff], body].concat());
    }
    [&all[..], &END].concat()
}

/// A cursor over the fields of a reply.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take(&mut self, count: usize) -> Vec<u8> {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken.to_vec()
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap())
    }

    fn text(&mut self) -> String {
        let length = self.int();
        String::from_utf8(self.take(length as usize)).unwrap()
    }

    fn texts(&mut self) -> Vec<String> {
        (0..self.int()).map(|_| self.text()).collect()
    }

    /// The type and the error of a result; `None` at the end.
    fn result(&mut self) -> Option<(i32, i32)> {
        let (op, done, err) = (self.int(), self.take(1)[0], self.int());
        (done == 0).then_some((op, err))
    }
}

/// A client that has read the flags, as ClickHouse does first.
pub fn clickhouse(world: &mut World) -> Session {
    let session = world.connect(0, 40_000);
    world.must(session.peer, &get(FLAGS, false));
    session
}

fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort_unstable();
    names
}

/// `/p` with a persistent and an ephemeral child.
fn family(world: &mut World, peer: Peer) {
    world.must(peer, &create("/p", 0));
    world.must(peer, &create_with("/p/stays", b"data", 0));
    world.must(peer, &create("/p/goes", EPHEMERAL));
}

#[test]
fn clients_can_discover_the_supported_features() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    let read = |world: &mut World, path| data_of(&world.must(peer, &get(path, false)));
    // 0, 1, 5, 7 and 8, 10 to 14.
    assert_eq!(read(&mut world, FLAGS), [0b1100_0101, 0b1011_1110]);
    assert_eq!(read(&mut world, "/keeper/api_version"), b"2");
    assert_eq!(read(&mut world, "/keeper/max_request_size"), b"4194308");
    assert_eq!(read(&mut world, "/keeper/availability_zone"), b"north");
    for path in ["/keeper", "/keeper/other", "/keeper/feature_flags/x"] {
        assert_eq!(world.call(peer, 1, &get(path, false))[0].err, code(ErrorCode::NoNode), "{path}");
    }
    let children = world.must(peer, &Request::GetChildren { path: "/".into(), watch: false });
    assert_eq!(
        children.response(OpCode::GetChildren),
        Response::Strings { strings: vec!["zookeeper".into()] }
    );
}

#[test]
fn a_keeper_of_the_trees_own_is_shown_instead() {
    let mut world = World::new();
    let peer = world.connect(0, 40_000).peer;
    world.must(peer, &get(FLAGS, true));
    world.must(peer, &create("/keeper", 0));
    for path in [FLAGS, "/keeper/max_request_size"] {
        assert_eq!(world.call(peer, 1, &get(path, false))[0].err, code(ErrorCode::NoNode), "{path}");
    }
    world.ask(peer, 1, &create_with(FLAGS, b"own", 0));
    world.settle();
    let events: Vec<_> = world.frames(peer).iter().filter_map(Frame::event).collect();
    assert_eq!(events, [(EventType::NodeCreated, FLAGS.into())]);
    assert_eq!(data_of(&world.must(peer, &get(FLAGS, false))), b"own");
}

#[test]
fn a_multi_read_has_the_form_that_its_client_reads() {
    let mut world = World::new();
    let (clickhouse, java) = (clickhouse(&mut world), world.connect(0, 40_000));
    world.must(java.peer, &create_with("/a", b"1", 0));
    let reads = vec![ReadOp::GetData { path: "/missing".into() }, ReadOp::GetData { path: "/a".into() }];
    let answer = world.must(java.peer, &Request::MultiRead(reads.clone()));
    let Response::Multi { results } = answer.response(OpCode::MultiRead) else { panic!() };
    assert!(matches!(results[..], [OpResult::Error(-101), OpResult::GetData { .. }]), "{results:?}");

    let answer = world.must(clickhouse.peer, &Request::MultiRead(reads));
    let mut fields = Fields(&answer.body);
    assert_eq!(fields.result(), Some((4, -101)));
    assert_eq!(fields.result(), Some((4, 0)));
    assert_eq!(fields.text(), "1");
    fields.take(68);
    assert_eq!((fields.result(), fields.0.len()), (None, 0));
    // An unrecognized client sends an operation that ZooKeeper does not allow there.
    let stranger = world.connect(1, 40_000);
    let answer = world.call_raw(stranger.peer, MULTI_READ, &items(&[(3, body("/missing", &[0]))]));
    assert_eq!(Fields(&answer.body).result(), Some((3, -101)));
}

#[test]
fn every_read_of_a_multi_read_may_set_its_watch() {
    let mut world = World::new();
    let (reader, other) = (clickhouse(&mut world), world.connect(1, 40_000));
    family(&mut world, other.peer);
    let asked = items(&[
        (3, body("/missing", &[1])),
        (4, body("/p/stays", &[1])),
        (12, body("/p", &[1])),
        (4, body("/absent", &[1])),
        (8, body("/p", &[0])),
    ]);
    let answer = world.call_raw(reader.peer, MULTI_READ, &asked);
    let mut fields = Fields(&answer.body);
    assert_eq!(fields.result(), Some((3, -101)));
    assert_eq!((fields.result(), fields.text()), (Some((4, 0)), "data".into()));
    fields.take(68);
    assert_eq!(
        (fields.result(), sorted(fields.texts())),
        (Some((12, 0)), vec!["goes".into(), "stays".into()])
    );
    fields.take(68);
    assert_eq!(fields.result(), Some((4, -101)));
    assert_eq!((fields.result(), fields.texts().len()), (Some((8, 0)), 2));
    assert_eq!((fields.result(), fields.0.len()), (None, 0));
    for change in [create("/missing", 0), set("/p/stays", b"new"), create("/absent", 0), delete("/p/goes")] {
        world.must(other.peer, &change);
    }
    let events: Vec<_> = world.frames(reader.peer).iter().filter_map(Frame::event).collect();
    let expected = [
        (EventType::NodeCreated, "/missing"),
        (EventType::NodeDataChanged, "/p/stays"),
        (EventType::NodeChildrenChanged, "/p"),
    ];
    assert_eq!(events, expected.map(|(kind, path)| (kind, path.to_owned())));
}

#[test]
fn lists_are_filtered_and_include_child_details() {
    let mut world = World::new();
    let client = world.connect(0, 40_000);
    family(&mut world, client.peer);
    for (kind, expected) in [(0, vec!["goes", "stays"]), (1, vec!["stays"]), (2, vec!["goes"])] {
        let answer = world.call_raw(client.peer, 500, &body("/p", &[0, kind]));
        let mut fields = Fields(&answer.body);
        assert_eq!(sorted(fields.texts()), expected);
        let stat = fields.take(68);
        assert_eq!((stat[59], fields.0.len()), (2, 0), "the parent's Stat counts all children");
    }
    let answer = world.call_raw(client.peer, 506, &body("/p", &[0, 1, 1, 1]));
    let mut fields = Fields(&answer.body);
    assert_eq!(fields.texts(), ["stays"]);
    fields.take(68);
    assert_eq!(fields.int(), 1);
    fields.take(68);
    assert_eq!((fields.texts(), fields.0.len()), (vec!["data".into()], 0));
    let answer = world.call_raw(client.peer, 506, &body("/missing", &[0, 0, 1, 1]));
    assert_eq!((answer.err, answer.body.len()), (code(ErrorCode::NoNode), 0));
}

#[test]
fn unreadable_znodes_are_not_disclosed() {
    let mut world = World::new();
    let client = world.connect(0, 40_000);
    family(&mut world, client.peer);
    let nobody =
        AclEntry { perms: ostler_types::Perms::READ, scheme: Some("ip".into()), id: Some("10.9.9.9".into()) };
    let hide = Request::SetAcl { path: "/p/stays".into(), acl: Some(vec![nobody]), version: -1 };
    world.must(client.peer, &create("/p/stays/below", 0));
    world.must(client.peer, &hide);
    // Listing only names needs no permission on the children.
    assert_eq!(world.call_raw(client.peer, 500, &body("/p", &[0, 0])).err, 0);
    // The unreadable child is filtered out as not ephemeral, but its ACL is still checked.
    assert_eq!(world.call_raw(client.peer, 500, &body("/p", &[0, 2])).err, code(ErrorCode::NoAuth));
    assert_eq!(world.call_raw(client.peer, 506, &body("/p", &[0, 0, 0, 1])).err, code(ErrorCode::NoAuth));
    let answer = world.call_raw(client.peer, 507, &body("/p", &[0, 0, 0, 9]));
    assert_eq!(Fields(&answer.body).texts(), ["/p/goes"]);
}

#[test]
fn a_recursive_list_is_breadth_first_and_limited() {
    let mut world = World::new();
    let client = world.connect(0, 40_000);
    for path in ["/r", "/r/a", "/r/a/x", "/r/a/x/deep", "/r/b", "/r/b/y"] {
        world.must(client.peer, &create(path, 0));
    }
    let mut below = |path: &str, limit: u32| {
        let answer = world.call_raw(client.peer, 507, &body(path, &limit.to_be_bytes()));
        (answer.err, if answer.err == 0 { Fields(&answer.body).texts() } else { vec![] })
    };
    let all = ["/r/a", "/r/b", "/r/a/x", "/r/b/y", "/r/a/x/deep"].map(str::to_owned);
    assert_eq!(below("/r", u32::MAX), (0, all.to_vec()));
    assert_eq!(below("/r", 3), (0, all[..3].to_vec()));
    assert_eq!(below("/", 3).1.len(), 3);
    assert_eq!(below("/r", 0), (0, vec![]));
    assert_eq!(below("/r/b/y", 5), (0, vec![]));
    assert!(below("/", 100).1.contains(&"/r/a/x/deep".to_owned()));
    assert_eq!(below("/missing", 5).0, code(ErrorCode::NoNode));
}

#[test]
fn others_are_served_during_long_reads_which_show_one_state() {
    const CHILDREN: usize = 12_000;
    let mut world = World::with(&Options { outstanding_limit: 1 << 20, ..Options::default() });
    let (reader, other) = (world.connect(0, 40_000), world.connect(0, 40_000));
    world.must(other.peer, &create("/p", 0));
    for child in 0..CHILDREN {
        world.ask(other.peer, 1, &create_with(&format!("/p/{child}"), b"old", 0));
    }
    world.settle();
    world.frames(other.peer);
    let list = (506, body("/p", &[1, 0, 0, 1]));
    let asked = items(&[(4, body("/p/0", &[0])), list, (507, body("/p", &u32::MAX.to_be_bytes()))]);
    world.ask_raw(reader.peer, 5, MULTI_READ, &asked);
    world.ask(reader.peer, 6, &get("/p", false));
    world.turn_after(Millis::ZERO);
    assert_eq!(world.frames(reader.peer), []);
    world.ask(other.peer, 1, &set("/p/0", b"new"));
    world.turn_after(Millis::ZERO);
    assert_eq!(world.frames(reader.peer), []);
    world.settle();
    assert_eq!(world.frames(other.peer).len(), 1);
    let frames = world.frames(reader.peer);
    assert_eq!(frames.iter().map(|frame| frame.xid).collect::<Vec<_>>(), [5, 6]);
    assert!(frames[0].zxid < frames[1].zxid);
    let mut fields = Fields(&frames[0].body);
    fields.result();
    let first = fields.text();
    fields.take(68);
    assert_eq!((fields.result(), fields.texts().len()), (Some((506, 0)), CHILDREN));
    fields.take(68 + 4);
    let data = fields.texts();
    assert_eq!((&*first, data.iter().filter(|data| *data == "new").count()), ("old", 0));
    assert_eq!((fields.result(), fields.texts().len()), (Some((507, 0)), CHILDREN));
    world.must(other.peer, &create("/p/later", 0));
    let events: Vec<_> = world.frames(reader.peer).iter().filter_map(Frame::event).collect();
    assert_eq!(events, [(EventType::NodeChildrenChanged, "/p".into())]);
}

#[test]
fn a_full_disk_has_a_code_that_each_client_knows() {
    let mut world = World::new();
    let (clickhouse, java) = (clickhouse(&mut world), world.connect(0, 40_000));
    world.set_room(false);
    assert_eq!(world.call(clickhouse.peer, 1, &create("/a", 0))[0].err, -10);
    assert_eq!(world.call(java.peer, 1, &create("/a", 0))[0].err, code(ErrorCode::ThrottledOp));
    // A client that queries write outcomes is not ClickHouse, although it uses the same requests.
    world.must(clickhouse.peer, &get(ostler_wire::in_doubt::PATH, false));
    assert_eq!(world.call(clickhouse.peer, 1, &create("/a", 0))[0].err, code(ErrorCode::ThrottledOp));
}

/// The body of a create.
pub fn create_body(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    let mut frame = vec![];
    create_with(path, data, flags).encode(ostler_types::Xid(1), &mut frame);
    frame.split_off(12)
}

/// Returns a world whose feature level allows Keeper's writes.
pub fn world_with_writes() -> World {
    World::with(&Options { feature_level: 2, ..Options::default() })
}

#[test]
fn writes_are_announced_and_taken_when_every_server_knows_them() {
    for (feature_level, flags, err) in [(1, [0b1100_0101, 0b1011_1110], -6), (2, [0xff, 0xfe], 0)] {
        let mut world = World::with(&Options { feature_level, ..Options::default() });
        let peer = world.connect(0, 40_000).peer;
        assert_eq!(data_of(&world.must(peer, &get(FLAGS, false))), flags);
        assert_eq!(world.call_raw(peer, 502, &create_body("/a", b"", 0)).err, err);
        let multi = items(&[(501, body("/absent", &[0xff; 4]))]);
        assert_eq!(world.call_raw(peer, 14, &multi).err, err);
    }
}

#[test]
fn writes_that_only_keeper_has_are_answered_in_its_form() {
    let mut world = world_with_writes();
    let client = world.connect(0, 40_000);
    let any = [0xff; 4];
    let answer = world.call_raw(client.peer, 502, &create_body("/a", b"first", 0));
    assert_eq!((answer.err, Fields(&answer.body).text()), (0, "/a".into()));
    let answer = world.call_raw(client.peer, 502, &create_body("/a", b"second", 0));
    assert_eq!((answer.err, Fields(&answer.body).text()), (0, "/a".into()));
    assert_eq!(data_of(&world.must(client.peer, &get("/a", false))), b"first");
    for (op, path, err) in [
        (501, "/a", code(ErrorCode::NodeExists)),
        (501, "/b", 0),
        (505, "/b", 0),
        (505, "/zookeeper", code(ErrorCode::BadArguments)),
        (505, "/a", 0),
        (501, "/a", 0),
    ] {
        let answer = world.call_raw(client.peer, op, &body(path, &any));
        assert_eq!((answer.err, answer.body.len()), (err, 0), "{op} {path}");
    }
    let session = client.id.0;
    world.must(client.peer, &create("/e", EPHEMERAL));
    for (owner, err) in [(session, 0), (session + 1, code(ErrorCode::BadVersion)), (-1, 0)] {
        // 4 longs and 3 ints come before the owner, and 2 ints and a long after it.
        let stat = [&[0xff; 44][..], &owner.to_be_bytes(), &[0xff; 16]].concat();
        let answer = world.call_raw(client.peer, 504, &body("/e", &[&any[..], &stat].concat()));
        assert_eq!(answer.err, err, "{owner}");
    }
}

#[test]
fn a_multi_mixes_writes_of_both() {
    let mut world = world_with_writes();
    let (client, watcher) = (world.connect(0, 40_000), world.connect(1, 40_000));
    for path in ["/t", "/t/a", "/t/a/x", "/t/b"] {
        world.must(client.peer, &create(path, 0));
    }
    for path in ["/t", "/t/a", "/t/b"] {
        let list = Request::GetChildren { path: path.into(), watch: true };
        world.must(watcher.peer, &list);
    }
    let any = [0xff; 4];
    let asked = |limit: u8| {
        items(&[
            (1, create_body("/t/new", b"", 0)),
            (502, create_body("/t", b"", 0)),
            (501, body("/absent", &any)),
            (503, body("/t/a", &[0, 0, 0, limit])),
            (505, body("/absent", &any)),
        ])
    };
    let answer = world.call_raw(client.peer, 14, &asked(1));
    let mut fields = Fields(&answer.body);
    let errors: Vec<_> =
        std::iter::from_fn(|| fields.result().map(|result| (result, fields.int()))).collect();
    assert_eq!(errors, [0, 0, 0, code(ErrorCode::NotEmpty), -2].map(|err| ((-1, err), err)));
    assert!(world.exists("/t/a/x") && !world.exists("/t/new"));

    let answer = world.call_raw(client.peer, 14, &asked(2));
    let mut fields = Fields(&answer.body);
    assert_eq!((fields.result(), fields.text()), (Some((1, 0)), "/t/new".into()));
    assert_eq!((fields.result(), fields.text()), (Some((502, 0)), "/t".into()));
    let rest: Vec<_> = std::iter::from_fn(|| fields.result()).collect();
    assert_eq!(rest, [(501, 0), (503, 0), (505, 0)]);
    assert!(!world.exists("/t/a") && world.exists("/t/b"));
    let events: Vec<_> = world.frames(watcher.peer).iter().filter_map(Frame::event).collect();
    let expected = [(EventType::NodeChildrenChanged, "/t"), (EventType::NodeDeleted, "/t/a")];
    assert_eq!(events, expected.map(|(kind, path)| (kind, path.to_owned())));
}

#[test]
fn a_full_disk_still_allows_recursive_deletes() {
    let mut world = world_with_writes();
    let client = world.connect(0, 40_000);
    world.must(client.peer, &create("/a", 0));
    world.leave_room_for_deletes();
    assert_eq!(world.call_raw(client.peer, 502, &create_body("/b", b"", 0)).err, -10);
    assert_eq!(world.call_raw(client.peer, 503, &body("/a", &[0, 0, 0, 9])).err, 0);
    assert!(!world.exists("/a"));
}

/// Keeper's handshake with these bytes between the version and the rest.
pub fn greeting(version: i32, flags: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0, 0, 0, 45];
    bytes.extend_from_slice(&version.to_be_bytes());
    bytes.extend_from_slice(flags);
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&30_000i32.to_be_bytes());
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&string("\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"));
    bytes.push(1);
    bytes
}

/// A request with a 64-bit xid.
pub fn long(xid: i64, op: i32, body: &[u8]) -> Vec<u8> {
    let length = (12 + body.len()) as i32;
    [&length.to_be_bytes()[..], &xid.to_be_bytes(), &op.to_be_bytes(), body].concat()
}

#[test]
fn a_client_with_long_xids_and_traces_is_served_in_its_form() {
    let mut world = World::new();
    let peer = world.open(0);
    let xid = 1 << 40;
    // A request does not have to wait for the session.
    let asked = [greeting(12, &[1, 0]), long(xid, 3, &body("/missing", &[0])), b"\x01a\nb\nc\nd\n".to_vec()];
    world.send(peer, &asked.concat());
    world.settle();
    let received = world.received(peer);
    let mut fields = Fields(&received);
    assert_eq!([fields.int(), fields.int(), fields.int()], [37, 12, 30_000]);
    fields.take(8 + 4 + 16 + 1);
    assert_eq!((fields.int(), fields.take(8)), (20, xid.to_be_bytes().to_vec()));
    fields.take(8);
    assert_eq!((fields.int(), fields.0.len()), (code(ErrorCode::NoNode), 0));
    for (xid, op) in [(-2, 11), (i64::MAX, -11)] {
        world.send(peer, &[long(xid, op, b""), vec![0]].concat());
        world.settle();
        let received = world.received(peer);
        assert_eq!((received.len(), &received[4..12]), (24, &xid.to_be_bytes()[..]));
    }
    assert!(world.closed(peer).is_some());
}

#[test]
fn a_bad_stream_ends_its_connection_alone() {
    let mut world = World::new();
    let (peer, other) = (world.open(0), world.connect(0, 40_000));
    // Compressed, and then not.
    world.send(peer, &greeting(10, &[]));
    world.settle();
    assert_eq!(Fields(&world.received(peer)[4..]).int(), 10);
    world.send(peer, &[0xee; 64]);
    world.settle();
    assert!(world.closed(peer).is_some());
    world.must(other.peer, &create("/a", 0));
}
