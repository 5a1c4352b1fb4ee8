//! Lets a trial prove that its settings reach a server.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use mio::{Events, Poll, Token};
use ostler_platform::clock;
use ostler_tls::rustls::ClientConfig;
use ostler_types::time::Millis;

use crate::machine::{Name, Servers};
use crate::net::socket::Socket;
use crate::net::status_request::StatusRequest;

/// Time for the listed servers. Clients are served meanwhile.
const SEEDS_TIMEOUT: Millis = Millis(5_000);
/// Further time for the lookups of their names. glibc waits 5 s for a silent name server.
const LOOKUP_TIMEOUT: Millis = Millis(6_000);
/// Time for the discovered members. Clients wait meanwhile, and the running proxy ends the trial after a second.
const MEMBERS_TIMEOUT: Millis = Millis(600);

/// The ensemble of the first server that has answered, or the last failure.
pub(in crate::net) struct Probe {
    tls: Option<Arc<ClientConfig>>,
    result: Result<u64, String>,
}

impl Probe {
    pub(in crate::net) fn of_seeds(seeds: &[Name], tls: Option<Arc<ClientConfig>>) -> Probe {
        // A name that is slow to resolve must not use up the time of the others.
        let (sender, results) = std::sync::mpsc::channel();
        for name in seeds {
            let (sender, name, tls) = (sender.clone(), name.clone(), tls.clone());
            // The trial may have its answer already.
            std::thread::spawn(move || drop(sender.send(ask_seed(&name, tls.as_ref()))));
        }
        drop(sender);
        let (deadline, mut result) =
            (clock::now() + LOOKUP_TIMEOUT + SEEDS_TIMEOUT, Err(NO_RESPONSE.to_owned()));
        while result.is_err()
            && let Ok(next) = results.recv_timeout(clock::until(deadline, clock::now()))
        {
            result = next;
        }
        Probe { tls, result }
    }

    /// Asks all known addresses, unless a listed server has proved usable.
    pub(in crate::net) fn confirm(self, servers: &Servers) -> Result<(), String> {
        if self.result.as_ref().is_ok_and(|&ensemble| servers.may_use(ensemble)) {
            return Ok(());
        }
        let names = servers.names();
        let known = servers
            .iter()
            .map(|(_, server)| (&server.name, server.address))
            .filter(|(name, _)| names.contains(name));
        let members = ask(known, self.tls.as_ref(), MEMBERS_TIMEOUT, |ensemble| servers.may_use(ensemble));
        members.map(drop).map_err(|_| self.result.err().unwrap_or_else(|| FOREIGN.to_owned()))
    }
}

const NO_RESPONSE: &str = "no response in time";
const FOREIGN: &str = "a listed server belongs to another ensemble";

fn ask_seed(name: &Name, tls: Option<&Arc<ClientConfig>>) -> Result<u64, String> {
    let found = (&*name.host, name.port).to_socket_addrs().map_err(|error| format!("{name}: {error}"))?;
    ask(found.map(|address| (name, address)), tls, SEEDS_TIMEOUT, |_| true)
}

/// Requests the status from all addresses at once. Returns the first acceptable ensemble, or the last failure.
fn ask<'a>(
    addresses: impl Iterator<Item = (&'a Name, SocketAddr)>,
    tls: Option<&Arc<ClientConfig>>,
    timeout: Millis,
    accepts: impl Fn(u64) -> bool,
) -> Result<u64, String> {
    let (deadline, mut failure) = (clock::now() + timeout, NO_RESPONSE.to_owned());
    let (mut poll, mut events) = (Poll::new().map_err(|error| error.to_string())?, Events::with_capacity(16));
    let mut requests = slab::Slab::new();
    for (name, address) in addresses {
        match Socket::connect((&name.host, address), tls, poll.registry(), Token(requests.vacant_key())) {
            Ok(socket) => _ = requests.insert((name, StatusRequest::new(socket))),
            Err(error) => failure = format!("{name}: {error}"),
        }
    }
    while !requests.is_empty() && clock::now() < deadline {
        // After an error there are no events.
        let _ = poll.poll(&mut events, Some(clock::until(deadline, clock::now())));
        for event in &events {
            let Some((name, request)) = requests.get_mut(event.token().0) else { continue };
            request.socket.note(event);
            match request.advance() {
                Ok(None) => continue,
                Ok(Some(status)) if accepts(status.ensemble) => return Ok(status.ensemble),
                Ok(Some(_)) => failure = FOREIGN.to_owned(),
                Err(cause) => failure = format!("{name}: {cause}"),
            }
            requests.remove(event.token().0);
        }
    }
    Err(failure)
}
