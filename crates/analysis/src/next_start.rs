//! The four-letter word with which `upgrade-check` has a server check its next start (docs/reference/health.md, "The next start").

use ostler_diagnosis::health::reason::Reason;
use serde::{Deserialize, Serialize};

/// Like `srvr`, which shows the result of the previous check, it is always allowed.
pub const WORD: &[u8; 4] = b"next";

/// The response, as JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Report {
    pub problems: Vec<Reason>,
    /// The members that have not answered a message of many packets.
    pub unreachable: Vec<i64>,
}
