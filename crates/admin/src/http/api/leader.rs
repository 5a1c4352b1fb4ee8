//! `leader` and `drain`: the placement of the leader and of clients, with the measurements that it depends on.

use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use ostler_engine::{MemberService, Presence, ServiceView};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::call::{ApiResponse, Call};
use crate::health::overview::Overview;
use crate::http::{ApiError, Caller, Context, Result};
use crate::metrics::Stage;
use crate::placement::{Accepted, Refusal, refusal};

/// Time for the election that completes a transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<T> {
    server: T,
}

pub(super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let view = context.server.metrics.service();
    let members: Vec<Value> =
        view.members.iter().map(|member| without_nulls(describe(member, &view))).collect();
    ApiResponse::json(&without_nulls(
        json!({ "leader": context.server.leader().map(|id| id.get()), "members": members }),
    ))
}

fn without_nulls(mut object: Value) -> Value {
    object.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
    object
}

fn describe(member: &MemberService, view: &ServiceView) -> Value {
    let MemberService { server, votes, presence, report, .. } = member;
    let state = match presence {
        Presence::Unreachable | Presence::Silent => "unreachable",
        Presence::Reporting if report.is_drained => "drained",
        Presence::Reporting if report.is_serving => "serving",
        Presence::Reporting => "not_serving",
    };
    if *presence != Presence::Reporting {
        return json!({ "id": server.get(), "votes": votes, "state": state });
    }
    let stages: Map<_, _> =
        Stage::ALL.iter().map(|it| (it.name().into(), it.time(member).get().into())).collect();
    let round_trip = |other: &MemberService| {
        Some((other.server.to_string(), report.round_trip(other.node)?.recent.get().into()))
    };
    json!({
        "id": server.get(),
        "votes": votes,
        "state": state,
        "priority": report.priority,
        "zone": Some(&report.zone).filter(|zone| !zone.is_empty()),
        "request_ms": report.times.total().get(),
        "stages_ms": stages,
        "fsync_age_ms": report.times.fsync_age.get(),
        "round_trips_ms": view.members.iter().filter_map(round_trip).collect::<Map<_, _>>(),
    })
}

pub(super) fn move_leader(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let (Body { server: to }, previous) = (call.body::<Body<Option<i64>>>()?, context.server.leader());
    tracing::info!(client = %caller.address(), to, "an administrator has asked to move the leader");
    let Accepted { server, warnings } = context.server.move_leader(to)?;
    let deadline = Instant::now() + TRANSFER_TIMEOUT;
    while context.server.leader().is_none_or(|leader| leader.get() != server) {
        if Instant::now() >= deadline {
            let message =
                format!("Server {server} has not become the leader within {} s.", TRANSFER_TIMEOUT.as_secs());
            return Err(refusal(
                message,
                "Check its disk and its network. `ostler leader` shows the current state.",
            )
            .into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    ApiResponse::json(
        &json!({ "leader": server, "previous": previous.map(|id| id.get()), "warnings": warnings }),
    )
}

pub(super) fn drain(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let (Body { server }, is_drained) = (call.body()?, call.parts.method == Method::POST);
    tracing::info!(client = %caller.address(), server, is_drained, "an administrator has asked to drain or undrain a server");
    let Accepted { server, mut warnings } = context.server.set_drained(server, is_drained)?;
    // The drained server's own view may lack the disks and links of the others.
    if is_drained && !Overview::gather(&context.server, &context.history.journal).survival.can_stop(server) {
        warnings.push(format!(
            "do not stop server {server} now: the other voters would have no quorum without it"
        ));
    }
    ApiResponse::json(&json!({ "server": server, "drained": is_drained, "warnings": warnings }))
}

impl From<Refusal> for ApiError {
    fn from(Refusal { message, remedy }: Refusal) -> ApiError {
        ApiError::new(StatusCode::CONFLICT, "placement_failed", message, remedy)
    }
}
