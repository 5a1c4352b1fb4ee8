//! The cause of a problem, and its remedy. A [`Note`](super::note::Note) adds the kind, the subject, the severity and the server at fault.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ABOUT_TO_EXPIRE, NO_QUORUM, WERE_LOST, listed, sentence};

/// It is displayed and serialized as `cause; remedy`, which all releases send.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(from = "String", into = "String")]
pub struct Reason {
    /// A clause.
    pub cause: String,
    /// A clause, or empty.
    pub remedy: String,
}

impl Reason {
    pub fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Reason {
        Reason { cause: cause.into(), remedy: remedy.into() }
    }

    /// Reads a text from another process, or the message of an error. Nothing else splits such texts.
    pub fn parse(message: impl fmt::Display) -> Reason {
        let message = message.to_string();
        let (cause, remedy) = message.split_once("; ").unwrap_or((&message, ""));
        Reason::new(cause, remedy)
    }

    /// Puts what the cause is about in front of it: `subject: cause`.
    pub fn about(self, subject: impl fmt::Display) -> Reason {
        Reason { cause: format!("{subject}: {}", self.cause), ..self }
    }

    /// Returns the remedy as a sentence, or nothing.
    pub(super) fn advice(&self) -> String {
        if self.remedy.is_empty() { String::new() } else { sentence(&self.remedy) }
    }

    pub fn no_quorum(unreachable: &[i64]) -> Reason {
        let names = listed(unreachable.iter().map(i64::to_string).collect());
        let (servers, them) = match unreachable.len() {
            1 => ("server", "it if it is"),
            _ => ("servers", "them if they are"),
        };
        Reason::new(
            format!("{NO_QUORUM} {servers} {names}"),
            format!("start {them} stopped, or check the network"),
        )
    }

    pub fn about_to_expire(sessions: usize) -> Reason {
        Reason::new(
            format!(
                "{sessions} sessions are {ABOUT_TO_EXPIRE} because their clients stopped sending heartbeats"
            ),
            "check the client hosts and the network between clients and servers",
        )
    }

    pub fn lost(sessions: usize, minutes: i64) -> Reason {
        Reason::new(
            format!("{sessions} {WERE_LOST} in the last {minutes} minutes"),
            "see Events in the console, or run `ostler events`, for the cause and whether the clients are back",
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Reason {
        Reason::parse(message)
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> String {
        reason.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_sent_as_the_text_of_earlier_releases() {
        for (text, cause, remedy) in [
            ("it is full; free space", "it is full", "free space"),
            ("it is full; free space; then wait", "it is full", "free space; then wait"),
            ("it is removed", "it is removed", ""),
            ("the line h:1:2;3 is wrong", "the line h:1:2;3 is wrong", ""),
        ] {
            let (reason, json) = (Reason::new(cause, remedy), serde_json::json!(text));
            assert_eq!(Reason::parse(text), reason);
            assert_eq!(serde_json::json!(reason), json);
            assert_eq!(serde_json::from_value::<Reason>(json).unwrap(), reason);
        }
    }

    #[test]
    fn a_subject_precedes_the_cause_and_leaves_the_remedy() {
        let reason = Reason::new("it has expired", "renew it").about("keys; old");
        assert_eq!(reason, Reason::new("keys; old: it has expired", "renew it"));
    }

    #[test]
    fn the_released_texts_are_unchanged() {
        assert_eq!(
            [Reason::no_quorum(&[2]), Reason::about_to_expire(7), Reason::lost(20, 10)].map(String::from),
            [
                "it has no quorum and cannot reach server 2; start it if it is stopped, or check the network",
                "7 sessions are about to expire because their clients stopped sending heartbeats; check the client hosts and \
                 the network between clients and servers",
                "20 sessions were lost in the last 10 minutes; see Events in the console, or run `ostler events`, for the cause \
                 and whether the clients are back",
            ]
        );
    }
}
