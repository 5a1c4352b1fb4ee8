//! `ostler session`: lists, explains or kills sessions. Reads the servers' session records below /zookeeper/ostler as
//! an ordinary client.

mod args;
mod servers;
mod text;

use std::process::ExitCode;

use ostler_diagnosis::{Life, List, Record, VERSION, diagnose, merge};
use ostler_types::{ErrorCode, SessionId};
use serde_json::{Value, json};

pub use args::SessionArgs;
pub(crate) use args::SessionCommand;

use crate::access::ServerErrors;
use crate::auth_file::{self, AuthFileError, SuperUserDenial};
use crate::page::Page;

use args::{ListFilter, OneSession};
use servers::{Answers, QueryError, ROOT};
pub(crate) use servers::{Connector, ROOT as RECORDS};

/// Error from a session command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the request failed on all servers:{}", ServerErrors(.0))]
    AllFailed(Vec<(String, QueryError)>),
    #[error(
        "session {session} not found: it never existed, or its record has expired \
         (ostler.endedSessionsKept, ostler.endedSessionsKeptHours){}", not_asked(.silent)
    )]
    NoSuchSession { session: SessionId, silent: Vec<(String, QueryError)> },
    #[error("session {0} is not live: check with `ostler session explain`")]
    NotLive(SessionId),
    #[error("permission denied: only the super user may kill a session; {0}")]
    PermissionDenied(SuperUserDenial),
    #[error("session {0} may or may not have been killed: {1}")]
    Unknown(SessionId, ostler_client::connection::Error),
    #[error("unsupported session record version {0}: use the same Ostler release as the servers")]
    Version(u32),
    #[error(transparent)]
    AuthFile(#[from] AuthFileError),
    #[error("cannot start: {0}")]
    Runtime(std::io::Error),
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
}

type Result<T, E = SessionError> = std::result::Result<T, E>;

fn not_asked(silent: &[(String, QueryError)]) -> String {
    if silent.is_empty() {
        String::new()
    } else {
        format!(". Some servers could not be queried:{}", ServerErrors(silent))
    }
}

impl SessionError {
    /// Whether no server could be reached.
    pub(crate) fn is_unreachable(&self) -> bool {
        let is_unreachable = |(_, why): &(String, QueryError)| matches!(why, QueryError::Unreachable(_));
        matches!(self, SessionError::AllFailed(silent) if silent.iter().all(is_unreachable))
    }

    /// Whether the request may have been applied.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        matches!(self, SessionError::Unknown(..))
    }
}

/// Combined result from all servers.
pub(crate) struct SessionReport {
    pub(crate) json: Value,
    /// Text output, ending in a newline.
    pub(crate) text: String,
    /// Notes to print after the text. Empty, or ending in a newline.
    pub(crate) remarks: String,
}

/// Runs the command.
///
/// Exit status 0: success; 1: failure, with the reason on standard error.
pub fn run(args: &SessionArgs) -> ExitCode {
    let done = auth_file::identity(args.servers.auth_file.as_deref()).map_err(SessionError::AuthFile);
    let done = done.and_then(|identity| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let connector =
            Connector { access: args.servers.access.get(), identities: identity.into_iter().collect() };
        let asked = ask(args.question, &args.servers.server, &connector);
        let answer = runtime.map_err(SessionError::Runtime)?.block_on(asked)?;
        if args.servers.json {
            return print(&format!("{}\n", answer.json));
        }
        print(&answer.text)?;
        eprint!("{}", answer.remarks);
        Ok(())
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the query against `servers` and the other members of their ensemble.
pub(crate) async fn ask(
    question: SessionCommand,
    servers: &[String],
    connector: &Connector,
) -> Result<SessionReport> {
    match question {
        SessionCommand::Explain(OneSession { session }) => explain(session, servers, connector).await,
        SessionCommand::List(which) => list(which, servers, connector).await,
        SessionCommand::Kill(OneSession { session }) => kill(session, servers, connector).await,
    }
}

fn path(session: SessionId) -> String {
    format!("{ROOT}/sessions/{session}")
}

async fn explain(session: SessionId, servers: &[String], connector: &Connector) -> Result<SessionReport> {
    let answers = servers::ask_all::<Record>(servers, connector, &path(session)).await;
    let (records, silent) = sort(answers, |record| record.version)?;
    let Some(life) = Life::of(session.to_string(), records) else {
        return Err(SessionError::NoSuchSession { session, silent });
    };
    let diagnosis = diagnose(&life);
    Ok(SessionReport {
        text: text::explain(&life, &diagnosis),
        remarks: remark(&silent),
        json: json!({ "life": life, "diagnosis": diagnosis, "no_answer": no_answer(&silent) }),
    })
}

async fn list(which: ListFilter, servers: &[String], connector: &Connector) -> Result<SessionReport> {
    let answers = servers::ask_all::<List>(servers, connector, &format!("{ROOT}/sessions")).await;
    let (lists, silent) = sort(answers, |list| list.version)?;
    let mut sessions = merge(lists.into_iter().flat_map(|list| list.sessions));
    sessions.retain(|listed| match listed.cause.as_deref() {
        Some("expired") => true,
        Some("closed") => which.closed,
        _ => !which.expired,
    });
    Ok(SessionReport {
        text: text::list(&sessions, Page::of_stdout()),
        remarks: remark(&silent),
        json: json!({ "sessions": sessions, "no_answer": no_answer(&silent) }),
    })
}

async fn kill(session: SessionId, servers: &[String], connector: &Connector) -> Result<SessionReport> {
    let mut silent = Vec::new();
    for address in servers {
        let client = match servers::connect(address, connector).await {
            Ok(client) => client,
            Err(why) => {
                silent.push((address.clone(), why));
                continue;
            }
        };
        let killed = client.delete(&path(session), -1).await;
        // If closing fails, the session expires.
        let _ = client.close().await;
        return match killed {
            Ok(()) => Ok(SessionReport {
                json: json!({ "killed": session.to_string() }),
                text: format!("session {session} killed\n"),
                remarks: String::new(),
            }),
            Err(error) => Err(match error.code() {
                Some(ErrorCode::NoNode) => SessionError::NotLive(session),
                Some(ErrorCode::NoAuth) => {
                    SessionError::PermissionDenied(SuperUserDenial::with(&connector.identities))
                }
                Some(_) => SessionError::AllFailed(vec![(address.clone(), QueryError::Request(error))]),
                None => SessionError::Unknown(session, error),
            }),
        };
    }
    Err(SessionError::AllFailed(silent))
}

/// The records received, and the servers that failed.
type Sorted<T> = (Vec<T>, Vec<(String, QueryError)>);

/// Separates responses from failures. Fails if no server responded.
fn sort<T>(answers: Answers<T>, version: impl Fn(&T) -> u32) -> Result<Sorted<T>> {
    let (mut records, mut silent, mut answered) = (Vec::new(), Vec::new(), false);
    for (server, answer) in answers {
        answered |= answer.is_ok();
        match answer {
            Ok(Some(record)) if version(&record) > VERSION => {
                return Err(SessionError::Version(version(&record)));
            }
            Ok(record) => records.extend(record),
            Err(why) => silent.push((server, why)),
        }
    }
    if answered { Ok((records, silent)) } else { Err(SessionError::AllFailed(silent)) }
}

fn no_answer(silent: &[(String, QueryError)]) -> Value {
    silent.iter().map(|(server, why)| json!({ "server": server, "error": why.to_string() })).collect()
}

fn remark(silent: &[(String, QueryError)]) -> String {
    match silent {
        [] => String::new(),
        _ => {
            format!("Results may be incomplete. Some servers could not be queried:{}\n", ServerErrors(silent))
        }
    }
}

fn print(text: &str) -> Result<()> {
    crate::terminal::print(text).map_err(SessionError::Output)
}
