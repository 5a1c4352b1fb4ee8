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
    most: u32,
    is_warning: bool,
}

impl Line {
    /// A warning, such as about a refused peer. A few lines are enough to identify the source.
    pub const fn warning(text: &'static str) -> Line {
        Line { text, most: 5, is_warning: true }
    }

    /// An ordinary event. The limit is high, so that every line is kept at normal rates.
    pub const fn event(text: &'static str) -> Line {
        Line { text, most: 100, is_warning: false }
    }
}

/// Returns the text if the line is to be written now, and counts it otherwise.
pub fn due(line: Line) -> Option<&'static str> {
    // Tests run many servers in one process and expect the lines of each.
    (cfg!(test) || REPEATS.is_due(line, Instant::now())).then_some(line.text)
}

/// Writes the pending summaries. Called when logging shuts down.
pub fn finish() {
    let counts = REPEATS.take(|_| true);
    counts.iter().for_each(|count| count.tell(Instant::now()));
}

static REPEATS: Repeats = Repeats { state: Mutex::new(State::new()), changed: Condvar::new() };

/// Counts of written and suppressed lines, by kind.
struct Repeats {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    kinds: BTreeMap<Line, Count>,
    /// Set once the thread that writes summaries is running.
    has_teller: bool,
}

#[derive(Clone, Copy)]
struct Count {
    since: Instant,
    written: u32,
    left_out: u64,
}

/// A summary of the suppressed lines of one kind.
#[derive(Debug, PartialEq, Eq)]
struct LeftOut {
    line: Line,
    lines: u64,
    since: Instant,
}

impl State {
    const fn new() -> State {
        State { kinds: BTreeMap::new(), has_teller: false }
    }
}

impl Repeats {
    fn is_due(&'static self, line: Line, now: Instant) -> bool {
        if self.count(line, now) {
            return true;
        }
        let mut state = self.state();
        if !state.has_teller {
            // If the thread cannot start, `finish` writes the summaries.
            state.has_teller = crate::side_task::spawn("repeats", || self.tell_for_ever()).is_ok();
        }
        self.changed.notify_all();
        false
    }

    /// Counts a line, and returns whether it is within the limit.
    fn count(&self, line: Line, now: Instant) -> bool {
        let mut state = self.state();
        let count = state.kinds.entry(line).or_insert(Count { since: now, written: 0, left_out: 0 });
        // A new window starts only after the pending summary is written.
        if count.left_out == 0 && now.saturating_duration_since(count.since) >= PERIOD {
            *count = Count { since: now, written: 0, left_out: 0 };
        }
        let is_due = count.written < line.most;
        if is_due {
            count.written += 1;
        } else {
            count.left_out += 1;
        }
        is_due
    }

    /// Removes and returns the summaries whose window start satisfies `began`. This resets their limits.
    fn take(&self, began: impl Fn(Instant) -> bool) -> Vec<LeftOut> {
        let is_over = |_: &Line, count: &mut Count| count.left_out > 0 && began(count.since);
        let over = self.state().kinds.extract_if(.., is_over).collect::<Vec<_>>();
        over.into_iter()
            .map(|(line, Count { since, left_out, .. })| LeftOut { line, lines: left_out, since })
            .collect()
    }

    fn tell_for_ever(&self) {
        loop {
            let now = Instant::now();
            for left_out in self.take(|since| now.saturating_duration_since(since) >= PERIOD) {
                left_out.tell(now);
            }
            let state = self.state();
            let waiting = state.kinds.values().filter(|count| count.left_out > 0);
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

impl LeftOut {
    fn tell(&self, now: Instant) {
        let LeftOut { line: Line { text, is_warning, .. }, lines, since } = self;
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
        let repeats = Repeats { state: Mutex::new(State::new()), changed: Condvar::new() };
        let start = Instant::now();
        let line = Line::warning("refused");
        let written = |line, at| (0..3_000).filter(|_| repeats.count(line, at)).count();
        assert_eq!(written(line, start), 5);
        assert_eq!(written(Line::warning("other"), start), 5, "each kind has its own count");
        // The summary is written first, however late.
        assert_eq!(written(line, start + PERIOD), 0);
        assert_eq!(repeats.take(|since| since < start), []);
        let left_out = |line, lines| LeftOut { line, lines, since: start };
        let told = repeats.take(|since| since <= start);
        assert_eq!(told, [left_out(Line::warning("other"), 2_995), left_out(line, 5_995)]);
        assert_eq!(written(line, start + PERIOD), 5);
    }

    #[test]
    fn what_is_rare_is_always_written() {
        let repeats = Repeats { state: Mutex::new(State::new()), changed: Condvar::new() };
        let start = Instant::now();
        assert!((0..100).all(|at| repeats.count(Line::warning("rare"), start + at * PERIOD / 4)));
        assert_eq!(repeats.take(|_| true), []);
    }
}
