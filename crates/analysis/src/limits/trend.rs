//! Estimates when a limit is reached, and drops those that are years away.

use std::collections::{BTreeMap, VecDeque};

use super::{Limit, LimitKind, Subject};

/// The rate is the average over up to this many samples: ten minutes.
const SAMPLES: usize = 20;
const SAMPLE_INTERVAL_MS: u64 = 30_000;
/// A shorter period gives no estimate.
const MIN_PERIOD_MS: u64 = 3_000;
/// An entry is listed within this time of its limit. It stays up to twice as long, so that a varying rate gives one event.
const HORIZON_S: u64 = 365 * 86_400;
/// A counter that stands still is listed with at most this many numbers left: six days at 100 a second.
const FEW_NUMBERS: u64 = 50_000_000;

/// A time in milliseconds, with what was left then.
type Sample = (u64, u64);

#[derive(Debug, Default)]
pub struct Trends(BTreeMap<(LimitKind, Subject), Trend>);

#[derive(Debug)]
struct Trend {
    /// The rate since then keeps an entry listed between the bursts of its load.
    first: Sample,
    recent: VecDeque<Sample>,
    is_listed: bool,
}

impl Trends {
    /// Sets the time of the counters and sizes that have grown, and removes those that are no warning. Call it with the whole list.
    pub fn estimate(&mut self, limits: &mut Vec<Limit>, now_ms: u64) {
        let mut known = std::mem::take(&mut self.0);
        limits.retain_mut(|limit| {
            if limit.left == 0 || !(limit.kind.is_of_znode() || limit.kind == LimitKind::Xids) {
                return true;
            }
            let (key, now) = ((limit.kind, limit.subject.clone()), (now_ms, limit.left));
            let new = || Trend { first: now, recent: VecDeque::new(), is_listed: !waits_for_rate(key.0) };
            let mut trend = known.remove(&key).unwrap_or_else(new);
            limit.seconds_left = trend.add(limit.kind, now);
            self.0.entry(key).or_insert(trend).is_listed
        });
    }
}

impl Trend {
    /// Returns the seconds that are left at the recent rate.
    fn add(&mut self, kind: LimitKind, now @ (now_ms, left): Sample) -> Option<u64> {
        if self.recent.back().is_none_or(|&(at_ms, _)| now_ms - at_ms >= SAMPLE_INTERVAL_MS) {
            self.recent.drain(..self.recent.len().saturating_sub(SAMPLES));
            self.recent.push_back(now);
        }
        let recent = seconds_left(self.recent[0], now);
        let needed_ms =
            if waits_for_rate(kind) { MIN_PERIOD_MS } else { SAMPLES as u64 * SAMPLE_INTERVAL_MS };
        if now_ms - self.first.0 >= needed_ms {
            self.is_listed = match recent.into_iter().chain(seconds_left(self.first, now)).min() {
                Some(seconds) => seconds <= if self.is_listed { 2 * HORIZON_S } else { HORIZON_S },
                None => !waits_for_rate(kind) || left <= FEW_NUMBERS,
            };
        }
        recent
    }
}

/// The other kinds are listed at once: one write can fill a size, and nothing else shows that block numbers have run out.
fn waits_for_rate(kind: LimitKind) -> bool {
    matches!(kind, LimitKind::SequenceNumbers | LimitKind::Xids)
}

fn seconds_left((then_ms, left_then): Sample, (now_ms, left): Sample) -> Option<u64> {
    let period_ms = Some(now_ms - then_ms).filter(|&period_ms| period_ms >= MIN_PERIOD_MS)?;
    (left.saturating_mul(period_ms) / 1_000).checked_div(left_then.saturating_sub(left))
}
