//! Samples the counters at fixed times, for the current rates and for the charts.

use std::collections::VecDeque;

use ostler_diagnosis::events::Sample;
use parking_lot::Mutex;

use super::counter_sample::{CounterSample, Rates};

/// Interval between points. Their times are multiples of it on all servers.
pub(crate) const EVERY_MS: i64 = 2_000;
/// Number of recent intervals over which the current rates are averaged.
const RATE_INTERVALS: usize = 3;

/// The latest samples of the counters, each with the time of its point.
#[derive(Default)]
pub(crate) struct Sampler(Mutex<VecDeque<(i64, CounterSample)>>);

impl Sampler {
    /// Samples the counters, unless that was done for this interval. Returns the interval's point if there is a new one.
    pub(crate) fn record(
        &self,
        server: i64,
        now_ms: i64,
        counters: impl FnOnce() -> CounterSample,
    ) -> Option<Sample> {
        let (at_ms, before) = (aligned(now_ms), self.0.lock().back().copied());
        if before.is_some_and(|(before_ms, _)| before_ms == at_ms) {
            return None;
        }
        let sample = counters();
        let mut samples = self.0.lock();
        if samples.len() > RATE_INTERVALS {
            samples.pop_front();
        }
        samples.push_back((at_ms, sample));
        let rates = sample.since(&before?.1);
        Some(Sample {
            server,
            at_ms,
            received_per_s: rates.map(|rates| rounded(rates.received_per_s)),
            transactions_per_s: rates.map(|rates| rounded(rates.transactions_per_s)),
            latency_avg_ms: rates.and_then(|rates| rates.latency_avg_ms).map(rounded),
            connections: sample.connections,
        })
    }

    /// Returns the rates over the last few seconds.
    pub(crate) fn rates(&self) -> Rates {
        let samples = self.0.lock();
        let ends = samples.back().zip(samples.front());
        ends.and_then(|((_, last), (_, first))| last.since(first)).unwrap_or_default()
    }
}

pub(crate) fn aligned(at_ms: i64) -> i64 {
    at_ms - at_ms.rem_euclid(EVERY_MS)
}

/// Rounds to three decimals, to keep the JSON short.
pub(crate) fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}
