//! Audit entries for failed logins and for requests that do not enter the log as writes.

use std::fmt::Display;
use std::sync::Arc;

use ostler_types::{AuthId, ErrorCode, SessionId};
use ostler_wire::{Limits, OpCode, Request};

use crate::audit::{AuditEntry, AuditResult, AuditedAct, failure};
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::operation::{Kind, Operation};

/// Audits a refused request if it is a write that changes znodes.
pub(in crate::frontend) fn refused(
    connection: &Connection,
    settings: &FrontendSettings,
    request: &ClientRequest<'_>,
    error: ErrorCode,
) {
    let op = request.operation.nearest();
    if let Some(log) = settings.audit.as_ref().filter(|_| Kind::of(op) == Kind::Write) {
        let (session, identities) = audited(connection);
        let acts = vec![AuditedAct::refused(op, decode(request, settings.limits).as_ref())];
        log.record(AuditEntry { session, identities, acts, result: failure(error) });
    }
}

/// Audits the super user killing a session or closing its connection, by deleting a virtual znode.
pub(in crate::frontend) fn kill(
    connection: &Connection,
    settings: &FrontendSettings,
    request: &ClientRequest<'_>,
) {
    if let Some(log) = &settings.audit {
        let (session, identities) = audited(connection);
        let acts = decode(request, settings.limits).iter().flat_map(AuditedAct::all_of).collect();
        log.record(AuditEntry { session, identities, acts, result: AuditResult::Invoked });
    }
}

fn decode<'r>(request: &'r ClientRequest<'_>, limits: Limits) -> Option<Request<'r>> {
    match request.operation {
        // The entry for a multi names no operations.
        Operation::ZooKeeper(OpCode::Multi) | Operation::Keeper(_) | Operation::Unknown(_) => None,
        Operation::ZooKeeper(op) => Request::decode(op, &request.body, limits).ok(),
    }
}

/// Audits the super user requesting a snapshot download.
pub(in crate::frontend) fn snapshot(connection: &Connection, settings: &FrontendSettings) {
    if let Some(log) = &settings.audit {
        let (session, identities) = audited(connection);
        log.record(AuditEntry::snapshot(session, identities));
    }
}

/// Audits a failed authentication.
pub(in crate::frontend) fn failed_login(
    connection: &Connection,
    settings: &FrontendSettings,
    reason: impl Display,
) {
    if let Some(log) = &settings.audit {
        let (session, identities) = audited(connection);
        log.record(AuditEntry::login(session, identities, reason));
    }
}

fn audited(connection: &Connection) -> (Option<SessionId>, Arc<[AuthId]>) {
    let session = Some(connection.session.id()).filter(|&session| session != SessionId::NONE);
    (session, connection.auth.clone())
}
