//! HTTP for operators and their tools: the admin port, the local socket, and the port of `metricsProvider.httpPort`.
//!
//! ```text
//!  port --> connection slot --> connection --> routes --> handler --> response (charged to the body budget)
//!                                                            '--blocking query--> thread pool (ostler-ask)
//! ```
//!
//! Everything except blocking queries runs on one thread, `ostler-http`. A handler must therefore not wait for a
//! long-held lock, another thread or the disk. Use `Context::run_blocking` for such work.
//!
//! To add a page, write a module with a function that takes [`Routes`], and call it in [`admin_routes`]. That function
//! adds a handler for each method and path, as `metrics` does. A page that shows znodes, clients or settings must use
//! `Routes::add_guarded`. Every page needs a row in `crates/server/src/server/access_tests/http.txt`.

mod access;
mod activity;
pub mod api;
mod authentication;
mod body_budget;
mod commands;
mod connection;
mod connection_slots;
mod console;
mod context;
mod error;
mod health;
mod https;
mod local;
mod metrics;
mod port;
mod request;
mod response;
mod routes;
mod server;
mod session_api;

use std::time::Duration;

use ostler_config::AdminConfig;
use ostler_platform::startup::StartupStatus;

use access::Caller;
pub use access::{Need, Policy};
pub use context::{ADMIN_CONNECTIONS, Context, ContextSlot};
use error::{ApiError, Result};
pub use https::Https;
pub use local::{LocalSocket, local_routes};
pub use port::Limits;
pub use request::{Client, Request};
pub(crate) use response::{Response, reply};
pub use routes::Routes;
pub(crate) use routes::starting;
pub use server::HttpServer;
pub use session_api::SessionApi;

/// Maximum concurrent connections to the metrics port.
pub const SCRAPERS: usize = 32;
/// Limits of the metrics port. The timeout matches Prometheus's default scrape timeout.
pub const SCRAPER_LIMITS: Limits =
    Limits { connections: SCRAPERS, idle_timeout: Duration::from_secs(10), keep_alive: false };
/// Maximum concurrent HTTP connections to the local socket.
pub const LOCAL_CONNECTIONS: usize = 8;
const LOCAL_LIMITS: Limits =
    Limits { connections: LOCAL_CONNECTIONS, idle_timeout: Duration::from_secs(30), keep_alive: true };

pub fn admin_limits(config: &AdminConfig) -> Limits {
    Limits { connections: ADMIN_CONNECTIONS, idle_timeout: config.idle_timeout, keep_alive: true }
}

/// Returns the routes of the admin port. Until `context` is set, the health probes report whether `waits_for` has a reason.
pub fn admin_routes(config: &AdminConfig, context: ContextSlot, waits_for: &StartupStatus) -> Routes {
    let mut routes = Routes::new(context.clone());
    commands::add(&mut routes, &context, config);
    console::add(&mut routes);
    health::add(&mut routes, &context, waits_for);
    metrics::add(&mut routes, true);
    api::add(&mut routes);
    routes
}

/// Returns the routes of `metricsProvider.httpPort`. `process` adds the process metrics.
pub fn metrics_routes(context: ContextSlot, process: bool) -> Routes {
    let mut routes = Routes::new(context);
    metrics::add(&mut routes, process);
    routes
}
