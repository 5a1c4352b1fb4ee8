//! `/api/v1/history`: the last ten minutes of metrics, so that the console can draw charts immediately.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use ostler_platform::clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::others::{NoAnswer, Question, Told, ask_all};
use super::{Answer, Call, Result};
use crate::http::Context;
use crate::metrics::{Beat, Metrics, Rates};

/// Interval between samples.
const EVERY: Duration = Duration::from_secs(2);
/// Number of samples kept: ten minutes.
const KEPT: usize = 301;
/// Number of recent intervals over which the current rates are averaged.
const RECENT: usize = 3;

#[derive(Default)]
pub struct Pulse(Mutex<VecDeque<Beat>>);

impl Pulse {
    /// Samples the counters periodically until the sender of `stop` is dropped.
    pub fn run(&self, metrics: &Metrics, stop: &Receiver<()>) {
        self.note(metrics.beat());
        while stop.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
            self.note(metrics.beat());
        }
    }

    fn note(&self, beat: Beat) {
        let mut beats = self.0.lock();
        if beats.len() == KEPT {
            beats.pop_front();
        }
        beats.push_back(beat);
    }

    /// Returns the rates over the last few seconds.
    pub(super) fn rates(&self) -> Rates {
        let beats = self.0.lock();
        let (last, before) = (beats.back(), beats.iter().rev().take(RECENT + 1).next_back());
        last.zip(before).and_then(|(last, before)| last.since(before)).unwrap_or_default()
    }

    fn history(&self, server: i64) -> History {
        let beats: Vec<Beat> = self.0.lock().iter().copied().collect();
        let rates: Vec<Option<Rates>> = beats.windows(2).map(|two| two[1].since(&two[0])).collect();
        let list = |of: fn(&Rates) -> Option<f64>| {
            rates.iter().map(|rates| rates.as_ref().and_then(of).map(rounded)).collect()
        };
        History {
            server,
            until_ms: clock::wall_ms()
                - clock::now().saturating_sub(beats.last().map_or(0, |beat| beat.at)) as i64,
            received_per_s: list(|rates| Some(rates.received_per_s)),
            transactions_per_s: list(|rates| Some(rates.transactions_per_s)),
            latency_avg_ms: list(|rates| rates.latency_avg_ms),
            connections: beats.iter().skip(1).map(|beat| beat.connections).collect(),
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
        context.api.pulse.history(context.server.server_id())
    }
}

#[derive(Serialize)]
pub(super) struct Histories {
    every_ms: u64,
    servers: Vec<History>,
    no_answer: Vec<NoAnswer>,
}

pub(super) fn get(call: &Call, context: &Context) -> Result<Answer> {
    call.query().finish()?;
    let all = context.api.history.get(|| {
        let Told { answers, no_answer } = ask_all(context, &Question::History, History::own(context));
        Histories { every_ms: EVERY.as_millis() as u64, servers: answers, no_answer }
    });
    Answer::json(&*all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_has_a_point_for_each_pause_and_forgets() {
        let pulse = Pulse::default();
        assert_eq!((pulse.rates(), pulse.history(1).connections.len()), (Rates::default(), 0));
        for look in 0..KEPT as u64 + 10 {
            pulse.note(Beat { at: 2_000 * look, received: 20 * look, connections: look, ..Beat::default() });
        }
        // A counter reset leaves one interval without a rate.
        pulse.note(Beat { at: 2_000 * (KEPT as u64 + 10), ..Beat::default() });
        let history = pulse.history(1);
        assert_eq!(history.received_per_s.len(), KEPT - 1);
        assert_eq!((history.connections.len(), history.latency_avg_ms.len()), (KEPT - 1, KEPT - 1));
        assert_eq!(history.received_per_s[KEPT - 3..], [Some(10.0), None]);
        assert_eq!(history.latency_avg_ms[0], None);
    }
}
