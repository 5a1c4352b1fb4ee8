//! Events that the transport reports to its owner.

use bytes::Bytes;
use ostler_storage::{DiskError, IncomingSnapshot, SnapshotTicket};
use ostler_types::ServerId;
use tokio::sync::OwnedSemaphorePermit;

use crate::PeerStatus;
use crate::hello::Hello;

/// An event reported by the transport.
#[derive(Debug)]
pub enum PeerEvent {
    /// A link was established, and frames can be sent.
    Up {
        /// The peer's Hello. A new incarnation means that the process restarted, even without a [`PeerEvent::Gone`].
        hello: Hello,
        /// The negotiated protocol version. Exceeds [`PROTOCOL`](crate::PROTOCOL) only if [`PeerSettings::versions`](crate::PeerSettings::versions) does.
        version: u16,
        /// This server's membership status, as seen by the peer.
        standing: PeerStatus,
        /// For [`Peers::send_on`](crate::Peers::send_on).
        link: u64,
    },
    /// The link was lost. Frames sent on it may not have arrived.
    Down {
        server_id: ServerId,
        /// The peer's node id.
        node_id: u64,
    },
    /// After [`PeerEvent::Down`], at most once: a new connection was refused, so no process listens there any more.
    Gone {
        /// The server whose process has exited.
        server_id: ServerId,
        /// The peer's node id.
        node_id: u64,
    },
    /// A handshake in which at least one server is uninitialized. Repeats until both belong to a cluster.
    Heard {
        /// The peer's Hello.
        hello: Hello,
        /// This server's membership status as seen by the peer; `None` if the peer dialed.
        standing: Option<PeerStatus>,
        /// False if this server requires a proof and received none, or the peer may not be the server that it claims to be.
        /// The Hello must then not be trusted.
        is_trusted: bool,
    },
    /// A server of another cluster connected and was refused. Repeats with each attempt.
    Elsewhere { server_id: ServerId, cluster_id: u64 },
    /// The server at the address of `server_id` belongs to another cluster, or runs with a copy of this server's data. Repeats with
    /// each attempt to dial it.
    OtherCluster { server_id: ServerId, has_leader: bool },
    /// This server has refused a process that is not at the address of the server that it claims to be. Repeats twice a second.
    Misplaced {
        /// The cause and the remedy.
        reason: String,
    },
    /// A peer cannot dial this server and refuses its offers, or one of the two refuses the data of the other. Repeats twice a second.
    Unreachable {
        /// The cause and the remedy.
        reason: String,
    },
    /// Frames were received.
    Frames {
        server_id: ServerId,
        /// The sender's node id.
        node_id: u64,
        /// Each class in the order sent; none is empty. An empty list, at most every 50 ms, means that bytes of an
        /// incomplete message were received, so the sender is alive.
        frames: Vec<Bytes>,
        /// Drop this when the frames are processed. Reading from the peer pauses while too much credit is held.
        credit: Credit,
    },
    /// Progress of a snapshot transfer, reported every 16 MiB.
    SnapshotProgress {
        server_id: ServerId,
        /// The sender's node id.
        node_id: u64,
        ticket: SnapshotTicket,
        /// Bytes of the file so far.
        received: u64,
    },
    /// A snapshot file was received completely. [`IncomingSnapshot::adopt`] reads and verifies it.
    SnapshotFetched {
        server_id: ServerId,
        /// The sender's node id.
        node_id: u64,
        ticket: SnapshotTicket,
        file: IncomingSnapshot,
    },
    /// A snapshot transfer failed, and the partial file is removed.
    SnapshotFailed {
        server_id: ServerId,
        /// The sender's node id.
        node_id: u64,
        ticket: SnapshotTicket,
        /// The reason.
        error: FetchError,
    },
}

/// Receive buffer capacity held by frames until they are processed.
#[derive(Debug)]
pub struct Credit(
    #[expect(dead_code, reason = "the permit is released on drop")] pub(crate) OwnedSemaphorePermit,
);

/// A failed snapshot fetch. The partial file is removed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The server is not one of the targets.
    #[error("server {0} is not a known peer")]
    NoTarget(ServerId),
    /// A different node answers under this server id.
    #[error("the server's disk was replaced: it is now node {found:016x}")]
    OtherNode {
        /// The node id that answered.
        found: u64,
    },
    /// The other server has no such snapshot, or none any more.
    #[error("snapshot not found on the server")]
    Missing,
    /// Repeated attempts failed without receiving a byte.
    #[error("failed after {attempts} attempts without progress; last error: {cause}")]
    Broken {
        /// Number of attempts since the last received byte.
        attempts: u32,
        /// The error of the last attempt.
        cause: String,
    },
    /// The file cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The thread that writes the file has panicked.
    #[error("the thread that writes the file has panicked")]
    Ended,
}
