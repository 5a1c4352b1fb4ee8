//! The data lifecycle of a server: bootstrap, recovery at startup, and the ordering of durable writes before messages.
//! The server runs this code on threads and the simulator runs it in virtual time, so simulation covers it. The crate
//! has no clocks, threads or sockets, and accesses files only through [`Disk`](ostler_storage::Disk).
//!
//! The main types, from startup to shutdown:
//!
//! * [`DataPaths`] locates the data, and [`DataPaths::start`] inspects it. [`LostData`] handles corrupt or stale data.
//! * [`Discovery`] decides whether a server without data bootstraps an ensemble or joins one. [`DataPaths::initialize`] then
//!   creates its data.
//! * [`Recovered`] holds the newest usable snapshot and the log after it.
//! * [`CoreSchedule`] schedules the events and ticks of the core.
//! * [`AppendQueue`] queues the core's log writes, and the frames that must wait for them.
//! * [`SnapshotInProgress`] writes a snapshot while the state continues to change.
//! * [`LogCursors`] reads the log for lagging followers, and [`LogPurge`] keeps it for them.
//! * [`ArchiveCursor`] reads the log for backups.
//! * [`Rejoin`] decides when a running member must discard its data and rejoin.

mod append_queue;
mod archive_cursor;
mod bootstrap;
mod conflicts;
mod core_schedule;
mod drained;
mod files;
mod former_standalone;
mod initial_state;
mod lines_watch;
mod log_reads;
mod log_space;
mod lost_data;
mod recovery;
mod rejoin;
mod server_lines;
mod snapshots;
mod startup;

pub use append_queue::{AppendQueue, DurableRounds};
pub use archive_cursor::ArchiveCursor;
pub use bootstrap::{
    BootstrapOutcome, Discovery, EXPECTS_DATA_ITEM, INITIALIZE_FILE, LISTED_ITEM, NEW_ENSEMBLE_FILE,
    PeerAnnouncement, PeerStatus, PriorData, ZooKeeperPosition, announcement, introduction,
    introduction_text, may_be_prospective, may_join, members_text, own_line,
};
pub use core_schedule::CoreSchedule;
pub use initial_state::{initial_state, write_initial_snapshot, write_initial_state};
pub use lines_watch::{LinesNotice, LinesRecord, LinesSettings, LinesWatch};
pub use log_reads::{LogCursorError, LogCursors, LogPurge};
pub use log_space::LogSpace;
pub use lost_data::{LostData, SetAside};
pub use recovery::{
    Compaction, DataError, Recovered, StateLoader, footprint_of, log_entries, replicator, restore, restore_on,
};
pub use rejoin::Rejoin;
pub use server_lines::{SERVER_LINES_FILE, list_lines};
pub use snapshots::{SnapshotInProgress, SnapshotRequest, SnapshotWriteProgress, offer, ticket_from};
pub use startup::{
    DataDirState, DataPaths, HISTORY_FILE, RECENT_HISTORY_FILE, SECRET_FILE, SESSIONS_FILE, StartupHooks,
    StartupState, Uninitialized,
};
