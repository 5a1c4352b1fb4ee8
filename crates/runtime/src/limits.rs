//! Limits on connections, handshakes, the log and memory.

pub mod admission;
mod cgroups;
pub mod memory;
