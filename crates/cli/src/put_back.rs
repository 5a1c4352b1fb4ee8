//! `ostler snapshot restore-subtree`: one subtree of a running ensemble becomes what it was, as one change. The caller reads the
//! backup; this compares, shows, and has the servers do it (protocol, "Bringing back a subtree").

mod change;
mod difference;
mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use ostler_client::connection::subtree::{self, Subtree};
use ostler_client::connection::{Client, ConnectError, Error};
use ostler_types::{Acl, ErrorCode};
use ostler_wire::put_back::{MOST_BYTES, MOST_STEPS, PATH};

use crate::access::{AccessArgs, Lines, remedy};
use crate::auth_file::{self, AuthFileError, NotSuper};
use crate::progress::Progress;

pub use difference::OldZnode;

use difference::{Difference, between, parent};
use report::Report;

/// How often the command looks again when others change the same znodes meanwhile.
const ATTEMPTS: usize = 5;
/// Requests under way at once.
const WINDOW: usize = 256;

/// What is done with the subtree of the running ensemble.
#[derive(Args, Clone, Debug)]
pub struct PutBackArgs {
    /// Only show the difference
    #[arg(long)]
    dry_run: bool,
    /// Only if the difference is still the one that --dry-run has shown with this id
    #[arg(long, value_name = "ID")]
    expect: Option<String>,
    /// Delete znodes that were not there then. Those of sessions stay, with what is above them
    #[arg(long)]
    delete_newer: bool,
    /// Make several transactions if there is too much for one
    #[arg(long)]
    in_parts: bool,
    /// Servers to ask, of which the first that answers is taken
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:2181")]
    server: Vec<String>,
    /// File with USER:PASSWORD of the super user in its first line
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Print a line of JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: AccessArgs,
}

/// A subtree as it was.
#[derive(Clone, Debug, Default)]
pub struct OldSubtree {
    /// The top.
    pub path: String,
    /// Parents before their children.
    pub znodes: Vec<OldZnode>,
    /// How many ephemerals of then are missing.
    pub ephemerals: usize,
    /// Which moment this is, in words.
    pub moment: String,
    /// The same as JSON.
    pub moment_json: String,
}

/// Why the subtree is as it is.
#[derive(Debug, thiserror::Error)]
enum PutBackError {
    #[error("no server could be reached:{}", Lines(.0))]
    Unreachable(Vec<(String, ConnectError)>),
    #[error(transparent)]
    AuthFile(#[from] AuthFileError),
    #[error("the identity was refused: {0}")]
    Auth(Error),
    #[error("only the super user may bring back a subtree: {0}")]
    NotSuper(NotSuper),
    #[error(
        "the ensemble cannot bring back a subtree: each of its servers needs this release of Ostler, or a later one"
    )]
    NotKnown,
    #[error("{0} was not there then: `ostler snapshot show STORE {0}` tells when it was")]
    NotThen(String),
    #[error("{missing} is not there, and {path} belongs below it: bring back {missing}, or create it first")]
    NoParent { path: String, missing: String },
    #[error(
        "{0} belongs to a session now, and had other znodes below it: end the session, or delete the znode"
    )]
    InUse(String),
    #[error(
        "this would take {steps} steps, more than one transaction may have ({MOST_STEPS}, and {} MiB): --in-parts makes several of it, parents \
         first. Clients then see what is done so far",
        MOST_BYTES >> 20
    )]
    TooMuch { steps: usize },
    #[error(
        "others have changed the same znodes. {done} of {all} transactions are done: run the command again for the rest"
    )]
    Partly { done: usize, all: usize },
    #[error("the difference is another one by now ({0}): look again with --dry-run")]
    Other(String),
    #[error("others have changed the same znodes each time: nothing was done. Stop them, or try again")]
    Busy,
    #[error("a quota does not allow it, so nothing was done: `listquota` of the shell shows the limits")]
    Quota,
    #[error(
        "it has znodes with a time to live, and the servers run without extendedTypesEnabled=true: nothing was done"
    )]
    NoTtl,
    #[error("{0}; it may have been done: look with --dry-run")]
    Unknown(Error),
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error("cannot start: {0}")]
    Runtime(std::io::Error),
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
}

type Result<T, E = PutBackError> = std::result::Result<T, E>;

/// Makes the subtree what it was, or shows what would change.
///
/// Exit status 0: done, or shown; 1: not, and standard error says why.
pub fn put_back(args: &PutBackArgs, then: &OldSubtree) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(PutBackError::Runtime).and_then(|runtime| runtime.block_on(run(args, then))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &PutBackArgs, then: &OldSubtree) -> Result<()> {
    if then.znodes.is_empty() {
        return Err(PutBackError::NotThen(then.path.clone()));
    }
    let auth = auth_file::identity(args.auth_file.as_deref())?;
    let reached = args.access.get().connect_any(&args.server).await;
    let (client, _) = reached.map_err(PutBackError::Unreachable)?;
    if let Some(auth) = &auth {
        client.add_auth("digest", auth.as_bytes()).await.map_err(PutBackError::Auth)?;
    }
    let done = compare_and_change(args, then, &client).await.map_err(|error| match error {
        PutBackError::Request(error) if error.code() == Some(ErrorCode::NoAuth) => {
            PutBackError::NotSuper(NotSuper::with(&auth))
        }
        error => error,
    });
    // It expires if it cannot be closed.
    let _ = client.close().await;
    done
}

async fn compare_and_change(args: &PutBackArgs, then: &OldSubtree, client: &Client) -> Result<()> {
    if client.exists(PATH, false).await.map_err(PutBackError::Request)?.is_none() {
        return Err(PutBackError::NotKnown);
    }
    for _ in 0..ATTEMPTS {
        let now = look(client, &then.path).await?;
        let acls = present_acls(client, &then.znodes, &now).await?;
        let difference = between(&then.znodes, &now, &acls, args.delete_newer);
        let (id, parts) = (change::id(&difference.steps), change::parts(&difference.steps));
        let mut report = Report::new(then, &difference, id.clone());
        let obstacle = match parts.len() {
            2.. if !args.in_parts => Err(PutBackError::TooMuch { steps: difference.steps.len() }),
            _ => check(client, then, &now, &difference).await,
        };
        if args.dry_run {
            if let Err(obstacle) = obstacle {
                eprintln!("note: it cannot be done so: {obstacle}");
            }
            return report.print(args.json);
        }
        if let Some(expected) = args.expect.as_ref().filter(|expected| **expected != id) {
            return Err(PutBackError::Other(format!("{id}, not {expected}")));
        }
        obstacle?;
        if difference.steps.is_empty() {
            return report.print(args.json);
        }
        match change::carry_out(client, &parts).await? {
            Some(zxid) => {
                report.done(zxid, parts.len());
                return report.print(args.json);
            }
            None if args.expect.is_some() => break,
            None => {}
        }
    }
    Err(PutBackError::Busy)
}

/// Finds what would refuse the change, to say it in words.
async fn check(client: &Client, then: &OldSubtree, now: &Subtree, difference: &Difference<'_>) -> Result<()> {
    let in_the_way = |path: &&str| now.get(*path).is_some_and(|(_, stat)| stat.ephemeral_owner.0 != 0);
    if let Some(path) = difference.steps.iter().filter_map(|step| parent(&step.path)).find(in_the_way) {
        return Err(PutBackError::InUse(path.to_owned()));
    }
    let above = if now.is_empty() { parent(&then.path) } else { None };
    let mut missing = None;
    for ancestor in std::iter::successors(above, |path| parent(path)) {
        if client.exists(ancestor, false).await.map_err(PutBackError::Request)?.is_some() {
            break;
        }
        missing = Some(ancestor);
    }
    match missing {
        Some(missing) => Err(PutBackError::NoParent { path: then.path.clone(), missing: missing.to_owned() }),
        None => Ok(()),
    }
}

/// The subtree as it is now, without the servers' own znodes.
async fn look(client: &Client, top: &str) -> Result<Subtree> {
    // Otherwise a server that is behind would show what has been changed already.
    client.sync("/").await.map_err(PutBackError::Request)?;
    let mut now = subtree::read(client, top).await.map_err(PutBackError::Request)?;
    now.retain(|path, _| path != "/zookeeper" && !path.starts_with("/zookeeper/"));
    Ok(now)
}

/// The present lists of the znodes that are still there. Their versions tell nothing: after a restore, or in another cluster, the
/// same version may belong to another list.
async fn present_acls<'a>(
    client: &Client,
    then: &'a [OldZnode],
    now: &Subtree,
) -> Result<BTreeMap<&'a str, Vec<Acl>>> {
    let mut acls = BTreeMap::new();
    let present: Vec<&OldZnode> = then.iter().filter(|old| now.contains_key(&old.path)).collect();
    let mut progress = Progress::new();
    for group in present.chunks(WINDOW) {
        let mut under_way = Vec::with_capacity(group.len());
        for znode in group {
            let request = ostler_wire::Request::GetAcl { path: znode.path.as_str().into() };
            under_way.push((znode, client.start(&request).await));
        }
        for (znode, reply) in under_way {
            match reply.await {
                Ok(reply) => {
                    let ostler_wire::Response::AclAndStat { acl, .. } = reply.response else { continue };
                    acls.insert(&*znode.path, acl);
                }
                // It is a difference that the servers will notice.
                Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error) => return Err(PutBackError::Request(error)),
            }
        }
        progress.at(|| format!("{} of {} access control lists read", acls.len(), present.len()));
    }
    Ok(acls)
}
