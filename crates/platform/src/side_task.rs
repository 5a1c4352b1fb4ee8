//! Isolates panics of side tasks: backups, HTTP, reports and other work that the replicated state does not depend on.
//!
//! The program is built to unwind, and [`abort_on_panic`] aborts it unless the panicking code runs inside this module's
//! isolation. Every thread is therefore critical by default. A side task must not hold the state's write lock.

use std::backtrace::Backtrace;
use std::cell::Cell;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Delay before a restart. It bounds the CPU time and the log lines of a task that keeps panicking.
pub const RESTART_DELAY: Duration = Duration::from_secs(1);

thread_local! {
    static IS_ISOLATED: Cell<bool> = const { Cell::new(false) };
}

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Makes a panic on any thread abort the process, except in a side task of a server, where it is logged and counted.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        if !IS_ISOLATED.get() {
            // The message goes first, in case resolving the backtrace fails. A closed stderr must not prevent the abort.
            let _ = writeln!(std::io::stderr(), "thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
            let _ = writeln!(std::io::stderr(), "stack backtrace:\n{}", Backtrace::force_capture());
            std::process::abort();
        }
        // A request that panics can be repeated at any rate.
        let is_first = PANICS.fetch_add(1, Ordering::Relaxed) == 0;
        tracing::error!(
            thread = thread.name(),
            location = panic.location().map(ToString::to_string),
            cause = panic.payload_as_str(),
            backtrace = is_first.then(|| Backtrace::force_capture().to_string()),
            "a background task panicked; the server keeps serving. Please report this as a bug"
        );
    }));
}

/// Number of isolated panics in this process.
pub fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// A caught panic, with its message.
#[derive(Debug, thiserror::Error)]
#[error("internal error: {0}")]
pub struct Panicked(String);

/// Runs `work` in isolation, and returns its panic as an error.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let _scope = Scope(IS_ISOLATED.replace(true));
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        Panicked(text.or(payload.downcast_ref::<&str>().copied()).unwrap_or("panic").to_owned())
    })
}

/// Runs `work` so that its panic aborts the process, even if the caller is a side task.
pub fn critical<T>(work: impl FnOnce() -> T) -> T {
    let _scope = Scope(IS_ISOLATED.replace(false));
    work()
}

/// Isolates the calling thread permanently. For the threads of a tokio runtime, which catches the panics of its tasks.
pub fn isolate_thread() {
    IS_ISOLATED.set(true);
}

/// Restores the previous isolation when dropped.
struct Scope(bool);

impl Drop for Scope {
    fn drop(&mut self) {
        IS_ISOLATED.set(self.0);
    }
}

/// The thread of a side task. Dropping the handle detaches it.
pub struct SideThread {
    thread: JoinHandle<()>,
    is_stopping: Arc<AtomicBool>,
}

/// Runs `work` on the thread `ostler-NAME`, and again after each panic, until it returns.
pub fn spawn(name: &str, mut work: impl FnMut() + Send + 'static) -> std::io::Result<SideThread> {
    let is_stopping = Arc::new(AtomicBool::new(false));
    let stop = is_stopping.clone();
    let thread = std::thread::Builder::new().name(format!("ostler-{name}")).spawn(move || {
        while catch(&mut work).is_err() && !stop.load(Ordering::Relaxed) {
            std::thread::sleep(RESTART_DELAY);
        }
    })?;
    Ok(SideThread { thread, is_stopping })
}

impl SideThread {
    /// Waits until the task returns or panics.
    pub fn join(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.thread.join().expect("the thread catches the panics of its task");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::sync::mpsc::channel;

    use rustix::process::Signal;

    use super::*;
    use crate::testing::{SURVIVED, in_child};

    #[test]
    fn a_side_task_that_panics_is_logged_counted_and_restarted() {
        let status = in_child(|| {
            let (runs, seen) = channel();
            let mut run = 0;
            let task = spawn("test", move || {
                run += 1;
                runs.send(run).unwrap();
                assert!(run > 1);
            });
            assert_eq!(seen.iter().collect::<Vec<_>>(), [1, 2]);
            task.unwrap().join();

            let log = crate::testing::Log::start();
            assert_eq!(catch(|| panic!("broken")).unwrap_err().to_string(), "internal error: broken");
            assert_eq!((panics(), log.count("cause=\"broken\"")), (2, 1));
        });
        assert_eq!(status.code(), Some(SURVIVED));
    }

    #[test]
    fn only_the_first_panic_of_a_side_task_is_logged_with_its_backtrace() {
        #[inline(never)]
        fn culprit(cause: &str) {
            panic!("{cause}");
        }
        let status = in_child(|| {
            let log = crate::testing::Log::start();
            (0..2).for_each(|_| drop(catch(|| culprit("broken"))));
            assert_eq!((log.count("cause=\"broken\""), log.count("culprit")), (2, 1));
        });
        assert_eq!(status.code(), Some(SURVIVED));
    }

    #[test]
    fn a_task_that_always_panics_does_not_block_a_stop() {
        assert_eq!(in_child(|| spawn("test", || panic!("always")).unwrap().join()).code(), Some(SURVIVED));
    }

    #[test]
    fn a_panic_on_any_other_thread_aborts() {
        let status = in_child(|| {
            let thread = std::thread::spawn(|| {
                catch(|| panic!("isolated")).unwrap_err();
                panic!("critical");
            });
            let _ = thread.join();
        });
        assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
    }

    #[test]
    fn a_panic_in_critical_code_aborts_even_inside_a_side_task() {
        let status = in_child(|| drop(catch(|| critical(|| panic!("critical")))));
        assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
    }
}
