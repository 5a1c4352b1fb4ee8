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
//! in a `Fresh`.

mod access;
mod account;
mod client;
mod error;
mod fresh;
mod guard;
mod hot;
mod logins;
mod losses;
mod members;
mod others;
mod overview;
mod pulse;
mod query;
mod sessions;
mod sizes;
mod tree;
mod who;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

pub(crate) use self::access::admit;
pub use self::access::{Need, Policy};
pub(crate) use self::error::ApiError;
use self::error::Result;
use self::fresh::Fresh;
use self::logins::Logins;
use self::pulse::Pulse;
use self::query::Query;
pub(crate) use self::who::Who;
use ostler_peers::Peers;

use crate::http::context::MAX_BLOCKING_QUERIES;
use crate::http::{Client, Context, Request, Response, Routes, reply, starting};

const ROOT: &str = "/api/v1/";
const JSON: &str = "application/json";
/// Allowance in a request body for everything except znode data.
const SMALL_BODY: usize = 64 << 10;

type Handler = fn(&Call, &Who, &Context) -> Result<Answer>;

/// Every resource below [`ROOT`], with the access that it requires. The rows of one resource are adjacent.
static RESOURCES: &[(&str, Method, Need, Handler)] = &[
    ("history", Method::GET, Need::Nothing, |call, _, context| pulse::get(call, context)),
    ("hot", Method::GET, Need::Admin, |call, _, context| hot::get(call, context)),
    ("login", Method::POST, Need::Nothing, who::login),
    ("logout", Method::POST, Need::Nothing, who::logout),
    ("losses", Method::GET, Need::Admin, |call, _, context| losses::get(call, context)),
    // The Helm chart's pods read this from each other without credentials.
    ("members", Method::GET, Need::Nothing, members::get),
    ("members", Method::POST, Need::Znodes, members::set),
    ("overview", Method::GET, Need::Nothing, |call, _, context| overview::get(call, context)),
    ("search", Method::GET, Need::Znodes, tree::search::get),
    ("sessions", Method::GET, Need::Admin, |call, _, context| sessions::list(call, context)),
    ("sessions/*", Method::GET, Need::Admin, |call, who, context| {
        sessions::explain(call.id(), call, who, context)
    }),
    ("sessions/*", Method::DELETE, Need::Super, |call, who, context| sessions::end(call.id(), who, context)),
    ("whoami", Method::GET, Need::Nothing, who::whoami),
    ("znode", Method::GET, Need::Znodes, tree::znode::get),
    ("znode", Method::POST, Need::Znodes, tree::changes::create),
    ("znode", Method::PUT, Need::Znodes, tree::changes::set),
    ("znode", Method::DELETE, Need::Znodes, tree::changes::delete),
    ("znode/acl", Method::PUT, Need::Znodes, tree::changes::set_acl),
    ("znode/children", Method::GET, Need::Znodes, tree::children::get),
    ("znode/data", Method::GET, Need::Znodes, tree::znode::download),
    ("znode/subtree", Method::GET, Need::Znodes, tree::subtree::get),
    ("znode/watchers", Method::GET, Need::Admin, |call, _, context| tree::watchers::get(call, context)),
];

/// Registers the API's routes.
pub(crate) fn add(routes: &mut Routes) {
    for rows in RESOURCES.chunk_by(|one, other| one.0 == other.0) {
        let path = format!("{ROOT}{}", rows[0].0);
        for &(_, ref method, need, handler) in rows {
            let refuse =
                |_: &Request, error: Option<ApiError>| error.map_or_else(starting, |error| error.response());
            let handler = move |context, who, request| serve(handler, context, who, request);
            routes.add_guarded(method.clone(), &path, need, refuse, handler);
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

fn resource(path: &str) -> &str {
    path.strip_prefix(ROOT).unwrap_or_default()
}

async fn serve(handler: Handler, context: Arc<Context>, who: Who, mut request: Request) -> Response {
    // Base64 expands znode data by a third, and JSON escaping can expand text several times.
    let most = context.server.config.requests.max_frame_bytes.get() as usize * 2 + SMALL_BODY;
    let body = request.body(most).await.map_err(|refusal| no_body(&refusal, most));
    let turn = context.api.turns.clone().acquire_owned().await.expect("the semaphore is never closed");
    let work = move |context: &Context| {
        let (_turn, Request { parts, client, .. }) = (turn, request);
        let call = Call { parts, client, body: body? };
        guard::refuse_foreign_pages(&call.parts.headers)?;
        if ![Method::GET, Method::HEAD].contains(&call.parts.method) {
            call.must_be_json()?;
        }
        handler(&call, &who, context)
    };
    context.run_blocking(work).await.map_or_else(|error| error.response(), |Answer(response)| response)
}

/// Connects the API to the peer links, so that this server can query its peers and answer their queries.
pub fn join(peers: &Arc<Peers>, context: &Arc<Context>) {
    // This function is called only once.
    let _ = context.server.peers.set(Arc::downgrade(peers));
    let context = Arc::downgrade(context);
    peers.answer_with(Arc::new(move |question: Bytes| {
        context.upgrade().map(|context| others::answer(&question, &context)).unwrap_or_default()
    }));
}

fn no_body(refusal: &Response, most: usize) -> ApiError {
    match refusal.status() {
        StatusCode::PAYLOAD_TOO_LARGE => ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too_large",
            format!("The request body exceeds {most} bytes."),
            "Split the data, or raise jute.maxbuffer on all servers and clients.",
        ),
        StatusCode::SERVICE_UNAVAILABLE => {
            ApiError::not_serving("Too many large requests are in progress on this server.")
        }
        status => ApiError::new(
            status,
            "bad_request",
            "The request body is malformed or timed out.",
            "Send it again.",
        ),
    }
}

/// State and caches that the API keeps between requests.
pub struct Api {
    /// Limits the API to half of the blocking queries, so that requests waiting for unreachable servers do not delay
    /// metrics and health checks.
    turns: Arc<Semaphore>,
    /// Recent counter samples, collected by [`Pulse::run`].
    pub pulse: Pulse,
    logins: Logins,
    changes: members::Changes,
    lost: losses::Known,
    counts: hot::Counts,
    overview: Fresh<overview::Overview>,
    history: Fresh<pulse::Histories>,
    sessions: Fresh<sessions::All>,
    losses: Fresh<losses::All>,
    hot: Fresh<hot::All>,
    watched: Fresh<Vec<hot::Watched>>,
    sizes: Fresh<sizes::Sizes>,
}

impl Default for Api {
    fn default() -> Api {
        let seconds = Duration::from_secs;
        Api {
            turns: Arc::new(Semaphore::new(MAX_BLOCKING_QUERIES / 2)),
            pulse: Pulse::default(),
            logins: Logins::default(),
            changes: members::Changes::default(),
            lost: losses::Known::default(),
            counts: hot::Counts::default(),
            overview: Fresh::new(seconds(1)),
            history: Fresh::new(seconds(2)),
            sessions: Fresh::new(seconds(1)),
            losses: Fresh::new(seconds(2)),
            hot: Fresh::new(seconds(2)),
            watched: Fresh::new(seconds(30)),
            sizes: Fresh::new(seconds(60)),
        }
    }
}

/// A request whose body has been read completely.
pub(crate) struct Call {
    parts: Parts,
    client: Client,
    body: Bytes,
}

/// A successful response.
pub(crate) struct Answer(Response);

impl Answer {
    fn json(value: &impl Serialize) -> Result<Answer> {
        Answer::with_status(StatusCode::OK, value)
    }

    fn with_status(status: StatusCode, value: &impl Serialize) -> Result<Answer> {
        let body = serde_json::to_vec(value).expect("responses always serialize");
        Ok(Answer(reply(status, JSON, body)))
    }

    fn with_cookie(mut self, cookie: String) -> Answer {
        let cookie = HeaderValue::from_str(&cookie).expect("a cookie is a valid header value");
        self.0.headers_mut().append(SET_COOKIE, cookie);
        self
    }
}

impl Call {
    fn query(&self) -> Query {
        Query::parse(self.parts.uri.query().unwrap_or_default())
    }

    /// Parses the body as JSON.
    fn body<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body)
            .map_err(|error| ApiError::bad_request(format!("the body: {error}")))
    }

    /// Returns the `ID` in a path such as `sessions/ID`.
    fn id(&self) -> &str {
        resource(self.parts.uri.path()).split_once('/').map_or("", |(_, id)| id)
    }

    /// Requires a JSON content type, which a cross-site HTML form cannot send.
    fn must_be_json(&self) -> Result<()> {
        let given =
            self.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = given.split(';').next().unwrap_or_default().trim();
        if media_type.eq_ignore_ascii_case(JSON) {
            return Ok(());
        }
        let message = "This request needs the header Content-Type: application/json.";
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        Err(ApiError::new(
            status,
            "not_json",
            message,
            "Send JSON with this header, even if the request has no body.",
        ))
    }
}
