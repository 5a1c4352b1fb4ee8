//! Samples of the server's counters. Rates are computed from two samples.

use ostler_platform::clock;
use ostler_types::Zxid;
use ostler_types::time::MonoTime;

use super::Metrics;

/// The server's counters at one instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CounterSample {
    pub at: MonoTime,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    /// Number of requests answered, and the sum of their latencies.
    pub(crate) answered: u64,
    pub(crate) latency_total_ms: u64,
    pub(crate) connections: u64,
    pub(crate) zxid: Zxid,
}

/// Rates between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) received_per_s: f64,
    pub(crate) sent_per_s: f64,
    pub(crate) transactions_per_s: f64,
    /// `None` if no request was answered.
    pub(crate) latency_avg_ms: Option<f64>,
}

impl CounterSample {
    /// Returns the rates since `before`, or `None` if no time has passed or the counters were reset in between.
    pub(crate) fn since(&self, before: &CounterSample) -> Option<Rates> {
        let seconds = (self.at > before.at).then(|| self.at - before.at)?.get() as f64 / 1_000.0;
        let (answered, latency) = (
            self.answered.checked_sub(before.answered)?,
            self.latency_total_ms.checked_sub(before.latency_total_ms)?,
        );
        // The zxid counter restarts with each leader.
        let transactions = self.zxid.since(before.zxid).unwrap_or(0);
        Some(Rates {
            received_per_s: self.received.checked_sub(before.received)? as f64 / seconds,
            sent_per_s: self.sent.checked_sub(before.sent)? as f64 / seconds,
            transactions_per_s: transactions.max(0) as f64 / seconds,
            latency_avg_ms: (answered > 0).then(|| latency as f64 / answered as f64),
        })
    }
}

impl Metrics {
    /// Samples the request counters and the last applied zxid.
    pub(crate) fn sample(&self) -> CounterSample {
        let zxid = self.sources.state.summary().zxid;
        let latency = self.latency();
        CounterSample {
            at: clock::now(),
            received: self.total(|stats| stats.received.get()),
            sent: self.total(|stats| stats.sent.get()),
            answered: latency.count,
            latency_total_ms: latency.sum,
            connections: self.total(|stats| stats.connections.get()),
            zxid,
        }
    }

    /// Returns the number of watches of this server's clients, as `mntr` counts them.
    pub(crate) fn watches(&self) -> u64 {
        self.total(|stats| stats.watches.get())
    }

    /// Returns the 99th percentile of recent log fsync times, in milliseconds.
    pub(crate) fn fsync_p99_ms(&self) -> Option<f64> {
        Some(self.sources.log.fsync.distribution().recent.p99).filter(|ms| ms.is_finite())
    }

    /// Returns the server's start time in Unix milliseconds.
    pub(crate) fn started_ms(&self) -> i64 {
        self.started_unix_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_computed_from_two_samples() {
        let before = CounterSample {
            at: MonoTime(1_000),
            received: 10,
            zxid: Zxid(1 << 32 | 5),
            ..CounterSample::default()
        };
        let after = CounterSample {
            at: MonoTime(3_000),
            received: 30,
            answered: 4,
            latency_total_ms: 6,
            zxid: Zxid(1 << 32 | 9),
            ..before
        };
        let rates = after.since(&before).unwrap();
        assert_eq!(
            (rates.received_per_s, rates.transactions_per_s, rates.latency_avg_ms),
            (10.0, 2.0, Some(1.5))
        );
        assert_eq!(before.since(&after), None);
        assert_eq!(CounterSample { received: 0, ..after }.since(&before), None, "after srst");
        let elected = CounterSample { zxid: Zxid(2 << 32), ..after };
        assert_eq!(elected.since(&before).unwrap().transactions_per_s, 0.0);
    }
}
