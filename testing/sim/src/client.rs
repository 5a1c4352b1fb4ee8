//! A simulated ZooKeeper client. It keeps one session alive across connections, and records the responses and events
//! that it receives.

mod answers;
mod idlers;
mod in_doubt;
mod misbehaviour;
mod proxied;
mod scripted;
mod workload;

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use ostler_types::{AuthId, SessionId, Xid, Zxid};
use ostler_wire::{
    ConnectRequest, ConnectResponse, OpCode, ReplyHeader, Request, RequestHeader, SetWatches, frame,
};

use crate::faults::Trigger;
use crate::promises::watches::{Kind, Table};
use crate::server::lease_us;
use crate::world::{Event, World};
use crate::{Micros, Plant, Random};
pub(crate) use workload::{EPHEMERALS, GUARDED, Purpose, RequestTag};

/// Maximum number of requests in flight.
const PIPELINE: usize = 4;
/// Index of the client whose reads are not linearizable.
const PLAIN: usize = 3;
/// Index of the client that is slow to reconnect.
const SLOW: usize = 4;
/// Offset of the body in a request frame.
const BODY_AT: usize = frame::LENGTH_BYTES + RequestHeader::BYTES;
/// Longest interval between two timer checks of a client.
const POLL_US: Micros = 200_000;

/// Credentials of clients, and the resulting identities. Every third client has none.
const CREDENTIALS: [(&str, &str); 3] = [
    ("user:pass", "user:smGaoVKd/cQkjm7b88GyorAUz20="),
    ("other:word", "other:tz05ELVFBMUiiBYibDY6e+xrsto="),
    ("super:admin", SUPER),
];
/// Identity of the super user.
pub(crate) const SUPER: &str = "super:xQJmxLMiHGwaqBvst5y6rkB6HQs=";
/// The last byte of the IP address of programs, and of clients outside floods.
const HOST: u8 = 1;
/// Failed connection attempts after which a client that allows read-only mode abandons its session.
const ATTEMPTS: u32 = 2;

/// Connection state of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// Disconnected; the next attempt is at `retry`.
    Down { retry: Micros },
    /// A ConnectRequest with this session timeout has been in flight since `since`.
    Asking { socket: usize, since: Micros, timeout_ms: u32 },
    /// The session is established.
    Up { socket: usize },
}

#[derive(Clone, Copy, Debug)]
struct Session {
    id: SessionId,
    password: [u8; 16],
}

/// A request that awaits its response.
#[derive(Debug)]
struct Sent {
    xid: i32,
    what: Purpose,
    /// The operation whose response has the same layout.
    op: OpCode,
    /// The opcode on the wire.
    code: i32,
    body: Vec<u8>,
    at: Micros,
    /// The largest zxid that any client had seen when the request was sent.
    floor: i64,
    /// The same, one serving lease earlier.
    stale_floor: i64,
    /// The last committed index at these two times.
    committed: u64,
    stale_committed: u64,
}

#[derive(Debug)]
pub(crate) struct Client {
    timeout_ms: u32,
    is_linearizable: bool,
    credential: Option<usize>,
    /// The time at which it last sent that.
    identified_at: Micros,
    session: Option<Session>,
    /// Whether the client accepts a read-only session.
    may_read_only: bool,
    /// Set while the session is read-only.
    is_read_only: bool,
    /// The last read-only session. The client tries to resume it, which servers must refuse.
    read_only: Option<Session>,
    /// Connection attempts since the client last had a session.
    attempts: u32,
    link: Link,
    input: Vec<u8>,
    last_heard: Micros,
    last_sent: Micros,
    /// Largest zxid of any response. The client sends it as lastZxidSeen.
    last_zxid: i64,
    /// Largest zxid of any frame.
    shown: i64,
    xid: i32,
    /// Tag of the latest request: counts connections, and requests on each.
    mark: RequestTag,
    pending: VecDeque<Sent>,
    /// The xid and send time of every unanswered frame on the connection, including pings.
    in_flight: VecDeque<(Xid, Micros)>,
    table: Table,
    is_rearming: bool,
    next_request: Micros,
    /// Number of the current timer event. Older events are ignored.
    turn: u64,
    work: workload::Workload,
    /// Set if the client uses ClickHouse Keeper's extensions.
    keeper: Option<workload::Keeper>,
    misbehaviour: misbehaviour::Misbehaviour,
    doubts: in_doubt::Doubts,
    /// Set if the client only keeps its session alive.
    idler: Option<idlers::Idler>,
    /// Set if the client takes part in floods, or is a probe.
    role: Option<workload::Role>,
    /// The servers to which it connects; all if empty.
    servers: Vec<usize>,
    /// Set if a script drives the client. It then keeps its timeout, and reconnects soon.
    is_scripted: bool,
    /// The last byte of its IP address.
    host: u8,
}

impl Client {
    /// Creates client `number`. The first clients have short session timeouts, so that some sessions expire in a short
    /// run.
    pub(crate) fn new(number: usize, random: &mut Random) -> Client {
        let timeout_ms = match number {
            0 => 3_000,
            1 | SLOW => 4_000,
            _ => random.pick(&[4_000, 6_000, 10_000, 30_000]),
        };
        let is_linearizable = number == 2 || random.chance(20) && number != PLAIN;
        let credential = if number % 6 == 5 { Some(2) } else { (number % 3).checked_sub(1) };
        let mut client = Client {
            timeout_ms,
            is_linearizable,
            credential,
            identified_at: 0,
            may_read_only: number % 2 == 1 && !is_linearizable,
            is_read_only: false,
            read_only: None,
            attempts: 0,
            session: None,
            link: Link::Down { retry: 0 },
            input: Vec::new(),
            last_heard: 0,
            last_sent: 0,
            last_zxid: 0,
            shown: 0,
            xid: 0,
            mark: RequestTag { client: number, connection: 0, number: 0 },
            pending: VecDeque::new(),
            in_flight: VecDeque::new(),
            table: Table::default(),
            is_rearming: false,
            next_request: 0,
            turn: 0,
            work: workload::Workload::default(),
            keeper: random.chance(25).then(workload::Keeper::default),
            misbehaviour: misbehaviour::Misbehaviour::new(random),
            doubts: in_doubt::Doubts::default(),
            idler: None,
            role: None,
            servers: Vec::new(),
            is_scripted: false,
            host: HOST,
        };
        client.table = Table::of(client.who());
        client
    }

    /// Like [`new`](Self::new), for a client that asks the servers to record the outcomes of its writes.
    pub(crate) fn remembered(number: usize, random: &mut Random) -> Client {
        let mut client = Client::new(number, random);
        client.doubts.is_asking = true;
        client
    }

    /// Sets a lower bound for the session timeout.
    pub(crate) fn set_shortest_timeout(&mut self, timeout_ms: u32) {
        self.timeout_ms = self.timeout_ms.max(timeout_ms);
    }

    /// Sets the servers to which the client connects; all if empty.
    pub(crate) fn restrict_to(&mut self, servers: &[usize]) {
        self.servers = servers.to_vec();
    }

    /// Returns the time at which the session's timeout passes, unless the client sends something.
    pub(crate) fn times_out_at(&self) -> Micros {
        self.last_sent + self.timeout_us()
    }

    /// Returns the identities that the client has on every connection.
    fn who(&self) -> Vec<AuthId> {
        let own = self.credential.map(|at| AuthId::new("digest", CREDENTIALS[at].1));
        let all = self.is_super().then(|| AuthId::new("super", ""));
        [AuthId::new("ip", address(self.host).to_string().as_str())]
            .into_iter()
            .chain(all)
            .chain(own)
            .collect()
    }

    fn is_super(&self) -> bool {
        self.credential.is_some_and(|at| CREDENTIALS[at].1 == SUPER)
    }

    pub(crate) fn timeout_us(&self) -> Micros {
        Micros::from(self.timeout_ms) * 1_000
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(self.link, Link::Up { .. })
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_up() && !self.is_read_only && !self.is_away() && self.pending.is_empty() && !self.is_rearming
    }

    /// Describes why the client is not idle.
    pub(crate) fn awaited(&self) -> String {
        match self.pending.front() {
            Some(Sent { op, at, .. }) => {
                format!("{} responses, the first to {op:?} of {at} us", self.pending.len())
            }
            None => "a session".to_owned(),
        }
    }

    /// Returns the established or pending connection.
    pub(crate) fn socket(&self) -> Option<usize> {
        match self.link {
            Link::Down { .. } => None,
            Link::Asking { socket, .. } | Link::Up { socket } => Some(socket),
        }
    }

    /// Returns the time of the next connection attempt, if the client is disconnected.
    pub(crate) fn returns_at(&self) -> Option<Micros> {
        if let Link::Down { retry } = self.link { Some(retry) } else { None }
    }

    pub(crate) fn is_away(&self) -> bool {
        self.misbehaviour.is_gone()
    }

    /// Returns whether the client may send a reconfig request now.
    pub(crate) fn may_reconfigure(&self) -> bool {
        self.is_up()
            && !self.is_read_only
            && self.pending.len() < PIPELINE
            && !self.is_closing()
            && !self.is_away()
    }

    /// Returns whether the client is blocked until the next response arrives.
    fn awaits_answer(&self) -> bool {
        let most = if self.has_role() { 1 } else { PIPELINE };
        self.pending.len() >= most || self.has_blocking_request()
    }

    /// Returns whether a request is pending that no other may follow.
    fn has_blocking_request(&self) -> bool {
        self.pending
            .iter()
            .any(|sent| matches!(sent.what, Purpose::Close | Purpose::Doubts | Purpose::Features))
    }

    fn is_closing(&self) -> bool {
        self.pending.iter().any(|sent| sent.what == Purpose::Close)
    }

    /// Returns the client's watches and the events that it must receive.
    pub(crate) fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    /// Returns the session, if the client considers it alive.
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session.map(|session| session.id)
    }
}

impl World {
    /// Returns the IP address of a client or program.
    pub(crate) fn address_of(&self, client: usize) -> Ipv4Addr {
        address(self.clients.get(client).map_or(HOST, |client| client.host))
    }

    /// Schedules the client's next iteration, and cancels the previous schedule.
    pub(crate) fn client_at(&mut self, client: usize, at: Micros) {
        self.clients[client].turn += 1;
        let number = self.clients[client].turn;
        self.at_time(at, Event::ClientTurn { client, number });
    }

    pub(crate) fn client_turn(&mut self, client: usize, number: u64) {
        if self.clients[client].turn != number {
            return;
        }
        if let Some(back) = self.misbehaviour(client) {
            return self.client_at(client, back);
        }
        let now = self.now;
        let timeout = self.clients[client].timeout_us();
        let Client { link, last_heard, last_sent, .. } = self.clients[client];
        match link {
            Link::Down { retry } if retry <= now => self.ask_session(client),
            Link::Down { .. } => {}
            Link::Asking { socket, since, .. } => {
                if now > since + timeout / 3 {
                    self.hang_up(client, socket);
                }
            }
            Link::Up { socket } => {
                if now > last_heard + timeout * 2 / 3 && self.deaf_until(client) <= now {
                    self.hang_up(client, socket);
                } else {
                    if now >= last_sent + timeout / 3 {
                        self.send(client, Xid::PING.0, &Request::Ping);
                    }
                    if self.clients[client].idler.is_some() {
                        self.idle(client);
                    } else if let Some(role) = self.clients[client].role {
                        self.play_role(client, role);
                    } else {
                        self.work(client);
                    }
                }
            }
        }
        let Client { link, next_request, last_sent, .. } = self.clients[client];
        let next = match link {
            Link::Down { .. } | Link::Asking { .. }
                if self.clients[client].misbehaviour.has_old_connection() =>
            {
                now + 5_000
            }
            Link::Down { retry } => retry,
            Link::Asking { .. } => now + POLL_US,
            Link::Up { .. } => {
                let awaits_answer = next_request <= now && self.clients[client].awaits_answer();
                let is_waiting = self.is_quiet || awaits_answer;
                let next_request = if is_waiting { Micros::MAX } else { next_request.max(now + 100) };
                (now + POLL_US).min(next_request).min((last_sent + timeout / 3).max(now + 100))
            }
        };
        self.client_at(client, next);
    }

    fn ask_session(&mut self, client: usize) {
        self.give_session_up(client);
        let server = match &self.clients[client].servers[..] {
            [] => self.random.below(self.servers.len() as u64) as usize,
            servers => self.random.pick(servers),
        };
        let socket = self.client_connects(client, server);
        let timeout_ms = self.next_timeout(client);
        let Client { session, read_only, may_read_only, last_zxid, .. } = self.clients[client];
        let asked = session.or(read_only);
        let password = asked.map_or([0; 16], |session| session.password);
        let session = asked.map_or(SessionId::NONE, |session| session.id);
        self.note(format_args!("c{client} asks s{} for session {session}", server + 1));
        if asked.is_some() {
            self.trigger(server, Trigger::Return);
        }
        let bytes = connect_request(session, &password, last_zxid, timeout_ms, may_read_only);
        self.client_sends(socket, bytes);
        self.may_reset(socket);
        let state = &mut self.clients[client];
        state.link = Link::Asking { socket, since: self.now, timeout_ms };
        state.input.clear();
        state.in_flight.clear();
        state.mark = RequestTag { connection: state.mark.connection + 1, number: 0, ..state.mark };
    }

    /// Abandons the session. A client that accepts read-only servers opens a new one rather than wait long.
    fn give_session_up(&mut self, client: usize) {
        let state = &mut self.clients[client];
        let is_patient = state.attempts < ATTEMPTS || state.misbehaviour.has_old_connection() || self.is_calm;
        if let Some(session) = state.session.filter(|_| state.may_read_only && !is_patient) {
            state.session = None;
            state.table.clear();
            self.note(format_args!("c{client} gives session {} up", session.id));
        }
    }

    /// Timeouts are negotiated anew on every connection, within the servers' limits.
    fn next_timeout(&mut self, client: usize) -> u32 {
        let now = self.clients[client].timeout_ms;
        let shortest = self.shortest_timeout_ms(client);
        if self.clients[client].is_scripted || !self.random.chance(25) {
            return now.max(shortest);
        }
        let next = match client {
            _ if self.clients[client].idler.is_some() => self.random.pick(&idlers::TIMEOUTS_MS),
            0 => self.random.pick(&[500, 3_000, 3_500]),
            1 | SLOW => self.random.pick(&[4_000, 5_000]),
            _ => self.random.pick(&[1_000, 4_000, 6_000, 10_000, 30_000, 90_000]),
        };
        next.max(shortest)
    }

    /// Returns whether a client's session is established, or being resumed, on this connection.
    pub(crate) fn has_session_on(&self, client: usize, socket: usize) -> bool {
        match self.program_of(client) {
            Some(program) => self.program_has_session_on(program, socket),
            None => {
                let client = &self.clients[client];
                client.socket() == Some(self.client_side(socket)) && client.session().is_some()
            }
        }
    }

    /// Closes the client's connection and schedules a reconnect.
    fn hang_up(&mut self, client: usize, socket: usize) {
        self.note(format_args!("c{client} gives its connection up"));
        self.client_closes(socket);
        self.connection_lost(client);
    }

    /// Handles a connection closed by the server or the network.
    pub(crate) fn client_disconnected(&mut self, socket: usize) {
        let client = self.sockets[socket].client;
        if self.program_of(client).is_some() {
            return self.program_disconnected(socket);
        }
        self.other_disconnected(client, socket);
        match self.clients[client].link {
            Link::Asking { socket: current, .. } | Link::Up { socket: current } if current == socket => {
                self.note(format_args!("c{client} is disconnected"));
                self.connection_lost(client);
            }
            _ => {}
        }
    }

    fn connection_lost(&mut self, client: usize) {
        let state = &self.clients[client];
        let longest = match &state.idler {
            Some(idler) if idler.is_slow && !self.is_calm => state.timeout_us() * 2,
            _ if state.mark.client == SLOW && !state.is_scripted => state.timeout_us() * 9 / 10,
            _ => 300_000,
        };
        let retry = self.now + self.random.between(1_000, longest);
        self.client_leaves(client, retry);
    }

    /// Handles the loss of the client's connection, for any reason, and schedules a reconnect.
    pub(crate) fn client_leaves(&mut self, client: usize, retry: Micros) {
        if let Some(server) = self.clients[client].probed_server() {
            self.check(self.promises.unnoticed.disconnected(server));
        } else if self.clients[client].has_role() {
            self.check(self.promises.fairness.disconnected(client));
        }
        let state = &mut self.clients[client];
        state.attempts += u32::from(matches!(state.link, Link::Asking { .. }));
        state.link = Link::Down { retry };
        state.is_rearming = false;
        state.table.disconnected();
        if std::mem::take(&mut state.is_read_only) {
            state.table.clear();
        }
        self.outcome.unknown += state.pending.len() as u64;
        let lost = std::mem::take(&mut state.pending);
        state.leaves_in_doubt(lost);
        self.client_at(client, retry);
    }

    fn send(&mut self, client: usize, xid: i32, request: &Request<'_>) {
        let mut frame = Vec::new();
        request.encode(Xid(xid), &mut frame);
        self.send_bytes(client, frame);
    }

    /// Sends pings in one piece.
    pub(crate) fn send_pings(&mut self, client: usize, socket: usize, count: usize) {
        let mut ping = Vec::new();
        Request::Ping.encode(Xid::PING, &mut ping);
        self.clients[client].in_flight.extend(std::iter::repeat_n((Xid::PING, self.now), count));
        self.client_sends(socket, ping.repeat(count));
    }

    fn send_bytes(&mut self, client: usize, frame: Vec<u8>) {
        let Link::Up { socket } = self.clients[client].link else { return };
        let (header, _) = RequestHeader::decode(&frame[frame::LENGTH_BYTES..]).expect("a client's own bytes");
        self.clients[client].in_flight.push_back((header.xid, self.now));
        self.client_sends(socket, frame);
        self.clients[client].last_sent = self.now;
    }

    /// Sends a request and records it, so that its response can be checked.
    fn request(&mut self, client: usize, what: Purpose, request: &Request<'_>) {
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        self.request_frame(client, what, request.op(), frame);
    }

    /// Like `request`, for an encoded frame without an xid whose response has the layout of `op`.
    fn request_frame(&mut self, client: usize, what: Purpose, op: OpCode, mut frame: Vec<u8>) {
        let lease = lease_us(self.clients[client].timeout_ms, self.slowness);
        let floor = self.promises.order.floor(self.now);
        let stale_at = self.now.saturating_sub(lease + 50_000);
        let known = &self.promises.committed;
        // A server without a quorum serves its last state, so the response may be arbitrarily stale.
        let is_read_only = self.clients[client].is_read_only;
        let (stale_floor, stale_committed) = if is_read_only {
            Default::default()
        } else {
            (self.promises.order.floor(stale_at), known.at(stale_at))
        };
        let committed = known.at(self.now);
        let state = &mut self.clients[client];
        let xid = state.next_xid();
        let (head, body) = frame.split_at_mut(BODY_AT);
        head[frame::LENGTH_BYTES..][..4].copy_from_slice(&xid.to_be_bytes());
        let code = head.last_chunk().copied().map_or(0, i32::from_be_bytes);
        let body = body.to_vec();
        state.pending.push_back(Sent {
            xid,
            what,
            op,
            code,
            body,
            at: self.now,
            floor,
            stale_floor,
            committed,
            stale_committed,
        });
        self.outcome.requests += 1;
        self.send_bytes(client, frame);
    }

    pub(crate) fn client_receives(&mut self, socket: usize, bytes: &[u8]) {
        let client = self.sockets[socket].client;
        if self.program_of(client).is_some() {
            return self.program_receives(socket, bytes);
        }
        if self.clients[client].misbehaviour.is_gone() {
            return;
        }
        match self.clients[client].link {
            Link::Asking { socket: current, .. } | Link::Up { socket: current } if current == socket => {}
            _ => return self.other_receives(client, socket, bytes),
        }
        self.clients[client].input.extend_from_slice(bytes);
        self.read_input(client, socket);
    }

    /// Reads the bytes that have arrived.
    fn read_input(&mut self, client: usize, socket: usize) {
        self.clients[client].last_heard = self.now;
        let mut frames = Vec::new();
        while let Some(payload) = next_frame(&mut self.clients[client].input) {
            frames.push(payload);
        }
        for payload in self.planted_output(frames) {
            if self.failure.is_some() {
                return;
            }
            match self.clients[client].link {
                Link::Asking { .. } => self.handshake_answered(client, socket, &payload),
                Link::Up { .. } => self.frame_received(client, &payload),
                Link::Down { .. } => return,
            }
        }
    }

    fn handshake_answered(&mut self, client: usize, socket: usize, payload: &[u8]) {
        let answer = match ConnectResponse::decode(payload) {
            Ok(answer) => answer,
            Err(error) => return self.fail(format!("client {client} cannot read a handshake: {error}")),
        };
        let Link::Asking { timeout_ms: asked_ms, since, .. } = self.clients[client].link else { return };
        if answer.is_expired() {
            return self.reported_expired(client);
        }
        let result = self.promises.answers.negotiated(client, asked_ms, answer.timeout_ms);
        self.check(result);
        let password = answer.password.and_then(|password| password.try_into().ok()).unwrap_or_default();
        let session = Session { id: answer.session, password };
        let is_read_only = answer.read_only == Some(true);
        let state = &mut self.clients[client];
        let last_zxid = state.last_zxid;
        state.timeout_ms = answer.timeout_ms as u32;
        state.attempts = 0;
        // An existing session keeps its id. A session created by a read-only server ends with its connection.
        let is_own = state.session.is_some();
        if is_read_only && (!is_own && state.read_only.is_some() || !state.may_read_only) {
            return self.fail(format!("client {client} gets a read-only session without allowing one"));
        }
        let had = if is_read_only && !is_own {
            state.read_only.replace(session)
        } else {
            state.session.replace(session)
        };
        if had.is_some_and(|had| had.id != answer.session) || state.read_only.is_some() && !is_read_only {
            return self.fail(format!("client {client} gets another session than it asked for"));
        }
        state.is_read_only = is_read_only;
        self.note(format_args!(
            "c{client} has {} {} of {} ms",
            if is_read_only { "read-only session" } else { "session" },
            answer.session,
            answer.timeout_ms
        ));
        self.outcome.connections += 1;
        self.clients[client].link = Link::Up { socket };
        if is_read_only {
            // A new session's handshake does not carry the zxids of the previous session's events.
            self.clients[client].shown = last_zxid;
            self.clients[client].table.clear();
            self.rare(if is_own { "sessions served read-only" } else { "read-only sessions" });
            self.read_only_shown(client);
        } else {
            self.sockets[socket].session = answer.session;
            let result = self.promises.timeout.answered(answer.session, since);
            self.check(result);
            self.promises.moved.answered(answer.session, self.clients[client].mark);
            self.clients[client].misbehaviour.taken_over();
            if had.is_none() && last_zxid == 0 {
                self.promises.session_ends.has_just_started(answer.session);
            }
        }
        self.identify(client);
        if had.is_some() && !self.clients[client].table.is_empty() {
            self.bring_watches_back(client);
        }
        if self.clients[client].is_linearizable {
            let is_lost = self.options.plant == Some(Plant::LinearizableIgnored);
            let auth: &[u8] = if is_lost { b"reads=local" } else { b"reads=linearizable" };
            let wish = Request::Auth { scheme: Some("ostler".into()), auth: Some(auth) };
            self.send(client, Xid::AUTH.0, &wish);
        }
        if !is_read_only {
            self.query_writes_in_doubt(client);
        }
        self.query_features(client);
        self.client_at(client, self.now + 10);
    }

    /// Sends the client's credentials, possibly a second time on this connection.
    fn identify(&mut self, client: usize) {
        if let Some(at) = self.clients[client].credential {
            let is_lost = self.options.plant == Some(Plant::IdentityLost);
            let auth = if is_lost { "somebody:else" } else { CREDENTIALS[at].0 };
            let auth = Request::Auth { scheme: Some("digest".into()), auth: Some(auth.as_bytes()) };
            self.clients[client].identified_at = self.now;
            self.send(client, Xid::AUTH.0, &auth);
        }
    }

    /// Handles a handshake response that reports the session as expired.
    fn reported_expired(&mut self, client: usize) {
        self.note(format_args!("c{client} is told that its session has expired"));
        let state = &mut self.clients[client];
        if let Some(session) = state.session.take() {
            let row = self.promises.model.sessions.get(&session.id);
            let is_over = row.is_some_and(|row| row.end.is_some());
            let result = self.promises.expiry.reported_expired(session.id, is_over);
            self.check(result);
            self.outcome.expired += 1;
        } else if state.read_only.take().is_none() {
            return self.fail(format!("client {client} is refused a new session"));
        }
        self.clients[client].table.clear();
        self.connection_lost(client);
    }

    /// Records that a client has received data in a read-only session.
    fn read_only_shown(&mut self, client: usize) {
        let socket = self.clients[client].socket();
        let server = socket.map(|socket| self.sockets[self.server_side(socket).unwrap_or(socket)].server);
        let is_behind = server.is_some_and(|server| self.is_catching_up(server));
        let steady_since = (!self.changes_members() && !is_behind).then(|| self.steady_since());
        let result = self.promises.read_only.served(client, self.arrived, steady_since);
        self.check(result);
    }

    fn bring_watches_back(&mut self, client: usize) {
        let state = &mut self.clients[client];
        let mut paths = [Kind::Data, Kind::Exist, Kind::Child, Kind::Persistent, Kind::Recursive]
            .map(|kind| state.table.paths(kind).into_iter().map(Into::into).collect::<Vec<_>>());
        if self.options.plant == Some(Plant::DroppedOnReattach) {
            paths[0].pop();
        }
        let [data, mut exist, child, persistent, persistent_recursive] = paths;
        // Servers process a longer request incrementally, as it arrives.
        if self.random.chance(15) {
            let path = format!("/none/{}", "x".repeat(1_000));
            exist.extend(std::iter::repeat_n(path.into(), 1 + self.max_frame.min(64 << 10) / 1_000));
        }
        let one_shot = SetWatches { relative_zxid: Zxid(state.last_zxid), data, exist, child };
        state.table.returns(state.last_zxid);
        state.is_rearming = true;
        let request = if persistent.is_empty() && persistent_recursive.is_empty() {
            Request::SetWatches(one_shot)
        } else {
            Request::SetWatches2 { one_shot, persistent, persistent_recursive }
        };
        self.send(client, Xid::SET_WATCHES.0, &request);
    }
}

fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, host)
}

/// Encodes a ConnectRequest frame.
fn connect_request(
    session: SessionId,
    password: &[u8],
    last_zxid: i64,
    timeout_ms: u32,
    may_read_only: bool,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid(last_zxid),
        timeout_ms: timeout_ms as i32,
        session,
        password: Some(password),
        read_only: Some(may_read_only),
    }
    .encode(&mut bytes);
    bytes
}

/// Removes and returns the next complete frame, if there is one.
pub(crate) fn next_frame(input: &mut Vec<u8>) -> Option<Vec<u8>> {
    let frame::Scan::Frame(range) = frame::scan(input, usize::MAX) else { return None };
    let payload = input[range.clone()].to_vec();
    input.drain(..range.end);
    Some(payload)
}

/// Encodes the body of a request.
fn body_of(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(Xid(0), &mut bytes);
    bytes.split_off(BODY_AT)
}

/// Splits a response or event into header and body.
fn header_of(payload: &[u8]) -> Option<(ReplyHeader, &[u8])> {
    ReplyHeader::decode(payload).ok()
}
