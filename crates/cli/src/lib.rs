//! The commands of `ostler` that know a server only from outside: as its clients, or as a process with a configuration
//! file. They know nothing of the server's code; clients work with anything that speaks ZooKeeper's protocol.
//!
//! A command is a clap argument struct and a `run` that takes it; the `ostler` binary only dispatches.

// First, so that its macros apply to all other modules.
#[macro_use]
pub mod terminal;

pub mod access;
mod auth_file;
pub mod dev;
mod four_letter;
pub mod kubernetes;
pub mod membership;
mod page;
mod progress;
pub mod put_back;
mod random_text;
pub mod session;
pub mod shell;
pub mod snapshot;
pub mod status;
pub mod super_user;
mod text_file;
pub mod tls;

pub use progress::Progress;

/// Time limit for one server, when `patience` is the limit for all: a hanging server leaves time for the others.
fn attempt_timeout(patience: std::time::Duration) -> std::time::Duration {
    (patience / 4).max(std::time::Duration::from_secs(1)).min(patience)
}
