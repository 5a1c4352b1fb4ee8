//! Services of the operating system and the process that the server and the commands share: clocks, listening sockets, the
//! table of TCP sockets, logging, limits and exit codes.

pub mod address;
pub mod bandwidth_limit;
pub mod clock;
pub mod file_watch;
pub mod host_probe;
pub mod listen;
pub mod log_rate_limit;
pub mod log_throttle;
pub mod logging;
pub mod open_files;
pub mod process;
pub mod random;
pub mod service_manager;
pub mod side_task;
pub mod startup;
pub mod tcp_table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;
