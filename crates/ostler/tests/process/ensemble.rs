//! An ensemble whose servers a test starts, kills and pauses one by one.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use ostler_client::connection::{Client, ConnectError, ConnectOptions, Session};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::disk_full::mount_namespace;
use crate::server::{WAIT_TIMEOUT, command, wait_for};

/// Configured by `ostler dev`. Each server is a child process of the test and is killed on drop.
pub struct Ensemble {
    pub servers: Vec<Member>,
    /// Removed on drop.
    _dir: Option<tempfile::TempDir>,
}

/// One server, running or not.
pub struct Member {
    pub id: u8,
    pub address: String,
    pub data_dir: PathBuf,
    config_file: PathBuf,
    pub log_file: PathBuf,
    child: Option<Child>,
    /// The `unshare` option that gives the server a temporary file system of a few MiB, if it uses one.
    small_disk: Option<&'static str>,
    /// Keeps other tests from choosing the ports while the server is down, as `ostler_testkit::ports` does.
    _reservations: Vec<UdpSocket>,
}

/// Configures `servers` servers in `dir`, with empty data directories.
fn plan(dir: &Path, servers: u8, settings: &[&str]) -> Vec<Member> {
    // Stop `ostler dev` as soon as it has written the configuration, and remove any data that its servers created.
    let mut dev = command();
    dev.args(["dev", "--json", "--servers", &servers.to_string(), "--dir"]).arg(dir);
    for setting in settings.iter().flat_map(|settings| settings.lines()) {
        dev.args(["--set", setting]);
    }
    let mut dev = dev.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the plan", || dir.join("ensemble.json").exists());
    kill_process(Pid::from_child(&dev), Signal::TERM).unwrap();
    dev.wait().unwrap();
    let plan: Value = serde_json::from_slice(&fs::read(dir.join("ensemble.json")).unwrap()).unwrap();
    let member = |value: &Value| {
        let id = value["id"].as_u64().unwrap().try_into().unwrap();
        let home = dir.join(format!("server-{id}"));
        let member = Member {
            id,
            address: format!("127.0.0.1:{}", value["client_port"]),
            data_dir: home.join("data"),
            config_file: home.join("zoo.cfg"),
            log_file: home.join("server.log"),
            child: None,
            small_disk: None,
            _reservations: ["client_port", "quorum_port", "election_port", "admin_port"]
                .iter()
                .filter_map(|key| UdpSocket::bind(format!("127.0.0.1:{}", value[key].as_u64()?)).ok())
                .collect(),
        };
        member.wipe();
        let _ = fs::remove_file(&member.log_file);
        member
    };
    plan.as_array().unwrap().iter().map(member).collect()
}

impl Ensemble {
    /// Starts three servers and waits until they serve.
    pub fn form(settings: &[&str]) -> Ensemble {
        let dir = tempfile::tempdir().unwrap();
        let mut ensemble = Ensemble { servers: plan(dir.path(), 3, settings), _dir: Some(dir) };
        ensemble.servers.iter_mut().for_each(Member::start);
        ensemble.wait_until_all_serve();
        ensemble
    }

    /// Starts three servers, each on a file system of a few MiB. Returns `None` without the privileges for that.
    pub fn form_on_small_disks(settings: &[&str]) -> Option<Ensemble> {
        let dir = tempfile::tempdir().unwrap();
        let mut servers = plan(dir.path(), 3, settings);
        let namespace = mount_namespace(&servers[0].data_dir)?;
        servers.iter_mut().for_each(|server| server.small_disk = Some(namespace));
        servers.iter_mut().for_each(Member::start);
        let ensemble = Ensemble { servers, _dir: Some(dir) };
        ensemble.wait_until_all_serve();
        Some(ensemble)
    }

    /// Waits until all running servers are serving and one is leader. Returns the leader's index.
    #[track_caller]
    pub fn wait_until_all_serve(&self) -> usize {
        let started = Instant::now();
        loop {
            let running: Vec<usize> = (0..self.servers.len()).filter(|&at| self.servers[at].runs()).collect();
            let modes: Vec<_> = running.iter().map(|&at| self.servers[at].mode()).collect();
            let leaders: Vec<_> =
                running.iter().zip(&modes).filter(|(_, mode)| mode.as_deref() == Some("leader")).collect();
            if let [(leader, _)] = leaders[..]
                && modes.iter().all(Option::is_some)
            {
                return *leader;
            }
            if started.elapsed() > WAIT_TIMEOUT {
                let logs = self.servers.iter().map(Member::log).collect::<Vec<_>>().join("\n");
                panic!("servers {running:?} are {modes:?}\n{logs}");
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the index of a follower.
    pub fn follower(&self) -> usize {
        (self.wait_until_all_serve() + 1) % self.servers.len()
    }
}

impl Member {
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "server {} runs", self.id);
        let log = || File::options().append(true).create(true).open(&self.log_file).unwrap();
        let mut serve = match self.small_disk {
            None => command(),
            Some(namespace) => {
                let script = format!(
                    "mount -t tmpfs -o size=4m none '{data}' && echo {} > '{data}/myid' && exec \"$@\"",
                    self.id,
                    data = self.data_dir.display()
                );
                let mut inside = std::process::Command::new("unshare");
                inside.args([namespace, "sh", "-c", &script, "sh", env!("CARGO_BIN_EXE_ostler")]);
                inside.env_remove("OSTLER_LOG");
                inside
            }
        };
        serve.arg("serve").arg("--stop-on-eof").arg(&self.config_file);
        serve.stdin(Stdio::piped()).stdout(log()).stderr(log());
        self.child = Some(serve.spawn().unwrap());
    }

    /// Returns the path of the file used to fill the server's small disk.
    pub fn ballast(&self) -> PathBuf {
        let root = format!("/proc/{}/root", self.child.as_ref().unwrap().id());
        PathBuf::from(root + self.data_dir.join("ballast").to_str().unwrap())
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends SIGTERM and requires a clean exit.
    #[track_caller]
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait().code(), Some(0), "{}", self.log());
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap();
        // Keep standard input open, because the server stops when it closes.
        let _input = child.stdin.take();
        child.wait().unwrap()
    }

    /// Restarts the server, as a supervisor would, until it serves.
    #[track_caller]
    pub fn start_until_it_serves(&mut self) {
        let started = Instant::now();
        while self.mode().is_none() {
            assert!(started.elapsed() < WAIT_TIMEOUT, "server {} never serves:\n{}", self.id, self.log());
            match &mut self.child {
                Some(child) => {
                    if child.try_wait().unwrap().is_some() {
                        self.child = None;
                    }
                }
                None => self.start(),
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the log output of all runs of this server.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        let started = Instant::now();
        while !self.log().contains(text) {
            assert!(started.elapsed() < WAIT_TIMEOUT, "{text:?} is not in the log:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Removes all data except `myid`.
    pub fn wipe(&self) {
        fs::remove_dir_all(&self.data_dir).unwrap();
        fs::create_dir(&self.data_dir).unwrap();
        fs::write(self.data_dir.join("myid"), format!("{}\n", self.id)).unwrap();
    }

    /// Replaces the data with a copy from `from`, keeping `myid`.
    pub fn restore(&self, from: &Path) {
        self.wipe();
        copy_files(&from.join("ostler"), &self.data_dir.join("ostler"));
    }

    /// Copies the server's data to `to`.
    pub fn back_up(&self, to: &Path) {
        copy_files(&self.data_dir.join("ostler"), &to.join("ostler"));
    }

    /// Returns `leader` or `follower`, or `None` if the server is not serving.
    pub fn mode(&self) -> Option<String> {
        let answer = self.ask("srvr");
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    /// Returns the reply to a four-letter word, or an empty string if the server is unreachable.
    pub fn ask(&self, word: &str) -> String {
        let ask = || -> std::io::Result<String> {
            let mut socket = TcpStream::connect(&self.address)?;
            socket.set_read_timeout(Some(Duration::from_secs(2)))?;
            socket.write_all(word.as_bytes())?;
            let mut answer = String::new();
            socket.read_to_string(&mut answer)?;
            Ok(answer)
        };
        ask().unwrap_or_default()
    }

    /// A client with a new session.
    pub async fn client(&self) -> Client {
        self.connect(30_000, None).await
    }

    /// Retries until the server accepts the session.
    pub async fn connect(&self, timeout_ms: u64, resume: Option<Session>) -> Client {
        let session_timeout = Duration::from_millis(timeout_ms);
        self.connect_with(&ConnectOptions { session_timeout, resume, ..ConnectOptions::default() }).await
    }

    /// As [`connect`](Self::connect).
    pub async fn connect_with(&self, options: &ConnectOptions) -> Client {
        let started = Instant::now();
        loop {
            match Client::connect(&self.address, options).await {
                Ok((client, _)) => return client,
                Err(ConnectError::SessionExpired) => panic!("the session has expired"),
                Err(error) => {
                    assert!(started.elapsed() < WAIT_TIMEOUT, "server {}: {error}\n{}", self.id, self.log());
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
    }

    pub async fn try_connect(
        &self,
        timeout_ms: u64,
        resume: Option<Session>,
    ) -> Result<Client, ConnectError> {
        let options = ConnectOptions {
            session_timeout: Duration::from_millis(timeout_ms),
            resume,
            ..ConnectOptions::default()
        };
        Ok(Client::connect(&self.address, &options).await?.0)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // Fails harmlessly if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
