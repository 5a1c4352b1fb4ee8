//! Estimates when a limit is reached.

use std::collections::{BTreeMap, VecDeque};

use super::{Limit, LimitKind, Subject};

/// The rate is the average over up to this many samples: ten minutes.
const SAMPLES: usize = 20;
const SAMPLE_INTERVAL_MS: u64 = 30_000;
/// A shorter period gives no estimate.
const MIN_PERIOD_MS: u64 = 3_000;

/// For each listed counter and size: times, with what was left then.
#[derive(Debug, Default)]
pub struct Trends(BTreeMap<(LimitKind, Subject), VecDeque<(u64, u64)>>);

impl Trends {
    /// Sets the time of the entries that have come closer to their limit. Call it with the whole list.
    pub fn estimate(&mut self, limits: &mut [Limit], now_ms: u64) {
        let mut known = std::mem::take(&mut self.0);
        for limit in limits
            .iter_mut()
            .filter(|limit| limit.left > 0 && (limit.kind.is_of_znode() || limit.kind == LimitKind::Xids))
        {
            let key = (limit.kind, limit.subject.clone());
            let mut samples = known.remove(&key).unwrap_or_default();
            if samples.back().is_none_or(|&(at_ms, _)| now_ms - at_ms >= SAMPLE_INTERVAL_MS) {
                samples.drain(..samples.len().saturating_sub(SAMPLES));
                samples.push_back((now_ms, limit.left));
            }
            let (period_ms, used) = (now_ms - samples[0].0, samples[0].1.saturating_sub(limit.left));
            limit.seconds_left = (limit.left.saturating_mul(period_ms) / 1_000)
                .checked_div(used)
                .filter(|_| period_ms >= MIN_PERIOD_MS);
            self.0.insert(key, samples);
        }
    }
}
