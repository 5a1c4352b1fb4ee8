//! The threads of a running server. They perform the I/O for the decisions of `ostler_engine`.

pub mod audit;
pub mod backups;
pub mod bootstrap;
pub mod client_io;
pub mod combiner;
pub mod core;
pub mod disk;
pub mod faults;
pub mod limits;
pub mod messages;
pub mod session_log;
pub mod stats;
pub mod tls_stream;
