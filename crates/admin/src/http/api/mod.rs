//! `/api/v1`: the JSON API through which the console and other programs inspect and change an ensemble
//! (docs/reference/http-api.md).
//!
//! ```text
//!  request --> access check --> cross-site check --> handler --> JSON
//!                                                    reads: the state, the other threads and the peers
//!                                                    writes: an in-process client session
//! ```
//!
//! Handlers may wait for other threads, so they run in `Context::run_blocking`. No handler holds the state lock for
//! longer than it takes to visit a few thousand znodes or a few hundred sessions. Frequently polled results are cached
//! in `views`.
//!
//! This file is the router. It imports the handlers, and they import nothing from it.

mod audit;
mod call;
mod connections;
mod events;
mod history;
mod hot;
mod leader;
mod load;
mod local_session;
mod login;
mod losses;
mod members;
mod overview;
mod peer_answers;
mod query;
pub(super) mod relay;
mod servers;
mod sessions;
mod tenants;
mod tree;

use std::future::ready;
use std::sync::Arc;

use hyper::{Method, StatusCode};

use self::call::{ApiResponse, Call, ROOT, resource};
use super::access::cross_site;
use super::{ApiError, Caller, Context, Need, Request, Response, Result, Routes, starting};
use crate::demand::Demand;

pub use self::peer_answers::join;

/// Allowance in a request body for everything except znode data.
const BODY_OVERHEAD: usize = 64 << 10;

type Handler = fn(&Call, &Caller, &Context) -> Result<ApiResponse>;
type Row = (&'static str, Method, Need, Demand, Handler);

/// Every resource below [`ROOT`], with the access and the memory that it requires. The rows of one resource are adjacent.
static RESOURCES: &[Row] = &[
    ("connections", Method::GET, Need::Admin, Demand::Sessions, connections::list),
    ("connections/*", Method::DELETE, Need::Super, Demand::Fixed, connections::close),
    ("drain", Method::POST, Need::Admin, Demand::Fixed, leader::drain),
    ("drain", Method::DELETE, Need::Admin, Demand::Fixed, leader::drain),
    // The handler leaves out the clients unless the caller is an administrator.
    ("events", Method::GET, Need::Nothing, Demand::Fixed, events::get),
    ("history", Method::GET, Need::Nothing, Demand::Fixed, history::get),
    ("hot", Method::GET, Need::Admin, Demand::Connections, hot::get),
    ("leader", Method::GET, Need::Nothing, Demand::Fixed, leader::get),
    ("leader", Method::POST, Need::Admin, Demand::Fixed, leader::move_leader),
    // The handler leaves out the addresses unless the caller is an administrator, and hidden names of znodes.
    ("load", Method::GET, Need::Nothing, Demand::Fixed, load::get),
    ("login", Method::POST, Need::Nothing, Demand::Fixed, login::login),
    ("logout", Method::POST, Need::Nothing, Demand::Fixed, login::logout),
    ("losses", Method::GET, Need::Admin, Demand::AllRecords, losses::get),
    // The Helm chart's pods read this from each other without credentials.
    ("members", Method::GET, Need::Nothing, Demand::Fixed, members::get),
    ("members", Method::POST, Need::Znodes, Demand::Fixed, members::set),
    // The handler leaves out the paths and clients that the caller may not see.
    ("overview", Method::GET, Need::Nothing, Demand::Fixed, overview::get),
    ("search", Method::GET, Need::Znodes, Demand::Fixed, tree::search::get),
    // The handler leaves out the settings unless the caller may read `conf`.
    ("servers/*", Method::GET, Need::Nothing, Demand::Fixed, servers::get),
    ("sessions", Method::GET, Need::Admin, Demand::Stepwise, sessions::list),
    ("sessions/*", Method::GET, Need::Admin, Demand::Stepwise, sessions::explain),
    ("sessions/*", Method::DELETE, Need::Super, Demand::Fixed, sessions::end),
    ("tenants", Method::GET, Need::Admin, Demand::Fixed, tenants::list),
    ("tenants", Method::POST, Need::Super, Demand::Fixed, tenants::changes::add),
    ("tenants", Method::PUT, Need::Super, Demand::Fixed, tenants::changes::set),
    ("tenants", Method::DELETE, Need::Super, Demand::Fixed, tenants::changes::remove),
    ("whoami", Method::GET, Need::Nothing, Demand::Fixed, login::whoami),
    ("words/*", Method::GET, Need::Admin, Demand::Stepwise, relay::get),
    ("znode", Method::GET, Need::Znodes, Demand::Fixed, tree::znode::get),
    ("znode", Method::POST, Need::Znodes, Demand::Fixed, tree::changes::create),
    ("znode", Method::PUT, Need::Znodes, Demand::Fixed, tree::changes::set),
    ("znode", Method::DELETE, Need::Znodes, Demand::Stepwise, tree::changes::delete),
    ("znode/acl", Method::PUT, Need::Znodes, Demand::Fixed, tree::changes::set_acl),
    ("znode/changes", Method::GET, Need::Znodes, Demand::Fixed, tree::change_history::get),
    ("znode/children", Method::GET, Need::Znodes, Demand::Fixed, tree::children::get),
    ("znode/data", Method::GET, Need::Znodes, Demand::Fixed, tree::znode::download),
    ("znode/deletion", Method::GET, Need::Admin, Demand::Fixed, tree::change_history::deletion),
    // The handler leaves out the clients unless the caller is an administrator.
    ("znode/lock", Method::GET, Need::Znodes, Demand::Stepwise, tree::lock::get),
    ("znode/subtree", Method::GET, Need::Znodes, Demand::Stepwise, tree::subtree::get),
    ("znode/watchers", Method::GET, Need::Admin, Demand::Stepwise, tree::watchers::get),
];

/// Registers the API's routes.
pub(crate) fn add(routes: &mut Routes) {
    for rows in RESOURCES.chunk_by(|one, other| one.0 == other.0) {
        let path = format!("{ROOT}{}", rows[0].0);
        for row @ (_, method, need, ..) in rows {
            let refuse =
                |_: &Request, error: Option<ApiError>| error.map_or_else(starting, |error| error.response());
            let handler = move |context, caller, request| serve(row, context, caller, request);
            routes.add_guarded(method.clone(), &path, *need, refuse, handler);
        }
        let methods = rows.iter().map(|row| row.1.as_str()).collect::<Vec<_>>().join(", ");
        routes.add(None, &path, move |request| {
            ready(ApiError::bad_method(resource(request.path()), &methods).response())
        });
    }
    routes.add(None, &format!("{ROOT}*"), |request| {
        let message = format!("Resource {} not found.", request.path());
        let remedy = "See docs/reference/http-api.md for the available resources.";
        ready(ApiError::new(StatusCode::NOT_FOUND, "not_found", message, remedy).response())
    });
}

async fn serve(
    (resource, method, need, demand, handler): &'static Row,
    context: Arc<Context>,
    caller: Caller,
    mut request: Request,
) -> Response {
    // Base64 expands znode data by a third, and JSON escaping can expand text several times.
    let limit = context.server.config.requests.max_frame_bytes.get() as usize * 2 + BODY_OVERHEAD;
    let body = request.body(limit).await.map_err(|refusal| body_error(&refusal, limit));
    let permit = context.api_permits.clone().acquire_owned().await.expect("the semaphore is never closed");
    let work = move |context: &Context| {
        let (_permit, Request { parts, client, .. }) = (permit, request);
        let call = Call { parts, client, body: body? };
        cross_site::reject_cross_site(&call.parts.headers)?;
        if ![Method::GET, Method::HEAD].contains(&call.parts.method) {
            call.require_json()?;
        }
        let _memory = context.server.admit(*demand)?;
        let outcome = handler(&call, &caller, context);
        if need.is_action(method) {
            audit::record(resource, (&call, &caller), &outcome, context);
        }
        outcome
    };
    match context.run_blocking(work).await {
        Ok(ApiResponse(response)) => tree::change_history::wait(response, &context).await,
        Err(error) => error.response(),
    }
}

fn body_error(refusal: &Response, limit: usize) -> ApiError {
    match refusal.status() {
        StatusCode::PAYLOAD_TOO_LARGE => ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too_large",
            format!("The request body exceeds {limit} bytes."),
            "Split the data, or raise jute.maxbuffer on all servers and clients.",
        ),
        StatusCode::SERVICE_UNAVAILABLE => {
            ApiError::not_serving("Too many large requests are in progress on this server.")
        }
        status => ApiError::new(
            status,
            "bad_request",
            "The request body is malformed or timed out.",
            "Retry the request.",
        ),
    }
}
