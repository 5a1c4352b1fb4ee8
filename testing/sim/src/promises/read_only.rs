//! Only a server without a quorum serves read-only sessions, and only to clients that allow them. It answers every
//! write with NOTREADONLY, and closes these connections when it regains the quorum (`docs/reference/semantics.md`,
//! "Read-only sessions"). Read-only responses are checked like other reads, except for their age.

use super::{CheckResult, violation};
use crate::Micros;

/// Time within which a healthy server must find a leader and notify its clients.
const TIMEOUT_US: Micros = 5_000_000;

#[derive(Debug, Default)]
pub(crate) struct ReadOnly {
    pub(crate) checks: u64,
}

impl ReadOnly {
    /// Checks a response in a read-only session. Servers and network have had no faults since `steady_since`, which is
    /// `None` if unknown.
    pub(crate) fn served(&mut self, client: usize, now: Micros, steady_since: Option<Micros>) -> CheckResult {
        self.checks += 1;
        if let Some(since) = steady_since.filter(|since| now > since + TIMEOUT_US) {
            return violation!(
                ReadOnly,
                "client {client} is served read-only although all servers have been connected for {} ms",
                (now - since) / 1_000
            );
        }
        Ok(())
    }
}
