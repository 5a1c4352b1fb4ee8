//! Tools that the tests of several crates share. Nothing here is part of the server.
//!
//! [`golden`] replays exchanges recorded from Apache ZooKeeper against a running server and compares every byte of the
//! replies. [`linearizability`] checks histories of concurrent operations. [`ports`] reserves ports for servers that
//! restart. [`refusals`] connects to a server at its limit. [`cases`] is the harness of the crates' benchmarks.
//! [`skip`] reports a test that cannot run.

pub mod cases;
pub mod golden;
pub mod linearizability;
pub mod ports;
pub mod refusals;
pub mod settings;
pub mod skip;
pub mod threads;
pub mod wait;
pub mod words;
