//! Lower bound for the cost of writes: the replicated log alone. Three processes run Ostler's consensus, log and peer
//! framing, without clients, sessions or a tree.
//!
//! ```text
//! cargo run --release --manifest-path testing/limits/Cargo.toml --bin replicated-log -- --outstanding 1,256,4096
//! ```
//!
//! The leader generates the commands and keeps a fixed number in flight. Committed commands are replaced by new ones,
//! batched into one entry as in a server's core. Each process runs the threads of a server's write path: consensus, log
//! and peer links.

use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use clap::Parser;
use ostler_replication::{Nodes, Output, PeerMessage, Recovered, Replicator, Settings};
use ostler_storage::{Batch, DataDir, Entry, ExpectIdentity, HardState, Identity, Log, LogOptions, RealDisk};
use ostler_types::NodeId;

/// Raft tick interval, as in the server.
const TICK: Duration = Duration::from_millis(50);
/// Id of the leader.
const LEADER: u64 = 1;
const NODES: [u64; 3] = [1, 2, 3];
/// The same limits as in the server's core and log thread.
const MAX_EVENTS_PER_ITERATION: usize = 4096;
const MAX_APPEND_BYTES: usize = 8 << 20;
/// The same limits as in the server's peer links.
const FRAME_HEADER: usize = 8;
const MAX_FRAME_BYTES: usize = (64 << 20) + (64 << 10);
const WRITE_BYTES: usize = 256 << 10;
/// Number of segments above which old ones are recycled, as after a snapshot.
const SEGMENTS: usize = 4;
/// Number of entries always kept in the log.
const KEEP_ENTRIES: u64 = 1024;
/// Maximum entry size in bytes. Remaining commands go into the next entry.
const MAX_ENTRY_BYTES: usize = 1 << 20;
/// Unit of user and system time in `/proc/PID/stat` on current Linux, in microseconds.
const CPU_TICK_US: u64 = 10_000;

/// Measures three processes that replicate a log and do nothing else.
#[derive(Parser)]
struct Arguments {
    /// Numbers of commands in flight; each is measured in a separate run.
    #[arg(long, value_delimiter = ',', default_value = "1,256,4096", value_parser = clap::value_parser!(u32).range(1..))]
    outstanding: Vec<u32>,
    /// Duration of the measurement in seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Duration of the warm-up in seconds.
    #[arg(long, default_value_t = 1)]
    warmup: u64,
    /// Command size in bytes. The default matches a logged setData of 100 bytes.
    #[arg(long, default_value_t = 176, value_parser = clap::value_parser!(u32).range(1..=65536))]
    command_bytes: u32,
    /// Ports on 127.0.0.1, one per process.
    #[arg(long, value_delimiter = ',', default_value = "2381,2382,2383")]
    ports: Vec<u16>,
    /// Directory on the disk to measure. The logs go into a temporary subdirectory.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Run as this node.
    #[arg(long, hide = true, value_parser = clap::value_parser!(u64).range(1..=3))]
    node: Option<u64>,
}

type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.ports.len() != NODES.len() {
        eprintln!("--ports: exactly three ports are required");
        return ExitCode::from(2);
    }
    let done = match arguments.node {
        Some(node) => run_node(&arguments, node),
        None => measure(&arguments),
    };
    if let Err(error) = done {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

// --- the measurement ---

/// Child processes that are killed on drop.
struct Processes(Vec<Child>);

impl Drop for Processes {
    fn drop(&mut self) {
        // `kill` fails for a process that has ended already, which is fine.
        for child in &mut self.0 {
            let _ = child.kill();
        }
        for child in &mut self.0 {
            let _ = child.wait();
        }
    }
}

fn measure(arguments: &Arguments) -> Result<(), Failure> {
    println!("| outstanding | operations/s | CPU µs/op (all three) |");
    println!("|---|---|---|");
    for &outstanding in &arguments.outstanding {
        let (rate, cpu_us) = measure_one(arguments, outstanding)?;
        println!("| {outstanding} | {rate:.0} | {cpu_us:.2} |");
    }
    Ok(())
}

/// Returns operations per second, and the CPU microseconds per operation of all processes together.
fn measure_one(arguments: &Arguments, outstanding: u32) -> Result<(f64, f64), Failure> {
    let directory = tempfile::tempdir_in(&arguments.dir)?;
    let ports: Vec<String> = arguments.ports.iter().map(u16::to_string).collect();
    let mut processes = Processes(Vec::new());
    // The followers first.
    for node in NODES.into_iter().rev() {
        let dir = directory.path().join(node.to_string());
        fs::create_dir(&dir)?;
        let child = Command::new(std::env::current_exe()?)
            .args(["--node", &node.to_string(), "--ports", &ports.join(",")])
            .args(["--outstanding", &outstanding.to_string()])
            .args(["--seconds", &arguments.seconds.to_string(), "--warmup", &arguments.warmup.to_string()])
            .args(["--command-bytes", &arguments.command_bytes.to_string()])
            .arg("--dir")
            .arg(dir)
            .stdout(Stdio::piped())
            .spawn()?;
        processes.0.push(child);
    }
    let leader = processes.0.last_mut().and_then(|child| child.stdout.take()).ok_or("no output")?;
    let mut lines = BufReader::new(leader).lines();
    let mut next = || lines.next().ok_or("the leader exited")?.map_err(Failure::from);
    let cpu_us =
        |processes: &Processes| processes.0.iter().map(|child| cpu_us(child.id())).sum::<Result<u64, _>>();
    next()?;
    let (started, cpu_before) = (Instant::now(), cpu_us(&processes)?);
    let operations: f64 = next()?.parse()?;
    let (took, cpu) = (started.elapsed().as_secs_f64(), cpu_us(&processes)? - cpu_before);
    Ok((operations / took, cpu as f64 / operations))
}

/// Processor time of a process, in microseconds.
fn cpu_us(pid: u32) -> Result<u64, Failure> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // utime and stime are fields 14 and 15; the third follows the command's name in parentheses (proc_pid_stat(5)).
    let fields: Vec<&str> = stat.rsplit_once(')').ok_or("no stat")?.1.split_ascii_whitespace().collect();
    let (user, system): (u64, u64) =
        (fields.get(11).ok_or("no utime")?.parse()?, fields.get(12).ok_or("no stime")?.parse()?);
    Ok((user + system) * CPU_TICK_US)
}

// --- one of the processes ---

enum Event {
    Message(PeerMessage),
    Persisted(u64),
    /// A link or the log failed, with the reason.
    Broken(String),
}

/// A batch of work for the log thread.
struct Round {
    number: u64,
    batch: Batch,
    then_send: Vec<PeerMessage>,
}

/// Senders of the links, indexed by node id minus one. `None` for this node.
type Links = Vec<Option<Sender<Bytes>>>;

fn run_node(arguments: &Arguments, node: u64) -> Result<(), Failure> {
    let (events, received) = channel();
    let listener = TcpListener::bind(("127.0.0.1", arguments.ports[node as usize - 1]))?;
    spawn(&events, "accept", move |events| {
        for stream in listener.incoming() {
            let stream = stream?;
            spawn(events, "receive", move |events| receive(stream, events));
        }
        Ok(())
    });
    let mut links: Links = Vec::new();
    for (peer, &port) in NODES.into_iter().zip(&arguments.ports) {
        links.push((peer != node).then(|| {
            let (sender, frames) = channel();
            spawn(&events, "send", move |_| send(port, &frames));
            sender
        }));
    }
    let links = Arc::new(links);
    let (rounds, to_write) = channel();
    let log = open_log(&arguments.dir, node)?;
    let spares = log.segment_allocator();
    thread::spawn(move || {
        spares.run(|problem| problem.into_iter().for_each(|problem| eprintln!("{problem}")))
    });
    let log_links = Arc::clone(&links);
    spawn(&events, "log", move |events| write_log(log, &to_write, &log_links, events));
    let membership = Nodes { voters: NODES.map(NodeId).to_vec(), learners: vec![] };
    let replicator = Replicator::new(Settings::new(NodeId(node)), Recovered::default(), &membership)?;
    let load = (node == LEADER).then(|| Load::new(arguments));
    Node { replicator, links, rounds, sent: 0, persisted: 0, load }.run(&received)
}

/// Runs `work` on a thread; the process ends if it fails.
fn spawn(
    events: &Sender<Event>,
    what: &'static str,
    work: impl FnOnce(&Sender<Event>) -> Result<(), Failure> + Send + 'static,
) {
    let events = events.clone();
    thread::spawn(move || {
        if let Err(error) = work(&events) {
            // If the consensus thread is gone, the process is exiting anyway.
            let _ = events.send(Event::Broken(format!("{what}: {error}")));
        }
    });
}

fn open_log(dir: &Path, node: u64) -> Result<Log, Failure> {
    let data_dir = DataDir::open(Arc::new(RealDisk), dir, dir)?;
    let identity = ExpectIdentity::OrCreate(Identity { cluster_id: 1, node_id: node });
    Ok(data_dir.recover(identity, LogOptions::default())?.log)
}

/// Persists all queued rounds with one write and at most one fsync, then releases the work that depended on them.
fn write_log(
    mut log: Log,
    rounds: &Receiver<Round>,
    links: &Links,
    events: &Sender<Event>,
) -> Result<(), Failure> {
    while let Ok(first) = rounds.recv() {
        let (mut batches, mut messages) = (Vec::new(), Vec::new());
        let (mut next, mut number, mut bytes) = (Some(first), 0, 0);
        while let Some(round) = next {
            number = round.number;
            bytes += round.batch.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
            batches.push(round.batch);
            messages.extend(round.then_send);
            next = if bytes < MAX_APPEND_BYTES { rounds.try_recv().ok() } else { None };
        }
        log.append(&batches)?;
        post(links, messages);
        events.send(Event::Persisted(number))?;
        if log.segments() > SEGMENTS {
            log.purge(log.last_index().saturating_sub(KEEP_ENTRIES))?;
        }
    }
    Ok(())
}

/// Queues messages. A failed link has already reported its error.
fn post(links: &Links, messages: Vec<PeerMessage>) {
    for message in messages {
        if let Some(Some(link)) = links.get(message.to().0 as usize - 1) {
            let mut payload = BytesMut::new();
            message.encode(&mut payload);
            let _ = link.send(payload.freeze());
        }
    }
}

/// Sends queued frames in batches that are as large as possible.
fn send(port: u16, frames: &Receiver<Bytes>) -> Result<(), Failure> {
    let started = Instant::now();
    let mut stream = loop {
        match TcpStream::connect(("127.0.0.1", port)) {
            Ok(stream) => break stream,
            // The other process may still be starting.
            Err(_) if started.elapsed() < Duration::from_secs(10) => thread::sleep(Duration::from_millis(10)),
            Err(error) => return Err(error.into()),
        }
    };
    stream.set_nodelay(true)?;
    let mut out = Vec::new();
    while let Ok(first) = frames.recv() {
        let mut next = Some(first);
        while let Some(payload) = next {
            let length = (payload.len() as u32).to_le_bytes();
            out.extend_from_slice(&length);
            out.extend_from_slice(&crc32c::crc32c_append(crc32c::crc32c(&length), &payload).to_le_bytes());
            out.extend_from_slice(&payload);
            next = if out.len() < WRITE_BYTES { frames.try_recv().ok() } else { None };
        }
        stream.write_all(&out)?;
        out.clear();
    }
    Ok(())
}

fn receive(stream: TcpStream, events: &Sender<Event>) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::with_capacity(WRITE_BYTES, stream);
    // The other process ends when the measurement does.
    while !stream.fill_buf()?.is_empty() {
        let mut header = [0; FRAME_HEADER];
        stream.read_exact(&mut header)?;
        let [l0, l1, l2, l3, checksum @ ..] = header;
        let length = [l0, l1, l2, l3];
        let bytes = u32::from_le_bytes(length) as usize;
        if bytes > MAX_FRAME_BYTES {
            return Err("frame too long".into());
        }
        let mut payload = Vec::new();
        if stream.by_ref().take(bytes as u64).read_to_end(&mut payload)? != bytes {
            return Err("truncated frame".into());
        }
        if crc32c::crc32c_append(crc32c::crc32c(&length), &payload) != u32::from_le_bytes(checksum) {
            return Err("frame checksum mismatch".into());
        }
        events.send(Event::Message(PeerMessage::decode(payload.into())?))?;
    }
    Ok(())
}

/// The leader's load generator.
struct Load {
    /// Number of commands that may still be proposed.
    free: usize,
    command_bytes: usize,
    warmup: Duration,
    seconds: Duration,
    committed: u64,
    /// Time at which this node became leader; start of the measurement, with the commands committed by then.
    led: Option<Instant>,
    began: Option<(Instant, u64)>,
    commands: Bytes,
}

impl Load {
    fn new(arguments: &Arguments) -> Load {
        let (free, command_bytes) = (arguments.outstanding[0] as usize, arguments.command_bytes as usize);
        Load {
            free,
            command_bytes,
            warmup: Duration::from_secs(arguments.warmup),
            seconds: Duration::from_secs(arguments.seconds),
            committed: 0,
            led: None,
            began: None,
            commands: vec![b'c'; (free * command_bytes).min(MAX_ENTRY_BYTES.max(command_bytes))].into(),
        }
    }

    /// Proposes commands up to the in-flight limit, in as few entries as possible.
    fn propose(&mut self, replicator: &mut Replicator) {
        while self.free > 0 {
            let count = self.free.min(self.commands.len() / self.command_bytes);
            // Copy once, as the server does when it builds an entry.
            let entry = Bytes::copy_from_slice(&self.commands[..count * self.command_bytes]);
            if replicator.propose(vec![entry]).is_err() {
                return;
            }
            self.free -= count;
        }
    }

    fn committed(&mut self, bytes: usize) {
        self.free += bytes / self.command_bytes;
        self.committed += (bytes / self.command_bytes) as u64;
    }

    /// Reports the start of the measurement and, at its end, the number of committed commands.
    fn report_progress(&mut self, now: Instant) {
        let led = *self.led.get_or_insert(now);
        match self.began {
            None if now - led >= self.warmup => {
                self.began = Some((now, self.committed));
                println!("begun");
            }
            Some((began, before)) if now - began >= self.seconds && self.committed > before => {
                println!("{}", self.committed - before);
                self.seconds = Duration::MAX;
            }
            _ => {}
        }
    }
}

struct Node {
    replicator: Replicator,
    links: Arc<Links>,
    rounds: Sender<Round>,
    /// The last round sent to the log, and the last durable one.
    sent: u64,
    persisted: u64,
    load: Option<Load>,
}

impl Node {
    fn run(mut self, events: &Receiver<Event>) -> Result<(), Failure> {
        if self.load.is_some() {
            self.replicator.campaign();
        }
        let mut next_tick = Instant::now() + TICK;
        loop {
            let now = Instant::now();
            if now >= next_tick {
                self.replicator.tick();
                next_tick = now + TICK;
            }
            if let Some(load) = &mut self.load
                && self.replicator.is_leader()
            {
                load.report_progress(now);
                load.propose(&mut self.replicator);
            }
            while let Some(output) = self.replicator.poll() {
                self.perform(output)?;
            }
            // Committed commands free capacity for new ones.
            if self.load.as_ref().is_some_and(|load| load.free > 0 && self.replicator.is_leader()) {
                continue;
            }
            match events.recv_timeout(next_tick.saturating_duration_since(now)) {
                Ok(first) => {
                    self.handle(first)?;
                    for _ in 0..MAX_EVENTS_PER_ITERATION {
                        let Ok(event) = events.try_recv() else { break };
                        self.handle(event)?;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Message(message) => self.replicator.receive(message)?,
            Event::Persisted(number) => {
                self.persisted = number;
                self.replicator.persisted(number);
            }
            Event::Broken(why) => return Err(why.into()),
        }
        Ok(())
    }

    fn perform(&mut self, output: Output) -> Result<(), Failure> {
        post(&self.links, output.messages);
        if output.append.is_empty()
            && output.hard_state.is_none()
            && !output.must_sync
            && self.persisted == self.sent
        {
            post(&self.links, output.persisted_messages);
            (self.sent, self.persisted) = (output.number, output.number);
            self.replicator.persisted(output.number);
        } else {
            let entries = output.append.into_iter().map(|entry| Entry {
                term: entry.term.0,
                index: entry.index.0,
                kind: entry.kind as u8,
                data: entry.data,
            });
            let hard_state = output.hard_state.map(|state| HardState {
                term: state.term,
                vote: state.vote.0,
                commit: state.commit,
            });
            let batch = Batch {
                entries: entries.collect(),
                hard_state,
                must_sync: output.must_sync,
                ..Batch::default()
            };
            self.sent = output.number;
            self.rounds.send(Round { number: output.number, batch, then_send: output.persisted_messages })?;
        }
        if let Some(last) = output.committed.last() {
            self.replicator.applied(last.index);
        }
        if let Some(load) = &mut self.load {
            for entry in &output.committed {
                load.committed(entry.data.len());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_commands_are_counted_and_replaced() {
        let arguments = Arguments::parse_from(["replicated-log", "--outstanding", "20000"]);
        let mut load = Load::new(&arguments);
        let alone = Nodes { voters: vec![NodeId(LEADER)], learners: vec![] };
        let mut replicator =
            Replicator::new(Settings::new(NodeId(LEADER)), Recovered::default(), &alone).unwrap();
        load.propose(&mut replicator);
        assert_eq!(load.free, 20_000, "it does not lead");
        replicator.campaign();
        let mut entries = 0;
        while load.committed < 20_000 {
            let output = replicator.poll().expect("a log alone has something to do until all is committed");
            replicator.persisted(output.number);
            for entry in &output.committed {
                assert!(entry.data.len() <= MAX_ENTRY_BYTES);
                entries += usize::from(!entry.data.is_empty());
                load.committed(entry.data.len());
            }
            if replicator.is_leader() && load.committed == 0 {
                load.propose(&mut replicator);
                assert_eq!(load.free, 0);
            }
        }
        assert_eq!((load.committed, load.free, entries), (20_000, 20_000, 4));
    }

    #[test]
    fn frames_arrive_as_they_were_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (events, received) = channel();
        let mut leader = Replicator::new(
            Settings::new(NodeId(LEADER)),
            Recovered::default(),
            &Nodes { voters: NODES.map(NodeId).to_vec(), learners: vec![] },
        )
        .unwrap();
        leader.campaign();
        let output = leader.poll().unwrap();
        let messages = [output.messages, output.persisted_messages].concat();
        assert_eq!(messages.len(), 2, "two are asked for their votes");
        let (link, frames) = channel();
        let links: Links = vec![None, Some(link.clone()), Some(link)];
        post(&links, messages.clone());
        drop(links);
        let sender = thread::spawn(move || send(port, &frames).unwrap());
        receive(listener.accept().unwrap().0, &events).unwrap();
        sender.join().unwrap();
        for message in messages {
            let Ok(Event::Message(got)) = received.try_recv() else { panic!("a frame is missing") };
            assert_eq!(got, message);
        }
    }
}
