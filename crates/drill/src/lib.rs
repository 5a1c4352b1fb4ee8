//! `ostler drill`: takes the sessions of an unmodified application through failures, and reports what it gets wrong
//! (`docs/manual/drill.md`, decision 25).
//!
//! The application reaches the servers of `ostler dev` only through a `relay`, which decodes the traffic into `effect`s
//! and can close, refuse or silence connections. The `observer` derives from the effects what the application holds, and what it has
//! not restored after a failure; it does no I/O. The `testbed` combines the servers and the relay and injects the failures,
//! for the `runner` of a whole drill or for the `interactive` commands of a test fixture.

/// Replaces the macro of the standard library in this crate, to escape control characters.
macro_rules! eprintln {
    ($($argument:tt)*) => {
        ostler_cli::terminal::print_error(format_args!("{}\n", format_args!($($argument)*)))
    };
}

mod application;
mod args;
mod effect;
mod error;
mod finding;
mod guard;
mod interactive;
mod names;
mod number;
mod observer;
mod processes;
mod relay;
mod report;
mod runner;
mod settling;
mod testbed;
mod trap;

use std::process::ExitCode;

pub use args::DrillArgs;

use error::DrillError;

/// Runs a drill.
///
/// Exit status 0: no findings; 1: findings; 2: the drill could not be carried out; 128 + N: stopped by signal N.
pub fn run(args: &DrillArgs) -> ExitCode {
    let outcome = match &args.guard {
        Some(dir) => guard::run(dir, args.keep).map(|()| ExitCode::SUCCESS),
        None if args.interactive => interactive::run(args).map(|()| ExitCode::SUCCESS),
        None => runner::run(args).and_then(|report| {
            let text = if args.json { report.to_json() } else { report.to_string() };
            ostler_cli::terminal::print_prose(&text).map_err(DrillError::Output)?;
            match (report.findings.is_empty(), report.tested()) {
                (false, _) => Ok(ExitCode::FAILURE),
                (true, 0) => Err(DrillError::NothingTested),
                (true, _) => Ok(ExitCode::SUCCESS),
            }
        }),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        match error {
            DrillError::Interrupted(signal) => ExitCode::from(128 + signal),
            _ => ExitCode::from(2),
        }
    })
}
