//! Limits on connections, handshakes, the log and memory.

pub mod admission;
pub mod memory;
