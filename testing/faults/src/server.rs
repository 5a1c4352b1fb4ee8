//! A server under test: its directory and, while it runs, its process.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::network::Network;
use crate::preload::Control;
use crate::{Failure, Result};

/// Timeout for a four-letter word during faults. A paused server accepts the connection but never replies.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for a four-letter word when no fault is active but the machine may be busy.
const HEALTHY_COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for reading the metrics on a busy machine.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for waits.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The arguments of Ostler that precede the configuration file.
pub const SERVE: [&str; 2] = ["serve", "--stop-on-eof"];

/// Makes the directory `$0` read-only except for `data`, and runs a command. `ip netns exec` provides the mount namespace.
const READ_ONLY: &str =
    r#"mount --bind "$0/data" "$0/data"; mount --rbind "$0" "$0"; mount -o remount,bind,ro "$0"; exec "$@""#;

/// The fate of a server's changes to its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigMode {
    Writable,
    /// Only for a server in a namespace.
    ReadOnly,
    /// The file is generated anew for each start, as by the entry point of a container.
    Regenerated,
}

/// A server, running or not.
#[derive(Debug)]
pub struct Server {
    /// The number of its host.
    pub id: u8,
    /// The contents of its file `myid`.
    pub myid: u8,
    pub address: SocketAddr,
    home: PathBuf,
    binary: PathBuf,
    /// The arguments that precede the configuration file.
    pub arguments: Vec<String>,
    pub mode: ConfigMode,
    /// Whether it runs in a namespace of its own.
    isolated: bool,
    /// Control of disk and clock faults, if the preload library is used.
    control: Option<Control>,
    child: Option<Child>,
    /// Stopped by SIGSTOP.
    paused: bool,
}

impl Server {
    /// Creates the directory and configuration of a new server.
    pub fn new(
        home: PathBuf,
        id: u8,
        address: SocketAddr,
        binary: &Path,
        isolated: bool,
        control: Option<Control>,
    ) -> Result<Server> {
        let binary = binary.to_owned();
        let arguments = SERVE.map(Into::into).into();
        let server = Server {
            id,
            myid: id,
            address,
            home,
            binary,
            arguments,
            mode: ConfigMode::Writable,
            isolated,
            control,
            child: None,
            paused: false,
        };
        file(&server.data(), fs::create_dir_all(server.data()))?;
        Ok(server)
    }

    /// Sets the program of the next start.
    pub fn install(&mut self, binary: &Path, arguments: Vec<String>) {
        (self.binary, self.arguments) = (binary.to_owned(), arguments);
    }

    /// Writes its configuration.
    pub fn configure(&self, settings: &str) -> Result<()> {
        let text = format!("dataDir={}\n{settings}", self.data().display());
        file(&self.template(), fs::write(self.template(), text))?;
        self.generate_config()?;
        self.name()
    }

    /// Replaces the file atomically, because a running server reads it too.
    fn generate_config(&self) -> Result<()> {
        let next = self.home.join("next.cfg");
        file(&next, fs::copy(self.template(), &next).and_then(|_| fs::rename(&next, self.config())))
    }

    fn template(&self) -> PathBuf {
        self.home.join("template.cfg")
    }

    /// Writes the server id file.
    fn name(&self) -> Result<()> {
        let myid = self.data().join("myid");
        file(&myid, fs::write(&myid, format!("{}\n", self.myid)))
    }

    pub fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    /// Returns the directory of Ostler's own files.
    pub fn files(&self) -> PathBuf {
        self.data().join("ostler")
    }

    pub fn config(&self) -> PathBuf {
        self.home.join("zoo.cfg")
    }

    fn log_file(&self) -> PathBuf {
        self.home.join("server.log")
    }

    /// Returns the server's entire log output.
    pub fn log(&self) -> String {
        // The file does not exist before the first start.
        let bytes = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the last lines of the server's log output.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(8)..].join("\n")
    }

    /// Starts the process without waiting for it to serve.
    pub fn start(&mut self) -> Result<()> {
        let log = || file(&self.log_file(), File::options().append(true).create(true).open(self.log_file()));
        let mut command = if self.isolated { Network::inside(self.id) } else { Command::new("setpriv") };
        match self.mode {
            ConfigMode::Writable => {}
            ConfigMode::ReadOnly => _ = command.args(["sh", "-ec", READ_ONLY]).arg(&self.home),
            ConfigMode::Regenerated => self.generate_config()?,
        }
        if self.isolated {
            command.arg("setpriv");
        }
        // Kill the servers, even paused ones, whenever this program exits.
        command.args(["--pdeathsig", "KILL"]).arg(&self.binary);
        command.args(&self.arguments).arg(self.config()).env_remove("OSTLER_LOG");
        command.stdin(Stdio::piped()).stdout(log()?).stderr(log()?);
        command.envs(self.control.iter().flat_map(Control::environment));
        // Keep Ctrl-C from reaching the server.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let child = command.spawn().map_err(|error| Failure::Run(format!("setpriv or ip: {error}")))?;
        self.child = Some(child);
        Ok(())
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the peak resident memory of the running process, in bytes.
    pub fn peak_memory(&self) -> Option<u64> {
        Some(process_status(self.pid()?, "VmHWM")? << 10)
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // Fails if the process has just exited, which is detected elsewhere.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.paused = true;
    }

    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// `kill -9`.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            self.paused = false;
            file(&self.home, child.kill().and_then(|()| child.wait()))?;
        }
        Ok(())
    }

    /// SIGTERM, without waiting.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Returns the exit status if the process has exited.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let status = file(&self.home, child.try_wait())?;
        if status.is_some() {
            self.child = None;
            self.paused = false;
        }
        Ok(status)
    }

    /// Waits for the process to exit. Returns `None` on timeout.
    pub fn wait(&mut self, limit: Duration) -> Result<Option<ExitStatus>> {
        let started = Instant::now();
        loop {
            let status = self.ended()?;
            if status.is_some() || started.elapsed() > limit || !self.runs() {
                return Ok(status);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns `leader`, `follower` or `standalone`, or `None` if the server is not serving or does not reply.
    pub fn mode(&self) -> Option<String> {
        self.srvr("Mode: ", COMMAND_TIMEOUT)
    }

    /// Like [`mode`](Self::mode), with the longer timeout for a healthy server.
    pub fn mode_when_healthy(&self) -> Option<String> {
        self.srvr("Mode: ", HEALTHY_COMMAND_TIMEOUT)
    }

    /// Returns the last applied zxid, or `None` if the server is not serving or does not reply.
    pub fn zxid(&self) -> Option<u64> {
        u64::from_str_radix(&self.srvr("Zxid: 0x", COMMAND_TIMEOUT)?, 16).ok()
    }

    /// Returns the value after `label` in the reply to `srvr`, or `None` after `limit`.
    fn srvr(&self, label: &str, limit: Duration) -> Option<String> {
        let answer = srvr(self.address, limit).ok()?;
        answer.lines().find_map(|line| line.strip_prefix(label)).map(str::to_owned)
    }

    /// Returns the control for disk and clock faults.
    pub fn control(&self) -> Result<&Control> {
        self.control.as_ref().ok_or_else(|| Failure::Run("the preload library is not loaded".into()))
    }

    // --- its disk ---

    /// Removes all data except the server id.
    pub fn wipe(&self) -> Result<()> {
        file(&self.files(), fs::remove_dir_all(self.files()))
    }

    /// Copies its data.
    pub fn back_up(&self, to: &Path) -> Result<()> {
        // An earlier copy, if there is one.
        let _ = fs::remove_dir_all(to);
        file(to, copy_files(&self.files(), to))
    }

    /// Replaces its data by a copy.
    pub fn restore(&self, from: &Path) -> Result<()> {
        self.wipe()?;
        file(from, copy_files(from, &self.files()))
    }

    /// Returns a command for running a subcommand of the server binary.
    pub fn command(&self) -> Command {
        Command::new(&self.binary)
    }

    /// Returns the output of `ostler check` for the server's files.
    pub fn check(&self) -> Result<serde_json::Value> {
        let output = self.command().args(["check", "--json"]).arg(self.data()).output();
        let output = file(&self.binary, output)?;
        serde_json::from_slice(&output.stdout).map_err(|error| {
            let words = String::from_utf8_lossy(&output.stderr);
            Failure::Run(format!("ostler check: {error}: {words}"))
        })
    }

    /// Fills the server's file system.
    pub fn fill_disk(&self) -> Result<()> {
        let ballast = self.ballast();
        let mut file_ = file(&ballast, File::create(&ballast))?;
        let mut size = 64 << 10;
        while size > 0 {
            if file_.write_all(&vec![1; size]).is_err() {
                size /= 2;
            }
        }
        Ok(())
    }

    /// Frees the space taken by `fill_disk`.
    pub fn empty_disk(&self) -> Result<()> {
        file(&self.ballast(), fs::remove_file(self.ballast()))
    }

    fn ballast(&self) -> PathBuf {
        self.data().join("ballast")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.kill();
    }
}

/// Returns a number from `/proc/PID/status`. Sizes are in KiB.
pub fn process_status(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    line.trim_end_matches("kB").trim().parse().ok()
}

/// Returns the HTTP response with the metrics of a server or proxy.
pub fn metrics(address: SocketAddr) -> std::io::Result<String> {
    four_letter(address, "GET /metrics HTTP/1.0\r\n\r\n", HTTP_TIMEOUT)
}

/// Returns a server's reply to `srvr`.
pub fn srvr(address: SocketAddr, limit: Duration) -> std::io::Result<String> {
    four_letter(address, "srvr", limit)
}

/// Returns a server's reply to a four-letter word, or to another request after which it closes the connection.
pub fn four_letter(address: SocketAddr, request: &str, limit: Duration) -> std::io::Result<String> {
    let mut socket = TcpStream::connect_timeout(&address, limit)?;
    socket.set_read_timeout(Some(limit))?;
    socket.write_all(request.as_bytes())?;
    std::io::read_to_string(socket)
}

/// Flips one bit of a file and returns the original byte.
pub fn flip(path: &Path, byte: u64, bit: u8) -> Result<u8> {
    let mut bytes = file(path, fs::read(path))?;
    let at = usize::try_from(byte).expect("a file that is in memory");
    let before = bytes[at];
    bytes[at] ^= 1 << bit;
    file(path, fs::write(path, bytes))?;
    Ok(before)
}

/// Copies the files of a directory.
pub fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

/// Adds the path to an I/O error.
pub fn file<T>(path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| Failure::Run(format!("{}: {error}", path.display())))
}
