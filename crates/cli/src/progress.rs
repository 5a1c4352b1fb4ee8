//! Progress on standard error: one line updated in place on a terminal, periodic lines otherwise.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use crate::page::{Page, shorten};

/// Minimum interval between updates, on a terminal and otherwise.
const ON_TERMINAL: Duration = Duration::from_millis(200);
const IN_LOG: Duration = Duration::from_secs(10);

/// Progress indicator for one phase of a command.
pub struct Progress {
    is_terminal: bool,
    begun: Instant,
    shown: Instant,
    /// Width of the current terminal line, which the next update must overwrite.
    width: usize,
    /// The text of the last [`waits_for`](Self::waits_for) that was shown.
    awaited: String,
}

impl Progress {
    /// Starts the timer.
    #[expect(clippy::new_without_default, reason = "construction starts a timer")]
    pub fn new() -> Progress {
        let now = Instant::now();
        Progress {
            is_terminal: io::stderr().is_terminal(),
            begun: now,
            shown: now,
            width: 0,
            awaited: String::new(),
        }
    }

    /// Prints the progress, rate-limited.
    pub fn at(&mut self, text: impl FnOnce() -> String) {
        let pause = if self.is_terminal { ON_TERMINAL } else { IN_LOG };
        if self.shown.elapsed() >= pause {
            self.shown = Instant::now();
            self.show(&text());
            if !self.is_terminal {
                eprintln!();
            }
        }
    }

    /// Like [`at`](Self::at), but only if `cause` is not the last one that was shown.
    pub(crate) fn waits_for(&mut self, cause: &str) {
        let before = self.shown;
        if self.awaited != cause {
            self.at(|| format!("waiting: {cause}"));
        }
        if self.shown != before {
            cause.clone_into(&mut self.awaited);
        }
    }

    /// Prints the result and the time it took.
    pub fn done(mut self, text: &str) {
        let text = format!("{text} in {:.1} s", self.begun.elapsed().as_secs_f64());
        self.show(&text);
        eprintln!();
        self.width = 0;
    }

    fn show(&mut self, text: &str) {
        if self.is_terminal {
            crate::terminal::rewind_error_line();
            // A line that reaches the edge of the terminal cannot be overwritten.
            let text = shorten(text, Page::of_stderr().width.map_or(usize::MAX, |width| width - 1));
            crate::terminal::print_error_unwrapped(&format!("{text:width$}", width = self.width));
            self.width = text.chars().count();
        } else {
            eprint!("{text}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // Terminate an unfinished progress line.
        if self.width > 0 {
            eprintln!();
        }
    }
}
