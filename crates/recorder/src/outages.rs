//! Relates expiries and lost connections to the outages of the whole ensemble, which only the event history knows.

use std::ops::Range;

use super::{Recorder, Records, clamp};

/// A new leader restarts the silence of sessions. The history dates its quorum at most this much earlier.
const TAKEOVER_MS: i64 = 3_000;

impl Recorder {
    /// Replaces the periods in which no server had a quorum. They are in Unix milliseconds, oldest first.
    pub fn set_outages(&self, outages: Vec<Range<i64>>) {
        self.records.lock().outages = outages;
    }
}

impl Records {
    /// Returns the duration of the last outage before `at_ms`, unless the client was heard after it.
    pub(super) fn outage_before(&self, at_ms: i64, heard_ms: i64) -> Option<u32> {
        let outage = self.outages[..self.outages.partition_point(|outage| outage.end <= at_ms)].last()?;
        (heard_ms.saturating_sub(TAKEOVER_MS) <= outage.end).then(|| clamp(outage.end.abs_diff(outage.start)))
    }
}
