//! Time series of probe latencies and progress around the storm.

use std::time::Instant;

use serde::Serialize;

/// Length of an interval, in milliseconds.
const BIN_MS: i64 = 50;

/// The kind of a probe's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    Heartbeat,
}

/// One probe request and its latency.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Time at which the request was sent.
    pub(super) sent: Instant,
    pub(super) latency_us: f32,
    pub(super) kind: Kind,
}

/// One interval.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Bin {
    /// Start of the interval relative to the storm; negative before it.
    pub(super) ms: i64,
    /// Latencies of the probes sent in this interval.
    pub(super) read_p50_us: Option<f32>,
    pub(super) read_max_us: Option<f32>,
    pub(super) write_max_us: Option<f32>,
    pub(super) heartbeat_max_us: Option<f32>,
    /// Cumulative number of deleted ephemeral znodes or reconnected victims.
    pub(super) done: u64,
}

/// Returns all intervals that contain a probe. `done` must be sorted.
pub(super) fn timeline(samples: &[Sample], storm: Instant, done: &[Instant]) -> Vec<Bin> {
    let bin = |at: Instant| match at.checked_duration_since(storm) {
        Some(after) => after.as_millis() as i64 / BIN_MS,
        None => -1 - (storm - at).as_millis() as i64 / BIN_MS,
    };
    let mut bins: std::collections::BTreeMap<i64, [Vec<f32>; 3]> = Default::default();
    for sample in samples {
        bins.entry(bin(sample.sent)).or_default()[sample.kind as usize].push(sample.latency_us);
    }
    let summaries = bins.into_iter().map(|(number, mut latencies)| {
        latencies.iter_mut().for_each(|latencies| latencies.sort_by(f32::total_cmp));
        let [reads, writes, heartbeats] = latencies;
        Bin {
            ms: number * BIN_MS,
            read_p50_us: reads.get(reads.len() / 2).copied(),
            read_max_us: reads.last().copied(),
            write_max_us: writes.last().copied(),
            heartbeat_max_us: heartbeats.last().copied(),
            done: done.partition_point(|&at| bin(at) <= number) as u64,
        }
    });
    summaries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn samples_fall_into_their_intervals() {
        let storm = Instant::now() + Duration::from_secs(10);
        let sample = |ms: i64, latency_us: f32, kind| {
            let offset = Duration::from_millis(ms.unsigned_abs());
            let sent = if ms < 0 { storm - offset } else { storm + offset };
            Sample { sent, latency_us, kind }
        };
        let samples = [
            sample(-60, 1.0, Kind::Read),
            sample(-10, 2.0, Kind::Heartbeat),
            sample(0, 9.0, Kind::Read),
            sample(10, 3.0, Kind::Read),
            sample(20, 5.0, Kind::Read),
            sample(30, 7.0, Kind::Write),
            sample(130, 4.0, Kind::Heartbeat),
        ];
        let done = [30, 110, 120, 180].map(|ms| storm + Duration::from_millis(ms));
        let bin = |ms, read_p50_us, read_max_us, heartbeat_max_us, done| Bin {
            ms,
            read_p50_us,
            read_max_us,
            write_max_us: (ms == 0).then_some(7.0),
            heartbeat_max_us,
            done,
        };
        assert_eq!(
            timeline(&samples, storm, &done),
            [
                bin(-100, Some(1.0), Some(1.0), None, 0),
                bin(-50, None, None, Some(2.0), 0),
                bin(0, Some(5.0), Some(9.0), None, 1),
                bin(100, None, None, Some(4.0), 3),
            ]
        );
    }
}
