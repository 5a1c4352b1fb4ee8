//! Progress on standard error: one changing line on a terminal, otherwise a line now and then.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

/// Time between two lines: on a terminal, and in a log.
const ON_TERMINAL: Duration = Duration::from_millis(200);
const IN_LOG: Duration = Duration::from_secs(10);

/// A part of a run, or a whole command.
pub struct Progress {
    is_terminal: bool,
    begun: Instant,
    shown: Instant,
    /// Width of the present line on the terminal, which the next line must cover.
    width: usize,
}

impl Progress {
    /// Begins now.
    #[expect(clippy::new_without_default, reason = "it has begun, which no default has")]
    pub fn new() -> Progress {
        let now = Instant::now();
        Progress { is_terminal: io::stderr().is_terminal(), begun: now, shown: now, width: 0 }
    }

    /// Prints the progress, unless it was printed just now.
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
            eprint!("{text:width$}", width = self.width);
            self.width = text.chars().count();
        } else {
            eprint!("{text}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // An unfinished run leaves no half line behind.
        if self.width > 0 {
            eprintln!();
        }
    }
}
