//! Faults on real servers under load. See `docs/internals/testing.md`, "Fault injection on real servers".

mod args;
mod client;
mod compare;
mod disk_faults;
mod ensemble;
mod fault;
mod isolation;
mod network;
mod preload;
mod proxy;
mod reconfig;
mod report;
mod run;
mod server;
mod session;
mod session_proxy;
mod timeline;
mod trees;
mod workload;

use std::process::ExitCode;

use clap::Parser;

use crate::args::Arguments;

/// The reason a run ended early.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// A server violated a guarantee.
    #[error("{0}")]
    Broken(String),
    /// The harness failed. This implies nothing about the servers.
    #[error("{0}")]
    Run(String),
    /// The user lacks the privileges for --netns.
    #[error("no network namespaces here ({0}); they need root, or user namespaces, and iproute2")]
    NoNamespaces(String),
    /// The user interrupted the run.
    #[error("interrupted")]
    Interrupted,
}

type Result<T> = std::result::Result<T, Failure>;

const BROKEN: u8 = 1;
const NOT_RUN: u8 = 2;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(command) = &arguments.command {
        return match command.run() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => BROKEN.into(),
            Err(failure) => {
                eprintln!("{failure}");
                NOT_RUN.into()
            }
        };
    }
    if arguments.netns && !arguments.inside {
        eprintln!("{}", isolation::enter());
        return NOT_RUN.into();
    }
    match run::run(&arguments) {
        Ok(report) => {
            if arguments.json {
                println!("{}", serde_json::to_string_pretty(&report).expect("a report is plain data"));
            } else {
                print!("{report}");
            }
            match (report.broken.is_empty(), report.interrupted) {
                (false, _) => BROKEN.into(),
                (true, true) => NOT_RUN.into(),
                (true, false) => ExitCode::SUCCESS,
            }
        }
        Err(failure) => {
            eprintln!("{failure}");
            NOT_RUN.into()
        }
    }
}
