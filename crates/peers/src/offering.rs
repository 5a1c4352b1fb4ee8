//! Offers connections to a server that this one can dial, but that does not connect in return. The other end is in
//! [`offers`](crate::offers).

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::dialer::{DialError, Dialer, connect_to_any};
use crate::frame::FrameReader;
use crate::hello::{MAX_GREETING_BYTES, Purpose, RefusalCode};
use crate::shared::{Shared, Subject};
use crate::{PeerEvent, PeerTarget, incoming};

/// Interval for checking whether the peer has a link to this server. It is the dialer's longest backoff.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive checks without a link before a connection is offered.
const CHECKS_BEFORE_OFFER: u32 = 2;

/// Runs the dialer, and offers connections beside it, until it is aborted or the server stops.
pub(crate) async fn run_beside(dialer: Dialer, shared: Rc<Shared>, target: Rc<RefCell<PeerTarget>>) {
    let has_answered = dialer.has_answered();
    tokio::select! {
        biased;
        () = dialer.run() => {}
        never = keep_offering(&shared, &target, &has_answered) => match never {},
    }
}

/// Keeps one unused connection open to the target while that has no link of its own to this server.
async fn keep_offering(
    shared: &Rc<Shared>,
    target: &RefCell<PeerTarget>,
    has_answered: &Cell<bool>,
) -> Infallible {
    let server_id = target.borrow().server_id;
    let mut checks = 0_u32;
    loop {
        sleep(CHECK_INTERVAL).await;
        let is_missing = has_answered.get() && !shared.connected.borrow().has_dialed(server_id);
        checks = if is_missing { checks.saturating_add(1) } else { 0 };
        let is_one_way = checks >= CHECKS_BEFORE_OFFER && offer_while_used(shared, target).await;
        shared.links.set_one_way(server_id, is_one_way);
    }
}

/// Offers one connection after another until one ends unused. Returns whether the peer needs one but refuses it.
async fn offer_while_used(shared: &Rc<Shared>, target: &RefCell<PeerTarget>) -> bool {
    loop {
        let target = target.borrow().clone();
        let server_id = target.server_id;
        let mut connection = match connect_to_any(shared, &target, None, Purpose::Offer).await {
            Ok(connection) => connection,
            Err(DialError::RefusedByThem { refusal, .. }) if refusal.code == RefusalCode::Unreachable => {
                if shared.should_log(Subject::Offer(server_id), &refusal.reason) {
                    tracing::warn!(server = server_id.get(), "{refusal}");
                }
                shared.emit(PeerEvent::Unreachable { reason: refusal.reason });
                return true;
            }
            // The dialer reports other failures.
            Err(_) => return false,
        };
        shared.links.set_one_way(server_id, false);
        let mut frames = FrameReader::new(MAX_GREETING_BYTES);
        // A peer that can dial this server closes the connection.
        if connection.confirm().await.is_err() || frames.fill(&mut connection.stream).await.is_err() {
            return false;
        }
        spawn_local(incoming::receive_offered(
            Rc::clone(shared),
            connection.stream,
            frames,
            connection.address,
        ));
    }
}
