//! `ostler session`: lists, explains or kills sessions. Reads the servers' session records below /zookeeper/ostler as
//! an ordinary client, or through the local socket.

mod args;
mod by_path;
mod search;
mod servers;
mod source;
mod text;

use std::fmt::Display;
use std::process::ExitCode;

use ostler_diagnosis::{Finding, diagnose_with, findings};
use ostler_types::{ErrorCode, SessionId};
use serde_json::{Value, json};

pub use args::SessionArgs;
pub(crate) use args::SessionCommand;

use crate::access::local::AS_OWNER;
use crate::access::{Access, Choice, ServerErrors, TargetError};
use crate::auth_file::SuperUserDenial;
use crate::http::ApiError;
use crate::page::Page;
use crate::times;

use args::{Explain, ListFilter, OneSession};
pub(crate) use servers::{Document, QueryError, ROOT as RECORDS, Servers};
use source::Source;

/// Error from a session command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the request failed on all servers:{}", ServerErrors(.0))]
    AllFailed(Vec<(String, QueryError)>),
    #[error(
        "session {session} not found: it never existed, or its record has expired \
         (ostler.endedSessionsKept, ostler.endedSessionsKeptHours){}", not_asked(.silent)
    )]
    NoSuchSession { session: SessionId, silent: Vec<(String, String)> },
    #[error(
        "found no session{search}. Persistent znodes have no session, and records of ended sessions expire \
         (ostler.endedSessionsKept, ostler.endedSessionsKeptHours){}", not_asked(.silent)
    )]
    NoMatch { search: String, silent: Vec<(String, String)> },
    #[error("a session id cannot be combined with --path, --client or a time")]
    IdAndSearch,
    #[error("the first argument cannot be combined with {0}: give only one of them")]
    SubjectAndOption(&'static str),
    #[error("{0} is not a session id, a znode path, a client's IP address or a time")]
    NoSubject(String),
    #[error("session {0} is not live: check with `ostler session explain`")]
    NotLive(SessionId),
    #[error(
        "Permission denied: only the super user and the users in ostler.admins may read session records. {AS_OWNER} {}",
        .0.otherwise()
    )]
    NotAdmin(SuperUserDenial),
    #[error("Permission denied: only the super user may kill a session. {AS_OWNER} {}", .0.otherwise())]
    PermissionDenied(SuperUserDenial),
    #[error("session {0} may or may not have been killed: {1}")]
    Unknown(SessionId, ostler_client::connection::Error),
    #[error("unsupported session record version {0}: use the same Ostler release as the servers")]
    Version(u32),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("the request to the local server failed: {0}")]
    Api(#[from] ApiError),
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
}

type Result<T, E = SessionError> = std::result::Result<T, E>;

fn not_asked(silent: &[(String, String)]) -> String {
    if silent.is_empty() {
        String::new()
    } else {
        format!(". Some servers could not be queried:{}", ServerErrors(silent))
    }
}

impl SessionError {
    /// Summarizes the failures of all servers. A refusal is the real reason even if other servers are down.
    fn of_all(mut failed: Vec<(String, QueryError)>) -> SessionError {
        failed.sort_by(|(one, _), (other, _)| one.cmp(other));
        let refusal = failed.iter().find_map(|(_, why)| match why {
            QueryError::NotAuthorised(denial) => Some(*denial),
            _ => None,
        });
        refusal.map_or(SessionError::AllFailed(failed), SessionError::NotAdmin)
    }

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
    crate::run::<SessionError>(async {
        let answer = answer(args).await?;
        if args.servers.json {
            print(&format!("{}\n", answer.json))?;
        } else {
            print(&answer.text)?;
            eprint!("{}", answer.remarks);
        }
        Ok(true)
    })
}

/// Runs the query through the local socket if it admits this user, and otherwise over the client ports.
async fn answer(args: &SessionArgs) -> Result<SessionReport> {
    let ((question, servers), mut options) = (args.question(), args.servers.target.clone());
    options.server = servers.iter().filter_map(|server| server.parse().ok()).collect();
    let target = options.resolve()?;
    let Some(server) = target.local(Choice::AnyServer).await.map_err(TargetError::from)? else {
        return ask(&question, &target.addresses(), &target.access).await;
    };
    answer_from(&question, &[server.address()], &server.access(), async || Source::local(server)).await
}

/// Runs the query against `servers` and the other members of their ensemble.
pub(crate) async fn ask(
    question: &SessionCommand,
    servers: &[String],
    access: &Access,
) -> Result<SessionReport> {
    answer_from(question, servers, access, async || Source::of(Servers::connect(servers, access).await)).await
}

async fn answer_from(
    question: &SessionCommand,
    servers: &[String],
    access: &Access,
    open: impl AsyncFnOnce() -> Source,
) -> Result<SessionReport> {
    let (report, source) = match question {
        SessionCommand::Kill(OneSession { session }) => return kill(*session, servers, access).await,
        SessionCommand::Explain(which) => {
            let mut source = open().await;
            (explain(which, &mut source).await, source)
        }
        SessionCommand::List(which) => {
            let mut source = open().await;
            (list(which, &mut source).await, source)
        }
    };
    source.close().await;
    report
}

fn record_path(session: impl Display) -> String {
    format!("{RECORDS}/sessions/{session}")
}

async fn explain(which: &Explain, source: &mut Source) -> Result<SessionReport> {
    let (id, search) = which.criteria()?;
    let all = source.sessions().await?;
    let mut findings = findings(&all, times::now_ms());
    let mut matches = if id.is_some() { Vec::new() } else { search.run(&all, source).await? };
    search.rank(&mut matches, &findings);
    let by_request = match search.may_be_deleted(&matches) {
        Some(path) => source.ephemeral_deleted_by_request(path).await.map(|deletion| (path, deletion)),
        None => None,
    };
    if let Some((path, answer)) = &by_request
        && matches.is_empty()
    {
        let text = text::deleted_by_request(path, answer, 0, Page::of_stdout());
        return Ok(report(json!({ "deletion": answer.json["deletion"], "matches": [] }), text, source));
    }
    let Some(session) = id.or_else(|| args::session(&matches.first()?.listed.session).ok()) else {
        return Err(SessionError::NoMatch { search: search.to_string(), silent: source.gaps() });
    };
    let Some((life, circumstances)) = source.life(session).await? else {
        return Err(SessionError::NoSuchSession { session, silent: source.gaps() });
    };
    let listed = all.iter().find(|listed| listed.session == life.session);
    findings.retain(|finding| listed.is_some_and(|listed| finding.concerns(listed)));
    let (diagnosis, page) = (diagnose_with(&life, &circumstances), Page::of_stdout());
    let mut text =
        text::matches(&search, &matches, page) + &text::explain(&life, &diagnosis, &findings, page);
    let mut json = json!({ "life": life, "diagnosis": diagnosis, "findings": findings });
    if !circumstances.is_empty() {
        json["circumstances"] = json!(circumstances);
    }
    if id.is_none() {
        json["matches"] = json!(matches);
    }
    if let Some((path, answer)) = &by_request {
        text = text::deleted_by_request(path, answer, matches.len(), page);
        json["deletion"] = answer.json["deletion"].clone();
    }
    Ok(report(json, text, source))
}

async fn list(which: &ListFilter, source: &mut Source) -> Result<SessionReport> {
    let all = source.sessions().await?;
    let mut findings = findings(&all, times::now_ms());
    findings.truncate(Finding::SHOWN);
    let mut rows = which.search.run(&all, source).await?;
    rows.retain(|row| match row.listed.cause.as_deref() {
        Some("expired") => true,
        _ if which.expired => false,
        Some("closed") => which.closed || row.found.is_some(),
        _ => true,
    });
    let text = text::list(&which.search, &rows, &findings, Page::of_stdout());
    Ok(report(json!({ "sessions": rows, "findings": findings }), text, source))
}

/// Completes a report with the servers that could not be queried.
fn report(mut json: Value, text: String, source: &Source) -> SessionReport {
    let silent = source.gaps();
    json["no_answer"] =
        silent.iter().map(|(server, why)| json!({ "server": server, "error": why })).collect();
    let remarks = match &silent[..] {
        [] => String::new(),
        _ => format!(
            "Results may be incomplete. Some servers could not be queried:{}\n",
            ServerErrors(&silent)
        ),
    };
    SessionReport { json, text, remarks }
}

async fn kill(session: SessionId, servers: &[String], access: &Access) -> Result<SessionReport> {
    let mut silent = Vec::new();
    for address in servers {
        let client = match access.open(address).await {
            Ok(client) => client,
            Err(why) => {
                silent.push((address.clone(), why.into()));
                continue;
            }
        };
        let killed = client.delete(&record_path(session), -1).await;
        crate::access::close(&client).await;
        return match killed {
            Ok(()) => Ok(SessionReport {
                json: json!({ "killed": session.to_string() }),
                text: format!("session {session} killed\n"),
                remarks: String::new(),
            }),
            Err(error) => Err(match error.code() {
                Some(ErrorCode::NoNode) => SessionError::NotLive(session),
                Some(ErrorCode::NoAuth) => {
                    SessionError::PermissionDenied(SuperUserDenial::with(&access.identities))
                }
                Some(_) => SessionError::AllFailed(vec![(address.clone(), QueryError::Request(error))]),
                None => SessionError::Unknown(session, error),
            }),
        };
    }
    Err(SessionError::AllFailed(silent))
}

fn print(text: &str) -> Result<()> {
    crate::terminal::print(text).map_err(SessionError::Output)
}
