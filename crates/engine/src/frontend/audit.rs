//! Audit entries for failed logins and for requests that do not enter the log as writes.

use std::fmt::Display;
use std::sync::Arc;

use ostler_types::{AuthId, ErrorCode, SessionId};
use ostler_wire::{OpCode, Request};

use super::Frontend;
use crate::ConnId;
use crate::audit::{AuditEntry, AuditResult, AuditedAct, failure};

impl Frontend {
    /// Audits a rejected write. `request` is `None` if the request cannot be decoded.
    pub(super) fn audit_refused(
        &self,
        id: ConnId,
        op: OpCode,
        request: Option<&Request<'_>>,
        error: ErrorCode,
    ) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            let acts = vec![AuditedAct::refused(op, request)];
            log.record(AuditEntry { session, identities, acts, result: failure(error) });
        }
    }

    /// Audits the super user killing a session or closing its connection, by deleting a virtual znode.
    pub(super) fn audit_kill(&self, id: ConnId, request: &Request<'_>) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            let acts = AuditedAct::all_of(request);
            log.record(AuditEntry { session, identities, acts, result: AuditResult::Invoked });
        }
    }

    /// Audits the super user requesting a snapshot download.
    pub(super) fn audit_snapshot(&self, id: ConnId) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            log.record(AuditEntry::snapshot(session, identities));
        }
    }

    /// Audits a failed authentication.
    pub(super) fn audit_login(&self, id: ConnId, reason: impl Display) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            log.record(AuditEntry::login(session, identities, reason));
        }
    }

    fn audited(&self, id: ConnId) -> (Option<SessionId>, Arc<[AuthId]>) {
        let connection = &self.connections[id];
        let session = Some(connection.session).filter(|&session| session != SessionId::NONE);
        (session, connection.auth.clone())
    }
}
