//! The proxy of `ostler dev --proxy`, as a child process.

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::plan::Plan;
use super::{DevError, Result, file};

/// Killed when dropped. Like a server, it also exits when the pipe on its standard input closes.
#[derive(Debug)]
pub(super) struct ProxyProcess {
    child: Child,
    pub(super) address: String,
    pub(super) log: PathBuf,
}

impl ProxyProcess {
    /// Starts `program` as the proxy of the plan's servers, and waits until it listens. Port 0 selects a free one.
    pub(super) fn start(program: &Path, plan: &Plan, port: u16) -> Result<ProxyProcess> {
        let log = plan.dir.join("proxy.log");
        let mut command = Command::new(program);
        command.args([
            "proxy",
            "--stop-on-eof",
            "--listen",
            &format!("127.0.0.1:{port}"),
            &plan.connection_string(),
        ]);
        // The membership lacks the TLS ports, which differ between local servers. An empty value overrides the environment.
        command.args(plan.has_tls().then_some("--no-discovery"));
        command.arg("--client-configuration").arg(plan.client_configuration().unwrap_or_default());
        command.env_remove("NOTIFY_SOCKET");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        command.stderr(
            OpenOptions::new().append(true).create(true).open(&log).map_err(|error| file(&log, error))?,
        );
        let mut proxy =
            ProxyProcess { child: command.spawn().map_err(DevError::Start)?, address: String::new(), log };
        let banner =
            proxy.child.stdout.as_mut().and_then(|stdout| BufReader::new(stdout).lines().next()?.ok());
        match banner.as_deref().and_then(|line| line.rsplit(' ').next()) {
            Some(address) => proxy.address = address.to_owned(),
            None => {
                let text = std::fs::read_to_string(&proxy.log).unwrap_or_default();
                return Err(DevError::ProxyFailed(text.lines().last().unwrap_or_default().to_owned()));
            }
        }
        Ok(proxy)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        // Both fail harmlessly if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
