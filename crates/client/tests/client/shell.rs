//! The client against peers that misbehave, on real sockets.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ostler_client::{
    AttemptError, Backoff, Chroot, Client, Clock, ConnectError, EndCause, Error, LossCause, Metrics, Options,
    Retry, ServerAddress, Servers, State, Status, SystemClock, Version,
};
use ostler_testkit::ports::Ports;
use ostler_types::{ErrorCode, EventType, Stat, Zxid};
use ostler_wire::frame::{Scan, scan};
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode, ReplyWriter, RequestHeader, event};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A peer that the test controls.
struct Peer {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Peer {
    async fn accept(listener: &TcpListener) -> Peer {
        let (stream, _) = listener.accept().await.unwrap();
        Peer { stream, input: Vec::new() }
    }

    /// The next frame, or `None` if the client has closed the connection.
    async fn frame(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Scan::Frame(range) = scan(&self.input, usize::MAX) {
                let rest = self.input.split_off(range.end);
                return Some(std::mem::replace(&mut self.input, rest).split_off(range.start));
            }
            if self.stream.read_buf(&mut self.input).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    async fn send(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut out = Vec::new();
        write(&mut out);
        self.stream.write_all(&out).await.unwrap();
    }

    /// Reads the handshake and grants the requested session.
    async fn greet(&mut self, timeout_ms: i32) -> ostler_types::SessionId {
        let frame = self.frame().await.unwrap();
        let request = ConnectRequest::decode(&frame).unwrap();
        let session = match request.session {
            ostler_types::SessionId::NONE => ostler_types::SessionId(0x55),
            session => session,
        };
        self.send(|out| {
            ConnectResponse {
                protocol_version: 0,
                timeout_ms,
                session,
                password: Some(&[3; 16]),
                read_only: Some(false),
            }
            .encode(out);
        })
        .await;
        request.session
    }

    async fn op(&mut self) -> (ostler_types::Xid, OpCode) {
        let frame = self.frame().await.unwrap();
        let (header, _) = RequestHeader::decode(&frame).unwrap();
        (header.xid, OpCode::from_code(header.op).unwrap())
    }

    /// Answers every request as an empty server would, until the client closes the connection. Returns the operations.
    async fn serve(&mut self) -> Vec<OpCode> {
        let mut asked = Vec::new();
        while let Some(frame) = self.frame().await {
            let (header, _) = RequestHeader::decode(&frame).unwrap();
            let op = OpCode::from_code(header.op).unwrap();
            asked.push(op);
            self.send(|out| {
                let mut reply = ReplyWriter::begin(out, header.xid, Zxid(1), None);
                if matches!(op, OpCode::Exists | OpCode::SetData) {
                    reply.stat(&Stat::default());
                }
            })
            .await;
        }
        asked
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// With these options the client sends only the requests of the test.
fn hasty() -> Options {
    Options::new()
        .exactly_once(false)
        .backoff(Backoff { first: Duration::from_millis(1), most: Duration::from_millis(5) })
}

#[tokio::test]
async fn peers_that_do_not_work_are_left_for_one_that_does() {
    let (listener, address) = listen().await;
    let client = hasty().attempt_timeout(Duration::from_secs(1)).start(&address).unwrap();
    let read = client.exists("/a");
    for nonsense in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], &[0xff; 100], b"\0\0\0\x02hi", b"\0\0\0\x25"] {
        let mut peer = Peer::accept(&listener).await;
        peer.stream.write_all(nonsense).await.unwrap();
        // Until the client closes the connection.
        while peer.frame().await.is_some() {}
    }
    // This peer accepts, and closes.
    drop(Peer::accept(&listener).await);
    // This peer accepts, and stays silent.
    let mut silent = Peer::accept(&listener).await;
    while silent.frame().await.is_some() {}
    let mut peer = Peer::accept(&listener).await;
    let problem = client.status().borrow().problem.clone();
    assert!(matches!(problem.as_deref(), Some(AttemptError::TimedOut { .. })), "{problem:?}");
    assert_eq!(peer.greet(10_000).await, ostler_types::SessionId::NONE);
    let serving = tokio::spawn(async move { peer.serve().await });
    assert!(read.await.unwrap().is_some());
    drop(client);
    assert_eq!(serving.await.unwrap(), [OpCode::Exists, OpCode::CloseSession]);
}

#[tokio::test]
async fn nobody_listens() {
    let ports = Ports::reserve(1).unwrap();
    let options = hasty().connect_timeout(Duration::from_secs(1));
    let error = options.clone().connect(&format!("127.0.0.1:{}", ports[0])).await.unwrap_err();
    let ConnectError::TimedOut { last: Some(last), .. } = &error else { panic!("{error:?}") };
    assert!(matches!(**last, AttemptError::Connect { .. }), "{last}");
    // This name cannot exist.
    let error = options.connect("no-such-host.invalid:2181").await.unwrap_err();
    let ConnectError::TimedOut { last, .. } = &error else { panic!("{error:?}") };
    // If the resolver itself does not answer, the lookup takes longer than an attempt.
    assert!(
        matches!(last.as_deref(), None | Some(AttemptError::Lookup { .. } | AttemptError::TimedOut { .. })),
        "{last:?}"
    );
    assert!(matches!(Client::connect("a b").await, Err(ConnectError::Address(_))));
}

/// A list of servers that changes.
struct Moving {
    asked: AtomicU64,
    at_last: ServerAddress,
}

impl Servers for Moving {
    fn servers(&self) -> Pin<Box<dyn Future<Output = io::Result<Vec<ServerAddress>>> + Send + '_>> {
        Box::pin(async move {
            match self.asked.fetch_add(1, Ordering::Relaxed) {
                0 => Err(io::Error::other("the registry is down")),
                1 => Ok(Vec::new()),
                _ => Ok(vec![self.at_last.clone()]),
            }
        })
    }
}

#[tokio::test]
async fn servers_are_asked_for_until_there_are_some() {
    let (listener, address) = listen().await;
    let servers = Arc::new(Moving { asked: AtomicU64::new(0), at_last: address.parse().unwrap() });
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(10_000).await;
        peer.serve().await
    });
    let client = hasty().connect_with(servers.clone(), Chroot::default()).await.unwrap();
    assert_eq!(servers.asked.load(Ordering::Relaxed), 3);
    client.close().await.unwrap();
    assert_eq!(serving.await.unwrap(), [OpCode::CloseSession]);
}

/// A clock that a test sets forward.
#[derive(Clone, Default)]
struct Skewed(Arc<AtomicU64>);

impl Clock for Skewed {
    fn now(&self) -> Duration {
        SystemClock.now() + Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

#[tokio::test]
async fn a_process_that_slept_past_its_timeout_learns_that_it_has_no_session() {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(60_000).await;
        peer.serve().await
    });
    let clock = Skewed::default();
    let client = hasty().clock(clock.clone()).connect(&address).await.unwrap();
    let pinned = client.pin();
    assert!(client.exists("/a").await.unwrap().is_some());
    clock.0.store(61_000, Ordering::Relaxed);
    let end = client.session_ended().await;
    assert_eq!(end.cause, EndCause::ExpiredByClock);
    assert!(end.silent_for >= Duration::from_secs(60), "{end}");
    assert_eq!(client.status().borrow().state, State::Expired);
    for client in [client, pinned] {
        assert!(matches!(client.exists("/a").await, Err(Error::SessionEnded(_))));
    }
    assert_eq!(serving.await.unwrap(), [OpCode::Exists], "nothing was sent afterwards");
}

#[derive(Clone, Default)]
struct Counted(Arc<Mutex<Vec<String>>>);

impl Metrics for Counted {
    fn request(&self, op: OpCode, _: Duration, result: Result<(), &Error>) {
        self.0.lock().unwrap().push(format!("{} {}", op.name(), result.is_ok()));
    }

    fn status(&self, status: &Status) {
        self.0.lock().unwrap().push(format!("{:?}", status.state));
    }
}

#[tokio::test]
async fn requests_on_a_lost_connection() {
    let (listener, address) = listen().await;
    let counted = Counted::default();
    let client = hasty().metrics(counted.clone()).start(&address).unwrap();
    let (read, write) = (client.exists("/a"), client.set_data("/a", b"x", Version::Exactly(1)));
    let mut peer = Peer::accept(&listener).await;
    peer.greet(10_000).await;
    for op in [OpCode::Exists, OpCode::SetData] {
        let frame = peer.frame().await.unwrap();
        assert_eq!(RequestHeader::decode(&frame).unwrap().0.op, op.code());
    }
    drop(peer);
    assert!(matches!(write.await, Err(Error::OutcomeUnknown { cause: LossCause::ClosedByServer, .. })));
    let mut peer = Peer::accept(&listener).await;
    assert_eq!(peer.greet(10_000).await, ostler_types::SessionId(0x55));
    let serving = tokio::spawn(async move { peer.serve().await });
    assert!(read.await.unwrap().is_some());
    client.close().await.unwrap();
    assert_eq!(serving.await.unwrap(), [OpCode::Exists, OpCode::CloseSession]);
    let mut seen = counted.0.lock().unwrap().clone();
    seen.dedup();
    assert_eq!(
        seen,
        [
            "Connected",
            "setData false",
            "Disconnected",
            "Connected",
            "exists true",
            // The session is being closed.
            "Connected",
            "closeSession true",
            "Closed"
        ]
    );
}

#[tokio::test]
async fn a_versioned_write_is_sent_again_if_that_is_wanted() {
    let (listener, address) = listen().await;
    let client = hasty().retry(Retry::Versioned).start(&address).unwrap();
    let write = client.set_data("/a", b"x", Version::Exactly(1));
    let unversioned = client.set_data("/a", b"x", Version::Any);
    let mut peer = Peer::accept(&listener).await;
    peer.greet(10_000).await;
    peer.frame().await.unwrap();
    drop(peer);
    assert!(unversioned.await.is_err());
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(10_000).await;
        peer.serve().await
    });
    write.await.unwrap();
    drop(client);
    assert_eq!(serving.await.unwrap(), [OpCode::SetData, OpCode::CloseSession]);
}

#[tokio::test]
async fn the_owner_of_an_ephemeral_shows_whether_it_was_created() {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(10_000).await;
        assert_eq!(peer.op().await.1, OpCode::Create2);
        // The znode was created, but the reply is lost.
        drop(peer);
        let mut peer = Peer::accept(&listener).await;
        assert_eq!(peer.greet(10_000).await, ostler_types::SessionId(0x55));
        let (xid, op) = peer.op().await;
        assert_eq!(op, OpCode::Create2);
        peer.send(|out| drop(ReplyWriter::begin(out, xid, Zxid(1), Some(ErrorCode::NodeExists)))).await;
        let (xid, op) = peer.op().await;
        assert_eq!(op, OpCode::Exists);
        let stat = Stat { ephemeral_owner: ostler_types::SessionId(0x55), ..Stat::default() };
        peer.send(|out| ReplyWriter::begin(out, xid, Zxid(1), None).stat(&stat)).await;
        peer.serve().await
    });
    let client = hasty().connect(&address).await.unwrap();
    let (registration, stat) = client.create_registered("/e", b"", None).await.unwrap();
    assert_eq!((registration.path(), stat.ephemeral_owner.0), ("/e", 0x55));
    client.close().await.unwrap();
    assert_eq!(serving.await.unwrap(), [OpCode::CloseSession]);
    assert!(matches!(client.create_registered("/f", b"", None).await, Err(Error::SessionEnded(_))));
}

#[tokio::test]
async fn requests_that_were_given_up_do_not_keep_others_out() {
    let ports = Ports::reserve(1).unwrap();
    let client = hasty().max_queued(5).start(&format!("127.0.0.1:{}", ports[0])).unwrap();
    (0..5).for_each(|_| drop(client.exists("/a")));
    let has_room = async {
        while let Ok(answer) = tokio::time::timeout(Duration::from_millis(5), client.exists("/a")).await {
            assert!(matches!(answer, Err(Error::Busy { limit: 5 })), "{answer:?}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), has_room).await.unwrap();
}

#[tokio::test]
async fn a_watch_that_has_fired_leaves_nothing_behind() {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(10_000).await;
        // This server has no progress notices.
        let (xid, _) = peer.op().await;
        peer.send(|out| drop(ReplyWriter::begin(out, xid, Zxid(1), Some(ErrorCode::NoNode)))).await;
        let (xid, op) = peer.op().await;
        assert_eq!(op, OpCode::Exists);
        peer.send(|out| ReplyWriter::begin(out, xid, Zxid(1), None).stat(&Stat::default())).await;
        peer.send(|out| event::encode(out, Zxid(2), EventType::NodeDataChanged, "/a")).await;
        peer.serve().await
    });
    let client = hasty().connect(&address).await.unwrap();
    let (_, mut changed) = client.exists_and_watch("/a").await.unwrap();
    assert_eq!((&mut changed).await.unwrap().path, "/a");
    // The client has dropped its end.
    assert!(tokio::time::timeout(Duration::from_secs(10), &mut changed).await.unwrap().is_err());
    client.close().await.unwrap();
    assert_eq!(serving.await.unwrap(), [OpCode::CloseSession]);
}

#[tokio::test]
async fn closing_again_gets_the_same_answer_at_any_time() {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        let mut peer = Peer::accept(&listener).await;
        peer.greet(10_000).await;
        peer.serve().await
    });
    let client = hasty().connect(&address).await.unwrap();
    let (first, second) = (client.close(), client.close());
    first.await.unwrap();
    second.await.unwrap();
    serving.await.unwrap();
    // By now the client's task has ended.
    for _ in 0..100 {
        client.close().await.unwrap();
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn users_of_a_session_learn_of_its_end_before_it_is_closed() {
    let (listener, address) = listen().await;
    let connecting = tokio::spawn(async move { hasty().connect(&address).await.unwrap() });
    let mut peer = Peer::accept(&listener).await;
    peer.greet(60_000).await;
    let client = connecting.await.unwrap();
    let holder = client.clone();
    let ended = tokio::spawn(async move { holder.session_ended().await.cause });
    tokio::task::yield_now().await;
    let closing = client.close();
    let (xid, op) = peer.op().await;
    assert_eq!(op, OpCode::CloseSession);
    // The server does not answer yet.
    let ended = tokio::time::timeout(Duration::from_secs(10), ended).await.unwrap();
    assert_eq!(ended.unwrap(), EndCause::Closed);
    assert_eq!(client.status().borrow().state, State::Connected);
    peer.send(|out| drop(ReplyWriter::begin(out, xid, Zxid(1), None))).await;
    closing.await.unwrap();
    assert!(matches!(client.wait_for_session().await, Err(Error::SessionEnded(_))));
}

#[tokio::test]
async fn callers_get_an_error_when_the_runtime_ends() {
    let (listener, address) = listen().await;
    let (client, read) = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(async { hasty().start(&address).unwrap() });
        let read = client.exists("/a");
        (client, read)
    })
    .join()
    .unwrap();
    drop(listener);
    assert!(matches!(read.await, Err(Error::OutcomeUnknown { cause: LossCause::ClosedHere, .. })));
    assert!(matches!(client.exists("/a").await, Err(Error::NotSent { cause: LossCause::ClosedHere, .. })));
    assert_eq!(client.session_ended().await.session, None);
}
