//! The life of an ensemble: an operator's steps on real servers, under faults. See `docs/internals/fault-injection.md`, "Life cycles".

mod approval;
mod args;
mod backup;
mod cases;
mod check;
mod clients;
mod command;
mod copies;
mod credentials;
mod defects;
mod directories;
mod host;
mod isolation;
mod lab;
mod ledger;
mod members;
mod membership;
mod migration;
mod operator;
mod plan;
mod rolling;
mod runner;
mod schedule;
mod seeds;
mod settle;
mod shrink;
mod site;
mod step;
mod switches;
mod trial;

pub use args::Arguments;
pub use runner::run;
pub use trial::main as run_trial;
