//! `ostler kubernetes`: the members of an ensemble follow the number of pods of its StatefulSet.
//!
//! `servers` tells a new server who may have the ensemble's data. Beside the server of each pod runs `follow`. Only the one beside
//! the leader acts: it adds the servers of new pods once they are up, and takes out those whose pods were scaled away. `leave` holds
//! up the end of such a pod until its server is out, so that the others keep a majority. Nobody but the pod itself knows its super
//! user's password.

mod args;
mod http;
mod pods;
mod servers;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tokio::time::{Instant, sleep};

pub use args::{FollowArgs, KubernetesCommand, LeaveArgs, ServersArgs};

use args::PodArgs;
use http::HttpError;
use pods::{Pod, StatefulSet};
use servers::{Servers, Step};

/// Time between two looks at the number of pods.
const PAUSE: Duration = Duration::from_secs(3);
/// Time between two questions whether a server is out.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
/// How long Kubernetes may be out of reach before a pod that ends is taken for one that is restarted.
const PATIENCE: Duration = Duration::from_secs(30);

/// Why the members were not compared with the pods, or not changed.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error("Kubernetes cannot be asked for the number of pods: {0}")]
    Kubernetes(#[source] HttpError),
    #[error(
        "Kubernetes does not tell the number of pods: {0}; the pod's service account needs the verb \"get\" on the StatefulSet"
    )]
    Refused(String),
    #[error("{0} cannot be used: {1}")]
    Credentials(String, String),
    #[error(
        "the member {0} has the line {1}, which is not this pod's: change the members with `ostler reconfig`"
    )]
    OtherName(i64, String),
    #[error("the members stay as they are: {0}")]
    Unchanged(String),
    #[error("{0}")]
    AuthFile(#[from] crate::auth_file::AuthFileError),
}

type Result<T, E = Trouble> = std::result::Result<T, E>;

/// Runs the command.
///
/// Exit status 0: `leave` has nothing to wait for any more; 1: the server is still a member, or the command cannot start.
pub fn run(command: &KubernetesCommand) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    runtime.block_on(async {
        match command {
            KubernetesCommand::Servers(args) => servers(args).await,
            KubernetesCommand::Follow(args) => follow(args).await,
            KubernetesCommand::Leave(args) => leave(args).await,
        }
    })
}

fn tell(text: &str) {
    eprintln!("ostler kubernetes: {text}");
}

async fn servers(args: &ServersArgs) -> ExitCode {
    let lines = lines(args).await;
    match crate::terminal::print(&lines) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tell(&format!("cannot write the result: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// The lines of this server and of all pods that there shall be.
async fn lines(ServersArgs { pod: args, ports, pods, keep }: &ServersArgs) -> String {
    let mut has_told = false;
    loop {
        let known = match pods {
            Some(pods) => Ok(Some(0..i64::from(*pods))),
            None => StatefulSet::new(args).pods().await,
        };
        let trouble = match known {
            Ok(Some(pods)) => {
                let mut ordinals: BTreeSet<i64> = pods.collect();
                ordinals.insert(args.pod.ordinal);
                let pods = ordinals.into_iter().map(|ordinal| args.pod.sibling(ordinal));
                let line = |pod: Pod| format!("server.{}={pod}.{}{ports}\n", pod.server(), args.service);
                let lines: String = pods.map(line).collect();
                if let Some(Err(error)) = keep.as_deref().map(|file| replace(file, &lines)) {
                    tell(&format!("the servers cannot be written down for the next start: {error}"));
                }
                return lines;
            }
            Ok(None) => "the StatefulSet is to have no pods".to_owned(),
            Err(trouble) => trouble.to_string(),
        };
        let kept = keep.as_deref().and_then(|file| std::fs::read_to_string(file).ok());
        if let Some(kept) = kept.filter(|lines| !lines.is_empty()) {
            tell(&format!("{trouble}. The servers are taken to be those of the last start"));
            return kept;
        }
        if !std::mem::replace(&mut has_told, true) {
            tell(&format!("{trouble}. The server waits, because it must know all others"));
        }
        sleep(SHORT_PAUSE).await;
    }
}

/// A file that is there as a whole or as it was.
fn replace(file: &Path, text: &str) -> std::io::Result<()> {
    let next = file.with_extension("next");
    std::fs::write(&next, text)?;
    std::fs::rename(&next, file)
}

/// Never ends by itself.
async fn follow(args: &FollowArgs) -> ExitCode {
    let mut told = String::new();
    loop {
        let news = match compare(args).await {
            Ok(news) => news.unwrap_or_default(),
            Err(trouble) => trouble.to_string(),
        };
        if !news.is_empty() && news != told {
            tell(&news);
        }
        told = news;
        sleep(PAUSE).await;
    }
}

/// Compares members and pods, and makes at most one change. Returns what it has begun.
async fn compare(FollowArgs { pod: args, auth_file }: &FollowArgs) -> Result<Option<String>> {
    let here = Servers::new(args);
    if !here.is_leading().await {
        return Ok(None);
    }
    // A server that does not answer says why in its own log.
    let Some(ensemble) = here.own_view().await.ok().filter(|ensemble| !ensemble.is_changing()) else {
        return Ok(None);
    };
    let Some(pods) = StatefulSet::new(args).pods().await? else { return Ok(None) };
    let wanted = ensemble.against(&args.pod, &args.service, &pods)?;
    let mut step = wanted.removal;
    for (pod, line) in wanted.joining {
        if here.is_up(&pod).await {
            step = Some(Step::Add(pod.server(), line));
            break;
        }
    }
    let Some(step) = step else { return Ok(None) };
    let identity = crate::auth_file::identity(Some(auth_file))?.unwrap_or_default();
    here.change(&identity, &ensemble.after(&step)).await?;
    Ok(Some(step.to_string()))
}

async fn leave(LeaveArgs { pod: args, timeout }: &LeaveArgs) -> ExitCode {
    let Some(pods) = pods_without(args).await else { return ExitCode::SUCCESS };
    let (server, until) = (args.pod.server(), Instant::now() + Duration::from_secs(*timeout));
    tell(&format!("the pod is scaled away: server {server} leaves the ensemble before it stops"));
    let here = Servers::new(args);
    while Instant::now() < until {
        // A server that is out may never hear of it, so the others are asked.
        for ordinal in pods.clone() {
            if here.knows_without(&args.pod.sibling(ordinal), server).await {
                return ExitCode::SUCCESS;
            }
        }
        sleep(SHORT_PAUSE).await;
    }
    tell(&format!(
        "server {server} is still a member after {timeout} s: the servers that stay have no majority without it. Scale up again: it \
         comes back with its data"
    ));
    ExitCode::FAILURE
}

/// The pods there shall be, if this one is none of them.
async fn pods_without(args: &PodArgs) -> Option<std::ops::Range<i64>> {
    let until = Instant::now() + PATIENCE;
    loop {
        match StatefulSet::new(args).pods().await {
            Ok(pods) => return pods.filter(|pods| !pods.contains(&args.pod.ordinal)),
            // When everything is uninstalled, the pod may not ask any more.
            Err(trouble) if matches!(trouble, Trouble::Refused(_)) || Instant::now() >= until => {
                tell(&format!("{trouble}. The pod is taken for one that is restarted"));
                return None;
            }
            Err(_) => sleep(SHORT_PAUSE).await,
        }
    }
}
