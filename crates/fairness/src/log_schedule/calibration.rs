//! Narrows the window while writes take much more processor time than their tickets say.
//!
//! A frontend cannot foresee every expense, such as a quota with a long text that each write parses. The factor is common to all
//! clients, so it bounds the wait of a quiet one without making the shares depend on measurements.

use ostler_types::time::{Millis, MonoTime};

const PERIOD_MS: Millis = Millis(50);
/// Processor time of an iteration that is attributed to the core's other work, in microseconds.
const OVERHEAD_US: u64 = 500;
/// With this factor, one run of small writes fills the window.
const MAX_FACTOR: u64 = 32;
/// Limit of the factor that decides whether a write is long. That decision outlasts the period, which may have had an unrelated expense.
const MAX_SIZE_FACTOR: u64 = 4;

#[derive(Debug)]
pub(super) struct Calibration {
    pub(super) factor: u64,
    /// The estimated cost of the writes that were applied in this iteration, and earlier in the period.
    pub(super) applied_us: u64,
    estimated_us: u64,
    measured_us: u64,
    since: MonoTime,
}

impl Default for Calibration {
    fn default() -> Self {
        Calibration { factor: 1, applied_us: 0, estimated_us: 0, measured_us: 0, since: MonoTime::ZERO }
    }
}

impl Calibration {
    #[inline]
    pub(super) fn size_factor(&self) -> u64 {
        self.factor.min(MAX_SIZE_FACTOR)
    }

    pub(super) fn record(&mut self, cpu_us: u64, is_within_entry: bool, now: MonoTime) {
        let has_estimate = self.applied_us > 0;
        if !has_estimate && !is_within_entry {
            return;
        }
        self.estimated_us += std::mem::take(&mut self.applied_us);
        self.measured_us += cpu_us.saturating_sub(OVERHEAD_US);
        if has_estimate && now.since(self.since) >= PERIOD_MS {
            let factor = (self.measured_us / self.estimated_us).clamp(1, MAX_FACTOR);
            *self = Calibration { factor, since: now, ..Calibration::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_measured_over_all_of_its_iterations() {
        let mut calibration = Calibration::default();
        calibration.record(80_000 + OVERHEAD_US, true, MonoTime(80));
        calibration.applied_us = 9_000;
        calibration.record(10_000 + OVERHEAD_US, false, MonoTime(90));
        assert_eq!(calibration.factor, 10);
    }

    #[test]
    fn other_work_of_the_core_does_not_sustain_the_factor() {
        let mut calibration = Calibration { applied_us: 1_000, ..Calibration::default() };
        calibration.record(100_000, false, MonoTime(3_600_000));
        assert_eq!(calibration.factor, MAX_FACTOR);
        for ms in 1..=60 {
            let applies = ms % 20 == 0;
            calibration.applied_us = if applies { 6 } else { 0 };
            calibration.record(if applies { 400 } else { 900 }, false, MonoTime(3_600_000 + ms));
        }
        assert_eq!(calibration.factor, 1);
    }
}
