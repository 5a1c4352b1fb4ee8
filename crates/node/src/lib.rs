//! The data lifecycle of a server: bootstrap, recovery at startup, and the ordering of durable writes before messages.
//! The server runs this code on threads and the simulator runs it in virtual time, so simulation covers it. The crate
//! has no clocks, threads or sockets, and accesses files only through [`Disk`](ostler_storage::Disk).
//!
//! The main types, from startup to shutdown:
//!
//! * [`Home`] locates the data, and [`Home::start`] inspects it. [`LostData`] handles corrupt or stale data.
//! * [`Nursery`] decides whether a server without data bootstraps an ensemble or joins one. [`Home::begin_life`] then
//!   creates its data.
//! * [`Recovered`] holds the newest usable snapshot and the log after it.
//! * [`CoreTurns`] schedules the events and ticks of the core.
//! * [`Rounds`] queues the core's log writes, and the frames that must wait for them.
//! * [`SnapshotInProgress`] writes a snapshot while the state continues to change.
//! * [`Rejoin`] decides when a running member must discard its data and rejoin.

mod append_queue;
mod bootstrap;
mod core_schedule;
mod files;
mod initial_state;
mod lost_data;
mod recovery;
mod rejoin;
mod snapshots;
mod startup;

pub use append_queue::{Durable, Rounds};
pub use bootstrap::{
    Age, Birth, Caller, Nursery, Past, Standing, WORD, introduction, may_join, members_text, own_line,
};
pub use core_schedule::CoreTurns;
pub use initial_state::{founded, write_founding};
pub use lost_data::{LostData, SetAside};
pub use recovery::{DataError, Recovered, log_entries, replicator, restore};
pub use rejoin::Rejoin;
pub use snapshots::{SnapshotInProgress, SnapshotRequest, Written, offer, ticket_from};
pub use startup::{Home, Host, Place, SECRET_FILE, Start, Unborn};
