//! The status of a server that is starting.

use std::sync::Arc;

use parking_lot::Mutex;

/// The condition that a starting server is waiting for, as a sentence without a full stop; empty if there is none.
pub type StartupStatus = Arc<Mutex<String>>;
