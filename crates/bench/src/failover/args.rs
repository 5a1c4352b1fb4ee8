//! Arguments of `ostler bench failover`.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ostler_cli::access::{AccessArgs, ConnectString};
use ostler_client::ServerAddress;
use ostler_values::Unit;
use serde::Serialize;

use crate::args::{root, seconds};

/// Arguments of `ostler bench failover`.
#[derive(Args, Clone, Debug)]
pub struct FailoverArgs {
    /// Client addresses of all servers [default: those in --dev-json]
    #[arg(
        long = "server",
        alias = "servers",
        value_name = "HOST:PORT,...",
        required_unless_present = "dev_json"
    )]
    pub servers: Vec<ConnectString>,
    /// Output file of `ostler dev --json`, which maps servers to processes. `ostler dev` restarts killed servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["pid", "pid_file"])]
    pub dev_json: Option<PathBuf>,
    /// Process id of a server, for actions that do not restart it [default: detected by port if on loopback]
    #[arg(long, value_name = "HOST:PORT=PID")]
    pub pid: Vec<ServerPid>,
    /// Pid file of a server, which the script that restarts the server must rewrite
    #[arg(long, value_name = "HOST:PORT=FILE")]
    pub pid_file: Vec<PidFile>,
    /// Fault to inject in each round
    #[arg(long, value_enum, default_value = "kill-leader")]
    pub action: Action,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Duration of the pause for `stop-leader`
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    pub stop: Duration,
    /// Clients on each server
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=6500))]
    pub clients: u32,
    /// Time between two writes of a client, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5, value_parser = Unit::Milliseconds.within(1..=u64::MAX))]
    pub interval_ms: u64,
    /// Maximum number of writes in flight per client
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    pub outstanding: u32,
    /// Add one session per server that keeps N reads and writes in flight, and checks that every reply and watch event
    /// matches the order of its requests
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub check_order: Option<u32>,
    /// Session timeout to request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
    /// Root znode for the benchmark, created and deleted by it; a chroot does not apply. An existing znode that no
    /// benchmark created is never modified
    #[arg(long, value_name = "PATH", default_value = "/ostler-failover", value_parser = root)]
    pub root: String,
    /// Keep the znodes after the run
    #[arg(long)]
    pub keep: bool,
    /// Random seed for `kill-random` and --check-order
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub access: AccessArgs,
}

/// The fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// kill -9 of the leader
    KillLeader,
    /// SIGSTOP of the leader, and SIGCONT after --stop
    StopLeader,
    /// kill -9 of a random server
    KillRandom,
    /// Rolling restart: SIGTERM to each server in turn, waiting for recovery in between
    RestartEach,
    /// kill -9 of all servers at once
    KillAll,
}

/// Maps a server to its process id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerPid {
    /// Its client address, `HOST:PORT`.
    pub server: String,
    /// Its process id.
    pub pid: i32,
}

impl FromStr for ServerPid {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed =
            text.split_once('=').and_then(|(server, pid)| Some((address(server)?, pid.parse().ok()?)));
        match parsed {
            Some((server, pid)) if pid > 0 => Ok(ServerPid { server, pid }),
            _ => Err("expected HOST:PORT=PID".into()),
        }
    }
}

/// Maps a server to its pid file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PidFile {
    /// Its client address, `HOST:PORT`.
    pub server: String,
    /// Holds its process id.
    pub file: PathBuf,
}

impl FromStr for PidFile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=').and_then(|(server, file)| Some((address(server)?, file))) {
            Some((server, file)) if !file.is_empty() => Ok(PidFile { server, file: file.into() }),
            _ => Err("expected HOST:PORT=FILE".into()),
        }
    }
}

/// Returns an address in the form that those of `--server` are compared in.
fn address(text: &str) -> Option<String> {
    text.parse::<ServerAddress>().ok().map(|address| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, Parser};

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        failover: FailoverArgs,
    }

    fn parse(line: &str) -> Result<FailoverArgs, clap::Error> {
        Program::try_parse_from(line.split(' ')).map(|program| program.failover)
    }

    #[test]
    fn servers_and_their_processes() {
        Program::command().debug_assert();
        let args =
            parse("failover --server h:1,h:2 --pid h:1=7 --pid-file h:2=/run/two --action kill-all").unwrap();
        assert_eq!((args.servers[0].servers.len(), args.action), (2, Action::KillAll));
        assert_eq!(args.pid, [ServerPid { server: "h:1".into(), pid: 7 }]);
        assert_eq!(args.pid_file, [PidFile { server: "h:2".into(), file: "/run/two".into() }]);
        assert!(parse("failover --dev-json x --stop 2.5").unwrap().servers.is_empty());
        for line in ["failover", "failover --server h:1 --pid h:1=0", "failover --dev-json x --pid h:1=2"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
