//! Rate-limits log lines that remote clients can trigger. The first lines of each kind are written; the rest are
//! counted and reported in a summary line.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Length of the rate-limit window, which starts with the first line of a kind.
const PERIOD: Duration = Duration::from_secs(60);

/// A kind of log line and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    text: &'static str,
    /// Maximum number written per [`PERIOD`].
    limit: u32,
    is_warning: bool,
}

impl Line {
    /// A warning, such as about a refused peer. A few lines are enough to identify the source.
    pub const fn warning(text: &'static str) -> Line {
        Line { text, limit: 5, is_warning: true }
    }

    /// An ordinary event. The limit is high, so that every line is kept at normal rates.
    pub const fn event(text: &'static str) -> Line {
        Line { text, limit: 100, is_warning: false }
    }
}

/// Returns the text if the line is to be written now, and counts it otherwise.
pub fn due(line: Line) -> Option<&'static str> {
    // Tests run many servers in one process and expect the lines of each.
    #[cfg(any(test, feature = "testing"))]
    if crate::testing::is_log_captured() {
        return Some(line.text);
    }
    LIMITER.is_due(line, Instant::now()).then_some(line.text)
}

/// Writes the pending summaries. Called when logging shuts down.
pub fn finish() {
    let counts = LIMITER.take(|_| true);
    counts.iter().for_each(|count| count.report(Instant::now()));
}

static LIMITER: RateLimiter = RateLimiter { state: Mutex::new(State::new()), changed: Condvar::new() };

/// Counts of written and suppressed lines, by kind.
struct RateLimiter {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    kinds: BTreeMap<Line, Count>,
    /// Set once the thread that writes summaries is running.
    has_reporter: bool,
}

#[derive(Clone, Copy)]
struct Count {
    since: Instant,
    written: u32,
    suppressed: u64,
}

/// A summary of the suppressed lines of one kind.
#[derive(Debug, PartialEq, Eq)]
struct Suppressed {
    line: Line,
    lines: u64,
    since: Instant,
}

impl State {
    const fn new() -> State {
        State { kinds: BTreeMap::new(), has_reporter: false }
    }
}

impl RateLimiter {
    fn is_due(&'static self, line: Line, now: Instant) -> bool {
        if self.count(line, now) {
            return true;
        }
        let mut state = self.state();
        if !state.has_reporter {
            // If the thread cannot start, `finish` writes the summaries.
            state.has_reporter = crate::side_task::spawn("repeats", || self.report_loop()).is_ok();
        }
        false
    }

    /// Counts a line, and returns whether it is within the limit.
    fn count(&self, line: Line, now: Instant) -> bool {
        let mut state = self.state();
        let count = state.kinds.entry(line).or_insert(Count { since: now, written: 0, suppressed: 0 });
        // A new window starts only after the pending summary is written.
        if count.suppressed == 0 && now.saturating_duration_since(count.since) >= PERIOD {
            *count = Count { since: now, written: 0, suppressed: 0 };
        }
        let is_due = count.written < line.limit;
        if is_due {
            count.written += 1;
        } else {
            count.suppressed += 1;
            // Further lines do not change the time of the summary.
            if count.suppressed == 1 {
                self.changed.notify_all();
            }
        }
        is_due
    }

    /// Removes and returns the summaries whose window start satisfies `began`. This resets their limits.
    fn take(&self, began: impl Fn(Instant) -> bool) -> Vec<Suppressed> {
        let is_over = |_: &Line, count: &mut Count| count.suppressed > 0 && began(count.since);
        let over = self.state().kinds.extract_if(.., is_over).collect::<Vec<_>>();
        over.into_iter()
            .map(|(line, Count { since, suppressed, .. })| Suppressed { line, lines: suppressed, since })
            .collect()
    }

    fn report_loop(&self) {
        loop {
            let now = Instant::now();
            for suppressed in self.take(|since| now.saturating_duration_since(since) >= PERIOD) {
                suppressed.report(now);
            }
            let state = self.state();
            let waiting = state.kinds.values().filter(|count| count.suppressed > 0);
            let pause = waiting.map(|count| PERIOD.saturating_sub(count.since.elapsed())).min();
            // With nothing suppressed, sleep until notified.
            let pause = pause.unwrap_or(Duration::MAX);
            drop(self.changed.wait_timeout(state, pause).unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Ignores poisoning, because the counts are consistent after every statement.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Suppressed {
    fn report(&self, now: Instant) {
        let Suppressed { line: Line { text, is_warning, .. }, lines, since } = self;
        let seconds = now.saturating_duration_since(*since).as_secs().max(1);
        if *is_warning {
            tracing::warn!("{lines} more like this in the last {seconds} s: {text}");
        } else {
            tracing::info!("{lines} more like this in the last {seconds} s: {text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_lines_are_written_and_the_others_counted() {
        let repeats = RateLimiter { state: Mutex::new(State::new()), changed: Condvar::new() };
        let start = Instant::now();
        let line = Line::warning("refused");
        let written = |line, at| (0..3_000).filter(|_| repeats.count(line, at)).count();
        assert_eq!(written(line, start), 5);
        assert_eq!(written(Line::warning("other"), start), 5, "each kind has its own count");
        // The summary is written first, however late.
        assert_eq!(written(line, start + PERIOD), 0);
        assert_eq!(repeats.take(|since| since < start), []);
        let suppressed = |line, lines| Suppressed { line, lines, since: start };
        let told = repeats.take(|since| since <= start);
        assert_eq!(told, [suppressed(Line::warning("other"), 2_995), suppressed(line, 5_995)]);
        assert_eq!(written(line, start + PERIOD), 5);
    }

    #[test]
    fn rare_lines_are_always_written() {
        let repeats = RateLimiter { state: Mutex::new(State::new()), changed: Condvar::new() };
        let start = Instant::now();
        assert!((0..100).all(|at| repeats.count(Line::warning("rare"), start + at * PERIOD / 4)));
        assert_eq!(repeats.take(|_| true), []);
    }
}
