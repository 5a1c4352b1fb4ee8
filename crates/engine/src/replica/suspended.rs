//! A command that is partially applied between two calls of [`Replica::apply`].

use ostler_tree::Change;
use ostler_tree::incremental_apply::Suspension;

use super::Replica;
use super::audited::Audited;

/// The progress and the unpublished effects of a [suspended](ostler_tree::incremental_apply::apply_some) command.
pub(super) struct SuspendedCommand {
    pub(super) suspension: Suspension,
    pub(super) audited: Audited,
    pub(super) is_audited: bool,
    pub(super) changes: Vec<Change>,
}

impl Replica {
    pub(crate) fn has_suspended_command(&self) -> bool {
        self.suspended.is_some()
    }
}
