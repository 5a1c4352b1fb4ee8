//! The threads that write and read the data directory.

pub mod catch_up;
mod checked_file;
pub mod deletion_search;
pub mod disk_budget;
pub mod history_files;
pub mod log_writer;
pub mod membership_writer;
pub mod session_records;
pub mod snapshot_download;
pub mod snapshots;
