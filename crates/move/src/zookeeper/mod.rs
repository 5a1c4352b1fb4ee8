//! The files and the process of the local ZooKeeper server.

pub mod copy;
pub mod export;
pub mod follower;
pub mod guard;
pub mod jvm;
mod log_cursor;
pub mod sockets;
