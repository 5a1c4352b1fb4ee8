//! A server for tests: znodes keep the data of their create, one thread per connection, replies in order.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ostler_types::{ErrorCode, SessionId, Stat, Zxid};
use ostler_wire::frame::{LENGTH_BYTES, Scan, scan};
use ostler_wire::{ConnectRequest, ConnectResponse, Limits, OpCode, ReplyWriter, Request, RequestHeader};

/// Fault that the fake server injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Nothing,
    /// Every setData and multi is refused.
    RefuseSets,
    /// A connection that sends a setData is closed.
    CloseOnSet,
    /// A connection that sends a heartbeat is closed.
    CloseOnPing,
    /// Every getData is delayed by this long, sequentially per connection.
    AnswerSlowly(Duration),
}

pub(super) struct FakeServer {
    pub(super) address: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    znodes: Mutex<BTreeMap<String, Vec<u8>>>,
    watched: Mutex<BTreeSet<String>>,
    pings: AtomicUsize,
    sessions_open: AtomicUsize,
}

impl FakeServer {
    /// Serves until the test's process ends.
    pub(super) fn start(fault: Fault) -> Self {
        let shared = Arc::<Shared>::default();
        let (connecting, answering) = (Arc::clone(&shared), Arc::clone(&shared));
        let address = listen(
            move || {
                connecting.sessions_open.fetch_add(1, Ordering::SeqCst);
            },
            move |payload, out| answer(payload, fault, &answering, out),
        );
        FakeServer { address, shared }
    }

    /// Returns all paths.
    pub(super) fn znodes(&self) -> Vec<String> {
        self.shared.znodes.lock().unwrap().keys().cloned().collect()
    }

    /// Inserts a znode.
    pub(super) fn insert(&self, path: &str, data: &[u8]) {
        self.shared.znodes.lock().unwrap().insert(path.into(), data.into());
    }

    /// Returns the data of an existing znode.
    pub(super) fn data(&self, path: &str) -> Vec<u8> {
        self.shared.znodes.lock().unwrap()[path].clone()
    }

    /// Returns and clears the set of watched paths.
    pub(super) fn take_watched(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.shared.watched.lock().unwrap())
    }

    /// Returns the number of heartbeats received.
    pub(super) fn pings(&self) -> usize {
        self.shared.pings.load(Ordering::SeqCst)
    }

    /// Returns the number of open sessions.
    pub(super) fn sessions_open(&self) -> usize {
        self.shared.sessions_open.load(Ordering::SeqCst)
    }
}

/// Accepts every session and passes its requests to `answer`, which returns `false` to close the connection. Returns the
/// address.
pub(super) fn listen(
    on_connect: impl Fn() + Clone + Send + 'static,
    answer: impl Fn(&[u8], &mut Vec<u8>) -> bool + Clone + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (on_connect, answer) = (on_connect.clone(), answer.clone());
            thread::spawn(move || serve(stream.unwrap(), on_connect, answer));
        }
    });
    address
}

fn serve(mut stream: TcpStream, on_connect: impl Fn(), answer: impl Fn(&[u8], &mut Vec<u8>) -> bool) {
    let (mut input, mut out) = (Vec::new(), Vec::new());
    stream.set_nodelay(true).unwrap();
    let mut connected = false;
    let mut chunk = [0; 4096];
    loop {
        let mut used = 0;
        while let Scan::Frame(range) = scan(&input[used..], 1 << 20) {
            let payload = &input[used..][range];
            if !connected {
                connected = true;
                on_connect();
                ConnectResponse {
                    protocol_version: 0,
                    timeout_ms: ConnectRequest::decode(payload).unwrap().timeout_ms,
                    session: SessionId(1),
                    password: Some(&[1; 16]),
                    read_only: Some(false),
                }
                .encode(&mut out);
            } else if !answer(payload, &mut out) {
                // Flush earlier replies. The client may have disconnected.
                let _ = stream.write_all(&out);
                return;
            }
            used += LENGTH_BYTES + payload.len();
        }
        input.drain(..used);
        // A disconnect fails either this write or the next read.
        if stream.write_all(&out).is_err() {
            return;
        }
        out.clear();
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return,
            Ok(read) => input.extend_from_slice(&chunk[..read]),
        }
    }
}

/// Handles one request. Returns `false` to close the connection.
fn answer(payload: &[u8], fault: Fault, shared: &Shared, out: &mut Vec<u8>) -> bool {
    let (header, body_bytes) = RequestHeader::decode(payload).unwrap();
    let op = OpCode::from_code(header.op).unwrap();
    if let (OpCode::GetData, Fault::AnswerSlowly(time)) = (op, fault) {
        // Do not delay reads of the root during setup and cleanup.
        if body_bytes.windows(2).any(|part| part == b"/n") {
            thread::sleep(time);
        }
    }
    let mut znodes = shared.znodes.lock().unwrap();
    let mut body: Box<dyn FnOnce(&mut ReplyWriter<'_>)> = Box::new(|_| {});
    let mut error = None;
    let mut goes_on = true;
    match Request::decode(op, body_bytes, Limits::default()).unwrap() {
        Request::Create(create) if !znodes.contains_key(&*create.path) => {
            znodes.insert(create.path.to_string(), create.data.unwrap_or_default().to_vec());
            body = Box::new(move |reply| reply.path(&create.path));
        }
        Request::Create(_) => error = Some(ErrorCode::NodeExists),
        Request::Delete { path, .. } if znodes.remove(&*path).is_some() => {}
        Request::SetData { path, data, .. } if path.matches('/').count() == 1 => {
            // The root's data describes the znodes below it.
            znodes.insert(path.to_string(), data.unwrap_or_default().to_vec());
            body = Box::new(|reply| reply.stat(&Stat::default()));
        }
        Request::SetData { .. } if fault == Fault::CloseOnSet => return false,
        Request::SetData { .. } if fault == Fault::RefuseSets => error = Some(ErrorCode::NoAuth),
        Request::GetData { path, .. } if znodes.contains_key(&*path) => {
            let data = znodes[&*path].clone();
            body = Box::new(move |reply| reply.data_and_stat(Some(&data), &Stat::default()));
        }
        Request::SetData { path, .. } if znodes.contains_key(&*path) => {
            body = Box::new(|reply| reply.stat(&Stat::default()));
        }
        Request::GetChildren { path, .. } if znodes.contains_key(&*path) => {
            let names = names_below(&znodes, &path);
            body = Box::new(move |reply| reply.strings(names));
        }
        Request::GetChildren2 { path, .. } if znodes.contains_key(&*path) => {
            let names = names_below(&znodes, &path);
            body = Box::new(move |reply| reply.children_and_stat(names, &Stat::default()));
        }
        Request::Exists { path, watch } => {
            if watch {
                shared.watched.lock().unwrap().insert(path.to_string());
            }
            match znodes.contains_key(&*path) {
                true => body = Box::new(|reply| reply.stat(&Stat::default())),
                false => error = Some(ErrorCode::NoNode),
            }
        }
        Request::Sync { path: Some(path) } => body = Box::new(move |reply| reply.path(&path)),
        Request::Multi(_) if fault == Fault::RefuseSets => {
            body = Box::new(|reply| reply.multi(|results| results.error(Some(ErrorCode::NoAuth))));
        }
        Request::Multi(operations) => {
            body = Box::new(move |reply| {
                reply.multi(|results| operations.iter().for_each(|_| results.set_data(&Stat::default())));
            });
        }
        Request::Delete { .. }
        | Request::GetData { .. }
        | Request::SetData { .. }
        | Request::GetChildren { .. }
        | Request::GetChildren2 { .. } => error = Some(ErrorCode::NoNode),
        Request::Ping if fault == Fault::CloseOnPing => return false,
        Request::Ping => drop(shared.pings.fetch_add(1, Ordering::SeqCst)),
        Request::CloseSession => {
            shared.sessions_open.fetch_sub(1, Ordering::SeqCst);
            goes_on = false;
        }
        other => panic!("the benchmark does not send {other:?}"),
    }
    body(&mut ReplyWriter::begin(out, header.xid, Zxid(1), error));
    goes_on
}

fn names_below(znodes: &BTreeMap<String, Vec<u8>>, path: &str) -> Vec<String> {
    let prefix = format!("{path}/");
    let below = znodes.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
    below.filter(|name| !name.contains('/')).map(str::to_owned).collect()
}
