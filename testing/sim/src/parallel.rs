//! Parallel execution of runs, and the progress bar.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::locked;
use crate::report::Summary;

/// Calls `work` repeatedly on `threads` threads until it returns false.
pub(crate) fn on_threads(threads: usize, work: impl Fn() -> bool + Sync) {
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| while work() {});
        }
    });
}

/// Maps `work` over a slice in parallel, preserving the order.
pub(crate) fn each<T: Sync, R: Send>(jobs: usize, of: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    on_threads(jobs, || {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let Some(one) = of.get(at) else { return false };
        let result = work(one);
        locked(&results).insert(at, result);
        true
    });
    results.into_inner().expect("no thread has panicked").into_values().collect()
}

/// A progress bar on the terminal.
pub(crate) struct Progress {
    began: Instant,
    shown: Instant,
    seeds: Range<u64>,
    limit: Option<Duration>,
    is_terminal: bool,
}

impl Progress {
    pub(crate) fn new(seeds: Range<u64>, limit: Option<Duration>) -> Progress {
        let now = Instant::now();
        Progress { began: now, shown: now, seeds, limit, is_terminal: std::io::stderr().is_terminal() }
    }

    pub(crate) fn show(&mut self, summary: &Summary) {
        let every = if self.is_terminal { Duration::from_millis(200) } else { Duration::from_secs(30) };
        if self.shown.elapsed() < every {
            return;
        }
        self.shown = Instant::now();
        let passed = self.began.elapsed();
        let done = match self.limit {
            Some(limit) => passed.as_secs_f64() / limit.as_secs_f64(),
            None => summary.seeds as f64 / (self.seeds.end - self.seeds.start).max(1) as f64,
        }
        .min(1.0);
        let states = summary.reached.map_or_else(String::new, |states| format!("{states} states, "));
        let line = format!(
            "[{:<20}] {:3.0} %  {states}{} seeds, {} failed, {:.1} virtual hours, {} s",
            "#".repeat((done * 20.0) as usize),
            done * 100.0,
            summary.seeds,
            summary.failed.len(),
            summary.virtual_hours(),
            passed.as_secs()
        );
        if self.is_terminal {
            eprint!("\r{line}");
        } else {
            eprintln!("{line}");
        }
    }

    pub(crate) fn end(&self) {
        if self.is_terminal {
            eprint!("\r{:80}\r", "");
        }
    }
}
