//! Servers of one ensemble, each a process, on loopback.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_testkit::ports::Ports;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::server::{WAIT_TIMEOUT, command, run, text, wait_for};

/// `super:secret`.
pub const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Settings under which a pause of up to 3 s causes no election, and no server reports the loss of its quorum.
pub const STEADY: &str = "ostler.electionTicks=60\nostler.avoidBadLeader=false";

/// The directories and addresses of all servers, and the running processes, which are killed with the test.
pub struct Ensemble {
    dir: tempfile::TempDir,
    ports: Ports,
    /// The number of each server in the configuration.
    numbers: Vec<i64>,
    running: BTreeMap<u8, Child>,
}

impl Ensemble {
    /// Prepares the servers 1 to `count` without starting them.
    pub fn new(count: u8) -> Ensemble {
        Ensemble::numbered((1..=count.into()).collect())
    }

    /// Prepares servers with these `myid` values. Methods refer to them as 1, 2, and so on.
    pub fn numbered(numbers: Vec<i64>) -> Ensemble {
        let ports = Ports::reserve(numbers.len() * 3).unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("auth"), "super:secret\n").unwrap();
        Ensemble { dir, ports, numbers, running: BTreeMap::new() }
    }

    /// Returns a spare address of this server: its election port, which is never opened.
    pub fn spare_address(&self, id: u8) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports_of(id)[2]).into()
    }

    pub fn address(&self, id: u8) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports_of(id)[0]).into()
    }

    /// Returns the client, quorum and election ports.
    fn ports_of(&self, id: u8) -> [u16; 3] {
        self.ports.as_chunks().0[usize::from(id) - 1]
    }

    pub fn number(&self, id: u8) -> i64 {
        self.numbers[usize::from(id) - 1]
    }

    /// `host:port:port:role;host:port`.
    pub fn spec(&self, id: u8, role: &str) -> String {
        let [client, quorum, election] = self.ports_of(id);
        format!("127.0.0.1:{quorum}:{election}:{role};127.0.0.1:{client}")
    }

    /// Like `member`, with the unused election port as the quorum port.
    pub fn moved_member(&self, id: u8) -> String {
        let [client, quorum, election] = self.ports_of(id);
        format!("{id}=127.0.0.1:{election}:{quorum}:participant;127.0.0.1:{client}")
    }

    /// Returns the server's specification for `reconfig --add`.
    pub fn member(&self, id: u8, role: &str) -> String {
        format!("{}={}", self.number(id), self.spec(id, role))
    }

    /// `super:secret`, for `--auth-file`.
    pub fn auth_file(&self) -> PathBuf {
        self.dir.path().join("auth")
    }

    pub fn server_dir(&self, id: u8) -> PathBuf {
        self.dir.path().join(format!("server-{id}"))
    }

    /// Writes the configuration of a server, with lines for `members`.
    pub fn configure(&self, id: u8, members: &[(u8, &str)], settings: &str) {
        let lines: Vec<_> =
            members.iter().map(|&(id, role)| format!("server.{}\n", self.member(id, role))).collect();
        self.write_config(id, &format!("{settings}\n{}", lines.concat()));
    }

    /// Writes a configuration without server lines.
    pub fn configure_standalone(&self, id: u8) {
        let address = self.address(id);
        self.write_config(
            id,
            &format!("clientPortAddress={}\nclientPort={}\n", address.ip(), address.port()),
        );
    }

    /// Writes a configuration whose server lines, if any, are in `settings`.
    pub fn write_config(&self, id: u8, settings: &str) {
        let data = self.server_dir(id).join("data");
        std::fs::create_dir_all(&data).unwrap();
        std::fs::write(data.join("myid"), format!("{}\n", self.number(id))).unwrap();
        let text = format!(
            "dataDir={}\nadmin.enableServer=false\npreAllocSize=1024\nmaxClientCnxns=0\n4lw.commands.whitelist=*\nreconfigEnabled=true\n\
             DigestAuthenticationProvider.superDigest={SUPER_DIGEST}\n{settings}\n",
            data.display()
        );
        std::fs::write(self.config_file(id), text).unwrap();
    }

    pub fn config_file(&self, id: u8) -> PathBuf {
        self.server_dir(id).join("zoo.cfg")
    }

    /// Starts a server without waiting for it to serve.
    pub fn start(&mut self, id: u8) {
        let mut log = File::options();
        let log = log.append(true).create(true).open(self.log_file(id)).unwrap();
        let mut command = command();
        command.arg("serve").arg(self.config_file(id)).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let before = self.running.insert(id, command.spawn().unwrap());
        assert!(before.is_none(), "server {id} runs");
    }

    /// Configures and starts servers that form an ensemble, and waits until they serve.
    pub fn form(&mut self, ids: &[u8], settings: &str) {
        let members: Vec<_> = ids.iter().map(|&id| (id, "participant")).collect();
        for &id in ids {
            self.configure(id, &members, settings);
            self.start(id);
        }
        for &id in ids {
            self.wait_for_mode(id, &["leader", "follower"]);
        }
    }

    fn log_file(&self, id: u8) -> PathBuf {
        self.server_dir(id).join("log")
    }

    pub fn log(&self, id: u8) -> String {
        std::fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    pub fn wait_for_log(&self, id: u8, text: &str) {
        wait_for(&format!("{text:?} in the log of server {id}"), || self.log(id).contains(text));
    }

    pub fn signal(&self, id: u8, signal: Signal) {
        kill_process(Pid::from_child(&self.running[&id]), signal).unwrap();
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: u8) {
        let mut child = self.running.remove(&id).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self, id: u8) {
        self.signal(id, Signal::TERM);
        let status = self.running.remove(&id).unwrap().wait().unwrap();
        assert_eq!(status.code(), Some(0), "{}", self.log(id));
    }

    /// Waits until a server exits by itself and returns its exit status.
    pub fn wait_for_exit(&mut self, id: u8) -> Option<i32> {
        let mut child = self.running.remove(&id).unwrap();
        let mut status = None;
        wait_for(&format!("the end of server {id}"), || {
            status = child.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap().code()
    }

    /// Removes all data of a server that does not run, except `myid`.
    pub fn wipe(&self, id: u8) {
        std::fs::remove_dir_all(self.server_dir(id).join("data/ostler")).unwrap();
    }

    /// Returns the reply to a four-letter word, or an empty string if there is none.
    pub fn word(&self, id: u8, word: &str) -> String {
        let ask = || {
            let mut socket = TcpStream::connect(self.address(id))?;
            socket.set_read_timeout(Some(Duration::from_secs(5)))?;
            socket.write_all(word.as_bytes())?;
            let mut answer = String::new();
            socket.read_to_string(&mut answer)?;
            std::io::Result::Ok(answer)
        };
        ask().unwrap_or_default()
    }

    /// The mode that a server reports, if it serves.
    pub fn mode(&self, id: u8) -> Option<String> {
        let answer = self.word(id, "srvr");
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    pub fn wait_for_mode(&self, id: u8, modes: &[&str]) {
        let started = std::time::Instant::now();
        loop {
            let mode = self.mode(id);
            if mode.as_deref().is_some_and(|mode| modes.contains(&mode)) {
                return;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "server {id} is {mode:?}, not {modes:?}:\n{}",
                self.log(id)
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Returns the leader among `ids`.
    pub fn leader(&self, ids: &[u8]) -> u8 {
        let mut leader = None;
        wait_for("a leader", || {
            leader = ids.iter().copied().find(|&id| self.mode(id).as_deref() == Some("leader"));
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Runs `ostler reconfig` through a server. Returns the new members, or the message of a refusal.
    pub fn reconfig(&self, through: u8, arguments: &[&str]) -> Result<Vec<u8>, String> {
        let (server, auth) = (self.address(through).to_string(), self.auth_file());
        let mut all = vec!["reconfig", "--json", "--server", &server, "--auth-file", auth.to_str().unwrap()];
        all.extend(arguments);
        let output = run(&all);
        if output.status.success() { Ok(self.ids(&text(&output.stdout))) } else { Err(text(&output.stderr)) }
    }

    /// Adds a server in a role.
    pub fn add(&self, through: u8, id: u8, role: &str) -> Result<Vec<u8>, String> {
        self.reconfig(through, &["--add", &self.member(id, role)])
    }

    /// Returns the members as reported by server `through`.
    pub fn members(&self, through: u8) -> Vec<u8> {
        let output = run(&["config", "--json", "--server", &self.address(through).to_string()]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        self.ids(&text(&output.stdout))
    }

    /// The servers in the answer of `config` and `reconfig`.
    fn ids(&self, json: &str) -> Vec<u8> {
        let answer: Value = serde_json::from_str(json).unwrap();
        let id = |server: &Value| {
            self.numbers.iter().position(|number| server["id"] == *number).unwrap() as u8 + 1
        };
        answer["servers"].as_array().unwrap().iter().map(id).collect()
    }

    pub async fn client(&self, id: u8) -> Client {
        self.connect(id, ConnectOptions::default()).await
    }

    pub async fn connect(&self, id: u8, options: ConnectOptions) -> Client {
        let options = ConnectOptions { connect_timeout: WAIT_TIMEOUT, ..options };
        let started = std::time::Instant::now();
        loop {
            match Client::connect(self.address(id), &options).await {
                Ok((client, _)) => return client,
                Err(error) => assert!(started.elapsed() < WAIT_TIMEOUT, "server {id}: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            // Fails harmlessly if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            for id in 1..=(self.ports.len() / 3) as u8 {
                eprintln!("--- server {id}\n{}", self.log(id));
            }
        }
    }
}
