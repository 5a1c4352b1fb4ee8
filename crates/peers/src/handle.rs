//! The handle that starts and controls the peer thread.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use ostler_config::ListenAddress;
use ostler_storage::{IncomingSnapshot, SnapshotStore, SnapshotTicket};
use ostler_types::ServerId;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::event::PeerEvent;
use crate::event_loop::{self, Command};
use crate::hello::{MAX_MEMBERS_BYTES, Myself};
use crate::links::{Delivery, Links, Sent};
use crate::membership::{KnownServers, PeerTarget};
use crate::request::{Asked, Request};
use crate::settings::PeerSettings;
use crate::shared::{Answering, Shared};
use crate::snapshot_transfer::Fetch;
use crate::tls::TlsHandshaker;
use crate::trust::Trust;

/// Maximum number of threads for DNS lookups and snapshot file I/O. Slow lookups must not starve a snapshot transfer.
const BLOCKING_THREADS: usize = 64;

/// Handle to the transport. Dropping it closes all connections immediately.
pub struct Peers {
    commands: UnboundedSender<Command>,
    pub(crate) links: Arc<Links>,
    addresses: Vec<SocketAddr>,
    secrets: crate::SharedSecrets,
    optional_secrets: crate::SharedSecrets,
    thread: Option<JoinHandle<()>>,
}

impl Peers {
    /// The secrets that this server shares with the others.
    pub fn secrets(&self) -> crate::SharedSecrets {
        self.secrets.clone()
    }

    /// The secrets that it proves, but does not require.
    pub fn optional_secrets(&self) -> crate::SharedSecrets {
        self.optional_secrets.clone()
    }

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
        let trust = Trust::new(settings.secrets.clone())?;
        let (secrets, optional_secrets) =
            (trust.shared.clone(), crate::SharedSecrets::of(&settings.secrets.optional));
        let is_open = !trust.is_required() && settings.tls.as_ref().is_none_or(|tls| !tls.is_closed);
        let tls_handshaker = TlsHandshaker::start(settings.tls.clone())?;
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
                let shared = Shared::new(
                    settings,
                    (trust, tls_handshaker),
                    myself,
                    membership,
                    Box::new(on_event),
                    links,
                );
                let run = event_loop::run(shared, listeners, receiver);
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
        Ok(Peers { commands, links, addresses, secrets, optional_secrets, thread: Some(thread) })
    }

    /// Returns the listen addresses, with the ports that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Sets the servers to dial, ignoring an entry for this server. The links with a server end unless the address that was dialed is still
    /// among its addresses.
    pub fn set_targets(&self, targets: Vec<PeerTarget>) {
        self.command(Command::Targets(targets));
    }

    /// Ends the links with a server, so that new handshakes judge it again.
    pub fn redial(&self, server_id: ServerId) {
        self.command(Command::Redial(server_id));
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

    /// Sends frames to a node, without waiting. Unwritten bytes are queued. Each class of frames is queued completely or
    /// not at all, and a full bulk queue does not affect the urgent ones.
    ///
    /// # Panics
    /// If a frame is empty or longer than [`MAX_FRAME_BYTES`](crate::MAX_FRAME_BYTES).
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
        let (question, asked) = Request::new(server_id, question, within);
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

    /// The servers that this one can dial, but that can neither dial it nor use the connections that it offers.
    pub fn one_way(&self) -> Vec<ServerId> {
        self.links.one_way.lock().iter().copied().collect()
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
