//! Reads that lost their reply, and were followed by a write of the same session that may have been applied.
//!
//! Such a read is *overtaken*: sent again, it would show a state after that write, which breaks the session's order. Its new reply is
//! used only if the Stat in it proves that the znode has not changed since before the write. Otherwise the read fails.

use std::collections::VecDeque;

use ostler_connection::LossCause;
use ostler_types::{Stat, Zxid};
use ostler_wire::{OpCode, Response};

use super::requests::{Reply, Request, is_read};
use crate::error::Error;

/// The limit on the reply to an overtaken read.
#[derive(Clone, Debug)]
pub(super) struct Overtaken {
    /// The reply may show changes up to this transaction, which precedes the write.
    pub(super) as_of: Zxid,
    /// Why the first reply was lost.
    pub(super) cause: LossCause,
}

impl Overtaken {
    /// Applies this limit on the reads among `requests` from position `from` on that have none yet, and advances `from` to the end.
    pub(super) fn mark<T>(self, requests: &mut VecDeque<Request<T>>, from: &mut usize) {
        for request in requests.range_mut(*from..).filter(|request| shows_state(request.op)) {
            request.overtaken.get_or_insert_with(|| Box::new(self.clone()));
        }
        *from = requests.len();
    }

    /// The error for a read that is not sent again, because its reply has no Stat.
    pub(super) fn refuse(&self, op: OpCode) -> Option<Error> {
        let has_stat = matches!(op, OpCode::Exists | OpCode::GetData | OpCode::GetChildren2 | OpCode::GetAcl);
        (!has_stat).then(|| self.error())
    }

    /// Replaces a result that may show a later state with an error. Errors such as NoNode have no Stat, and prove nothing.
    pub(super) fn check(&self, result: Result<Reply, Error>) -> Result<Reply, Error> {
        match result.as_ref().map(|reply| &reply.response) {
            Ok(
                Response::Stat { stat }
                | Response::DataAndStat { stat, .. }
                | Response::ChildrenAndStat { stat, .. }
                | Response::AclAndStat { stat, .. },
            ) if self.is_unchanged(stat) => result,
            _ => Err(self.error()),
        }
    }

    fn is_unchanged(&self, stat: &Stat) -> bool {
        // A Stat has no zxid for the last change of the ACL.
        stat.mzxid.max(stat.pzxid) <= self.as_of && stat.aversion == 0
    }

    fn error(&self) -> Error {
        Error::outcome_unknown(self.cause.clone())
    }
}

/// Whether the result of a request that changes no znode depends on its place in the session's order.
pub(super) fn shows_state(op: OpCode) -> bool {
    is_read(op) && !matches!(op, OpCode::Sync | OpCode::WhoAmI | OpCode::RemoveWatches | OpCode::Ping)
}
