//! Audit entries for failed logins and for requests that do not enter the log as writes.

use std::fmt::Display;
use std::sync::Arc;

use ostler_types::{AuthId, ErrorCode, SessionId};
use ostler_wire::{OpCode, Request};

use crate::ConnId;
use crate::audit::{AuditEntry, AuditResult, AuditedAct, failure};
use crate::frontend::Frontend;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::operation::{Kind, Operation};

impl Frontend {
    /// Audits a refused request if it is a write that changes znodes.
    pub(in crate::frontend) fn audit_refused(
        &self,
        id: ConnId,
        request: &ClientRequest<'_>,
        error: ErrorCode,
    ) {
        let op = request.operation.nearest();
        if let Some(log) = self.settings.audit.as_ref().filter(|_| Kind::of(op) == Kind::Write) {
            let (session, identities) = self.audited(id);
            let acts = vec![AuditedAct::refused(op, self.decode_audited(request).as_ref())];
            log.record(AuditEntry { session, identities, acts, result: failure(error) });
        }
    }

    /// Audits the super user killing a session or closing its connection, by deleting a virtual znode.
    pub(in crate::frontend) fn audit_kill(&self, id: ConnId, request: &ClientRequest<'_>) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            let acts = self.decode_audited(request).iter().flat_map(AuditedAct::all_of).collect();
            log.record(AuditEntry { session, identities, acts, result: AuditResult::Invoked });
        }
    }

    fn decode_audited<'r>(&self, request: &'r ClientRequest<'_>) -> Option<Request<'r>> {
        match request.operation {
            // The entry for a multi names no operations.
            Operation::ZooKeeper(OpCode::Multi) | Operation::Keeper(_) | Operation::Unknown(_) => None,
            Operation::ZooKeeper(op) => Request::decode(op, &request.body, self.settings.limits).ok(),
        }
    }

    /// Audits the super user requesting a snapshot download.
    pub(in crate::frontend) fn audit_snapshot(&self, id: ConnId) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            log.record(AuditEntry::snapshot(session, identities));
        }
    }

    /// Audits a failed authentication.
    pub(in crate::frontend) fn audit_login(&self, id: ConnId, reason: impl Display) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            log.record(AuditEntry::login(session, identities, reason));
        }
    }

    fn audited(&self, id: ConnId) -> (Option<SessionId>, Arc<[AuthId]>) {
        let connection = &self.connections[id];
        let session = Some(connection.session.id()).filter(|&session| session != SessionId::NONE);
        (session, connection.auth.clone())
    }
}
