//! `ostler dev`: runs a local ensemble for experiments and tests.
//!
//! Each server is a child process that runs this binary with its own configuration file. The parent supervises them: it
//! waits until they are ready, forwards their output, restarts servers that exit, and stops them on shutdown. A server
//! exits when the pipe on its standard input closes, so none outlives the parent.

mod args;
mod ensemble;
mod output;
mod plan;
mod ports;
mod proxy;
mod server;
mod supervisor;

use std::io;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

pub use args::{DevArgs, Setting};
pub use ensemble::{Ensemble, EnsembleError};

use crate::access::AccessError;
use crate::tls::CertificateError;

use plan::Plan;
use supervisor::{SignalEvents, Supervisor};

/// Error from starting or running the ensemble.
#[derive(Debug, thiserror::Error)]
enum DevError {
    #[error("cannot use {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{}: corrupt, or not written by `ostler dev`: {source}", path.display())]
    Plan { path: PathBuf, source: serde_json::Error },
    #[error("{} was not made by `ostler dev`, which would replace it; use another directory", path.display())]
    Occupied { path: PathBuf },
    #[error("directory name is not valid in a configuration file: {}", dir.display())]
    Name { dir: PathBuf },
    #[error(
        "{} already contains an ensemble of {servers} servers and {observers} observers; use another directory",
        dir.display()
    )]
    SizeMismatch { dir: PathBuf, servers: u8, observers: u8 },
    #[error(
        "{} already contains an ensemble with its own ports and settings: edit the servers' zoo.cfg, or use \
         another directory",
        dir.display()
    )]
    SettingsMismatch { dir: PathBuf },
    #[error("cannot find {wanted} free ports on 127.0.0.1 between {first} and {last}")]
    NoPorts { wanted: usize, first: u16, last: u16 },
    #[error("cannot listen on 127.0.0.1:{port}: {source}")]
    PortTaken { port: u16, source: io::Error },
    #[error("the port range starting at {base} exceeds 65535")]
    PortOverflow { base: u16 },
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("cannot start a server: {0}")]
    Start(io::Error),
    #[error("server {id} failed to start ({status}); see {}", log.display())]
    StartFailed { id: u8, status: ExitStatus, log: PathBuf },
    #[error("the proxy failed to start: {0}")]
    ProxyFailed(String),
    #[error("all servers have exited")]
    AllExited,
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
}

type Result<T, E = DevError> = std::result::Result<T, E>;

/// Runs the ensemble until SIGINT, SIGTERM or a fatal error.
///
/// Exit status 0: stopped by a signal; 1: startup failed, or all servers exited.
pub fn run(args: &DevArgs) -> ExitCode {
    match dev(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn dev(args: &DevArgs) -> Result<()> {
    // Install the handler before the ensemble is observable, so that no early signal is lost.
    let signals = SignalEvents::new()?;
    let (dir, temporary) = match &args.dir {
        Some(dir) => (std::path::absolute(dir).map_err(|source| file(dir, source))?, None),
        None => {
            let made = tempfile::Builder::new().prefix("ostler-dev-").tempdir();
            let temporary = made.map_err(|source| file(&std::env::temp_dir(), source))?;
            (temporary.path().to_owned(), Some(temporary))
        }
    };
    let plan = Plan::make(&dir, args)?;
    let removed = temporary.is_some() && !args.keep;
    let ended = Supervisor::new(plan, args, removed, signals).and_then(Supervisor::run);
    if let Some(temporary) = temporary {
        if args.keep || ended.is_err() {
            // After a failure the user needs the logs in the directory.
            eprintln!("files kept in {}", temporary.keep().display());
        } else if let Err(error) = temporary.close() {
            eprintln!("cannot remove {}: {error}", dir.display());
        }
    }
    ended
}

fn file(path: &std::path::Path, source: io::Error) -> DevError {
    DevError::File { path: path.to_owned(), source }
}
