//! A session is given only to a client that knows its secret.

use ostler_types::SessionId;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Secrets {
    pub(crate) checks: u64,
}

impl Secrets {
    /// Checks the response to an attach with a wrong secret.
    pub(crate) fn answered(&mut self, session: SessionId, is_given: bool) -> CheckResult {
        self.checks += 1;
        if is_given {
            return violation!(Secrets, "session {session} is given to a client with a wrong secret");
        }
        Ok(())
    }
}
