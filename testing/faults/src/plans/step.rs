//! A step of the [moving client](super::moving_client), with its time.

use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;

use super::parameters::{Parameters, Parsed, duration};

#[derive(Clone, Debug)]
pub struct Step {
    pub text: String,
    pub action: Action,
    /// From the start of the fault phase.
    pub at: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Leaves the connection open, and resumes the session on this server.
    Resume(Role),
    /// Deletes the lock through the newest connection, and does nothing more until the next resume.
    Delete,
    /// Waits until a resume is answered, and then deletes the lock through the first connection.
    StaleDelete,
}

/// A server, by its role in the calm phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    Leader,
    Follower,
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Step> {
        let (kind, mut parameters) = Parameters::split(text)?;
        let action = match kind {
            "resume" => Action::Resume(parameters.required("on", |text| Role::from_str(text, false))?),
            "delete" => Action::Delete,
            "stale-delete" => Action::StaleDelete,
            _ => return Err(format!("unknown step `{kind}`; see --help")),
        };
        let at = parameters.required("at", duration)?;
        parameters.finish()?;
        Ok(Step { text: text.into(), action, at })
    }
}
