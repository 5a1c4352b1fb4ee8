//! The end of a change of the members that cannot succeed.

use ostler_tree::{Command, Membership};
use ostler_types::ErrorCode;

/// Returns the command that fails the pending change, if there is one.
pub(super) fn abandon_pending(members: &Membership) -> Option<Command<'static>> {
    let begun = members.pending.as_ref()?.begun;
    Some(Command::AbandonReconfig { begun, error: ErrorCode::NewConfigNoQuorum })
}
