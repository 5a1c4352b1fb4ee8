//! Restarted ClickHouse servers, and other clients that resemble them.

use ostler_engine::ConnectionEnd;
use ostler_tree::EndCause;
use ostler_types::time::Millis;
use ostler_types::{SessionId, Zxid};
use ostler_wire::{ConnectRequest, Request};

use crate::world::{EPHEMERAL, Options, Peer, Session, World, create, get, set};

const NAME: &str = "/clickhouse/sessions/zookeeper/0d4e8ab2-19a3-4c0d-8f6b-0123456789ab";
const OTHER: &str = "/clickhouse/sessions/zookeeper/0d4e8ab2-19a3-4c0d-8f6b-0123456789ac";
const NO_UUID: &str = "/clickhouse/sessions/zookeeper/00000000-0000-0000-0000-000000000000";

/// The way in which a client starts its session.
#[derive(Clone, Copy)]
struct Client {
    name: &'static str,
    /// The last zxid that the client saw on its previous connection.
    seen: Zxid,
    asks_size: bool,
}

/// A ClickHouse server that has just started.
const STARTED: Client = Client { name: NAME, seen: Zxid::ZERO, asks_size: true };

fn world() -> World {
    world_with(true)
}

fn world_with(detects_clickhouse_restarts: bool) -> World {
    let mut world =
        World::with(&Options { feature_level: 2, detects_clickhouse_restarts, ..Options::default() });
    let peer = world.connect(0, 40_000).peer;
    for path in ["/clickhouse", "/clickhouse/sessions", "/clickhouse/sessions/zookeeper"] {
        world.must(peer, &create(path, 0));
    }
    world
}

/// Sends the requests that ClickHouse sends after connecting.
fn begin(world: &mut World, frontend: usize, client: Client) -> Session {
    let (peer, mut bytes) = (world.open(frontend), vec![]);
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: client.seen,
        timeout_ms: 30_000,
        session: SessionId::NONE,
        password: Some(&[0; 16]),
        read_only: Some(true),
    }
    .encode(&mut bytes);
    world.send(peer, &bytes);
    world.settle();
    let (id, timeout_ms, _) = world.handshake_answer(peer).unwrap();
    world.must(peer, &get("/keeper/feature_flags", false));
    if client.asks_size {
        world.must(peer, &get("/keeper/max_request_size", false));
    }
    if world.call(peer, 1, &set(client.name, b""))[0].err != 0 {
        world.must(peer, &create(client.name, 0));
    }
    Session { peer, id, password: [0; 16], timeout_ms }
}

/// A client that holds a lock, and whose process dies if `dies`.
fn holder(world: &mut World, client: Client, dies: bool) -> Session {
    let session = begin(world, 0, client);
    world.must(session.peer, &create("/lock", EPHEMERAL));
    if dies {
        world.cut(session.peer);
    }
    world.advance(Millis(200));
    session
}

#[test]
fn a_clickhouse_server_that_starts_again_finds_its_locks_free() {
    // The previous process may have run another release.
    for former in [STARTED, Client { asks_size: false, ..STARTED }, Client { seen: Zxid(5), ..STARTED }] {
        let mut world = world();
        let former = holder(&mut world, former, true);
        assert!(world.exists("/lock"));
        let newest = begin(&mut world, 1, STARTED);
        assert!(!world.exists("/lock") && !world.has_session(&former) && world.has_session(&newest));
        let causes: Vec<_> = world.ended.iter().map(|end| (end.session, end.cause)).collect();
        assert_eq!(causes, [(former.id, EndCause::Replaced)]);
    }
}

#[test]
fn a_restart_ends_no_session_without_the_setting() {
    let mut world = world_with(false);
    let former = holder(&mut world, STARTED, true);
    begin(&mut world, 1, STARTED);
    world.advance(Millis(1_000));
    assert!(world.exists("/lock") && world.has_session(&former));
}

#[test]
fn other_clients_cannot_end_a_session() {
    for (case, next) in [
        ("the session survives the loss of its connection", Client { seen: Zxid(5), ..STARTED }),
        ("an older release, which may have lost its connection too", Client { asks_size: false, ..STARTED }),
        ("another server", Client { name: OTHER, ..STARTED }),
    ] {
        let mut world = world();
        let former = holder(&mut world, STARTED, true);
        begin(&mut world, 1, next);
        world.advance(Millis(1_000));
        assert!(world.exists("/lock") && world.has_session(&former), "{case}");
    }
    let mut world = world();
    holder(&mut world, Client { name: NO_UUID, ..STARTED }, true);
    begin(&mut world, 1, Client { name: NO_UUID, ..STARTED });
    assert!(world.exists("/lock"), "programs without a UUID of their own");
}

#[test]
fn a_running_server_keeps_its_session_beside_a_copy_of_itself() {
    let mut world = world();
    let running = holder(&mut world, STARTED, false);
    for _ in 0..2 {
        let copy = begin(&mut world, 1, STARTED);
        assert!(world.exists("/lock") && world.has_session(&running));
        world.cut(copy.peer);
        world.advance(Millis(200));
    }
    assert_eq!(world.ended.len(), 1, "of the copies the first had ended");
    // Its connection closes after the copy has started. That does not indicate a restart.
    world.cut(running.peer);
    world.advance(Millis(1_000));
    assert!(world.exists("/lock"));
}

#[test]
fn a_name_counts_only_if_its_znode_could_be_written() {
    let mut world = world();
    let former = holder(&mut world, STARTED, true);
    let owner: Peer = world.connect(0, 40_000).peer;
    let acl = Some(vec![ostler_wire::AclEntry {
        perms: ostler_types::Perms::READ,
        scheme: Some("world".into()),
        id: Some("anyone".into()),
    }]);
    world.must(owner, &Request::SetAcl { path: NAME.into(), acl, version: -1 });
    let stranger = world.connect(1, 40_000).peer;
    world.must(stranger, &get("/keeper/feature_flags", false));
    world.must(stranger, &get("/keeper/max_request_size", false));
    assert_ne!(world.call(stranger, 1, &set(NAME, b""))[0].err, 0);
    assert!(world.exists("/lock") && world.has_session(&former));
    assert_eq!(world.closed(stranger), None::<ConnectionEnd>);
}

#[test]
fn a_session_begins_once() {
    let mut world = world();
    let running = begin(&mut world, 1, STARTED);
    // A copy of the same server loses its connection. The other one writes to their znode again.
    holder(&mut world, Client { seen: Zxid(5), ..STARTED }, true);
    for _ in 0..3 {
        world.must(running.peer, &get("/keeper/feature_flags", false));
        world.must(running.peer, &get("/keeper/max_request_size", false));
        world.must(running.peer, &set(NAME, b""));
    }
    assert!(world.exists("/lock"));
}
