//! Transport between the servers of an ensemble.
//!
//! Each server dials every other one to *send*, and receives on the connections that the others dialed. A link
//! therefore has one direction, and its loss identifies exactly which frames are in doubt. Frames are opaque to this
//! crate. They arrive in order and at most once; frames in flight are lost when a link breaks.
//! `docs/reference/peer-protocol.md` describes the wire format and the refusals.
//!
//! * [`Peers`] is the handle; [`PeerEvent`] is everything it reports.
//! * [`Myself`] identifies this server, and [`KnownServers`] provides the membership status of the others.
//! * An uninitialized server, which has no cluster, exchanges only handshakes ([`PeerEvent::Heard`]) and no frames.
//! * [`Peers::fetch_snapshot`] copies a snapshot file from another server, and [`Peers::ask`] sends a request, each on
//!   a separate connection.
//!
//! One thread, "ostler-peers", does all I/O, except that a sending thread writes short frames to the socket itself. The
//! thread never waits for a disk, and users of the handle do not wait for the thread.

mod complaints;
mod dialer;
mod frame;
mod greet;
mod hello;
mod incoming;
mod judge;
mod links;
mod listening;
mod proof;
mod question;
mod secret;
mod secure;
mod shared;
mod socket;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod transfer;
mod trust;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use ostler_storage::{IncomingSnapshot, SnapshotStore, SnapshotTicket};
use ostler_types::ServerId;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

pub use frame::{BadFrame, FrameReader, MAX_FRAME_BYTES};
pub use hello::{
    BadGreeting, Greeting, Hello, MAX_MEMBERS_BYTES, Myself, PROTOCOL, Purpose, Refusal, RefusalCode,
    Versions,
};
pub use incoming::Credit;
pub use incoming::STRANGERS;
pub use links::{Delivery, Sent};
pub use ostler_node::Standing;
pub use question::QUESTIONS;
pub use question::{Answering, AskError, Asked, MAX_ANSWER_BYTES, MAX_QUESTION_BYTES};
pub use secret::SECRET_FILE;
pub use secret::{Secret, SecretError};
pub use secure::PeerTls;
pub use shared::TRANSFERS;
pub use transfer::FetchError;
pub use trust::Secrets;

pub use listening::BACKLOG;

use ostler_config::ListenAddress;

use links::Links;
use question::Question;
use secure::Handshakes;
use shared::{Command, Shared};
use transfer::Fetch;
use trust::Trust;

/// Settings of the peer transport.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// The protocol versions to offer. Default: [`PROTOCOL`]. Other values are for upgrade tests: an unknown version
    /// behaves like the newest one of this release.
    pub versions: Versions,
    /// Size of the send queue of one link; frames beyond it are not sent. The receive buffer is twice as large.
    /// Default: 64 MiB.
    pub queue_bytes: usize,
    /// Timeout for connecting. Default: 1 s.
    pub connect_timeout: Duration,
    /// Combined rate limit for outgoing snapshots. Default: 100 MiB/s.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// The secrets that authenticate servers. Default: none, so every server is trusted.
    pub secrets: Secrets,
    /// TLS configuration for connections between servers. Default: none.
    pub tls: Option<Arc<PeerTls>>,
}

impl Default for PeerSettings {
    fn default() -> PeerSettings {
        PeerSettings {
            versions: PROTOCOL,
            queue_bytes: 64 << 20,
            connect_timeout: Duration::from_secs(1),
            snapshot_bytes_per_second: NonZeroU64::new(100 << 20),
            secrets: Secrets::default(),
            tls: None,
        }
    }
}

/// A server to dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTarget {
    /// The server's `myid`.
    pub server_id: ServerId,
    /// The server's quorum addresses, tried in this order.
    pub addresses: Vec<PeerAddress>,
}

/// A quorum address as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// A host name, resolved at each attempt, or an IP address without brackets.
    pub host: String,
    /// The quorum port.
    pub port: u16,
}

/// Provides membership information. Called on the peer thread for each connection, so it must not block.
pub trait KnownServers: Send + Sync {
    /// Returns the membership status of the sender of `hello`. Called only if this server has a cluster and the sender
    /// has the same one or none. Every status admits the sender: a lagging server learns of new members only by
    /// receiving from them.
    ///
    /// # Errors
    /// The sender must be refused.
    fn standing(&self, hello: &Hello) -> Result<Standing, Refusal>;

    /// Called when a trusted server of this cluster has completed the handshake.
    fn met(&self, _hello: &Hello) {}

    /// Returns the known addresses of a server.
    fn homes(&self, _server_id: ServerId) -> Vec<PeerAddress> {
        Vec::new()
    }

    /// Returns whether the membership lists this address for the server.
    fn is_home(&self, _server_id: ServerId, _address: &PeerAddress) -> bool {
        false
    }

    /// Returns the node ids of all other members if this server should generate the shared secret and all have joined.
    fn to_agree_with(&self) -> Option<Vec<u64>> {
        None
    }
}

/// An event reported by the transport.
#[derive(Debug)]
pub enum PeerEvent {
    /// A link was established, and frames can be sent.
    Up {
        /// The peer's Hello. A new incarnation means that the process restarted, even without a [`PeerEvent::Gone`].
        hello: Hello,
        /// The negotiated protocol version. Exceeds [`PROTOCOL`] only if [`PeerSettings::versions`] does.
        version: u16,
        /// This server's membership status, as seen by the peer.
        standing: Standing,
        /// For [`Peers::send_on`].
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
        standing: Option<Standing>,
        /// False if this server requires a proof and received none. The Hello must then not be trusted.
        is_trusted: bool,
    },
    /// A server of another cluster connected and was refused. Repeats with each attempt.
    Elsewhere { server_id: ServerId, cluster_id: u64 },
    /// Frames were received.
    Frames {
        server_id: ServerId,
        /// The sender's node id.
        node_id: u64,
        /// In the order sent; at least one, none empty.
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

/// Handle to the transport. Dropping it closes all connections immediately.
pub struct Peers {
    commands: UnboundedSender<Command>,
    links: Arc<Links>,
    addresses: Vec<SocketAddr>,
    thread: Option<JoinHandle<()>>,
}

impl Peers {
    /// Starts the transport on these listeners. Dialing begins with [`Peers::set_targets`].
    ///
    /// `on_event` runs on the thread that serves all connections and blocks them until it returns. No lock is held, so
    /// it may use the handle, but it must not wait for that thread as [`Peers::stop`] and [`Asked::wait`] do. If it
    /// owns the handle, the handle is never dropped.
    ///
    /// # Errors
    /// The thread cannot be started, or the system has no more descriptors.
    ///
    /// # Panics
    /// If `members` is longer than [`MAX_MEMBERS_BYTES`].
    pub fn start(
        settings: PeerSettings,
        listeners: Vec<TcpListener>,
        myself: Myself,
        membership: Arc<dyn KnownServers>,
        on_event: impl Fn(PeerEvent) + Send + 'static,
    ) -> io::Result<Peers> {
        check(&myself.members);
        let trust = Trust::new(settings.secrets.clone(), settings.versions)?;
        let is_open = !trust.is_required() && settings.tls.as_ref().is_none_or(|tls| !tls.is_closed);
        let handshakes = Handshakes::start(&settings)?;
        listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
        let addresses: Vec<_> =
            listeners.iter().map(|listener| listener.local_addr()).collect::<io::Result<_>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .thread_name("ostler-peers-blocking")
            .max_blocking_threads(BLOCKING_THREADS)
            .build()?;
        let (commands, receiver) = unbounded_channel();
        let links = Arc::new(Links::new(settings.queue_bytes));
        // The thread inherits the caller's log subscriber.
        let log = tracing::dispatcher::get_default(tracing::Dispatch::clone);
        let thread = std::thread::Builder::new().name("ostler-peers".to_owned()).spawn({
            let links = Arc::clone(&links);
            move || {
                let _log = tracing::dispatcher::set_default(&log);
                let shared =
                    Shared::new(settings, (trust, handshakes), myself, membership, Box::new(on_event), links);
                let run = shared::run(shared, listeners, receiver);
                tokio::task::LocalSet::new().block_on(&runtime, run);
                // Do not wait for pending DNS lookups.
                runtime.shutdown_background();
            }
        })?;
        if is_open {
            let shown: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            tracing::warn!(
                addresses = shown.join(","),
                "the servers of this ensemble have no shared secret yet, and any program that reaches the \
                 quorum port can read and \
                 write everything; they agree on one as soon as all members are connected at once"
            );
        }
        Ok(Peers { commands, links, addresses, thread: Some(thread) })
    }

    /// Returns the listen addresses, with the ports that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Sets the servers to dial, ignoring an entry for this server. Existing links to listed servers stay open; a
    /// changed address applies from the next attempt.
    pub fn set_targets(&self, targets: Vec<PeerTarget>) {
        self.command(Command::Targets(targets));
    }

    /// Changes this server's identity. A new cluster or node id re-establishes all connections.
    ///
    /// # Panics
    /// If `members` is longer than [`MAX_MEMBERS_BYTES`].
    pub fn set_myself(&self, myself: Myself) {
        check(&myself.members);
        self.command(Command::Myself(myself));
    }

    /// Changes the list of members that this server sends in later handshakes.
    ///
    /// # Panics
    /// If `members` is longer than [`MAX_MEMBERS_BYTES`].
    pub fn set_members(&self, members: String) {
        check(&members);
        self.command(Command::Members(members));
    }

    /// Listens at these addresses, too, as soon as that is possible. Open ports stay open.
    pub fn listen_also(&self, addresses: Vec<ListenAddress>) {
        self.command(Command::Listen(addresses));
    }

    /// Sends frames to a node, all or none, without waiting. What cannot be written at once is queued.
    ///
    /// # Panics
    /// If a frame is empty or longer than [`MAX_FRAME_BYTES`].
    pub fn send(&self, node_id: u64, frames: Vec<Bytes>, delivery: Delivery) -> Sent {
        self.links.send(node_id, None, frames, delivery)
    }

    /// Like [`send`](Self::send), but only on the link with this number. If the link was lost and the caller has not
    /// noticed yet, the frames must not overtake the lost ones on the next link.
    ///
    /// # Panics
    /// As [`send`](Self::send).
    pub fn send_on(&self, link: u64, node_id: u64, frames: Vec<Bytes>, delivery: Delivery) -> Sent {
        self.links.send(node_id, Some(link), frames, delivery)
    }

    /// Serves the snapshots of `store` to other servers. None are served before this call.
    pub fn serve_snapshots(&self, store: SnapshotStore) {
        self.command(Command::Snapshots(store));
    }

    /// Fetches a snapshot from one of the targets into a file created by [`SnapshotStore::receive`]. A broken transfer
    /// resumes at its offset. [`PeerEvent::SnapshotFetched`] or [`PeerEvent::SnapshotFailed`] reports the result. An
    /// earlier fetch in progress is cancelled without an event.
    pub fn fetch_snapshot(
        &self,
        server_id: ServerId,
        node_id: u64,
        ticket: SnapshotTicket,
        file: IncomingSnapshot,
    ) {
        self.command(Command::Fetch(Box::new(Fetch { server_id, node_id, ticket, file })));
    }

    /// Sends a request to a linked server, with a timeout of `within` but at most 5 s. The callers of this method and
    /// of [`answer_with`](Self::answer_with) define the request format.
    pub fn ask(&self, server_id: ServerId, question: &[u8], within: Duration) -> Asked {
        let (question, asked) = Question::new(server_id, question, within);
        self.command(Command::Ask(question));
        asked
    }

    /// Sets the handler for requests from other servers. Until then they receive a "not ready" response.
    pub fn answer_with(&self, answering: Arc<Answering>) {
        self.command(Command::AnswerWith(answering));
    }

    /// The servers to which there is a link.
    pub fn connected(&self) -> Vec<ServerId> {
        self.links.linked.lock().keys().copied().collect()
    }

    /// Returns the counter of snapshots sent to other servers.
    pub fn snapshots_sent(&self) -> Arc<AtomicU64> {
        self.links.snapshots_sent.clone()
    }

    /// Flushes the queued frames for at most one second, and stops the thread.
    pub fn stop(mut self) {
        self.command(Command::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the peer transport thread panicked");
        }
    }

    fn command(&self, command: Command) {
        // The thread exits only on `Stop` or with the process.
        let _ = self.commands.send(command);
    }
}

fn check(members: &str) {
    assert!(members.len() <= MAX_MEMBERS_BYTES, "the list of members has {} bytes", members.len());
}

/// Maximum number of threads for DNS lookups and snapshot file I/O. Slow lookups must not starve a snapshot transfer.
const BLOCKING_THREADS: usize = 64;
