//! What the fuzzer runs: one function per target, each taking arbitrary bytes. A function that returns has judged
//! its input to be survived; one that panics, hangs or allocates without bound has found a bug.
//!
//! [docs/internals/testing.md](../../docs/internals/testing.md), "Fuzzing", says how to use it.

mod client_codec;
mod commands;
mod config;
mod frontend;
mod keeper_files;
mod key_stores;
mod log_reader;
mod peer_codec;
mod pieces;
mod proxy;
mod sasl;
mod snapshot_reader;
mod tree_model;
mod values;
mod zookeeper_files;

pub use client_codec::client_codec;
pub use commands::commands;
pub use config::config;
pub use frontend::frontend;
pub use key_stores::key_stores;
pub use log_reader::log_reader;
pub use peer_codec::peer_codec;
pub use proxy::proxy;
pub use sasl::sasl;
pub use snapshot_reader::snapshot_reader;
pub use tree_model::tree_model;
pub use values::values;
pub use zookeeper_files::zookeeper_files;
