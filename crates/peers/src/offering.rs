//! Offers connections to a server that this one can dial, but that does not connect in return. The other end is in
//! [`offers`](crate::offers).

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ostler_types::ServerId;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::dialer::{DialError, OutboundConnection, connect_to_any};
use crate::frame::FrameReader;
use crate::hello::{MAX_GREETING_BYTES, Purpose, RefusalCode};
use crate::offers::OFFER_VERSION;
use crate::shared::{Shared, Subject};
use crate::{PeerEvent, PeerTarget, incoming};

/// Interval for checking whether the peer has a link to this server. It is the dialer's longest backoff.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive checks without a link before a connection is offered.
const CHECKS_BEFORE_OFFER: u32 = 2;
/// Number of such checks before a peer that takes no offers is reported. It may be loading its data.
const CHECKS_BEFORE_REPORT: u32 = 10;

/// The remedy for a server that its peers cannot dial.
pub(crate) const REMEDY: &str =
    "check that this server listens on the address in its server.N line and that no firewall blocks it";

/// The outcome of the last dial to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    None,
    /// The server answered, and may take offers.
    Current,
    /// The server answered with a version that has no offers.
    Older,
}

impl Contact {
    pub fn of(dialed: &Result<OutboundConnection, DialError>) -> Contact {
        match dialed {
            Ok(connection) if connection.version >= OFFER_VERSION => Contact::Current,
            Ok(_) => Contact::Older,
            // This server may lack the secret because it cannot be dialed. A refusal states no version.
            Err(DialError::RefusedByThem { refusal, .. }) if refusal.code == RefusalCode::Unproven => {
                Contact::Current
            }
            Err(_) => Contact::None,
        }
    }
}

/// Keeps one unused connection open to the target while that has no link of its own to this server.
pub(crate) async fn run(
    shared: &Rc<Shared>,
    target: &RefCell<PeerTarget>,
    contact: &Cell<Contact>,
) -> Infallible {
    let server_id = target.borrow().server_id;
    let mut checks = 0_u32;
    loop {
        sleep(CHECK_INTERVAL).await;
        let is_missing = contact.get() != Contact::None && !shared.connected.borrow().has_dialed(server_id);
        checks = if is_missing { checks.saturating_add(1) } else { 0 };
        let is_one_way = match contact.get() {
            Contact::Current if checks >= CHECKS_BEFORE_OFFER => offer_while_used(shared, target).await,
            Contact::Older if checks >= CHECKS_BEFORE_REPORT => report_older(shared, server_id),
            _ => false,
        };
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

/// Logs that a server of an older release does not connect. Returns false if it need not, because one of the two is
/// uninitialized.
fn report_older(shared: &Shared, server_id: ServerId) -> bool {
    let is_linked = shared.links.linked.lock().contains_key(&server_id);
    if is_linked && shared.should_log(Subject::Offer(server_id), "older") {
        tracing::warn!(
            server = server_id.get(),
            "this server can connect to server {server_id}, but that server does not connect in return, and its \
             release needs a connection in each direction; remedy: {REMEDY}, or upgrade server {server_id}"
        );
    }
    is_linked
}

/// Warns, once, if this server listens only on loopback although a peer's name has resolved to another host.
pub(crate) fn check_listener(shared: &Shared, server_id: ServerId, address: SocketAddr) {
    let ip = address.ip().to_canonical();
    if !ip.is_loopback()
        && !ip.is_unspecified()
        && let Some(own) = shared.loopback_listener.take()
    {
        tracing::warn!(
            "this server listens for other servers only on the loopback address {own}, but server {server_id} is at \
             {address} and cannot connect to that; remedy: if /etc/hosts maps this host's name to a loopback address, \
             as on Debian, map it to the address that the other servers use, or set quorumListenOnAllIPs=true"
        );
    }
}

#[cfg(test)]
mod tests {
    use ostler_platform::testing::Log;

    use super::*;

    #[test]
    fn a_loopback_listener_is_reported_once_if_a_peer_is_on_another_host() {
        let (log, (shared, _events)) = (Log::start(), crate::tests::shared());
        shared.loopback_listener.set(Some(([127, 0, 1, 1], 2888).into()));
        for (id, ip) in [(2, [127, 0, 0, 1]), (3, [0; 4]), (4, [192, 0, 2, 4]), (5, [192, 0, 2, 5])] {
            check_listener(&shared, id.into(), (ip, 2888).into());
        }
        let text = log.text();
        assert_eq!(text.matches("quorumListenOnAllIPs=true").count(), 1, "{text}");
        assert!(
            text.contains("loopback address 127.0.1.1:2888, but server 4 is at 192.0.2.4:2888"),
            "{text}"
        );
    }
}
