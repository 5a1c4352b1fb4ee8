//! `ostler kubernetes`: keeps the ensemble membership in sync with the replica count of its StatefulSet.
//!
//! `servers` lists the peers that may hold the ensemble's data, for a starting server. `follow` runs as a sidecar in
//! every pod, and completes the lines of a server that has no leader. The leader's sidecar adds the servers of new pods once they are up and removes those of
//! scaled-down pods. `leave` delays the termination of such a pod until its server is removed, so that the remaining
//! servers keep a quorum. A pod's super user password never leaves the pod.

mod args;
mod http;
mod lines;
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
use servers::{Role, Servers, Step};

/// Interval for polling the replica count.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Interval for retries and for polling whether a server has been removed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for reaching the Kubernetes API. After it, a terminating pod is assumed to be restarting.
const API_TIMEOUT: Duration = Duration::from_secs(30);

/// Error from reconciling the membership with the pods.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error("cannot get the replica count from the Kubernetes API: {0}")]
    Kubernetes(#[source] HttpError),
    #[error(
        "the Kubernetes API did not return the replica count: {0}; the pod's service account needs the verb \"get\" on the StatefulSet"
    )]
    Refused(String),
    #[error("cannot use {0}: {1}")]
    File(String, String),
    #[error("member {0} is configured as {1}, which does not match this pod: fix it with `ostler reconfig`")]
    MemberMismatch(i64, String),
    #[error("membership change failed: {0}")]
    ChangeFailed(String),
    #[error("{0}")]
    AuthFile(#[from] crate::auth_file::AuthFileError),
}

type Result<T, E = ReconcileError> = std::result::Result<T, E>;

/// Runs the command.
///
/// Exit status 0: success (for `leave`: the pod may terminate); 1: the server is still a member, or the command failed
/// to start.
pub fn run(command: &KubernetesCommand) -> ExitCode {
    let runtime = match crate::runtime() {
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

fn log(text: &str) {
    eprintln!("ostler kubernetes: {text}");
}

async fn servers(args: &ServersArgs) -> ExitCode {
    let lines = lines(args).await;
    match crate::terminal::print(&lines) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log(&format!("cannot write the result: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Returns the `server.N` lines for this pod and all desired pods.
async fn lines(ServersArgs { pod: args, ports, pods, keep }: &ServersArgs) -> String {
    let mut has_logged = false;
    loop {
        let known = match pods {
            Some(pods) => Ok(Some(0..i64::from(*pods))),
            None => StatefulSet::new(args).pods().await,
        };
        let error = match known {
            Ok(Some(pods)) => {
                let mut ordinals: BTreeSet<i64> = pods.collect();
                ordinals.insert(args.pod.ordinal);
                let pods = ordinals.into_iter().map(|ordinal| args.pod.sibling(ordinal));
                let line = |pod: Pod| format!("{}{ports}\n", line_without_ports(&pod, &args.service));
                let lines: String = pods.map(line).collect();
                if let Some(Err(error)) = keep.as_deref().map(|file| replace(file, &lines)) {
                    log(&format!("cannot cache the server list for the next start: {error}"));
                }
                return lines;
            }
            Ok(None) => "the StatefulSet is deleted or scaled to zero".to_owned(),
            Err(error) => error.to_string(),
        };
        let kept = keep.as_deref().and_then(|file| ostler_values::file::read_to_string(file).ok());
        if let Some(kept) = kept.filter(|lines| lists(lines, &args.pod, &args.service)) {
            log(&format!("{error}. Using the server list of the last start"));
            return kept;
        }
        if !std::mem::replace(&mut has_logged, true) {
            log(&format!("{error}. Waiting: the server needs the full list of its peers"));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Whether the lines have this pod. A volume that was copied from another release has the lines of that one.
fn lists(lines: &str, pod: &Pod, service: &str) -> bool {
    let start = line_without_ports(pod, service) + ":";
    lines.lines().any(|line| line.starts_with(&start))
}

fn line_without_ports(pod: &Pod, service: &str) -> String {
    format!("server.{}={pod}.{service}", pod.server())
}

/// Replaces a file atomically.
fn replace(file: &Path, text: &str) -> std::io::Result<()> {
    let next = file.with_extension("next");
    std::fs::write(&next, text)?;
    std::fs::rename(&next, file)
}

/// Runs the reconciliation loop forever.
async fn follow(args: &FollowArgs) -> ExitCode {
    let mut last_logged = String::new();
    loop {
        let message = match reconcile(args).await {
            Ok(message) => message.unwrap_or_default(),
            Err(error) => error.to_string(),
        };
        if !message.is_empty() && message != last_logged {
            log(&message);
        }
        last_logged = message;
        sleep(POLL_INTERVAL).await;
    }
}

/// Compares members with pods and starts at most one change. Returns a description of that change.
async fn reconcile(FollowArgs { pod: args, auth_file, config }: &FollowArgs) -> Result<Option<String>> {
    let here = Servers::new(args);
    match here.role().await {
        Role::Leads => {}
        Role::Follows => return Ok(None),
        Role::Waits => return complete_lines(args, config).await,
    }
    // If the server does not respond, its own log has the reason.
    let Some(ensemble) = here.own_view().await.ok().filter(|ensemble| !ensemble.is_changing()) else {
        return Ok(None);
    };
    let Some(pods) = StatefulSet::new(args).pods().await? else { return Ok(None) };
    let wanted = ensemble.diff_with(&args.pod, &args.service, &pods)?;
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

/// Lets a server find the pods that were added since its start, and the members that a scale-down has not removed yet.
async fn complete_lines(args: &PodArgs, config: &Path) -> Result<Option<String>> {
    let members = Servers::new(args).own_view().await.map(|it| it.ordinals()).unwrap_or_default();
    let desired = StatefulSet::new(args).pods().await?.unwrap_or_default();
    let pods = members.into_iter().chain(desired).map(|ordinal| args.pod.sibling(ordinal));
    let added = lines::add(config, (&args.pod, &args.service), pods)
        .map_err(|error| ReconcileError::File(config.display().to_string(), error.to_string()))?;
    Ok((!added.is_empty()).then(|| format!("added to the server's lines: {}", added.join(" "))))
}

async fn leave(LeaveArgs { pod: args, timeout }: &LeaveArgs) -> ExitCode {
    let Some(pods) = pods_without(args).await else { return ExitCode::SUCCESS };
    let (server, until) = (args.pod.server(), Instant::now() + *timeout);
    log(&format!("scale-down: waiting for server {server} to leave the ensemble before stopping"));
    let here = Servers::new(args);
    while Instant::now() < until {
        // A removed server may never receive the new configuration, so query the remaining servers.
        for ordinal in pods.clone() {
            if here.has_removed(&args.pod.sibling(ordinal), server).await {
                return ExitCode::SUCCESS;
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    log(&format!(
        "server {server} is still a member after {timeout:?}: the remaining servers have no quorum without it. \
         Scale up again to restart it with its data"
    ));
    ExitCode::FAILURE
}

/// Returns the desired ordinals if they exclude this pod.
async fn pods_without(args: &PodArgs) -> Option<std::ops::Range<i64>> {
    let until = Instant::now() + API_TIMEOUT;
    loop {
        match StatefulSet::new(args).pods().await {
            Ok(pods) => return pods.filter(|pods| !pods.contains(&args.pod.ordinal)),
            // During an uninstall the pod may already have lost its permissions.
            Err(error) if matches!(error, ReconcileError::Refused(_)) || Instant::now() >= until => {
                log(&format!("{error}. Assuming that the pod is restarting"));
                return None;
            }
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_another_release_is_not_used() {
        let lines = "server.1=prod-0.prod.ns.svc:2888:3888\nserver.2=prod-1.prod.ns.svc:2888:3888\n";
        let is_used = |(pod, service): (&str, _)| lists(lines, &pod.parse().unwrap(), service);
        let pods = [("prod-1", "prod.ns.svc"), ("prod-1", "prod.lab.svc"), ("lab-1", "lab.ns.svc")];
        assert_eq!(pods.map(is_used), [true, false, false]);
    }
}
