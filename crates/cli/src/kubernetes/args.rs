//! Arguments of `ostler kubernetes`. The Helm chart sets them through the environment.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ostler_values::duration;

use super::Pod;

/// Helper commands for the pods of the Helm chart.
#[derive(Clone, Debug, Subcommand)]
pub enum KubernetesCommand {
    Servers(ServersArgs),
    Follow(FollowArgs),
    Leave(LeaveArgs),
}

/// Identity and environment of this pod.
#[derive(Args, Clone, Debug)]
pub struct PodArgs {
    /// Name of this pod, ending in its ordinal. The server id is the ordinal plus 1
    #[arg(long, value_name = "NAME", env = "POD_NAME")]
    pub(super) pod: Pod,
    /// DNS domain of the pods: each resolves as POD.DOMAIN
    #[arg(long, value_name = "DOMAIN", env = "POD_SERVICE")]
    pub(super) service: String,
    /// Admin HTTP port of the servers (admin.serverPort)
    #[arg(long, value_name = "PORT", default_value = "8080")]
    pub(super) admin_port: u16,
    /// Kubernetes API host
    #[arg(long, value_name = "HOST", env = "KUBERNETES_SERVICE_HOST")]
    pub(super) api_host: String,
    /// Kubernetes API port
    #[arg(long, value_name = "PORT", env = "KUBERNETES_SERVICE_PORT", default_value = "443")]
    pub(super) api_port: u16,
    /// Directory with the service account's `token`, `namespace` and `ca.crt`
    #[arg(long, value_name = "DIR", default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    pub(super) credentials: PathBuf,
}

/// Print the server.N lines of all pods, for zoo.cfg
///
/// Reads the replica count from the Kubernetes API. A server with an empty disk needs the list of all peers that may
/// hold the ensemble's data, so the command waits until the count is available.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler kubernetes servers [OPTIONS] --pod <NAME> --service <DOMAIN>\n       \
    --api-host <HOST>")]
pub struct ServersArgs {
    #[command(flatten)]
    pub(super) pod: PodArgs,
    /// Suffix after the host in each line
    #[arg(long, value_name = "PORTS", default_value = ":2888:3888;2181")]
    pub(super) ports: String,
    /// Use this number of pods instead of querying Kubernetes
    #[arg(long, value_name = "N")]
    pub(super) pods: Option<u8>,
    /// Cache file for the lines, used if Kubernetes is unreachable at the next start
    #[arg(long, value_name = "FILE")]
    pub(super) keep: Option<PathBuf>,
}

/// Add and remove ensemble members as the StatefulSet is scaled
///
/// Runs as a sidecar in every pod until stopped. Only the leader's sidecar changes the members. While a server has no leader, its sidecar
/// adds the lines of the pods that its configuration lacks.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler kubernetes follow [OPTIONS] --pod <NAME> --service <DOMAIN>\n       \
    --api-host <HOST> --auth-file <FILE>")]
pub struct FollowArgs {
    #[command(flatten)]
    pub(super) pod: PodArgs,
    /// File with USER:PASSWORD of this pod's super user in its first line
    #[arg(long, value_name = "FILE")]
    pub(super) auth_file: PathBuf,
    /// Configuration file of this pod's server
    #[arg(long, value_name = "FILE", default_value = "/conf/zoo.cfg")]
    pub(super) config: PathBuf,
}

/// Pre-stop hook: on scale-down, wait until this pod's server has left the ensemble
///
/// Returns immediately if the pod is only being restarted.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler kubernetes leave [OPTIONS] --pod <NAME> --service <DOMAIN>\n       \
    --api-host <HOST>")]
pub struct LeaveArgs {
    #[command(flatten)]
    pub(super) pod: PodArgs,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "90", value_parser = duration::seconds(Duration::ZERO))]
    pub(super) timeout: Duration,
}
