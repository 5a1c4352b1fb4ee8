//! Drains and moves of the leader have their documented effects on a healthy ensemble, and never leave clients without a server
//! (`docs/reference/ensemble.md`, "Leader placement" and "Draining"). `crate::placement` performs them.

use ostler_types::ServerId;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The target of the last request to move the leader, unless that was refused.
    pub(crate) accepted_move: Option<ServerId>,
    pub(crate) checks: u64,
}

impl Placement {
    /// Checks that the server `id` has met an expectation, which is a clause about it.
    pub(crate) fn expect(&mut self, id: u8, is_met: bool, expectation: &str) -> CheckResult {
        self.checks += 1;
        if is_met {
            Ok(())
        } else {
            violation!(Placement, "in a healthy ensemble, server {id} must {expectation}")
        }
    }
}
