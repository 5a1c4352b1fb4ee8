//! Tells the flight recorder of denied writes. Only the replica still has their paths.

use ostler_tree::{MultiResult, OpResult, Outcome, Verdict};
use ostler_types::ErrorCode;
use ostler_types::time::MonoTime;

use super::Replica;
use crate::audit::AuditedAct;
use crate::codec::command::{DecodedCommand, LoggedRequest};

impl Replica {
    #[inline]
    pub(super) fn note_if_denied(&self, command: &DecodedCommand<'_>, outcome: &Outcome, now: MonoTime) {
        let Outcome::Write(Verdict::Applied { result, .. }) = outcome else { return };
        let position = match result {
            Err(ErrorCode::NoAuth) => Some(0),
            Ok(OpResult::Multi(results)) if matches!(results.last(), Some(MultiResult::Failed(_))) => {
                results.iter().position(|result| matches!(result, MultiResult::Failed(ErrorCode::NoAuth)))
            }
            _ => None,
        };
        if let Some(position) = position {
            self.note_denied(command, position, now);
        }
    }

    #[cold]
    fn note_denied(&self, command: &DecodedCommand<'_>, position: usize, now: MonoTime) {
        let DecodedCommand::Write { id, request, .. } = command else { return };
        let acts = match request {
            _ if !self.is_attached(*id) => return,
            LoggedRequest::ZooKeeper(request) => AuditedAct::all_of(request),
            LoggedRequest::Keeper(writes) => AuditedAct::all_of_keeper(writes),
            LoggedRequest::RestoreSubtree(_) => return,
        };
        // A single check is not audited.
        let (operation, path) =
            acts.get(position).map_or(("check", None), |act| (act.operation, act.znode.as_deref()));
        self.settings.recorder.denied(id.session, operation, path.unwrap_or("a znode").as_bytes(), now);
    }
}
