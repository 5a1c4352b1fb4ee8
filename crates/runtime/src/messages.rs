//! Messages that the threads send to each other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, SyncSender};

use mio::Waker;
use ostler_engine::{
    ConnToken, ConnectionFacts, FrontendId, FrontendRequests, LoginAnswer, Millis, PathFacts, SnapshotRead,
    WatchFacts,
};
use ostler_peers::PeerEvent;
use ostler_replication::SnapshotOffer;
use ostler_tree::State;
use ostler_types::{AuthId, ErrorCode, LogIndex, SessionId};
use tokio::sync::oneshot;

use crate::limits::admission::ConnectionPermit;
use crate::tls_stream::TlsSession;

/// An event for the core.
pub enum CoreEvent {
    /// A frontend has requests.
    Frontend(FrontendRequests),
    /// Something happened between this server and the others.
    Peer(PeerEvent),
    /// Rounds up to this number are durable.
    Persisted(u64),
    /// The log writer was told to stop and found the disk full; it has ended.
    LogAbandoned,
    /// A snapshot is durable and validated, or failed; the next one may be begun.
    SnapshotDone {
        /// The snapshot that other servers can be offered, if it is durable.
        offer: Option<SnapshotOffer>,
        /// Snapshots cover the log up to this index.
        log_may_go_up_to: Option<u64>,
    },
    /// The last snapshot failed, and another attempt may succeed.
    RetrySnapshot,
    /// A client wants a snapshot of the present state.
    SaveSnapshot(SnapshotRequester),
    /// A snapshot from another server is durable and restored, or has failed and was logged.
    SnapshotRestored { index: LogIndex, state: Option<Box<State>> },
    /// When sessions expire, for `dump`: milliseconds from now.
    Deadlines(SyncSender<Vec<(Millis, SessionId)>>),
    /// Answer, and nothing else.
    Pulse(SyncSender<()>),
    /// Forget what this server has proposed (`srst`).
    ResetProposals,
    /// Hand leadership to another server, if this one has it; answered when that is done or given up.
    HandOver(SyncSender<()>),
    /// Every worker has ended; finish what is in the log and end.
    Stop,
}

/// What the thread is told.
pub enum DownloadEvent {
    /// A client wants something.
    Asked(SnapshotRequester, SnapshotRead),
    /// The requested snapshot is durable at this index, or could not be written.
    Written(Vec<SnapshotRequester>, Option<LogIndex>),
}

/// Somebody to be answered.
pub enum SnapshotRequester {
    Client {
        frontend: FrontendId,
        connection: ConnToken,
    },
    /// By HTTP.
    Operator(oneshot::Sender<Result<Vec<u8>, ErrorCode>>),
}

/// A connection on its way to a worker.
pub struct AcceptedConnection {
    pub stream: std::net::TcpStream,
    /// Where it comes from.
    pub peer: SocketAddr,
    pub place: ConnectionPermit,
    /// Whether it came to the port for linearizable reads.
    pub is_linearizable: bool,
    /// Its TLS, if it has any.
    pub secured: Option<Box<TlsSession>>,
    /// What the client has proved already: by its certificate, or over HTTP.
    pub identities: Vec<AuthId>,
}

/// Paths and how many sessions watch each, and the place to go on from.
pub(crate) type WatchedPaths = (Vec<(String, usize)>, Option<u32>);

/// A four-letter word somebody sent.
pub struct FourLetterRequest {
    pub frontend: FrontendId,
    pub connection: ConnToken,
    pub bytes: Vec<u8>,
}

/// What other threads ask of a worker.
pub enum WorkerMessage {
    /// Serve this connection.
    Accepted(AcceptedConnection),
    /// Answer a four-letter word.
    Answer(ConnToken, Vec<u8>),
    /// Go on with a login.
    Login(LoginAnswer),
    /// Answer a read of a snapshot.
    Snapshot(ConnToken, Result<Vec<u8>, ErrorCode>),
    /// Describe the connections.
    Connections(SyncSender<Vec<ConnectionFacts>>),
    /// Describe the watches.
    Watches(SyncSender<Vec<WatchFacts>>),
    /// Describe who watches this path.
    WatchersOf(String, SyncSender<Vec<WatchFacts>>),
    /// From this place on, name some of the paths that have at least so many watchers.
    WatchedMost(u32, usize, SyncSender<WatchedPaths>),
    /// Describe what clients ask for.
    Paths(SyncSender<Vec<PathFacts>>),
    /// Tell who speaks TLS.
    Encrypted(SyncSender<Vec<SocketAddr>>),
    /// Reset the connections' counters (`crst`).
    ResetConnections(SyncSender<()>),
    /// Answer, and nothing else.
    Pulse(SyncSender<()>),
    /// Finish what is in flight, then end.
    Stop,
}

/// How other threads reach a worker.
#[derive(Clone)]
pub struct WorkerHandle {
    messages: Sender<WorkerMessage>,
    waker: Arc<Waker>,
    /// Connections it has been given and has not closed.
    connections: Arc<AtomicUsize>,
}

impl WorkerHandle {
    pub(crate) fn new(
        messages: Sender<WorkerMessage>,
        waker: Arc<Waker>,
        connections: Arc<AtomicUsize>,
    ) -> WorkerHandle {
        WorkerHandle { messages, waker, connections }
    }

    /// Hands over a message. A worker that has ended drops it, as the whole server is ending then.
    pub fn send(&self, message: WorkerMessage) {
        if self.messages.send(message).is_ok() {
            self.wake();
        }
    }

    /// Hands over a connection, of which it learns when it [wakes](Self::wake).
    pub(crate) fn give(&self, arrival: AcceptedConnection) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        // See `send`.
        let _ = self.messages.send(WorkerMessage::Accepted(arrival));
    }

    /// How many connections it has, those included that it does not know of yet.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// There is something in the frontend's inbox, or a connection.
    pub fn wake(&self) {
        // The waker is an eventfd in the worker's own poll; it fails only when that is gone.
        let _ = self.waker.wake();
    }
}

#[cfg(test)]
impl WorkerHandle {
    /// Of no worker: it wakes `poll`, and the test gets its messages.
    pub(crate) fn waking(poll: &mio::Poll) -> (WorkerHandle, std::sync::mpsc::Receiver<WorkerMessage>) {
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(usize::MAX)).unwrap());
        let (messages, receiver) = std::sync::mpsc::channel();
        (WorkerHandle { messages, waker, connections: Arc::default() }, receiver)
    }
}
