//! Detects a quorum port that no other host can reach.

use std::net::SocketAddr;

use ostler_types::ServerId;

use crate::shared::Shared;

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
