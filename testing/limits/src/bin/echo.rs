//! Lower bound for the cost of reads: a server with the same framing, event loop and batching as Ostler's I/O workers.
//! It keeps no state and answers each request with a reply the size of a getData response.
//!
//! ```text
//! cargo run --release --manifest-path testing/limits/Cargo.toml --bin echo -- 127.0.0.1:2281
//! ostler bench throughput --server 127.0.0.1:2281 --mix get
//! ```
//!
//! Implements only the parts of the protocol that `ostler bench` needs: every session is accepted, replies echo the
//! xid, and each operation gets a well-formed reply. Znodes with paths shorter than 16 bytes are reported missing, so
//! that the benchmark finds no leftovers from an earlier run.
//!
//! With `--children`, all znodes share one list of children, and any create fires the watches on it.

use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use clap::Parser;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use ostler_limits::{DurableFile, FILE_BYTES, Replica, WriteTargets};
use ostler_types::{ErrorCode, EventType, SessionId, Stat, Xid, Zxid};
use ostler_wire::frame::{DEFAULT_MAX_BUFFER, LENGTH_BYTES, Scan, scan};
use ostler_wire::{ConnectRequest, ConnectResponse, Limits, OpCode, ReplyWriter, Request, RequestHeader};

const WAKE: Token = Token(usize::MAX);
/// As in Ostler's worker: bytes per socket read, readiness events per poll, and sockets read per iteration.
const READ_BYTES: usize = 64 << 10;
const EVENTS: usize = 4 << 10;
const READS_PER_ITERATION: usize = 128;
/// Amount of unsent output at which reading from a connection pauses.
const OUTPUT_HIGH_WATER: usize = 1 << 20;
/// Minimum path length of an existing znode, in bytes.
const SHORTEST_PATH: i32 = 16;

/// A stub server that only answers the requests of `ostler bench throughput`.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on.
    address: SocketAddr,
    /// Size of each znode's data in bytes.
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Number of names of 36 bytes that getChildren returns. Uses one thread.
    #[arg(long, conflicts_with_all = ["workers", "file", "second"])]
    children: Option<u16>,
    /// Number of worker threads [default: the number of processors, at most 8].
    #[arg(long, conflicts_with_all = ["file", "second"])]
    workers: Option<usize>,
    /// Create this file and reply only after requests are durable in it. Uses one thread.
    #[arg(long)]
    file: Option<PathBuf>,
    /// Reply only after the program `second` at this address has made requests durable. Uses one thread.
    #[arg(long)]
    second: Option<SocketAddr>,
    /// Also send requests to another instance of `second`, which may lag by one write.
    #[arg(long, requires = "second")]
    third: Option<SocketAddr>,
}

fn main() -> std::io::Result<()> {
    let arguments = Arguments::parse();
    let file = arguments.file.map(|path| DurableFile::create(&path, FILE_BYTES)).transpose()?;
    let second = arguments.second.map(Replica::connect).transpose()?;
    let third = arguments.third.map(Replica::connect).transpose()?;
    let mut targets = WriteTargets { file, second, third };
    let processors = || std::thread::available_parallelism().map_or(1, usize::from).min(8);
    let is_parallel = targets.is_empty() && arguments.children.is_none();
    let workers = if is_parallel { arguments.workers.unwrap_or_else(processors).max(1) } else { 1 };
    let listener = TcpListener::bind(arguments.address)?;
    let mut handles: Vec<(Sender<std::net::TcpStream>, Arc<Waker>)> = Vec::new();
    for _ in 0..workers {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let (sender, accepted) = channel();
        let znode = Znode::new(arguments.value_bytes, arguments.children);
        let worker = Worker::new(poll, accepted, znode, std::mem::take(&mut targets));
        std::thread::spawn(move || worker.run());
        handles.push((sender, waker));
    }
    println!("listening on {}", listener.local_addr()?);
    for (number, stream) in listener.incoming().enumerate() {
        // A connection that closes before it is accepted is no error.
        let Ok(stream) = stream else { continue };
        let (sender, waker) = &handles[number % handles.len()];
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        if sender.send(stream).is_err() {
            break;
        }
        waker.wake()?;
    }
    Err(std::io::Error::other("a worker thread exited"))
}

/// The contents of every znode.
struct Znode {
    value: Vec<u8>,
    /// The encoded list.
    children: Option<Vec<u8>>,
    /// Set from a create until the watches have fired.
    has_new_child: bool,
}

impl Znode {
    fn new(value_bytes: usize, children: Option<u16>) -> Znode {
        let children = children.map(|count| {
            let mut list = u32::from(count).to_be_bytes().to_vec();
            for name in (0..count).map(|number| format!("{number:036}")) {
                list.extend((name.len() as u32).to_be_bytes());
                list.extend(name.bytes());
            }
            list
        });
        Znode { value: vec![b'v'; value_bytes], children, has_new_child: false }
    }
}

struct Connection {
    stream: TcpStream,
    /// Set from a readiness event until the socket is drained.
    is_readable: bool,
    /// Set when the peer has closed its side, which is reported only once.
    is_read_closed: bool,
    is_connected: bool,
    /// Set when the connection is to be closed after its output is flushed.
    is_closing: bool,
    /// The path of its watch on children.
    watched: Option<String>,
    /// An incomplete frame.
    partial: Vec<u8>,
    out: Vec<u8>,
    sent: usize,
}

struct Worker {
    poll: Poll,
    accepted: Receiver<std::net::TcpStream>,
    connections: Vec<Option<Connection>>,
    /// Slots of closed connections.
    free: Vec<usize>,
    /// Connections with something to read.
    ready: VecDeque<usize>,
    znode: Znode,
    targets: WriteTargets,
    /// Requests read in this iteration, and the connections with replies to them.
    requests: Vec<u8>,
    answered: Vec<usize>,
}

impl Worker {
    fn new(
        poll: Poll,
        accepted: Receiver<std::net::TcpStream>,
        znode: Znode,
        targets: WriteTargets,
    ) -> Worker {
        Worker {
            poll,
            accepted,
            connections: Vec::new(),
            free: Vec::new(),
            ready: VecDeque::new(),
            znode,
            targets,
            requests: Vec::new(),
            answered: Vec::new(),
        }
    }

    fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS);
        let mut scratch = vec![0; READ_BYTES];
        loop {
            let timeout = (!self.ready.is_empty()).then_some(std::time::Duration::ZERO);
            match self.poll.poll(&mut events, timeout) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => panic!("cannot wait for sockets: {error}"),
            }
            for event in &events {
                let Token(slot) = event.token();
                if event.token() == WAKE {
                    self.accept();
                    continue;
                }
                if event.is_writable() {
                    self.flush(slot);
                }
                if event.is_readable() || event.is_read_closed() || event.is_error() {
                    self.mark_readable(slot, event.is_read_closed() || event.is_error());
                }
            }
            for _ in 0..READS_PER_ITERATION.min(self.ready.len()) {
                let Some(slot) = self.ready.pop_front() else { break };
                self.read(slot, &mut scratch);
            }
            if std::mem::take(&mut self.znode.has_new_child) {
                self.fire_watches();
            }
            if !self.answered.is_empty() {
                self.targets.write(&self.requests).expect("failed to write to the disk or the other server");
                self.requests.clear();
                while let Some(slot) = self.answered.pop() {
                    self.flush(slot);
                }
            }
        }
    }

    fn fire_watches(&mut self) {
        for slot in 0..self.connections.len() {
            if let Some(connection) = &mut self.connections[slot]
                && let Some(path) = connection.watched.take()
            {
                ostler_wire::event::encode(
                    &mut connection.out,
                    Zxid(1),
                    EventType::NodeChildrenChanged,
                    &path,
                );
                self.flush(slot);
            }
        }
    }

    fn accept(&mut self) {
        while let Ok(stream) = self.accepted.try_recv() {
            let mut stream = TcpStream::from_std(stream);
            let slot = self.free.pop().unwrap_or(self.connections.len());
            let interest = Interest::READABLE | Interest::WRITABLE;
            if slot == self.connections.len() {
                self.connections.push(None);
            }
            if self.poll.registry().register(&mut stream, Token(slot), interest).is_err() {
                self.free.push(slot);
                continue;
            }
            self.connections[slot] = Some(Connection {
                stream,
                is_readable: false,
                is_read_closed: false,
                is_connected: false,
                is_closing: false,
                watched: None,
                partial: Vec::new(),
                out: Vec::new(),
                sent: 0,
            });
        }
    }

    fn end(&mut self, slot: usize) {
        self.connections[slot] = None;
        self.free.push(slot);
    }

    fn mark_readable(&mut self, slot: usize, is_read_closed: bool) {
        if let Some(Some(connection)) = self.connections.get_mut(slot) {
            connection.is_read_closed |= is_read_closed;
            if !connection.is_readable {
                connection.is_readable = true;
                self.ready.push_back(slot);
            }
        }
    }

    fn read(&mut self, slot: usize, scratch: &mut [u8]) {
        let Some(Some(connection)) = self.connections.get_mut(slot) else { return };
        // Keep the readable flag and flush output first.
        if connection.out.len() - connection.sent > OUTPUT_HIGH_WATER {
            return;
        }
        match connection.stream.read(scratch) {
            Ok(0) => self.end(slot),
            Ok(count) => {
                if count < scratch.len() && !connection.is_read_closed {
                    // A short read means that the socket is drained.
                    connection.is_readable = false;
                } else {
                    self.ready.push_back(slot);
                }
                if connection.receive(&scratch[..count], &mut self.znode).is_err() {
                    self.end(slot);
                } else if self.targets.is_empty() {
                    self.flush(slot);
                } else {
                    self.requests.extend_from_slice(&scratch[..count]);
                    self.answered.push(slot);
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => connection.is_readable = false,
            Err(error) if error.kind() == ErrorKind::Interrupted => self.ready.push_back(slot),
            Err(_) => self.end(slot),
        }
    }

    fn flush(&mut self, slot: usize) {
        let Some(Some(connection)) = self.connections.get_mut(slot) else { return };
        let was_full = connection.out.len() - connection.sent > OUTPUT_HIGH_WATER;
        while connection.sent < connection.out.len() {
            match connection.stream.write(&connection.out[connection.sent..]) {
                Ok(count) => connection.sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    self.end(slot);
                    return;
                }
            }
        }
        if connection.sent == connection.out.len() {
            connection.out.clear();
            connection.sent = 0;
            if connection.is_closing {
                self.end(slot);
                return;
            }
        }
        if was_full && connection.is_readable && connection.out.len() - connection.sent <= OUTPUT_HIGH_WATER {
            self.ready.push_back(slot);
        }
    }
}

/// A protocol violation by the client.
struct ProtocolViolation;

impl Connection {
    fn receive(&mut self, bytes: &[u8], znode: &mut Znode) -> Result<(), ProtocolViolation> {
        if self.partial.is_empty() {
            let used = self.answer_all(bytes, znode)?;
            self.partial.extend_from_slice(&bytes[used..]);
        } else {
            let mut held = std::mem::take(&mut self.partial);
            held.extend_from_slice(bytes);
            let used = self.answer_all(&held, znode)?;
            held.drain(..used);
            self.partial = held;
        }
        Ok(())
    }

    /// Answers the complete frames in `bytes` and returns the number of bytes consumed.
    fn answer_all(&mut self, bytes: &[u8], znode: &mut Znode) -> Result<usize, ProtocolViolation> {
        let mut used = 0;
        loop {
            let payload = match scan(&bytes[used..], DEFAULT_MAX_BUFFER) {
                Scan::Frame(range) => &bytes[used..][range],
                Scan::NeedMore(_) => return Ok(used),
                Scan::Negative(_) | Scan::TooLong { .. } => return Err(ProtocolViolation),
            };
            if self.is_connected {
                self.answer(payload, znode)?
            } else {
                self.handshake(payload)?
            }
            used += LENGTH_BYTES + payload.len();
        }
    }

    fn handshake(&mut self, payload: &[u8]) -> Result<(), ProtocolViolation> {
        let asked = ConnectRequest::decode(payload).map_err(|_| ProtocolViolation)?;
        self.is_connected = true;
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: asked.timeout_ms,
            session: SessionId(1),
            password: Some(&[1; 16]),
            read_only: asked.read_only.map(|_| false),
        }
        .encode(&mut self.out);
        Ok(())
    }

    /// Sends a reply, and copies only the part of `body` that the socket does not take.
    fn reply_with_shared(&mut self, xid: Xid, body: &[u8]) {
        let start = self.out.len();
        drop(ReplyWriter::begin(&mut self.out, xid, Zxid(1), None));
        let length = self.out.len() - start - LENGTH_BYTES + body.len();
        self.out[start..][..LENGTH_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        let unsent = &self.out[self.sent..];
        // The next flush finds a broken connection.
        let count = self.stream.write_vectored(&[IoSlice::new(unsent), IoSlice::new(body)]).unwrap_or(0);
        let of_body = count.saturating_sub(unsent.len());
        self.sent += count - of_body;
        self.out.extend_from_slice(&body[of_body..]);
    }

    fn answer(&mut self, payload: &[u8], znode: &mut Znode) -> Result<(), ProtocolViolation> {
        let (header, body) = RequestHeader::decode(payload).map_err(|_| ProtocolViolation)?;
        let op = OpCode::from_code(header.op).ok_or(ProtocolViolation)?;
        if let Some(children) = &znode.children {
            znode.has_new_child |= op == OpCode::Create;
            if let Ok(Request::GetChildren { path, watch }) = Request::decode(op, body, Limits::default()) {
                if watch {
                    self.watched = Some(path.into_owned());
                }
                self.reply_with_shared(header.xid, children);
                return Ok(());
            }
        }
        let value = &znode.value;
        let path_bytes = body.first_chunk().map_or(0, |length| i32::from_be_bytes(*length));
        let is_missing = op == OpCode::GetData && path_bytes < SHORTEST_PATH;
        let error = is_missing.then_some(ErrorCode::NoNode);
        let mut reply = ReplyWriter::begin(&mut self.out, header.xid, Zxid(1), error);
        let stat = Stat { data_length: value.len() as i32, ..Stat::default() };
        match op {
            OpCode::GetData if is_missing => {}
            OpCode::GetData => reply.data_and_stat(Some(value), &stat),
            OpCode::Exists | OpCode::SetData => reply.stat(&stat),
            OpCode::GetChildren => reply.strings([""; 0]),
            OpCode::GetChildren2 => reply.children_and_stat([""; 0], &stat),
            OpCode::Create => {
                match Request::decode(op, body, Limits::default()).map_err(|_| ProtocolViolation)? {
                    Request::Create(create) => reply.path(&create.path),
                    _ => return Err(ProtocolViolation),
                };
            }
            OpCode::Sync => {
                match Request::decode(op, body, Limits::default()).map_err(|_| ProtocolViolation)? {
                    Request::Sync { path } => reply.path(path.as_deref().unwrap_or_default()),
                    _ => return Err(ProtocolViolation),
                }
            }
            OpCode::Ping | OpCode::Delete => {}
            OpCode::CloseSession => self.is_closing = true,
            // Workloads of reads and simple writes use no other operation.
            _ => return Err(ProtocolViolation),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ostler_wire::{Create, CreateForm, Response};
    use std::time::Duration;

    fn frame(stream: &mut std::net::TcpStream) -> Vec<u8> {
        let mut length = [0; LENGTH_BYTES];
        stream.read_exact(&mut length).unwrap();
        let mut payload = vec![0; i32::from_be_bytes(length) as usize];
        stream.read_exact(&mut payload).unwrap();
        payload
    }

    /// Returns a connection to a new worker, the handshake to send, and the waker, whose drop would cancel its event.
    fn connect(znode: Znode) -> (std::net::TcpStream, Vec<u8>, Waker) {
        let poll = Poll::new().unwrap();
        let waker = Waker::new(poll.registry(), WAKE).unwrap();
        let (sender, accepted) = channel();
        let worker = Worker::new(poll, accepted, znode, WriteTargets::default());
        std::thread::spawn(move || worker.run());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        sender.send(stream).unwrap();
        waker.wake().unwrap();

        let mut bytes = Vec::new();
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 5_000,
            session: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(false),
        }
        .encode(&mut bytes);
        (client, bytes, waker)
    }

    #[test]
    fn lists_are_complete_and_a_create_fires_their_watch() {
        // Together they exceed the socket's buffers.
        const LISTS: i32 = 8;
        let (mut client, mut bytes, _waker) = connect(Znode::new(0, Some(20_000)));
        for xid in 0..LISTS {
            Request::GetChildren { path: "/a".into(), watch: true }.encode(Xid(xid), &mut bytes);
        }
        let create =
            Create { form: CreateForm::Create, path: "/a/b".into(), data: None, acl: None, flags: 0 };
        Request::Create(create).encode(Xid(LISTS), &mut bytes);

        client.write_all(&bytes).unwrap();

        frame(&mut client);
        for xid in 0..LISTS {
            let mut expected = Vec::new();
            ReplyWriter::begin(&mut expected, Xid(xid), Zxid(1), None)
                .strings((0..20_000).map(|number| format!("{number:036}")));
            assert!(frame(&mut client) == expected[LENGTH_BYTES..], "list {xid}");
        }
        assert!(frame(&mut client).ends_with(b"/a/b"));
        let mut event = Vec::new();
        ostler_wire::event::encode(&mut event, Zxid(1), EventType::NodeChildrenChanged, "/a");
        assert_eq!(frame(&mut client), event[LENGTH_BYTES..]);
    }

    #[test]
    fn requests_are_answered_in_order_however_they_are_cut() {
        let (mut client, mut bytes, _waker) = connect(Znode::new(100, None));
        let path = "/ostler-bench/d0000000/n0000001";
        Request::GetData { path: path.into(), watch: false }.encode(Xid(1), &mut bytes);
        Request::GetData { path: "/ostler-bench".into(), watch: false }.encode(Xid(2), &mut bytes);
        Request::CloseSession.encode(Xid(3), &mut bytes);
        for piece in bytes.chunks(7) {
            client.write_all(piece).unwrap();
        }
        assert_eq!(ConnectResponse::decode(&frame(&mut client)).unwrap().timeout_ms, 5_000);
        let replies = [(1, 0), (2, ErrorCode::NoNode.code()), (3, 0)].map(|(xid, err)| {
            let payload = frame(&mut client);
            let (header, body) = ostler_wire::ReplyHeader::decode(&payload).unwrap();
            assert_eq!((header.xid.0, header.err), (xid, err));
            body.to_vec()
        });
        let Ok(Response::DataAndStat { data, .. }) = Response::decode(OpCode::GetData, &replies[0]) else {
            panic!("{replies:?}")
        };
        assert_eq!(data.unwrap(), vec![b'v'; 100]);
        assert_eq!(client.read(&mut [0]).unwrap(), 0, "closed after closeSession");
    }
}
