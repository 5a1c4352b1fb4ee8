//! `ostler bench restart`: measures the time until a server with many znodes serves again after a restart.

mod process;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use ostler_client::connection::ConnectOptions;
use ostler_types::ErrorCode;
use ostler_values::Unit;
use serde::Serialize;

use super::args::{TargetArgs, seconds};
use super::process::{listening, usage_of};
use super::report::Report;
use super::znodes::Shape;
use super::{BenchError, Outcome, Result, report, znodes};
use process::{Guard, Process};

/// Interval between connection attempts.
const PAUSE: Duration = Duration::from_millis(5);
/// Timeout for one attempt.
const ATTEMPT: Duration = Duration::from_secs(1);

/// Measure the restart time of a server with many znodes
#[derive(Args, Clone, Debug)]
pub struct RestartArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Shell command that runs the server in the foreground. The benchmark starts it, restarts it in each round, and
    /// stops it at the end. Without it, restart the server yourself when prompted; the downtime is then measured
    #[arg(long, value_name = "COMMAND")]
    pub command: Option<String>,
    /// Append the output of COMMAND to this file
    #[arg(long, value_name = "FILE", requires = "command")]
    pub log: Option<PathBuf>,
    /// Stop the server with SIGKILL instead of SIGTERM
    #[arg(long, requires = "command")]
    pub kill: bool,
    /// Number of znodes
    #[arg(long, value_name = "N", default_value_t = 100_000,
          value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub znodes: u32,
    /// Number of znodes per parent
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub siblings: u32,
    /// Data size per znode
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = Unit::Bytes.within(0..=999_999_u32))]
    pub value_bytes: u32,
    /// Number of restarts
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Timeout for the server to stop, and to start serving
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = seconds)]
    pub limit: Duration,
    /// Keep the znodes, for reuse by a later run with the same parameters
    #[arg(long)]
    pub keep: bool,
}

/// Results of the restart benchmark.
#[derive(Clone, Debug, Serialize)]
struct RestartMeasurement {
    server: String,
    command: Option<String>,
    killed: bool,
    znodes: u32,
    value_bytes: u32,
    rounds: Vec<Round>,
}

/// One restart.
#[derive(Clone, Debug, Serialize)]
struct Round {
    /// Time from the signal to process exit. Only with `--command`.
    stop_seconds: Option<f64>,
    /// From the start of the process, or from the end of service, until a session has read the last znode.
    serve_seconds: f64,
    /// CPU time of the new process up to that point.
    cpu_seconds: Option<f64>,
    resident_kib: Option<u64>,
}

/// Measures and prints the result.
pub(super) fn run(args: &RestartArgs) -> Result<Outcome> {
    let measurement = measure(args)?;
    report::print(&measurement, args.target.json)?;
    Ok(Outcome::default())
}

fn measure(args: &RestartArgs) -> Result<RestartMeasurement> {
    let TargetArgs { server, root, .. } = &args.target;
    let target = &args.target.target();
    let shape = Shape {
        znodes: args.znodes,
        siblings: args.siblings.min(args.znodes),
        value_bytes: vec![args.value_bytes],
        listed: Vec::new(),
    };
    let guard = Guard::set()?;
    let start = |command: &String| Process::start(args, command, &guard);
    let mut process = args.command.as_ref().map(start).transpose()?;
    serves(args, process.as_mut(), None)?;
    znodes::prepare(target, root, &shape, 0)?;
    let last = shape.path(root, args.znodes - 1);
    let mut rounds = Vec::new();
    for round in 1..=args.rounds {
        let stop_seconds = match &mut process {
            Some(process) => Some(process.stop(args)?.as_secs_f64()),
            None => {
                eprintln!("round {round} of {}: restart the server at {server} now", args.rounds);
                None
            }
        };
        let since = match (&mut process, &args.command) {
            (Some(process), Some(command)) => {
                let now = Instant::now();
                *process = start(command)?;
                now
            }
            _ => wait_for_outage(args, &last)?,
        };
        serves(args, process.as_mut(), Some(&last))?;
        let serve_seconds = since.elapsed().as_secs_f64();
        // The pid has changed.
        let pids = if process.is_some() { listening(server) } else { args.target.pids() };
        let usage = usage_of(&pids).ok().flatten();
        eprintln!("round {round} of {}: served after {serve_seconds:.3} s", args.rounds);
        rounds.push(Round {
            stop_seconds,
            serve_seconds,
            cpu_seconds: usage.map(|usage| usage.cpu_us as f64 / 1e6),
            resident_kib: usage.map(|usage| usage.resident_kib),
        });
    }
    if args.keep {
        znodes::keep(target, root, &shape, &[])?;
    } else {
        znodes::remove(target, root)?;
    }
    if let Some(process) = &mut process {
        process.stop(args)?;
    }
    Ok(RestartMeasurement {
        server: server.clone(),
        command: args.command.clone(),
        killed: args.kill,
        znodes: args.znodes,
        value_bytes: args.value_bytes,
        rounds,
    })
}

/// Waits until a session can be opened, and reads `path`.
fn serves(args: &RestartArgs, mut process: Option<&mut Process>, path: Option<&str>) -> Result<()> {
    let target = args.target.target();
    let started = Instant::now();
    // The inner result is the data length or the server's error. An outer error is retried.
    let attempt = async || -> Result<Result<usize, ErrorCode>, String> {
        let options = ConnectOptions { connect_timeout: ATTEMPT, ..ConnectOptions::default() };
        let client = target.connect(&options).await.map_err(|error| error.to_string())?;
        let read = match path {
            None => Ok(args.value_bytes as usize),
            Some(path) => match client.get_data(path, false).await {
                Ok((data, _)) => Ok(data.map_or(0, |data| data.len())),
                Err(ostler_client::connection::Error::Server(code)) => Err(code),
                Err(error) => return Err(error.to_string()),
            },
        };
        // The server is serving, so a failure to close does not matter.
        let _ = client.close().await;
        Ok(read)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(BenchError::Poll)?.block_on(async {
        loop {
            let why = match attempt().await {
                Ok(Ok(length)) if length == args.value_bytes as usize => return Ok(()),
                Ok(Ok(length)) => {
                    let what = format!("{} has {length} bytes", path.unwrap_or_default());
                    return Err(BenchError::Lost { what });
                }
                Ok(Err(code)) => {
                    let what = format!("{} returned {code:?}", path.unwrap_or_default());
                    return Err(BenchError::Lost { what });
                }
                Err(why) => why,
            };
            if let Some(process) = &mut process {
                process.check_running()?;
            }
            if started.elapsed() > args.limit {
                return Err(BenchError::NoClient { address: target.servers.clone(), errors: why });
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Reads until the server stops responding. Returns the time of the last successful read.
fn wait_for_outage(args: &RestartArgs, path: &str) -> Result<Instant> {
    let mut end = Instant::now();
    let begun = Instant::now();
    znodes::with_client(&args.target.target(), async |client| {
        while client.get_data(path, false).await.is_ok() {
            end = Instant::now();
            if begun.elapsed() > args.limit {
                let (address, errors) = (args.target.server.clone(), "it was not restarted".into());
                return Err(BenchError::NoClient { address, errors });
            }
            tokio::time::sleep(PAUSE).await;
        }
        // Return an error so that `with_client` skips closing the dead connection. It is ignored below.
        Err(BenchError::ClosedByServer { index: 0 })
    })
    .or_else(|error| match error {
        BenchError::ClosedByServer { .. } => Ok(()),
        other => Err(other),
    })?;
    Ok(end)
}

impl Report for RestartMeasurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let RestartMeasurement { server, znodes, value_bytes, .. } = self;
        let how = match (&self.command, self.killed) {
            (None, _) => "restarted manually",
            (Some(_), false) => "stopped with SIGTERM",
            (Some(_), true) => "stopped with SIGKILL",
        };
        writeln!(out, "{server}: {znodes} znodes of {value_bytes} bytes, {how}")?;
        for (number, round) in self.rounds.iter().enumerate() {
            write!(out, "  round {:<4}  serves after {:.3} s", number + 1, round.serve_seconds)?;
            if let (Some(cpu), Some(kib)) = (round.cpu_seconds, round.resident_kib) {
                write!(out, ", {cpu:.2} s of CPU time, memory {} MiB", kib / 1024)?;
            }
            match round.stop_seconds {
                Some(stop) => writeln!(out, "; stopped in {stop:.3} s")?,
                None => writeln!(out)?,
            }
        }
        Ok(())
    }
}
