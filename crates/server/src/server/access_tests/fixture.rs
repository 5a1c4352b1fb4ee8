//! The server, the users and the znodes that the tables refer to.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use hyper::Method;
use ostler_testkit::ports::Ports;
use ostler_types::{ErrorCode, Perms, SessionId, Xid, Zxid};
use ostler_wire::keeper::{AnyWrite, Write as KeeperWrite, Writes};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, ConnectRequest, Create, CreateForm, OpCode, ReplyHeader, Request};

use super::{LOCAL, SUPER, World};

/// The digests of the password `secret`.
const ADMIN_ID: &str = "admin:fvr2cB/fjGeAiX8g1aGhUm3ZICk=";
const TENANT_ID: &str = "tenant:MFiqkVFjQ/YETID0GBS56ek4QO0=";
/// Only a failing test waits this long. No session expires earlier.
const PATIENCE_MS: i32 = 300_000;

/// A connection to a port or to the local socket.
pub(super) trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

/// An ensemble of one server, in which `/app` belongs to a tenant. Only that may use `/app/node` and its child `/app/node/leaf`.
pub(super) struct Fixture {
    pub(super) world: World,
    pub(super) runtime: tokio::runtime::Runtime,
    root: Session,
    _ports: Ports,
}

impl Fixture {
    pub(super) fn new(settings: &str) -> Fixture {
        let ports = Ports::reserve(3).unwrap();
        let world = World::new(&format!(
            "server.1=127.0.0.1:{}:{};127.0.0.1:{}\nreconfigEnabled=true\nstandaloneEnabled=false\nextendedTypesEnabled=true\n\
             maxClientCnxns=0\nmaxSessionTimeout={PATIENCE_MS}\nostler.admins=digest:{ADMIN_ID}\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
             metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort=0\n{settings}",
            ports[0], ports[1], ports[2]
        ));
        assert!(world.server.wait_until_serving(|| false));
        let mut root = Session::open(Box::new(connect(world.server.address())), Some("super"));
        assert_eq!(root.call(OpCode::Create, &encode(&Request::Create(create("/app")))), "ok");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let tenant =
            r#"{"name":"app","subtree":"/app","identities":["digest:tenant:MFiqkVFjQ/YETID0GBS56ek4QO0="]}"#;
        let added = runtime.block_on(world.ask(LOCAL.with(SUPER), Method::POST, "/api/v1/tenants", tenant));
        assert_eq!(added.0, 201, "{added:?}");
        let mut fixture = Fixture { world, runtime, root, _ports: ports };
        fixture.reset();
        fixture
    }

    /// Undoes all changes to `/app/node` and below.
    pub(super) fn reset(&mut self) {
        let remove = AnyWrite::Keeper(KeeperWrite::RemoveRecursive { path: "/app/node".into(), limit: 10 });
        let [node, leaf] =
            ["/app/node", "/app/node/leaf"].map(|path| AnyWrite::ZooKeeper(WriteOp::Create(create(path))));
        let mut frame = Vec::new();
        Writes::Multi(vec![remove, node, leaf]).encode(&mut frame);
        assert_eq!(self.root.call(OpCode::Multi, &frame), "ok");
    }

    pub(super) fn local_socket(&self) -> UnixStream {
        let name = format!("ostler-{}.sock", self.world.server.address().port());
        let stream = UnixStream::connect(self.world.dir.path().join(name)).unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(PATIENCE_MS as u64))).unwrap();
        stream
    }

    pub(super) fn stop(self) {
        drop(self.root);
        self.world.server.stop();
    }
}

pub(super) fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(PATIENCE_MS as u64))).unwrap();
    stream
}

/// Returns a request to create a znode that only the tenant may use.
pub(super) fn create(path: &str) -> Create<'_> {
    let acl = vec![AclEntry { perms: Perms::ALL, scheme: Some("digest".into()), id: Some(TENANT_ID.into()) }];
    Create { form: CreateForm::Create, path: path.into(), data: Some(b"data"), acl: Some(acl), flags: 0 }
}

pub(super) fn encode(request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.encode(Xid(1), &mut frame);
    frame
}

/// A client that can send any request.
pub(super) struct Session(Box<dyn Stream>);

impl Session {
    pub(super) fn open(stream: Box<dyn Stream>, user: Option<&str>) -> Session {
        let (mut session, mut frame) = (Session(stream), Vec::new());
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: PATIENCE_MS,
            session: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(false),
        }
        .encode(&mut frame);
        session.0.write_all(&frame).unwrap();
        session.payload().expect("the server grants a session");
        if let Some(credentials) = user.map(|user| format!("{user}:secret")) {
            let login = Request::Auth { scheme: Some("digest".into()), auth: Some(credentials.as_bytes()) };
            assert_eq!(session.call(OpCode::Auth, &encode(&login)), "ok");
        }
        session
    }

    /// Returns `ok`, the error of the request or of its first operation, `event` if an event precedes the reply, or
    /// `closed`.
    pub(super) fn call(&mut self, op: OpCode, frame: &[u8]) -> String {
        self.0.write_all(frame).unwrap();
        let Some(payload) = self.payload() else { return "closed".to_owned() };
        let (header, body) = ReplyHeader::decode(&payload).unwrap();
        if header.xid == Xid::NOTIFICATION {
            return "event".to_owned();
        }
        let mut code = header.err;
        // The header of a result has its type, a flag and the error. Keeper's format of a multiRead differs only after that.
        if code == 0 && matches!(op, OpCode::Multi | OpCode::MultiRead) {
            let [kind, error] = [0, 5].map(|at| i32::from_be_bytes(*body[at..].first_chunk().unwrap()));
            assert!(kind != -1 || error != 0, "a later operation has failed");
            code = error;
        }
        match ErrorCode::from_code(code) {
            None if code == 0 => "ok".to_owned(),
            None => code.to_string(),
            Some(ErrorCode::SessionClosedRequireSaslAuth) => "NoLogin".to_owned(),
            Some(error) => format!("{error:?}"),
        }
    }

    pub(super) fn reply(&mut self, frame: &[u8]) -> Vec<u8> {
        self.0.write_all(frame).unwrap();
        self.payload().expect("the server replies")
    }

    fn payload(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        match self.0.read_exact(&mut length) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return None,
            result => result.unwrap(),
        }
        let mut payload = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut payload).unwrap();
        Some(payload)
    }
}
