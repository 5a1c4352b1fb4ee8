//! Only a server without a majority serves read-only, and only clients that allow it. It answers every write with
//! NOTREADONLY, and closes their connections when it is in touch with a majority again (`docs/reference/semantics.md`, "Read-only
//! sessions"). Read-only answers are judged like other reads, except for their age.

use super::{Verdict, broken};
use crate::Micros;

/// Limit until a healthy server has found a leader and told its clients.
const PATIENCE_US: Micros = 5_000_000;

#[derive(Debug, Default)]
pub(crate) struct ReadOnly {
    pub(crate) judged: u64,
}

impl ReadOnly {
    /// A client is shown something in a read-only session. Nothing has been wrong with servers and their network since
    /// `steady_since`; none where that cannot be known.
    pub(crate) fn served(&mut self, client: usize, now: Micros, steady_since: Option<Micros>) -> Verdict {
        self.judged += 1;
        if let Some(since) = steady_since.filter(|since| now > since + PATIENCE_US) {
            return broken!(
                ReadOnly,
                "client {client} is served read-only although all servers have been in touch for {} ms",
                (now - since) / 1_000
            );
        }
        Ok(())
    }
}
