//! Restores a subtree from steps that a client has staged in znodes (`ostler_wire::put_back`).

use ostler_tree::incremental_apply::StateLock as _;
use ostler_tree::{Command, Operation, Outcome, State, Verdict, incremental_apply};
use ostler_types::{AuthId, ErrorCode, WriteId, Xid};
use ostler_wire::put_back;

use super::Replica;
use crate::codec::operation::to_restore_operation;
use crate::codec::reply;
use crate::replica::apply_guard::ApplyGuard;

/// Memory overhead per step during a restore, in bytes: its decoded form, its undo record and its events. Excludes the
/// encoded step and the new tree.
const STEP_BYTES: usize = 1_500;

/// Returns the data of a staged piece, or `None` if it is missing or empty.
fn piece<'s>(state: &'s State, begin: &str, number: usize) -> Option<&'s [u8]> {
    state.lookup(&put_back::piece(begin, number))?.data().filter(|piece| !piece.is_empty())
}

/// Returns the staged pieces in order.
pub(crate) fn pieces<'s>(state: &'s State, begin: &str) -> impl Iterator<Item = &'s [u8]> {
    (0..).map_while(move |number| piece(state, begin, number))
}

/// Estimates the memory that a restore needs: a copy of the steps, the new tree, and the overhead per step.
pub(crate) fn memory_for(state: &State, begin: &str) -> u64 {
    let bytes: usize = pieces(state, begin).map(<[u8]>::len).sum();
    let steps = piece(state, begin, 0).and_then(|first| put_back::count(first).ok());
    (2 * bytes + STEP_BYTES * steps.unwrap_or(0)) as u64
}

/// Concatenates the pieces with the path prefix `begin`, yielding to readers after each. The result is empty if there
/// are no pieces or they exceed the size limit.
pub(super) fn steps(guard: &mut ApplyGuard<'_>, begin: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in 0.. {
        let Some(found) = piece(&guard.state, begin, number) else { break };
        bytes.extend_from_slice(found);
        if bytes.len() > put_back::MOST_BYTES {
            return Vec::new();
        }
        guard.pause();
    }
    bytes
}

impl Replica {
    /// Applies the staged steps as one multi. If the client requested it, records the outcome as it appears in the
    /// reply (invariant 5d).
    pub(super) fn restore_subtree(
        &mut self,
        guard: &mut ApplyGuard<'_>,
        id: WriteId,
        auth: &[AuthId],
        xid: Option<Xid>,
        begin: &str,
    ) -> Outcome {
        let bytes = steps(guard, begin);
        let steps = guard.released(|| put_back::decode(&bytes));
        let outcome = match &steps {
            Ok(steps) => {
                let operation = Operation::Multi(steps.iter().map(to_restore_operation).collect());
                incremental_apply::apply(guard, &Command::Write { id, auth, operation }, &mut self.changes)
            }
            Err(_) => guard.state.apply(&Command::Refused { id, error: ErrorCode::MarshallingError }, None),
        };
        if let (Some(xid), Outcome::Write(Verdict::Applied { zxid, result, .. })) = (xid, &outcome) {
            let replied = reply::to_restore_result(result.clone(), *zxid);
            guard.state.remember(id, reply::outcome(xid, *zxid, &replied));
        }
        outcome
    }
}
