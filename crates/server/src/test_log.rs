//! Lets a test read what is logged.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use tracing_subscriber::layer::SubscriberExt;

use crate::core_desk::tests::FAILED;

/// What is logged on this thread while it exists, and by the peers started there.
pub(crate) struct Log {
    lines: Arc<Mutex<Vec<u8>>>,
    _guard: tracing::dispatcher::DefaultGuard,
}

#[derive(Clone)]
struct LogLines(Arc<Mutex<Vec<u8>>>);

impl Write for LogLines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    pub(crate) fn start() -> Log {
        // With a single dispatcher, the thread that meets a line first decides for all whether it is logged.
        static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        let lines = Arc::new(Mutex::new(Vec::new()));
        let to = LogLines(Arc::clone(&lines));
        let layer =
            tracing_subscriber::fmt::layer().with_ansi(false).without_time().with_writer(move || to.clone());
        let dispatch = tracing::Dispatch::new(tracing_subscriber::registry().with(layer));
        Log { lines, _guard: tracing::dispatcher::set_default(&dispatch) }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.lines.lock().unwrap().clone()).unwrap()
    }

    /// Waits until this is in the log.
    pub(crate) fn wait(&self, expected: &str) {
        self.wait_times(expected, 1);
    }

    pub(crate) fn wait_times(&self, expected: &str, times: usize) {
        let given_up = Instant::now() + FAILED;
        while self.count(expected) < times {
            assert!(Instant::now() < given_up, "not logged: {expected}\nbut:\n{}", self.text());
            std::thread::yield_now();
        }
    }

    pub(crate) fn count(&self, expected: &str) -> usize {
        self.text().matches(expected).count()
    }
}
