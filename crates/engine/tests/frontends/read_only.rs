//! Read-only sessions of a partitioned server: their permissions and their end.

use std::sync::Arc;

use ostler_engine::{
    AdmitAll, AuthSettings, ConnId, ConnectionEnd, Frontend, FrontendId, FrontendSettings, FrontendStats,
    Inbox, Lease, Publication, Published, SharedState, hash_secret,
};
use ostler_tree::{AclEntry, Command, Operation, Outcome, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, LogIndex, NodeKind, Sequence, SessionId, Slot, Term, WriteId, Xid, Zxid};
use ostler_wire::{ConnectRequest, ConnectResponse, Limits, ReplyHeader, Request, frame};

use crate::keeper::greeting;

pub const START: MonoTime = MonoTime(1_000_000);

/// Returns a frontend whose server has had no contact with a quorum since it started.
fn frontend(read_only_mode: bool) -> Frontend {
    frontend_with(read_only_mode, Arc::default())
}

fn frontend_with(read_only_mode: bool, inbox: Arc<Inbox>) -> Frontend {
    let mut state = State::with_index_seed(7);
    state.begin_entry(Term(1), LogIndex(1), 0);
    frontend_of(state, read_only_mode, inbox, Arc::new(Lease::new(Millis(800))))
}

fn frontend_of(state: State, read_only_mode: bool, inbox: Arc<Inbox>, lease: Arc<Lease>) -> Frontend {
    frontend_on(Arc::new(parking_lot::RwLock::new(state)), read_only_mode, inbox, lease)
}

pub fn frontend_on(
    state: SharedState,
    read_only_mode: bool,
    inbox: Arc<Inbox>,
    lease: Arc<Lease>,
) -> Frontend {
    let settings = FrontendSettings {
        server: 3.into(),
        max_frame: 1 << 20,
        max_keeper_multi: 0,
        limits: Limits { max_field_bytes: 1 << 20 },
        session_timeout_ms: 1_000..=40_000,
        outstanding_limit: 1000,
        held_limit: 32 << 20,
        unsent_limit: 1 << 20,
        sessionless_timeout_ms: Millis(10_000),
        auth: AuthSettings::default(),
        admission: Arc::new(AdmitAll),
        lease,
        availability_zone: None,
        detects_clickhouse_restarts: false,
        read_only_mode,
        recorder: Arc::default(),
        audit: None,
        children_at_once: 1,
        read_memory: ostler_engine::ReadMemory::new(4 << 20, 4 << 20),
        generate_secret: Box::new(|| [9; 16]),
        ensemble: Arc::default(),
        migration: Arc::default(),
        takes_trace_mask: true,
    };
    Frontend::new(FrontendId(1), settings, state, inbox, Arc::new(FrontendStats::default()), START)
}

/// A secret of Ostler's client.
const SECRET: [u8; 16] = *b"ostl0123456789ab";

pub fn connect(frontend: &mut Frontend, session: SessionId, read_only: bool, now: MonoTime) -> ConnId {
    connect_with(frontend, (session, SECRET), read_only, now)
}

fn connect_with(
    frontend: &mut Frontend,
    (session, password): (SessionId, [u8; 16]),
    read_only: bool,
    now: MonoTime,
) -> ConnId {
    let mut bytes = Vec::new();
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 6_000,
        session,
        password: Some(&password),
        read_only: Some(read_only),
    }
    .encode(&mut bytes);
    let id = frontend.open("127.0.0.1:1".parse().unwrap(), now);
    frontend.receive(id, &bytes, now);
    id
}

/// Returns a state with a session, whose secret [`connect`] presents, and one ephemeral znode of that session.
pub fn with_session() -> (State, SessionId) {
    with_session_of(SECRET)
}

fn with_session_of(secret: [u8; 16]) -> (State, SessionId) {
    let mut state = State::with_index_seed(7);
    state.begin_entry(Term(1), LogIndex(1), 0);
    let (server, boot, number, timeout_ms) = (Slot(3), 1, 1, 6_000);
    state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
    let create =
        Command::CreateSession { server, boot, number, timeout_ms, secret_hash: hash_secret(&secret) };
    let Outcome::SessionCreated { session, generation, .. } = state.apply(&create, None) else { panic!() };
    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
    let operation = Operation::Create { path: "/mine", data: None, acl, flags: 1, kind, want_stat: false };
    let sequence = Sequence(1);
    assert_eq!(generation, Generation(1));
    state
        .apply(&Command::Write { id: WriteId { session, generation, sequence }, auth: &[], operation }, None);
    (state, session)
}

/// Returns a connection's output without the length prefix of the first frame.
pub fn answer(frontend: &mut Frontend, id: ConnId) -> Vec<u8> {
    let output = frontend.output(id).unwrap();
    let bytes = output.take(usize::MAX);
    bytes.get(frame::LENGTH_BYTES..).unwrap_or_default().to_vec()
}

/// The error of the answer to a request.
fn ask(frontend: &mut Frontend, id: ConnId, request: &Request<'_>, now: MonoTime) -> i32 {
    let mut bytes = Vec::new();
    request.encode(Xid(5), &mut bytes);
    frontend.receive(id, &bytes, now);
    let answer = answer(frontend, id);
    let (header, _) = ReplyHeader::decode(&answer).unwrap();
    assert_eq!(header.xid, Xid(5));
    header.err
}

/// A frontend with a read-only session.
fn read_only() -> (Frontend, ConnId, SessionId) {
    let mut frontend = frontend(true);
    let id = connect(&mut frontend, SessionId::NONE, true, START + Millis(5_000));
    let bytes = answer(&mut frontend, id);
    let response = ConnectResponse::decode(&bytes).unwrap();
    assert_eq!((response.read_only, response.timeout_ms), (Some(true), 6_000));
    let session = response.session;
    (frontend, id, session)
}

#[test]
fn only_a_client_that_allows_it_gets_one_and_only_when_the_server_is_cut_off() {
    let (mut frontend, _, session) = read_only();
    assert!(session.0 > 0 && session.0 >> 56 == 0, "the id is in no server's range");
    let now = START + Millis(5_000);
    let (global, stale) = (SessionId(0x0100_0000_0000_0001), session);
    let strict = connect(&mut frontend, SessionId::NONE, false, now);
    assert!(frontend.is_closing(strict) && answer(&mut frontend, strict).is_empty());
    let returning = connect(&mut frontend, global, true, now);
    assert!(
        frontend.is_closing(returning) && answer(&mut frontend, returning).is_empty(),
        "the client can try another server"
    );
    let again = connect(&mut frontend, stale, true, now);
    assert!(frontend.is_closing(again));
    assert!(ConnectResponse::decode(&answer(&mut frontend, again)).unwrap().is_expired());

    let mut early = self::frontend(true);
    let id = connect(&mut early, SessionId::NONE, true, START + Millis(1_900));
    assert!(
        early.is_closing(id) && answer(&mut early, id).is_empty(),
        "an election may still be in progress"
    );
    let mut off = self::frontend(false);
    let id = connect(&mut off, SessionId::NONE, true, START + Millis(5_000));
    assert!(off.is_closing(id));
    let mut empty =
        frontend_of(State::with_index_seed(7), true, Arc::default(), Arc::new(Lease::new(Millis(800))));
    let id = connect(&mut empty, SessionId::NONE, true, START + Millis(5_000));
    assert!(empty.is_closing(id), "it has no data to show");
}

#[test]
fn its_id_is_made_of_the_server_the_frontend_and_a_count() {
    let (mut frontend, _, first) = read_only();
    let id = connect(&mut frontend, SessionId::NONE, true, START + Millis(5_000));
    let second = ConnectResponse::decode(&answer(&mut frontend, id)).unwrap().session;
    assert_eq!([first.0, second.0], [0x0081_8001_0000_0001, 0x0081_8001_0000_0002]);
}

#[test]
fn a_client_that_asks_for_linearizable_reads_can_only_close_it() {
    let (mut frontend, id, _) = read_only();
    let wish = Request::Auth { scheme: Some("ostler".into()), auth: Some(b"reads=linearizable") };
    let read = Request::GetData { path: "/".into(), watch: false };
    for (request, err) in [(wish, 0), (read, -119), (Request::CloseSession, 0)] {
        assert_eq!(ask(&mut frontend, id, &request, START + Millis(5_000)), err, "{request:?}");
    }
}

#[test]
fn a_stock_client_with_a_session_is_refused() {
    let (state, session) = with_session_of([9; 16]);
    let mut frontend = frontend_of(state, true, Arc::default(), Arc::new(Lease::new(Millis(800))));
    let id = connect_with(&mut frontend, (session, [9; 16]), true, START + Millis(5_000));
    assert!(frontend.is_closing(id) && answer(&mut frontend, id).is_empty());
}

#[test]
fn ostlers_client_with_a_session_is_served_under_its_id() {
    let (state, session) = with_session();
    let mut frontend = frontend_of(state, true, Arc::default(), Arc::new(Lease::new(Millis(800))));
    let now = START + Millis(5_000);
    let strict = connect(&mut frontend, session, false, now);
    assert!(frontend.is_closing(strict) && answer(&mut frontend, strict).is_empty());
    let id = connect(&mut frontend, session, true, now);
    let bytes = answer(&mut frontend, id);
    let response = ConnectResponse::decode(&bytes).unwrap();
    assert_eq!((response.session, response.read_only), (session, Some(true)));
    assert_eq!(response.password, Some(&SECRET[..]), "it returns with that");
    let ephemerals = Request::GetEphemerals { prefix: None };
    let mut bytes = Vec::new();
    ephemerals.encode(Xid(5), &mut bytes);
    frontend.receive(id, &bytes, now);
    // This frontend visits one znode in a step, so the reply is a long one.
    (0..10).for_each(|_| frontend.tick(now));
    assert!(answer(&mut frontend, id).ends_with(b"\0\0\0\x01\0\0\0\x05/mine"));
    // Closing the session would be a write too.
    let delete = Request::Delete { path: "/mine".into(), version: -1 };
    for request in [&delete, &Request::CloseSession] {
        assert_eq!(ask(&mut frontend, id, request, now), -119, "{request:?}");
    }
    let requests = frontend.take_requests(now, now).unwrap();
    assert!(
        requests.touches.is_empty() && requests.commands.is_empty(),
        "the session is not reported to the core"
    );
    frontend.tick(now + Millis(6_001));
    let closed = frontend.remove(id, ConnectionEnd::PeerClosed, now).unwrap();
    assert_eq!(closed.end, ConnectionEnd::PeerClosed, "whether the session has ended is not known here");
}

#[test]
fn read_only_starts_after_the_last_lease_and_requires_the_secret() {
    let (state, session) = with_session();
    let lease = Arc::new(Lease::new(Millis(800)));
    let mut frontend = frontend_of(state, true, Arc::default(), lease.clone());
    // The longest that any session is served without contact.
    let end = (0..9_000).map(|ms| START + Millis(ms)).find(|&now| lease.is_cut_off(START, now)).unwrap();
    let id = connect(&mut frontend, session, true, end);
    assert!(!frontend.is_closing(id) && !answer(&mut frontend, id).is_empty());
    let wrong = frontend.open("127.0.0.1:1".parse().unwrap(), end);
    let mut bytes = Vec::new();
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 6_000,
        session,
        password: Some(b"ostl and no more"),
        read_only: Some(true),
    };
    request.encode(&mut bytes);
    frontend.receive(wrong, &bytes, end);
    assert!(frontend.is_closing(wrong) && answer(&mut frontend, wrong).is_empty(), "others may know more");
}

#[test]
fn it_reads_and_changes_nothing() {
    let (mut frontend, id, _) = read_only();
    let now = START + Millis(5_100);
    let read = Request::GetData { path: "/zookeeper".into(), watch: true };
    assert_eq!(ask(&mut frontend, id, &read, now), 0);
    let delete = Request::Delete { path: "/a".into(), version: -1 };
    let reconfig = Request::Reconfig { joining: None, leaving: None, new_members: None, config_id: -1 };
    let multi = Request::Multi(Vec::new());
    for request in [&delete, &Request::Sync { path: Some("/".into()) }, &reconfig, &multi] {
        assert_eq!(ask(&mut frontend, id, request, now), -119, "{request:?}");
    }
    assert_eq!(ask(&mut frontend, id, &read, now), 0, "the session stays");
    let requests = frontend.take_requests(now, now).unwrap();
    assert!(requests.touches.is_empty() && requests.commands.is_empty(), "nothing is sent to the core");
    assert_eq!(ask(&mut frontend, id, &Request::CloseSession, now), 0);
    assert!(frontend.is_closing(id));
}

#[test]
fn a_session_ends_when_a_snapshot_replaces_the_state() {
    let inbox = Arc::new(Inbox::default());
    let mut frontend = frontend_with(true, inbox.clone());
    let now = START + Millis(5_000);
    let publish = |frontend: &mut Frontend, item| {
        inbox.push(Publication { zxid: Zxid::ZERO, items: vec![item] });
        frontend.process_inbox(now);
    };
    // Until the snapshot is installed, the old state can still be read.
    publish(&mut frontend, Published::SnapshotInstalled);
    let id = connect(&mut frontend, SessionId::NONE, true, now);
    assert!(!answer(&mut frontend, id).is_empty() && !frontend.is_closing(id));
    publish(&mut frontend, Published::StateReplaced);
    assert!(frontend.is_closing(id));
}

#[test]
fn a_session_closes_after_its_earlier_requests() {
    let (mut frontend, id, _) = read_only();
    let now = START + Millis(5_000);
    let mut bytes = Vec::new();
    // Two children are listed in two parts.
    Request::GetChildren { path: "/zookeeper".into(), watch: false }.encode(Xid(1), &mut bytes);
    Request::Delete { path: "/a".into(), version: -1 }.encode(Xid(2), &mut bytes);
    Request::CloseSession.encode(Xid(3), &mut bytes);
    frontend.receive(id, &bytes, now);
    assert!(frontend.leak_check(now).contains(&("requests", 3)));
    assert!(answer(&mut frontend, id).is_empty());
    (0..10).for_each(|_| frontend.tick(now));
    assert!(frontend.is_closing(id));
    let (header, _) = ReplyHeader::decode(&answer(&mut frontend, id)).unwrap();
    assert_eq!(header.xid, Xid(1));
}

#[test]
fn a_session_lives_as_long_as_its_client_sends_heartbeats() {
    let (mut frontend, id, _) = read_only();
    let mut ping = Vec::new();
    Request::Ping.encode(Xid::PING, &mut ping);
    for now in (8_000..40_000).step_by(3_000).map(|ms| START + Millis(ms)) {
        frontend.tick(now);
        frontend.receive(id, &ping, now);
        assert!(!frontend.is_closing(id));
    }
    let last = START + Millis(38_000);
    frontend.tick(last + Millis(6_000));
    assert!(!frontend.is_closing(id));
    frontend.tick(last + Millis(6_001));
    assert!(frontend.is_closing(id));
}

#[test]
fn a_client_of_keeper_is_sent_to_another_server() {
    let mut frontend = frontend(true);
    let id = frontend.open("127.0.0.1:4000".parse().unwrap(), START + Millis(5_000));
    frontend.receive(id, &greeting(11, &[0]), START + Millis(5_000));
    assert_eq!(answer(&mut frontend, id)[..4], 42i32.to_be_bytes());
    assert!(frontend.is_closing(id));
}
