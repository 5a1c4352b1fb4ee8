//! `config`.

use std::io::{self, Write};

use clap::Args;
use ostler_types::member::{ClientAddress, ServerSpec};
use serde::Serialize;

use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;

/// Print the ensemble configuration
#[derive(Args, Debug)]
pub(crate) struct Config {
    /// Print only the version and the servers' client addresses
    #[arg(short)]
    clients: bool,
    /// Watch for a change
    #[arg(short)]
    watch: bool,
    /// Print the stat of /zookeeper/config too
    #[arg(short)]
    stat: bool,
}

#[derive(Serialize)]
pub(super) struct ConfigOutput {
    config: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatOutput>,
}

impl Config {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        const PATH: &str = "/zookeeper/config";
        let client = session.client()?;
        let (data, stat) = if self.watch {
            let (data, stat, watch) = client.get_config_and_watch().await.at(PATH)?;
            session.events.on_data(PATH, watch);
            (data, stat)
        } else {
            client.get_config().await.at(PATH)?
        };
        let config = String::from_utf8_lossy(&data).into_owned();
        let config = if self.clients { clients(&config) } else { config };
        Ok(session.out.show(&ConfigOutput::new(config, self.stat.then_some(stat.into())))?)
    }
}

impl ConfigOutput {
    pub(super) fn new(config: String, stat: Option<StatOutput>) -> ConfigOutput {
        ConfigOutput { config, stat }
    }
}

impl Report for ConfigOutput {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.config)?;
        self.stat.map_or(Ok(()), |stat| stat.text(out))
    }
}

/// `version host:port,host:port`, for writing connection strings.
fn clients(config: &str) -> String {
    let pairs = || config.lines().filter_map(|line| line.split_once('='));
    let version = pairs().find(|(name, _)| *name == "version").map_or("", |(_, version)| version);
    let servers = pairs().filter(|(name, _)| name.starts_with("server."));
    let addresses = servers.filter_map(|(_, spec)| ServerSpec::parse(spec)?.client);
    let addresses: Vec<_> = addresses.map(|client: ClientAddress| client.to_string()).collect();
    format!("{version} {}", addresses.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_version_and_client_addresses() {
        let config = "server.1=a:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:observer;b:4\nversion=1f";
        assert_eq!(clients(config), "1f 0.0.0.0:3,b:4");
        assert_eq!(clients(""), " ");
    }
}
