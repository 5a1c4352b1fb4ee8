//! Estimates when a limit is reached, and marks the counters that are years away.

use std::collections::{BTreeMap, VecDeque};

use super::{Limit, LimitKind, Subject};

/// The rate is the average over up to this many samples: ten minutes.
const SAMPLES: usize = 20;
const SAMPLE_INTERVAL_MS: u64 = 30_000;
/// A shorter period gives no estimate.
const MIN_PERIOD_MS: u64 = 3_000;
/// A warning begins within this time of its limit. It lasts up to twice as long, so that a varying rate gives one event.
const HORIZON_S: u64 = 365 * 86_400;
/// A counter with at most this many numbers left is a warning at any rate: they last three hours at 100 a second.
const FEW_NUMBERS: u64 = 1_000_000;

/// A time in milliseconds, with what was left then.
type Sample = (u64, u64);

#[derive(Debug, Default)]
pub struct Trends(BTreeMap<(LimitKind, Subject), Trend>);

#[derive(Debug)]
struct Trend {
    /// The rate since then keeps a warning between the bursts of its load.
    first: Sample,
    recent: VecDeque<Sample>,
    is_near: bool,
}

impl Trends {
    /// Sets the time of the counters and sizes that have grown, and [`Limit::is_distant`]. Call it with the whole list.
    pub fn estimate(&mut self, limits: &mut [Limit], now_ms: u64) {
        let mut known = std::mem::take(&mut self.0);
        let has_trend =
            |it: &&mut Limit| it.left > 0 && (it.kind.is_of_znode() || it.kind == LimitKind::Xids);
        for limit in limits.iter_mut().filter(has_trend) {
            // A client's counter outlasts its connection.
            let key = (limit.kind, Subject { client: None, ..limit.subject.clone() });
            let now = (now_ms, limit.left);
            let mut trend =
                known.remove(&key).unwrap_or(Trend { first: now, recent: VecDeque::new(), is_near: false });
            let seconds = trend.add(now);
            limit.is_distant = !trend.is_near && depends_on_rate(limit);
            limit.seconds_left = seconds.filter(|&seconds| limit.is_distant || seconds <= 2 * HORIZON_S);
            self.0.entry(key).or_insert(trend);
        }
    }
}

impl Trend {
    /// Returns the seconds that are left at the recent rate.
    fn add(&mut self, now @ (now_ms, _): Sample) -> Option<u64> {
        if self.recent.back().is_none_or(|&(at_ms, _)| now_ms - at_ms >= SAMPLE_INTERVAL_MS) {
            self.recent.drain(..self.recent.len().saturating_sub(SAMPLES));
            self.recent.push_back(now);
        }
        let recent = seconds_left(self.recent[0], now);
        let horizon = if self.is_near { 2 * HORIZON_S } else { HORIZON_S };
        self.is_near =
            recent.into_iter().chain(seconds_left(self.first, now)).any(|seconds| seconds <= horizon);
        recent
    }
}

/// The others are always warnings: one write can fill a size, and nothing else shows that block numbers have run out.
fn depends_on_rate(limit: &Limit) -> bool {
    matches!(limit.kind, LimitKind::SequenceNumbers | LimitKind::Xids) && limit.left > FEW_NUMBERS
}

fn seconds_left((then_ms, left_then): Sample, (now_ms, left): Sample) -> Option<u64> {
    let period_ms = Some(now_ms - then_ms).filter(|&period_ms| period_ms >= MIN_PERIOD_MS)?;
    (left.saturating_mul(period_ms) / 1_000).checked_div(left_then.saturating_sub(left))
}
