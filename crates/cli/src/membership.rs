//! `ostler config` and `ostler reconfig`: show and change the membership of a running ensemble, using the ZooKeeper
//! protocol on the client port.

mod args;
mod ensemble;
mod progress;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ostler_client::connection::{Client, Error};
use ostler_types::member::ServerSpec;
use ostler_types::{ErrorCode, ServerId, Zxid};
use ostler_wire::{Request, Response};

pub use args::{ConfigArgs, ReconfigArgs, ServerArgs};

pub(crate) use args::members_in;

use args::Change;
use ensemble::Ensemble;

use crate::access::local::AS_OWNER;
use crate::access::{Choice, Session, Target, TargetError, close, remedy};
use crate::auth_file::SuperUserDenial;

/// The znode that shows the membership.
const CONFIG_PATH: &str = "/zookeeper/config";

/// Error from `config` or `reconfig`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("cannot read {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("{}: {text}", path.display())]
    FileContent { path: PathBuf, text: String },
    #[error(
        "server {0} has no client port: append ;CLIENTPORT to its line. The port is optional only with TLS \
         (see --client-configuration)"
    )]
    NoClientPort(ServerId),
    #[error("refused: {code}{}", advice(*.code))]
    Refused { code: ErrorCode },
    #[error("permission denied: requires the super user or write access to /zookeeper/config. {AS_OWNER} {}", .0.otherwise())]
    PermissionDenied(SuperUserDenial),
    #[error(
        "{0}; the change may have been applied or still be pending: check `ostler config` before retrying"
    )]
    Unknown(Error),
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error(
        "{CONFIG_PATH} is empty: the server is standalone (no server.N lines, or a single one with \
         reconfigEnabled=false)"
    )]
    NoEnsemble,
    #[error("{CONFIG_PATH} has an unexpected line: {0:?}")]
    Text(String),
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
}

type Result<T, E = MembershipError> = std::result::Result<T, E>;

/// Returns a hint to append to the message for this error code.
fn advice(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::ReconfigDisabled => "; set reconfigEnabled=true in the configuration of every server",
        ErrorCode::BadVersion => "; the configuration version does not match: check `ostler config`",
        ErrorCode::ReconfigInProgress => "; wait for it to finish",
        ErrorCode::NewConfigNoQuorum => {
            "; start the servers of the new membership first: a quorum of them must be running"
        }
        ErrorCode::Unimplemented => "; the server is standalone: its configuration has no server.N lines",
        ErrorCode::BadArguments => {
            "; each server needs quorum, election and client ports, addresses must be unique, and at least \
             one voter must remain"
        }
        ErrorCode::NotReadOnly => "; the server has lost quorum: try another server",
        _ => remedy(Some(code)),
    }
}

/// Prints the membership.
///
/// Exit status 0: success; 1: the membership could not be read.
pub fn config(args: &ConfigArgs) -> ExitCode {
    crate::run::<MembershipError>(async {
        let client = args.server.target.resolve()?.session().await?.client;
        let printed = read_members(&client).await.and_then(|ensemble| print(&ensemble, args.server.json));
        close(&client).await;
        printed.map(|()| true)
    })
}

/// Asks the server that runs with this dataDir for the lines of its members.
///
/// # Errors
/// The cause, if it does not answer within five seconds or has no members.
pub fn lines_of_running(data_dir: &Path) -> Result<BTreeMap<ServerId, ServerSpec>, String> {
    let read = async {
        let client = Target::of_data_dir(data_dir.to_owned()).session().await?.client;
        let members = read_members(&client).await;
        close(&client).await;
        members.map(Ensemble::into_lines)
    };
    let runtime = crate::runtime().map_err(|error| error.to_string())?;
    let answer = runtime.block_on(async { tokio::time::timeout(Duration::from_secs(5), read).await });
    answer.map_err(|_| "it does not answer".to_owned())?.map_err(|error| error.to_string())
}

/// Changes the membership, waits for the change to complete, and prints the new membership.
///
/// Exit status 0: success; 1: refused, or the outcome is unknown.
pub fn reconfig(args: &ReconfigArgs) -> ExitCode {
    crate::run::<MembershipError>(async {
        let target = args.server.target.resolve()?;
        let local = target.local(Choice::DefaultServer).await.map_err(TargetError::from)?;
        let change =
            args.change(target.access.is_encrypted() || local.is_some_and(|server| server.is_tls_only()))?;
        let session = target.session().await?;
        let ensemble = request_change(args, &change, &target, &session).await;
        let printed = ensemble.and_then(|ensemble| print(&ensemble, args.server.json));
        close(&session.client).await;
        printed.map(|()| true)
    })
}

/// Returns the new membership.
async fn request_change(
    args: &ReconfigArgs,
    change: &Change,
    target: &Target,
    session: &Session,
) -> Result<Ensemble> {
    let (client, server) = (&session.client, session.address.parse().expect("it has been reached there"));
    let reply = loop {
        let (change, version) = match args.needs_all_members() {
            true => with_all_members(client, args).await?,
            false => (change.clone(), args.version),
        };
        let Change { joining, leaving, members } = &change;
        let request = Request::Reconfig {
            joining: joining.as_deref().map(Into::into),
            leaving: leaving.as_deref().map(Into::into),
            new_members: members.as_deref().map(Into::into),
            config_id: version.map_or(-1, |version| version.0),
        };
        match progress::while_waiting(&target.access, &server, &change, client.call(&request)).await {
            // The membership changed concurrently: retry.
            Err(Error::Server(ErrorCode::BadVersion)) if args.version.is_none() => {}
            reply => break reply.map_err(|error| refusal(error, target.denial()))?,
        }
    };
    let Response::DataAndStat { data, .. } = reply.response else {
        // Not expected: the client decodes a reconfig reply as `DataAndStat`.
        return Err(MembershipError::NoEnsemble);
    };
    Ensemble::read(data.as_deref())
}

async fn read_members(client: &Client) -> Result<Ensemble> {
    let (data, _) = client.get_data(CONFIG_PATH, false).await.map_err(MembershipError::Request)?;
    Ensemble::read(data.as_deref())
}

/// Converts the change into a full member list. Also returns the configuration version that the list is based on.
async fn with_all_members(client: &Client, args: &ReconfigArgs) -> Result<(Change, Option<Zxid>)> {
    let ensemble = read_members(client).await?;
    let members = Some(ensemble.after(&args.remove, &args.add));
    Ok((Change { members, ..Change::default() }, args.version.or(Some(ensemble.version()))))
}

fn refusal(error: Error, denial: SuperUserDenial) -> MembershipError {
    match error {
        Error::Server(ErrorCode::NoAuth) => MembershipError::PermissionDenied(denial),
        Error::Server(code) => MembershipError::Refused { code },
        Error::OutcomeUnknown(_) | Error::Reply(_) => MembershipError::Unknown(error),
        Error::ServerCode(_) | Error::Multi { .. } | Error::NotSent(_) => MembershipError::Request(error),
    }
}

fn print(ensemble: &Ensemble, json: bool) -> Result<()> {
    let text = if json { ensemble.to_json().to_string() + "\n" } else { ensemble.to_string() };
    crate::terminal::print(&text).map_err(MembershipError::Output)
}
