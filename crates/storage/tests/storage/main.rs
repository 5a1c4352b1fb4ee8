//! Tests of the log, the snapshots and the data directory through the public API.

mod concurrent_changes;
mod crash_lifecycle;
mod data_dir;
mod golden;
mod incoming_snapshot;
mod interference;
mod log;
mod snapshot;
mod space;
mod start;
