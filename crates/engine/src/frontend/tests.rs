//! Unit tests of a frontend, with the test acting as the core and the sockets. This file covers the serving lease and
//! barriers.

mod flow_control;
mod handshake;
mod late_publications;
mod login;
mod ordering;
mod read_only;
mod reporting;
mod writes;

use super::connection::session_state::Connecting;
use super::limits::handle::ConnectionMut;
use super::{
    Admission, CHILDREN_AT_ONCE, Connection, ConnectionEnd, Effect, FlowControl, Frontend, FrontendSettings,
};
use crate::audit::{Audit, AuditEntry, AuditResult};
use crate::auth::hash_secret;
use crate::replica::Handshake;
use crate::shared::inbox::{Inbox, Publication, Published};
use crate::{AdmitAll, AuthSettings, ConnId, ConnToken, FrontendId, Lease, SharedState};
use ostler_tree::{Command, EndCause, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, LogIndex, Sequence, SessionId, Slot, Term, WriteId, Xid, Zxid};
use ostler_wire::{ConnectRequest, Limits, ReplyHeader, Request, frame};
use std::num::NonZeroUsize;
use std::sync::Arc;

pub(super) const START: MonoTime = MonoTime(1_000_000);
pub(super) const TIMEOUT_MS: u32 = 6_000;
/// A third of the timeout.
const LEASE_MS: Millis = Millis(2_000);
/// The time after which a connection stops waiting for the renewal of its lease.
const LEASE_END_MS: Millis = Millis(4_000);
pub(super) const S: SessionId = SessionId(0x0300_0001_0000_0001);

/// An audit log that keeps its entries.
#[derive(Debug, Default)]
pub(super) struct Results(parking_lot::Mutex<Vec<AuditEntry>>);

impl Audit for Results {
    fn record(&self, entry: AuditEntry) {
        self.0.lock().push(entry);
    }
}

impl Results {
    pub(super) fn of(frontend: &mut Frontend) -> Arc<Results> {
        let log = Arc::<Results>::default();
        frontend.settings.audit = Some(log.clone());
        log
    }

    #[track_caller]
    pub(super) fn assert_one_failure(&self, reason: &str) {
        let results: Vec<_> = self.0.lock().iter().map(|entry| entry.result.clone()).collect();
        assert_eq!(results, [AuditResult::Failure(reason.into())]);
    }
}

/// Returns a state that has the session S.
pub(super) fn state() -> State {
    let mut state = State::with_index_seed(7);
    state.begin_entry(Term(1), LogIndex(1), 0);
    let (server, boot, secret_hash) = (Slot(3), 1, hash_secret(&[9; 16]));
    state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
    state.apply(
        &Command::CreateSession { server, boot, number: 1, timeout_ms: TIMEOUT_MS, secret_hash },
        None,
    );
    state
}

/// Returns the settings of a server that has contact with a quorum at START.
pub(super) fn settings() -> FrontendSettings {
    let lease = Arc::new(Lease::new(Millis(800)));
    lease.renew(START);
    FrontendSettings {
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
        read_only_mode: false,
        recorder: Arc::default(),
        audit: None,
        children_at_once: CHILDREN_AT_ONCE,
        read_memory: crate::ReadMemory::new(4 << 20, 4 << 20),
        generate_secret: Box::new(|| [9; 16]),
        ensemble: Arc::default(),
        migration: Arc::default(),
        takes_trace_mask: true,
    }
}

/// Returns a connection that belongs to no frontend.
pub(super) fn connection() -> Connection {
    Connection::new(ConnToken { id: ConnId(0), serial: 1 }, "127.0.0.1:1".parse().unwrap(), START)
}

/// The owner of a [`ConnectionMut`] outside a frontend.
pub(super) struct Lone {
    pub(super) connection: Connection,
    flow: FlowControl,
    pub(super) effects: Vec<Effect>,
}

impl Lone {
    /// Returns a connection that has attached S at START.
    pub(super) fn attached() -> Lone {
        let mut connection = connection();
        connection.session.submit(connecting(S));
        connection.session.attach(S, Generation(1));
        Lone { connection, flow: FlowControl::default(), effects: Vec::new() }
    }

    pub(super) fn handle(&mut self) -> ConnectionMut<'_> {
        let Lone { connection: inner, flow: flow_control, effects } = self;
        ConnectionMut { inner, flow_control, effects, published: Zxid::ZERO }
    }
}

/// Returns a request that arrives at START with the secret of S.
pub(super) fn connecting(session: SessionId) -> Connecting {
    Connecting {
        session,
        received: START,
        secret: Some([9; 16]),
        offered: None,
        timeout_ms: TIMEOUT_MS,
        requested_ms: TIMEOUT_MS,
        last_zxid_seen: Zxid::ZERO,
        read_only: None,
    }
}

fn frontend() -> (Frontend, Arc<Inbox>) {
    let state: SharedState = Arc::new(parking_lot::RwLock::new(state()));
    let inbox = Arc::new(Inbox::default());
    let frontend = Frontend::new(FrontendId(0), settings(), state, inbox.clone(), Arc::default(), START);
    (frontend, inbox)
}

fn publish(frontend: &mut Frontend, inbox: &Inbox, zxid: i64, item: Published, now: MonoTime) {
    inbox.push(Publication { zxid: Zxid(zxid), items: vec![item] });
    frontend.process_inbox(now);
}

fn open(frontend: &mut Frontend) -> ConnId {
    frontend.open("127.0.0.1:1".parse().unwrap(), START)
}

fn connect_request(session: SessionId, last_zxid_seen: Zxid, read_only: Option<bool>) -> Vec<u8> {
    let mut bytes = Vec::new();
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: TIMEOUT_MS as i32,
        session,
        password: Some(&[9; 16]),
        read_only,
    }
    .encode(&mut bytes);
    bytes
}

/// A new connection that has sent its ConnectRequest.
fn ask_session(frontend: &mut Frontend, session: SessionId, last_zxid_seen: Zxid) -> ConnId {
    let id = open(frontend);
    frontend.receive(id, &connect_request(session, last_zxid_seen, None), START);
    id
}

/// Publishes a session for the one client that has requested it.
fn grant(frontend: &mut Frontend, inbox: &Inbox, now: MonoTime) {
    let handshakes = frontend.take_requests(now, now).unwrap().handshakes;
    let [Handshake::Create { connection, .. } | Handshake::Attach { connection, .. }] = handshakes[..] else {
        panic!("one handshake")
    };
    let (session, generation, timeout_ms) =
        (SessionId(S.0 + i64::from(connection.id.0)), Generation(1), TIMEOUT_MS);
    let ready = Published::SessionReady { connection, session, generation, timeout_ms };
    publish(frontend, inbox, 5, ready, now);
}

/// Connects a client and gives it a session at zxid 5. The first session is S.
fn connect(frontend: &mut Frontend, inbox: &Inbox) -> ConnId {
    let id = ask_session(frontend, SessionId::NONE, Zxid::ZERO);
    grant(frontend, inbox, START);
    assert!(take_output(frontend, id) > 0, "the handshake is answered");
    frontend.output_progress(id, START);
    frontend.take_effects();
    id
}

/// A frontend with a session.
pub(super) fn with_session() -> (Frontend, Arc<Inbox>, ConnId) {
    let (frontend, inbox, [id]) = with_sessions();
    (frontend, inbox, id)
}

fn with_sessions<const N: usize>() -> (Frontend, Arc<Inbox>, [ConnId; N]) {
    let (mut frontend, inbox) = frontend();
    let ids = [(); N].map(|()| connect(&mut frontend, &inbox));
    (frontend, inbox, ids)
}

/// Reads the connection's output. Returns the error and the body of each reply.
pub(super) fn answers(frontend: &mut Frontend, id: ConnId) -> Vec<(i32, Vec<u8>)> {
    let (mut rest, mut answers) = (frontend.output(id).unwrap().unsent(), Vec::new());
    while let frame::Scan::Frame(range) = frame::scan(rest, usize::MAX) {
        let (header, body) = ReplyHeader::decode(&rest[range.clone()]).unwrap();
        answers.push((header.err, body.to_vec()));
        rest = &rest[range.end..];
    }
    take_output(frontend, id);
    frontend.output_progress(id, START);
    answers
}

pub(super) fn get(path: &str, watch: bool) -> Request<'_> {
    Request::GetData { path: path.into(), watch }
}

fn sync() -> Request<'static> {
    Request::Sync { path: Some("/".into()) }
}

pub(super) fn encoded(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(Xid(5), &mut bytes);
    bytes
}

fn take_output(frontend: &mut Frontend, id: ConnId) -> usize {
    let output = frontend.output(id).unwrap();
    let length = output.unsent().len();
    output.advance(length);
    length
}

pub(super) fn send(frontend: &mut Frontend, id: ConnId, request: &Request<'_>, now: MonoTime) {
    frontend.receive(id, &encoded(request), now);
}

pub(super) fn end(frontend: &mut Frontend, id: ConnId, now: MonoTime) -> Option<ConnectionEnd> {
    Some(frontend.remove(id, ConnectionEnd::PeerClosed, now)?.end)
}

#[test]
fn requests_wait_for_the_renewal_of_an_expired_lease() {
    for is_renewed in [true, false] {
        let (mut frontend, _inbox, id) = with_session();
        send(&mut frontend, id, &get("/", false), START + LEASE_MS - Millis(30));
        assert!(take_output(&mut frontend, id) > 0);
        send(&mut frontend, id, &Request::Ping, START + LEASE_MS);
        send(&mut frontend, id, &get("/", false), START + LEASE_MS);
        send(&mut frontend, id, &Request::Delete { path: "/a".into(), version: -1 }, START + LEASE_MS);
        let now = START + LEASE_END_MS - Millis(30);
        frontend.tick(now);
        assert_eq!((take_output(&mut frontend, id), frontend.end_of(id)), (0, None));
        assert!(frontend.take_requests(now, now).unwrap().commands.is_empty());
        if is_renewed {
            frontend.settings.lease.renew(now);
        }
        frontend.tick(START + LEASE_END_MS);
        let expected = if is_renewed { (2, None) } else { (0, Some(ConnectionEnd::LeaseOver)) };
        assert_eq!((answers(&mut frontend, id).len(), frontend.end_of(id)), expected);
        assert_eq!((frontend.wants_read(id), frontend.commands.count()), (is_renewed, is_renewed.into()));
    }
}

#[test]
fn an_extended_lease_answers_pings_and_takes_writes_while_reads_wait_for_a_barrier() {
    let (mut frontend, inbox, [id, excluded]) = with_sessions();
    let now = START + LEASE_END_MS;
    frontend.settings.lease.extend(now, [frontend.session_of(excluded).unwrap()].into_iter());
    frontend.tick(now);
    assert_eq!([id, excluded].map(|id| frontend.end_of(id)), [None, Some(ConnectionEnd::LeaseOver)]);
    for request in [Request::Ping, get("/", false), Request::Delete { path: "/a".into(), version: -1 }] {
        send(&mut frontend, id, &request, now);
    }
    assert_eq!(answers(&mut frontend, id), [(0, Vec::new())], "the ping");
    let ticket = frontend.take_requests(now, now).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), now);
    assert_eq!((answers(&mut frontend, id).len(), frontend.commands.count()), (1, 1));
}

#[test]
fn a_client_that_waits_for_a_commit_gets_no_reply_and_keeps_its_session() {
    let (mut frontend, _inbox, ids @ [waiting, idle, interrupted]) = with_sessions();
    send(&mut frontend, waiting, &Request::Delete { path: "/a".into(), version: -1 }, START);
    frontend.receive(interrupted, &[0, 0], START);
    let mut touches = Vec::new();
    for now in (1..=90).map(|step| START + Millis(100) * step) {
        frontend.settings.lease.renew(now);
        frontend.tick(now);
        touches.extend(frontend.take_requests(now, now).unwrap().touches);
        assert_eq!(ids.map(|id| take_output(&mut frontend, id)), [0; 3]);
    }
    let is_active = |id| {
        touches
            .iter()
            .any(|&(session, at)| frontend.session_of(id) == Some(session) && at > START + Millis(8_000))
    };
    assert_eq!(ids.map(is_active), [true, false, false]);
    for (id, end) in [(waiting, None), (idle, Some(ConnectionEnd::TimedOut))] {
        send(&mut frontend, id, &Request::Ping, START + Millis(9_000));
        assert_eq!(frontend.end_of(id), end);
    }
}

#[test]
fn a_handshake_that_has_waited_for_a_whole_timeout_ends_as_the_servers_failure() {
    for (percent, expected) in [(99, None), (100, Some(ConnectionEnd::LeaseOver))] {
        let (mut frontend, inbox) = frontend();
        let id = ask_session(&mut frontend, SessionId::NONE, Zxid::ZERO);
        let now = START + Millis::from(TIMEOUT_MS) * percent / 100;
        frontend.settings.lease.renew(now);
        grant(&mut frontend, &inbox, now);
        assert_eq!(frontend.end_of(id), expected);
    }
}

#[test]
fn only_the_newest_interrupted_handshakes_are_recorded_with_their_sessions() {
    for (limit, expected) in [(None, [true; 3]), (NonZeroUsize::new(2), [false, true, true])] {
        let (frontend, inbox) = frontend();
        let mut frontend = frontend.with_interrupted_handshakes(limit);
        let ids = [(); 3].map(|()| ask_session(&mut frontend, SessionId::NONE, Zxid::ZERO));
        let handshakes = frontend.take_requests(START, START).unwrap().handshakes;
        for id in ids {
            frontend.remove(id, ConnectionEnd::PeerClosed, START);
        }
        let is_recorded = [0, 1, 2].map(|at| {
            let Handshake::Create { connection, .. } = handshakes[at] else { panic!("a new session") };
            let (session, generation) = (SessionId(S.0 + at as i64), Generation(1));
            let ready = Published::SessionReady { connection, session, generation, timeout_ms: TIMEOUT_MS };
            publish(&mut frontend, &inbox, 5, ready, START);
            frontend.settings.recorder.has_closed(session, generation)
        });
        assert_eq!(is_recorded, expected);
    }
}

#[test]
fn no_request_is_taken_a_whole_timeout_after_the_previous_one() {
    for request in [Request::Ping, get("/", false), Request::Delete { path: "/a".into(), version: -1 }] {
        for (percent, expected) in [(99, (1, None)), (100, (0, Some(ConnectionEnd::TimedOut)))] {
            let (mut frontend, _inbox, id) = with_session();
            let now = START + Millis::from(TIMEOUT_MS) * percent / 100;
            frontend.settings.lease.renew(now);
            send(&mut frontend, id, &request, now);
            let taken = answers(&mut frontend, id).len() + usize::from(!frontend.commands.is_empty());
            assert_eq!((taken, frontend.end_of(id)), expected);
            assert_eq!(frontend.take_requests(now, now).unwrap().touches, [(S, now)]);
        }
    }
}

#[test]
fn a_request_after_lease_expiry_still_counts_as_a_heartbeat() {
    let (mut frontend, _inbox, id) = with_session();
    let now = START + LEASE_END_MS;
    send(&mut frontend, id, &Request::Ping, now);
    assert_eq!(frontend.take_requests(now, now).unwrap().touches, [(S, now)]);
}

#[test]
fn a_read_at_the_port_for_linearizable_reads_waits_for_a_barrier() {
    let (mut frontend, inbox) = frontend();
    let id = frontend.open_linearizable("127.0.0.1:1".parse().unwrap(), START);
    frontend.receive(id, &connect_request(SessionId::NONE, Zxid::ZERO, None), START);
    grant(&mut frontend, &inbox, START);
    take_output(&mut frontend, id);
    send(&mut frontend, id, &get("/", false), START);
    assert_eq!(answers(&mut frontend, id), []);
    let ticket = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!(answers(&mut frontend, id).len(), 1);
}

#[test]
fn an_idle_connection_is_closed_when_the_lease_ends() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.tick(START + LEASE_END_MS - Millis(30));
    assert!(!frontend.is_closing(id));
    let now = START + LEASE_END_MS;
    frontend.tick(now);
    assert!(frontend.is_closing(id));
    assert_eq!(end(&mut frontend, id, now), Some(ConnectionEnd::LeaseOver));
}

#[test]
fn idle_connections_are_closed_in_the_order_of_their_timeouts() {
    let (mut frontend, inbox, first) = with_session();
    frontend.settings.session_timeout_ms = 1_000..=1_500;
    let short = connect(&mut frontend, &inbox);
    frontend.settings.session_timeout_ms = 12_000..=12_000;
    let long = connect(&mut frontend, &inbox);
    for (id, end_ms) in [(short, Millis(1_000)), (first, LEASE_END_MS), (long, Millis(8_000))] {
        frontend.tick(START + end_ms - Millis(30));
        assert!(!frontend.is_closing(id));
        frontend.tick(START + end_ms);
        assert_eq!(end(&mut frontend, id, START + end_ms), Some(ConnectionEnd::LeaseOver));
    }
}

#[test]
fn deferred_requests_are_not_served_after_the_end_of_the_lease() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &Request::Sync { path: Some("/".into()) }, START + Millis(10));
    let ticket = frontend.take_requests(START + Millis(10), START + Millis(10)).unwrap().barrier.unwrap();
    let now = START + LEASE_END_MS;
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), now);
    assert_eq!(take_output(&mut frontend, id), 0);
    assert_eq!(end(&mut frontend, id, now), Some(ConnectionEnd::LeaseOver));
}

#[test]
fn a_barrier_counts_for_the_reads_that_came_before_it() {
    let (mut frontend, inbox, id) = with_session();
    let wish = Request::Auth { scheme: Some("ostler".into()), auth: Some(b"reads=linearizable") };
    send(&mut frontend, id, &wish, START);
    take_output(&mut frontend, id);
    let read = Request::GetData { path: "/".into(), watch: false };
    for _ in 0..3 {
        send(&mut frontend, id, &read, START);
    }
    let first = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    // These arrive too late for that barrier.
    send(&mut frontend, id, &read, START);
    send(&mut frontend, id, &Request::Sync { path: Some("/".into()) }, START);
    assert_eq!(take_output(&mut frontend, id), 0);
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(first), START);
    let three = take_output(&mut frontend, id);
    let second = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(second), START);
    assert_eq!(three, 3 * take_output(&mut frontend, id));
    // Each sync needs its own barrier.
    let third = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(third), START);
    assert!(take_output(&mut frontend, id) > 0);
}

#[test]
fn a_barrier_does_not_count_for_another_connection_that_asked_later() {
    let (mut frontend, inbox, ids) = with_sessions::<2>();
    let tickets = ids.map(|id| {
        send(&mut frontend, id, &sync(), START);
        frontend.take_requests(START, START).unwrap().barrier.unwrap()
    });
    for (ticket, expected) in tickets.into_iter().zip([[1, 0], [0, 1]]) {
        publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
        assert_eq!(ids.map(|id| answers(&mut frontend, id).len()), expected);
    }
}

#[test]
fn a_closing_connection_sees_no_state_whose_events_it_missed() {
    let (mut frontend, inbox, id) = with_session();
    // The client does not read its replies yet.
    send(&mut frontend, id, &Request::GetData { path: "/".into(), watch: true }, START);
    send(&mut frontend, id, &Request::CloseSession, START);
    let now = START + LEASE_END_MS;
    frontend.tick(now);
    assert!(frontend.is_closing(id));
    let unsent = frontend.output(id).unwrap().unsent().len();
    let closed_by = Some(WriteId { session: S, generation: Generation(1), sequence: Sequence(1) });
    let ended = Published::SessionEnded { session: S, cause: EndCause::Closed, zxid: Zxid(9), closed_by };
    publish(&mut frontend, &inbox, 9, ended, now);
    assert_eq!(take_output(&mut frontend, id), unsent);
    assert_eq!(end(&mut frontend, id, now), Some(ConnectionEnd::LeaseOver));
}

#[test]
fn requests_from_before_a_snapshot_install_are_dropped() {
    let (mut frontend, inbox, id) = with_session();
    // Submitted in the iteration in which the frontend receives the snapshot notification.
    send(&mut frontend, id, &Request::Delete { path: "/a".into(), version: -1 }, START);
    let other = ask_session(&mut frontend, SessionId::NONE, Zxid::ZERO);
    publish(&mut frontend, &inbox, 9, Published::SnapshotInstalled, START);
    // A report is due by then in any case.
    let requests = frontend.take_requests(START, START + Millis(1_000)).unwrap();
    assert_eq!(requests.installs, 1);
    assert!(requests.commands.is_empty() && requests.handshakes.is_empty());
    assert_eq!(end(&mut frontend, id, START), Some(ConnectionEnd::SnapshotInstalled));
    assert_eq!(end(&mut frontend, other, START), Some(ConnectionEnd::SnapshotInstalled));
}
