//! Exit codes, attributes of the process, and exiting or restarting it.

use std::os::unix::process::CommandExt as _;

use crate::logging;

/// Exit code: the server was stopped on request.
pub const EXIT_SUCCESS: i32 = 0;
/// Exit code: the server failed to start or to continue. The log has the cause.
pub const EXIT_FAILURE: i32 = 1;
/// Exit code: the command line or the configuration is invalid.
pub const EXIT_USAGE: i32 = 2;
/// Exit code: the data directory cannot be used, or the disk failed.
pub const EXIT_DATA: i32 = 3;

/// The name of the user that runs this process, or the uid if it has no name.
pub fn user_name() -> String {
    std::env::var("USER").unwrap_or_else(|_| {
        let uid = rustix::process::getuid().to_string();
        let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        let is_ours = |line: &&str| line.split(':').nth(2) == Some(&*uid);
        users.lines().find(is_ours).and_then(|line| line.split(':').next()).map_or(uid.clone(), str::to_owned)
    })
}

/// Disables transparent huge pages for new allocations. The setting survives `exec`, and child processes inherit it.
pub fn disable_huge_pages() {
    // A sandbox may refuse the call, which costs only memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Logs an error and exits. Used when continuing would violate a guarantee.
pub fn fatal(code: i32, why: std::fmt::Arguments<'_>) -> ! {
    tracing::error!("{why}");
    exit(code)
}

/// Restarts the program in place with `exec`. Only durable state survives, as after a crash.
pub fn restart_process(why: std::fmt::Arguments<'_>) -> ! {
    tracing::warn!("{why}");
    logging::finish();
    let mut words = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), words.next()) {
        let _ = std::process::Command::new(program).arg0(name).args(words).exec();
    }
    // `exec` failed: leave the restart to the supervisor.
    std::process::exit(EXIT_FAILURE)
}

/// Flushes the log and exits.
pub fn exit(code: i32) -> ! {
    #[cfg(any(test, feature = "testing"))]
    if IS_EXIT_CAUGHT.get() {
        std::panic::panic_any(code);
    }
    logging::finish();
    std::process::exit(code)
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// Set inside `exit_code`. Any other exit terminates the test process, because a panic on a detached thread would
    /// go unnoticed.
    static IS_EXIT_CAUGHT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Runs `work`, and returns the code if it tried to exit the process.
#[cfg(any(test, feature = "testing"))]
pub fn exit_code<T>(work: impl FnOnce() -> T) -> Option<i32> {
    IS_EXIT_CAUGHT.set(true);
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    IS_EXIT_CAUGHT.set(false);
    Some(*ended.err()?.downcast().unwrap_or_else(|other| std::panic::resume_unwind(other)))
}
