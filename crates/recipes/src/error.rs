//! The errors of recipes.

use std::fmt;
use std::sync::Arc;

use ostler_client::{LossCause, RequestName, SessionEnd};

/// An error from a recipe.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::CreateMode;
/// use ostler_recipes::{Error, Lock};
///
/// let held = Lock::new(&client, "/locks/report").acquire().await?;
/// match held.multi().create("/report", b"done", CreateMode::Persistent).commit().await {
///     Ok(_) => println!("written"),
///     Err(Error::Lost(how)) => println!("not written: {how}"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The lock, lease or leadership is no longer held, and the write was not applied.
    #[error("{0}")]
    Lost(#[from] Lost),
    /// A request failed. [`ostler_client::Error::outcome`] indicates whether it may have been applied.
    #[error(transparent)]
    Client(#[from] ostler_client::Error),
    /// Other programs use a different limit for this semaphore.
    #[error(
        "the semaphore's limit is {there}, not {asked}: use the same everywhere, or delete its znode to change it"
    )]
    Limit {
        /// The limit given here.
        asked: usize,
        /// The limit in the znode.
        there: usize,
    },
    /// The name of a member or instance contains a slash. It must be a single path component.
    #[error("the name {name:?} must not contain a \"/\"")]
    Name {
        /// The name.
        name: String,
    },
    /// The cache's watch was removed, or a server refused to restore it.
    #[error("the cache's watch was removed")]
    WatchRemoved,
    /// The znode does not hold a number in the counter's format.
    #[error("{path} does not contain a number in the counter's format")]
    NotANumber {
        /// The znode's path.
        path: String,
    },
    /// The sum would be too large for the counter's format. The counter has not changed.
    #[error("{path}: the sum is out of range")]
    OutOfRange {
        /// The counter's path.
        path: String,
    },
}

/// The error when a task was cancelled with its runtime, and the client with it.
pub(crate) fn cancelled() -> ostler_client::Error {
    ostler_client::Error::NotSent { cause: LossCause::ClosedHere, request: RequestName::default() }
}

/// The reason why a lock, lease or leadership was lost.
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// use ostler_recipes::{Lock, Lost};
///
/// let held = Lock::new(&client, "/locks/report").acquire().await?;
/// # trouble.simulate_suspend();
/// match held.lost().await {
///     Lost::SessionEnded(end) => println!("all that the session owned is gone: {end}"),
///     Lost::Deleted => println!("another client deleted the lock znode"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub enum Lost {
    /// The session ended, and everything it owned is gone. If no server is reachable, the client decides this by its
    /// own clock.
    SessionEnded(Arc<SessionEnd>),
    /// The holder's znode no longer exists: it was released, or another client deleted it.
    Deleted,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lost::SessionEnded(end) => write!(f, "lost: {end}"),
            Lost::Deleted => f.write_str("lost: its znode is gone"),
        }
    }
}

impl std::error::Error for Lost {}
