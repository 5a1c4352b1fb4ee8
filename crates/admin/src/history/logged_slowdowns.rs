//! Decides when a slowdown is logged. One that comes and goes is logged once.

use ostler_diagnosis::events::{SLOWDOWN_GAP_MS, Slowdown};

/// The slowdowns that were logged, each with the time at which it was last seen.
#[derive(Debug, Default)]
pub(super) struct LoggedSlowdowns(Vec<(Slowdown, i64)>);

impl LoggedSlowdowns {
    /// Returns the slowdowns that must be logged now, and whether the last one has ended.
    pub(super) fn observe(&mut self, current: Vec<Slowdown>, now_ms: i64) -> (Vec<Slowdown>, bool) {
        let (had_any, mut begun) = (!self.0.is_empty(), Vec::new());
        for new in current {
            let covers = |old: &Slowdown| {
                old.is_same(&new) && (old.cause == new.cause || old.duration_ms >= new.duration_ms)
            };
            if let Some((_, seen_ms)) = self.0.iter_mut().find(|(old, _)| covers(old)) {
                *seen_ms = now_ms;
            } else {
                self.0.push((new.clone(), now_ms));
                begun.push(new);
            }
        }
        self.0.retain(|(_, seen_ms)| (0..=SLOWDOWN_GAP_MS).contains(&(now_ms - seen_ms)));
        (begun, had_any && self.0.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slowdown_that_comes_and_goes_begins_and_ends_once() {
        let (mut logged, slowdown) = (LoggedSlowdowns::default(), Slowdown::default());
        let changes = (0..100).map(|second| {
            let is_slow = second < 60 && second % 2 == 0;
            let (begun, has_ended) =
                logged.observe(Vec::from_iter(is_slow.then(|| slowdown.clone())), second * 1_000);
            (second, begun.len(), has_ended)
        });
        let lines = changes.filter(|&(_, begun, has_ended)| begun > 0 || has_ended);
        assert_eq!(Vec::from_iter(lines), [(0, 1, false), (69, 0, true)]);
    }
}
