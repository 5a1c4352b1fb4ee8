//! The last ten minutes of each server's metrics, which the journal keeps for the charts of the console.

use std::collections::BTreeMap;

use ostler_diagnosis::events::Sample;
use ostler_platform::clock;
use serde::Serialize;

use super::exchange::synchronize;
use super::journal::History;
use crate::metrics::sampler::{EVERY_MS, aligned};
use crate::peer_query::{NoAnswer, others};

/// The period that is kept.
const KEPT_MS: i64 = 600_000;
/// Time within which all servers have sampled a point.
const SAMPLED_MS: i64 = 500;

/// Adds this server's point to the journal, if one is due.
pub(crate) fn sample(history: &History, now_ms: i64) {
    let metrics = &history.server.metrics;
    // Replaying the log is not traffic.
    let is_replaying = !metrics.status().serving;
    if let Some(sample) = metrics.sampler.record(history.server.server_id(), now_ms, || metrics.sample()) {
        let mut journal = history.journal.lock();
        journal.add_sample(Sample {
            transactions_per_s: sample.transactions_per_s.filter(|_| !is_replaying),
            ..sample
        });
        journal.keep_samples(now_ms - KEPT_MS, now_ms + KEPT_MS);
    }
}

/// The points of one server, oldest first.
#[derive(Serialize)]
struct Series {
    server: i64,
    until_ms: i64,
    received_per_s: Vec<Option<f64>>,
    transactions_per_s: Vec<Option<f64>>,
    latency_avg_ms: Vec<Option<f64>>,
    connections: Vec<Option<u64>>,
}

type Samples = BTreeMap<(i64, i64), Sample>;

fn samples(history: &History) -> Samples {
    history.journal.lock().samples().map(|sample| ((sample.server, sample.at_ms), sample)).collect()
}

impl Series {
    fn of(server: i64, samples: &Samples, from_ms: i64, until_ms: i64) -> Series {
        let points =
            || (from_ms..=until_ms).step_by(EVERY_MS as usize).map(|at_ms| samples.get(&(server, at_ms)));
        Series {
            server,
            until_ms,
            received_per_s: points().map(|point| point?.received_per_s).collect(),
            transactions_per_s: points().map(|point| point?.transactions_per_s).collect(),
            latency_avg_ms: points().map(|point| point?.latency_avg_ms).collect(),
            connections: points().map(|point| Some(point?.connections)).collect(),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Charts {
    every_ms: i64,
    servers: Vec<Series>,
    no_answer: Vec<NoAnswer>,
}

impl Charts {
    pub(crate) fn gather(history: &History) -> Charts {
        let until_ms = aligned(clock::wall_ms() - SAMPLED_MS);
        let no_answer = synchronize(history);
        let (samples, peers) = (samples(history), others(&history.server));
        let first_ms = samples.keys().map(|&(_, at_ms)| at_ms).min().unwrap_or(until_ms + EVERY_MS);
        let from_ms = aligned(first_ms.max(until_ms - KEPT_MS + EVERY_MS));
        // A server that has left the ensemble stays in the charts of its time.
        let mut servers = vec![history.server.server_id()];
        for server in peers.iter().map(|peer| peer.get()).chain(samples.keys().map(|&(server, _)| server)) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        let servers =
            servers.into_iter().map(|server| Series::of(server, &samples, from_ms, until_ms)).collect();
        Charts { every_ms: EVERY_MS, servers, no_answer }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::MonoTime;

    use super::*;
    use crate::metrics::counter_sample::{CounterSample, Rates};
    use crate::metrics::sampler::Sampler;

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
        let series = Series::of(1, &samples, 2_000, 12_000);
        assert_eq!(series.received_per_s, [Some(10.0), Some(10.0), None, Some(10.0), None, None]);
        assert_eq!(series.connections, [Some(3), Some(3), None, Some(3), Some(3), None]);
    }
}
