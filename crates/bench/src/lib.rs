//! `ostler bench`: how fast a server is, at what cost, and what its clients notice when something goes wrong. Works on
//! anything that speaks ZooKeeper's client protocol. How to use it: `benches/README.md`.

mod args;
mod bulk;
mod compare;
mod descriptors;
mod failover;
#[cfg(test)]
mod fake_server;
mod fan_out;
mod fleet;
mod memory;
mod paths;
mod process;
mod random;
mod report;
mod restart;
mod sessions;
mod storm;
mod stream;
mod target;
mod throughput;
mod verdict;
mod znodes;

use std::path::PathBuf;
use std::process::ExitCode;

pub use args::{BenchArgs, BenchCommand, TargetArgs};
pub use compare::{Cell, CompareArgs};
pub use failover::{Action, FailoverArgs, PidFile, ServerPid};
pub use fan_out::WatchArgs;
pub use memory::{MemoryArgs, WatchOn};
pub use restart::RestartArgs;
pub use sessions::SessionsArgs;
pub use storm::{StormArgs, StormEvent};
pub use throughput::args::{CreateIn, LoadArgs, ThroughputArgs};
pub use throughput::mix::Mix;

/// Why a measurement could not be made.
#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(
        "these sessions do not log in by SASL, as the client configuration asks for: use one without a JAAS file, and servers that \
         serve clients without a login"
    )]
    Login,
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: std::io::Error },
    #[error("connection {index} failed: {source}")]
    Socket { index: usize, source: std::io::Error },
    #[error("the server closed connection {index}")]
    ClosedByServer { index: usize },
    #[error("connection {index} received what is no reply to its request")]
    Protocol { index: usize },
    #[error("the server did not grant session {index}")]
    NoSession { index: usize },
    #[error("connection {index} was answered with error {code}")]
    Refused { index: usize, code: i32 },
    #[error(
        "these sessions need {needed} file descriptors and this process may have {allowed}: ask for at most {sessions}, \
         run several processes at once with a part of them each (and a --root of its own), or raise `ulimit -Hn`"
    )]
    Descriptors { needed: u64, allowed: u64, sessions: u64 },
    #[error("--victims must be fewer than --sessions")]
    NobodyInnocent,
    #[error("--event move needs a second server in --server to move to; see --event reconnect")]
    NowhereToMove,
    #[error(
        "each probe would say something every {pause_ms} ms, and its session may time out: raise --probe-rate or \
         --session-timeout-ms, or lower --probes"
    )]
    ProbesTooSlow { pause_ms: u64 },
    #[error("there are too few znodes for that many watches: raise --znodes, or see --watch")]
    TooFewZnodes,
    #[error("{unanswered} requests had no reply {waited_s} s after the last one was sent")]
    Unanswered { unanswered: usize, waited_s: u64 },
    #[error("{under_way} requests wait for their replies: the server is far from taking that --rate")]
    FarBehind { under_way: usize },
    #[error("cannot prepare or remove the znodes: {0}")]
    Connection(#[from] ostler_client::connection::ConnectError),
    #[error("cannot prepare or remove the znodes: {0}")]
    Request(#[from] ostler_client::connection::Error),
    #[error("{root} exists and was not made by a benchmark: remove it or choose another --root")]
    ForeignRoot { root: String },
    #[error("cannot read the counters of process {pid}: {source}")]
    Process { pid: u32, source: std::io::Error },
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
    #[error("cannot read {}: {source}", file.display())]
    File { file: PathBuf, source: std::io::Error },
    #[error("{} does not begin with what `ostler dev --json` prints", file.display())]
    NotDev { file: PathBuf },
    #[error("which process is the server at {address}? It is not found on this machine; see --pid")]
    NoProcess { address: String },
    #[error("cannot send a signal to process {pid}, the server at {address}: {source}")]
    Signal { pid: i32, address: String, source: std::io::Error },
    #[error("not one leader and all others serving after {waited_s} s: {states}")]
    NotServing { waited_s: u64, states: String },
    #[error("no client can connect to {address}: {errors}")]
    NoClient { address: String, errors: String },
    #[error("`{command}` failed: {why}")]
    Command { command: String, why: String },
    #[error("after its restart the server does not have the znodes it had: {what}")]
    Lost { what: String },
    #[error("cannot wait for sockets: {0}")]
    Poll(std::io::Error),
}

type Result<T, E = BenchError> = std::result::Result<T, E>;

/// What a measurement that was made is worth.
#[derive(Debug, Default)]
struct Outcome {
    /// How often something happened that must not.
    broken: u64,
    /// What that is.
    what: &'static str,
    /// Why the figures are not the server's.
    invalid: Option<String>,
}

impl Outcome {
    fn new(broken: u64, what: &'static str) -> Outcome {
        Outcome { broken, what, invalid: None }
    }

    fn judged(mut self, verdict: &verdict::Verdict) -> Outcome {
        if !verdict.valid {
            self.invalid = Some(verdict.reason.clone());
        }
        self
    }
}

/// Has the kernel wake this thread when it asked for it, not up to 50 us later.
fn exact_timers() {
    // If that cannot be had the lateness is measured and told.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
}

/// Measures what `args` ask for, and prints the result to stdout and progress to stderr.
///
/// Exit status 0: measured; 1: could not be measured; 3: measured, but requests were answered with errors, or what a
/// server had promised to keep was lost; 4: measured, but the load generator was the bottleneck. (2 is clap's, for wrong
/// arguments.)
pub fn run(args: &BenchArgs) -> ExitCode {
    let outcome = match &args.command {
        BenchCommand::Throughput(throughput) => throughput::run(throughput),
        BenchCommand::Sessions(sessions) => sessions::run(sessions),
        BenchCommand::Storm(storm) => storm::run(storm),
        BenchCommand::Watch(watch) => fan_out::run(watch),
        BenchCommand::Failover(failover) => failover::run(failover),
        BenchCommand::Restart(restart) => restart::run(restart),
        BenchCommand::Memory(memory) => memory::run(memory),
        BenchCommand::Compare(compare) => compare::run(compare),
    };
    match outcome {
        Ok(Outcome { broken: 0, invalid: None, .. }) => ExitCode::SUCCESS,
        Ok(Outcome { broken: 0, invalid: Some(reason), .. }) => {
            eprintln!("not a valid measurement of the server: {reason}");
            ExitCode::from(4)
        }
        Ok(Outcome { broken, what, .. }) => {
            eprintln!("{broken} {what}");
            ExitCode::from(3)
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
