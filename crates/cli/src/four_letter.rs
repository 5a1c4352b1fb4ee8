//! Client for ZooKeeper's four-letter words: sessionless commands on the client port with text responses.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use crate::access::Access;

/// Maximum response size. `cons` with 20,000 connections returns 4 MB.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Substring of the response to a command that is not whitelisted.
pub(crate) const NOT_ALLOWED: &str = "is not in the whitelist";

/// Error from a four-letter word request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FourLetterError {
    #[error("timed out")]
    TimedOut,
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Sends `word` to the server at `address` (HOST:PORT) and returns the response.
pub(crate) async fn ask(
    access: &Access,
    address: &str,
    word: &[u8; 4],
    time_limit: Duration,
) -> Result<String, FourLetterError> {
    let answer = timeout(time_limit, access.ask(address, word, MAX_ANSWER_BYTES)).await;
    let answer = answer.map_err(|_| FourLetterError::TimedOut)??;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
