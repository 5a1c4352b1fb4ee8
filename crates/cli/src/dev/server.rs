//! A server child process, with log forwarding and a readiness probe.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::output;
use super::plan::{Member, Plan};
use super::{DevError, Result, file};
use crate::access::Access;
use crate::four_letter;

/// Limits of the interval between readiness probes. It grows with the time waited, so that a quick start is noticed at once.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(2);
const MAX_PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for one readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Supervisor events. `run` distinguishes successive processes of the same server.
#[derive(Debug)]
pub(super) enum Event {
    /// The supervisor received the signal with this number.
    Signal(u8),
    /// A server process exited. It remains a zombie until reaped.
    Exited { id: u8, run: u32 },
    /// A server is ready for clients.
    Serving { id: u8, run: u32 },
}

/// A server's process. Killed when dropped.
#[derive(Debug)]
pub(super) struct ServerProcess {
    child: Child,
    /// Thread that copies the process's log output until EOF.
    copier: Option<JoinHandle<()>>,
    /// Dropping this stops the probe thread.
    _probing: Sender<()>,
}

impl ServerProcess {
    /// Starts `program` as server `member`. Its log goes to its file and, with `echo`, to standard error.
    pub(super) fn start(
        program: &Path,
        plan: &Plan,
        access: &Access,
        member: &Member,
        run: u32,
        echo: bool,
        events: &Sender<Event>,
    ) -> Result<ServerProcess> {
        let id = member.id;
        let path = plan.log_file(member);
        let open =
            || OpenOptions::new().append(true).create(true).open(&path).map_err(|error| file(&path, error));
        let mut command = Command::new(program);
        command.arg("serve").arg("--stop-on-eof").arg(plan.config_file(member));
        // A service manager expects notifications only from the process that it has started.
        command.env_remove("NOTIFY_SOCKET");
        // A developer's options for Java are those of clients.
        for (name, _) in std::env::vars_os().filter(|(_, value)| value.to_string_lossy().contains("-D")) {
            command.env_remove(name);
        }
        // The stdin pipe closes when this process exits for any reason, which stops the server. A separate process
        // group keeps Ctrl-C from reaching the server, so there is a single shutdown path. If the server is paused when
        // this process exits, the kernel wakes it with SIGHUP.
        command.stdin(Stdio::piped()).process_group(0);
        command.stdout(open()?).stderr(if echo { Stdio::piped() } else { open()?.into() });
        let mut child = command.spawn().map_err(DevError::Start)?;
        let pid = Pid::from_child(&child);
        let log = open()?;
        let copier =
            child.stderr.take().map(|stderr| std::thread::spawn(move || copy_lines(id, stderr, log)));
        let ended = events.clone();
        std::thread::spawn(move || {
            wait_for_exit(pid);
            // The receiver is dropped at shutdown.
            let _ = ended.send(Event::Exited { id, run });
        });
        let (probing, stopped) = channel();
        let (serving, access, address) = (events.clone(), access.clone(), member.client_address());
        let runtime = crate::runtime();
        let runtime = runtime.map_err(DevError::Start)?;
        std::thread::spawn(move || {
            let serves = || runtime.block_on(serves(&access, &address));
            if wait_until(serves, &stopped) {
                let _ = serving.send(Event::Serving { id, run });
            }
        });
        Ok(ServerProcess { child, copier, _probing: probing })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Requests a graceful stop, resuming the process if it is paused.
    pub(super) fn stop(&self) {
        let pid = Pid::from_child(&self.child);
        // The child is not reaped yet, so the pid is still valid. Errors mean that it has already exited.
        let _ = kill_process(pid, Signal::TERM);
        let _ = kill_process(pid, Signal::CONT);
    }

    /// Waits for the process to exit and its log to be copied, and returns the exit status.
    pub(super) fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait()?;
        if let Some(copier) = self.copier.take() {
            // The copier does not panic.
            let _ = copier.join();
        }
        Ok(status)
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // Fails if the child was already reaped.
        let _ = self.child.kill();
        let _ = self.wait();
    }
}

/// Blocks until the process exits, without reaping it, so that its pid cannot be reused yet.
fn wait_for_exit(pid: Pid) {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    while waitid(WaitId::Pid(pid), options).is_err_and(|error| error == rustix::io::Errno::INTR) {}
}

fn copy_lines(id: u8, stderr: ChildStderr, mut log: File) {
    let mut lines = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(1..) = lines.read_until(b'\n', &mut line) {
        // Ignore a full disk: the server blocks if its output is not drained.
        let _ = log.write_all(&line);
        output::server_line(id, &line);
        line.clear();
    }
}

/// Polls until the server is ready. Returns `false` if `stopped` is closed first.
fn wait_until(serves: impl Fn() -> bool, stopped: &Receiver<()>) -> bool {
    let started = Instant::now();
    while !serves() {
        let interval = (started.elapsed() / 20).clamp(MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL);
        if stopped.recv_timeout(interval) == Err(RecvTimeoutError::Disconnected) {
            return false;
        }
    }
    true
}

/// Whether the server is ready. Until then its `srvr` response has no `Mode:` line.
async fn serves(access: &Access, address: &str) -> bool {
    four_letter::ask(access, address, b"srvr", PROBE_TIMEOUT)
        .await
        .is_ok_and(|answer| answer.contains("\nMode: "))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[tokio::test]
    async fn server_is_ready_once_it_reports_a_mode() {
        for (answer, expected) in [
            ("Zookeeper version: 3\nLatency\nMode: follower\nNode count: 5\n", true),
            ("This ZooKeeper instance is not currently serving requests\n", false),
            ("", false),
        ] {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let served = std::thread::spawn(move || {
                let (mut socket, _) = listener.accept().unwrap();
                let mut question = [0; 4];
                socket.read_exact(&mut question).unwrap();
                socket.write_all(answer.as_bytes()).unwrap();
                question
            });
            assert_eq!(serves(&Access::default(), &address).await, expected, "{answer:?}");
            assert_eq!(&served.join().unwrap(), b"srvr");
        }
    }
}
