//! Plans of faults, and their runs on ZooKeeper, on Ostler, and on Ostler through its proxy. See `docs/internals/comparison.md`.

mod args;
mod cases;
mod clients;
mod condition;
mod deployment;
mod diagnosis;
mod injector;
mod judge;
mod links;
mod load;
mod mixes;
mod monitor;
mod outcome;
mod parameters;
pub mod plan;
pub mod porcupine;
mod report;
mod route;
mod runner;
mod seeds;
mod session;
mod tls;
mod trial;

use std::path::PathBuf;

pub use self::args::Arguments;
pub use self::runner::run;
use crate::Result;

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Run one plan on one system. Each trial is a process, because it may need namespaces of its own
    #[command(hide = true)]
    Trial {
        dir: PathBuf,
        #[arg(long)]
        inside: bool,
    },
}

impl Command {
    /// Returns whether everything passed.
    pub fn run(&self) -> Result<bool> {
        match self {
            Command::Trial { dir, inside } => trial::main(dir, *inside).map(|()| true),
        }
    }
}
