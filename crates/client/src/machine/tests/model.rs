//! A simulated ensemble, made of one map and one counter, and a connection to it that a test can cut anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ostler_types::{AddWatchMode, ErrorCode, EventType, SessionId, Stat, Xid, Zxid};
use ostler_wire::frame::{Scan, scan};
use ostler_wire::proxy::{Notice, Traits};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{
    ConnectRequest, ConnectResponse, Limits, OpCode, ReplyWriter, Request, RequestHeader, event,
};

use crate::address::ServerAddress;
use crate::machine::{Action, Backoff, Caller, Config, Effect, Machine, Retry, Submission};

/// A request's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub(super) usize);

impl Caller for Id {
    fn wants_resumable_watch(&self) -> bool {
        self.0.is_multiple_of(2)
    }
}

pub(super) const TIMEOUT: Duration = Duration::from_secs(9);

pub(super) fn config(seed: u64) -> Config {
    Config {
        session_timeout: TIMEOUT,
        timeout_jitter: 0.0,
        read_only: false,
        resume: None,
        last_zxid_seen: Zxid::ZERO,
        backoff: Backoff::default(),
        attempt_timeout: Some(Duration::from_secs(1)),
        expire_by_clock: true,
        successor: true,
        retry: Retry::Reads,
        exactly_once: false,
        max_outstanding: 8,
        max_reply_bytes: 1 << 20,
        max_watches_bytes: 8,
        seed,
        plants: (),
    }
}

pub(super) fn servers() -> Vec<ServerAddress> {
    ["a", "b", "c"].map(|host| ServerAddress { host: host.to_owned(), port: 1 }).to_vec()
}

pub(super) fn submission(id: Id, request: &Request<'_>, effect: Effect) -> Submission<Id> {
    let mut frame = Vec::new();
    request.encode(Xid(0), &mut frame);
    Submission { caller: id, op: request.op(), frame, versioned: false, effect, session: None }
}

/// A change of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) zxid: Zxid,
    pub(super) path: String,
    pub(super) data: Vec<u8>,
    /// The step of the test in which it happened.
    pub(super) step: usize,
    kind: EventType,
}

/// The servers' side of one connection.
#[derive(Debug, Default)]
struct Connection {
    session: Option<SessionId>,
    from_client: Vec<u8>,
    to_client: Vec<u8>,
    once: BTreeSet<String>,
    persistent: BTreeSet<String>,
    is_closed: bool,
    /// Number of connections that the session has had, this one included.
    generation: u64,
    /// Whether the outcome of its writes is remembered.
    is_remembered: bool,
    /// Whether it gets progress notices.
    has_notices: bool,
    owes_notice: bool,
    /// The position of the replay in progress.
    replay: Option<Zxid>,
}

impl Connection {
    fn notify(&mut self, Change { zxid, kind, path, .. }: &Change) {
        if self.once.remove(path) | self.persistent.contains(path) {
            event::encode(&mut self.to_client, *zxid, *kind, path);
            self.owes_notice = true;
        }
    }
}

/// The server's record of a session's writes, as docs/reference/protocol.md describes it.
#[derive(Debug, Default)]
struct OutcomeRecord {
    connections: u64,
    written_in: u64,
    /// xid, zxid, error, reply.
    writes: Vec<(i32, i64, i32, Vec<u8>)>,
}

impl OutcomeRecord {
    fn encode(&self) -> Vec<u8> {
        let mut data = [&1i32.to_be_bytes()[..], &self.connections.to_be_bytes()].concat();
        data.extend(self.written_in.to_be_bytes());
        data.extend((self.writes.len() as i32).to_be_bytes());
        for (xid, zxid, error, reply) in &self.writes {
            data.extend(xid.to_be_bytes());
            data.extend(zxid.to_be_bytes());
            data.extend(error.to_be_bytes());
            data.extend((reply.len() as i32).to_be_bytes());
            data.extend(reply);
        }
        data
    }
}

/// All servers, which always agree.
#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) zxid: i64,
    /// Data and the zxid of the last change. A znode exists once it was written.
    nodes: BTreeMap<String, (Vec<u8>, Zxid)>,
    sessions: BTreeSet<SessionId>,
    next_session: i64,
    /// Whether the servers remember the outcome of writes.
    pub(super) remembers: bool,
    outcome_record: BTreeMap<SessionId, OutcomeRecord>,
    /// Number of transactions that the servers can replay; `None` if they lack the feature.
    pub(super) history: Option<i64>,
    /// Number of replays that began before the history.
    pub(super) refused_replays: usize,
    /// Paths of ephemerals and their owners.
    pub(super) ephemerals: BTreeMap<String, SessionId>,
    pub(super) changes: Vec<Change>,
    connection: Option<Connection>,
    pub(super) step: usize,
    /// Requests that arrived, by operation and path.
    pub(super) heard: Vec<(OpCode, Vec<u8>)>,
}

impl World {
    pub(super) fn accept(&mut self) {
        self.connection = Some(Connection::default());
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    pub(super) fn cut(&mut self) {
        self.connection = None;
    }

    /// Ends all sessions.
    pub(super) fn expire(&mut self) {
        self.sessions.clear();
        self.ephemerals.clear();
        if let Some(connection) = &mut self.connection
            && connection.session.is_some()
        {
            connection.is_closed = true;
        }
    }

    /// Another client writes.
    pub(super) fn write(&mut self, path: &str, data: &[u8]) -> Zxid {
        self.zxid += 1;
        let zxid = Zxid(self.zxid);
        let existed = self.nodes.insert(path.to_owned(), (data.to_vec(), zxid)).is_some();
        let kind = if existed { EventType::NodeDataChanged } else { EventType::NodeCreated };
        let change = Change { zxid, path: path.to_owned(), data: data.to_vec(), step: self.step, kind };
        if let Some(connection) = self.connection.as_mut().filter(|connection| connection.replay.is_none()) {
            connection.notify(&change);
        }
        self.changes.push(change);
        zxid
    }

    /// The server receives these bytes from the client.
    pub(super) fn hear(&mut self, bytes: &[u8]) {
        let Some(connection) = &mut self.connection else { return };
        connection.from_client.extend_from_slice(bytes);
        while let Some(connection) = &mut self.connection
            && !connection.is_closed
            && let Scan::Frame(range) = scan(&connection.from_client, usize::MAX)
        {
            let rest = connection.from_client.split_off(range.end);
            let frame = std::mem::replace(&mut connection.from_client, rest);
            self.serve(&frame[range]);
        }
    }

    /// Up to `count` bytes for the client. The flag is `true` if there are none left and the connection is closed.
    pub(super) fn say(&mut self, count: usize) -> (Vec<u8>, bool) {
        let Some(connection) = &mut self.connection else { return (Vec::new(), false) };
        if connection.has_notices && !connection.is_closed && std::mem::take(&mut connection.owes_notice) {
            let zxid = connection.replay.unwrap_or(Zxid(self.zxid));
            Notice::Progress { zxid, traits: Traits::default() }.encode(&mut connection.to_client);
        }
        let rest = connection.to_client.split_off(count.min(connection.to_client.len()));
        let said = std::mem::replace(&mut connection.to_client, rest);
        let is_over = said.is_empty() && connection.is_closed;
        if is_over {
            self.connection = None;
        }
        (said, is_over)
    }

    fn replay_step(&mut self, connection: &mut Connection, step: ReplayStep) -> Result<(), ErrorCode> {
        let history = self.history.ok_or(ErrorCode::NoNode)?;
        connection.has_notices = true;
        match step {
            ReplayStep::Progress => {}
            ReplayStep::From(position) if position.0 < self.zxid - history => {
                self.refused_replays += 1;
                return Err(ErrorCode::NoNode);
            }
            ReplayStep::From(position) => connection.replay = Some(position),
            ReplayStep::End => {
                let position = connection.replay.take().ok_or(ErrorCode::BadArguments)?;
                let missed = self.changes.iter().filter(|change| change.zxid > position);
                missed.for_each(|change| connection.notify(change));
            }
            other => panic!("unexpected {other:?}"),
        }
        Ok(())
    }

    fn serve(&mut self, payload: &[u8]) {
        let Some(mut connection) = self.connection.take() else { return };
        let Some(session) = connection.session else {
            let request = ConnectRequest::decode(payload).unwrap();
            assert!(request.last_zxid_seen.0 <= self.zxid, "the client has seen the future");
            let known = self.sessions.contains(&request.session);
            let granted = match request.session {
                SessionId::NONE => {
                    self.next_session += 1;
                    self.sessions.insert(SessionId(self.next_session));
                    Some(SessionId(self.next_session))
                }
                session => known.then_some(session),
            };
            match granted {
                Some(session) => ConnectResponse {
                    protocol_version: 0,
                    timeout_ms: request.timeout_ms,
                    session,
                    password: Some(&[7; 16]),
                    read_only: Some(false),
                }
                .encode(&mut connection.to_client),
                None => {
                    ConnectResponse::expired(Some(false)).encode(&mut connection.to_client);
                    connection.is_closed = true;
                }
            }
            connection.session = granted;
            if let Some(session) = granted {
                let outcome_record = self.outcome_record.entry(session).or_default();
                outcome_record.connections += 1;
                connection.generation = outcome_record.connections;
            }
            self.connection = Some(connection);
            return;
        };
        let (header, body) = RequestHeader::decode(payload).unwrap();
        let op = OpCode::from_code(header.op).unwrap();
        self.heard.push((op, body.to_vec()));
        let request = Request::decode(op, body, Limits::default()).unwrap();
        // Events of this request's own write go out before its reply.
        let write = match &request {
            Request::SetData { path, data, .. } => Some((path.to_string(), data.unwrap().to_vec())),
            _ => None,
        };
        self.connection = Some(connection);
        let zxid = write.map_or(Zxid(self.zxid), |(path, data)| self.write(&path, &data));
        let mut connection = self.connection.take().unwrap();
        connection.owes_notice = true;
        let out = &mut connection.to_client;
        let reply_at = out.len();
        let stat = |nodes: &BTreeMap<String, (Vec<u8>, Zxid)>, path: &str| {
            nodes.get(path).map(|(_, mzxid)| Stat { mzxid: *mzxid, ..Stat::default() })
        };
        match request {
            Request::SetData { path, .. } => {
                let stat = stat(&self.nodes, &path).unwrap();
                ReplyWriter::begin(out, header.xid, zxid, None).stat(&stat);
            }
            Request::GetData { path, .. } if path == "/zookeeper/ostler/writes" => {
                if self.remembers {
                    let data = self.outcome_record[&session].encode();
                    ReplyWriter::begin(out, header.xid, zxid, None)
                        .data_and_stat(Some(&data), &Stat::default());
                    connection.is_remembered = true;
                } else {
                    drop(ReplyWriter::begin(out, header.xid, zxid, Some(ErrorCode::NoNode)));
                }
            }
            Request::GetData { path, .. } if let Some(step) = ReplayStep::parse(&path) => {
                let error = self.replay_step(&mut connection, step).err();
                let zxid = if error.is_some() { Zxid::ZERO } else { connection.replay.unwrap_or(zxid) };
                let mut reply = ReplyWriter::begin(&mut connection.to_client, header.xid, zxid, error);
                if error.is_none() {
                    reply.data_and_stat(Some(&[]), &Stat::default());
                }
            }
            Request::Exists { path, watch } => {
                match stat(&self.nodes, &path) {
                    Some(stat) => ReplyWriter::begin(out, header.xid, zxid, None).stat(&stat),
                    None => match self.ephemerals.get(&*path) {
                        Some(&owner) => {
                            let stat = Stat { ephemeral_owner: owner, ..Stat::default() };
                            ReplyWriter::begin(out, header.xid, zxid, None).stat(&stat);
                        }
                        None => {
                            drop(ReplyWriter::begin(out, header.xid, zxid, Some(ErrorCode::NoNode)));
                        }
                    },
                }
                if watch {
                    connection.once.insert(path.into_owned());
                }
            }
            Request::AddWatch { path, mode: AddWatchMode::Persistent } => {
                connection.persistent.insert(path.into_owned());
                ReplyWriter::begin(out, header.xid, zxid, None).int(0);
            }
            Request::RemoveWatches { path, kind } => {
                match kind {
                    ostler_types::WatcherKind::Persistent => drop(connection.persistent.remove(&*path)),
                    _ => drop(connection.once.remove(&*path)),
                }
                drop(ReplyWriter::begin(out, header.xid, zxid, None));
            }
            Request::SetWatches(_) | Request::SetWatches2 { .. } => {
                let (once, stay) = match request {
                    Request::SetWatches(once) => (once, Vec::new()),
                    Request::SetWatches2 { one_shot, persistent, .. } => (one_shot, persistent),
                    _ => unreachable!(),
                };
                let since = once.relative_zxid;
                let is_replay = connection.replay.is_some();
                if is_replay {
                    connection.once.extend(once.data.iter().chain(&once.exist).map(ToString::to_string));
                }
                for path in once.data.iter().filter(|_| !is_replay) {
                    match self.nodes.get(&**path) {
                        None => event::encode(out, Zxid(-1), EventType::NodeDeleted, path),
                        Some((_, mzxid)) if *mzxid > since => {
                            event::encode(out, Zxid(-1), EventType::NodeDataChanged, path);
                        }
                        Some(_) => drop(connection.once.insert(path.to_string())),
                    }
                }
                for path in once.exist.iter().filter(|_| !is_replay) {
                    match self.nodes.get(&**path) {
                        Some(_) => event::encode(out, Zxid(-1), EventType::NodeCreated, path),
                        None => drop(connection.once.insert(path.to_string())),
                    }
                }
                connection.persistent.extend(stay.iter().map(ToString::to_string));
                drop(ReplyWriter::begin(out, header.xid, if is_replay { Zxid(-1) } else { zxid }, None));
            }
            Request::Create(create) => {
                if self.ephemerals.contains_key(&*create.path) {
                    drop(ReplyWriter::begin(out, header.xid, zxid, Some(ErrorCode::NodeExists)));
                } else {
                    self.zxid += 1;
                    self.ephemerals.insert(create.path.to_string(), session);
                    ReplyWriter::begin(out, header.xid, Zxid(self.zxid), None)
                        .path_and_stat(&create.path, &Stat { ephemeral_owner: session, ..Stat::default() });
                }
            }
            Request::Ping | Request::Auth { .. } => drop(ReplyWriter::begin(out, header.xid, zxid, None)),
            Request::CloseSession => {
                self.sessions.remove(&session);
                self.ephemerals.retain(|_, owner| *owner != session);
                drop(ReplyWriter::begin(out, header.xid, zxid, None));
                connection.is_closed = true;
            }
            other => panic!("unexpected {other:?}"),
        }
        if connection.is_remembered && matches!(op, OpCode::SetData | OpCode::Create2) {
            let outcome_record = self.outcome_record.get_mut(&session).unwrap();
            if outcome_record.written_in != connection.generation {
                outcome_record.written_in = connection.generation;
                outcome_record.writes.clear();
            }
            let answered = outcome_record.writes.len().saturating_sub((header.xid.0 & 1023) as usize);
            outcome_record.writes.drain(..answered);
            let reply = &connection.to_client[reply_at..];
            let error = i32::from_be_bytes(reply[16..20].try_into().unwrap());
            outcome_record.writes.push((header.xid.0, self.zxid, error, reply[20..].to_vec()));
        }
        self.connection = Some(connection);
    }
}

/// A machine and its clock.
pub(super) struct Bench {
    pub(super) machine: Machine<Id>,
    pub(super) now: Duration,
    pub(super) world: World,
    /// The attempt that waits for its result.
    pub(super) dialing: Option<u64>,
    pub(super) actions: Vec<Action<Id>>,
}

impl Bench {
    pub(super) fn new(config: Config) -> Bench {
        let machine = Machine::new(config, Duration::ZERO);
        let mut bench = Bench {
            machine,
            now: Duration::ZERO,
            world: World::default(),
            dialing: None,
            actions: Vec::new(),
        };
        bench.perform();
        bench
    }

    /// Performs the machine's actions, and keeps those that a test may inspect.
    pub(super) fn perform(&mut self) {
        while let Some(action) = self.machine.next_action() {
            match action {
                Action::ListServers => self.machine.servers(self.now, servers()),
                Action::Connect { attempt, .. } => self.dialing = Some(attempt),
                Action::Disconnect => {
                    self.world.cut();
                    self.dialing = None;
                }
                action => self.actions.push(action),
            }
        }
    }

    pub(super) fn advance(&mut self, time: Duration) {
        self.now += time;
        self.machine.tick(self.now);
        self.perform();
    }

    pub(super) fn answer_dial(&mut self, works: bool) {
        let Some(attempt) = self.dialing.take() else { return };
        if works {
            self.world.accept();
            self.machine.connected(self.now, attempt);
        } else {
            let error = crate::error::AttemptError::Refused { server: servers()[0].clone() };
            self.machine.connect_failed(self.now, attempt, error);
        }
        self.perform();
    }

    /// Writes up to `count` bytes, and the server receives them.
    pub(super) fn send(&mut self, count: usize) -> bool {
        let count = count.min(self.machine.output().len());
        if !self.world.is_connected() || count == 0 {
            return false;
        }
        let bytes = self.machine.output()[..count].to_vec();
        self.machine.wrote(count);
        self.world.hear(&bytes);
        self.perform();
        true
    }

    /// Writes up to `count` bytes that never arrive.
    pub(super) fn send_into_the_void(&mut self, count: usize) {
        let count = count.min(self.machine.output().len());
        if self.world.is_connected() {
            self.machine.wrote(count);
            self.cut();
        }
    }

    pub(super) fn receive(&mut self, count: usize) -> bool {
        let (bytes, is_over) = self.world.say(count);
        if is_over {
            self.machine.connection_ended(self.now, crate::LossCause::ClosedByServer);
        } else if bytes.is_empty() {
            return false;
        } else {
            self.machine.received(self.now, &bytes);
        }
        self.perform();
        true
    }

    pub(super) fn cut(&mut self) {
        if self.world.is_connected() {
            self.world.cut();
            self.machine.connection_ended(self.now, crate::LossCause::ClosedByServer);
            self.perform();
        }
    }

    /// Delivers everything without faults. Advances the time when nothing is in flight.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            self.answer_dial(true);
            let moved = self.send(usize::MAX) | self.receive(usize::MAX);
            if !moved && self.dialing.is_none() {
                if self.world.is_connected() && self.machine.status.state.is_connected() {
                    return;
                }
                let Some(deadline) = self.machine.deadline() else { return };
                self.advance(deadline.saturating_sub(self.now));
            }
        }
        panic!("it does not settle: {:?}", self.machine);
    }
}
