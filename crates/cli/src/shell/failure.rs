//! Shell errors. Messages match zkCli's where it has one, because scripts match on them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ostler_client::{
    AddressError, AttemptError, ConnectError, Error, ErrorCode, Invalid, Outcome, PathError,
};
use serde_json::{Value, json};

use crate::access::TargetError;
use crate::session::SessionError;

/// Exit status of a command. `ostler shell --help` lists the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Success = 0,
    /// Request refused, znode not found, or differences found.
    No = 1,
    Usage = 2,
    /// No server is reachable, or the session has ended.
    NoServer = 3,
    /// The connection was lost during the request: a write may have been applied.
    Unknown = 4,
    /// Same as zkCli and POSIX shells.
    NoSuchCommand = 127,
    /// The status that shells report for SIGINT.
    Interrupted = 130,
}

/// Error from a shell command.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{}", refusal(*.code, .path))]
    Refused { code: ErrorCode, path: String },
    /// A recursive command went on after these refusals.
    #[error("{}{summary}", lines(.refusals))]
    Incomplete { refusals: Vec<(ErrorCode, String)>, summary: String },
    #[error("{error}")]
    Request { error: Error, path: String },
    #[error("{0}")]
    Usage(String),
    #[error("Command not found: {name}; {remedy}")]
    NoSuchCommand { name: String, remedy: String },
    /// Invalid arguments or a help request. Clap formats the output.
    #[error("{0}")]
    Parse(clap::Error),
    #[error("Not connected")]
    NotConnected,
    #[error("{0}")]
    Address(#[from] AddressError),
    #[error("{0}")]
    Login(Arc<AttemptError>),
    #[error("{servers}: {error}")]
    Connect { servers: String, error: ConnectError },
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{}, line {line}: {text}", path.display())]
    Content { path: PathBuf, line: usize, text: String },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
    /// A negative result that has already been printed, such as differences from `diff`.
    #[error("no")]
    No,
    #[error("{0}")]
    Message(String),
    #[error("interrupted")]
    Interrupted,
}

pub(super) type Result<T, E = Failure> = std::result::Result<T, E>;

/// Attaches the znode path to a client error.
pub(super) trait At<T>: Sized {
    fn at(self, path: &str) -> Result<T>;

    /// For a znode that was listed earlier. Returns `None` if another client has deleted it since.
    fn unless_deleted(self, path: &str) -> Result<Option<T>> {
        match self.at(path) {
            Err(Failure::Refused { code: ErrorCode::NoNode, .. }) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl<T> At<T> for Result<T, Error> {
    fn at(self, path: &str) -> Result<T> {
        self.map_err(|error| match error.code() {
            Some(code) => Failure::Refused { code, path: path.to_owned() },
            None => Failure::Request { error, path: path.to_owned() },
        })
    }
}

fn lines(refusals: &[(ErrorCode, String)]) -> String {
    refusals.iter().map(|(code, path)| refusal(*code, path) + "\n").collect()
}

fn refusal(code: ErrorCode, path: &str) -> String {
    match code {
        ErrorCode::NoNode => format!("Node does not exist: {path}"),
        ErrorCode::NodeExists => format!("Node already exists: {path}"),
        ErrorCode::NotEmpty => format!("Node not empty: {path}"),
        ErrorCode::NoChildrenForEphemerals => format!("Ephemerals cannot have children: {path}"),
        ErrorCode::NotReadOnly => format!("Not a read-only call: {path}"),
        ErrorCode::InvalidAcl => format!("Acl is not valid : {path}"),
        ErrorCode::NoAuth => format!("Insufficient permission : {path}"),
        ErrorCode::BadArguments => format!("Arguments are not valid : {path}"),
        ErrorCode::BadVersion => format!("version No is not valid : {path}"),
        ErrorCode::QuotaExceeded => format!("Quota has exceeded : {path}"),
        ErrorCode::ThrottledOp => {
            format!("Request throttled: the servers are out of disk space or memory, or overloaded : {path}")
        }
        _ => format!("{path}: {code}"),
    }
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Failure {
        use clap::error::{ContextKind, ContextValue};
        match error.get(ContextKind::InvalidSubcommand) {
            Some(ContextValue::String(name)) => {
                let remedy = match error.get(ContextKind::SuggestedSubcommand) {
                    // Clap sorts the best suggestions last.
                    Some(ContextValue::Strings(names)) => {
                        let names: Vec<_> = names.iter().rev().take(3).cloned().collect();
                        format!("did you mean {}?", names.join(" or "))
                    }
                    _ => "`help` lists the commands".to_owned(),
                };
                Failure::NoSuchCommand { name: name.clone(), remedy }
            }
            _ => Failure::Parse(error),
        }
    }
}

impl Failure {
    pub(super) fn status(&self) -> Status {
        match self {
            Failure::Usage(_) | Failure::Address(_) => Status::Usage,
            Failure::NoSuchCommand { .. } => Status::NoSuchCommand,
            Failure::Parse(error) if error.exit_code() == 0 => Status::Success,
            Failure::Parse(_) => Status::Usage,
            Failure::NotConnected | Failure::Connect { .. } => Status::NoServer,
            Failure::Request { error: Error::Invalid(_), .. } => Status::Usage,
            Failure::Request { error, .. } => match error.outcome() {
                Outcome::Unknown => Status::Unknown,
                Outcome::NotCarriedOut | Outcome::CarriedOut => match error {
                    Error::NotSent { .. } | Error::SessionEnded(_) => Status::NoServer,
                    _ => Status::No,
                },
            },
            Failure::Session(error) if error.is_unreachable() => Status::NoServer,
            Failure::Session(error) if error.is_outcome_unknown() => Status::Unknown,
            Failure::Refused { .. }
            | Failure::Incomplete { .. }
            | Failure::Session(_)
            | Failure::Target(_)
            | Failure::Login(_)
            | Failure::File { .. }
            | Failure::Content { .. }
            | Failure::Output(_)
            | Failure::No
            | Failure::Message(_) => Status::No,
            Failure::Interrupted => Status::Interrupted,
        }
    }

    /// Returns a hint for interactive users.
    pub(super) fn advice(&self) -> Option<&'static str> {
        let code = match self {
            Failure::Refused { code: ErrorCode::NoNode, path } if path == "/" => {
                return Some("the chroot path does not exist: connect without it and create it");
            }
            Failure::Refused { code, .. } => *code,
            Failure::Incomplete { refusals, .. } => refusals.first()?.0,
            Failure::Connect { .. } => return Some("check the servers with `ostler status`"),
            Failure::NotConnected => return Some("use `connect` to open a new session"),
            Failure::Request { error: Error::OutcomeUnknown { .. }, .. } => {
                return Some("the request may have been applied: check before retrying");
            }
            Failure::Request {
                error: Error::Invalid(Invalid::Path { error: PathError::NotAbsolute, .. }),
                ..
            } => return Some("paths must start with \"/\""),
            _ => return None,
        };
        match code {
            ErrorCode::SessionClosedRequireSaslAuth => {
                Some("use --client-configuration to supply a SASL login or a client certificate")
            }
            ErrorCode::NoAuth => Some(
                "`getAcl` shows the ACL and `whoami` your identities; `addauth digest USER:PASSWORD` adds one \
                     (a wrong password is not reported)",
            ),
            ErrorCode::BadVersion => Some("the znode was modified: `stat` shows its current version"),
            ErrorCode::NotEmpty => Some("use `deleteall` to delete the whole subtree"),
            ErrorCode::InvalidAcl => {
                Some("an ACL is SCHEME:ID:PERMISSIONS,... such as world:anyone:r or ip:10.0.0.0/8:cdrwa")
            }
            ErrorCode::ThrottledOp => {
                Some("`ostler status` shows the cause; deletes are still accepted for a while")
            }
            ErrorCode::NotReadOnly => Some("this server has lost quorum and is read-only"),
            ErrorCode::Unimplemented => {
                Some("`create -t` needs extendedTypesEnabled=true in the configuration of every server")
            }
            ErrorCode::ReconfigDisabled => {
                Some("set reconfigEnabled=true in the configuration of every server")
            }
            ErrorCode::NewConfigNoQuorum => Some("start the servers of the new membership first"),
            _ => None,
        }
    }

    /// Formats the error for `--json`.
    pub(super) fn to_json(&self) -> Value {
        let (code, path) = match self {
            Failure::Refused { code, path } => (Some(code.code()), Some(path)),
            Failure::Incomplete { refusals, .. } => {
                refusals.first().map(|(code, path)| (code.code(), path)).unzip()
            }
            Failure::Request { path, .. } => (None, Some(path)),
            _ => (None, None),
        };
        let text = self.to_string();
        // Strip the usage text and tips that clap appends.
        let text = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        json!({ "error": text, "status": self.status() as u8, "code": code, "path": path })
    }
}

#[cfg(test)]
mod tests {
    use ostler_client::{LossCause, RequestName};

    use super::*;

    #[test]
    fn refusals_are_worded_as_scripts_expect_them() {
        let failure = Err::<(), _>(Error::from(ErrorCode::NoNode)).at("/a").unwrap_err();
        assert_eq!(failure.to_string(), "Node does not exist: /a");
        assert_eq!(failure.status(), Status::No);
        assert_eq!(
            failure.to_json(),
            json!({ "error": "Node does not exist: /a", "status": 1, "code": -101, "path": "/a" })
        );
    }

    #[test]
    fn unknown_outcome_has_its_own_status() {
        let (cause, request) = (LossCause::ClosedHere, RequestName::default());
        let lost = Error::OutcomeUnknown { cause: cause.clone(), request: request.clone() };
        let failure = Err::<(), _>(lost).at("/a").unwrap_err();
        assert_eq!(failure.status(), Status::Unknown);
        assert!(failure.advice().is_some());
        let failure = Err::<(), _>(Error::NotSent { cause, request }).at("/a").unwrap_err();
        assert_eq!(failure.status(), Status::NoServer);
    }
}
