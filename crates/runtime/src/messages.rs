//! Messages that the threads send to each other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, sync_channel};

use mio::Waker;
use ostler_engine::{
    ConnToken, Frontend, FrontendId, FrontendRequests, LoginAnswer, Move, MoveRefusal, PathStats,
    SnapshotRead, WatchInfo,
};
use ostler_peers::PeerEvent;
use ostler_replication::{LogRead, LogReadOutcome, SnapshotOffer};
use ostler_tree::State;
use ostler_types::time::Millis;
use ostler_types::{AuthId, ErrorCode, LogIndex, ServerId, SessionId};
use tokio::sync::oneshot;

use crate::limits::admission::ConnectionPermit;
use crate::tls_stream::TlsSession;

/// An event for the core.
pub enum CoreEvent {
    /// A frontend has requests.
    Frontend(FrontendRequests),
    /// An event from the peer transport.
    Peer(PeerEvent),
    /// The configuration file has changed, and has these `server.N` lines.
    ServerLines(ostler_tree::ServerLines),
    /// Rounds up to this number are durable.
    Persisted(u64),
    /// A read of the log for a lagging follower has completed.
    LogRead(LogRead, LogReadOutcome),
    /// The log writer found the disk full during shutdown, dropped its pending rounds and exited.
    LogAbandoned,
    /// A snapshot is durable and validated, or has failed. The next one may start.
    SnapshotDone {
        /// The snapshot that other servers can be offered, if it is durable.
        offer: Option<SnapshotOffer>,
        /// Snapshots cover the log up to this index.
        log_may_go_up_to: Option<u64>,
    },
    /// The last snapshot failed or was deferred, and should be written now.
    RetrySnapshot,
    /// See [`Core::expedite_startup`](ostler_engine::Core::expedite_startup).
    ExpediteStartup { campaigns: bool },
    /// A client requests a snapshot of the current state.
    SaveSnapshot(SnapshotRequester),
    /// A snapshot from another server is durable and restored, or has failed and was logged.
    SnapshotRestored { index: LogIndex, state: Option<Box<State>> },
    /// Requests the milliseconds until each of a few sessions expires, for `dump`.
    Deadlines(Vec<SessionId>, SyncSender<Vec<(Millis, SessionId)>>),
    /// A liveness probe: reply at once.
    Pulse(SyncSender<()>),
    /// Reset the proposal statistics (`srst`).
    ResetProposals,
    /// Transfer leadership if this server is the leader. The reply is sent on completion or timeout.
    HandOver(SyncSender<()>),
    /// See [`Core::move_leader`](ostler_engine::Core::move_leader).
    MoveLeader(Option<ServerId>, SyncSender<Result<Move, MoveRefusal>>),
    /// See [`Core::set_drained`](ostler_engine::Core::set_drained).
    SetDrained(bool, SyncSender<bool>),
    /// All workers have exited: flush the log and stop.
    Stop,
}

/// An event for the snapshot download thread.
pub enum DownloadEvent {
    /// A request for a new snapshot, or for a part of one.
    Asked(SnapshotRequester, SnapshotRead),
    /// The requested snapshot is durable at this index, or could not be written.
    Written(Vec<SnapshotRequester>, Option<LogIndex>),
}

/// The recipient of the reply to a snapshot request.
pub enum SnapshotRequester {
    Client {
        frontend: FrontendId,
        connection: ConnToken,
    },
    /// An HTTP request or the backup thread.
    Operator(oneshot::Sender<Result<Vec<u8>, ErrorCode>>),
}

/// An admitted connection that is being passed to a worker.
pub struct AcceptedConnection {
    pub stream: std::net::TcpStream,
    /// The client's address.
    pub peer: SocketAddr,
    pub permit: ConnectionPermit,
    /// Whether the connection arrived on the port for linearizable reads.
    pub is_linearizable: bool,
    /// The TLS session; `None` for plaintext.
    pub tls_session: Option<Box<TlsSession>>,
    /// Identities that the client has already proved, by its certificate or over HTTP.
    pub identities: Vec<AuthId>,
}

/// Paths with their number of watching sessions, and the cursor for the next page.
pub(crate) type WatchedPaths = (Vec<(String, usize)>, Option<u32>);

/// A four-letter word received on a client port.
pub struct FourLetterRequest {
    pub frontend: FrontendId,
    pub connection: ConnToken,
    pub bytes: Vec<u8>,
    pub peer: std::net::IpAddr,
}

/// A request on a client port that the administration answers.
pub enum AdminRequest {
    Word(FourLetterRequest),
    /// The reply is a [`WorkerMessage::Snapshot`].
    Api(FrontendId, Box<ostler_engine::ApiRequest>),
    /// A read of the connected clients, with the same kind of reply.
    Connections {
        frontend: FrontendId,
        connection: ConnToken,
        is_healthy: bool,
    },
}

/// A request from another thread to a worker.
pub enum WorkerMessage {
    /// Serve this connection.
    Accepted(AcceptedConnection),
    /// Answer a four-letter word.
    Answer(ConnToken, Vec<u8>),
    /// Continue a SASL login with the result of a slow step.
    Login(LoginAnswer),
    /// Send the reply to a snapshot read or an API request.
    Snapshot(ConnToken, Result<Vec<u8>, ErrorCode>),
    /// List the watchers of this path.
    WatchersOf(String, SyncSender<Vec<WatchInfo>>),
    /// List a page of paths, starting at the cursor, that have at least the given number of watchers.
    WatchedMost(u32, usize, SyncSender<WatchedPaths>),
    /// Report the request statistics by path.
    Paths(SyncSender<Vec<PathStats>>),
    /// Close the connections whose certificate is revoked.
    CloseRevoked,
    /// Reset the connections' counters (`crst`).
    ResetConnections(SyncSender<()>),
    /// A liveness probe: reply at once.
    Pulse(SyncSender<()>),
    /// Finish the requests in flight, then exit.
    Stop,
}

/// A bounded step of a long report. A worker runs one in each iteration, and serves its clients in between.
pub(crate) type Step = Box<dyn FnOnce(&mut Frontend) + Send>;

/// Sends messages to a worker and wakes it.
#[derive(Clone)]
pub struct WorkerHandle {
    messages: Sender<WorkerMessage>,
    steps: Sender<Step>,
    waker: Arc<Waker>,
    /// Number of connections assigned to the worker and not yet closed.
    connections: Arc<AtomicUsize>,
}

impl WorkerHandle {
    pub(crate) fn new(
        messages: Sender<WorkerMessage>,
        steps: Sender<Step>,
        waker: Arc<Waker>,
        connections: Arc<AtomicUsize>,
    ) -> WorkerHandle {
        WorkerHandle { messages, steps, waker, connections }
    }

    /// Sends a message and wakes the worker. The message is dropped if the worker has exited at shutdown.
    pub fn send(&self, message: WorkerMessage) {
        if self.messages.send(message).is_ok() {
            self.wake();
        }
    }

    /// Has the worker run a short `step` on its frontend. The result is never sent if the worker has exited.
    pub fn run_step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Frontend) -> T + Send + 'static,
    ) -> Receiver<T> {
        let (sender, result) = sync_channel(1);
        // The caller may have timed out, so a send error is ignored.
        if self.steps.send(Box::new(move |frontend| _ = sender.send(step(frontend)))).is_ok() {
            self.wake();
        }
        result
    }

    /// Queues a connection. The worker picks it up after [`wake`](Self::wake).
    pub(crate) fn give(&self, arrival: AcceptedConnection) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        // See `send`.
        let _ = self.messages.send(WorkerMessage::Accepted(arrival));
    }

    /// Returns the number of connections, including those still queued.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Wakes the worker to process its frontend's inbox and queued connections.
    pub fn wake(&self) {
        // The waker is an eventfd in the worker's own poll, and fails only when that is closed.
        let _ = self.waker.wake();
    }
}

#[cfg(test)]
impl WorkerHandle {
    /// Returns a handle without a worker. It wakes `poll`, and the test receives its messages.
    pub(crate) fn waking(poll: &mio::Poll) -> (WorkerHandle, Receiver<WorkerMessage>) {
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(usize::MAX)).unwrap());
        let (messages, receiver) = std::sync::mpsc::channel();
        (
            WorkerHandle {
                messages,
                steps: std::sync::mpsc::channel().0,
                waker,
                connections: Arc::default(),
            },
            receiver,
        )
    }
}
