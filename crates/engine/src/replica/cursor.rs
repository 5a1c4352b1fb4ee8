//! The position of apply within a log entry, and the budget that interrupts it.
//!
//! Invariants:
//! * At most one command is suspended, and it is the first of its entry that is not applied.
//! * An entry ends only when none is.

use ostler_tree::Change;
use ostler_tree::incremental_apply::Suspension;

use super::audited::Audited;

#[derive(Default)]
pub(crate) struct ApplyCursor {
    commands_applied: u32,
    suspended: Option<Box<SuspendedCommand>>,
}

/// The progress and the unpublished effects of a [suspended](ostler_tree::incremental_apply::apply_some) command.
pub(super) struct SuspendedCommand {
    pub(super) suspension: Suspension,
    pub(super) audited: Audited,
    pub(super) is_audited: bool,
    pub(super) changes: Vec<Change>,
}

impl ApplyCursor {
    /// Returns the number of commands of the current entry that are applied.
    pub(crate) fn commands_applied(&self) -> u32 {
        self.commands_applied
    }

    pub(crate) fn is_within_command(&self) -> bool {
        self.suspended.is_some()
    }

    pub(crate) fn is_within_entry(&self) -> bool {
        self.commands_applied > 0 || self.is_within_command()
    }

    pub(super) fn suspend(&mut self, command: SuspendedCommand) {
        assert!(self.suspended.replace(Box::new(command)).is_none(), "one command is applied at a time");
    }

    pub(super) fn take_suspended(&mut self) -> Option<Box<SuspendedCommand>> {
        self.suspended.take()
    }

    pub(super) fn end_command(&mut self) {
        self.commands_applied += 1;
    }

    pub(super) fn end_entry(&mut self) {
        assert!(!self.is_within_command(), "an entry ends after its last command");
        self.commands_applied = 0;
    }

    /// Gives up the entry for a snapshot. A suspended command remains, because the state shows a part of it until it is replaced.
    pub(super) fn abandon_entry(&mut self) {
        self.commands_applied = 0;
    }
}

/// Work budget for applying entries. Apply stops after the command that exhausts it, even in the middle of an entry.
#[derive(Debug)]
pub(crate) struct ApplyBudget {
    /// Remaining slices of work.
    pub(crate) slices: usize,
    pub(crate) slow: SlowCommands,
}

/// The slow commands that may be applied. One takes milliseconds even until it is suspended, so it must not run on a thread that has other
/// work, or before the results of earlier short commands have been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlowCommands {
    All,
    /// At most this many, which no other command precedes.
    Leading(u8),
    None,
}

impl ApplyBudget {
    /// An unlimited budget.
    pub(crate) fn unlimited() -> ApplyBudget {
        ApplyBudget { slices: usize::MAX, slow: SlowCommands::All }
    }

    /// Returns whether the next command must wait for another call, and then ends the budget.
    pub(super) fn stops_before(&mut self, is_slow: bool) -> bool {
        let stops = is_slow && self.slow == SlowCommands::None;
        if stops {
            self.slices = 0;
        }
        stops
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn within_second_command() -> ApplyCursor {
        let mut cursor = ApplyCursor::default();
        cursor.end_command();
        let (suspension, changes) = Default::default();
        cursor.suspend(SuspendedCommand {
            suspension,
            audited: Audited::Nothing,
            is_audited: false,
            changes,
        });
        cursor
    }

    #[test]
    fn an_abandoned_entry_lasts_as_long_as_its_suspended_command() {
        let mut cursor = within_second_command();
        cursor.abandon_entry();
        assert_eq!((cursor.commands_applied(), cursor.is_within_entry()), (0, true));
        assert!(cursor.take_suspended().is_some() && !cursor.is_within_entry());
    }

    #[test]
    #[should_panic(expected = "an entry ends after its last command")]
    fn an_entry_cannot_end_within_a_command() {
        within_second_command().end_entry();
    }
}
