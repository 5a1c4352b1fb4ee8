//! `/api/v1/history`: the last ten minutes of metrics, so that the console can draw charts immediately.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use ostler_platform::clock;
use ostler_types::time::MonoTime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::peer_query::{NoAnswer, PeerQuery, Replies, query_all};
use super::{ApiResponse, Call, Result};
use crate::http::Context;
use crate::metrics::{CounterSample, Metrics, Rates};

/// Interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Number of samples kept: ten minutes.
const MAX_SAMPLES: usize = 301;
/// Number of recent intervals over which the current rates are averaged.
const RATE_INTERVALS: usize = 3;

#[derive(Default)]
pub struct Sampler(Mutex<VecDeque<CounterSample>>);

impl Sampler {
    /// Samples the counters periodically until the sender of `stop` is dropped.
    pub fn run(&self, metrics: &Metrics, stop: &Receiver<()>) {
        self.record(metrics.sample());
        while stop.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            self.record(metrics.sample());
        }
    }

    fn record(&self, sample: CounterSample) {
        let mut samples = self.0.lock();
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Returns the rates over the last few seconds.
    pub(super) fn rates(&self) -> Rates {
        let samples = self.0.lock();
        let (last, before) = (samples.back(), samples.iter().rev().take(RATE_INTERVALS + 1).next_back());
        last.zip(before).and_then(|(last, before)| last.since(before)).unwrap_or_default()
    }

    fn history(&self, server: i64) -> History {
        let samples: Vec<CounterSample> = self.0.lock().iter().copied().collect();
        let rates: Vec<Option<Rates>> = samples.windows(2).map(|two| two[1].since(&two[0])).collect();
        let list = |of: fn(&Rates) -> Option<f64>| {
            rates.iter().map(|rates| rates.as_ref().and_then(of).map(rounded)).collect()
        };
        History {
            server,
            until_ms: clock::wall_ms()
                - clock::now().since(samples.last().map_or(MonoTime::ZERO, |sample| sample.at)).get() as i64,
            received_per_s: list(|rates| Some(rates.received_per_s)),
            transactions_per_s: list(|rates| Some(rates.transactions_per_s)),
            latency_avg_ms: list(|rates| rates.latency_avg_ms),
            connections: samples.iter().skip(1).map(|sample| sample.connections).collect(),
        }
    }
}

/// Rounds to three decimals, to keep the JSON short.
pub(super) fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct History {
    server: i64,
    until_ms: i64,
    received_per_s: Vec<Option<f64>>,
    transactions_per_s: Vec<Option<f64>>,
    latency_avg_ms: Vec<Option<f64>>,
    connections: Vec<u64>,
}

impl History {
    pub(super) fn own(context: &Context) -> History {
        context.api.sampler.history(context.server.server_id())
    }
}

#[derive(Serialize)]
pub(super) struct Histories {
    every_ms: u64,
    servers: Vec<History>,
    no_answer: Vec<NoAnswer>,
}

pub(super) fn get(call: &Call, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let all = context.api.history.get(|| {
        let Replies { answers, no_answer } = query_all(context, &PeerQuery::History, History::own(context));
        Histories { every_ms: SAMPLE_INTERVAL.as_millis() as u64, servers: answers, no_answer }
    });
    ApiResponse::json(&*all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_has_a_point_per_interval_and_is_bounded() {
        let sampler = Sampler::default();
        assert_eq!((sampler.rates(), sampler.history(1).connections.len()), (Rates::default(), 0));
        for look in 0..MAX_SAMPLES as u64 + 10 {
            sampler.record(CounterSample {
                at: MonoTime(2_000 * look),
                received: 20 * look,
                connections: look,
                ..CounterSample::default()
            });
        }
        // A counter reset leaves one interval without a rate.
        sampler.record(CounterSample {
            at: MonoTime(2_000 * (MAX_SAMPLES as u64 + 10)),
            ..CounterSample::default()
        });
        let history = sampler.history(1);
        assert_eq!(history.received_per_s.len(), MAX_SAMPLES - 1);
        assert_eq!(
            (history.connections.len(), history.latency_avg_ms.len()),
            (MAX_SAMPLES - 1, MAX_SAMPLES - 1)
        );
        assert_eq!(history.received_per_s[MAX_SAMPLES - 3..], [Some(10.0), None]);
        assert_eq!(history.latency_avg_ms[0], None);
    }
}
