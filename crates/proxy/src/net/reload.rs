//! Replaces the program of a running proxy, which keeps its process id, sockets and state (`docs/reference/proxy.md`, "Reload").
//!
//! 1. The [`launcher`] thread starts the new program as a child, the [`trial`], which checks its settings and [`probe`]s the servers.
//! 2. The event loop pauses. The trial restores a copy of the state without reading or writing its sockets, confirms, and is killed.
//! 3. The process executes the new program, which finds the same [`parcel`] in place of its standard output.
//!
//! After any failure before the last step, the event loop continues.

mod arrival;
mod control;
mod departure;
mod invocation;
mod launcher;
pub(super) mod parcel;
mod probe;
mod signals;
mod system;
mod trial;

use std::io;
use std::path::PathBuf;

use ostler_types::time::MonoTime;
use serde::{Deserialize, Serialize};

use super::event_loop::reload::LoopState;
use super::port::PortState;
use crate::machine::{Relay, Servers};
pub(super) use arrival::{Arrival, Rehearsal};
pub(super) use control::listen;
pub use control::{ReloadRequest, RequestError};
pub(super) use departure::Reloads;
pub(super) use invocation::program_path;
pub(super) use launcher::Attempt;
use parcel::Slot;
pub(super) use probe::Probe;
pub(super) use signals::Signals;
pub use signals::hold_signals;
pub use trial::TRIAL_OPTION;

/// Everything that the next program gets. It is encoded with borrowed relays and servers.
#[derive(Serialize, Deserialize)]
struct State<R = Relay, S = Servers> {
    paused_at: MonoTime,
    stdout: Slot,
    control: Option<Slot>,
    requester: Option<Slot>,
    listen: PortState,
    http: Option<PortState>,
    event_loop: LoopState<R, S>,
}

/// The reason why the running program continues.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReloadError {
    #[error("cannot run {}: {source}; remedy: install the program there, and reload again", program.display())]
    Program { program: PathBuf, source: io::Error },
    #[error(
        "the new program failed its trial: {0}; remedy: correct this and reload again; a downgrade may need a restart"
    )]
    Trial(String),
    #[error("the new program did not respond in time; remedy: reload again when the machine is less busy")]
    Timeout,
    #[error("the program was replaced during the reload; remedy: reload again")]
    Replaced,
    #[error(
        "sessions that use TLS towards their server and cannot move would be disconnected ({0}); remedy: reload again, or restart \
         the proxy if its servers do not support moves"
    )]
    Immovable(usize),
    #[error("the proxy is stopping")]
    Stopping,
    #[error(
        "cannot pass the state on: {0}; remedy: check the limits for memory, file size and open files, and reload again"
    )]
    System(#[from] io::Error),
}
