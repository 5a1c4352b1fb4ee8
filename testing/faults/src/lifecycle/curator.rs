//! Runs Curator's recipes against production and the lab at the same time.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use super::check::Check;
use super::operator::Operator;
use super::site::{QUERY_INTERVAL, TIMEOUT};
use crate::Result;
use crate::server::file;

/// Cases of `compat/curator`.
const CASES: [&str; 5] =
    ["mutex-excludes", "leader-latch-hands-over", "curator-cache", "atomic-long-contended", "queue-order"];

impl Operator {
    pub fn run_curator(&mut self) -> Result<()> {
        self.site.await_end_of_faults()?;
        self.settle()?;
        let classpath = self.site.options.curator.clone().expect("steps without their option are left out");
        let sides =
            [self.production()].into_iter().chain(self.lab.clone().filter(|lab| lab.may_refuse.is_empty()));
        let mut clients = Vec::new();
        for host in sides.filter_map(|side| side.hosts.last().copied()) {
            let (log, address) =
                (self.site.host(host).path("curator.log"), self.site.host(host).server.address);
            let mut command = Command::new("setpriv");
            command.args(["--pdeathsig", "KILL", "java", "-cp", &classpath, "compat.CuratorSuite"]);
            command.args(["--connect", &address.to_string()]).args(CASES);
            command.stdin(Stdio::null()).stdout(file(&log, File::create(&log))?).stderr(Stdio::null());
            clients.push((host, file(&log, command.spawn())?, log));
        }
        for (host, mut client, log) in clients {
            self.site.wait(3 * TIMEOUT, QUERY_INTERVAL, |_| !matches!(client.try_wait(), Ok(None)))?;
            let status = file(&log, client.kill().and_then(|()| client.wait()))?;
            let report = file(&log, fs::read_to_string(&log))?;
            self.site.timeline.record(format!("Curator on host {host} ({status}): {report}"));
            if !status.success() || CASES.iter().any(|case| !report.contains(&format!("\nok {case}\n"))) {
                return Err(Check::Procedure.broken(format!("Curator fails on host {host}:\n{report}")));
            }
        }
        Ok(())
    }
}
