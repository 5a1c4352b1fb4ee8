//! Resolves the host names of peers, and falls back to their last addresses while DNS fails or is slow.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::membership::PeerAddress;

/// Time to wait for a lookup if earlier addresses are known. The lookup continues, and serves the next attempt.
const PATIENCE: Duration = Duration::from_millis(200);
/// Time for which a result counts as current: twice the timeout of a lookup.
const CURRENT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Resolver {
    known: RefCell<HashMap<PeerAddress, Rc<RefCell<Resolved>>>>,
}

/// The result of the last successful lookup of a name.
#[derive(Clone)]
pub(crate) struct Resolved {
    pub addresses: Vec<SocketAddr>,
    /// `None` if a later lookup has failed.
    at: Option<Instant>,
    is_refreshing: bool,
}

impl Resolved {
    fn new(addresses: Vec<SocketAddr>) -> Resolved {
        Resolved { addresses, at: Some(Instant::now()), is_refreshing: false }
    }

    /// False if the addresses may belong to another host by now.
    pub fn is_current(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < CURRENT)
    }
}

impl Resolver {
    /// Resolves `name` with `lookup`. Fails only if no lookup of the name has succeeded.
    pub async fn resolve(
        &self,
        name: &PeerAddress,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static,
    ) -> io::Result<Resolved> {
        let Some(known) = self.known.borrow().get(name).cloned() else {
            let resolved = Resolved::new(lookup.await?);
            self.known.borrow_mut().insert(name.clone(), Rc::new(RefCell::new(resolved.clone())));
            return Ok(resolved);
        };
        if !std::mem::replace(&mut known.borrow_mut().is_refreshing, true) {
            let known = Rc::clone(&known);
            let refresh = spawn_local(async move {
                let found = lookup.await;
                let mut known = known.borrow_mut();
                match found {
                    Ok(addresses) if !addresses.is_empty() => *known = Resolved::new(addresses),
                    _ => (known.at, known.is_refreshing) = (None, false),
                }
            });
            let _ = timeout(PATIENCE, refresh).await;
        }
        Ok(known.borrow().clone())
    }

    /// Returns the addresses of `name` without a lookup, if they are current.
    pub fn current(&self, name: &PeerAddress) -> Vec<SocketAddr> {
        let known = self.known.borrow().get(name).map(|known| known.borrow().clone());
        known.filter(Resolved::is_current).map(|known| known.addresses).unwrap_or_default()
    }

    /// Returns the result of the last successful lookup of `name`.
    pub fn last(&self, name: &PeerAddress) -> Vec<SocketAddr> {
        self.known.borrow().get(name).map(|known| known.borrow().addresses.clone()).unwrap_or_default()
    }

    /// Forgets the names that are not `wanted`.
    pub fn keep(&self, wanted: impl Fn(&PeerAddress) -> bool) {
        self.known.borrow_mut().retain(|name, _| wanted(name));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn the_last_addresses_are_used_while_lookups_fail_or_hang() {
        let (resolver, name) = (Resolver::default(), PeerAddress { host: "peer".to_owned(), port: 1 });
        let at = |host| vec![SocketAddr::from(([127, 0, 0, host], 1))];
        let failure = || ready(Err(io::Error::other("no DNS")));
        let test = async {
            assert!(resolver.resolve(&name, failure()).await.is_err());
            for host in [1, 2] {
                assert_eq!(resolver.resolve(&name, ready(Ok(at(host)))).await.unwrap().addresses, at(host));
                let stale = resolver.resolve(&name, failure()).await.unwrap();
                assert!(stale.addresses == at(host) && !stale.is_current());
                assert_eq!(resolver.current(&name), []);
            }
            assert_eq!(resolver.resolve(&name, pending()).await.unwrap().addresses, at(2));
            resolver.keep(|_| false);
            assert!(resolver.resolve(&name, failure()).await.is_err());
        };
        tokio::task::LocalSet::new().run_until(test).await;
    }
}
