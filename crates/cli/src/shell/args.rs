//! Arguments of `ostler shell`.

use std::time::Duration;

use clap::Args;
use ostler_client::ConnectString;
use ostler_values::jvm_flags::JvmFlags;
use ostler_values::{Unit, duration};

use super::commands;
use super::failure::{Failure, Result};
use crate::access::{self, AccessArgs, Target, TargetArgs};

const EXAMPLES: &str = "\
Examples:
  ostler shell                          open a prompt; `help` lists commands
  ostler shell zk1:2181,zk2:2181/app    connect to an ensemble with chroot /app
  ostler shell zk1:2181 get -s /config  run one command; CONNECT is optional
  ostler shell zk1:2181 --json ls -R /  print each result as a line of JSON
  ostler shell zk1:2181 < commands.txt  run a script, one command per line
  ostler shell zk1:2181 help            list commands; `help get` describes one
  ostler shell -server zk1:2181 get /a  zkCli's options are accepted too

Exit status (of the last command):
  0    success
  1    request refused, znode not found, or differences found
  2    invalid arguments
  3    no server reachable, or session expired
  4    connection lost during the request: a write may have been applied
  127  command not found

Set NO_COLOR=1 to disable colours on terminals. The prompt saves its history
in $XDG_STATE_HOME/ostler/history, or in the file named by OSTLER_HISTORY
(an empty value disables it).
More: docs/manual/shell.md";

/// Read and modify znodes, interactively or from a script
///
/// Supports all zkCli commands under the same names, plus tree, find, cp, mv, export, import, watch and diff. Works
/// with any ZooKeeper-compatible server.
// Only -D is short: in `ostler shell create -e /a` (no CONNECT) others would clash with the command's options.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler shell [OPTIONS] [CONNECT] [COMMAND [ARGUMENT]...]", after_long_help = EXAMPLES)]
#[command(mut_arg("data_dir", |dir| dir.conflicts_with_all(["auth_file", "server"])))]
#[command(mut_arg("client_configuration", AccessArgs::deferred))]
pub struct ShellArgs {
    /// Servers as HOST:PORT,..., optionally followed by a chroot /PATH [default: as --server]
    #[arg(value_name = "CONNECT")]
    pub connect: Option<String>,
    /// Command to run [default: read commands from standard input]
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
    /// Print a line of JSON for each result instead of text; errors too, on standard error
    #[arg(long)]
    pub json: bool,
    /// Session timeout to request
    #[arg(long, value_name = "MS", default_value = "30000", value_parser = Unit::Milliseconds.within(1..=u32::MAX))]
    pub timeout: u32,
    /// Timeout for connecting to a server
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = duration::seconds(Duration::from_millis(1)))]
    pub wait: Duration,
    /// Allow a read-only connection to a server without quorum if no other server is available
    #[arg(long)]
    pub read_only: bool,
    /// In a script, print each command before it runs, on standard error
    #[arg(long)]
    pub echo: bool,
    /// In a script, stop at the first command that fails
    #[arg(long)]
    pub stop_on_error: bool,
    /// A setting of the client configuration, whose file takes precedence. OSTLER_CLIENT_JVMFLAGS can hold such options too
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    properties: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

impl ShellArgs {
    /// Returns the `-D` options, also those of the environment.
    pub fn jvm_flags(&self) -> JvmFlags {
        access::jvm_flags(&self.properties)
    }

    /// Whether the first argument is a connection string rather than a command name.
    fn has_servers(&self) -> bool {
        self.target.server.is_empty() && self.connect.as_deref().is_some_and(|word| !commands::is_name(word))
    }

    pub(super) fn target(&self) -> Result<Target> {
        let mut options = self.target.clone();
        options.access.read_with(&self.jvm_flags()).map_err(|error| Failure::Usage(error.to_string()))?;
        if let Some(servers) = self.connect.as_ref().filter(|_| self.has_servers()) {
            // The client's own error has the shell's exit status for an invalid address.
            let invalid =
                |why| servers.parse::<ConnectString>().map_or_else(Failure::from, |_| Failure::Message(why));
            options.server.push(servers.parse().map_err(invalid)?);
        }
        Ok(options.resolve()?)
    }

    /// The words of the command; none if commands come from standard input.
    pub(super) fn command(&self) -> Vec<String> {
        let first = self.connect.iter().filter(|_| !self.has_servers());
        first.chain(&self.command).cloned().collect()
    }

    pub(super) fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.timeout.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, Parser};

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        shell: ShellArgs,
    }

    #[test]
    fn a_command_needs_no_server_before_it() {
        let parse = |line: &str| {
            let args = Program::parse_from(line.split(' ')).shell;
            format!("{} {:?} {}", args.target().unwrap().connect_string(), args.command(), args.json)
        };
        assert_eq!(parse("shell"), "127.0.0.1:2181 [] false");
        assert_eq!(parse("shell zk1:2181/a"), "zk1:2181/a [] false");
        assert_eq!(parse("shell --json zk1 ls -R /"), r#"zk1 ["ls", "-R", "/"] true"#);
        assert_eq!(parse("shell zk1 --json ls --json /"), r#"zk1 ["ls", "--json", "/"] true"#);
        assert_eq!(parse("shell get -s /a"), r#"127.0.0.1:2181 ["get", "-s", "/a"] false"#);
        assert_eq!(parse("shell get /a"), r#"127.0.0.1:2181 ["get", "/a"] false"#);
        assert_eq!(parse("shell create -e /a"), r#"127.0.0.1:2181 ["create", "-e", "/a"] false"#);
        let program = Program::command();
        assert!(program.get_arguments().filter_map(|option| option.get_short()).eq(['D']));
    }
}
