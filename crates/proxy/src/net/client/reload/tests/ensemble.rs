//! A model of the servers' side of a move, with one session and one znode. Every transaction writes that znode.

use ostler_types::{ErrorCode, EventType, Generation, ServerId, SessionId, Stat, Xid, Zxid};
use ostler_wire::fence::Fenced;
use ostler_wire::proxy::{self, MoveReason, Notice, ReplyWindow, Traits, WatchModes, Welcome};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{
    ConnectRequest, ConnectResponse, Limits, OpCode, ReplyHeader, ReplyWriter, Request, RequestHeader,
    WriteEnd, WritesInDoubt, event, frame, inquiry,
};

pub(super) const ID: u64 = 7;
pub(super) const PATH: &str = "/a";
pub(super) const TIMEOUT_MS: i32 = 30_000;
/// The number of requests that the failing server executes without sending the replies. The rest is lost.
const EXECUTED_UNANSWERED: usize = 4;

#[derive(Default)]
pub(super) struct Connection {
    pub(super) input: Vec<u8>,
    pub(super) output: Vec<u8>,
    /// Set if the server closes the connection after the output.
    pub(super) is_closed: bool,
    /// Set once the server fails, with the number of requests that it has executed since.
    failed: Option<(MoveReason, usize)>,
    is_inquiry: bool,
    generation: Option<Generation>,
    is_authenticated: bool,
    is_watching: bool,
    /// The connection has all events up to this zxid, and reads the state there.
    position: i64,
}

#[derive(Default)]
pub(super) struct Ensemble {
    pub(super) connections: Vec<Connection>,
    /// Without this, the servers answer like ZooKeeper.
    supports_proxy: bool,
    /// The failure of the server that gets the first read.
    failure: Option<MoveReason>,
    zxid: i64,
    generation: u64,
    /// The record of writes in doubt.
    written_in: Generation,
    writes: Vec<(Xid, Zxid)>,
}

impl Connection {
    fn catch_up(&mut self, zxid: i64, out: &mut Vec<u8>) {
        for zxid in (self.position + 1..=zxid).filter(|_| self.is_watching) {
            event::encode(out, Zxid(zxid), EventType::NodeDataChanged, PATH);
        }
        self.position = zxid;
    }

    fn close(&mut self, reason: &str) {
        Notice::Closing { reason: reason.into() }.encode(&mut self.output);
        self.is_closed = true;
    }
}

impl Ensemble {
    /// Returns servers that give the session this reason to move, or that do not support moves.
    pub(super) fn new(reason: Option<MoveReason>) -> Ensemble {
        let failure = reason.filter(|&reason| reason != MoveReason::Rebalanced);
        Ensemble { supports_proxy: reason.is_some(), failure, ..Ensemble::default() }
    }

    /// Handles the next frame of a connection to `server`. Returns whether there was one.
    pub(super) fn serve(&mut self, index: usize, server: ServerId) -> bool {
        let connection = &mut self.connections[index];
        let frame::Scan::Frame(range) = frame::scan(&connection.input, usize::MAX) else { return false };
        let frame = Vec::from_iter(connection.input.drain(..range.end));
        if connection.is_closed || matches!(connection.failed, Some((_, EXECUTED_UNANSWERED))) {
            return true;
        }
        match connection.generation {
            None if frame == inquiry::PREFIX => connection.is_inquiry = true,
            None if connection.is_inquiry => {
                connection.is_inquiry = false;
                connection.output.extend(inquiry::CONFIRMED);
            }
            None => self.attach(index, server, &frame[range]),
            Some(generation) if generation.0 == self.generation => self.request(index, &frame[range]),
            // Only a failed server misses the attach of another connection.
            Some(_) => {}
        }
        true
    }

    fn attach(&mut self, index: usize, server: ServerId, payload: &[u8]) {
        let (session, password) = (SessionId(9), Some(&[7; 16][..]));
        let request = ConnectRequest::decode(payload).unwrap();
        if request.session != SessionId::NONE {
            assert_eq!((request.session, request.password), (session, password));
        } else if index + 1 < self.connections.len() {
            // An abandoned first handshake creates a session that nobody uses.
            return;
        }
        for older in &mut self.connections {
            if older.generation.is_some() && older.failed.is_none() && !older.is_closed {
                older.close("moved");
            }
        }
        self.generation += 1;
        let (connection, generation) = (&mut self.connections[index], Generation(self.generation));
        (connection.generation, connection.position) = (Some(generation), self.zxid);
        let (out, timeout_ms) = (&mut connection.output, TIMEOUT_MS);
        let start = out.len();
        ConnectResponse { protocol_version: 0, timeout_ms, session, password, read_only: Some(false) }
            .encode(out);
        if self.supports_proxy {
            Welcome { ensemble: ID, server, generation, max_frame: 1 << 20 }.append_to(out, start);
            ReplyWindow(64 << 10).append_to(out, start);
            Fenced { is_attaching: false }.append_to(out, start);
        }
    }

    fn request(&mut self, index: usize, payload: &[u8]) {
        let (header, body) = RequestHeader::decode(payload).unwrap();
        let request =
            Request::decode(OpCode::from_code(header.op).unwrap(), body, Limits::default()).unwrap();
        let (is_read, mut out) =
            (matches!(&request, Request::GetData { path, .. } if path == PATH), Vec::new());
        self.execute(index, header.xid, request, &mut out);

        let connection = &mut self.connections[index];
        if let Some(reason) = self.failure.take_if(|_| is_read) {
            connection.failed = Some((reason, 0));
        }
        let Some((reason, count)) = &mut connection.failed else {
            connection.output.extend(out);
            if self.supports_proxy {
                Notice::Progress { zxid: Zxid(connection.position), traits: Traits::default() }
                    .encode(&mut connection.output);
            }
            return;
        };
        *count += 1;
        match reason {
            _ if *count < EXECUTED_UNANSWERED => {}
            MoveReason::ConnectionLost => connection.is_closed = true,
            MoveReason::ServerStopped => connection.close("shutdown"),
            MoveReason::ServerNotServing => connection.close("lease_over"),
            MoveReason::ServerSilent | MoveReason::Rebalanced => {}
        }
    }

    fn execute(&mut self, index: usize, xid: Xid, request: Request<'_>, out: &mut Vec<u8>) {
        let connection = &mut self.connections[index];
        let position = Zxid(connection.position);
        match request {
            Request::Auth { .. } => {
                connection.is_authenticated = true;
                ReplyWriter::begin(out, xid, Zxid::ZERO, None);
            }
            _ if !connection.is_authenticated => {
                drop(ReplyWriter::begin(out, xid, position, Some(ErrorCode::NoAuth)))
            }
            Request::AddWatch { path, .. } => {
                connection.is_watching = true;
                if self.supports_proxy {
                    Notice::Watched { modes: WatchModes::PERSISTENT, path }.encode(out);
                }
                ReplyWriter::begin(out, xid, position, None).int(0);
            }
            Request::SetWatches2 { persistent, .. } => {
                connection.is_watching = persistent == [PATH];
                ReplyWriter::begin(out, xid, position, None);
            }
            Request::GetData { path, .. } => match ReplayStep::parse(&path) {
                Some(step) => self.replay(index, xid, step, out),
                None => ReplyWriter::begin(out, xid, position, None).data_and_stat(None, &stat(position)),
            },
            Request::SetData { .. } => {
                if std::mem::replace(&mut self.written_in, Generation(self.generation)).0 != self.generation {
                    self.writes.clear();
                }
                self.zxid += 1;
                self.writes.push((proxy::unmarked(xid), Zxid(self.zxid)));
                connection.catch_up(self.zxid, out);
                out.extend(write_reply(xid, Zxid(self.zxid)));
                // Another client writes after the first write.
                self.zxid += i64::from(self.zxid == 1);
                connection.catch_up(self.zxid, out);
            }
            other => panic!("unexpected request {other:?}"),
        }
    }

    fn replay(&mut self, index: usize, xid: Xid, step: ReplayStep, out: &mut Vec<u8>) {
        let (connection, mut data) = (&mut self.connections[index], Vec::new());
        match step {
            ReplayStep::Progress => {}
            ReplayStep::Writes => {
                let writes =
                    self.writes.iter().map(|&(xid, zxid)| WriteEnd { xid, zxid, error: 0, reply: None });
                let (generation, written_in) = (Generation(self.generation), self.written_in);
                WritesInDoubt { generation, written_in, writes: writes.collect() }.encode(&mut data);
            }
            ReplayStep::From(zxid) => connection.position = zxid.0,
            ReplayStep::Before(write) => connection.catch_up(write.0 - 1, out),
            ReplayStep::Write(write) => {
                connection.catch_up(write.0, out);
                // The error code, which ends the header, and the body.
                data = write_reply(xid, write)
                    .split_off(frame::LENGTH_BYTES + ReplyHeader::BYTES - size_of::<i32>());
            }
            ReplayStep::End => connection.catch_up(self.zxid, out),
        }
        ReplyWriter::begin(out, xid, Zxid(connection.position), None)
            .data_and_stat(Some(&data), &Stat::default());
    }
}

fn stat(mzxid: Zxid) -> Stat {
    Stat { mzxid, ..Stat::default() }
}

fn write_reply(xid: Xid, zxid: Zxid) -> Vec<u8> {
    let mut frame = Vec::new();
    ReplyWriter::begin(&mut frame, xid, zxid, None).stat(&stat(zxid));
    frame
}
