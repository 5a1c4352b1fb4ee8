//! A server's search for the last deletion of a znode (docs/reference/http-api.md, "Deletion"), and the authors of changes.

use std::fmt;
use std::time::Duration;

use ostler_client::connection::{Client, Error};
use ostler_types::text::OneLine;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::progress::Progress;
use crate::times::Timestamp;

/// The first and the longest interval between polls. A deletion in memory is found at once.
const MIN_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_millis(250);

/// The progress or the result of a search.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Answer {
    pub(crate) state: String,
    at_ms: Option<i64>,
    pub(crate) deletion: Option<Deletion>,
    pub(crate) requests: Vec<Request>,
    pub(crate) notes: Vec<String>,
    pub(crate) restore_command: Option<String>,
    /// The server's document.
    #[serde(skip)]
    pub(crate) json: Value,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) zxid: String,
    pub(crate) time_ms: i64,
    pub(crate) author: Author,
    pub(crate) is_ephemeral: bool,
}

/// A request to delete the znode, whose outcome is unknown.
#[derive(Debug, Deserialize)]
pub(crate) struct Request {
    pub(crate) time_ms: i64,
    pub(crate) path: String,
    pub(crate) author: Author,
}

/// The cause of a change. `Display` prints a phrase with a leading space.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Author {
    Client {
        session: String,
        identities: Vec<Identity>,
    },
    SessionEnd {
        session: String,
        cause: String,
    },
    Ensemble,
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Identity {
    pub(crate) scheme: String,
    pub(crate) id: String,
}

/// Calls `ask` until the search has ended. The server abandons a search that is no longer polled.
pub(crate) async fn wait<E>(mut ask: impl AsyncFnMut() -> Result<Value, E>) -> Result<Answer, E> {
    let (mut progress, mut pause) = (Progress::new(), MIN_POLL);
    loop {
        let json = ask().await?;
        let answer = Answer::deserialize(&json).unwrap_or_else(|error| Answer {
            state: "failed".to_owned(),
            notes: vec![format!("The server's answer cannot be read: {error}.")],
            ..Answer::default()
        });
        match (&*answer.state, answer.at_ms) {
            ("waiting", _) => progress.at(|| "waiting for another search".to_owned()),
            ("searching", Some(at_ms)) => {
                progress.at(|| format!("searching the log at {:#} UTC", Timestamp(at_ms)))
            }
            ("searching", None) => progress.at(|| "searching the log".to_owned()),
            _ => return Ok(Answer { json, ..answer }),
        }
        tokio::time::sleep(pause).await;
        pause = MAX_POLL.min(pause * 2);
    }
}

/// Runs a search over a client port. `prefix` selects its depth, and `path` is not the root.
pub(crate) async fn search(client: &Client, prefix: &str, path: &str) -> Result<Answer, Error> {
    let virtual_znode = format!("{}{path}", prefix.trim_end_matches('/'));
    wait(async || {
        let (data, _) = client.get_data(&virtual_znode, false).await?;
        Ok(serde_json::from_slice(&data.unwrap_or_default()).unwrap_or_default())
    })
    .await
}

/// Quotes text that a client has chosen if it could imitate the rest of a line.
pub(crate) fn word(text: &str) -> String {
    let is_plain = |c: char| !c.is_whitespace() && !matches!(c, '"' | ',' | '(' | ')');
    if text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Author::Client { session, identities } => {
                let name = |Identity { scheme, id }: &Identity| match id.is_empty() {
                    true => word(scheme),
                    false => format!("{scheme}:{}", word(id)),
                };
                let names: Vec<_> = identities.iter().map(name).collect();
                write!(f, " by session {session}")?;
                if names.is_empty() { Ok(()) } else { write!(f, " ({})", OneLine(names.join(", "))) }
            }
            Author::SessionEnd { session, cause } => {
                write!(f, " by the end of session {session} ({})", OneLine(cause))
            }
            Author::Ensemble => f.write_str(" by the ensemble"),
            Author::Unknown => Ok(()),
        }
    }
}
