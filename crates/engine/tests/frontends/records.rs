//! Clients read the records of sessions, if they may.

use ostler_engine::{ConnectionEnd, SnapshotRead};
use ostler_tree::EndCause;
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode};
use ostler_wire::multi::{OpResult, ReadOp, WriteOp};
use ostler_wire::{OpCode, Request, Response, in_doubt};
use serde_json::{Value, json};

use crate::world::{EPHEMERAL, Options, Peer, Session, World, create, data_of, delete, get, set};

const ROOT: &str = "/zookeeper/ostler";
const SESSIONS: &str = "/zookeeper/ostler/sessions";

pub fn path(session: &Session) -> String {
    format!("{SESSIONS}/{}", session.id)
}

/// Connects a client that is authenticated as `who`.
pub fn connect_as(world: &mut World, who: &[u8]) -> Peer {
    let peer = world.connect(0, 40_000).peer;
    let auth = Request::Auth { scheme: Some("digest".into()), auth: Some(who) };
    world.ask(peer, -4, &auth);
    world.settle();
    assert_eq!(world.frames(peer)[0].err, 0);
    peer
}

pub fn read(world: &mut World, peer: Peer, path: &str) -> Value {
    serde_json::from_slice(&data_of(&world.must(peer, &get(path, false)))).unwrap()
}

fn error(world: &mut World, peer: Peer, request: &Request<'_>) -> Option<ErrorCode> {
    ErrorCode::from_code(world.call(peer, 5, request)[0].err)
}

#[test]
fn a_session_is_recorded_from_creation_to_end() {
    let mut world = World::new();
    world.advance(Millis(100));
    let admin = connect_as(&mut world, b"ops:ops");
    let first = world.connect(0, 4_000);
    world.must(first.peer, &create("/e", EPHEMERAL));
    world.advance(Millis(3_000));
    world.ask(first.peer, -2, &Request::Ping);
    world.settle();
    let second = world.resume(1, &first).unwrap();
    let told = read(&mut world, admin, &path(&first));
    assert_eq!(
        (&told["state"], &told["attached"], &told["timeout_ms"]),
        (&json!("live"), &json!(2), &json!(4_000))
    );
    assert_eq!(told["connections"][0]["end"], "moved");
    assert_eq!(told["connections"][0]["late_heartbeats"]["longest_ms"], 3_000);
    assert_eq!(told["connections"][1].get("end"), None);

    while world.has_session(&second) {
        world.ask(admin, -2, &Request::Ping);
        world.advance(Millis(100));
    }
    world.frames(admin);
    assert!(world.resume(0, &second).is_none());
    let told = read(&mut world, admin, &path(&first));
    let end = &told["end"];
    assert_eq!((&told["state"], &end["cause"]), (&json!("ended"), &json!("expired")));
    assert_eq!((&end["ephemerals"], &end["ephemeral_paths"]), (&json!(1), &json!(["/e"])));
    assert_eq!(end["came_back"]["times"], 1);
    assert_eq!(told["connections"][1]["end"], "session_expired");
}

#[test]
fn only_super_and_admins_may_read() {
    let mut world = World::new();
    let somebody = connect_as(&mut world, b"somebody:x");
    let admin = connect_as(&mut world, b"ops:ops");
    let super_user = connect_as(&mut world, b"super:admin");
    for path in [ROOT, SESSIONS, "/zookeeper/ostler/sessions/0x1", "/zookeeper/ostler/other"] {
        assert_eq!(error(&mut world, somebody, &get(path, false)), Some(ErrorCode::NoAuth), "{path}");
        let exists = Request::Exists { path: path.into(), watch: false };
        assert_eq!(error(&mut world, somebody, &exists), Some(ErrorCode::NoAuth), "{path}");
        let several = Request::MultiRead(vec![ReadOp::GetData { path: path.into() }]);
        let told = world.must(somebody, &several).response(OpCode::MultiRead);
        assert_eq!(
            told,
            Response::Multi { results: vec![OpResult::Error(ErrorCode::NoAuth.code())] },
            "{path}"
        );
    }
    for peer in [admin, super_user] {
        assert_eq!(read(&mut world, peer, ROOT)["server"], 1);
        // The names of the admins are not secret. Their password hashes are, even from other admins.
        let acl = world.must(peer, &Request::GetAcl { path: ROOT.into() });
        let Response::AclAndStat { acl, .. } = acl.response(OpCode::GetAcl) else { panic!() };
        assert_eq!(acl[0].id.id, "ops:x");
        let children = world.must(peer, &Request::GetChildren { path: SESSIONS.into(), watch: false });
        let Response::Strings { strings: children } = children.response(OpCode::GetChildren) else {
            panic!()
        };
        assert_eq!(children.len(), 3);
        assert_eq!(read(&mut world, peer, SESSIONS)["sessions"].as_array().unwrap().len(), 3);
        assert_eq!(error(&mut world, peer, &get("/zookeeper/ostler/other", false)), Some(ErrorCode::NoNode));
        let exists = Request::Exists { path: "/zookeeper/ostler/sessions/0x5".into(), watch: true };
        let add_watch = Request::AddWatch { path: ROOT.into(), mode: AddWatchMode::Persistent };
        for watching in [get(SESSIONS, true), exists, add_watch] {
            assert_eq!(error(&mut world, peer, &watching), Some(ErrorCode::Unimplemented), "{watching:?}");
        }
        assert_eq!(world.stats[0].watches.get(), 0);
    }
}

#[test]
fn records_are_not_in_the_tree_and_cannot_be_created() {
    let mut world = World::new();
    let somebody = world.connect(0, 40_000).peer;
    let super_user = connect_as(&mut world, b"super:admin");
    let children = world.must(somebody, &Request::GetChildren { path: "/zookeeper".into(), watch: false });
    let Response::Strings { strings: children } = children.response(OpCode::GetChildren) else { panic!() };
    assert_eq!(children, ["quota", "config"]);
    for (peer, expected) in [(somebody, ErrorCode::NoAuth), (super_user, ErrorCode::Unimplemented)] {
        assert_eq!(error(&mut world, peer, &create(ROOT, 0)), Some(expected));
        assert_eq!(error(&mut world, peer, &create("/zookeeper/ostler/x", 0)), Some(expected));
        assert_eq!(error(&mut world, peer, &set(SESSIONS, b"")), Some(expected));
        assert_eq!(error(&mut world, peer, &delete(ROOT)), Some(expected));
        let Request::Create(inside) = create(ROOT, 0) else { panic!() };
        assert_eq!(error(&mut world, peer, &Request::Multi(vec![WriteOp::Create(inside)])), Some(expected));
    }
    assert!(!world.exists(ROOT));
    // A name that merely has the same prefix is an ordinary znode.
    world.must(somebody, &create("/zookeeper/ostlers", 0));
}

#[test]
fn the_super_user_ends_a_session_by_deleting_its_record() {
    let mut world = World::new();
    let victim = world.connect(1, 40_000);
    world.must(victim.peer, &create("/e", EPHEMERAL));
    let admin = connect_as(&mut world, b"ops:ops");
    let super_user = connect_as(&mut world, b"super:admin");
    let path = path(&victim);
    assert_eq!(error(&mut world, admin, &delete(&path)), Some(ErrorCode::NoAuth));
    assert!(world.has_session(&victim));

    world.audited.take();
    let reply = world.must(super_user, &delete(&path));
    let audited = world.audited.take();
    assert!(audited[0].ends_with(&format!("] delete {path}: invoked")), "{audited:?}");
    assert_eq!(reply.body, [0; 0], "as every delete is answered");
    assert!(!world.has_session(&victim) && !world.exists("/e"));
    assert_eq!(world.closed(victim.peer), Some(ConnectionEnd::SessionEnded(EndCause::Killed)));
    assert_eq!(read(&mut world, admin, &path)["end"]["cause"], "killed");
    assert_eq!(error(&mut world, super_user, &delete(&path)), Some(ErrorCode::NoNode));
    world.must(super_user, &create("/goes-on", 0));
}

#[test]
fn a_snapshot_is_sent_in_order_and_only_to_the_super_user() {
    const NEW: &str = "/zookeeper/ostler/snapshots/new";
    let mut world = World::new();
    let admin = connect_as(&mut world, b"ops:ops");
    assert_eq!(error(&mut world, admin, &get(NEW, false)), Some(ErrorCode::NoAuth));
    let super_user = connect_as(&mut world, b"super:admin");
    assert_eq!(error(&mut world, super_user, &get(NEW, true)), Some(ErrorCode::Unimplemented));
    let exists = Request::Exists { path: NEW.into(), watch: false };
    assert_eq!(error(&mut world, super_user, &exists), Some(ErrorCode::Unimplemented));
    assert!(world.snapshot_reads.is_empty());

    world.ask(super_user, 1, &get(NEW, false));
    world.ask(super_user, 2, &create("/later", 0));
    world.ask(super_user, 3, &get("/later", false));
    world.ask(super_user, -2, &Request::Ping);
    world.settle();
    assert_eq!(world.frames(super_user), []);
    let (frontend, token, read) = world.snapshot_reads.remove(0);
    assert_eq!(read, SnapshotRead::New);
    let now = world.now;
    world.frontends[frontend].answer_delegated(token, Ok(b"told".to_vec()), now);
    // A surplus result is ignored.
    world.frontends[frontend].answer_delegated(token, Ok(b"again".to_vec()), now);
    world.settle();
    let frames = world.frames(super_user);
    assert_eq!(frames.iter().map(|frame| frame.xid).collect::<Vec<_>>(), [1, 2, 3, -2]);
    assert_eq!(data_of(&frames[0]), b"told");

    world.ask(super_user, 4, &get(NEW, false));
    world.settle();
    let (frontend, token, _) = world.snapshot_reads.remove(0);
    world.cut(super_user);
    world.settle();
    let next = connect_as(&mut world, b"super:admin");
    world.frontends[frontend].answer_delegated(token, Err(ErrorCode::ThrottledOp), now);
    world.settle();
    assert!(world.frames(next).is_empty(), "the slot has a new user");
    assert_eq!(world.stats[frontend].outstanding.get(), 0);
}

#[test]
fn records_have_children_and_stats_as_znodes_do() {
    let mut world = World::new();
    let admin = connect_as(&mut world, b"ops:ops");
    let answer = world.must(admin, &Request::GetChildren2 { path: ROOT.into(), watch: false });
    let Response::ChildrenAndStat { children, stat } = answer.response(OpCode::GetChildren2) else {
        panic!()
    };
    assert_eq!((children, stat.num_children), (vec!["sessions".to_owned(), "snapshots".to_owned()], 2));
    for path in [ROOT, SESSIONS, "/zookeeper/ostler/sessions/live/0x1", in_doubt::PATH] {
        let answer = world.must(admin, &get(path, false));
        let Response::DataAndStat { data: Some(data), stat } = answer.response(OpCode::GetData) else {
            panic!()
        };
        assert!(!data.is_empty() && stat.data_length as usize == data.len(), "{path}: {stat:?}");
    }
}

#[test]
fn the_record_of_an_open_connection_shows_identities_and_rejections() {
    let mut world = World::with(&Options { max_frame: 200, ..Options::default() });
    let admin = connect_as(&mut world, b"ops:ops");
    let client = world.connect(0, 40_000);
    world.must(client.peer, &Request::Auth { scheme: Some("digest".into()), auth: Some(b"ann:secret") });
    for _ in 0..2 {
        assert_eq!(error(&mut world, client.peer, &set("/", &[0; 300])), Some(ErrorCode::BadArguments));
    }
    let told = &read(&mut world, admin, &path(&client))["connections"][0];
    assert_eq!((&told["identities"], &told["oversized"]), (&json!("digest:ann"), &json!(2)));
    world.set_room(false);
    assert_eq!(error(&mut world, client.peer, &set("/", b"")), Some(ErrorCode::ThrottledOp));
    assert_eq!(read(&mut world, admin, &path(&client))["connections"][0]["throttled"], json!(1));
}
