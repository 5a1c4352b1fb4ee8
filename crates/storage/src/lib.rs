//! Ostler's durable storage: a segmented write-ahead log, snapshot files, and their directories. Log entries are
//! identified by term and index, and snapshots are byte streams. The content of both is opaque to this crate.
//!
//! * [`DataDir`] locks the directories. [`DataDir::recover`] finds the newest valid snapshot and the log that continues
//!   it.
//! * [`Log`] appends batches, with one write and at most one sync for all pending batches.
//! * [`LogReader`] reads committed entries while the log is written; [`ArchivedLog`] keeps them in a file.
//! * [`SnapshotStore`] writes and reads snapshots.
//! * [`check()`] examines everything without changing it.
//! * [`Disk`] is the interface to files: [`RealDisk`], or [`SimDisk`], which loses power, fills up and fails.
//!
//! After any failure, either the next startup recovers all acknowledged data, or it fails with the file, the offset and
//! a remedy. Recovery removes only an interrupted last write. Nothing is written after a failed sync.
//! `docs/reference/log-and-snapshot.md` specifies the file formats.
//!
//! ```
//! use std::path::Path;
//! use std::sync::Arc;
//! use ostler_storage::{Batch, DataDir, Entry, ExpectIdentity, HardState, Identity, LogOptions, SimDisk};
//!
//! let disk = Arc::new(SimDisk::new(1));
//! let me = ExpectIdentity::OrCreate(Identity { cluster_id: 1, node_id: 2 });
//! let options = LogOptions::with_segment_bytes(64 << 10);
//! {
//!     let data_dir = DataDir::open(disk.clone(), Path::new("/data"), Path::new("/log"))?;
//!     let mut data = data_dir.recover(me, options)?;
//!     data.log.append(&[Batch {
//!         entries: vec![Entry { term: 1, index: 1, kind: 0, data: "hello".into() }],
//!         hard_state: Some(HardState { term: 1, vote: 2, commit: 1 }),
//!         must_sync: true,
//!         ..Batch::default()
//!     }])?;
//! }
//! disk.power_cut(42);
//! let data_dir = DataDir::open(disk, Path::new("/data"), Path::new("/log"))?;
//! let data = data_dir.recover(me, options)?;
//! assert_eq!(data.recovered.entries[0].data, "hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod archived_log;
mod bytes_at;
mod check;
mod data_dir;
mod disk;
mod error;
mod file_lock;
mod identity;
mod log;
mod pacer;
#[cfg(any(test, feature = "simulation"))]
mod sim_disk;
mod snapshot;
mod write_failure;

pub use archived_log::{ArchivedLog, ArchivedLogError};
pub use check::{LogReport, Report, SegmentReport, SnapshotReport, check};
pub use data_dir::{
    DataDir, DataDirError, IDENTITY_FILE, Loader, RecoverError, RecoveredData, SUBDIRECTORY, SalvagedData,
    stored_identity,
};
pub use disk::{
    Disk, DiskFile, DiskLock, LockError, OpenMode, PREALLOCATION_CHUNK, RealDisk, private_file,
    sync_directory,
};
pub use error::{AppendError, Damage, DiskError, OpenError, REMEDY};
pub use file_lock::FileLock;
pub use identity::{ExpectIdentity, Identity};
pub use log::{
    Batch, Entry, EntrySink, HardState, Log, LogOptions, LogReadError, LogReader, LogStart, MAX_ENTRY_BYTES,
    Recovered, SegmentAllocator, Space, TornTail,
};
pub use pacer::Pacer;
#[cfg(any(test, feature = "simulation"))]
pub use sim_disk::{Fault, SimDisk};
pub use snapshot::{
    IncomingSnapshot, Newest, Origin, SnapshotError, SnapshotFile, SnapshotInfo, SnapshotMeta,
    SnapshotReader, SnapshotStore, SnapshotTicket, SnapshotWriter, StoredBlock,
};
pub use write_failure::{WriteFailure, WriteFailureKind};
