//! Runs commands of the `ostler` program while the faults continue.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::host::Host;
use super::members::Members;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use crate::Result;
use crate::server::{POLL_INTERVAL, file};

/// The pause before a command is repeated.
pub const COMMAND_INTERVAL: Duration = Duration::from_millis(700);
/// Time that an administrator waits for any server to serve. It outlasts the faults of seeds.
const SERVICE_WAIT: Duration = Duration::from_secs(10);
/// Characters of a command's output that the timeline keeps.
const MAX_LOGGED: usize = 1_500;

pub struct Output {
    pub succeeded: bool,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// Returns null unless the output is JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_default()
    }
}

impl Site {
    /// Runs a command, and kills it after [`TIMEOUT`].
    pub fn run(&mut self, arguments: &[&str]) -> Result<Output> {
        let (binary, stdout, stderr) =
            (self.options.binary.clone(), self.dir.join("stdout"), self.dir.join("stderr"));
        let mut command = Command::new(&binary);
        command.args(arguments).stdin(Stdio::null());
        command.stdout(file(&stdout, File::create(&stdout))?).stderr(file(&stderr, File::create(&stderr))?);
        let mut child = file(&binary, command.spawn())?;
        let waited = self.wait(TIMEOUT, POLL_INTERVAL, |_| !matches!(child.try_wait(), Ok(None)));
        let status = file(&binary, child.kill().and_then(|()| child.wait()))?;
        waited?;
        let (stdout, stderr) =
            (file(&stdout, fs::read_to_string(&stdout))?, file(&stderr, fs::read_to_string(&stderr))?);
        let text: String = stderr.chars().chain(stdout.chars()).take(MAX_LOGGED).collect();
        self.timeline.record(format!("ostler {} ({status}): {}", arguments.join(" "), text.trim()));
        Ok(Output { succeeded: status.success(), stdout, stderr })
    }

    /// Runs a command as the super user, on the host of the leader or else of any server that serves.
    pub fn administer(&mut self, arguments: &[&str]) -> Result<Option<Output>> {
        self.wait(SERVICE_WAIT, QUERY_INTERVAL, |site| site.hosts.iter().any(Host::serves))?;
        let Some(id) = self.leader().or_else(|| self.select(|host| host.serves()).pop()) else {
            return Ok(None);
        };
        let data = self.host(id).server.data().display().to_string();
        self.run(&[arguments, &["--data-dir", &data]].concat()).map(Some)
    }

    /// Runs `ostler status --json`, which prints a line for each member.
    pub fn status(&mut self, members: &Members) -> Result<Output> {
        let addresses: Vec<_> = self.addresses(members).iter().map(ToString::to_string).collect();
        self.run(&["status", "--json", &addresses.join(",")])
    }
}
