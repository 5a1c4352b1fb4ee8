//! `ostler bench memory`: derives the memory per znode, session and watch from the growth of the server's resident
//! memory.

use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use ostler_types::Xid;
use ostler_values::Unit;
use ostler_wire::{ReplyHeader, Request};
use serde::Serialize;

use super::args::{TargetArgs, seconds};
use super::fleet::{Fleet, Handler, REPLY_TIMEOUT};
use super::process::usage_of;
use super::report::Report;
use super::sessions::{grown, open};
use super::znodes::Shape;
use super::{BenchError, Outcome, Result, paths, report, znodes};
use ostler_cli::Progress;

/// Number of watch requests sent before waiting for replies.
const BATCH: u32 = 10_000;
/// Bytes of a znode's own name, which every server must keep.
const NAME_BYTES: f64 = 8.0;

/// Measure the memory used per znode, session and watch
#[derive(Args, Clone, Debug)]
pub struct MemoryArgs {
    #[command(flatten)]
    pub target: TargetArgs,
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
    /// Sessions; each needs a file descriptor
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub sessions: u32,
    /// Total number of watches
    #[arg(long, value_name = "N", default_value_t = 100_000,
          value_parser = clap::value_parser!(u32).range(..=1_000_000_000))]
    pub watches: u32,
    /// Distribution of the watches over znodes
    #[arg(long, value_name = "WHICH", default_value = "distinct")]
    pub watch: WatchOn,
    /// Shell command to run before each memory reading, for example to trigger a JVM garbage collection. If it prints a
    /// number, that many bytes are used instead of the resident memory
    #[arg(long, value_name = "COMMAND")]
    pub collect: Option<String>,
    /// Time to wait before each memory reading
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    pub settle: Duration,
    /// Session timeout to request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = Unit::Milliseconds.within(1..=i32::MAX))]
    pub session_timeout_ms: i32,
}

/// Distribution of watches over znodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum WatchOn {
    /// Each watch is on a different znode
    Distinct,
    /// All sessions watch the same znodes
    Shared,
    /// Each watch is on a different nonexistent znode
    Missing,
}

/// Resident memory after each phase of the benchmark.
#[derive(Clone, Debug, Serialize)]
struct MemoryMeasurement {
    server: String,
    /// Processes whose memory is added up.
    processes: usize,
    znodes: u32,
    value_bytes: u32,
    sessions: u32,
    watches: u32,
    watch: WatchOn,
    resident_kib_before: u64,
    resident_kib_znodes: u64,
    resident_kib_sessions: u64,
    resident_kib_watches: u64,
    /// After the sessions were closed, and with them their watches.
    resident_kib_sessions_closed: u64,
    /// After the znodes were deleted as well.
    resident_kib_after: u64,
    /// Per server process.
    bytes_per_znode: f64,
    /// Overhead beyond the znode's name and data.
    bytes_per_znode_beyond: f64,
    /// On the server that owns the session.
    bytes_per_session: f64,
    bytes_per_watch: Option<f64>,
}

/// Measures and prints the result.
pub(super) fn run(args: &MemoryArgs) -> Result<Outcome> {
    if args.watch == WatchOn::Distinct && args.watches > args.znodes {
        return Err(BenchError::TooFewZnodes);
    }
    if args.watch == WatchOn::Shared && args.watches.div_ceil(args.sessions) > args.znodes {
        return Err(BenchError::TooFewZnodes);
    }
    let pids = args.target.pids();
    if pids.is_empty() {
        return Err(BenchError::NoProcess { address: args.target.server.clone() });
    }
    let measurement = measure(args, &pids);
    let removed = znodes::remove(&args.target.target(), &args.target.root);
    let mut measurement = measurement?;
    removed?;
    rest(args.settle);
    measurement.resident_kib_after = resident(args, &pids)?;
    report::print(&measurement, args.target.json)?;
    Ok(Outcome::default())
}

fn measure(args: &MemoryArgs, pids: &[u32]) -> Result<MemoryMeasurement> {
    let TargetArgs { server, root, .. } = &args.target;
    let target = &args.target.target();
    znodes::remove(target, root)?;
    let before = resident(args, pids)?;
    let shape = Shape {
        znodes: args.znodes,
        siblings: args.siblings.min(args.znodes),
        value_bytes: vec![args.value_bytes],
        listed: Vec::new(),
    };
    znodes::prepare(target, root, &shape, 0)?;
    rest(args.settle);
    let with_znodes = resident(args, pids)?;

    let mut fleet = Fleet::new(target, args.session_timeout_ms)?;
    open(&mut fleet, args.sessions)?;
    let with_sessions = settled(&mut fleet, args, pids)?;
    watch(&mut fleet, args, &shape)?;
    let with_watches = settled(&mut fleet, args, pids)?;
    fleet.close()?;
    rest(args.settle);
    let closed = resident(args, pids)?;

    let each = |from, to, count: u32| grown(from, to) / f64::from(count);
    let processes = pids.len();
    let bytes_per_znode = each(before, with_znodes, args.znodes) / processes as f64;
    Ok(MemoryMeasurement {
        server: server.clone(),
        processes,
        znodes: args.znodes,
        value_bytes: args.value_bytes,
        sessions: args.sessions,
        watches: args.watches,
        watch: args.watch,
        resident_kib_before: before,
        resident_kib_znodes: with_znodes,
        resident_kib_sessions: with_sessions,
        resident_kib_watches: with_watches,
        resident_kib_sessions_closed: closed,
        resident_kib_after: 0,
        bytes_per_znode,
        bytes_per_znode_beyond: bytes_per_znode - NAME_BYTES - f64::from(args.value_bytes),
        bytes_per_session: each(with_znodes, with_sessions, args.sessions),
        bytes_per_watch: (args.watches > 0).then(|| each(with_sessions, with_watches, args.watches)),
    })
}

fn rest(settle: Duration) {
    std::thread::sleep(settle);
}

/// Waits, and then reads the memory. The sessions stay alive, because `--collect` can take longer than their timeout.
fn settled(fleet: &mut Fleet, args: &MemoryArgs, pids: &[u32]) -> Result<u64> {
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            rest(args.settle);
            resident(args, pids)
        });
        while !reading.is_finished() {
            fleet.keep_alive()?;
        }
        reading.join().expect("the reading does not panic")
    })
}

/// Returns the total resident memory of the servers in KiB, or the value printed by `--collect`.
fn resident(args: &MemoryArgs, pids: &[u32]) -> Result<u64> {
    if let Some(command) = &args.collect {
        let failed = |why: String| BenchError::Command { command: command.clone(), why };
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).stdin(Stdio::null()).stderr(Stdio::inherit());
        let output = shell.output().map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(output.status.to_string()));
        }
        if let Ok(bytes) = String::from_utf8_lossy(&output.stdout).trim().parse::<u64>() {
            return Ok(bytes / 1024);
        }
    }
    Ok(usage_of(pids)?.map_or(0, |usage| usage.resident_kib))
}

/// Sets the watches, one session at a time.
fn watch(fleet: &mut Fleet, args: &MemoryArgs, shape: &Shape) -> Result<()> {
    let mut progress = Progress::new();
    for session in 0..args.sessions {
        let share = |n: u32| (u64::from(args.watches) * u64::from(n) / u64::from(args.sessions)) as u32;
        let mine = share(session)..share(session + 1);
        let mut at = mine.start;
        while at < mine.end {
            let end = mine.end.min(at + BATCH);
            let mut answers = Answers { missing: end - at };
            fleet.send(session as usize, |out| {
                for number in at..end {
                    let path = path(args, shape, number, mine.start);
                    Request::Exists { path: path.into(), watch: true }
                        .encode(Xid((number - mine.start) as i32 + 1), out);
                }
            })?;
            let deadline = Instant::now() + REPLY_TIMEOUT;
            while answers.missing > 0 {
                if Instant::now() > deadline {
                    let (unanswered, waited_s) = (answers.missing as usize, REPLY_TIMEOUT.as_secs());
                    return Err(BenchError::Unanswered { unanswered, waited_s });
                }
                fleet.keep_alive_with(&mut answers)?;
            }
            at = end;
            progress.at(|| format!("{at} of {} watches set", args.watches));
        }
    }
    progress.done(&format!("{} watches set", args.watches));
    Ok(())
}

/// Returns the path for watch `number`. `first` is the number of its session's first watch.
fn path(args: &MemoryArgs, shape: &Shape, number: u32, first: u32) -> String {
    match args.watch {
        WatchOn::Distinct => shape.path(&args.target.root, number),
        WatchOn::Shared => shape.path(&args.target.root, number - first),
        WatchOn::Missing => paths::missing(&args.target.root, number),
    }
}

/// Counts outstanding replies, ignoring heartbeats.
struct Answers {
    missing: u32,
}

impl Handler for Answers {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        match ReplyHeader::decode(payload).map(|(header, _)| header.xid) {
            Ok(Xid::PING) => {}
            Ok(xid) if xid.0 > 0 && self.missing > 0 => self.missing -= 1,
            _ => return Err(BenchError::Protocol { index }),
        }
        Ok(())
    }
}

impl Report for MemoryMeasurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let MemoryMeasurement { server, processes, znodes, value_bytes, sessions, watches, .. } = self;
        let of = if *processes > 1 { format!(", {processes} servers together") } else { String::new() };
        writeln!(out, "{server}: resident memory{of}")?;
        let mib = |kib: u64| kib as f64 / 1024.0;
        let (znode, beyond) = (self.bytes_per_znode, self.bytes_per_znode_beyond);
        let session = self.bytes_per_session;
        writeln!(out, "  baseline    {:>10.1} MiB", mib(self.resident_kib_before))?;
        writeln!(
            out,
            "  znodes      {:>10.1} MiB  {znode:.0} bytes each ({znodes} znodes), {beyond:.0} beyond the name and \
             {value_bytes} bytes of data",
            mib(self.resident_kib_znodes)
        )?;
        writeln!(
            out,
            "  sessions    {:>10.1} MiB  {session:.0} bytes each ({sessions} sessions)",
            mib(self.resident_kib_sessions)
        )?;
        if let Some(watch) = self.bytes_per_watch {
            let kind = match self.watch {
                WatchOn::Distinct => "on distinct znodes",
                WatchOn::Shared => "on znodes that all sessions watch",
                WatchOn::Missing => "on distinct nonexistent znodes, path included",
            };
            writeln!(
                out,
                "  watches     {:>10.1} MiB  {watch:.0} bytes each ({watches} watches), {kind}",
                mib(self.resident_kib_watches)
            )?;
        }
        writeln!(out, "  closed      {:>10.1} MiB", mib(self.resident_kib_sessions_closed))?;
        writeln!(out, "  removed     {:>10.1} MiB", mib(self.resident_kib_after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::{FakeServer, Fault};
    use clap::Parser;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        memory: MemoryArgs,
    }

    #[test]
    fn znodes_sessions_and_watches_are_created_and_removed() {
        let server = FakeServer::start(Fault::Nothing);
        let pid = std::process::id().to_string();
        for (watch, watched) in [("distinct", 90), ("shared", 9), ("missing", 90)] {
            let line = "bench --znodes 100 --siblings 30 --sessions 10 --watches 90 --settle 0 --pid";
            let more = [pid.as_str(), "--server", &server.address, "--watch", watch, "--collect", "true"];
            let args = Program::parse_from(line.split(' ').chain(more)).memory;
            let measurement = measure(&args, &args.target.pids()).unwrap();
            assert!(measurement.resident_kib_watches > 0);
            // Root, parents, znodes.
            assert_eq!(server.znodes().len(), 1 + 4 + 100);
            assert_eq!(server.take_watched().len(), watched, "{watch}");
            assert_eq!(run(&args).unwrap().broken, 0);
            assert!(server.znodes().is_empty(), "{:?}", server.znodes());
            server.take_watched();
        }
    }

    #[test]
    fn sessions_send_heartbeats_while_the_collect_command_runs() {
        let (server, dir) = (FakeServer::start(Fault::Nothing), tempfile::tempdir().unwrap());
        let heard = dir.path().join("heard");
        let collect = format!(
            "for _ in $(seq 600); do [ -e '{}' ] && echo 1024 && exit; sleep 0.1; done; exit 1",
            heard.display()
        );
        let line = ["bench", "--settle", "0", "--server", &server.address, "--collect", &collect];
        let args = Program::parse_from(line).memory;
        let mut fleet = Fleet::new(&args.target.target(), 300).unwrap();
        open(&mut fleet, 1).unwrap();
        std::thread::spawn(move || {
            while server.pings() < 2 {
                rest(Duration::from_millis(10));
            }
            std::fs::write(heard, "").unwrap();
        });
        assert_eq!(settled(&mut fleet, &args, &[]).unwrap(), 1);
    }

    #[test]
    fn failing_collect_command_is_reported() {
        let line = "bench --collect false";
        let args = Program::parse_from(line.split(' ')).memory;
        let error = resident(&args, &[std::process::id()]).unwrap_err();
        assert!(matches!(error, BenchError::Command { .. }), "{error}");
    }

    #[test]
    fn collect_output_overrides_resident_memory() {
        let said = |collect: &str| {
            let args = Program::parse_from(["bench", "--collect", collect]).memory;
            resident(&args, &[std::process::id()]).unwrap()
        };
        assert_eq!(said("echo 4096"), 4);
        assert!(said("echo done; echo 4096") > 100);
    }
}
