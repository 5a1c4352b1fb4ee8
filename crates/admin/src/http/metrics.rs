//! `GET /metrics`: the table of metrics in Prometheus's format.

use hyper::{Method, StatusCode};

use super::response::plain;
use super::{Context, Request, Response, Routes, reply};
use crate::metrics::prometheus;

/// Registers `/metrics`, including the process metrics if `process` is set.
pub(super) fn add(routes: &mut Routes, process: bool) {
    routes.add_with_context(Method::GET, "/metrics", move |context, _: Request| async move {
        context.run_scrape(move |context| exposition(context, process)).await
    });
}

fn exposition(context: &Context, process: bool) -> Response {
    let mut rows = context.server.metrics.table();
    rows.extend(context.server.metrics.load_table());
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
