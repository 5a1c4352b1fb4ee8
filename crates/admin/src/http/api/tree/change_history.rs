//! Lists and follows the changes in this server's change history.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use ostler_engine::{CHANGE_PAGE_BYTES, ChangeQueryError, SearchDepth, Viewer, author_json};
use ostler_types::AuthId;
use ostler_wire::changes::{ChangePage, ChangeQuery, ChangeScope, Cursor, Order};
use serde_json::{Value, json};

use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Response, Result};

/// Maximum of `wait_ms`, below the timeouts of common proxies.
const MAX_WAIT_MS: u64 = 30_000;
/// Interval at which a waiting request reads the history.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum number of times that one response takes the state lock, which covers a history of the default size.
const MAX_SCANS: usize = 128;

/// The state of a request. As an extension of a response, it tells [`wait`] to try again.
#[derive(Clone)]
struct Search {
    query: ChangeQuery,
    identities: Vec<AuthId>,
    wait_until: Instant,
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut given = call.query();
    let path = given.path(None)?;
    let scope = given.word("scope", &[("znode", ChangeScope::Znode), ("subtree", ChangeScope::Subtree)])?;
    let order = given.word("order", &[("oldest", Order::OldestFirst), ("newest", Order::NewestFirst)])?;
    let cursor = given.text("after").map(|text| {
        let wrong = || {
            ApiError::bad_request(format!("after={text}: expected a zxid such as 0x1f, or a value of next"))
        };
        Cursor::parse(&text).ok_or_else(wrong)
    });
    let query = ChangeQuery { path, scope, order, cursor: cursor.transpose()?, limit: given.limit()? };
    let wait_ms = given.number("wait_ms")?.unwrap_or(0).min(MAX_WAIT_MS);
    given.finish()?;
    if wait_ms > 0 && order == Order::NewestFirst {
        return Err(ApiError::bad_request("wait_ms requires order=oldest"));
    }
    let wait_until = Instant::now() + Duration::from_millis(wait_ms);
    Search { query, identities: caller.identities.clone(), wait_until }.respond(context)
}

/// Starts or polls the search for a znode's last deletion.
pub(in super::super) fn deletion(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut given = call.query();
    let path = given.path(None)?;
    let depth = given.word("depth", &[("all", SearchDepth::All), ("memory", SearchDepth::Memory)])?;
    given.finish()?;
    if path == "/" {
        return Err(ApiError::bad_request("path=/: the root cannot be deleted"));
    }
    let search = context.server.recorder.last_deletion(&path, depth);
    ApiResponse::json(&search.ok_or_else(|| ApiError::not_serving("This server is starting."))?)
}

/// Repeats the search of a response from [`get`] until it finds changes or its time is up. Returns other responses
/// unchanged. The request occupies no thread in between.
pub(in super::super) async fn wait(mut response: Response, context: &Arc<Context>) -> Response {
    if response.extensions().get::<Search>().is_none() {
        return response;
    }
    let Ok(_follower) = context.follower_permits.try_acquire() else {
        return ApiError::not_serving("Too many requests are waiting for changes on this server.").response();
    };
    while let Some(search) = response.extensions_mut().remove::<Search>() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let _permit = context.api_permits.acquire().await.expect("the semaphore is never closed");
        let result = context.run_blocking(|context| search.respond(context)).await;
        response = result.map_or_else(|error| error.response(), |ApiResponse(response)| response);
    }
    response
}

impl Search {
    fn respond(mut self, context: &Context) -> Result<ApiResponse> {
        let page = self.fill(context)?;
        let ChangePage { floor, last_zxid, next, has_more, .. } = page;
        let is_forward = self.query.order == Order::OldestFirst;
        let waits = page.transactions.is_empty() && Instant::now() < self.wait_until;
        let position = next.completed(Order::OldestFirst);
        if page.has_gap {
            let message = format!(
                "Changes after zxid {position} may be missing: this server's history starts after zxid {floor}."
            );
            let remedy = "Try another server, or read the znodes again and continue from a newer zxid.";
            return Err(ApiError::new(StatusCode::GONE, "history_gap", message, remedy));
        }
        if is_forward && position > last_zxid && !waits {
            let message = format!("Zxid {position} is ahead of this server, whose last zxid is {last_zxid}.");
            let remedy = "Try again if the server is lagging. Otherwise the zxid is not from this ensemble.";
            return Err(ApiError::new(StatusCode::CONFLICT, "zxid_ahead", message, remedy));
        }
        let mut body = json!({
            "path": self.query.path,
            "server": context.server.recorder.server().get(),
            "changes": rows(&page),
            "has_more": has_more,
            "floor": floor.to_string(),
            "last_zxid": last_zxid.to_string(),
        });
        if has_more || is_forward {
            body["next"] = next.to_string().into();
        }
        if let Some(oldest_ms) = page.oldest_ms {
            body["oldest_ms"] = oldest_ms.into();
        }
        let mut response = ApiResponse::json(&body)?;
        if waits {
            self.query.cursor = Some(next);
            response.0.extensions_mut().insert(self);
        }
        Ok(response)
    }

    /// Joins pages until the limit is reached, and releases the state lock after each.
    fn fill(&self, context: &Context) -> Result<ChangePage> {
        let mut page = self.scan(&self.query, context)?;
        for _ in 1..MAX_SCANS {
            let limit = self.query.limit.saturating_sub(page.count());
            if !page.has_more || limit == 0 || page.encode().len() >= CHANGE_PAGE_BYTES / 2 {
                break;
            }
            let more =
                self.scan(&ChangeQuery { cursor: Some(page.next), limit, ..self.query.clone() }, context)?;
            // The next response reports a gap, and may have room for the whole transaction.
            let splits =
                page.next.incomplete().is_none() && more.next.incomplete().is_some() && more.count() > 0;
            if !page.transactions.is_empty() && (more.has_gap || splits) {
                break;
            }
            page.append(more);
        }
        Ok(page)
    }

    fn scan(&self, query: &ChangeQuery, context: &Context) -> Result<ChangePage> {
        let identities = &self.identities;
        let viewer = Viewer { identities, is_admin: context.credentials.settings().is_admin(identities) };
        let state = context.server.state.read()?;
        let page = context.server.recorder.change_page(&state, state.last_zxid(), query, viewer);
        page.map_err(|error| match error {
            ChangeQueryError::Disabled => ApiError::new(
                StatusCode::NOT_FOUND,
                "history_disabled",
                "The change history is disabled on this server.",
                "Remove ostler.changeHistorySize=0 from its configuration.",
            ),
            ChangeQueryError::ForeignCursor => {
                let zxid = query.cursor.and_then(Cursor::incomplete).unwrap_or_default();
                let after = query.cursor.map_or(zxid, |cursor| cursor.completed(query.order));
                ApiError::new(
                    StatusCode::CONFLICT,
                    "foreign_cursor",
                    format!("The cursor points into transaction {zxid}, and is from another server or from before a restart."),
                    format!("Discard the changes of that transaction, and continue with after={after}."),
                )
            }
        })
    }
}

fn rows(page: &ChangePage) -> Vec<Value> {
    let mut rows = Vec::new();
    for transaction in &page.transactions {
        let author = author_json(&transaction.author);
        let (zxid, time_ms) = (transaction.zxid.to_string(), transaction.time_ms);
        rows.extend(transaction.changes.iter().map(|change| {
            json!({ "zxid": zxid, "time_ms": time_ms, "kind": change.kind.name(), "path": change.path, "author": author })
        }));
    }
    rows
}
