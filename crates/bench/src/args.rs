//! Arguments of `ostler bench`.

use std::time::Duration;

use clap::{Args, Subcommand};
use ostler_cli::access::{AccessArgs, ConnectString, addresses};
use ostler_client::AddressError;
use ostler_values::duration;

use super::compare::CompareArgs;
use super::failover::FailoverArgs;
use super::fan_out::WatchArgs;
use super::fill::FillArgs;
use super::memory::MemoryArgs;
use super::process::listening;
use super::restart::RestartArgs;
use super::sessions::SessionsArgs;
use super::storm::StormArgs;
use super::target::Target;
use super::throughput::ThroughputArgs;

/// Measure a server's throughput, latency and resource usage, and how failures affect its clients
#[derive(Args, Clone, Debug)]
pub struct BenchArgs {
    /// The benchmark to run.
    #[command(subcommand)]
    pub command: BenchCommand,
}

/// Subcommands of `ostler bench`.
#[derive(Clone, Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure throughput, latency and CPU cost with pipelined requests or at a fixed rate
    Throughput(ThroughputArgs),
    /// Open, hold and close many sessions, and report rate, memory and CPU time
    Sessions(SessionsArgs),
    /// Expire, close or reconnect thousands of sessions at once, and measure the impact on other clients
    Storm(StormArgs),
    /// Measure watch delivery latency for one znode that thousands of sessions watch
    Watch(WatchArgs),
    /// Kill, pause or restart ensemble members under load, and measure the impact on clients
    Failover(FailoverArgs),
    /// Measure the restart time of a server with many znodes
    Restart(RestartArgs),
    /// Measure the memory used per znode, session and watch
    Memory(MemoryArgs),
    /// Create a large tree shaped like ClickHouse's, and leave it in place
    Fill(FillArgs),
    /// Compare the throughput of two servers in alternating runs
    Compare(CompareArgs),
}

/// Arguments shared by all benchmarks.
#[derive(Args, Clone, Debug)]
pub struct TargetArgs {
    /// ZooKeeper-compatible servers to measure, comma-separated; sessions are assigned round-robin
    #[arg(long, value_name = "HOST:PORT,...", default_value = "127.0.0.1:2181", value_parser = servers)]
    pub server: String,
    /// Process ids of local servers, for CPU time and memory (summed) [default: detected by port if all servers are on
    /// loopback]
    #[arg(long, visible_alias = "server-pid", value_name = "PID,...", value_delimiter = ',')]
    pub pid: Vec<u32>,
    /// Root znode for the benchmark, created and deleted by it; a chroot does not apply. An existing znode that no
    /// benchmark created is never modified
    #[arg(long, value_name = "PATH", default_value = "/ostler-bench", value_parser = root)]
    pub root: String,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub access: AccessArgs,
}

impl TargetArgs {
    pub(super) fn target(&self) -> Target {
        Target { servers: self.server.clone(), access: self.access.get() }
    }

    /// Returns the given or detected server pids. Empty if the servers are remote.
    pub(super) fn pids(&self) -> Vec<u32> {
        if self.pid.is_empty() { listening(&self.server) } else { self.pid.clone() }
    }
}

/// Returns the servers of a connection string as HOST:PORT, separated by commas.
pub(super) fn servers(text: &str) -> Result<String, AddressError> {
    text.parse::<ConnectString>().map(|list| addresses([&list]).join(","))
}

pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    duration::seconds(Duration::ZERO)(text)
}

/// Validates `--root`. Deleting the root must never delete system znodes.
pub(super) fn root(path: &str) -> Result<String, String> {
    match ostler_types::ZnodePath::parse(path) {
        Ok(parsed) if parsed.is_root() || path == "/zookeeper" || path.starts_with("/zookeeper/") => {
            Err("cannot use this znode: the benchmark deletes its root".into())
        }
        Ok(_) => Ok(path.into()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, Parser};

    use crate::Cell;

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parse(line: &str) -> Result<BenchCommand, clap::Error> {
        Program::try_parse_from(line.split(' ')).map(|program| program.bench.command)
    }

    #[test]
    fn the_definition_is_consistent() {
        Program::command().debug_assert();
    }

    #[test]
    fn a_measurement_and_a_comparison() {
        let line =
            "bench throughput --sessions 3 --depth 4 --mix get=7,multi=3 --seconds 0.5 --json --pid 5,6";
        let Ok(BenchCommand::Throughput(args)) = parse(line) else { panic!("{:?}", parse(line)) };
        assert_eq!((args.sessions, args.outstanding, args.mix.to_string()), (3, 4, "get=7,multi=3".into()));
        assert_eq!((args.load.seconds, args.target.json), (Duration::from_millis(500), true));
        assert_eq!(args.target.pids(), [5, 6]);

        let line = "bench throughput --server zk://a,b:1/app --value-bytes 1,2KiB --session-timeout-ms 4s --warmup 1m";
        let Ok(BenchCommand::Throughput(args)) = parse(line) else { panic!("{:?}", parse(line)) };
        assert_eq!((&*args.target.server, &*args.load.value_bytes), ("a:2181,b:1", &[1, 2_048][..]));
        assert_eq!((args.load.session_timeout_ms, args.load.warmup.as_secs()), (4_000, 60));

        let line = "bench compare --a h:1 --b h:2 --cells 1x1,8x2 --mix get --mix get=1,set=1";
        let Ok(BenchCommand::Compare(compare)) = parse(line) else { panic!("{:?}", parse(line)) };
        assert_eq!(compare.cells[1], Cell { sessions: 8, outstanding: 2 });
        assert_eq!((compare.mix.len(), compare.rounds), (2, 3));
    }

    #[test]
    fn invalid_input_is_rejected() {
        for line in [
            "bench",
            "bench throughput --sessions 0",
            "bench throughput --profile no-such-profile.json",
            "bench throughput --mix 50/49",
            "bench throughput --seconds -1",
            "bench throughput --rate 0",
            "bench throughput --rate nan",
            "bench throughput --rate 5 --outstanding 2",
            "bench throughput --value-bytes 1048577",
            "bench throughput --root /",
            "bench throughput --root /zookeeper/quota",
            "bench throughput --root no-slash",
            "bench sessions --outstanding 2",
            "bench compare --a h:1",
            "bench compare --a h:1 --b h:2 --cells 0x1",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
