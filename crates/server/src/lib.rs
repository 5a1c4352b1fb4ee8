//! The Ostler server around the decisions of `engine`: configuration, sockets, files, logging and
//! four-letter words.
//!
//! [`Server::start`] runs one inside any process; [`run`] is what the `ostler` binary does: start, say where
//! everything is, and stop gracefully when told to.

mod acceptor;
mod admission;
mod api;
mod archive;
mod audit;
pub mod backup;
mod birth;
mod clock;
pub mod config;
mod core_desk;
mod core_thread;
mod descriptors;
mod disk_budget;
mod ensemble;
mod events;
mod facts;
mod http;
mod listen;
mod log_writer;
pub mod logging;
mod logins;
mod lost_data;
mod member;
mod membership_writer;
mod memory;
pub mod metrics;
mod new_tree;
mod offline;
mod pace;
pub mod peers;
mod quorum_logins;
mod recovery;
mod rejoin;
mod repeats;
mod reports;
mod room;
mod roster;
mod run;
mod server;
mod session_records;
mod side_task;
mod snapshots;
mod super_user;
mod take_over;
#[cfg(test)]
mod test_log;
mod tls;
mod turn_away;
pub mod words;
mod worker;

use std::os::unix::process::CommandExt as _;

pub use audit::AuditError;
pub use descriptors::raise_descriptor_limit;
pub use logins::{LoginsError, missing_environment};
pub use memory::allocator_environment;
pub use offline::{
    CheckReport, ExportReport, ImportOptions, ImportReport, KeeperError, MigrationError, NewCluster,
    NewDataError, Origin, RecoverError, RecoverReport, RestoreError, RestoreOptions, RestoreReport,
    SeenZnode, StateSummary, Survivor, Tell, check, examine, examine_damaged, export_zookeeper,
    finish_interrupted, import_seen, import_zookeeper, past, restore_past, restore_snapshot, verify_snapshot,
};
pub use quorum_logins::QuorumLoginsError;
pub use recovery::RecoveryError;
pub use run::{run, stop_when_input_ends};
pub use server::{Server, StartError};
pub use side_task::abort_on_panic;

/// Exit code: the server was told to stop.
const EXIT_SUCCESS: i32 = 0;
/// Exit code: the server could not start or go on, and the log says why.
pub const EXIT_FAILURE: i32 = 1;
/// Exit code: the command line or the configuration is wrong.
pub const EXIT_USAGE: i32 = 2;
/// Exit code: the data directory cannot be used, or the disk failed.
pub const EXIT_DATA: i32 = 3;

/// Ends the process: going on would break a promise.
fn die(code: i32, why: std::fmt::Arguments<'_>) -> ! {
    tracing::error!("{why}");
    exit(code)
}

/// Puts a new start of this program in the place of the running one. All that is durable stays, as after a crash.
fn start_again(why: std::fmt::Arguments<'_>) -> ! {
    tracing::warn!("{why}");
    logging::finish();
    let mut words = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), words.next()) {
        let _ = std::process::Command::new(program).arg0(name).args(words).exec();
    }
    // Whoever supervises the process starts it again.
    std::process::exit(EXIT_FAILURE)
}

/// Ends the process when its log is written.
fn exit(code: i32) -> ! {
    #[cfg(test)]
    if IS_EXIT_CAUGHT.get() {
        std::panic::panic_any(code);
    }
    logging::finish();
    std::process::exit(code)
}

#[cfg(test)]
thread_local! {
    /// Any other exit ends the tests: a panic on a thread that nobody joins would pass unnoticed.
    static IS_EXIT_CAUGHT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The code with which this would have ended the process.
#[cfg(test)]
fn exit_code<T>(work: impl FnOnce() -> T) -> Option<i32> {
    IS_EXIT_CAUGHT.set(true);
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    IS_EXIT_CAUGHT.set(false);
    Some(*ended.err()?.downcast().unwrap_or_else(|other| std::panic::resume_unwind(other)))
}
