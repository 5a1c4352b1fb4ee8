//! Inbound connections: accepts them, performs the handshake and receives frames.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ostler_platform::log_rate_limit::{self, Line};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, spawn_local};

use crate::compatibility::check_compatibility;
use crate::frame::{BadLinkFrame, FrameReader, ReadError};
use crate::handshake::{self, HandshakeError, HandshakeMessage};
use crate::hello::{Greeting, Hello, MAX_GREETING_BYTES, Myself, Purpose, Refusal, RefusalCode};
use crate::link_reader::LinkReader;
use crate::offers::{self, Offer, Origin, Route};
use crate::proof::{self, Mac, Transcript};
use crate::request_connection::RequestConnection;
use crate::shared::{Shared, Subject};
use crate::socket::{self, Stream};
use crate::{PeerEvent, PeerStatus, certificate, request, snapshot_transfer, tls};

/// Maximum number of connections that have not completed the handshake; one more closes the oldest. An ensemble needs
/// only a few, during startup.
pub const STRANGERS: usize = 64;
/// Delay after an accept error that would recur immediately, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TOO_MANY: Line =
    Line::warning("too many connections to the quorum port without a handshake: closing the oldest");

/// Connections that have not completed the handshake, by number. Servers complete it immediately, so idle connections
/// cannot lock them out.
#[derive(Default)]
struct PendingHandshakes {
    counter: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, AbortHandle>>,
}

/// Guard that removes a connection from [`PendingHandshakes`] when dropped.
struct PendingHandshake {
    of: Rc<PendingHandshakes>,
    number: u64,
}

impl PendingHandshakes {
    fn next(self: &Rc<Self>) -> PendingHandshake {
        self.counter.update(|counter| counter + 1);
        PendingHandshake { of: Rc::clone(self), number: self.counter.get() }
    }

    /// Removes and returns the oldest connection if the limit is reached.
    fn evict_oldest(&self) -> Option<AbortHandle> {
        let mut tasks = self.tasks.borrow_mut();
        if tasks.len() < STRANGERS { None } else { tasks.pop_first().map(|(_, task)| task) }
    }
}

impl Drop for PendingHandshake {
    fn drop(&mut self) {
        self.of.tasks.borrow_mut().remove(&self.number);
    }
}

/// Accepts connections until the task is aborted.
pub async fn listen(shared: Rc<Shared>, listener: TcpListener) {
    let pending = Rc::new(PendingHandshakes::default());
    loop {
        match socket::accept(&listener).await {
            Ok((stream, address)) => {
                if let Some(oldest) = pending.evict_oldest() {
                    oldest.abort();
                    if let Some(text) = log_rate_limit::due(TOO_MANY) {
                        tracing::warn!(%address, "{text}");
                    }
                }
                let pending_handshake = pending.next();
                let number = pending_handshake.number;
                let task = spawn_local(receive(Rc::clone(&shared), stream, address, pending_handshake));
                pending.tasks.borrow_mut().insert(number, task.abort_handle());
            }
            Err(error) => {
                if shared.should_log(Subject::Listener, &error.to_string()) {
                    tracing::warn!(%error, "cannot accept a peer connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// A peer whose inbound connection was accepted.
struct InboundPeer {
    hello: Hello,
    we_are_initialized: bool,
    is_trusted: bool,
    /// The MACs for the peer's frames and for ours.
    macs: [Option<Mac>; 2],
    /// Set if the connection is an offer that this server takes.
    offer: Option<Origin>,
}

/// Handles one inbound connection.
async fn receive(
    shared: Rc<Shared>,
    stream: TcpStream,
    address: SocketAddr,
    pending_handshake: PendingHandshake,
) {
    let mut frames = FrameReader::new(MAX_GREETING_BYTES);
    let accepted = match tls::accept(shared.tls_handshaker.as_ref(), stream).await {
        Ok(stream) => accept_peer(&shared, stream, &mut frames, address).await,
        Err(error) => Err(error),
    };
    drop(pending_handshake);
    serve(shared, accepted, frames, (address, Route::Dialed)).await;
}

/// Handles a connection that this server has offered. `frames` holds the start of the peer's Hello.
pub(crate) async fn receive_offered(
    shared: Rc<Shared>,
    stream: Stream,
    mut frames: FrameReader,
    address: SocketAddr,
) {
    let accepted = accept_peer(&shared, stream, &mut frames, address).await;
    serve(shared, accepted, frames, (address, Route::Offered)).await;
}

/// Serves the purpose of a connection after its handshake.
async fn serve(
    shared: Rc<Shared>,
    accepted: Result<Option<(Stream, InboundPeer)>, HandshakeError>,
    mut frames: FrameReader,
    (address, route): (SocketAddr, Route),
) {
    let (mut stream, peer) = match accepted {
        Ok(Some(met)) => met,
        Ok(None) => return,
        // Closed without a message: a port probe, or a server that is exiting.
        Err(HandshakeError::Closed) => return,
        Err(error) => {
            if let Some(text) = log_rate_limit::due(Line::warning("closed a connection to the quorum port")) {
                tracing::warn!(%address, "{text}: {error}");
            }
            return;
        }
    };
    let InboundPeer { hello, we_are_initialized, is_trusted, macs: [theirs, ours], offer } = peer;
    if admit(&shared, &hello).is_err() {
        // Another connection won the race. The peer receives the refusal when it retries.
        return;
    }
    let server_id = hello.from.server_id;
    let peer_is_initialized = hello.from.cluster_id.is_some();
    if let Some(origin) = offer.filter(|_| route == Route::Dialed) {
        shared.offers.put(server_id, Offer { stream, origin });
        return;
    }
    if peer_is_initialized {
        // The peer is up and may have information for an uninitialized server, so dial it without backoff.
        shared.wake_dialer(server_id);
    }
    if !(we_are_initialized && peer_is_initialized) {
        // Another ensemble that still dials this address must not prevent a bootstrap.
        let is_stranger = shared.membership.is_stranger(&hello, shared.server_id());
        if !(peer_is_initialized && is_stranger) {
            // An empty server at another address must not replace a member, and one with a wrong line must not join.
            let has_address = shared.dialer_wakers.borrow().contains_key(&server_id);
            let is_trusted =
                is_trusted && if has_address { shared.is_admitted(&hello.from) } else { !is_stranger };
            shared.emit(PeerEvent::Heard { hello, standing: None, is_trusted });
        }
        return;
    }
    shared.membership.met(&hello);
    if !shared.wait_until_admitted(&hello.from).await || admit(&shared, &hello).is_err() {
        return;
    }
    frames.expect(theirs);
    match hello.purpose {
        Purpose::Link => {
            shared.membership.called(&hello);
            let reader = LinkReader { stream, frames, mac: ours, server_id, node_id: hello.from.node_id };
            receive_frames(shared, reader, (address, route), hello).await;
        }
        // An offer on an offered connection has no use.
        Purpose::Offer => {}
        Purpose::Snapshot => {
            let Ok(_sending) = Arc::clone(&shared.sending).try_acquire_owned() else {
                // The peer retries.
                return;
            };
            if socket::extend_timeout(&stream).is_ok() {
                snapshot_transfer::serve(&shared, &mut stream, &mut frames, ours, server_id).await;
            }
        }
        Purpose::Question => {
            request::serve(&shared, RequestConnection { stream, frames, mac: ours }, &hello.from).await
        }
    }
}

/// Checks that a peer does not conflict with the connected ones.
fn admit(shared: &Shared, hello: &Hello) -> Result<(), Refusal> {
    shared.check_node_is_unique(hello)?;
    shared.connected.borrow().admit(hello)
}

/// Performs the peer handshake. Returns `None` if the connection must be closed.
async fn accept_peer(
    shared: &Shared,
    mut stream: Stream,
    frames: &mut FrameReader,
    address: SocketAddr,
) -> Result<Option<(Stream, InboundPeer)>, HandshakeError> {
    let peer = accept_handshake(shared, &mut stream, frames, address).await?;
    Ok(peer.map(|peer| (stream, peer)))
}

/// Performs the accepting side of the peer handshake. Returns `None` if the connection must be closed.
async fn accept_handshake(
    shared: &Shared,
    stream: &mut Stream,
    frames: &mut FrameReader,
    address: SocketAddr,
) -> Result<Option<InboundPeer>, HandshakeError> {
    let HandshakeMessage { greeting: hello, payload, shown } = handshake::read_hello(stream, frames).await?;
    let mut mine = shared.hello(hello.from.server_id, hello.purpose);
    let secrets = shared.trust.secrets();
    let common = shown.as_ref().and_then(|shown| shown.in_hello(&payload, &secrets));
    let secured = certificate::check(shared, stream, address, hello.from.server_id).await;
    let is_wanted = hello.purpose == Purpose::Offer && shared.offers.are_wanted(hello.from.server_id);
    let offer = is_wanted.then(|| Origin::of(shared, stream, address, hello.from.server_id));
    let lacks_secret = shown.as_ref().is_some_and(|shown| !shown.has_secret());
    let is_trusted = common.is_some() || !shared.trust.is_required();
    let checked = secured.and_then(|()| check_compatibility(&mine, &hello)).and_then(|version| {
        match offer {
            // The only use of such an offer is to deliver the secret.
            Some(origin) if lacks_secret && shared.trust.secret_to_deliver().is_some() => {
                let is_allowed = origin.may_receive_secret(shared, &hello.from);
                is_allowed.then_some(()).ok_or_else(|| offers::secret_refusal(hello.from.server_id))?;
            }
            _ if common.is_none() => shared.trust.admit_unproven(&mine, &hello, shown.as_ref())?,
            _ => {}
        }
        if hello.purpose == Purpose::Offer
            && let Err(refusal) = shared.check_offer(&hello.from, address.ip())
        {
            if is_trusted {
                shared.emit(PeerEvent::Misplaced { reason: refusal.reason.clone() });
            }
            return Err(refusal);
        }
        let standing = shared.standing(&hello)?;
        admit(shared, &hello)?;
        Ok((version, standing))
    });
    let (version, standing) = match checked {
        Ok(agreed) => agreed,
        Err(mut refusal) => {
            // The peer's server is gone from this address, which is no conflict for either side.
            if refusal.code == RefusalCode::OtherCluster
                && shared.membership.is_stranger(&hello, shared.server_id())
            {
                refusal.code = RefusalCode::OtherServer;
            }
            if let (RefusalCode::OtherCluster, true, Some(cluster_id)) =
                (refusal.code, is_trusted, hello.from.cluster_id)
            {
                shared.emit(PeerEvent::Elsewhere { server_id: hello.from.server_id, cluster_id });
            }
            if refusal.code == RefusalCode::OtherCluster && !shared.membership.has_leader() {
                refusal.code = RefusalCode::LeaderlessCluster;
            }
            refuse(shared, stream, address, &hello, refusal).await;
            return Ok(None);
        }
    };
    let we_are_initialized = mine.from.cluster_id.is_some();
    let (identity, is_member) = (mine.from.identity(), standing == PeerStatus::Member);
    if !is_trusted {
        // Only members learn addresses and the length of the log.
        mine.from = Myself { members: String::new(), last_index: 0, last_term: 0, ..mine.from };
    }
    let mut answer = Greeting::Answer { hello: mine, version, standing }.encode();
    let mut macs = [None, None];
    if shown.is_some() {
        let wants = shared.trust.is_provisional(common) && shared.trust.wants();
        let ephemeral_key = proof::append_answer_proof(&mut answer, &payload, common, wants)?;
        handshake::send_greeting(stream, &answer).await?;
        let message = handshake::read_confirmation(stream, frames).await?;
        let transcript = Transcript::new(&payload, &answer);
        if let Some(secret) = common.filter(|secret| transcript.is_confirmed(secret, &message)) {
            macs = transcript.macs(secret).map(Some);
        } else if let Some(secret) =
            ephemeral_key.and_then(|ephemeral_key| transcript.decrypt_secret(&message, ephemeral_key))
        {
            shared.trust.add_unconfirmed(secret);
            // Dial the sender to confirm that the secret is the ensemble's.
            shared.wake_dialer(hello.from.server_id);
            return Ok(None);
        } else if common.is_some() {
            return Err(HandshakeError::NotConfirmed);
        }
    } else {
        handshake::send_greeting(stream, &answer).await?;
    }
    // A change of identity or membership closes the registered links, but this one was not registered yet. The peer
    // reconnects and receives the new status.
    let has_left = is_member && !matches!(shared.standing(&hello), Ok(PeerStatus::Member));
    if has_left || shared.identity() != identity {
        return Ok(None);
    }
    let offer = offer.filter(|origin| match shared.trust.is_required() {
        true => common.is_some() || lacks_secret && origin.may_receive_secret(shared, &hello.from),
        // An uninitialized server joins the cluster that answers its Hello.
        false => we_are_initialized || origin.identifies_host(),
    });
    if hello.purpose == Purpose::Offer && offer.is_none() {
        return Ok(None);
    }
    Ok(Some(InboundPeer { hello, we_are_initialized, is_trusted, macs, offer }))
}

/// Logs a refusal and sends it to the peer.
async fn refuse(shared: &Shared, stream: &mut Stream, address: SocketAddr, hello: &Hello, refusal: Refusal) {
    let server_id = hello.from.server_id;
    if shared.should_log(Subject::From(server_id), &refusal.reason)
        && let Some(text) = log_rate_limit::due(Line::warning("rejected a peer connection"))
    {
        tracing::warn!(server = server_id.get(), %address, "{text}: {refusal}");
    }
    // The connection is closed whether or not the refusal arrives.
    let _ = handshake::send_greeting(stream, &Greeting::Refusal(refusal).encode()).await;
}

/// Receives frames until the link closes.
async fn receive_frames(
    shared: Rc<Shared>,
    mut reader: LinkReader<Stream>,
    (address, route): (SocketAddr, Route),
    hello: Hello,
) {
    let server_id = hello.from.server_id;
    if route == Route::Offered && shared.should_log(Subject::Offer(server_id), "used") {
        tracing::warn!(
            server = server_id.get(),
            "server {server_id} cannot connect to this server, and uses connections that this server opens; unless \
             that is intended, {}",
            offers::REMEDY
        );
    }
    let is_proven = reader.frames.is_marked();
    socket::tune_resumable(&reader.stream);
    let inbox = shared.connected.borrow_mut().inbox(&hello.from, is_proven, 2 * shared.settings.queue_bytes);
    let task = spawn_local({
        let (shared, inbox, peer) = (Rc::clone(&shared), Rc::clone(&inbox), hello.from.clone());
        async move {
            let deliver = |event| {
                assert!(
                    shared.is_admitted(&peer),
                    "invariant 4e: only the process at a server's address is read"
                );
                shared.emit(event);
            };
            let Err(error) = reader.run(&inbox, deliver).await;
            match error {
                ReadError::Bad(_) | ReadError::Link(BadLinkFrame::Unexpected { .. }) => {
                    if shared.should_log(Subject::From(server_id), &error.to_string()) {
                        tracing::error!(
                            server = server_id.get(),
                            %address,
                            "received corrupt data from a server, closing the connection: {error}; if this \
                             recurs, check for faulty memory or network hardware between the two"
                        );
                    }
                }
                // The loss of the outbound link is logged at a higher level.
                error => {
                    tracing::debug!(server = server_id.get(), %address, "inbound peer connection closed: {error}")
                }
            }
        }
    });
    let number =
        shared.connected.borrow_mut().register(&hello, (address, route), is_proven, task.abort_handle());
    if shared.mark_resolved(Subject::From(server_id)) {
        tracing::info!(server = server_id.get(), %address, "peer connections are accepted again");
    }
    // The link is closed whether the task finished or was aborted.
    let _ = task.await;
    shared.connected.borrow_mut().unregister(server_id, number);
    // Keeps the inbox, because the end of a connection may arrive before the handshake of its replacement.
    tokio::time::sleep(handshake::HANDSHAKE_TIMEOUT).await;
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;

    use super::*;
    use crate::inbound_links::InboundLinks;

    fn endless() -> AbortHandle {
        tokio::spawn(std::future::pending::<()>()).abort_handle()
    }

    #[tokio::test]
    async fn unauthenticated_and_unwanted_links_are_closed() {
        let (mut connected, tasks) = (InboundLinks::default(), [(); 3].map(|()| endless()));
        for (id, task) in (1..).zip(&tasks) {
            connected.register(
                &crate::testing::hello(id, ""),
                (([127, 0, 0, 1], 1).into(), Route::Dialed),
                id > 1,
                task.clone(),
            );
        }
        let ended = async || {
            yield_now().await;
            tasks.each_ref().map(AbortHandle::is_finished)
        };
        connected.close_unproven();
        assert_eq!(ended().await, [true, false, false]);
        connected.keep(|server| server == 3.into());
        assert_eq!(ended().await, [true, true, false]);
    }

    #[tokio::test]
    async fn a_link_that_has_proven_nothing_ends_some_time_after_a_secret_is_agreed() {
        let agree = |unauthenticated_grace| {
            let (mut shared, _) = crate::tests::shared();
            shared.unauthenticated_grace = unauthenticated_grace;
            let (shared, link) = (Rc::new(shared), tokio::spawn(std::future::pending::<()>()));
            let (hello, address) = (crate::testing::hello(2, ""), ([127, 0, 0, 1], 1).into());
            shared.connected.borrow_mut().register(
                &hello,
                (address, Route::Dialed),
                false,
                link.abort_handle(),
            );
            shared.has_agreed();
            link
        };
        let test = async {
            let [early, late] = [Duration::from_secs(3_600), Duration::from_millis(1)].map(agree);
            let ended = tokio::time::timeout(ostler_platform::testing::TEST_TIMEOUT, late).await;
            assert!(ended.unwrap().unwrap_err().is_cancelled() && !early.is_finished());
        };
        tokio::task::LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn the_oldest_pending_handshake_is_evicted_and_completed_ones_do_not_count() {
        let pending = Rc::new(PendingHandshakes::default());
        let come = |_| {
            let (pending_handshake, task) = (pending.next(), endless());
            pending.tasks.borrow_mut().insert(pending_handshake.number, task.clone());
            (pending_handshake, task)
        };
        let mut crowd: Vec<_> = (0..STRANGERS).map(come).collect();
        crowd.remove(0);
        assert!(pending.evict_oldest().is_none());
        crowd.push(come(0));
        assert_eq!(pending.evict_oldest().unwrap().id(), crowd[0].1.id());
    }
}
