//! The remedy for any confusion of addresses: all servers stop, get the same right lines, and start. They must serve, and keep the edit.

use std::collections::BTreeMap;
use std::time::Instant;

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::copies::{CONTACT, Lab};
use super::operator::Operator;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use super::step::Release;
use crate::Result;

impl Operator {
    pub fn restart_with_right_lines(&mut self, sides: &[Lab]) -> Result<()> {
        self.site.timeline.record("restarting all servers with their right lines");
        let hosts: Vec<_> = sides.iter().flat_map(|side| side.hosts.clone()).collect();
        self.site.stop(&hosts)?;
        for side in sides {
            for &host in &side.hosts {
                self.write_places(host, &side.places)?;
                self.site.host_mut(host).lines = Some(side.members.clone());
            }
        }
        // Earlier dials were those of wrong lines.
        self.site.links.iter().for_each(|links| _ = links.take_dials());
        self.site.start(&hosts)
    }

    /// Requires all hosts to serve, with each other in `/zookeeper/config` and in their files.
    pub fn require_right_members(&mut self, side: &Lab) -> Result<()> {
        if side.hosts.len() > 1 {
            if self.uses_reconfig {
                self.correct_voters(side)?;
            }
            self.require_service(&side.hosts, Check::RightLines)?;
            self.await_published(side)?;
            // A server rewrites its files after it has begun to serve.
            self.site.sleep(CONTACT)?;
            for &host in &side.hosts {
                if !self.missing_lines(host, side)?.is_empty() {
                    let text = self.site.host(host).server_lines()?;
                    return Err(
                        Check::RightLines.broken(format!("the edit on host {host} is undone:\n{text}"))
                    );
                }
            }
        }
        self.require_service(&side.hosts, Check::RightLines)
    }

    /// Returns the other hosts of an ensemble whose addresses are not in a host's file.
    pub fn missing_lines(&self, host: u8, side: &Lab) -> Result<Vec<u8>> {
        let text = self.site.host(host).server_lines()?;
        let is_missing = |&other: &u8| other != host && !text.contains(&self.site.host(other).line_start());
        Ok(side.hosts.iter().copied().filter(is_missing).collect())
    }

    /// Writes a host's file, without a restart.
    pub fn write_places(&self, host: u8, places: &BTreeMap<u8, String>) -> Result<()> {
        self.site.host(host).server.configure(&self.file(host, places))
    }

    /// Runs `reconfig` if the log has other ids than the files. If it has voters that are gone, `status` must ask for that.
    fn correct_voters(&mut self, side: &Lab) -> Result<()> {
        let serving = |site: &Site| side.hosts.iter().copied().find(|&host| site.host(host).serves());
        self.site.wait(TIMEOUT, QUERY_INTERVAL, |site| serving(site).is_some())?;
        let Some(host) = serving(&self.site) else {
            return self.require_service(&side.hosts, Check::RightLines);
        };
        let address = self.site.host(host).server.address.to_string();
        let config = self.site.run(&["config", "--json", "--server", &address])?.json();
        let Some(servers) = config["servers"].as_array() else { return Ok(()) };
        let ids: Vec<_> = servers.iter().filter_map(|it| u8::try_from(it["id"].as_u64()?).ok()).collect();
        if ids.iter().any(|&id| !side.members.contains(id))
            && self.site.host(host).release != Release::Zookeeper
        {
            self.require_status_to_ask_for_reconfig(side)?;
        }
        if ids == side.members.ids() { Ok(()) } else { self.require_members(host, &side.places) }
    }

    fn require_status_to_ask_for_reconfig(&mut self, side: &Lab) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let addresses: Vec<_> =
            side.hosts.iter().map(|&it| self.site.host(it).server.address.to_string()).collect();
        loop {
            let output = self.site.run(&["status", &addresses.join(",")])?;
            let text = output.stdout + &output.stderr;
            if !output.succeeded && text.contains("ostler reconfig") {
                return Ok(());
            }
            if Instant::now() > deadline {
                let details = "`ostler status` must fail and name `ostler reconfig`, because voters are gone";
                return Err(Check::RightLines.broken(format!("{details}\n{text}")));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }

    fn await_published(&mut self, side: &Lab) -> Result<()> {
        let (deadline, mut hosts) = (Instant::now() + TIMEOUT, side.hosts.clone());
        hosts.sort_unstable();
        loop {
            let published = self.published_hosts(hosts[0])?;
            if published.as_ref() == Some(&hosts) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let details = format!("/zookeeper/config of hosts {hosts:?} has hosts {published:?}");
                return Err(Check::RightLines.broken(details));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }
}
