//! Narrows the window while writes take much more processor time than their tickets say.
//!
//! A frontend cannot foresee every expense, such as a long ACL that each write is checked against. The factor is common to all
//! clients, so it bounds the wait of a quiet one without making the shares depend on measurements.

use ostler_types::time::{Millis, MonoTime};

const PERIOD_MS: Millis = Millis(50);
/// Processor time per millisecond that is attributed to the core's other work, in microseconds.
const OVERHEAD_US: u64 = 100;
/// With this factor, one run of small writes fills the window.
const MAX_FACTOR: u64 = 32;
/// Limit of the factor that decides whether a write is long. That decision outlasts the period, which may have had an unrelated expense.
const MAX_SIZE_FACTOR: u64 = 4;

#[derive(Debug)]
pub(super) struct Calibration {
    pub(super) factor: u64,
    /// The estimated cost of the writes that were applied in this period.
    pub(super) estimated_us: u64,
    measured_us: u64,
    since: MonoTime,
}

impl Default for Calibration {
    fn default() -> Self {
        Calibration { factor: 1, estimated_us: 0, measured_us: 0, since: MonoTime::ZERO }
    }
}

impl Calibration {
    #[inline]
    pub(super) fn size_factor(&self) -> u64 {
        self.factor.min(MAX_SIZE_FACTOR)
    }

    pub(super) fn record(&mut self, cpu_us: u64, now: MonoTime) {
        self.measured_us += cpu_us;
        let period = now.since(self.since);
        if period >= PERIOD_MS && self.estimated_us > 0 {
            let ratio = self.measured_us.saturating_sub(period.get() * OVERHEAD_US) / self.estimated_us;
            let factor = ratio.clamp(1, MAX_FACTOR);
            *self = Calibration { factor, since: now, ..Calibration::default() };
        }
    }
}
