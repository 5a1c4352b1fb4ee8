//! State shared by the tasks of the peer thread.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ostler_platform::bandwidth_limit::BandwidthLimit;
use ostler_platform::log_throttle::LogThrottle;
use ostler_storage::SnapshotStore;
use ostler_types::ServerId;
use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_local;

use crate::hello::{Hello, Identity, Myself, Purpose, Refusal};
use crate::inbound_links::InboundLinks;
use crate::links::Links;
use crate::offers::Offers;
use crate::request_connection::RequestConnection;
use crate::resolver::Resolver;
use crate::secret::Secret;
use crate::tls::TlsHandshaker;
use crate::trust::Trust;
use crate::{KnownServers, PeerAddress, PeerEvent, PeerSettings, PeerStatus, PeerTarget};

/// Maximum number of concurrent outgoing snapshots. They share one rate limit.
pub const TRANSFERS: usize = 8;
/// Maximum number of concurrent requests in each direction. Further ones wait.
pub const QUESTIONS: usize = 8;

/// Interval for checking whether the shared secret can be generated.
const AGREE_INTERVAL: Duration = Duration::from_millis(250);
/// Grace period after agreeing on a secret. Members re-establish their links within it; the remaining unauthenticated
/// links are then closed.
const UNAUTHENTICATED_GRACE: Duration = Duration::from_secs(10);

/// The subject of a logged problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    /// Frames for a server.
    To(ServerId),
    /// Frames from a server.
    From(ServerId),
    /// A snapshot from a server.
    Snapshot(ServerId),
    /// Connections offered to a server.
    Offer(ServerId),
    /// The local listener.
    Listener,
}

/// Handler for requests. Runs on a blocking thread, and may be called concurrently.
pub type Answering = dyn Fn(Bytes) -> Vec<u8> + Send + Sync;

/// The process that has last answered the dialer of a server.
pub(crate) struct Located {
    pub(crate) process: (u64, Identity),
    /// `None` if it has offered the connection.
    pub(crate) address: Option<PeerAddress>,
}

/// State shared by the tasks. Confined to the peer thread.
pub struct Shared {
    pub settings: PeerSettings,
    pub(crate) myself: RefCell<Myself>,
    pub membership: Arc<dyn KnownServers>,
    on_event: Box<dyn Fn(PeerEvent)>,
    pub trust: Rc<Trust>,
    /// The TLS handshake thread, if TLS is configured.
    pub tls_handshaker: Option<TlsHandshaker>,
    /// Linked nodes that had no secret when the link was established.
    pub(crate) without_secret: RefCell<HashSet<u64>>,
    pub(crate) resolver: Resolver,
    pub links: Arc<Links>,
    pub connected: RefCell<InboundLinks>,
    pub(crate) offers: Offers,
    /// The servers to dial.
    pub(crate) targets: RefCell<HashMap<ServerId, PeerTarget>>,
    pub(crate) located: RefCell<HashMap<ServerId, Located>>,
    pub(crate) location_changed: Notify,
    /// The address of a listener if all are on loopback, until that has been logged.
    pub(crate) loopback_listener: Cell<Option<SocketAddr>>,
    /// [`UNAUTHENTICATED_GRACE`], except in tests.
    pub(crate) unauthenticated_grace: Duration,
    log_throttle: RefCell<LogThrottle<Subject>>,
    /// Wakes a server's dialer from its backoff.
    pub(crate) dialer_wakers: RefCell<HashMap<ServerId, Rc<Notify>>>,
    /// The snapshots that other servers may fetch.
    pub snapshots: RefCell<Option<SnapshotStore>>,
    /// Rate limit for outgoing snapshots.
    pub pace: RefCell<BandwidthLimit>,
    /// Limits concurrent outgoing snapshots.
    pub(crate) sending: Arc<Semaphore>,
    /// Handler for requests from other servers.
    pub answering: RefCell<Option<Arc<Answering>>>,
    /// Limits concurrent inbound requests.
    pub answers: Arc<Semaphore>,
    /// Limits concurrent outbound requests.
    pub asking: Semaphore,
    /// For each linked server, the connection of the last completed request, unless it is in use.
    pub(crate) kept_connections: RefCell<HashMap<ServerId, RequestConnection>>,
    /// Number of established outbound links.
    pub(crate) open_links: Cell<usize>,
    /// Notified when an outbound link closes.
    pub(crate) link_ended: Notify,
}

impl Shared {
    pub fn new(
        settings: PeerSettings,
        (trust, tls_handshaker): (Trust, Option<TlsHandshaker>),
        myself: Myself,
        membership: Arc<dyn KnownServers>,
        on_event: Box<dyn Fn(PeerEvent)>,
        links: Arc<Links>,
    ) -> Shared {
        Shared {
            pace: RefCell::new(BandwidthLimit::new(settings.snapshot_bytes_per_second)),
            settings,
            myself: RefCell::new(myself),
            membership,
            on_event,
            trust: Rc::new(trust),
            tls_handshaker,
            without_secret: RefCell::default(),
            resolver: Resolver::default(),
            links,
            connected: RefCell::default(),
            offers: Offers::default(),
            targets: RefCell::default(),
            located: RefCell::default(),
            location_changed: Notify::new(),
            loopback_listener: Cell::new(None),
            unauthenticated_grace: UNAUTHENTICATED_GRACE,
            log_throttle: RefCell::default(),
            dialer_wakers: RefCell::default(),
            snapshots: RefCell::default(),
            sending: Arc::new(Semaphore::new(TRANSFERS)),
            answering: RefCell::default(),
            answers: Arc::new(Semaphore::new(QUESTIONS)),
            asking: Semaphore::new(QUESTIONS),
            kept_connections: RefCell::default(),
            open_links: Cell::new(0),
            link_ended: Notify::new(),
        }
    }

    pub(crate) fn emit(&self, event: PeerEvent) {
        (self.on_event)(event);
    }

    pub fn server_id(&self) -> ServerId {
        self.myself.borrow().server_id
    }

    pub fn identity(&self) -> Identity {
        self.myself.borrow().identity()
    }

    /// Our Hello to a server.
    pub fn hello(&self, to_server_id: ServerId, purpose: Purpose) -> Hello {
        Hello {
            from: self.myself.borrow().clone(),
            versions: self.settings.versions,
            to_server_id,
            purpose,
            software: concat!("ostler ", env!("CARGO_PKG_VERSION")).to_owned(),
        }
    }

    /// Returns the membership status of the sender of `hello`.
    ///
    /// # Errors
    /// The sender must be refused.
    pub fn standing(&self, hello: &Hello) -> Result<PeerStatus, Refusal> {
        if self.myself.borrow().cluster_id.is_none() {
            return Ok(PeerStatus::Uninitialized);
        }
        self.membership.standing(hello)
    }

    /// Frames are addressed by node id, so one node must not be connected under two server ids. The first connection stays.
    ///
    /// # Errors
    /// Another server is connected with this node id, in either direction.
    pub(crate) fn check_node_is_unique(&self, hello: &Hello) -> Result<(), Refusal> {
        let (from, linked, connected) = (&hello.from, self.links.linked.lock(), self.connected.borrow());
        let outgoing = linked.iter().map(|(&server_id, linked)| (server_id, linked.node_id));
        let mut all = outgoing.chain(connected.nodes());
        match all.find(|&(server_id, node_id)| node_id == from.node_id && server_id != from.server_id) {
            Some((first, _)) => Err(Refusal::copied(first, from)),
            None => Ok(()),
        }
    }

    /// Returns whether the secret may be sent to the server at this address.
    pub fn is_home(&self, server_id: ServerId, address: &PeerAddress) -> bool {
        self.membership.is_home(server_id, address)
    }

    /// Records that a dialed server of `cluster_id` has proven `secret`.
    pub(crate) fn confirmed(self: &Rc<Self>, secret: &Secret, cluster_id: Option<u64>) {
        let is_member = self.myself.borrow().cluster_id.is_some();
        if self.trust.confirmed(secret, cluster_id, is_member) {
            self.has_agreed();
        }
    }

    /// Stores a newly agreed secret, and schedules the closing of unauthenticated links.
    pub(crate) fn has_agreed(self: &Rc<Self>) {
        self.keep_secret();
        let shared = Rc::clone(self);
        spawn_local(async move {
            tokio::time::sleep(shared.unauthenticated_grace).await;
            shared.connected.borrow_mut().close_unproven();
        });
    }

    /// Stores the secret, unless this server is uninitialized and may still join another ensemble.
    fn keep_secret(&self) {
        if self.myself.borrow().cluster_id.is_some() {
            spawn_local(Rc::clone(&self.trust).store());
        }
    }

    /// Generates the ensemble's secret if there is none and this server is responsible, once all members are linked and
    /// accept one.
    pub(crate) async fn agree(self: Rc<Self>) {
        while self.trust.wants() {
            let others = self.membership.to_agree_with();
            let is_time = others.is_some_and(|nodes| {
                let without = self.without_secret.borrow();
                nodes.iter().all(|node| without.contains(node))
            });
            if is_time && let Ok(secret) = Secret::random() {
                self.trust.agree_on(secret);
                self.has_agreed();
            }
            tokio::time::sleep(AGREE_INTERVAL).await;
        }
    }

    /// Whether to log `cause` now.
    pub(crate) fn should_log(&self, about: Subject, cause: &str) -> bool {
        self.log_throttle.borrow_mut().is_due(about, cause)
    }

    /// Marks the subject's problems as resolved. Returns whether the recovery should be logged.
    pub(crate) fn mark_resolved(&self, about: Subject) -> bool {
        self.log_throttle.borrow_mut().resolve(about)
    }

    pub(crate) async fn all_links_ended(&self) {
        while self.open_links.get() > 0 {
            self.link_ended.notified().await;
        }
    }

    /// Makes the server's dialer retry immediately.
    pub(crate) fn wake_dialer(&self, server_id: ServerId) {
        if let Some(wake_dialer) = self.dialer_wakers.borrow().get(&server_id) {
            wake_dialer.notify_one();
        }
    }
}
