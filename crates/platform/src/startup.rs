//! The status of a server that is starting.

use std::sync::Arc;

use parking_lot::Mutex;

/// What this server waits for, as a sentence without a full stop; empty if there is nothing to say.
pub type WaitsFor = Arc<Mutex<String>>;
