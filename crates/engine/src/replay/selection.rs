//! Leaves writes out of a replay.

use bytes::Bytes;
use ostler_replication::{EntryKind, LogEntry};
use ostler_tree::{Command, Operation, State};
use ostler_types::ErrorCode;
use ostler_wire::put_back;

use super::{replay_until, split};
use crate::SharedState;
use crate::codec::batch::{Batch, BatchBuilder};
use crate::codec::command::{AuthCache, CommandBuffer, CommandError, DecodedCommand, LoggedRequest};
use crate::codec::operation::to_restore_operation;
use crate::core::CoreError;
use crate::replica::restore_subtree::pieces;

/// Is shown each command that names znodes, with the state before it.
pub trait Selection {
    /// Returns whether a write with these operations is applied.
    fn selects(&mut self, state: &State, operations: &[Operation<'_>]) -> bool;
    /// A command that is applied in any case depends on this subtree.
    fn requires(&mut self, subtree: &str);
}

/// Like [`replay_until`], but a write that is not selected fails. It consumes the same zxid and sequence number as if it were applied.
///
/// # Errors
/// The entry cannot be read. Some of it may be applied.
pub fn replay_selected(
    state: &SharedState,
    entry: &LogEntry,
    selection: &mut dyn Selection,
    should_stop: &mut dyn FnMut(&State) -> bool,
) -> Result<bool, CoreError> {
    if entry.kind != EntryKind::Normal || entry.data.is_empty() {
        return replay_until(state, entry, should_stop);
    }
    let mut replayer = super::Replayer::new(state.clone());
    for part in split(entry)? {
        let refusal = refusal(&part, &state.read(), selection);
        let refusal = refusal.map_err(|error| CoreError::Entry { index: entry.index, error })?;
        replayer.apply(&LogEntry { data: refusal.unwrap_or(part), ..entry.clone() })?;
        if should_stop(&state.read()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the batch that replaces a batch of one command, if that is a write which is not selected.
fn refusal(part: &[u8], state: &State, selection: &mut dyn Selection) -> Result<Option<Bytes>, CommandError> {
    let mut batch = Batch::parse(part)?;
    let (id, any_id, request) = match batch.next(&mut AuthCache::default())? {
        Some(DecodedCommand::Write { id, any_id, request, .. }) => (id, any_id, request),
        Some(DecodedCommand::Plain(Command::Clean { path, .. })) => {
            // It consumes a zxid only if it succeeds.
            selection.requires(path);
            return Ok(None);
        }
        _ => return Ok(None),
    };
    let is_selected = match (&request, request.to_operation(any_id)) {
        (LoggedRequest::RestoreSubtree(begin), _) => {
            selection.requires(
                begin.rsplit_once('/').map(|(parent, _)| parent).filter(|it| !it.is_empty()).unwrap_or("/"),
            );
            let bytes = pieces(state, begin).collect::<Vec<_>>().concat();
            let steps = put_back::decode(&bytes).unwrap_or_default();
            selection.selects(state, &steps.iter().map(to_restore_operation).collect::<Vec<_>>())
        }
        (_, None | Some(Operation::Reconfig(_))) => true,
        (_, Some(Operation::Multi(operations))) => selection.selects(state, &operations),
        (_, Some(operation)) => selection.selects(state, &[operation]),
    };
    if is_selected {
        return Ok(None);
    }
    let (mut commands, mut refusal) = (CommandBuffer::default(), BatchBuilder::default());
    commands.push_command(&Command::Refused { id, error: ErrorCode::BadArguments });
    refusal.append(&commands.take_bytes());
    Ok(refusal.take(usize::MAX, batch.time_ms, batch.witnessed_ms).pop())
}
