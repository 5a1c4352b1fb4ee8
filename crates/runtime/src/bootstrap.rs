//! Opens the data and the peer port, and bootstraps or joins a cluster.

mod discovery;
pub mod ensemble;
pub mod quorum_logins;
pub mod start_files;
