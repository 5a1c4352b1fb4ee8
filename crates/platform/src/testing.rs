//! Support for tests: captured log output, and scenarios that run in a child process.

use std::io::{self, Write};
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, setrlimit};
use tracing_subscriber::layer::SubscriberExt;

/// Timeout for events that must happen. Only a failing test reaches it.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Captures the log output of this thread, and of peers started on it, until dropped.
pub struct Log {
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

/// With a single dispatcher, the first thread to reach a call site decides for all threads whether it is
/// enabled.
static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();

/// Whether any test in this process has captured log output.
pub(crate) fn is_log_captured() -> bool {
    SECOND.get().is_some()
}

impl Log {
    pub fn start() -> Log {
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        let lines = Arc::new(Mutex::new(Vec::new()));
        let to = LogLines(Arc::clone(&lines));
        let layer =
            tracing_subscriber::fmt::layer().with_ansi(false).without_time().with_writer(move || to.clone());
        let dispatch = tracing::Dispatch::new(tracing_subscriber::registry().with(layer));
        Log { lines, _guard: tracing::dispatcher::set_default(&dispatch) }
    }

    pub fn text(&self) -> String {
        String::from_utf8(self.lines.lock().unwrap().clone()).unwrap()
    }

    /// Waits until the log contains `expected`.
    pub fn wait(&self, expected: &str) {
        self.wait_times(expected, 1);
    }

    pub fn wait_times(&self, expected: &str, times: usize) {
        let given_up = Instant::now() + TEST_TIMEOUT;
        while self.count(expected) < times {
            assert!(Instant::now() < given_up, "not logged: {expected}\nbut:\n{}", self.text());
            std::thread::yield_now();
        }
    }

    pub fn count(&self, expected: &str) -> usize {
        self.text().matches(expected).count()
    }
}

/// Runs a scenario with the panic hook installed. The hook is global, so the calling test runs again in a child process.
pub fn in_child(scenario: impl FnOnce()) -> ExitStatus {
    const CHILD: &str = "OSTLER_TEST_PANIC_CHILD";
    if std::env::var_os(CHILD).is_some() {
        setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).unwrap();
        crate::side_task::abort_on_panic();
        scenario();
        std::process::exit(SURVIVED);
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", std::thread::current().name().unwrap()]).env(CHILD, "1");
    child.output().unwrap().status
}

/// Exit code of a child process whose scenario has returned.
pub const SURVIVED: i32 = 42;
