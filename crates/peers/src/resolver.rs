//! Resolves the host names of peers, and falls back to their last addresses while DNS fails or is slow.
//!
//! A name has at most one lookup at a time, which runs to its end even if no caller waits for it. A late answer thus serves the next
//! attempt, however slow the name servers are.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::membership::PeerAddress;

/// Time to wait for the first lookup of a name, before the delay is reported and the server's other names are tried.
const FIRST_TIMEOUT: Duration = Duration::from_secs(4);
/// Time to wait for a later lookup.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for which a result counts as current: twice glibc's timeout for one name server.
const CURRENT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Resolver {
    names: RefCell<HashMap<PeerAddress, Rc<Name>>>,
}

/// The result of the last successful lookup of a name.
#[derive(Clone)]
pub(crate) struct Resolved {
    pub addresses: Vec<SocketAddr>,
    /// `None` if a later lookup has failed.
    at: Option<Instant>,
}

#[derive(Default)]
struct Name {
    state: RefCell<NameState>,
    finished: Notify,
}

#[derive(Default)]
struct NameState {
    /// An error only if no lookup has succeeded. `None` until the first has finished.
    result: Option<Result<Resolved, String>>,
    is_running: bool,
}

impl Resolved {
    /// False if the addresses may belong to another host by now.
    pub fn is_current(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < CURRENT)
    }
}

impl Resolver {
    /// Resolves `name` with the system's resolver. Fails only if no lookup of the name has succeeded.
    pub async fn resolve(&self, name: &PeerAddress) -> io::Result<Resolved> {
        self.resolve_with(name, lookup(name.clone())).await
    }

    /// Returns the addresses of `name` without a lookup, if they are current.
    pub fn current(&self, name: &PeerAddress) -> Vec<SocketAddr> {
        self.known(name).filter(Resolved::is_current).map(|known| known.addresses).unwrap_or_default()
    }

    /// Returns the result of the last successful lookup of `name`.
    pub fn last(&self, name: &PeerAddress) -> Vec<SocketAddr> {
        self.known(name).map(|known| known.addresses).unwrap_or_default()
    }

    /// Whether `name` has no current addresses, and a lookup is running. Nothing is then known about the location of its server.
    pub fn is_pending(&self, name: &PeerAddress) -> bool {
        self.names.borrow().get(name).is_some_and(|name| name.state.borrow().is_running)
            && self.current(name).is_empty()
    }

    /// Forgets the names that are not `wanted`.
    pub fn keep(&self, wanted: impl Fn(&PeerAddress) -> bool) {
        self.names.borrow_mut().retain(|name, _| wanted(name));
    }

    pub(crate) async fn resolve_with(
        &self,
        name: &PeerAddress,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static,
    ) -> io::Result<Resolved> {
        let name = Rc::clone(self.names.borrow_mut().entry(name.clone()).or_default());
        let finished = name.finished.notified();
        let is_new = !std::mem::replace(&mut name.state.borrow_mut().is_running, true);
        if is_new {
            let name = Rc::clone(&name);
            spawn_local(async move { name.finish(lookup.await) });
        }
        let is_first = name.state.borrow().result.is_none();
        if is_first || is_new {
            // The lookup continues after a timeout.
            let _ = timeout(if is_first { FIRST_TIMEOUT } else { REFRESH_TIMEOUT }, finished).await;
        }
        let result = name.state.borrow().result.clone();
        let pending = "the lookup is slow, and continues; remedy, if this recurs: check that each name server in \
                       /etc/resolv.conf answers";
        result.ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, pending))?.map_err(io::Error::other)
    }

    fn known(&self, name: &PeerAddress) -> Option<Resolved> {
        self.names.borrow().get(name)?.state.borrow().result.clone()?.ok()
    }
}

impl Name {
    fn finish(&self, found: io::Result<Vec<SocketAddr>>) {
        let mut state = self.state.borrow_mut();
        state.result = Some(match (found, state.result.take()) {
            (Ok(addresses), _) if !addresses.is_empty() => {
                Ok(Resolved { addresses, at: Some(Instant::now()) })
            }
            (_, Some(Ok(last))) => Ok(Resolved { at: None, ..last }),
            (Ok(_), _) => Err("it has no address".to_owned()),
            (Err(error), _) => Err(error.to_string()),
        });
        state.is_running = false;
        self.finished.notify_waiters();
    }
}

/// Asks the system's resolver, whose configuration limits the duration.
pub(crate) async fn lookup(address: PeerAddress) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((address.host.as_str(), address.port)).await?.collect())
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;
    use tokio::task::{LocalSet, yield_now};

    use super::*;

    fn name() -> PeerAddress {
        PeerAddress { host: "peer".to_owned(), port: 1 }
    }

    fn at(host: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, host], 1))]
    }

    fn failure() -> impl Future<Output = io::Result<Vec<SocketAddr>>> {
        ready(Err(io::Error::other("no DNS")))
    }

    #[tokio::test]
    async fn the_last_addresses_are_used_while_lookups_fail_or_hang() {
        let (resolver, name) = (Resolver::default(), name());
        let test = async {
            assert!(resolver.resolve_with(&name, failure()).await.is_err());
            for host in [1, 2] {
                assert_eq!(
                    resolver.resolve_with(&name, ready(Ok(at(host)))).await.unwrap().addresses,
                    at(host)
                );
                let stale = resolver.resolve_with(&name, failure()).await.unwrap();
                assert!(stale.addresses == at(host) && !stale.is_current());
                assert_eq!(resolver.current(&name), []);
            }
            assert_eq!(resolver.resolve_with(&name, pending()).await.unwrap().addresses, at(2));
            resolver.keep(|_| false);
            assert!(resolver.resolve_with(&name, failure()).await.is_err());
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn an_answer_that_arrives_after_its_caller_has_left_serves_the_next() {
        for has_failed_before in [false, true] {
            let (resolver, name, (answer, late)) = (Resolver::default(), name(), oneshot::channel());
            let test = async {
                if has_failed_before {
                    assert!(resolver.resolve_with(&name, failure()).await.is_err());
                }
                let slow = resolver.resolve_with(&name, async { late.await.unwrap() });
                assert!(!matches!(timeout(Duration::ZERO, slow).await, Ok(Ok(_))));
                assert!(resolver.is_pending(&name));
                answer.send(Ok(at(1))).unwrap();
                while resolver.is_pending(&name) {
                    yield_now().await;
                }
                let found = resolver.resolve_with(&name, pending()).await.unwrap();
                assert!(found.addresses == at(1) && found.is_current() && !resolver.is_pending(&name));
            };
            LocalSet::new().run_until(test).await;
        }
    }
}
