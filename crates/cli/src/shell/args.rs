//! `ostler shell` on the command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::commands;
use super::failure::Result;
use crate::access::AccessArgs;
use crate::auth_file;

/// Where the shell connects if nothing is said.
const DEFAULT_SERVERS: &str = "127.0.0.1:2181";

const EXAMPLES: &str = "\
Examples:
  ostler shell                          a prompt; `help` lists the commands
  ostler shell zk1:2181,zk2:2181/app    the same on an ensemble, with /app as /
  ostler shell zk1:2181 get -s /config  one command; CONNECT may be left out
  ostler shell zk1:2181 --json ls -R /  for programs: each result a line of JSON
  ostler shell zk1:2181 < commands.txt  a script: a command on each line
  ostler shell zk1:2181 help            every command; `help get` explains one
  ostler shell -server zk1:2181 get /a  zkCli's own options, for its scripts

Exit status, that of the last command:
  0    done
  1    the answer is no: refused, not there, different
  2    wrong arguments
  3    no server answers, or the session has ended
  4    the connection was lost on the way: a write may have been carried out
  127  there is no such command

Colours are for terminals; NO_COLOR=1 does without. The prompt keeps its history
in $XDG_STATE_HOME/ostler/history, or in the file that OSTLER_HISTORY names
(none if that is empty).
More: docs/manual/shell.md";

/// Read and change znodes, at a prompt or from a script
///
/// Has every command of ZooKeeper's zkCli under the same name, and tree, find, cp, mv, export, import, watch and diff.
/// Works with every server that speaks ZooKeeper's protocol.
// No option has a short form: in `ostler shell create -e /a`, without CONNECT, it would be taken for the command's.
#[derive(Args, Clone, Debug)]
#[command(override_usage = "ostler shell [OPTIONS] [CONNECT] [COMMAND [ARGUMENT]...]", after_long_help = EXAMPLES)]
pub struct ShellArgs {
    /// Servers as HOST:PORT,..., and a root as /PATH behind them [default: 127.0.0.1:2181]
    #[arg(value_name = "CONNECT")]
    pub connect: Option<String>,
    /// What to do; without it, commands are read from standard input
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
    /// Print a line of JSON for each result instead of text; errors too, on standard error
    #[arg(long)]
    pub json: bool,
    /// Session timeout to ask for
    #[arg(long, value_name = "MS", default_value = "30000", value_parser = clap::value_parser!(u32).range(1..))]
    pub timeout: u32,
    /// How long to look for a server that answers
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = clap::value_parser!(u32).range(1..))]
    pub wait: u32,
    /// Take a server that has lost the majority, if there is no better one: it only reads
    #[arg(long)]
    pub read_only: bool,
    /// File with USER:PASSWORD of the digest scheme in its first line, to act as that user
    #[arg(long, value_name = "FILE")]
    pub auth_file: Option<PathBuf>,
    /// In a script, print each command before it runs, on standard error
    #[arg(long)]
    pub echo: bool,
    /// In a script, stop at the first command that does not succeed
    #[arg(long)]
    pub stop_on_error: bool,
    /// zkCli's way to say CONNECT.
    #[arg(long, value_name = "CONNECT", hide = true)]
    server: Option<String>,
    #[command(flatten)]
    pub(super) access: AccessArgs,
}

impl ShellArgs {
    /// A first word that is a command is no server.
    fn has_servers(&self) -> bool {
        self.server.is_none() && self.connect.as_deref().is_some_and(|word| !commands::is_name(word))
    }

    pub(super) fn servers(&self) -> &str {
        let connect = self.connect.as_ref().filter(|_| self.has_servers());
        self.server.as_ref().or(connect).map_or(DEFAULT_SERVERS, |servers| servers)
    }

    /// The words of the command; none if commands come from standard input.
    pub(super) fn command(&self) -> Vec<String> {
        let first = self.connect.iter().filter(|_| !self.has_servers());
        first.chain(&self.command).cloned().collect()
    }

    pub(super) fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.timeout.into())
    }

    pub(super) fn patience(&self) -> Duration {
        Duration::from_secs(self.wait.into())
    }

    /// The identity to begin with.
    pub(super) fn identity(&self) -> Result<Option<String>> {
        Ok(auth_file::identity(self.auth_file.as_deref())?)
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
            format!("{} {:?} {}", args.servers(), args.command(), args.json)
        };
        assert_eq!(parse("shell"), "127.0.0.1:2181 [] false");
        assert_eq!(parse("shell zk1:2181/a"), "zk1:2181/a [] false");
        assert_eq!(parse("shell --json zk1 ls -R /"), r#"zk1 ["ls", "-R", "/"] true"#);
        assert_eq!(parse("shell zk1 --json ls --json /"), r#"zk1 ["ls", "--json", "/"] true"#);
        assert_eq!(parse("shell get -s /a"), r#"127.0.0.1:2181 ["get", "-s", "/a"] false"#);
        assert_eq!(parse("shell get /a"), r#"127.0.0.1:2181 ["get", "/a"] false"#);
        assert_eq!(parse("shell create -e /a"), r#"127.0.0.1:2181 ["create", "-e", "/a"] false"#);
        let program = Program::command();
        assert!(program.get_arguments().all(|option| option.get_short().is_none()));
    }
}
