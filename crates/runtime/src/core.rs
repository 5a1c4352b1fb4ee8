//! Runs `ostler_engine::Core` and connects it to the other threads.

pub mod core_thread;
pub mod peer_addresses;
pub mod rejoin;
pub mod server_lines;
