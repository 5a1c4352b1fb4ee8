//! State shared by the HTTP handlers.

use std::sync::{Arc, OnceLock};

use ostler_engine::AuthSettings;
use tokio::sync::Semaphore;

use super::api::{Api, Policy};
use super::{Authenticator, LoginThrottle};
use crate::handle::ServerHandle;

/// Maximum number of blocking queries that run concurrently. Further queries wait.
pub(super) const MAX_BLOCKING_QUERIES: usize = 8;

/// Maximum number of responses that are streamed from a blocking thread. Further ones wait for a limited time.
pub(super) const MAX_STREAMS: usize = 2;

/// The context, set once the server has loaded its data. The HTTP port is served before that.
pub type ContextSlot = Arc<OnceLock<Arc<Context>>>;

/// A handle to the running server, with the caches and access control of the HTTP interface.
pub struct Context {
    pub server: Arc<ServerHandle>,
    pub(crate) api: Api,
    pub(super) authenticator: Authenticator,
    pub(super) policy: Policy,
    query_permits: Arc<Semaphore>,
    scrape_permit: Arc<Semaphore>,
    pub(super) stream_permits: Arc<Semaphore>,
}

impl Context {
    pub fn new(server: Arc<ServerHandle>, settings: AuthSettings, policy: Policy) -> Context {
        let (is_behind_proxy, audit) = (server.config.auth.is_behind_proxy, server.audit.clone());
        Context {
            server,
            api: Api::default(),
            authenticator: Authenticator {
                settings: Arc::new(settings).into(),
                is_behind_proxy,
                login_throttle: LoginThrottle::new(audit),
            },
            policy,
            query_permits: Arc::new(Semaphore::new(MAX_BLOCKING_QUERIES)),
            scrape_permit: Arc::new(Semaphore::new(1)),
            stream_permits: Arc::new(Semaphore::new(MAX_STREAMS)),
        }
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
