//! Maintains the outbound link to one server: connects, sends the queued frames, and reconnects.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ostler_engine::address_book::Place;
use ostler_engine::identity::Location;
use ostler_types::ServerId;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::compatibility::check_compatibility;
use crate::frame::FrameReader;
use crate::handshake::{self, Answer, HANDSHAKE_TIMEOUT, HandshakeError, HandshakeMessage};
use crate::hello::{Greeting, Hello, MAX_GREETING_BYTES, Purpose, Refusal, RefusalCode};
use crate::links::{LinkEnd, LinkQueue, LinkedPeer};
use crate::offers::{Offer, Origin, REDIAL_INTERVAL, Route};
use crate::proof::{self, Mac, Transcript};
use crate::shared::{Shared, Subject};
use crate::socket::{self, Stream};
use crate::{PeerAddress, PeerEvent, PeerStatus, PeerTarget, certificate, loopback, tls};

/// The backoff starts at zero, continues with this value, and doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Interval between handshakes while either server is uninitialized, or a link is stalled.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(100);
/// A link that lasted this long resets the backoff.
const STABLE_LINK: Duration = Duration::from_secs(1);

/// The task that maintains one outbound link.
pub(crate) struct Dialer {
    shared: Rc<Shared>,
    server_id: ServerId,
    /// The server's addresses, which may change.
    target: Rc<RefCell<PeerTarget>>,
    wake_dialer: Rc<Notify>,
    pause: Backoff,
    /// The address of the last link, and the one in the configuration from which it was resolved.
    known_good: Option<(SocketAddr, Option<PeerAddress>)>,
    /// The node whose link was lost, until it is known whether its process has exited.
    missed: Option<u64>,
    has_answered: Rc<Cell<bool>>,
}

/// Whether the outcome of a dial shows that the server runs, and may take offers.
fn has_answered(dialed: &Result<OutboundConnection, DialError>) -> bool {
    match dialed {
        Ok(_) => true,
        // This server may lack the secret because it cannot be dialed, or be the clone of a replaced disk. The answer to
        // an offer tells both sides.
        Err(DialError::RefusedByThem { refusal, .. }) => {
            matches!(refusal.code, RefusalCode::Unproven | RefusalCode::OtherDisk)
        }
        Err(_) => false,
    }
}

/// Outcome of a connection attempt.
enum Attempt {
    /// A link was established and lasted this long.
    Linked(Duration),
    /// Only a handshake took place, because one of the servers is uninitialized.
    HandshakeOnly,
    Failed,
    /// This server is shutting down.
    Stopped,
}

/// An outbound connection on which the peer has answered the Hello.
pub(crate) struct OutboundConnection {
    pub stream: Stream,
    pub address: SocketAddr,
    /// The configured address that was dialed, if it is known.
    name: Option<PeerAddress>,
    route: Route,
    pub frames: FrameReader,
    pub hello: Hello,
    pub version: u16,
    pub standing: PeerStatus,
    /// The third handshake message, if the answer had proofs.
    confirmation: Option<Vec<u8>>,
    macs: Option<[Mac; 2]>,
    /// Set if the peer has no secret and accepts one.
    wants_secret: bool,
    /// Set if one side awaits the ensemble's secret, and the link must be replaced then.
    is_provisional: bool,
}

impl OutboundConnection {
    fn is_proven(&self) -> bool {
        self.macs.is_some()
    }

    /// Completes the handshake. Returns the MACs for this server's frames and for the peer's.
    pub(crate) async fn confirm(&mut self) -> Result<[Option<Mac>; 2], HandshakeError> {
        if let Some(message) = self.confirmation.take() {
            handshake::confirm(&mut self.stream, &message).await?;
        }
        Ok(self.macs.take().map_or([None, None], |macs| macs.map(Some)))
    }
}

/// Why a server could not be reached.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("cannot resolve {host}: {error}")]
    LookUp { host: String, error: io::Error },
    #[error("server {0} has no address, or its host name resolves to none")]
    NoAddress(ServerId),
    #[error("cannot connect to {address}: {error}")]
    Connect { address: SocketAddr, error: io::Error },
    #[error("connected to {address}, but {error}")]
    Handshake { address: SocketAddr, error: HandshakeError },
    #[error("{address} refuses this server: {refusal}")]
    RefusedByThem { address: SocketAddr, refusal: Refusal },
    #[error("this server refuses {address}: {refusal}")]
    RefusedByUs { address: SocketAddr, refusal: Refusal },
    #[error("{address} did not have the ensemble's secret, which has now been sent to it")]
    SecretSent { address: SocketAddr },
    #[error("server {0} accepts no connections, and has not offered one")]
    NoOffer(ServerId),
}

impl Dialer {
    pub fn new(
        shared: Rc<Shared>,
        server_id: ServerId,
        target: Rc<RefCell<PeerTarget>>,
        wake_dialer: Rc<Notify>,
    ) -> Dialer {
        Dialer {
            shared,
            server_id,
            target,
            wake_dialer,
            pause: Backoff::default(),
            known_good: None,
            missed: None,
            has_answered: Rc::default(),
        }
    }

    /// Returns whether the server has answered the last dial. The dialer keeps the value current.
    pub fn has_answered(&self) -> Rc<Cell<bool>> {
        Rc::clone(&self.has_answered)
    }

    /// Runs until it is aborted or the server stops.
    pub async fn run(mut self) {
        loop {
            let began = Instant::now();
            let pause = match self.attempt().await {
                Attempt::Linked(lived) => {
                    self.pause.link_ended(lived);
                    self.pause.next()
                }
                Attempt::HandshakeOnly => HANDSHAKE_INTERVAL,
                // A pause after a timeout would delay the recovery from an outage.
                Attempt::Failed => self.pause.next().saturating_sub(began.elapsed()),
                Attempt::Stopped => return,
            };
            if !pause.is_zero() {
                // A wake-up and a timeout both start the next attempt.
                let _ = timeout(pause, self.wake_dialer.notified()).await;
            }
        }
    }

    async fn attempt(&mut self) -> Attempt {
        let mut connection = match self.connect().await {
            Ok(connection) => connection,
            Err(DialError::SecretSent { .. }) => return Attempt::HandshakeOnly,
            Err(error) => {
                self.log_failure(&error);
                return Attempt::Failed;
            }
        };
        let is_trusted = connection.is_proven() || !self.shared.trust.is_required();
        let macs = match connection.confirm().await {
            Ok(macs) => macs,
            Err(error) => {
                self.log_failure(&DialError::Handshake { address: connection.address, error });
                return Attempt::Failed;
            }
        };
        if let Err(refusal) = self.shared.check_node_is_unique(&connection.hello) {
            self.log_failure(&DialError::RefusedByUs { address: connection.address, refusal });
            return Attempt::Failed;
        }
        if !self.found(&connection) {
            return Attempt::Failed;
        }
        let uninitialized = self.shared.hello(self.server_id, Purpose::Link).from.cluster_id.is_none();
        if uninitialized || connection.hello.from.cluster_id.is_none() {
            self.log_success(connection.route);
            let OutboundConnection { hello, standing, .. } = connection;
            if hello.from.cluster_id.is_none() {
                // The linked process has gone, and its successor may be wanted at another address.
                self.known_good = None;
            }
            // The address may have gone to another ensemble. If the peer's file does lead here, it dials this server.
            let is_trusted = is_trusted && !self.shared.membership.is_stranger(&hello, self.server_id);
            self.shared.emit(PeerEvent::Heard { hello, standing: Some(standing), is_trusted });
            return Attempt::HandshakeOnly;
        }
        self.link(connection, macs).await
    }

    /// Records the process that has answered. Returns false if the table has dropped its address during the dial.
    fn found(&self, connection: &OutboundConnection) -> bool {
        let OutboundConnection { hello, name, address, version, .. } = connection;
        self.shared.locate(&hello.from, name.as_ref());
        let place = match (name, self.shared.offers.location(&hello.from, address.ip().to_canonical())) {
            (Some(name), _) => Place::Dialed(name.clone()),
            (None, Some(Location::Listed)) => Place::ListedHost,
            (None, _) => Place::Elsewhere,
        };
        let is_admitted = self.shared.is_admitted(&hello.from);
        // An uninitialized server has no links.
        if is_admitted && self.shared.identity().0.is_some() {
            self.shared.membership.reached(hello, place, *version);
        }
        is_admitted
    }

    /// Sends until the link is lost.
    async fn link(&mut self, connection: OutboundConnection, macs: [Option<Mac>; 2]) -> Attempt {
        let OutboundConnection {
            stream,
            address,
            name,
            route,
            hello,
            version,
            standing,
            wants_secret,
            is_provisional,
            ..
        } = connection;
        let (server_id, node_id) = (self.server_id, hello.from.node_id);
        let name = RefCell::new(name);
        self.missed = None;
        let began = Instant::now();
        self.log_success(route);
        tracing::debug!(server = server_id.get(), %address, "peer connected");
        let link = OpenLink::new(&self.shared, server_id, node_id, wants_secret);
        let mut linked = LinkedPeer { address, route, node_id, incarnation: hello.from.incarnation };
        self.shared.links.linked.lock().insert(server_id, linked);
        let is_proven = macs[0].is_some();
        if route == Route::Offered {
            self.shared.offers.linked(&hello.from, address.ip(), is_proven);
        }
        let number = link.queue.number;
        self.shared.emit(PeerEvent::Up { hello, version, standing: standing.clone(), link: number });
        let end = tokio::select! {
            end = self.send(&link.queue, stream, macs, (&mut linked, &name), &standing) => Some(end),
            () = self.wait_for_shared_secret(), if is_provisional => None,
            () = self.wait_until_moved() => Some(LinkEnd::Moved),
            () = self.wait_for_new_address(&name) => Some(LinkEnd::Moved),
        };
        drop(link);
        let has_moved = matches!(end, Some(LinkEnd::Moved));
        if has_moved {
            self.shared.forget_location(server_id);
        }
        // A server that has offered the connection refuses dials while it runs, too.
        let was_dialed = linked.route == Route::Dialed && !has_moved;
        self.known_good = was_dialed.then_some((linked.address, name.into_inner()));
        if let Some(LinkEnd::Stopped) = end {
            return Attempt::Stopped;
        }
        self.missed = was_dialed.then_some(node_id);
        if let Some(end) = end
            && self.shared.should_log(Subject::To(server_id), &format!("lost: {end}"))
        {
            tracing::warn!(server = server_id.get(), %address, "peer connection lost: {end}");
        }
        Attempt::Linked(began.elapsed())
    }

    /// Runs a link, and moves it to a new connection whenever one can be established while the current one is stalled.
    /// After an outage, TCP would wait for a retransmission timer that has grown to about the length of the outage.
    /// A link also leaves an offered connection as soon as the server can be dialed.
    async fn send(
        &self,
        queue: &LinkQueue,
        mut stream: Stream,
        mut macs: [Option<Mac>; 2],
        (peer, name): (&mut LinkedPeer, &RefCell<Option<PeerAddress>>),
        standing: &PeerStatus,
    ) -> LinkEnd {
        let expected = (peer.node_id, peer.incarnation, standing, macs[0].is_some());
        loop {
            socket::tune_resumable(&stream);
            let dialed = name.borrow().clone();
            let next = tokio::select! {
                biased;
                end = queue.run(stream.split(), macs) => return end,
                next = queue.while_stalled(async || self.reconnect(peer, dialed.as_ref()).await) => next,
                next = self.redial(), if peer.route == Route::Offered => Some(next),
            };
            let Some(mut next) = next else { return LinkEnd::NotResumed };
            let from = &next.hello.from;
            if (from.node_id, from.incarnation, &next.standing, next.is_proven()) != expected {
                return LinkEnd::NotResumed;
            }
            let Ok(confirmed) = next.confirm().await else { return LinkEnd::NotResumed };
            if !self.found(&next) {
                return LinkEnd::Moved;
            }
            if next.route != peer.route {
                self.log_success(next.route);
            }
            name.replace(next.name);
            (stream, macs, peer.address, peer.route) = (next.stream, confirmed, next.address, next.route);
            self.shared.links.linked.lock().insert(self.server_id, *peer);
            tracing::debug!(server = self.server_id.get(), address = %peer.address, "replaced a peer connection");
        }
    }

    /// Connects until the server answers, at the link's address or another. The peer keeps the current connection until
    /// the new one is confirmed, so this can be cancelled. Returns `None` if the port that the link has dialed is closed.
    async fn reconnect(&self, peer: &LinkedPeer, name: Option<&PeerAddress>) -> Option<OutboundConnection> {
        let (shared, address, purpose) = (&self.shared, peer.address, Purpose::Link);
        if peer.route == Route::Offered {
            return Some(retry(async || use_next_offer(shared, self.server_id, purpose).await).await);
        }
        let same = async || match connect_to(
            shared,
            self.server_id,
            (address, name),
            AddressSource::Unverified,
            purpose,
        )
        .await
        {
            Err(error) if error.is_refused_connection() => Ok(None),
            other => other.map(Some),
        };
        let others = async || {
            tokio::time::sleep(MAX_BACKOFF).await;
            let target = self.target.borrow().clone();
            connect_to_any(shared, &target, Some(address), purpose).await
        };
        tokio::select! {
            connection = retry(same) => connection,
            connection = retry(others) => Some(connection),
        }
    }

    /// Waits until the server's name leads to another process than the linked one. A process that connects as this server wakes the dialer.
    async fn wait_until_moved(&self) {
        loop {
            self.wake_dialer.notified().await;
            let linked = self.shared.links.linked.lock().get(&self.server_id).copied();
            let Some(linked) = linked.filter(|linked| linked.route == Route::Dialed) else { continue };
            let (target, mut addresses) = (self.target.borrow().clone(), Vec::new());
            for name in target.all() {
                let found = self.shared.resolver.resolve(name).await;
                addresses.extend(found.into_iter().flat_map(|found| found.addresses));
            }
            // A wrong answer of DNS must not end all links.
            if addresses.iter().all(|address| address.ip() != linked.address.ip())
                && let Ok(found) = connect_to_any(&self.shared, &target, None, Purpose::Link).await
                && found.hello.from.incarnation != linked.incarnation
            {
                return;
            }
        }
    }

    /// Waits until a process answers at one of the server's addresses, while the link has dialed a former one.
    async fn wait_for_new_address(&self, name: &RefCell<Option<PeerAddress>>) {
        loop {
            tokio::time::sleep(MAX_BACKOFF).await;
            let PeerTarget { server_id, addresses, former } = self.target.borrow().clone();
            let is_former = name.borrow().as_ref().is_some_and(|name| former.contains(name));
            let target = PeerTarget::new(server_id, addresses);
            if is_former && connect_to_any(&self.shared, &target, None, Purpose::Link).await.is_ok() {
                return;
            }
        }
    }

    /// Waits until a server that offers connections answers at its address.
    async fn redial(&self) -> OutboundConnection {
        loop {
            tokio::time::sleep(REDIAL_INTERVAL).await;
            let target = self.target.borrow().clone();
            let dialed = connect_to_any(&self.shared, &target, None, Purpose::Link).await;
            self.record_dial(&dialed);
            if let Ok(connection) = dialed {
                return connection;
            }
        }
    }

    /// Waits until the two servers share a secret. An older link is then re-established, because its frames have no
    /// MAC.
    async fn wait_for_shared_secret(&self) {
        let mut pause = Backoff::default();
        loop {
            let mut changed = pin!(self.shared.trust.changed.notified());
            changed.as_mut().enable();
            if !self.shared.trust.has_own() {
                changed.await;
                continue;
            }
            let target = self.target.borrow().clone();
            let connection = connect_like_link(&self.shared, &target, Purpose::Link).await;
            if connection.is_ok_and(|connection| !connection.is_provisional) {
                return;
            }
            tokio::time::sleep(pause.next()).await;
        }
    }

    /// Dials the server. If that has just failed, uses a connection that the server offers before the dial ends.
    async fn connect(&mut self) -> Result<OutboundConnection, DialError> {
        let (shared, server_id) = (Rc::clone(&self.shared), self.server_id);
        let dialed = tokio::select! {
            biased;
            offer = shared.offers.take(server_id), if shared.offers.has_failed_recently(server_id) => {
                return use_offer(&shared, server_id, offer, Purpose::Link).await;
            }
            dialed = self.dial() => dialed,
        };
        self.record_dial(&dialed);
        dialed
    }

    fn record_dial(&self, dialed: &Result<OutboundConnection, DialError>) {
        self.has_answered.set(has_answered(dialed));
        match dialed {
            Ok(_) | Err(DialError::SecretSent { .. }) => self.shared.offers.forget(self.server_id),
            Err(error) if error.is_unreachable() => {
                let target = self.target.borrow();
                let addresses = target.all().flat_map(|name| self.shared.resolver.last(name));
                self.shared.offers.dial_failed(self.server_id, addresses.collect());
            }
            // A refusal has no proof, so it counts only at the server's address, not on an offered connection.
            Err(DialError::RefusedByThem { refusal, .. })
                if matches!(
                    refusal.code,
                    RefusalCode::OtherCluster | RefusalCode::LeaderlessCluster | RefusalCode::Copied
                ) =>
            {
                let has_leader = refusal.code != RefusalCode::LeaderlessCluster;
                self.shared.emit(PeerEvent::OtherCluster { server_id: self.server_id, has_leader });
            }
            Err(DialError::RefusedByThem { refusal, .. } | DialError::RefusedByUs { refusal, .. })
                if refusal.code == RefusalCode::Data =>
            {
                self.shared.emit(PeerEvent::Unreachable { reason: refusal.reason.clone() });
            }
            Err(_) => {}
        }
    }

    /// Connects to one of the addresses, the last good one first, and performs the handshake.
    async fn dial(&mut self) -> Result<OutboundConnection, DialError> {
        let (shared, target) = (Rc::clone(&self.shared), &self.target.borrow().clone());
        let known_good = self.known_good.clone();
        let mut tried = known_good.as_ref().map(|&(address, _)| address);
        let mut failed = None;
        if let Some((address, name)) = &known_good {
            let address = (*address, name.as_ref());
            // The peer may need the secret, which is only sent to the address in the membership.
            match connect_to(&shared, target.server_id, address, AddressSource::Unverified, Purpose::Link)
                .await
            {
                Ok(connection) if connection.wants_secret && shared.trust.secret_to_deliver().is_some() => {
                    (self.known_good, tried) = (None, None);
                }
                Ok(connection) => return Ok(connection),
                Err(DialError::RefusedByUs { refusal, .. }) if refusal.code == RefusalCode::Unproven => {
                    (self.known_good, tried) = (None, None);
                }
                Err(error) => {
                    if error.is_refused_connection()
                        && let Some(node_id) = self.missed.take()
                    {
                        shared.emit(PeerEvent::Gone { server_id: target.server_id, node_id });
                    }
                    if self.missed.is_none() {
                        // Host names may resolve to other addresses by now.
                        self.known_good = None;
                    }
                    failed = Some(error);
                }
            }
        }
        match connect_to_any(&shared, target, tried, Purpose::Link).await {
            Ok(connection) => Ok(connection),
            Err(error) => Err(failed.unwrap_or(error)),
        }
    }

    fn log_failure(&self, error: &DialError) {
        let server_id = self.server_id;
        let text = error.to_string();
        if self.shared.should_log(Subject::To(server_id), &text) {
            tracing::warn!(server = server_id.get(), "peer connection failed: {text}");
        }
    }

    /// Logs the use of an offered connection, or the recovery if a failure was logged.
    fn log_success(&self, route: Route) {
        let (server, subject) = (self.server_id.get(), Subject::To(self.server_id));
        match route {
            Route::Dialed if self.shared.mark_resolved(subject) => {
                tracing::info!(server, "peer is reachable")
            }
            Route::Offered if self.shared.should_log(subject, "offered") => {
                tracing::info!(
                    server,
                    "peer is running but cannot be dialed: using connections that it opens"
                );
            }
            _ => {}
        }
    }
}

/// Repeats `dial` until it succeeds, at most once per [`HANDSHAKE_INTERVAL`].
async fn retry<T>(dial: impl AsyncFn() -> Result<T, DialError>) -> T {
    loop {
        let pause = tokio::time::sleep(HANDSHAKE_INTERVAL);
        if let Ok(connection) = dial().await {
            return connection;
        }
        pause.await;
    }
}

/// Guard for an established link. Reports the link as down when dropped.
struct OpenLink<'a> {
    queue: LinkQueue,
    shared: &'a Shared,
    server_id: ServerId,
    node_id: u64,
}

impl OpenLink<'_> {
    fn new(shared: &Shared, server_id: ServerId, node_id: u64, wants_secret: bool) -> OpenLink<'_> {
        shared.open_links.update(|open| open + 1);
        if wants_secret {
            shared.without_secret.borrow_mut().insert(node_id);
        }
        OpenLink { queue: shared.links.open(node_id), shared, server_id, node_id }
    }
}

impl Drop for OpenLink<'_> {
    fn drop(&mut self) {
        self.queue.close();
        self.shared.links.linked.lock().remove(&self.server_id);
        self.shared.membership.lost(self.server_id);
        self.shared.kept_connections.borrow_mut().remove(&self.server_id);
        self.shared.without_secret.borrow_mut().remove(&self.node_id);
        self.shared.emit(PeerEvent::Down { server_id: self.server_id, node_id: self.node_id });
        self.shared.open_links.update(|open| open - 1);
        self.shared.link_ended.notify_one();
    }
}

impl DialError {
    /// True if no process listens there.
    fn is_refused_connection(&self) -> bool {
        matches!(self, DialError::Connect { error, .. } if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// True if the server was not found at its addresses. An offered connection must not bypass any other failure.
    fn is_unreachable(&self) -> bool {
        match self {
            DialError::LookUp { .. } | DialError::NoAddress(_) | DialError::Connect { .. } => true,
            // A port forwarder accepts connections whether or not the server does.
            DialError::Handshake { error, .. } => matches!(
                error,
                HandshakeError::Closed
                    | HandshakeError::Timeout
                    | HandshakeError::TlsTimeout
                    | HandshakeError::NotOstler
            ),
            DialError::RefusedByThem { refusal, .. } | DialError::RefusedByUs { refusal, .. } => {
                matches!(refusal.code, RefusalCode::Itself | RefusalCode::OtherServer)
            }
            DialError::SecretSent { .. } | DialError::NoOffer(_) => false,
        }
    }
}

/// Uses an offered connection if the link to the server does, and otherwise dials.
pub(crate) async fn connect_like_link(
    shared: &Rc<Shared>,
    target: &PeerTarget,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    let route = shared.links.linked.lock().get(&target.server_id).map(|linked| linked.route);
    match route {
        Some(Route::Offered) => use_next_offer(shared, target.server_id, purpose).await,
        Some(Route::Dialed) | None => connect_to_any(shared, target, None, purpose).await,
    }
}

/// Waits for a connection that the server offers, and performs the handshake.
pub(crate) async fn use_next_offer(
    shared: &Rc<Shared>,
    server_id: ServerId,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    let offer = timeout(HANDSHAKE_TIMEOUT, shared.offers.take(server_id)).await;
    use_offer(shared, server_id, offer.map_err(|_| DialError::NoOffer(server_id))?, purpose).await
}

async fn use_offer(
    shared: &Rc<Shared>,
    server_id: ServerId,
    Offer { stream, origin }: Offer,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    greet(shared, server_id, stream, (origin.address, None), AddressSource::Offered(origin), purpose).await
}

/// Tries all addresses of a server except `tried` until one answers.
///
/// # Errors
/// Returns the first error.
pub(crate) async fn connect_to_any(
    shared: &Rc<Shared>,
    target: &PeerTarget,
    tried: Option<SocketAddr>,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    let mut failed = None;
    for configured in target.all() {
        let found = match shared.resolver.resolve(configured).await {
            Ok(found) => found,
            Err(error) => {
                failed.get_or_insert(DialError::LookUp { host: configured.host.clone(), error });
                continue;
            }
        };
        let source = if found.is_current() && shared.is_home(target.server_id, configured) {
            AddressSource::Membership
        } else {
            AddressSource::Unverified
        };
        for address in found.addresses.into_iter().filter(|&address| Some(address) != tried) {
            loopback::check_listener(shared, target.server_id, address);
            match connect_to(shared, target.server_id, (address, Some(configured)), source, purpose).await {
                Ok(connection) => return Ok(connection),
                Err(error @ DialError::SecretSent { .. }) => return Err(error),
                Err(error) => {
                    failed.get_or_insert(error);
                }
            }
        }
    }
    Err(failed.unwrap_or(DialError::NoAddress(target.server_id)))
}

/// Source of an address, which determines whether the secret may be sent there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// The address is in the membership.
    Membership,
    /// An address that is only in the table.
    Unverified,
    /// The source of a connection that the peer has offered.
    Offered(Origin),
}

/// Connects to `address`, which was resolved from `name`, and performs the handshake, in which either side may refuse the other.
pub(crate) async fn connect_to(
    shared: &Rc<Shared>,
    server_id: ServerId,
    (address, name): (SocketAddr, Option<&PeerAddress>),
    source: AddressSource,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    let stream = socket::connect(address, shared.settings.connect_timeout)
        .await
        .map_err(|error| DialError::Connect { address, error })?;
    let stream = tls::connect(shared.tls_handshaker.as_ref(), stream, address)
        .await
        .map_err(|error| DialError::Handshake { address, error })?;
    greet(shared, server_id, stream, (address, name), source, purpose).await
}

/// Performs the dialer's side of the handshake.
async fn greet(
    shared: &Rc<Shared>,
    server_id: ServerId,
    mut stream: Stream,
    (address, name): (SocketAddr, Option<&PeerAddress>),
    source: AddressSource,
    purpose: Purpose,
) -> Result<OutboundConnection, DialError> {
    let handshake_error = |error| DialError::Handshake { address, error };
    let refuse = |refusal| DialError::RefusedByUs { address, refusal };
    certificate::check(shared, &stream, address, server_id).await.map_err(refuse)?;
    let mut mine = shared.hello(server_id, purpose);
    let is_initialized = mine.from.cluster_id.is_some();
    if is_initialized && name.is_some_and(|name| shared.membership.is_listed(server_id, name)) {
        mine.from.members.insert_str(0, &format!("{},", ostler_node::LISTED_ITEM));
    }
    let mut sent = Greeting::Hello(mine.clone()).encode();
    let secrets = shared.trust.secrets();
    proof::append_hello_proofs(&mut sent, &secrets).map_err(|error| handshake_error(error.into()))?;
    handshake::send_greeting(&mut stream, &sent).await.map_err(handshake_error)?;
    let mut frames = FrameReader::new(MAX_GREETING_BYTES);
    let HandshakeMessage { greeting, payload, shown } =
        handshake::read_answer(&mut stream, &mut frames).await.map_err(handshake_error)?;
    let (hello, version, standing) = match greeting {
        Answer::Yes { hello, version, standing } => (hello, version, standing),
        Answer::No(refusal) => return Err(DialError::RefusedByThem { address, refusal }),
    };
    // Apply the same checks as the peer, whose information may be stale.
    let expected = if hello.from.server_id == server_id {
        check_compatibility(&mine, &hello).map_err(refuse)?
    } else {
        return Err(refuse(Refusal::other_server(&mine, &hello)));
    };
    let common = shown.as_ref().and_then(|shown| shown.in_answer(&sent, &payload, &secrets));
    let transcript = Transcript::new(&sent, &payload);
    let wanted = shown.as_ref().and_then(|shown| shown.wants);
    let (route, may_confirm_secret, may_receive_secret) = match source {
        AddressSource::Offered(origin) => {
            (Route::Offered, origin.identifies_host(), origin.may_receive_secret(shared, &hello.from))
        }
        _ => (Route::Dialed, true, source == AddressSource::Membership),
    };
    if may_receive_secret && let Some((key, secret)) = wanted.zip(shared.trust.secret_to_deliver()) {
        let message =
            transcript.encrypt_secret(&secret, key).map_err(|error| handshake_error(error.into()))?;
        tracing::info!(server = server_id.get(), %address, "sending the ensemble's secret to a server that has none");
        handshake::confirm(&mut stream, &message).await.map_err(handshake_error)?;
        return Err(DialError::SecretSent { address });
    } else if let Some(secret) = common {
        if may_confirm_secret {
            shared.confirmed(secret, hello.from.cluster_id);
        }
    } else {
        shared.trust.admit_unproven(&mine, &hello, shown.as_ref()).map_err(refuse)?;
    }
    if is_initialized {
        shared.membership.check_answer(&hello, name).map_err(refuse)?;
    }
    shared.standing(&hello).map_err(refuse)?;
    if version != expected {
        return Err(handshake_error(HandshakeError::Version { chosen: version, expected }));
    }
    Ok(OutboundConnection {
        stream,
        address,
        name: name.cloned(),
        route,
        frames,
        hello,
        version,
        standing,
        confirmation: shown
            .map(|_| common.map_or_else(Transcript::no_confirmation, |secret| transcript.confirm(secret))),
        macs: common.map(|secret| transcript.macs(secret)),
        wants_secret: wanted.is_some(),
        is_provisional: common.is_none()
            || shared.trust.is_provisional(common) && (wanted.is_some() || shared.trust.wants()),
    })
}

/// Exponential backoff between connection attempts.
#[derive(Default)]
struct Backoff {
    /// Attempts since the last good link.
    attempts: u32,
    /// Number of consecutive short-lived links.
    short_links: u32,
}

impl Backoff {
    /// Number of consecutive short-lived links that are re-established without backoff.
    const SHORT_LINKS: u32 = 2;

    fn link_ended(&mut self, lived: Duration) {
        self.short_links = if lived >= STABLE_LINK { 0 } else { self.short_links + 1 };
        if self.links_are_good() {
            self.attempts = 0;
        }
    }

    fn links_are_good(&self) -> bool {
        self.short_links <= Self::SHORT_LINKS
    }

    fn next(&mut self) -> Duration {
        let doublings = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        if doublings < 2 {
            // The first attempt may reach an exiting process whose listener still accepts.
            return Duration::ZERO;
        }
        let pause = MIN_BACKOFF.saturating_mul(1 << (doublings - 2).min(10)).min(MAX_BACKOFF);
        // Jitter keeps servers that disconnected together from retrying in lockstep. Without randomness it is zero.
        let jitter = getrandom::u32().unwrap_or(0) % 256;
        pause * (256 + jitter) / 512 + pause / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_begin_at_once_and_grow_to_half_a_second() {
        let mut pause = Backoff::default();
        assert_eq!([pause.next(), pause.next()], [Duration::ZERO; 2]);
        let about = |pause: Duration, expected| {
            let range = expected * 3 / 4..=expected * 5 / 4;
            assert!(range.contains(&pause), "{pause:?} is not about {expected:?}");
        };
        for expected in [10, 20, 40, 80, 160, 320, 500, 500] {
            about(pause.next(), Duration::from_millis(expected));
        }
        for _ in 0..100 {
            about(pause.next(), MAX_BACKOFF);
        }
        pause.link_ended(STABLE_LINK);
        assert_eq!(pause.next(), Duration::ZERO);
    }

    #[test]
    fn links_that_never_last_are_not_made_without_pause() {
        let mut pause = Backoff::default();
        let mut total = Duration::ZERO;
        for _ in 0..20 {
            pause.link_ended(Duration::ZERO);
            total += pause.next();
        }
        assert!(total > MAX_BACKOFF * 5, "{total:?}");
        pause.link_ended(STABLE_LINK);
        assert_eq!(pause.next(), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_link_that_ends_leaves_no_trace() {
        let (shared, _events) = super::super::tests::shared();
        let link = OpenLink::new(&shared, 2.into(), 7, true);
        let linked = LinkedPeer {
            address: ([127, 0, 0, 1], 1).into(),
            route: Route::Dialed,
            node_id: 7,
            incarnation: 1,
        };
        shared.links.linked.lock().insert(2.into(), linked);
        assert_eq!(shared.open_links.get(), 1);
        drop(link);
        assert!(shared.links.linked.lock().is_empty() && shared.without_secret.borrow().is_empty());
        assert!(shared.open_links.get() == 0 && pin!(shared.link_ended.notified()).enable());
    }

    #[test]
    fn only_a_refused_connection_shows_that_a_process_is_gone() {
        let failed = |kind: io::ErrorKind| DialError::Connect {
            address: ([127, 0, 0, 1], 1).into(),
            error: kind.into(),
        };
        assert!(failed(io::ErrorKind::ConnectionRefused).is_refused_connection());
        assert!(!failed(io::ErrorKind::TimedOut).is_refused_connection());
    }
}
