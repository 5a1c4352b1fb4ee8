//! Arguments of `ostler tls`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ostler_values::Unit;

use super::names::{ServerNames, client_name};

const EXAMPLES: &str = "\
Examples:
  ostler tls create zk1.example.com zk2.example.com zk3.example.com
      create a CA, a certificate for each server, and one for a client
  ostler tls create zk4.example.com,10.0.0.4 --client billing
      add a server with a host name and an IP address, and another client
  ostler tls create '*.zk.prod.svc.cluster.local'
      create one certificate for all pods of a Kubernetes service

Existing files are never overwritten.";

/// Certificate subcommands.
#[derive(Clone, Debug, Subcommand)]
pub enum TlsCommand {
    Create(CreateArgs),
    Check(CheckArgs),
    Renew(RenewArgs),
    Revoke(RevokeArgs),
}

/// Create a certificate authority (CA) and certificates for servers and clients
///
/// The CA is created on first use. Each server and client gets a directory with all its files, and the settings for
/// zoo.cfg and for clients are printed. Private keys are readable only by their owner.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler tls create [OPTIONS] [SERVER]...", after_long_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("whose").required(true).multiple(true).args(["servers", "client"]))]
pub struct CreateArgs {
    /// Host name or IP address of a server; separate several names of one server with commas
    #[arg(value_name = "SERVER")]
    pub servers: Vec<ServerNames>,
    /// Client name, which ACLs match as x509:CN=NAME; repeatable [default: one client named `client`]
    #[arg(long, value_name = "NAME", value_parser = client_name)]
    pub client: Vec<String>,
    /// Directory for the CA and all certificates
    #[arg(long, value_name = "DIR", default_value = "ostler-tls")]
    pub dir: PathBuf,
    /// Validity of the certificates in days; the CA is valid for ten years
    #[arg(long, value_name = "DAYS", default_value = "365", value_parser = Unit::Days.within(1..=3650_u32))]
    pub days: u32,
    /// Print a line of JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// Show certificate expiry dates
///
/// Reads any PEM, PKCS#12 or JKS file. Suitable for monitoring: the exit status is 0 if all certificates are valid for
/// at least --days more days, and 1 if one is not or cannot be read.
#[derive(Args, Clone, Debug)]
pub struct CheckArgs {
    /// Key stores, trust stores or certificates; directories are searched recursively for .pem files
    #[arg(value_name = "FILE", default_value = "ostler-tls")]
    pub files: Vec<PathBuf>,
    /// Minimum remaining validity in days
    #[arg(long, value_name = "DAYS", default_value = "30", value_parser = Unit::Days.within(0..=u32::MAX))]
    pub days: u32,
    /// File with the password of the stores
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Print a line of JSON for each certificate
    #[arg(long)]
    pub json: bool,
}

/// Renew certificates that expire soon, using the same CA
///
/// Safe to run daily: does nothing unless a certificate is due. Keys are replaced too. Peers that trust the CA accept
/// the new certificates, and servers reload the files without a restart.
#[derive(Args, Clone, Debug)]
pub struct RenewArgs {
    /// Directory names of the servers and clients to renew, even if not due [default: all that are due]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Renew all, whether due or not
    #[arg(long, conflicts_with = "names")]
    pub all: bool,
    /// Renew certificates that expire within this many days
    #[arg(long, value_name = "DAYS", default_value = "30", value_parser = Unit::Days.within(0..=u32::MAX))]
    pub within: u32,
    /// Directory for the CA and all certificates
    #[arg(long, value_name = "DIR", default_value = "ostler-tls")]
    pub dir: PathBuf,
    /// Validity of the new certificates in days
    #[arg(long, value_name = "DAYS", default_value = "365", value_parser = Unit::Days.within(1..=3650_u32))]
    pub days: u32,
    /// Print a line of JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// Revoke the current and earlier certificates of servers or clients
///
/// Adds them to revoked.pem in the CA's directory. Servers that get this file close the connections with these certificates. Run
/// `ostler tls renew` afterwards for a new one.
#[derive(Args, Clone, Debug)]
pub struct RevokeArgs {
    /// Directory names of the servers and clients
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,

    /// Directory for the CA and all certificates
    #[arg(long, value_name = "DIR", default_value = "ostler-tls")]
    pub dir: PathBuf,

    /// Print a line of JSON instead of text
    #[arg(long)]
    pub json: bool,
}
