//! Shell commands. Each module holds one command's arguments, logic, and text and JSON output. To add a command, create
//! its module and add a line to the table below.

mod add_auth;
mod add_watch;
mod changes;
mod close;
mod config;
mod connect;
mod cp;
mod create;
mod delete;
mod delete_all;
mod delete_quota;
mod diff;
mod export;
mod find;
mod get;
mod get_acl;
mod get_all_children_number;
mod get_ephemerals;
mod history;
mod holders;
mod import;
mod list_quota;
mod ls;
mod mv;
mod old_forms;
mod print_watches;
mod quit;
mod quota;
mod reconfig;
mod redo;
mod remove_watches;
mod session;
mod set;
mod set_acl;
mod set_quota;
mod stat;
mod sync;
mod tree;
mod version;
mod watch;
mod who_am_i;

use clap::{CommandFactory, Parser, Subcommand};

use super::failure::Result;
use super::session::Session;

/// Generates the `Command` enum and its dispatch from a table with one line per command.
macro_rules! commands {
    ($($name:literal $module:ident::$type:ident,)*) => {
        #[derive(Debug, Subcommand)]
        pub(super) enum Command {
            $(#[command(name = $name)] $type($module::$type),)*
        }

        impl Command {
            pub(super) async fn run(&self, session: &mut Session) -> Result<()> {
                match self {
                    $(Command::$type(command) => command.run(session).await,)*
                }
            }
        }
    };
}

commands! {
    "ls" ls::Ls,
    "get" get::Get,
    "stat" stat::StatOf,
    "create" create::Create,
    "set" set::Set,
    "delete" delete::Delete,
    "deleteall" delete_all::DeleteAll,
    "tree" tree::Tree,
    "find" find::Find,
    "cp" cp::Cp,
    "mv" mv::Mv,
    "export" export::Export,
    "import" import::Import,
    "diff" diff::Diff,
    "watch" watch::Watch,
    "changes" changes::Changes,
    "holders" holders::Holders,
    "getAllChildrenNumber" get_all_children_number::GetAllChildrenNumber,
    "getEphemerals" get_ephemerals::GetEphemerals,
    "sync" sync::Sync,
    "getAcl" get_acl::GetAcl,
    "setAcl" set_acl::SetAcl,
    "addauth" add_auth::AddAuth,
    "whoami" who_am_i::WhoAmI,
    "addWatch" add_watch::AddWatch,
    "removewatches" remove_watches::RemoveWatches,
    "printwatches" print_watches::PrintWatches,
    "setquota" set_quota::SetQuota,
    "listquota" list_quota::ListQuota,
    "delquota" delete_quota::DeleteQuota,
    "config" config::Config,
    "reconfig" reconfig::Reconfig,
    "session" session::Sessions,
    "connect" connect::Connect,
    "close" close::Close,
    "history" history::History,
    "redo" redo::Redo,
    "version" version::Version,
    "quit" quit::Quit,
}

/// A parsed command line.
#[derive(Debug, Parser)]
#[command(name = "", no_binary_name = true, about = "Commands; `help COMMAND` explains one")]
#[command(override_usage = "COMMAND [ARGUMENT]...", max_term_width = crate::terminal::PROSE_COLUMNS)]
pub(super) struct Line {
    /// Print a line of JSON for each result
    #[arg(long, global = true)]
    pub(super) json: bool,
    #[command(subcommand)]
    pub(super) command: Command,
}

impl Line {
    pub(super) fn parse(words: &[String]) -> Result<Line> {
        Ok(Line::try_parse_from(with_two_dashes(words))?)
    }
}

/// Whether `word` is a command name.
pub(super) fn is_name(word: &str) -> bool {
    word == "help" || Line::command().find_subcommand(word).is_some()
}

/// Converts zkCli's single-dash long options, such as `reconfig -add`, to two dashes.
fn with_two_dashes(words: &[String]) -> Vec<String> {
    let line = Line::command();
    let command = words.first().and_then(|name| line.find_subcommand(name));
    let is_long = |name: &str| {
        name.len() > 1
            && command.is_some_and(|command| command.get_arguments().any(|arg| arg.get_long() == Some(name)))
    };
    let word = |word: &String| match word.strip_prefix('-') {
        Some(name) if is_long(name) => format!("--{name}"),
        _ => word.clone(),
    };
    words.iter().map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Line> {
        Line::parse(&super::super::words::split(line)?)
    }

    #[test]
    fn the_definition_is_consistent() {
        Line::command().debug_assert();
    }

    #[test]
    fn every_command_of_zkcli_is_there() {
        // As `help` of zkCli 3.9.5 lists them.
        for line in [
            "addWatch -m PERSISTENT /a",
            "addauth digest user:secret",
            "close",
            "config -c -w -s",
            "connect host:1",
            "create -s -e /a data world:anyone:r",
            "create -c /a",
            "create -s -t 5 /a",
            "delete -v 1 /a",
            "deleteall /a -b 5",
            "delquota -n /a",
            "get -s -w -b /a",
            "get -x /a",
            "getAcl -s /a",
            "getAllChildrenNumber /a",
            "getEphemerals",
            "getEphemerals /a",
            "history",
            "listquota /a",
            "ls -s -w -R /a",
            "printwatches on",
            "quit",
            "reconfig -s -v 1f -add server.1=a:1:2;3 -remove 2",
            "reconfig -members 1=a:1:2;3",
            "reconfig -file f",
            "redo 3",
            "removewatches /a -c -l",
            "set /a data -s -v 1 -b",
            "setAcl -s -v 1 -R /a world:anyone:r",
            "setquota -n 5 /a",
            "setquota -B 5 /a",
            "stat -w /a",
            "sync /a",
            "version",
            "whoami",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn the_forms_of_zookeeper_3_4_are_accepted_but_no_other_extra_word() {
        for line in [
            "set /a x 0",
            "delete /a -1",
            "setAcl /a world:anyone:r 0",
            "ls /a watch",
            "get /a true",
            "stat /a 1",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for line in ["set /a two words", "delete /a /b", "ls /a /b"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn parse_errors_have_distinct_statuses() {
        use super::super::failure::Status;
        let status = |line| parse(line).unwrap_err().status();
        assert_eq!(status("nonsense"), Status::NoSuchCommand);
        assert_eq!(status("ls"), Status::Usage);
        assert_eq!(status("create -c -e /a"), Status::Usage);
        assert_eq!(status("create -t 0 /a"), Status::Usage);
        assert_eq!(status("setquota /a"), Status::Usage);
        assert_eq!(status("help ls"), Status::Success);
        assert_eq!(status("ls --help"), Status::Success);
        assert_eq!(status("help session kill"), Status::Success);
        assert_eq!(status("session explain brokers"), Status::Usage);
    }
}
