//! Live migration from Apache ZooKeeper, and back (`docs/manual/live-migration.md`).
//!
//! * [`machine`] is the protocol between the hosts, without I/O.
//! * `agent` is `ostler serve --beside-zookeeper`: it runs the protocol, and the server after a cut.
//! * `zookeeper` reads and writes ZooKeeper's files, and supervises its process.
//! * `check` collects the findings of a rehearsal.
//! * `command` is `ostler move`, which talks to the local agent over `control`.
//! * `take_over` checks the settings before the other way to migrate in place, `takeOverZooKeeper`.

mod agent;
mod check;
mod command;
mod context;
mod control;
mod error;
mod layout;
pub mod machine;
mod take_over;
mod zookeeper;

pub use agent::{check_no_move_is_open, serve};
pub use command::{MoveCommand, run};
pub use error::{Error, Result};
pub use take_over::check_take_over;
