//! Health probes: `/livez`, `/readyz` (also `/ready`) and `/health`. They respond with 200, or with 503 and the reason.

use std::sync::Arc;

use hyper::{Method, StatusCode};
use ostler_platform::startup::StartupStatus;
use ostler_runtime::stats::Mode;
use serde::{Serialize, Serializer};

use super::{ContextSlot, Request, Response, Routes, reply};
use crate::health::checks::{ALIVE, Check, HEALTHY, Health, Outcome, READY};
use crate::health::thread_probes::ThreadProbes;

pub(super) fn add(routes: &mut Routes, slot: &ContextSlot, waits_for: &StartupStatus) {
    let probes = Arc::new(ThreadProbes::default());
    for (path, checks) in [("/livez", ALIVE), ("/readyz", READY), ("/ready", READY), ("/health", HEALTHY)] {
        let (slot, probes, waits_for) = (slot.clone(), probes.clone(), waits_for.clone());
        let check = move |request: Request| {
            let context = slot.get().map(|context| &**context);
            let excluded: Vec<String> = request.parameters("exclude").collect();
            let voter = request.parameters("include").any(|name| name == Check::Voter.name());
            let checks = Vec::from_iter(checks.iter().copied().chain(voter.then_some(Check::Voter)));
            let health = Health::of(&checks, &excluded, |check| match context {
                Some(context) => check.fault(&context.server, &probes),
                None => (check == Check::Data).then(|| starting_reason(&waits_for.lock())),
            });
            let mode = context.and_then(|context| context.server.metrics.mode());
            let response = respond(&health, mode);
            async { response }
        };
        // OPTIONS is the default method of HAProxy's checks.
        routes.add(Method::OPTIONS, path, check.clone());
        routes.add(Method::GET, path, check);
    }
}

/// The probes are open to any peer, so they omit the text of `waits_for`, which names other servers and files.
fn starting_reason(waits_for: &str) -> String {
    let reason = if waits_for.is_empty() {
        "loading its data"
    } else {
        "waiting for its ensemble or taking over ZooKeeper data; see srvr or the log"
    };
    format!("the server is starting: {reason}")
}

#[derive(Serialize)]
struct HealthResponse<'a> {
    status: &'static str,
    /// The reasons of the failed checks. Empty if all passed.
    reason: String,
    /// `null` while the server is not serving.
    role: Option<String>,
    #[serde(serialize_with = "as_map")]
    checks: &'a [(Check, Outcome)],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    unknown_checks: &'a [String],
}

fn as_map<S: Serializer>(checks: &&[(Check, Outcome)], serializer: S) -> Result<S::Ok, S::Error> {
    let outcome = |outcome: &Outcome| match outcome {
        Outcome::Passed => "ok".to_owned(),
        Outcome::Excluded => "excluded".to_owned(),
        Outcome::Failed(reason) => reason.clone(),
    };
    serializer.collect_map(checks.iter().map(|(check, found)| (check.name(), outcome(found))))
}

fn respond(health: &Health, mode: Option<Mode>) -> Response {
    let failed = health.checks.iter().filter_map(|(_, outcome)| match outcome {
        Outcome::Failed(reason) => Some(reason.as_str()),
        Outcome::Passed | Outcome::Excluded => None,
    });
    let reason = failed.collect::<Vec<_>>().join("; ");
    let (code, status) =
        if reason.is_empty() { (StatusCode::OK, "ok") } else { (StatusCode::SERVICE_UNAVAILABLE, "fail") };
    let role = mode.map(|mode| mode.to_string());
    let body =
        HealthResponse { status, reason, role, checks: &health.checks, unknown_checks: &health.unknown };
    let text = serde_json::to_string(&body).expect("the response always serializes") + "\n";
    reply(code, "application/json", text)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn body(health: &Health) -> (u16, String) {
        let response = respond(health, None);
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn one_fault_is_enough_unless_it_is_excluded() {
        let fault = |check| (check == Check::Majority).then(|| "alone".to_owned());
        assert_eq!(
            body(&Health::of(READY, &[], fault)).await,
            (
                503,
                "{\"status\":\"fail\",\"reason\":\"alone\",\"role\":null,\"checks\":{\"data\":\"ok\",\"majority\":\"alone\",\"disk\":\"ok\",\"drain\":\"ok\"}}\n"
                    .to_owned()
            )
        );
        let excluded = ["majority", "mistyped"].map(str::to_owned);
        assert_eq!(
            body(&Health::of(READY, &excluded, fault)).await,
            (
                200,
                "{\"status\":\"ok\",\"reason\":\"\",\"role\":null,\"checks\":{\"data\":\"ok\",\"majority\":\"excluded\",\"disk\":\"ok\",\"drain\":\"ok\"},\
                 \"unknown_checks\":[\"mistyped\"]}\n"
                    .to_owned()
            )
        );
    }

    #[tokio::test]
    async fn a_server_that_reads_its_data_is_alive_and_not_ready() {
        let slot = ContextSlot::default();
        let mut routes = Routes::new(slot.clone());
        add(&mut routes, &slot, &StartupStatus::default());
        for (path, status) in
            [("/livez", 200), ("/readyz", 503), ("/health", 503), ("/health?exclude=data", 200)]
        {
            let response = routes.answer(Request::of_test(Method::GET, path, &[], "")).await;
            assert_eq!(response.status().as_u16(), status, "{path}");
        }
    }
}
