//! Entries, and hence znodes, get the correct timestamp as long as most clocks are correct (invariant 14).

use super::model::Stamp;
use super::{CheckResult, violation};
use crate::Micros;
use crate::clock::EPOCH_MS;

/// Tolerance for correct clocks, including link latency and the small differences that the log's clock accepts.
const TOLERANCE_MS: i64 = 12_000;

#[derive(Debug, Default)]
pub(crate) struct Dates {
    pub(crate) checks: u64,
}

impl Dates {
    /// Checks the timestamp of a proposed entry if most voters' clocks have been correct for a while.
    pub(crate) fn proposed(&mut self, stamp: Stamp, are_most_right: bool, now: Micros) -> CheckResult {
        // Entries without witnessed time cannot move the timestamp backwards.
        if stamp.witnessed_ms.is_none() || !are_most_right {
            return Ok(());
        }
        self.checks += 1;
        let off_ms = stamp.time_ms - EPOCH_MS - (now / 1_000) as i64;
        if off_ms.abs() > TOLERANCE_MS {
            return violation!(
                Dates,
                "an entry is dated {off_ms} ms ahead of the time, which most clocks show"
            );
        }
        Ok(())
    }
}
