//! `/api/v1/history`: the last ten minutes of metrics, so that the console can draw charts immediately.

use std::collections::{BTreeMap, VecDeque};

use ostler_diagnosis::events::Sample;
use ostler_platform::clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::journal::synchronize;
use super::{ApiResponse, Call, Result};
use crate::http::Context;
use crate::metrics::{CounterSample, Rates};
use crate::peer_query::{NoAnswer, PeerQuery, others, query_each};

/// Interval between points. Their times are multiples of it on all servers.
const EVERY_MS: i64 = 2_000;
/// The period that is kept.
const KEPT_MS: i64 = 600_000;
/// Time within which all servers have sampled a point.
const SAMPLED_MS: i64 = 500;
/// Number of recent intervals over which the current rates are averaged.
const RATE_INTERVALS: usize = 3;

/// The latest samples of the counters, each with the time of its point.
#[derive(Default)]
pub(super) struct Sampler(Mutex<VecDeque<(i64, CounterSample)>>);

impl Sampler {
    /// Samples the counters, unless that was done for this interval. Returns the interval's point if there is a new one.
    fn record(&self, server: i64, now_ms: i64, counters: impl FnOnce() -> CounterSample) -> Option<Sample> {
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
    pub(super) fn rates(&self) -> Rates {
        let samples = self.0.lock();
        let ends = samples.back().zip(samples.front());
        ends.and_then(|((_, last), (_, first))| last.since(first)).unwrap_or_default()
    }
}

/// Adds this server's point to the journal, if one is due.
pub(crate) fn sample(context: &Context, now_ms: i64) {
    // Replaying the log is not traffic.
    let is_replaying = !context.server.metrics.status().serving;
    let sample =
        context.api.sampler.record(context.server.server_id(), now_ms, || context.server.metrics.sample());
    if let Some(sample) = sample {
        let mut journal = context.api.journal.journal.lock();
        journal.add_sample(Sample {
            transactions_per_s: sample.transactions_per_s.filter(|_| !is_replaying),
            ..sample
        });
        journal.keep_samples(now_ms - KEPT_MS, now_ms + KEPT_MS);
    }
}

fn aligned(at_ms: i64) -> i64 {
    at_ms - at_ms.rem_euclid(EVERY_MS)
}

/// Rounds to three decimals, to keep the JSON short.
pub(super) fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

/// The points of one server, oldest first.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct History {
    server: i64,
    until_ms: i64,
    received_per_s: Vec<Option<f64>>,
    transactions_per_s: Vec<Option<f64>>,
    latency_avg_ms: Vec<Option<f64>>,
    connections: Vec<Option<u64>>,
}

type Samples = BTreeMap<(i64, i64), Sample>;

fn samples(context: &Context) -> Samples {
    context
        .api
        .journal
        .journal
        .lock()
        .samples()
        .map(|sample| ((sample.server, sample.at_ms), sample))
        .collect()
}

impl History {
    /// Returns this server's points for a peer that keeps no journal, and cannot read a gap in `connections`.
    pub(super) fn own(context: &Context) -> History {
        let (server, samples) = (context.server.server_id(), samples(context));
        let until_ms = aligned(clock::wall_ms() - SAMPLED_MS);
        let from_ms =
            (aligned(context.server.metrics.started_ms()) + EVERY_MS).max(until_ms - KEPT_MS + EVERY_MS);
        let mut history = History::of(server, &samples, from_ms, until_ms);
        history.connections.iter_mut().for_each(|count| *count = count.or(Some(0)));
        history
    }

    fn of(server: i64, samples: &Samples, from_ms: i64, until_ms: i64) -> History {
        let points =
            || (from_ms..=until_ms).step_by(EVERY_MS as usize).map(|at_ms| samples.get(&(server, at_ms)));
        History {
            server,
            until_ms,
            received_per_s: points().map(|point| point?.received_per_s).collect(),
            transactions_per_s: points().map(|point| point?.transactions_per_s).collect(),
            latency_avg_ms: points().map(|point| point?.latency_avg_ms).collect(),
            connections: points().map(|point| Some(point?.connections)).collect(),
        }
    }

    /// Returns the points, moved to multiples of the interval.
    fn samples(&self) -> impl Iterator<Item = Sample> {
        let point = |(age, (index, connections)): (usize, (usize, &Option<u64>))| {
            let value = |values: &[Option<f64>]| values.get(index).copied().flatten();
            Some(Sample {
                server: self.server,
                at_ms: aligned(self.until_ms.max(0)) - age as i64 * EVERY_MS,
                received_per_s: value(&self.received_per_s),
                transactions_per_s: value(&self.transactions_per_s),
                latency_avg_ms: value(&self.latency_avg_ms),
                connections: (*connections)?,
            })
        };
        self.connections.iter().enumerate().rev().enumerate().filter_map(point)
    }
}

#[derive(Serialize)]
pub(super) struct Histories {
    every_ms: i64,
    servers: Vec<History>,
    no_answer: Vec<NoAnswer>,
}

impl Histories {
    fn gather(context: &Context) -> Histories {
        let until_ms = aligned(clock::wall_ms() - SAMPLED_MS);
        let mut no_answer = synchronize(context);
        let (mut samples, peers, older) =
            (samples(context), others(&context.server), context.api.journal.older_peers());
        let older: Vec<_> = peers.iter().copied().filter(|peer| older.contains(&peer.get())).collect();
        for (server, reply) in query_each::<History>(&context.server, &older, &PeerQuery::History) {
            let Ok(history) = reply else { continue };
            samples.extend(history.samples().map(|sample| ((server, sample.at_ms), sample)));
            no_answer.retain(|silent| silent.server != server);
        }
        let first_ms = samples.keys().map(|&(_, at_ms)| at_ms).min().unwrap_or(until_ms + EVERY_MS);
        let from_ms = aligned(first_ms.max(until_ms - KEPT_MS + EVERY_MS));
        // A server that has left the ensemble stays in the charts of its time.
        let mut servers = vec![context.server.server_id()];
        for server in peers.iter().map(|peer| peer.get()).chain(samples.keys().map(|&(server, _)| server)) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        let servers =
            servers.into_iter().map(|server| History::of(server, &samples, from_ms, until_ms)).collect();
        Histories { every_ms: EVERY_MS, servers, no_answer }
    }
}

pub(super) fn get(call: &Call, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    ApiResponse::json(&*context.api.history.get(|| Histories::gather(context)))
}

#[cfg(test)]
mod tests {
    use ostler_types::time::MonoTime;

    use super::*;

    #[test]
    fn points_are_aligned_and_missing_ones_are_null() {
        let sampler = Sampler::default();
        assert_eq!(sampler.rates(), Rates::default());
        let mut samples = Samples::new();
        // The server stalls before 8,100 ms, and its counters are reset before 10,000 ms.
        for (now_ms, received) in [(700, 7), (2_000, 20), (2_500, 25), (4_000, 40), (8_100, 81), (10_000, 0)]
        {
            let counters =
                CounterSample { at: MonoTime(now_ms), received, connections: 3, ..CounterSample::default() };
            let point = sampler.record(1, now_ms as i64, || counters);
            samples.extend(point.map(|point| ((1, point.at_ms), point)));
        }
        let history = History::of(1, &samples, 2_000, 12_000);
        assert_eq!(history.received_per_s, [Some(10.0), Some(10.0), None, Some(10.0), None, None]);
        assert_eq!(history.connections, [Some(3), Some(3), None, Some(3), Some(3), None]);

        // A release without a journal does not align its points.
        let theirs = History { until_ms: 12_345, ..history.clone() };
        let samples = theirs.samples().map(|point| ((1, point.at_ms), point)).collect();
        assert_eq!(History::of(1, &samples, 2_000, 12_000), history);
    }
}
