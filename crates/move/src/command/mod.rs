//! The command line of `ostler move`.

mod operator;
mod summary;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use ostler_cli::terminal;
use ostler_platform::process::EXIT_USAGE;

use self::operator::Operator;
use self::summary::Summary;
use crate::error::{Error, Result};
use crate::layout::Layout;
use crate::machine::{Goal, HostId};
use crate::zookeeper::guard;

const USUAL_FILES: [&str; 5] =
    ["zoo.cfg", "conf/zoo.cfg", "/conf/zoo.cfg", "/etc/zookeeper/conf/zoo.cfg", "/etc/zookeeper/zoo.cfg"];

#[derive(Debug, Subcommand)]
pub enum MoveCommand {
    /// Run ZooKeeper so that a cut can stop it.
    ///
    /// Kills the command at a cut, and starts it again after an abort or a rollback. Forwards signals, and exits with
    /// the command's status.
    Guard {
        /// ZooKeeper's configuration file.
        file: PathBuf,
        /// The command that runs ZooKeeper in the foreground.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Rehearse the move, and report whether a cut is possible.
    ///
    /// Copies ZooKeeper's data into memory and keeps following its log. ZooKeeper is not affected. Exits with status 0
    /// for yes and 1 for no.
    Check {
        #[command(flatten)]
        target: Target,
        /// Accept risks, such as short session timeouts.
        #[arg(long)]
        force: bool,
    },
    /// Check, then replace ZooKeeper with Ostler on all hosts.
    ///
    /// Clients reconnect and keep their sessions. The move stays on trial until `finish` or `back`.
    Cut {
        #[command(flatten)]
        change: Change,
        /// Accept risks, such as short session timeouts.
        #[arg(long)]
        force: bool,
    },
    /// Return to ZooKeeper, with all writes and sessions.
    ///
    /// If ZooKeeper does not start, the trial resumes and the exit status is 1.
    Back(Ending),
    /// End the trial; `back` is no longer possible.
    Finish(Ending),
    /// Show the state of the move on all hosts.
    Status(Target),
    /// Stop following, or abort a step that has not committed.
    Cancel(Change),
}

#[derive(Args, Debug)]
pub struct Target {
    /// The configuration file of the server on this host.
    ///
    /// Defaults to the only zoo.cfg in ., conf, /conf, /etc/zookeeper/conf and /etc/zookeeper.
    file: Option<PathBuf>,
    /// Print the result as a line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub struct Change {
    #[command(flatten)]
    target: Target,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
}

#[derive(Args, Debug)]
pub struct Ending {
    #[command(flatten)]
    change: Change,
    /// Give up these servers, which are down. A majority of the voters must remain.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    without: Vec<HostId>,
}

pub fn run(command: &MoveCommand) -> ExitCode {
    match command {
        MoveCommand::Guard { file, command } => match layout(file) {
            Ok(layout) => {
                guard::run(&layout, &command[0], &command[1..]).unwrap_or_else(|error| fail(&error, 1))
            }
            Err(error) => fail(&error, EXIT_USAGE),
        },
        MoveCommand::Check { target, force } => target.run(|operator| operator.check(*force)),
        MoveCommand::Cut { change, force } => change.run(Goal::Cut, *force, &[]),
        MoveCommand::Back(Ending { change, without }) => change.run(Goal::Back, true, without),
        MoveCommand::Finish(Ending { change, without }) => change.run(Goal::Finish, false, without),
        MoveCommand::Status(target) => target.run(Operator::status),
        MoveCommand::Cancel(change) => change.target.run(|operator| operator.cancel(change.yes)),
    }
}

impl Change {
    fn run(&self, goal: Goal, accepts_risks: bool, without: &[HostId]) -> ExitCode {
        self.target.run(|operator| {
            let operator = Operator { given_up: without.iter().copied().collect(), ..operator.clone() };
            operator.change(goal, accepts_risks, self.yes)
        })
    }
}

impl Target {
    fn run(&self, action: impl FnOnce(&Operator) -> Result<Summary>) -> ExitCode {
        let operator = self.operator().map_err(|error| (error, EXIT_USAGE));
        let (summary, status) =
            match operator.and_then(|operator| action(&operator).map_err(|error| (error, 1))) {
                Ok(summary) => (summary, 1),
                Err((error, status)) if self.json => (Summary::of_error(error), status),
                Err((error, status)) => return fail(&error, status),
            };
        let printed = if self.json {
            terminal::print(&summary.to_json())
        } else {
            terminal::print_prose(&summary.to_string())
        };
        match printed {
            Ok(()) if summary.ok => ExitCode::SUCCESS,
            Ok(()) => ExitCode::from(status as u8),
            Err(error) => fail(&Error(format!("cannot write the output: {error}")), 1),
        }
    }

    fn operator(&self) -> Result<Operator> {
        let file = match &self.file {
            Some(file) => file,
            None => usual_file()?,
        };
        Ok(Operator { layout: layout(file)?, file: file.to_owned(), given_up: Default::default() })
    }
}

/// Returns the one of the [`USUAL_FILES`] that exists.
fn usual_file() -> Result<&'static Path> {
    let mut seen = BTreeSet::new();
    let is_new =
        |file: &&str| Path::new(file).canonicalize().is_ok_and(|file| file.is_file() && seen.insert(file));
    match Vec::from_iter(USUAL_FILES.into_iter().filter(is_new))[..] {
        [] => Err(Error("no zoo.cfg was found; pass its path as an argument".to_owned())),
        [file] => Ok(Path::new(file)),
        ref files => Err(Error(format!(
            "found {}; pass the path of the right one as an argument",
            files.join(" and ")
        ))),
    }
}

/// Ignores all other settings: the guard must start ZooKeeper even if Ostler refuses them.
fn layout(file: &Path) -> Result<Layout> {
    let (data_dir, log_dir) = ostler_config::read_directories(file)?;
    Ok(Layout { data_dir, log_dir })
}

fn fail(error: &Error, status: i32) -> ExitCode {
    terminal::print_error(format_args!("ostler: {error}\n"));
    ExitCode::from(status as u8)
}
