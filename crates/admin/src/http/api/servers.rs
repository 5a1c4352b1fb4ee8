//! `/api/v1/servers/ID`: the memory, disks, replication and settings of one server.

use hyper::StatusCode;
use ostler_config::Word;
use ostler_diagnosis::health::Problem;
use ostler_platform::clock;
use ostler_types::ServerId;
use serde::Serialize;

use super::call::{ApiResponse, Call};
use crate::health::overview::Member;
use crate::http::{ApiError, Caller, Context, Need, Result};
use crate::peer_query::{NoAnswer, PeerQuery, query_each};
use crate::views::details::Details;

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    member: &'a Member,
    problems: Vec<&'a Problem>,
    #[serde(flatten)]
    details: Option<Details>,
    no_answer: Vec<NoAnswer>,
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let id = call.id();
    let wrong = |_| {
        ApiError::bad_request(format!("{id:?} is not a valid server id: expected {}", ServerId::EXPECTED))
    };
    let server: ServerId = id.parse().map_err(wrong)?;
    let overview = context.overview();
    let member = overview.members.iter().find(|member| member.id == server.get()).ok_or_else(|| {
        let message = format!("Server {id} is not a member of the ensemble.");
        ApiError::new(StatusCode::NOT_FOUND, "not_found", message, "See /api/v1/members for the members.")
    })?;
    let mut no_answer = Vec::new();
    let peer = Vec::from_iter((server != context.server.recorder.server()).then_some(server));
    let mut details = match query_each(&context.server, &peer, &PeerQuery::Details).pop() {
        None => Some(context.caches.own_details(&context.server)),
        Some((server, reply)) => {
            reply.map_err(|failure| no_answer.push(NoAnswer { server, error: failure.to_string() })).ok()
        }
    };
    if let Some(details) = &mut details {
        details.set_lag(member.lag());
        if context.check(Need::of(Word::Conf), caller).is_err() {
            details.hide_settings();
        }
    }
    // An outage of several servers is one problem, without a server.
    let problems = overview.health.problems.iter();
    let problems = problems.filter(|problem| problem.server.is_none_or(|id| id == member.id)).collect();
    ApiResponse::json(&Page { now_ms: clock::wall_ms(), member, problems, details, no_answer })
}
