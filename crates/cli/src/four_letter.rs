//! Client for ZooKeeper's four-letter words: sessionless commands on the client port with text responses.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use ostler_client::connection::net::timeout;

use crate::access::Access;
use crate::progress::Progress;

/// Maximum response size. `cons` with 20,000 connections returns 4 MB.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Bytes of a long response that are read at once.
const READ_BYTES: usize = 64 << 10;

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

/// Like [`ask`], for a response of any length, which is passed to `take` line by line. `time_limit` applies to each pause.
pub(crate) async fn ask_lines(
    access: &Access,
    address: &str,
    word: &[u8; 4],
    time_limit: Duration,
    mut take: impl FnMut(&str),
) -> Result<(), FourLetterError> {
    let timed_out = |_| FourLetterError::TimedOut;
    if let Some(answer) = timeout(time_limit, access.relayed(address, word, None)).await.map_err(timed_out)? {
        String::from_utf8_lossy(&answer?).lines().for_each(take);
        return Ok(());
    }
    let stream = timeout(time_limit, access.dial(address)).await.map_err(timed_out)??;
    let (mut unsent, mut received) = (&word[..], Vec::new());
    let (mut progress, mut lines) = (Progress::new(), 0_u64);
    loop {
        let ready = poll_fn(|context| stream.poll_ready(context, !unsent.is_empty()));
        timeout(time_limit, ready).await.map_err(timed_out)?;
        if !unsent.is_empty() {
            unsent = &unsent[unless_blocked(stream.try_write(unsent))?.unwrap_or(0)..];
        }
        received.reserve(READ_BYTES);
        let is_at_end = unless_blocked(stream.try_read(&mut received))? == Some(0);
        let complete = received.iter().rposition(|&byte| byte == b'\n').map_or(0, |last| last + 1);
        let complete = if is_at_end { received.len() } else { complete };
        if lines == 0
            && let Some(answer) =
                timeout(time_limit, access.relayed(address, word, Some(&received[..complete])))
                    .await
                    .map_err(timed_out)?
        {
            String::from_utf8_lossy(&answer?).lines().for_each(take);
            return Ok(());
        }
        for line in String::from_utf8_lossy(&received[..complete]).lines() {
            take(line);
            lines += 1;
        }
        received.drain(..complete);
        if is_at_end {
            return Ok(());
        }
        if received.len() > MAX_ANSWER_BYTES {
            return Err(io::Error::other("the response is not text; check that this is a client port").into());
        }
        progress.at(|| format!("{address}: {lines} lines read"));
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}
