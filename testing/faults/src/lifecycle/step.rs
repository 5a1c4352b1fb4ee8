//! The steps of an operator, and their text form.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

use super::members::{Members, host};
use crate::plans::condition::{Condition, Fault};
use crate::plans::parameters::Parsed;
use crate::plans::plan::name;

#[derive(Clone, Debug)]
pub enum Step {
    /// Installs another program on all hosts.
    Install(Release),
    /// Runs a host without server lines. If `is_written`, a client creates a znode on it.
    Standalone {
        host: u8,
        is_written: bool,
    },
    /// Gives the hosts their first server lines and starts them. A single host gets none.
    Form(Members),
    /// Edits the server lines and restarts each host, or only those in `on`.
    Edit {
        members: Members,
        on: Option<Vec<u8>>,
    },
    /// Gives an edit time to take effect, without completing it.
    AwaitEdit,
    UndoEdit,
    /// Restarts a host with wrong server lines.
    Mistake(u8, Mistake),
    Reconfig(Members),
    Restart(u8),
    Wipe(u8),
    Copy {
        from: u8,
        to: u8,
    },
    SaveDirectory(u8),
    RestoreDirectory(u8),
    /// Replaces a member's host by one that has run standalone.
    Reinstall {
        host: u8,
        is_written: bool,
    },
    MoveLeader(u8),
    /// Asks whether a server can be stopped, and stops it if so.
    Try(Adviser, u8),
    Backup,
    /// Restores the last backup on a host, and adds the other members.
    Restore(u8),
    Upgrade(u8),
    TakeOver,
    Export,
    /// Schedules a fault, which continues during the following steps.
    Fault(Victim, Condition),
    /// Ends the faults, makes all files agree, and requires the ensemble to serve.
    Settle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Release {
    Current,
    Old,
    Zookeeper,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mistake {
    /// Another server's line has the wrong quorum port.
    Port,
    /// Another server's line is missing.
    Missing,
    /// A line lists a server that does not exist.
    Extra,
}

/// A source of the answer that a server can be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Adviser {
    UpgradeCheck,
    Drain,
    Status,
    Mntr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Host(u8),
    Leader,
    All,
}

impl Step {
    /// Whether the step precedes `form`.
    pub fn is_preparation(&self) -> bool {
        matches!(self, Step::Install(_) | Step::Standalone { .. })
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Step> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let is_written = words.len() == 3;
        Ok(match words[..] {
            ["install", release] => Step::Install(Release::from_str(release, false)?),
            ["standalone", id] | ["standalone", id, "written"] => {
                Step::Standalone { host: host(id)?, is_written }
            }
            ["form", members] => Step::Form(members.parse()?),
            ["edit", members] => Step::Edit { members: members.parse()?, on: None },
            ["edit", members, "on", hosts] => {
                let on = Some(hosts.split(',').map(host).collect::<Parsed<_>>()?);
                Step::Edit { members: members.parse()?, on }
            }
            ["await-edit"] => Step::AwaitEdit,
            ["undo-edit"] => Step::UndoEdit,
            ["mistake", id, mistake] => Step::Mistake(host(id)?, Mistake::from_str(mistake, false)?),
            ["reconfig", members] => Step::Reconfig(members.parse()?),
            ["restart", id] => Step::Restart(host(id)?),
            ["wipe", id] => Step::Wipe(host(id)?),
            ["copy", from, "to", to] => Step::Copy { from: host(from)?, to: host(to)? },
            ["save-directory", id] => Step::SaveDirectory(host(id)?),
            ["restore-directory", id] => Step::RestoreDirectory(host(id)?),
            ["reinstall", id] | ["reinstall", id, "written"] => {
                Step::Reinstall { host: host(id)?, is_written }
            }
            ["move-leader", id] => Step::MoveLeader(host(id)?),
            ["try", adviser, id] => Step::Try(Adviser::from_str(adviser, false)?, host(id)?),
            ["backup"] => Step::Backup,
            ["restore", id] => Step::Restore(host(id)?),
            ["upgrade", id] => Step::Upgrade(host(id)?),
            ["take-over"] => Step::TakeOver,
            ["export"] => Step::Export,
            ["fault", "leader", text] => Step::Fault(Victim::Leader, condition(text)?),
            ["fault", "all", text] => Step::Fault(Victim::All, condition(text)?),
            ["fault", id, text] => Step::Fault(Victim::Host(host(id)?), condition(text)?),
            ["settle"] => Step::Settle,
            _ => return Err("unknown step; docs/internals/fault-injection.md lists the steps".into()),
        })
    }
}

fn condition(text: &str) -> Parsed<Condition> {
    let condition: Condition = text.parse()?;
    let is_supported = matches!(
        condition.fault,
        Fault::SlowDisk(_) | Fault::StalledDisk | Fault::Link(_) | Fault::Outage | Fault::Pause | Fault::Down
    );
    if !is_supported {
        return Err("expected slow-disk, stalled-disk, link, outage, pause or down".into());
    }
    if condition.lasts.is_none() || condition.every.is_some() || text.contains("on=") {
        return Err("a fault needs `for`, and takes neither `every` nor `on`".into());
    }
    Ok(condition)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = |is_written: &bool| if *is_written { " written" } else { "" };
        match self {
            Step::Install(release) => write!(f, "install {}", name(release)),
            Step::Standalone { host, is_written } => write!(f, "standalone {host}{}", written(is_written)),
            Step::Form(members) => write!(f, "form {members}"),
            Step::Edit { members, on: None } => write!(f, "edit {members}"),
            Step::Edit { members, on: Some(on) } => {
                write!(f, "edit {members} on {}", on.iter().map(u8::to_string).collect::<Vec<_>>().join(","))
            }
            Step::AwaitEdit => f.write_str("await-edit"),
            Step::UndoEdit => f.write_str("undo-edit"),
            Step::Mistake(host, mistake) => write!(f, "mistake {host} {}", name(mistake)),
            Step::Reconfig(members) => write!(f, "reconfig {members}"),
            Step::Restart(host) => write!(f, "restart {host}"),
            Step::Wipe(host) => write!(f, "wipe {host}"),
            Step::Copy { from, to } => write!(f, "copy {from} to {to}"),
            Step::SaveDirectory(host) => write!(f, "save-directory {host}"),
            Step::RestoreDirectory(host) => write!(f, "restore-directory {host}"),
            Step::Reinstall { host, is_written } => write!(f, "reinstall {host}{}", written(is_written)),
            Step::MoveLeader(host) => write!(f, "move-leader {host}"),
            Step::Try(adviser, host) => write!(f, "try {} {host}", name(adviser)),
            Step::Backup => f.write_str("backup"),
            Step::Restore(host) => write!(f, "restore {host}"),
            Step::Upgrade(host) => write!(f, "upgrade {host}"),
            Step::TakeOver => f.write_str("take-over"),
            Step::Export => f.write_str("export"),
            Step::Fault(Victim::Host(host), condition) => write!(f, "fault {host} {}", condition.text),
            Step::Fault(Victim::Leader, condition) => write!(f, "fault leader {}", condition.text),
            Step::Fault(Victim::All, condition) => write!(f, "fault all {}", condition.text),
            Step::Settle => f.write_str("settle"),
        }
    }
}
