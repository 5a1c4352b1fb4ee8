//! Audit logging of commands. Each server logs the writes of its own clients, even if they no longer wait for the
//! reply, and all ephemeral znodes that are deleted with their sessions.

use std::sync::Arc;

use ostler_tree::incremental_apply::StateLock as _;
use ostler_tree::{Change, Command, Outcome, PackedChanges, Verdict};
use ostler_types::threshold::scaled;
use ostler_types::{AuthId, EventType, SessionId, WriteId};

use super::{Lane, Replica, SLICE, restore_subtree};
use crate::audit::{AuditEntry, AuditResult, AuditedAct};
use crate::codec::command::{DecodedCommand, LoggedRequest};
use crate::replica::apply_guard::ApplyGuard;

/// ZooKeeper's name for this audit operation.
const EPHEMERAL_DELETED: &str = "ephemeralZNodeDeletionOnSessionCloseOrExpire";

/// The entry for the ephemerals that were deleted with a session, if `changes` have any.
fn entry_of_ephemerals(session: SessionId, changes: impl IntoIterator<Item = Change>) -> Option<AuditEntry> {
    let deleted = changes.into_iter().filter(|change| change.event == EventType::NodeDeleted);
    let acts: Vec<AuditedAct> = deleted
        .map(|change| AuditedAct { znode: Some(change.path), ..AuditedAct::new(EPHEMERAL_DELETED) })
        .collect();
    (!acts.is_empty()).then(|| AuditEntry {
        session: Some(session),
        identities: Arc::default(),
        acts,
        result: AuditResult::Success,
    })
}

/// Audit data captured from a command before it is applied.
pub(super) enum Audited {
    Nothing,
    Write {
        id: WriteId,
        identities: Arc<[AuthId]>,
        acts: Vec<AuditedAct>,
    },
    /// With the changes that were published while the command was suspended. They make one record, because only a single one may
    /// exceed the limit of the audit log's queue.
    SessionEnd(SessionId, Vec<Arc<PackedChanges>>),
}

impl Replica {
    /// Captures the audit data of a command. Call before the command is applied.
    pub(super) fn begin_audit(&self, guard: &mut ApplyGuard<'_>, command: &DecodedCommand<'_>) -> Audited {
        if self.settings.audit.is_none() {
            return Audited::Nothing;
        }
        let audited = match command {
            DecodedCommand::Write { id, auth, request, .. } if self.is_attached(*id) => {
                let steps = match request {
                    LoggedRequest::RestoreSubtree(begin) => restore_subtree::steps(guard, begin),
                    _ => Vec::new(),
                };
                let acts = || match request {
                    LoggedRequest::ZooKeeper(request) => AuditedAct::all_of(request),
                    LoggedRequest::Keeper(writes) => AuditedAct::all_of_keeper(writes),
                    LoggedRequest::RestoreSubtree(_) => AuditedAct::all_of_steps(&steps),
                };
                let is_long = guard.work_of(command) > scaled(SLICE);
                let acts = if is_long { guard.released(acts) } else { acts() };
                Audited::Write { id: *id, identities: auth.clone(), acts }
            }
            // Until its boot is registered, a server is replaying entries from before its restart.
            DecodedCommand::Plain(Command::EndSession { session, .. })
            | DecodedCommand::Explained(Command::EndSession { session, .. }, _)
                if !matches!(self.lane, Lane::Closed) =>
            {
                Audited::SessionEnd(*session, Vec::new())
            }
            _ => Audited::Nothing,
        };
        guard.is_audited = matches!(audited, Audited::SessionEnd(..));
        audited
    }

    /// Whether a connection of this server has made this write.
    pub(super) fn is_attached(&self, id: WriteId) -> bool {
        self.attached.get(&id.session).is_some_and(|&(generation, _)| generation == id.generation)
    }

    /// Writes the audit entry. Call after the command is applied and before its changes are published.
    pub(super) fn audit(&mut self, audited: Audited, outcome: &Outcome, packed: Option<&Arc<PackedChanges>>) {
        let Some(log) = &self.settings.audit else { return };
        let entry = match (audited, outcome) {
            (Audited::Write { id, identities, acts }, Outcome::Write(Verdict::Applied { result, .. })) => {
                AuditEntry::write(id.session, identities, acts, result)
            }
            (Audited::Write { id, identities, .. }, Outcome::Write(Verdict::Pending)) => {
                self.audited_reconfig = Some((id, identities));
                None
            }
            (_, Outcome::Reconfigured { id, result, .. }) => {
                let ours = self.audited_reconfig.take_if(|(ours, _)| ours == id);
                ours.and_then(|(_, identities)| {
                    AuditEntry::write(id.session, identities, vec![AuditedAct::reconfig()], result)
                })
            }
            (Audited::SessionEnd(session, mut parts), Outcome::SessionEnded(_)) => {
                parts.extend(packed.cloned());
                if !parts.is_empty() {
                    let bytes = parts.iter().map(|part| part.bytes()).sum();
                    let changes = parts.into_iter().flat_map(PackedChanges::unpack);
                    log.record_many(
                        Box::new(changes.filter_map(move |one| entry_of_ephemerals(session, [one]))),
                        bytes,
                    );
                }
                entry_of_ephemerals(session, self.changes.iter().cloned())
            }
            _ => None,
        };
        if let Some(entry) = entry {
            log.record(entry);
        }
    }
}
