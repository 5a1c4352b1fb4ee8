//! State shared by the HTTP handlers.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use hyper::HeaderMap;
use ostler_engine::{AuthSettings, peer_id};
use ostler_types::AuthId;
use tokio::sync::Semaphore;

use super::Client;
use super::access::{Caller, Denial, Need, Policy, forwarded};
use crate::credentials::Credentials;
use crate::handle::ServerHandle;
use crate::health::overview::Overview;
use crate::history::History;
use crate::next_start::NextStart;
use crate::views::Caches;
use crate::views::reconfigurations::Reconfigurations;

/// Maximum concurrent connections to the admin port. A browser opens six.
pub const ADMIN_CONNECTIONS: usize = 64;

/// Maximum number of blocking queries that run concurrently. Further queries wait.
const MAX_BLOCKING_QUERIES: usize = 8;

/// Maximum number of responses that are streamed from a blocking thread. Further ones wait for a limited time.
pub(super) const MAX_STREAMS: usize = 2;

/// The context, set once the server has loaded its data. The HTTP port is served before that.
pub type ContextSlot = Arc<OnceLock<Arc<Context>>>;

/// A handle to the running server, with the caches and access control of the HTTP interface.
pub struct Context {
    pub server: Arc<ServerHandle>,
    pub history: Arc<History>,
    pub next_start: Arc<NextStart>,
    pub(super) caches: Caches,
    pub(super) reconfigurations: Reconfigurations,
    pub(super) credentials: Arc<Credentials>,
    pub(super) policy: Policy,
    query_permits: Arc<Semaphore>,
    scrape_permit: Arc<Semaphore>,
    pub(super) stream_permits: Arc<Semaphore>,
    /// Limits the API to half of the blocking queries, so that requests waiting for unreachable servers do not delay
    /// metrics and health checks.
    pub(super) api_permits: Arc<Semaphore>,
    /// Limits the requests that wait for changes to half of the connections. The others stay available for probes and metrics.
    pub(super) follower_permits: Semaphore,
}

impl Context {
    pub fn new(server: Arc<ServerHandle>, settings: AuthSettings, policy: Policy) -> Context {
        let credentials = Arc::new(Credentials::new(settings, server.audit.clone()));
        Context {
            history: Arc::new(History::new(server.clone())),
            next_start: Arc::new(NextStart::new(server.clone(), credentials.clone())),
            server,
            caches: Caches::new(),
            reconfigurations: Reconfigurations::default(),
            credentials,
            policy,
            query_permits: Arc::new(Semaphore::new(MAX_BLOCKING_QUERIES)),
            scrape_permit: Arc::new(Semaphore::new(1)),
            stream_permits: Arc::new(Semaphore::new(MAX_STREAMS)),
            api_permits: Arc::new(Semaphore::new(MAX_BLOCKING_QUERIES / 2)),
            follower_permits: Semaphore::new(ADMIN_CONNECTIONS / 2),
        }
    }

    pub(super) fn overview(&self) -> Arc<Overview> {
        self.caches.overview.get(|| Overview::gather(&self.server, &self.history.journal))
    }

    pub(super) fn check(&self, need: Need, caller: &Caller) -> Result<(), Denial> {
        self.policy.check(need, caller, &self.credentials.settings())
    }

    /// Whether anyone may learn the names of the top-level znodes. May block on the state lock.
    pub(super) fn has_public_namespaces(&self) -> bool {
        self.policy.lists(ostler_config::Word::Mntr) || self.server.metrics.has_open_root()
    }

    pub(super) fn client_address(&self, headers: &HeaderMap, client: &Client) -> IpAddr {
        forwarded::client_address(headers, client, self.server.config.auth.is_behind_proxy)
    }

    /// Returns `identities` with the client's address, which the audit log records even if it is no identity.
    pub(super) fn for_audit(
        &self,
        identities: &[AuthId],
        headers: &HeaderMap,
        client: &Client,
    ) -> Vec<AuthId> {
        let others = identities.iter().filter(|id| id.scheme != "ip").cloned();
        std::iter::once(peer_id(self.client_address(headers, client))).chain(others).collect()
    }

    /// Runs `query` on the blocking thread pool, so that it does not stall the HTTP thread.
    pub(super) async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&Context) -> T + Send + 'static,
    ) -> T {
        self.run_with_permit(&self.query_permits, query).await
    }

    /// Like [`run_blocking`](Self::run_blocking), for a scrape of the metrics, which must not queue behind other queries.
    pub(super) async fn run_scrape<T: Send + 'static>(
        self: &Arc<Self>,
        scrape: impl FnOnce(&Context) -> T + Send + 'static,
    ) -> T {
        self.run_with_permit(&self.scrape_permit, scrape).await
    }

    async fn run_with_permit<T: Send + 'static>(
        self: &Arc<Self>,
        permits: &Arc<Semaphore>,
        query: impl FnOnce(&Context) -> T + Send + 'static,
    ) -> T {
        // If the client disconnects while this waits for a permit, the query is never started.
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let context = self.clone();
        let work = move || {
            let _permit = permit;
            query(&context)
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(result) => result,
            // The error is always a panic: a query is cancelled only at shutdown, which drops this task first.
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}
