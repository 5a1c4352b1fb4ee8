//! The same run under faults on ZooKeeper, on Ostler, and on Ostler through its proxy. See `docs/internals/comparison.md`.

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
mod monitor;
mod outcome;
mod parameters;
mod plan;
mod porcupine;
mod report;
mod route;
mod runner;
mod seeds;
mod session;
mod tls;
mod trial;

use std::path::PathBuf;

use crate::{Result, isolation};

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Make the same run under faults on ZooKeeper, on Ostler and through the proxy, and compare the results
    ///
    /// Exit status: 0 if no run failed, 1 if one failed, 2 if one could not be carried out.
    Compare(Box<args::Arguments>),
    /// Run one plan on one system. Each trial is a process, because it needs namespaces of its own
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
            Command::Compare(arguments) => runner::run(arguments),
            Command::Trial { inside: false, .. } => Err(isolation::enter()),
            Command::Trial { inside: true, dir } => trial::main(dir).map(|()| true),
        }
    }
}
