//! The guarantees of a life cycle. The text of a violation starts with the title of its check.

use std::fmt::Display;

use crate::Failure;

#[derive(Clone, Copy, Debug)]
pub enum Check {
    Lock,
    Leaders,
    Isolation,
    Refusal,
    Writes,
    Approval,
    Rejoin,
    Veto,
    Renewal,
    Recovery,
    RightLines,
    Backup,
    Exit,
    Procedure,
}

impl Check {
    pub fn violation(self, details: impl Display) -> String {
        let title = match self {
            Check::Lock => "a lock has two holders",
            Check::Leaders => "an ensemble has two leaders",
            Check::Isolation => "an ensemble is not isolated",
            Check::Refusal => "a refusal is not explained",
            Check::Writes => "acknowledged writes are lost",
            Check::Approval => "an approved stop ended the service",
            Check::Rejoin => "a server does not rejoin after an approved stop",
            Check::Veto => "a safe stop is refused",
            Check::Renewal => "a reset of the links ended the service",
            Check::Recovery => "the ensemble does not recover",
            Check::RightLines => "a restart with the right lines does not help",
            Check::Backup => "a backup is not whole",
            Check::Exit => "a server exited",
            Check::Procedure => "a documented procedure fails",
        };
        format!("{title}: {details}")
    }

    pub fn broken(self, details: impl Display) -> Failure {
        Failure::Broken(self.violation(details))
    }
}

/// Returns the title of the check that reported a violation.
pub fn title(violation: &str) -> &str {
    violation.split_once(':').map_or(violation, |(title, _)| title)
}
