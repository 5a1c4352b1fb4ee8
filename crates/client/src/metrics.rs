//! The interface for metrics.

use std::time::Duration;

use ostler_wire::OpCode;

use crate::error::{AttemptError, Error};
use crate::state::Status;

/// Callbacks for collecting client metrics. Every method does nothing by default. The methods run on the client's
/// background task, so they must not block.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use std::time::Duration;
///
/// use ostler_client::{Error, Metrics, OpCode, Options};
///
/// #[derive(Clone, Default)]
/// struct Writes(Arc<AtomicU64>);
///
/// impl Metrics for Writes {
///     fn request(&self, op: OpCode, _took: Duration, result: Result<(), &Error>) {
///         self.0.fetch_add(u64::from(op == OpCode::Create2 && result.is_ok()), Ordering::Relaxed);
///     }
/// }
///
/// let writes = Writes::default();
/// let client = Options::new().metrics(writes.clone()).connect(servers).await?;
/// client.ensure_path("/app").await?;
/// assert_eq!(writes.0.load(Ordering::Relaxed), 1);
/// # Ok(()) });
/// ```
pub trait Metrics: Send + Sync + 'static {
    /// Called when a request completes or fails. `took` is the time since its submission.
    fn request(&self, op: OpCode, took: Duration, result: Result<(), &Error>) {
        let _ = (op, took, result);
    }

    /// Called when the state, the session or the server changes.
    fn status(&self, status: &Status) {
        let _ = status;
    }

    /// Called when a connection attempt fails.
    fn attempt_failed(&self, error: &AttemptError) {
        let _ = error;
    }

    /// Called when an event arrives for a watcher.
    fn event(&self) {}

    /// Called with the number of bytes sent.
    fn sent(&self, bytes: usize) {
        let _ = bytes;
    }

    /// Called with the number of bytes received.
    fn received(&self, bytes: usize) {
        let _ = bytes;
    }
}
