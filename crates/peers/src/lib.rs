//! The connections between the servers of an ensemble.
//!
//! Each server dials every other one for what it *sends*; what it receives comes on connections that the others
//! dialed. So a link has one direction, and losing it says exactly which frames are in doubt. Frames are opaque here.
//! They arrive in the order sent, each at most once; a link that breaks takes what was under way with it.
//! `docs/reference/peer-protocol.md` describes every byte and what each refusal means.
//!
//! * [`Peers`] is the handle; [`PeerEvent`] is everything it reports.
//! * [`Myself`] says who this server is, [`KnownServers`] who the others are to it.
//! * A server without a cluster, *unborn*, exchanges introductions with the others ([`PeerEvent::Heard`]) and no
//!   frames.
//! * [`Peers::fetch_snapshot`] copies a snapshot file from another server, and [`Peers::ask`] asks it something, each on a
//!   connection of its own.
//!
//! One thread, "ostler-peers", does all of it, except that whoever sends writes short frames to the socket itself. It never waits for
//! a disk, and nobody who uses the handle waits for it.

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

/// What can be set.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// The versions of the peer protocol to offer; [`PROTOCOL`]. Anything else is for tests of upgrades: a version
    /// this release does not have is spoken like its newest.
    pub versions: Versions,
    /// Bytes that may wait for one server; what comes beyond is not sent. Of bytes that come from it, twice as many may wait.
    /// 64 MiB.
    pub queue_bytes: usize,
    /// How long to wait for a connection to be made. 1 s.
    pub connect_timeout: Duration,
    /// How fast snapshots are sent, all together, in bytes per second. 100 MiB/s.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// The secrets by which servers know each other. None; then every server is trusted.
    pub secrets: Secrets,
    /// Keys, if there is TLS between servers. None.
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
    /// Its `myid`.
    pub server_id: ServerId,
    /// Its quorum addresses, tried in this order.
    pub addresses: Vec<PeerAddress>,
}

/// A quorum address as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// A name, looked up at each attempt, or an IP address without brackets.
    pub host: String,
    /// The quorum port.
    pub port: u16,
}

/// Says what other servers are to this one. Asked on the peers' thread, for each connection: it must not wait.
pub trait KnownServers: Send + Sync {
    /// What the server that says `hello` is to this one, which has a cluster. If `hello` has one too it is the same,
    /// and every standing lets it in: a server that lags behind does not know every member yet, and learns of them only
    /// by listening to them.
    ///
    /// # Errors
    /// It must not be talked to.
    fn standing(&self, hello: &Hello) -> Result<Standing, Refusal>;

    /// A server of this cluster has introduced itself and is trusted.
    fn met(&self, _hello: &Hello) {}

    /// Where the other server is, as far as this one knows.
    fn homes(&self, _server_id: ServerId) -> Vec<PeerAddress> {
        Vec::new()
    }

    /// Whether this server's ensemble says that the other one is at that address.
    fn is_home(&self, _server_id: ServerId, _address: &PeerAddress) -> bool {
        false
    }

    /// The nodes of all other members, if it is for this server to make a secret for them and all have come.
    fn to_agree_with(&self) -> Option<Vec<u64>> {
        None
    }
}

/// What happens between this server and the others.
#[derive(Debug)]
pub enum PeerEvent {
    /// There is a link: from now on frames can be sent.
    Up {
        /// What the other server says of itself. With another incarnation than last time the process was started
        /// anew, even if no [`PeerEvent::Gone`] told of its end.
        hello: Hello,
        /// The version of the protocol that is spoken. It is beyond [`PROTOCOL`] only if [`PeerSettings::versions`]
        /// was.
        version: u16,
        /// What this server is to it.
        standing: Standing,
        /// For [`Peers::send_on`].
        link: u64,
    },
    /// The link is lost, and with it any of the frames given to it.
    Down {
        server_id: ServerId,
        /// The disk.
        node_id: u64,
    },
    /// After [`PeerEvent::Down`], at most once: a new connection was refused, so no process listens there any more.
    Gone {
        /// The server that is gone.
        server_id: ServerId,
        /// The disk.
        node_id: u64,
    },
    /// An introduction between two servers of which at least one is unborn. It comes again and again, until both
    /// belong to a cluster.
    Heard {
        /// What the other server says of itself.
        hello: Hello,
        /// What this server is to it, if this one asked; `None` if the other one did.
        standing: Option<Standing>,
        /// False if this server demands a proof and got none. Then nothing in the introduction may be believed.
        is_trusted: bool,
    },
    /// A server has come that belongs to another cluster, and was refused. It comes again and again.
    Elsewhere { server_id: ServerId, cluster_id: u64 },
    /// Frames have come.
    Frames {
        server_id: ServerId,
        /// From which disk.
        node_id: u64,
        /// In the order sent; at least one, none empty.
        frames: Vec<Bytes>,
        /// To be dropped when the frames are dealt with. While much is not, no more is read from that server.
        credit: Credit,
    },
    /// More of a snapshot has come; told every 16 MiB.
    SnapshotProgress {
        server_id: ServerId,
        /// From which disk.
        node_id: u64,
        ticket: SnapshotTicket,
        /// Bytes of the file so far.
        received: u64,
    },
    /// All bytes of a snapshot file have come. What they are worth [`IncomingSnapshot::adopt`] finds out, which
    /// reads all of it.
    SnapshotFetched {
        server_id: ServerId,
        /// From which disk.
        node_id: u64,
        ticket: SnapshotTicket,
        file: IncomingSnapshot,
    },
    /// A snapshot could not be fetched; nothing is left of it.
    SnapshotFailed {
        server_id: ServerId,
        /// From which disk.
        node_id: u64,
        ticket: SnapshotTicket,
        /// The reason.
        error: FetchError,
    },
}

/// The handle; dropped, it ends all connections at once.
pub struct Peers {
    commands: UnboundedSender<Command>,
    links: Arc<Links>,
    addresses: Vec<SocketAddr>,
    thread: Option<JoinHandle<()>>,
}

impl Peers {
    /// Listens at these ports, and begins to talk when [`Peers::set_targets`] says to whom.
    ///
    /// Events go to `on_event`, on the thread that reads and writes all connections: nothing else happens on them until it returns. It may
    /// use the handle, for no lock is held meanwhile. But it must not wait for that thread, as [`Peers::stop`] and [`Asked::wait`] do. If
    /// it keeps the handle, the thread never sees it dropped.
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
        // The thread logs where its starter does.
        let log = tracing::dispatcher::get_default(tracing::Dispatch::clone);
        let thread = std::thread::Builder::new().name("ostler-peers".to_owned()).spawn({
            let links = Arc::clone(&links);
            move || {
                let _log = tracing::dispatcher::set_default(&log);
                let shared =
                    Shared::new(settings, (trust, handshakes), myself, membership, Box::new(on_event), links);
                let run = shared::run(shared, listeners, receiver);
                tokio::task::LocalSet::new().block_on(&runtime, run);
                // A name that is still being looked up is nobody's business any more.
                runtime.shutdown_background();
            }
        })?;
        if is_open {
            let shown: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            tracing::warn!(
                addresses = shown.join(","),
                "the servers of this ensemble have no common secret yet, and any program that reaches the quorum port can read and \
                 write everything; they agree on one as soon as all members are connected at once"
            );
        }
        Ok(Peers { commands, links, addresses, thread: Some(thread) })
    }

    /// Where it listens, with the ports that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Dials exactly these servers from now on. Never this one: an entry with its own id is left out. Links to
    /// servers that have an entry stay; another address counts from the next attempt on.
    pub fn set_targets(&self, targets: Vec<PeerTarget>) {
        self.command(Command::Targets(targets));
    }

    /// Changes what this server says of itself. If its cluster or node id changes, all connections begin anew.
    ///
    /// # Panics
    /// If `members` is longer than [`MAX_MEMBERS_BYTES`].
    pub fn set_myself(&self, myself: Myself) {
        check(&myself.members);
        self.command(Command::Myself(myself));
    }

    /// Changes the list of members that this server tells with its next introductions.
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

    /// As [`send`](Self::send), but only on the link with this number: what belongs behind frames of a link that is
    /// lost, and about whose loss the caller has not heard yet, must not go before them on the next one.
    ///
    /// # Panics
    /// As [`send`](Self::send).
    pub fn send_on(&self, link: u64, node_id: u64, frames: Vec<Bytes>, delivery: Delivery) -> Sent {
        self.links.send(node_id, Some(link), frames, delivery)
    }

    /// Lets other servers fetch these snapshots. Until then there are none.
    pub fn serve_snapshots(&self, store: SnapshotStore) {
        self.command(Command::Snapshots(store));
    }

    /// Fetches a snapshot from a server that is among those to dial, into a file that
    /// [`SnapshotStore::receive`] has made. A connection that breaks is made again and goes on where it was.
    /// [`PeerEvent::SnapshotFetched`] or [`PeerEvent::SnapshotFailed`] tells the end. An earlier fetch that is not
    /// ended is given up, without a word.
    pub fn fetch_snapshot(
        &self,
        server_id: ServerId,
        node_id: u64,
        ticket: SnapshotTicket,
        file: IncomingSnapshot,
    ) {
        self.command(Command::Fetch(Box::new(Fetch { server_id, node_id, ticket, file })));
    }

    /// Asks another server, to which there is a link, and waits for its answer no longer than `within` or 5 s. What the
    /// question means is agreed between those that call this and [`answer_with`](Self::answer_with).
    pub fn ask(&self, server_id: ServerId, question: &[u8], within: Duration) -> Asked {
        let (question, asked) = Question::new(server_id, question, within);
        self.command(Command::Ask(question));
        asked
    }

    /// Answers the questions of other servers so. Until then they hear that this one is not ready.
    pub fn answer_with(&self, answering: Arc<Answering>) {
        self.command(Command::AnswerWith(answering));
    }

    /// The servers to which there is a link.
    pub fn connected(&self) -> Vec<ServerId> {
        self.links.linked.lock().keys().copied().collect()
    }

    /// How many snapshots other servers have got from this one.
    pub fn snapshots_sent(&self) -> Arc<AtomicU64> {
        self.links.snapshots_sent.clone()
    }

    /// Sends what is queued, for a second at most, and ends.
    pub fn stop(mut self) {
        self.command(Command::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the peers' thread had panicked");
        }
    }

    fn command(&self, command: Command) {
        // The thread ends only when told to, or with the process.
        let _ = self.commands.send(command);
    }
}

fn check(members: &str) {
    assert!(members.len() <= MAX_MEMBERS_BYTES, "the list of members has {} bytes", members.len());
}

/// Threads for what cannot be done without waiting: looking up names, and files of snapshots.
/// Names may be slow to look up, and must not keep a snapshot from its file.
const BLOCKING_THREADS: usize = 64;
