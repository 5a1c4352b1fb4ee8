//! Records the administrative actions of the API in the audit log. Changes of znodes and members are recorded as writes of a session.

use hyper::Method;
use ostler_engine::AuditResult;
use serde_json::Value;

use super::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};

/// Returns the operation in the audit log.
fn operation(resource: &'static str, method: &Method) -> &'static str {
    match (resource, method.as_str()) {
        ("connections/*", _) => "closeConnection",
        ("drain", "DELETE") => "undrain",
        ("leader", _) => "moveLeader",
        ("sessions/*", _) => "killSession",
        ("tenants", "POST") => "addTenant",
        ("tenants", "PUT") => "setTenant",
        ("tenants", _) => "removeTenant",
        _ => resource,
    }
}

pub(super) fn record(
    resource: &'static str,
    (call, caller): (&Call, &Caller),
    outcome: &Result<ApiResponse>,
    context: &Context,
) {
    // The rest of the body may have password hashes.
    let body: Value = call.body().unwrap_or_default();
    let target = match (&body["server"], &body["name"]) {
        _ if !call.id().is_empty() => Some(call.id().into()),
        (Value::Number(server), _) => Some(server.to_string().into()),
        (_, name) => name.as_str().map(Into::into),
    };
    let result = outcome
        .as_ref()
        .map_or_else(|error| AuditResult::Failure(error.code.into()), |_| AuditResult::Success);
    let identities = context.for_audit(&caller.identities, &call.parts.headers, &call.client);
    context.server.audit_action((operation(resource, &call.parts.method), target), identities.into(), result);
}
