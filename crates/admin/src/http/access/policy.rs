//! The access that routes require, and the conditions under which a caller has it.

use std::io;
use std::net::{IpAddr, TcpListener};

use hyper::Method;
use ostler_config::{ServerConfig, Whitelist, Word};
use ostler_engine::AuthSettings;
use ostler_tls::ClientAuth;

use super::caller::Caller;
use crate::http::Client;
use crate::http::error::ApiError;

/// The access that a route requires. All but `Nothing` require that a client port would accept the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Health and statistics, which probes and monitoring read without credentials.
    Nothing,
    /// A command that shows the server's state or settings, with its four-letter word if it has one.
    Report(Option<Word>),
    /// A command that lists sessions, lists paths regardless of their ACLs, or changes the server's statistics or logging.
    Restricted(Word),
    /// Reading or changing znodes, subject to their ACLs.
    Znodes,
    /// The super user or a user in `ostler.admins`.
    Admin,
    /// The super user.
    Super,
}

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    Unreachable,
    NoCertificate,
    WrongScheme,
    Unverified,
    Remote,
    NotWhitelisted,
    NotAdmin,
    NotSuper,
}

/// The conditions under which the client ports accept a peer.
#[derive(Debug)]
pub struct Policy {
    /// Addresses of the client ports that accept plain text.
    plain: Vec<IpAddr>,
    /// Addresses of the TLS-only client port.
    secure: Vec<IpAddr>,
    /// `ssl.clientAuth=need`.
    needs_certificate: bool,
    words: Whitelist,
    /// `ostler.http.anonymousZnodes`
    allows_anonymous: bool,
}

impl Need {
    /// The access to the same information as a four-letter word has.
    pub(crate) const fn of(word: Word) -> Need {
        if word.is_public() { Need::Report(Some(word)) } else { Need::Restricted(word) }
    }

    /// Whether a request with this method changes something, by rights that no ACL gives.
    pub(crate) fn is_action(self, method: &Method) -> bool {
        matches!(self, Need::Admin | Need::Super) && !method.is_safe()
    }
}

impl Policy {
    /// `ports` are the open client ports, each with a flag that says whether it is TLS-only.
    pub fn new(config: &ServerConfig, ports: &[(TcpListener, bool)]) -> io::Result<Policy> {
        let addresses = |is_secure: bool| {
            let ports = ports.iter().filter(|port| port.1 == is_secure);
            ports.map(|(port, _)| Ok(port.local_addr()?.ip().to_canonical())).collect::<io::Result<Vec<_>>>()
        };
        Ok(Policy {
            plain: addresses(false)?,
            secure: addresses(true)?,
            needs_certificate: config
                .tls
                .as_ref()
                .is_some_and(|tls| tls.settings.client_auth == ClientAuth::Need),
            words: config.words,
            allows_anonymous: config.admin.as_ref().is_some_and(|admin| admin.anonymous_znodes),
        })
    }

    /// Returns an address on which a client port listens.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        self.plain.iter().chain(&self.secure).next().copied()
    }

    /// Whether `4lw.commands.whitelist` has the word.
    pub(crate) fn lists(&self, word: Word) -> bool {
        self.words.allows(word)
    }

    /// Checks that a client port would accept a connection from this peer, before any login.
    pub(crate) fn check_connection(&self, client: &Client) -> Result<(), Denial> {
        if reaches(client, &self.plain) {
            Ok(())
        } else if !reaches(client, &self.secure) {
            Err(Denial::Unreachable)
        } else if self.needs_certificate && client.identities.is_empty() {
            Err(Denial::NoCertificate)
        } else {
            Ok(())
        }
    }

    pub(crate) fn check(&self, need: Need, caller: &Caller, auth: &AuthSettings) -> Result<(), Denial> {
        if need == Need::Nothing {
            return Ok(());
        }
        self.check_connection(&caller.client)?;
        // Client ports answer four-letter words without a login.
        if matches!(need, Need::Report(Some(word)) | Need::Restricted(word) if self.words.allows(word)) {
            return Ok(());
        }
        let require = |is_met: bool, denial| if is_met { Ok(()) } else { Err(denial) };
        require(auth.admits(&caller.identities), Denial::WrongScheme)?;
        let is_near = caller.client.is_local() && !caller.is_proxied;
        match need {
            Need::Nothing | Need::Report(_) => Ok(()),
            Need::Restricted(_) if is_near && caller.is_direct => Ok(()),
            // A verified identity is not enough: any client can add itself to the ACL of a znode that it creates.
            Need::Restricted(_) => require(auth.is_admin(&caller.identities), Denial::NotWhitelisted),
            Need::Znodes if caller.is_verified => Ok(()),
            Need::Znodes => {
                let is_open = auth.required.is_empty() && reaches(&caller.client, &self.plain);
                require(is_open && caller.is_direct, Denial::Unverified)?;
                require(is_near || self.allows_anonymous, Denial::Remote)
            }
            Need::Admin => require(auth.is_admin(&caller.identities), Denial::NotAdmin),
            Need::Super => require(caller.is_super(), Denial::NotSuper),
        }
    }
}

/// Whether a port that listens on `bound` is reachable at the address to which the peer has connected for HTTP.
fn reaches(client: &Client, bound: &[IpAddr]) -> bool {
    let local = client.local.to_canonical();
    // A socket on `::` also accepts IPv4.
    let is_wildcard = |address: &IpAddr| address.is_unspecified() && (address.is_ipv6() || local.is_ipv4());
    bound.iter().any(|address| client.is_local() || *address == local || is_wildcard(address))
}

impl Denial {
    pub(crate) fn error(self, caller: &Caller, auth: &AuthSettings) -> ApiError {
        match self {
            Denial::Unreachable => ApiError::not_allowed(
                "Permission denied: no client port listens on this address, so it serves only health \
                 checks and statistics.",
                "Connect to the address in clientPortAddress, or to localhost on the server's machine.",
            ),
            Denial::NoCertificate => ApiError::not_allowed(
                "Permission denied: this server requires a client certificate that ssl.trustStore trusts.",
                "Use HTTPS with such a certificate (admin.portUnification and admin.needClientAuth), or \
                 the ostler command.",
            ),
            Denial::WrongScheme => {
                let schemes = auth.required.join(" or ");
                caller
                    .refusal(&format!("Permission denied: this server requires authentication by {schemes}."))
            }
            Denial::Unverified => caller.refusal(
                "Permission denied: this request needs a certificate, or a user that an ACL or a setting \
                 names. Either the client ports require TLS or a login, or the request used a proxy or an \
                 unknown host name.",
            ),
            Denial::Remote => caller.refusal(
                "Permission denied: remote access to znodes needs a certificate, or a user that an ACL or \
                 a setting names. Set ostler.http.anonymousZnodes=true to allow anonymous access.",
            ),
            Denial::NotWhitelisted => caller.refusal(
                "Permission denied: except on localhost, this command needs the super user, a user in \
                 ostler.admins, or its word in 4lw.commands.whitelist.",
            ),
            Denial::NotAdmin => caller
                .refusal("Permission denied: log in as the super user, or add your user to ostler.admins."),
            Denial::NotSuper => caller.refusal("Permission denied: only the super user may do this."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(peer: &str, local: &str) -> Client {
        let address = (peer.parse::<IpAddr>().unwrap(), 50_000).into();
        Client { address, local: local.parse().unwrap(), is_encrypted: false, identities: [].into() }
    }

    #[test]
    fn a_port_is_reachable_at_its_address_and_from_its_machine() {
        for (peer, local, bound, expected) in [
            ("192.0.2.7", "192.0.2.1", "192.0.2.1", true),
            ("::ffff:192.0.2.7", "::ffff:192.0.2.1", "192.0.2.1", true),
            ("192.0.2.7", "192.0.2.1", "10.0.0.1", false),
            ("192.0.2.7", "192.0.2.1", "127.0.0.1", false),
            ("192.0.2.7", "192.0.2.1", "0.0.0.0", true),
            ("192.0.2.7", "192.0.2.1", "::", true),
            ("2001:db8::7", "2001:db8::1", "0.0.0.0", false),
            ("::ffff:127.0.0.1", "::ffff:127.0.0.1", "10.0.0.1", true),
            // A service mesh forwards remote peers from a loopback address.
            ("127.0.0.6", "192.0.2.1", "127.0.0.1", false),
        ] {
            assert_eq!(
                reaches(&client(peer, local), &[bound.parse().unwrap()]),
                expected,
                "{peer} {local} {bound}"
            );
        }
    }
}
