//! Opens listening sockets, and explains bind errors.

use std::collections::BTreeSet;
use std::io::{Error, ErrorKind};
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::num::NonZeroU32;
use std::time::Duration;

use ostler_types::ServerId;
use socket2::{Domain, Protocol, Socket, Type};

use crate::address::ListenAddress;

/// A failure to listen on a port. The message includes a remedy.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot listen on {address}{}: {source}; {}{}",
    port_use.purpose(), remedy(*port_use, source), myid_hint(*member, source)
)]
pub struct ListenError {
    port_use: PortUse,
    address: String,
    source: Error,
    /// This server's id, if it is in an ensemble.
    member: Option<ServerId>,
    is_missing_address: bool,
}

impl ListenError {
    /// Whether the name does not resolve, or this machine has none of its addresses.
    pub fn is_missing_address(&self) -> bool {
        self.is_missing_address
    }

    /// Adds the server id to the error, since a wrong id selects another server's addresses.
    pub fn of_member(self, id: ServerId) -> ListenError {
        ListenError { member: Some(id), ..self }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum PortUse {
    /// `clientPort`.
    Clients,
    /// `linearizableClientPort`.
    Linearizable,
    /// `secureClientPort`.
    Secure,
    /// `metricsProvider.httpPort`.
    Metrics,
    /// `admin.serverPort`.
    Admin,
    /// The quorum port.
    Servers,
    /// The port that coordinates a live migration.
    Move,
    /// The client port of `ostler proxy`.
    Proxy,
    /// The HTTP port of `ostler proxy`.
    ProxyHttp,
}

impl PortUse {
    fn purpose(self) -> &'static str {
        match self {
            PortUse::Clients | PortUse::Proxy => "",
            PortUse::Linearizable => " for linearizable reads",
            PortUse::Secure => " for TLS",
            PortUse::Metrics | PortUse::ProxyHttp => " for metrics",
            PortUse::Admin => " for admin HTTP",
            PortUse::Servers => " for other servers",
            PortUse::Move => " for the live migration",
        }
    }

    /// Returns the names of the settings for the port and for the address.
    fn settings(self) -> (&'static str, &'static str) {
        match self {
            PortUse::Clients => ("clientPort or --listen", "clientPortAddress or --listen"),
            PortUse::Linearizable => ("linearizableClientPort", "clientPortAddress or --listen"),
            PortUse::Secure => ("secureClientPort", "secureClientPortAddress"),
            PortUse::Metrics => ("metricsProvider.httpPort", "metricsProvider.httpHost"),
            PortUse::Admin => ("admin.serverPort", "admin.serverAddress"),
            PortUse::Servers => ("this server's server.N line", "this server's server.N line"),
            PortUse::Move => ("ostler.move.portOffset", "this server's server.N line"),
            PortUse::Proxy => ("--listen", "--listen"),
            PortUse::ProxyHttp => ("--http", "--http"),
        }
    }
}

fn remedy(port_use: PortUse, error: &Error) -> String {
    let (port, address) = port_use.settings();
    match error.kind() {
        ErrorKind::AddrInUse if matches!(port_use, PortUse::Admin) => {
            format!(
                "another program is using this port: choose another port with {port}, or set \
                 admin.enableServer=false"
            )
        }
        ErrorKind::AddrInUse => {
            format!("another server is running there: stop it, or choose another port with {port}")
        }
        ErrorKind::PermissionDenied => {
            format!("ports below 1024 need privileges: choose another with {port}")
        }
        _ => {
            let everywhere = match port_use {
                PortUse::Servers | PortUse::Move => "0.0.0.0",
                PortUse::Proxy | PortUse::ProxyHttp => "*",
                _ => "none",
            };
            format!("{address} must name an address of this machine, or {everywhere} for every interface")
        }
    }
}

/// Returns a hint about `myid`: a copied one makes a server bind the addresses of another server.
fn myid_hint(member: Option<ServerId>, error: &Error) -> String {
    match (member, error.kind()) {
        (Some(id), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => format!(
            ". Also check that this is server {id}, as set by myid in dataDir or --id: if myid was copied \
             from that server, write this server's own id into it"
        ),
        _ => String::new(),
    }
}

/// Time between two attempts to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Number of attempts between two warnings.
const WARN_EVERY: u32 = 10;
/// Retries for port 0: the port that the system chose for one address may be in use at the next.
const ANY_PORT_RETRIES: u32 = 16;

/// Opens a non-blocking listener with the given `backlog` at every address of the host. If the name does not resolve or
/// the address is not available yet, makes up to `attempts` attempts.
pub fn bind(
    port_use: PortUse,
    address: &ListenAddress,
    backlog: i32,
    attempts: Option<NonZeroU32>,
) -> Result<Vec<TcpListener>, ListenError> {
    let mut tried = 0;
    loop {
        let (source, is_retryable) = match bind_all(address, backlog) {
            Ok(listeners) => return Ok(listeners),
            Err(Failure::Unavailable(source)) => (source, true),
            Err(Failure::Other(source)) => (source, false),
        };
        tried += 1;
        if !is_retryable || attempts.is_some_and(|most| tried >= most.get()) {
            return Err(ListenError {
                port_use,
                address: address.to_string(),
                source,
                member: None,
                is_missing_address: is_retryable,
            });
        }
        if tried % WARN_EVERY == 1 {
            tracing::warn!(
                %address,
                error = %source,
                attempts = attempts.map_or(0, NonZeroU32::get),
                "cannot listen on this address yet, retrying every second (electionPortBindRetry; 0 is \
                 unlimited)"
            );
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// A failed attempt to bind.
#[derive(Debug)]
enum Failure {
    /// The name does not resolve, or none of its addresses is local.
    Unavailable(Error),
    Other(Error),
}

fn bind_all(address: &ListenAddress, backlog: i32) -> Result<Vec<TcpListener>, Failure> {
    let Some(host) = &address.host else {
        return bind_wildcard(address.port, backlog).map(|listener| vec![listener]).map_err(Failure::Other);
    };
    let found: BTreeSet<SocketAddr> =
        (host.as_str(), address.port).to_socket_addrs().map_err(Failure::Unavailable)?.collect();
    let mut choices = ANY_PORT_RETRIES;
    loop {
        match bind_each(&found, backlog) {
            Err(Failure::Other(error))
                if error.kind() == ErrorKind::AddrInUse && address.port == 0 && choices > 0 =>
            {
                choices -= 1;
            }
            other => return other,
        }
    }
}

/// Listens on the same port at each usable address. The port must be free at all of them.
fn bind_each(addresses: &BTreeSet<SocketAddr>, backlog: i32) -> Result<Vec<TcpListener>, Failure> {
    let mut listeners: Vec<TcpListener> = Vec::new();
    let mut failed = Failure::Unavailable(Error::new(ErrorKind::NotFound, "the host has no address"));
    for &address in addresses {
        let mut address = address;
        if let Some(first) = listeners.first() {
            address.set_port(first.local_addr().map_err(Failure::Other)?.port());
        }
        match open(address, true, backlog) {
            Ok(listener) => listeners.push(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(Failure::Other(error)),
            Err(error) if is_unavailable(&error) => failed = Failure::Unavailable(error),
            Err(error) => failed = Failure::Other(error),
        }
    }
    if listeners.is_empty() { Err(failed) } else { Ok(listeners) }
}

/// Opens a dual-stack socket if IPv6 is available, and otherwise an IPv4 socket.
fn bind_wildcard(port: u16, backlog: i32) -> Result<TcpListener, Error> {
    match open(SocketAddr::from(([0u16; 8], port)), false, backlog) {
        Err(error) if error.kind() != ErrorKind::AddrInUse => {
            open(SocketAddr::from(([0u8; 4], port)), false, backlog)
        }
        other => other,
    }
}

/// Whether this machine lacks the address, or its whole family.
fn is_unavailable(error: &Error) -> bool {
    let no_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(no_family)
}

fn open(address: SocketAddr, only_v6: bool, backlog: i32) -> Result<TcpListener, Error> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    socket.set_nonblocking(true)?;
    Ok(TcpListener::from(socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listen(host: Option<&str>, port: u16) -> Result<Vec<TcpListener>, ListenError> {
        let address = ListenAddress { host: host.map(str::to_owned), port };
        bind(PortUse::Clients, &address, 1, NonZeroU32::new(1))
    }

    #[test]
    fn every_address_of_a_host_is_listened_on_at_one_port() {
        let addresses = ["127.0.0.1:0", "127.0.0.2:0", "192.0.2.1:0"].map(|address| address.parse().unwrap());
        let listeners = bind_each(&addresses.into(), 1).unwrap();
        let bound: Vec<SocketAddr> =
            listeners.iter().map(|listener| listener.local_addr().unwrap()).collect();
        let port = bound[0].port();
        let expected = ["127.0.0.1", "127.0.0.2"].map(|host| SocketAddr::new(host.parse().unwrap(), port));
        assert_eq!(bound, expected, "192.0.2.1 is nobody's");
    }

    #[test]
    fn an_address_that_cannot_be_used_does_not_keep_the_others_closed() {
        // A link-local address cannot be bound without a scope id.
        let addresses = ["127.0.0.1:0", "[fe80::1]:0"].map(|address| address.parse().unwrap());
        assert_eq!(bind_each(&addresses.into(), 1).unwrap().len(), 1);
    }

    #[test]
    fn a_port_that_is_taken_at_one_address_is_taken() {
        let taken = TcpListener::bind("127.0.0.2:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let addresses = ["127.0.0.1", "127.0.0.2"].map(|host| SocketAddr::new(host.parse().unwrap(), port));
        let refused = bind_each(&addresses.into(), 1).unwrap_err();
        assert!(
            matches!(&refused, Failure::Other(error) if error.kind() == ErrorKind::AddrInUse),
            "{refused:?}"
        );
        assert!(listen(None, port).is_err());
    }

    #[test]
    fn no_host_is_every_address_of_both_families() {
        let listeners = listen(None, 0).unwrap();
        let port = listeners[0].local_addr().unwrap().port();
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        if TcpListener::bind("[::1]:0").is_ok() {
            std::net::TcpStream::connect(("::1", port)).unwrap();
        }
    }

    #[test]
    fn a_copied_myid_is_named_where_it_may_be_the_cause() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = |host, port| listen(Some(host), port).unwrap_err();
        assert!(!error("127.0.0.1", port).to_string().contains("myid"), "a server alone has none");
        assert!(
            error("127.0.0.1", port)
                .of_member(2.into())
                .to_string()
                .contains("this is server 2, as set by myid")
        );
        // An address for documentation, which no machine has.
        assert!(error("192.0.2.1", 0).of_member(2.into()).to_string().contains("myid was copied"));
    }

    #[test]
    fn an_unavailable_address_is_reported_with_its_settings() {
        let refused = listen(Some("192.0.2.1"), 1).unwrap_err().to_string();
        assert!(refused.starts_with("cannot listen on 192.0.2.1:1: "), "{refused}");
        assert!(
            refused.contains("clientPortAddress or --listen must name an address of this machine"),
            "{refused}"
        );
    }
}
