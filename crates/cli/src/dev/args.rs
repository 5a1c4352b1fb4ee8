//! Arguments of `ostler dev`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;

/// Run a local ensemble for development and testing
///
/// Each server is a separate process on 127.0.0.1, with its own configuration file and data directory. The connection
/// string is printed once all servers are ready. A server that exits is restarted, so you can kill one to test
/// failover. Ctrl-C or SIGTERM stops all servers; none outlives this command, even if it is killed.
#[derive(Args, Clone, Debug, Default)]
pub struct DevArgs {
    /// Number of voting servers [default: 3, or as in DIR]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub servers: Option<u8>,
    /// Number of additional non-voting servers [default: 0, or as in DIR]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=9))]
    pub observers: Option<u8>,
    /// Directory for all files; an existing ensemble in it is resumed [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Do not remove the temporary directory
    #[arg(long, conflicts_with = "dir")]
    pub keep: bool,
    /// First client port. Servers use consecutive client ports, followed by two more ports each [default: any free
    /// ports]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub base_port: Option<u16>,
    /// Require TLS for clients and between servers, and generate the certificates [default: off, or as in DIR]
    #[arg(long)]
    pub tls: bool,
    /// Setting to add to every server's configuration file, such as tickTime=500; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub settings: Vec<Setting>,
    /// Also run `ostler proxy`, whose clients do not notice the loss of a server [default: any free port]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "0")]
    pub proxy: Option<u16>,
    /// Do not restart servers that exit (by default they restart after one second)
    #[arg(long)]
    pub no_restart: bool,
    /// Print JSON lines: one listing all servers once they are ready, then one whenever a server exits, restarts or is
    /// ready again
    #[arg(long)]
    pub json: bool,
    /// Also print server logs to standard error
    #[arg(long)]
    pub logs: bool,
}

/// A `KEY=VALUE` setting for the configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Text before the first `=`.
    pub key: String,
    /// Text after the first `=`.
    pub value: String,
}

impl Setting {
    /// Whether this is the setting `key`, with or without the prefix `zookeeper.`.
    pub fn is(&self, key: &str) -> bool {
        bare(&self.key) == key
    }
}

/// Settings that `ostler dev` manages. Entries ending in a dot are prefixes.
const MANAGED_KEYS: [&str; 9] = [
    "dataDir",
    "dataLogDir",
    "clientPort",
    "clientPortAddress",
    "dynamicConfigFile",
    "peerType",
    "server.",
    "group.",
    "weight.",
];

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        let (key, value) = (key.trim(), value.trim());
        let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if key.is_empty() || !key.chars().all(plain) {
            return Err("a key may only contain letters, digits, dots, dashes and underscores".into());
        }
        if value.chars().any(char::is_control) || value.ends_with('\\') {
            return Err("a value must be a single line".into());
        }
        let bare = bare(key);
        if MANAGED_KEYS.iter().any(|own| bare == *own || (own.ends_with('.') && bare.starts_with(own))) {
            return Err(format!("{bare} is managed by this command and cannot be set"));
        }
        Ok(Setting { key: key.into(), value: value.into() })
    }
}

/// Strips the optional `zookeeper.` prefix from a key.
fn bare(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, Parser};

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        dev: DevArgs,
    }

    fn parse(line: &str) -> Result<DevArgs, clap::Error> {
        Program::try_parse_from(line.split(' ')).map(|program| program.dev)
    }

    #[test]
    fn the_definition_is_consistent() {
        Program::command().debug_assert();
    }

    #[test]
    fn settings_are_passed_on_and_those_of_its_own_are_not() {
        let args =
            parse("dev --servers 5 --set tickTime=500 --set 4lw.commands.whitelist=ruok,srvr").unwrap();
        let setting = |key: &str, value: &str| Setting { key: key.into(), value: value.into() };
        assert_eq!(
            args.settings,
            [setting("tickTime", "500"), setting("4lw.commands.whitelist", "ruok,srvr")]
        );
        assert_eq!(args.servers, Some(5));
        for line in [
            "dev --servers 0",
            "dev --servers 10",
            "dev --observers x",
            "dev --keep --dir d",
            "dev --base-port 0",
            "dev --set tickTime",
            "dev --set =1",
            "dev --set dataDir=/x",
            "dev --set zookeeper.clientPort=1",
            "dev --set server.1=a:1:2",
            "dev --set a=b\\",
            "dev --set a=b\nserver.1=c",
            "dev --set a\nb=c",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
