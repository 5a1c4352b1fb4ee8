//! What the audit log is told of requests that do not get into the log, and of failed logins.

use std::fmt::Display;
use std::sync::Arc;

use ostler_types::{AuthId, ErrorCode, SessionId};
use ostler_wire::{OpCode, Request};

use super::Frontend;
use crate::ConnId;
use crate::audit::{AuditEntry, AuditResult, AuditedAct, failure};

impl Frontend {
    /// A write is refused. `request` is missing if it cannot be decoded.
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

    /// The super user ends a session by deleting its record.
    pub(super) fn audit_kill(&self, id: ConnId, request: &Request<'_>) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            let acts = AuditedAct::all_of(request);
            log.record(AuditEntry { session, identities, acts, result: AuditResult::Invoked });
        }
    }

    /// The super user asks for a snapshot to download.
    pub(super) fn audit_snapshot(&self, id: ConnId) {
        if let Some(log) = &self.settings.audit {
            let (session, identities) = self.audited(id);
            log.record(AuditEntry::snapshot(session, identities));
        }
    }

    /// A client cannot prove who it is.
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
