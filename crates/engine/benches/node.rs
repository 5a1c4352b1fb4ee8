//! Benchmarks the full path of a request through a standalone server, without system calls: request bytes into a
//! frontend, the log entry, the disk round, apply, and reply bytes out.
//!
//! `cargo bench -p ostler-engine`, or `benches/instructions`.

mod standalone;

use std::hint::black_box;

use divan::Bencher;
use ostler_engine::ConnId;
use ostler_testkit::cases::{Case, counted, prepared};
use ostler_types::time::Millis;
use ostler_types::{Perms, Xid};
use ostler_wire::{AclEntry, Create, CreateForm, Request};
use standalone::{Standalone, TIMEOUT_MS, connect_request};

const PATH: &str = "/znode-0042";
const VALUE: [u8; 100] = [b'v'; 100];
const REPLY_HEADER: usize = 20;
const STAT: usize = 68;

const CASES: &[Case] = &[
    Case { name: "getData", prepare: || asked(get_data(), 1, REPLY_HEADER + 4 + VALUE.len() + STAT) },
    Case { name: "setData", prepare: || asked(set_data(), 1, REPLY_HEADER + STAT) },
    Case {
        name: "100 getData at once",
        prepare: || asked(get_data(), 100, REPLY_HEADER + 4 + VALUE.len() + STAT),
    },
    Case { name: "100 setData at once", prepare: || asked(set_data(), 100, REPLY_HEADER + STAT) },
    Case { name: "exists with a watch", prepare: || asked(exists(), 1, REPLY_HEADER + STAT) },
    Case { name: "getChildren of 100", prepare: listed },
    Case { name: "create and delete", prepare: created_and_deleted },
    Case { name: "ping", prepare: || asked(Request::Ping, 1, REPLY_HEADER) },
    // Exceeds "ping" by the cost of the flight recorder, which is updated four times per session timeout.
    Case { name: "ping that is recorded", prepare: recorded_ping },
];

fn main() {
    if !counted(CASES) {
        divan::main();
    }
}

#[divan::bench(args = CASES.iter().map(|case| case.name))]
fn node(bencher: Bencher<'_, '_>, name: &str) {
    bencher.bench_local(prepared(CASES, name));
}

fn get_data() -> Request<'static> {
    Request::GetData { path: PATH.into(), watch: false }
}

fn exists() -> Request<'static> {
    Request::Exists { path: PATH.into(), watch: true }
}

fn create(path: &str) -> Request<'_> {
    let open = AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) };
    let (form, acl) = (CreateForm::Create, Some(vec![open]));
    Request::Create(Create { form, path: path.into(), data: Some(&VALUE), acl, flags: 0 })
}

fn encoded(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(Xid(1), &mut bytes);
    bytes
}

fn set_data() -> Request<'static> {
    Request::SetData { path: PATH.into(), data: Some(&VALUE), version: -1 }
}

/// A request with its pipeline depth and the size of each reply.
fn asked(request: Request<'static>, times: usize, reply_bytes: usize) -> Box<dyn FnMut()> {
    let mut server = Server::new();
    let mut bytes = Vec::new();
    for _ in 0..times {
        request.encode(if matches!(request, Request::Ping) { Xid::PING } else { Xid(1) }, &mut bytes);
    }
    Box::new(move || assert_eq!(server.serve(black_box(&bytes)), times * reply_bytes))
}

fn listed() -> Box<dyn FnMut()> {
    let mut server = Server::new();
    for number in 0..100 {
        server.serve(&encoded(&create(&format!("{PATH}/lock-{number:010}"))));
    }
    let bytes = encoded(&Request::GetChildren { path: PATH.into(), watch: false });
    Box::new(move || assert_eq!(server.serve(black_box(&bytes)), REPLY_HEADER + 4 + 100 * (4 + 15)))
}

fn created_and_deleted() -> Box<dyn FnMut()> {
    let (mut server, path) = (Server::new(), "/znode-0042/child");
    let (create, delete) =
        (encoded(&create(path)), encoded(&Request::Delete { path: path.into(), version: -1 }));
    Box::new(move || {
        assert_eq!(server.serve(black_box(&create)), REPLY_HEADER + 4 + path.len());
        assert_eq!(server.serve(black_box(&delete)), REPLY_HEADER);
    })
}

/// A ping after more than a quarter of the session timeout, each time.
fn recorded_ping() -> Box<dyn FnMut()> {
    let mut server = Server::new();
    let mut bytes = Vec::new();
    Request::Ping.encode(Xid::PING, &mut bytes);
    Box::new(move || {
        server.standalone.now += TIMEOUT_MS / 4 + Millis(1);
        assert_eq!(server.serve(black_box(&bytes)), REPLY_HEADER);
    })
}

/// A server with one connection.
struct Server {
    standalone: Standalone,
    connection: ConnId,
}

impl Server {
    /// Creates a server with a session and a znode.
    fn new() -> Server {
        let mut standalone = Standalone::new(1);
        let connection = standalone.frontend.open(([127, 0, 0, 1], 4000).into(), standalone.now);
        let mut server = Server { standalone, connection };
        server.serve(&connect_request());
        assert_eq!(server.standalone.state.read().sessions().len(), 1);
        assert_eq!(server.serve(&encoded(&create(PATH))), REPLY_HEADER + 4 + PATH.len(), "a znode");
        // Warm up: a busy server samples few requests for its path statistics, but a new one samples all.
        let bytes = encoded(&get_data());
        for _ in 0..50_000 {
            server.serve(&bytes);
        }
        server
    }

    /// Feeds in bytes and runs until they are answered. Returns the number of output bytes.
    fn serve(&mut self, bytes: &[u8]) -> usize {
        self.standalone.frontend.receive(self.connection, bytes, self.standalone.now);
        self.standalone.answer()
    }
}
