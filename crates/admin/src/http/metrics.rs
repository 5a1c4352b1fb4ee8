//! `GET /metrics`: the table of metrics in Prometheus's format.

use hyper::{Method, StatusCode};
use ostler_config::Word;

use super::authentication::admit;
use super::response::plain;
use super::{Context, Need, Request, Response, Routes, reply};
use crate::metrics::prometheus;

/// Registers `/metrics`, including the process metrics if `process` is set.
pub(super) fn add(routes: &mut Routes, process: bool) {
    routes.add_with_context(Method::GET, "/metrics", move |context, request: Request| async move {
        context
            .run_scrape(move |context| exposition(context, process, shows_namespaces(&request, context)))
            .await
    });
}

/// Whether the sender of a request may learn the names of the top-level znodes. May block on the state lock.
pub(super) fn shows_namespaces(request: &Request, context: &Context) -> bool {
    context.has_public_namespaces() || admit(Need::of(Word::Mntr), request, context).is_ok()
}

fn exposition(context: &Context, process: bool, has_namespaces: bool) -> Response {
    let mut rows = context.server.metrics.table_with(has_namespaces);
    rows.extend(context.server.metrics.load_table(has_namespaces));
    if process {
        rows.extend(context.server.metrics.process());
    }
    match prometheus::text(&rows) {
        Ok(text) => reply(StatusCode::OK, prometheus::CONTENT_TYPE, text),
        Err(error) => {
            tracing::error!(%error, "failed to encode the metrics");
            plain(StatusCode::INTERNAL_SERVER_ERROR, "failed to encode the metrics; see the server's log\n")
        }
    }
}
