//! Support for ClickHouse Keeper clients (protocol, "ClickHouse Keeper's requests").
//!
//! These clients read a few virtual znodes (`znodes`) to discover which additional requests they may send. Those
//! take the same path as ZooKeeper's. A connection that has read the feature flags or has
//! sent such a request is treated as a Keeper client, and from then on gets replies in Keeper's format. `handshake`
//! implements Keeper's handshake, and `restart_detection` detects ClickHouse servers that have restarted.

mod handshake;
mod restart_detection;
pub(in crate::frontend) mod znodes;
