//! A host: its installed program, its configuration file, its data, and a supervisor like the package's systemd unit.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::check::Check;
use super::members::Members;
use super::step::Release;
use crate::Result;
use crate::isolation::run;
use crate::plans::injector::State;
use crate::server::{Server, file, four_letter};
use crate::timeline::Timeline;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Exit statuses of `docs/reference/server.md`. The supervisor restarts the server after the first.
const FAILED: i32 = 1;
const UNUSABLE_DATA: i32 = 3;

pub struct Host {
    pub server: Server,
    pub ports: Ports,
    /// Its name or IP address in `server.N` lines.
    pub name: String,
    pub release: Release,
    /// The members in its file, or `None` if the file is wrong or for a standalone run.
    pub lines: Option<Members>,
    /// Whether the supervisor keeps the server running.
    pub is_enabled: bool,
    /// Whether the operator has replaced its data since the ensemble last settled.
    pub is_damaged: bool,
    /// Whether the server has exited because of its data.
    pub has_refused_data: bool,
    /// A znode from a standalone run, until the server has settled in the ensemble.
    pub standalone_write: Option<String>,
    /// The faults in effect.
    pub applied: State,
}

#[derive(Clone, Copy)]
pub struct Ports {
    pub quorum: u16,
    pub election: u16,
    /// The client port of standalone runs, which keeps the ensemble's clients away from them.
    pub standalone: u16,
    /// A port for wrong lines, on which nothing listens.
    pub unused: u16,
}

impl Host {
    pub fn new(server: Server, ports: Ports) -> Host {
        Host {
            name: server.address.ip().to_string(),
            server,
            ports,
            release: Release::Current,
            lines: None,
            is_enabled: false,
            is_damaged: false,
            has_refused_data: false,
            standalone_write: None,
            applied: State::default(),
        }
    }

    /// Returns the value of its `server.N` line.
    pub fn place(&self, votes: bool, quorum_port: u16) -> String {
        let (client, role) = (self.server.address, if votes { "participant" } else { "observer" });
        // A server listens on all addresses only in a namespace. A copy of its file then works on another host.
        let client = if client.ip().is_loopback() { client.to_string() } else { client.port().to_string() };
        format!("{}:{quorum_port}:{}:{role};{client}", self.name, self.ports.election)
    }

    /// Returns its `server.N` line up to the quorum port.
    pub fn line_start(&self) -> String {
        format!("server.{}={}:{}", self.server.myid, self.name, self.ports.quorum)
    }

    /// Returns the contents of the file that has its `server.N` lines.
    pub fn server_lines(&self) -> Result<String> {
        let config = self.server.config();
        let text = file(&config, fs::read_to_string(&config))?;
        match text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile=")) {
            Some(dynamic) => file(dynamic.as_ref(), fs::read_to_string(dynamic)),
            None => Ok(text),
        }
    }

    /// Returns the option that gives a command the rights of an administrator on this server.
    pub fn admin_option(&self) -> String {
        match self.release {
            Release::Zookeeper => format!("--server={}", self.server.address),
            _ => format!("--data-dir={}", self.server.data().display()),
        }
    }

    pub fn standalone_address(&self) -> SocketAddr {
        SocketAddr::new(self.server.address.ip(), self.ports.standalone)
    }

    /// Returns the reply to a four-letter word, which is empty if the server does not answer.
    pub fn ask(&self, word: &str) -> String {
        if !self.server.runs() || self.server.is_paused() {
            return String::new();
        }
        four_letter(self.server.address, word, ANSWER_TIMEOUT).unwrap_or_default()
    }

    pub fn has_loaded(&self) -> bool {
        let answer = self.ask("srvr");
        !answer.is_empty() && !answer.contains("loading its data")
    }

    pub fn serves(&self) -> bool {
        self.ask("srvr").contains("Mode: ")
    }

    pub fn leads(&self) -> bool {
        self.ask("srvr").lines().any(is_leader_mode)
    }

    /// Returns the path of a file beside its `zoo.cfg`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.server.config().with_file_name(name)
    }

    /// Returns the directory for a copy of its data.
    pub fn saved_directory(&self) -> PathBuf {
        self.server.data().with_file_name("saved")
    }

    /// Returns the directory for an image of its disk.
    pub fn saved_disk(&self) -> PathBuf {
        self.server.data().with_file_name("image")
    }

    /// Returns the directory of the volume that it does not use.
    pub fn other_volume(&self) -> PathBuf {
        self.path("volume")
    }

    /// Returns its epoch, if it is the leader.
    pub fn leadership(&self) -> Option<u64> {
        let answer = self.ask("srvr");
        let zxid = answer.lines().find_map(|line| line.strip_prefix("Zxid: 0x"))?;
        answer.lines().any(is_leader_mode).then_some(u64::from_str_radix(zxid, 16).ok()? >> 32)
    }

    /// Copies its `dataDir` as a snapshot of the volume would. The server stays paused until it is next supervised.
    pub fn copy_disk(&mut self, to: &Path) -> Result<()> {
        self.freeze();
        // A rename that was in progress can make the first attempt fail.
        let copy = || replace_directory(&self.server.data(), to);
        copy().or_else(|_| copy())
    }

    pub fn freeze(&mut self) {
        if self.server.runs() {
            self.server.pause();
        }
    }

    /// Removes the contents of `dataDir` except `myid`.
    pub fn empty(&mut self) -> Result<()> {
        let data = self.server.data();
        for entry in file(&data, fs::read_dir(&data))? {
            let path = file(&data, entry)?.path();
            if path.is_dir() {
                file(&path, fs::remove_dir_all(&path))?;
            } else if !path.ends_with("myid") {
                file(&path, fs::remove_file(&path))?;
            }
        }
        Ok(())
    }

    /// Applies the faults, and restarts the server if it should run. Only a server with replaced data may exit.
    pub fn supervise(&mut self, state: &State, timeline: &Timeline) -> Result<()> {
        if let Some(status) = self.server.ended()?.filter(|_| self.is_enabled) {
            let message = format!("server {} ({status}):\n{}", self.server.id, self.server.log_tail());
            if !self.is_damaged || !matches!(status.code(), Some(FAILED | UNUSABLE_DATA)) {
                return Err(Check::Exit.broken(message));
            }
            timeline.record(format!("exit of {message}"));
            self.has_refused_data = status.code() == Some(UNUSABLE_DATA);
        }
        if self.is_enabled && !self.has_refused_data {
            state.apply(&self.applied, &mut self.server)?;
            self.applied = state.clone();
        }
        Ok(())
    }
}

pub fn replace_directory(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        file(to, fs::remove_dir_all(to))?;
    }
    run("cp", &["-a", &from.display().to_string(), &to.display().to_string()])
}

fn is_leader_mode(line: &str) -> bool {
    matches!(line, "Mode: leader" | "Mode: standalone")
}
