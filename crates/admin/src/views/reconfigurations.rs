//! The progress and the outcome of the reconfigurations that this server has started.

use std::sync::Arc;

use ostler_platform::clock;
use ostler_types::LogIndex;
use parking_lot::Mutex;
use serde::Serialize;

#[derive(Clone, Default)]
pub(crate) struct Reconfigurations(Arc<Mutex<ReconfigState>>);

#[derive(Default)]
struct ReconfigState {
    last: Option<ReconfigOutcome>,
    /// The log index of the pending reconfiguration, and the time at which this server first saw it.
    seen: Option<(LogIndex, i64)>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReconfigOutcome {
    ended_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<serde_json::Value>,
}

impl Reconfigurations {
    /// Returns the time at which the pending reconfiguration was first seen.
    pub(crate) fn since_ms(&self, begun: Option<LogIndex>) -> i64 {
        let (mut state, now_ms) = (self.0.lock(), clock::wall_ms());
        match (begun, state.seen) {
            (Some(begun), Some((seen, since_ms))) if seen == begun => since_ms,
            (begun, _) => {
                state.seen = begun.map(|begun| (begun, now_ms));
                now_ms
            }
        }
    }

    pub(crate) fn last(&self) -> Option<ReconfigOutcome> {
        self.0.lock().last.clone()
    }

    pub(crate) fn ended(&self, error: Option<serde_json::Value>) {
        self.0.lock().last = Some(ReconfigOutcome { ended_ms: clock::wall_ms(), error });
    }
}
