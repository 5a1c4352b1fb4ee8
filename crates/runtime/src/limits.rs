//! Limits on connections, handshakes, the log, memory and CPU time.

pub mod admission;
mod cgroups;
pub mod cpu;
pub mod memory;
