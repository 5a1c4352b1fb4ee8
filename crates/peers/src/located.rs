//! Ties each server to the process that was found at its address (decision 28).
//!
//! A copy of a server can dial in its name and prove its secret, but does not answer at its address. Both ends need an answer to
//! find each other, so a connection is not refused for this. It stays unread instead. Each end applies this rule, so two servers exchange
//! messages only while each has found the other.

use std::net::IpAddr;

use ostler_types::ServerId;
use tokio::time::timeout;

use crate::PeerAddress;
use crate::handshake::HANDSHAKE_TIMEOUT;
use crate::hello::{Myself, Refusal, RefusalCode};
use crate::shared::{Located, Shared};

impl Shared {
    /// Whether a link may carry the messages of this process (invariant 4e). Nothing that the process has stated is a reason to admit it.
    pub(crate) fn is_admitted(&self, peer: &Myself) -> bool {
        let (located, targets) = (self.located.borrow(), self.targets.borrow());
        located.get(&peer.server_id).zip(targets.get(&peer.server_id)).is_some_and(|(found, target)| {
            found.process == (peer.incarnation, peer.identity())
                && found.address.as_ref().is_none_or(|it| target.has(it))
        })
    }

    /// Records the process that has answered a server's dialer, and closes a link that is no longer admitted.
    pub(crate) fn locate(&self, peer: &Myself, address: Option<&PeerAddress>) {
        let found = Located { process: (peer.incarnation, peer.identity()), address: address.cloned() };
        self.located.borrow_mut().insert(peer.server_id, found);
        self.connected.borrow_mut().close_other_process(peer);
        if !self.is_admitted(peer) {
            // The address has been replaced during the dial.
            self.forget_location(peer.server_id);
        }
        self.location_changed.notify_waiters();
    }

    /// Stops reading the messages of a server until it is found again.
    pub(crate) fn forget_location(&self, server_id: ServerId) {
        self.located.borrow_mut().remove(&server_id);
        self.connected.borrow_mut().keep(|server| server != server_id);
    }

    /// Gives the dialer the time to find a process that has connected. Returns whether its messages may be read.
    pub(crate) async fn wait_until_admitted(&self, peer: &Myself) -> bool {
        let admitted = async {
            while !self.is_admitted(peer) {
                self.location_changed.notified().await;
            }
        };
        timeout(HANDSHAKE_TIMEOUT, admitted).await.is_ok()
    }

    /// Checks an offer from `source`. A process that is not dialed makes offers, so this refusal also tells a copy the cause.
    pub(crate) fn check_offer(&self, peer: &Myself, source: IpAddr) -> Result<(), Refusal> {
        let (mine, theirs, source) = (self.server_id(), peer.server_id, source.to_canonical());
        let (cause, setting) = match self.offers.location(peer, source) {
            Some(location) if !self.membership.admits(theirs, location) => (
                "where no server answers",
                format!(
                    ". If it can only dial out, as behind NAT, set quorum.acceptFromAnyAddress={theirs} on the other servers"
                ),
            ),
            None if self.links.linked.lock().contains_key(&theirs) && !self.is_admitted(peer) => {
                // The server's name may have a new IP address.
                self.wake_dialer(theirs);
                ("where another process answers", String::new())
            }
            _ => return Ok(()),
        };
        if let Some(home) = self.membership.homes(theirs).iter().find(|home| self.resolver.is_pending(home)) {
            let reason = format!(
                "server {mine} is waiting for the address of server {theirs}: its lookup of {} has not finished; remedy, \
                 if this persists: check that each name server in /etc/resolv.conf of server {mine} answers",
                home.host
            );
            return Err(Refusal { code: RefusalCode::Unreachable, reason });
        }
        let reason = format!(
            "a process at {source} runs as server {theirs}, but has no vote: it is not at the address that server {mine} \
             has for it, {cause}; if it is a copy, stop it. If its name has a new IP address, wait for DNS. If the \
             server has moved, change its address with reconfig or in the server.N lines of the others{setting}"
        );
        Err(Refusal { code: RefusalCode::Unreachable, reason })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_engine::identity::Location;
    use tokio::sync::oneshot;
    use tokio::task::{LocalSet, yield_now};

    use super::*;
    use crate::testing::myself;
    use crate::{Hello, KnownServers, PeerAddress, PeerStatus};

    /// Server 2 is a voter with a host name.
    struct Named(PeerAddress);

    impl KnownServers for Named {
        fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
            Ok(PeerStatus::Member)
        }

        fn homes(&self, _: ServerId) -> Vec<PeerAddress> {
            vec![self.0.clone()]
        }

        fn admits(&self, _: ServerId, location: Location) -> bool {
            location == Location::Listed
        }
    }

    #[tokio::test]
    async fn a_server_is_not_called_a_copy_while_the_lookup_of_its_name_is_pending() {
        let (name, (answer, late)) = (PeerAddress { host: "zk2".to_owned(), port: 1 }, oneshot::channel());
        let (mut shared, _events) = crate::tests::shared();
        shared.membership = Arc::new(Named(name.clone()));
        let reason = || shared.check_offer(&myself(2), [127, 0, 0, 2].into()).unwrap_err().reason;
        let test = async {
            let lookup = shared.resolver.resolve_with(&name, async { late.await.unwrap() });
            assert!(timeout(std::time::Duration::ZERO, lookup).await.is_err());
            shared.offers.dial_failed(2.into(), Vec::new());
            assert!(reason().contains("its lookup of zk2 has not finished") && !reason().contains("copy"));
            answer.send(Ok(vec![([127, 0, 0, 3], 1).into()])).unwrap();
            while shared.resolver.is_pending(&name) {
                yield_now().await;
            }
            assert!(reason().contains("if it is a copy"));
        };
        LocalSet::new().run_until(test).await;
    }
}
