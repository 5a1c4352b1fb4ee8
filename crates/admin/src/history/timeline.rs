//! The events that the journal implies.

use ostler_diagnosis::events::{Event, timeline};

use super::journal::History;

/// All events, newest first.
pub(crate) struct Timeline {
    pub(crate) events: Vec<Event>,
    pub(crate) known_since_ms: i64,
}

impl Timeline {
    pub(crate) fn of(history: &History) -> Timeline {
        let now_ms = history.now_ms();
        let journal = history.journal.lock().clone();
        Timeline {
            events: timeline(&journal, now_ms),
            known_since_ms: journal.known_since_ms().unwrap_or(now_ms),
        }
    }
}
