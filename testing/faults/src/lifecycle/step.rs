//! The steps of an operator, and their text form.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;

use super::members::{Members, any_host, any_hosts, host, hosts, list};
use crate::plans::condition::{Condition, Fault};
use crate::plans::parameters::{Parsed, duration};
use crate::plans::plan::name;

#[derive(Clone, Debug)]
pub enum Step {
    /// Installs another program on all hosts.
    Install(Release),
    With(Setup),
    /// Gives the hosts a setting from the beginning.
    Preset(Switch),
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
    /// Damages a file of a running server.
    Damage(u8, Damage),
    /// Replaces a store of running servers.
    Renew(Vec<u8>, Renewal),
    ResetLinks,
    Filter(Filter),
    /// Undoes damage, bad renewals and filters.
    Repair,
    /// Makes a change in rolling restarts.
    Roll(Change),
    /// Toggles a setting in rolling restarts, which may fail.
    Switch(Switch),
    /// Replaces the authority, and restarts this server in each phase.
    RotateCa(u8),
    Backup,
    /// Makes a new cluster on each host in `on`. Those in `beside` keep running, and the other members are emptied.
    Rebuild {
        source: Source,
        on: Vec<u8>,
        beside: Vec<u8>,
    },
    /// Takes an image of a running server's disk.
    SaveDisk(u8),
    RollBack(u8),
    /// Starts a copy of a member's host on its spare one. If `is_readdressed`, its own line gets the new address.
    Clone {
        host: u8,
        is_readdressed: bool,
    },
    /// Moves a member's disk and address to its spare host. Then the old host boots again.
    Move(u8),
    /// Starts a second ensemble on the spare hosts. The servers in `on` get production's data: as it is, or rebuilt from `source`.
    Lab {
        members: Members,
        source: Option<Source>,
        on: Vec<u8>,
    },
    /// Changes the second ensemble, if it must serve.
    InLab(LabStep),
    /// Gives a member's address and id to a new, empty ensemble.
    Reuse(u8),
    /// Checks that the copies do no harm, and removes them.
    RemoveCopies,
    /// Restarts servers at the same time, each on its other volume.
    SwapVolume(Vec<u8>),
    OnHosts(Action, Vec<u8>),
    /// Writes the right lines to the files of these hosts, except that they name the hosts in `wrong`.
    Lines {
        on: Vec<u8>,
        wrong: Vec<u8>,
    },
    /// Closes or opens the firewall between the spare hosts and the others.
    Firewall(bool),
    /// Stops all servers, and starts them with their right lines.
    RightLines,
    /// Upgrades all servers in turn, and edits the files that the new release finds outdated.
    UpgradeAll,
    /// Runs Curator's recipes on production and the lab.
    Curator,
    /// Cuts these hosts off from the others, during the following steps.
    Partition(Vec<u8>, Duration),
    AwaitFaults,
    /// Kills servers, and prolongs the faults until they have started again.
    Reboot(Victim),
    Upgrade(u8),
    TakeOver,
    Export,
    /// Schedules a fault, which continues during the following steps.
    Fault(Victim, Condition),
    /// Ends the faults, makes all files agree, and requires the ensemble to serve.
    Settle,
}

/// An address step that takes a list of hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Action {
    /// Their disks and files are copied to their spare hosts, for a lab.
    Image,
    /// They stop, and their disks and files move to their other hosts.
    Transfer,
    /// Their files are read-only from their next start.
    Protect,
    Start,
    Stop,
    /// They start, and are killed when one serves.
    Crash,
    AwaitService,
    /// A new server starts for the lab.
    Join,
    /// They are gone for good, and the others restart without their lines.
    Abandon,
}

/// Numbers are server ids.
#[derive(Clone, Debug)]
pub enum LabStep {
    /// By `reconfig` or by edits, as the lab's files allow.
    Members(Members),
    Wipe(u8),
    Lead(u8),
    /// The server runs for a while with the line of a production server.
    Mistake(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Setup {
    /// `reconfigEnabled=true`.
    Reconfig,
    /// All hosts have the same `quorum.secretFile`.
    SecretFile,
    /// `zkServer.sh` starts the servers, with a setting in `SERVER_JVMFLAGS`.
    Scripts,
    /// `sslQuorum=true`, with a certificate for each host.
    Tls,
    /// `quorumListenOnAllIPs=true`.
    ListenAll,
    /// Each server's own line has 0.0.0.0.
    Wildcard,
    /// The lines have host names that end in `.invalid`.
    InvalidNames,
    /// The servers cannot write their configuration files.
    ReadOnly,
    /// Each start undoes the server's changes to its configuration file.
    Regenerated,
    /// All servers, including copies, have the same `ostler.backup.to`.
    Store,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Damage {
    /// `zoo.cfg` has an invalid value.
    Config,
    /// The path of the key store is misspelt.
    KeyPath,
    /// The key store is truncated.
    Key,
    /// `myid` has the id of another host.
    Myid,
    /// The secret differs from that of the other hosts.
    Secret,
    NoSecret,
    /// `sslQuorum` is switched without `portUnification`.
    SslQuorum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Renewal {
    Good,
    OtherCa,
    NoClientAuth,
    WrongHost,
    Expired,
    /// The trust store lacks the authority in use.
    OtherTrust,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Filter {
    /// The links between followers drop large packets.
    LargePackets,
    /// Observers reach only the leader.
    Observers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Change {
    /// A new `maxSessionTimeout`.
    Setting,
    /// TLS between the servers is switched on or off.
    Tls,
    Secret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    SecurePort,
    OptionalCertificates,
    Tls12,
    Tls13,
    RsaSuites,
    Logins,
    RequiredLogins,
    QuorumTls,
    Unification,
    QuorumTls12,
    QuorumTls13,
    QuorumRsaSuites,
    QuorumSasl,
    LearnerSasl,
    ServerSasl,
}

/// The command that makes a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Source {
    /// From the last backup.
    Restore,
    /// From the server's own data.
    Recover,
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
    /// Another server's line names its spare host, where the lab may run.
    Lab,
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
        matches!(self, Step::Install(_) | Step::With(_) | Step::Preset(_) | Step::Standalone { .. })
    }

    /// Whether the step may run without a repair before it.
    pub fn keeps_defects(&self) -> bool {
        matches!(
            self,
            Step::Damage(..)
                | Step::Renew(..)
                | Step::ResetLinks
                | Step::Filter(_)
                | Step::Repair
                | Step::Try(Adviser::UpgradeCheck, _)
        )
    }

    pub fn needs_spares(&self) -> bool {
        matches!(
            self,
            Step::Clone { .. }
                | Step::Lab { .. }
                | Step::Move(_)
                | Step::Reuse(_)
                | Step::Mistake(_, Mistake::Lab)
        ) || self.is_address_step()
    }

    pub fn is_address_step(&self) -> bool {
        matches!(
            self,
            Step::OnHosts(..) | Step::Lines { .. } | Step::Firewall(_) | Step::RightLines | Step::UpgradeAll
        )
    }

    /// Whether the step means the same on ZooKeeper.
    pub fn suits_control(&self) -> bool {
        match self {
            Step::With(Setup::Scripts | Setup::Tls) | Step::UpgradeAll => false,
            Step::With(_) | Step::Form(_) | Step::Restart(_) | Step::SwapVolume(_) | Step::Settle => true,
            _ => self.is_address_step() || self.is_fault(),
        }
    }

    pub fn is_fault(&self) -> bool {
        matches!(self, Step::Fault(..) | Step::Partition(..) | Step::AwaitFaults | Step::Reboot(_))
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
            ["with", setup] => Step::With(Setup::from_str(setup, false)?),
            ["form", members] => Step::Form(members.parse()?),
            ["edit", members] => Step::Edit { members: members.parse()?, on: None },
            ["edit", members, "on", on] => Step::Edit { members: members.parse()?, on: Some(hosts(on)?) },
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
            ["damage", id, damage] => Step::Damage(host(id)?, Damage::from_str(damage, false)?),
            ["renew", on, renewal] => Step::Renew(hosts(on)?, Renewal::from_str(renewal, false)?),
            ["reset-links"] => Step::ResetLinks,
            ["filter", filter] => Step::Filter(Filter::from_str(filter, false)?),
            ["repair"] => Step::Repair,
            ["roll", change] => Step::Roll(Change::from_str(change, false)?),
            ["preset", switch] => Step::Preset(Switch::from_str(switch, false)?),
            ["switch", switch] => Step::Switch(Switch::from_str(switch, false)?),
            ["rotate-ca", id] => Step::RotateCa(host(id)?),
            ["backup"] => Step::Backup,
            [source @ ("restore" | "recover"), on] => {
                Step::Rebuild { source: Source::from_str(source, false)?, on: hosts(on)?, beside: Vec::new() }
            }
            [source, on, "beside", beside] => Step::Rebuild {
                source: Source::from_str(source, false)?,
                on: hosts(on)?,
                beside: hosts(beside)?,
            },
            ["save-disk", id] => Step::SaveDisk(host(id)?),
            ["roll-back", id] => Step::RollBack(host(id)?),
            ["clone", id] => Step::Clone { host: host(id)?, is_readdressed: false },
            ["clone", id, "readdressed"] => Step::Clone { host: host(id)?, is_readdressed: true },
            ["lab", members, source, on] => {
                let source = (source != "copy").then(|| Source::from_str(source, false)).transpose()?;
                Step::Lab { members: members.parse()?, source, on: hosts(on)? }
            }
            ["in-lab", "members", members] => Step::InLab(LabStep::Members(members.parse()?)),
            ["in-lab", "wipe", id] => Step::InLab(LabStep::Wipe(host(id)?)),
            ["in-lab", "move-leader", id] => Step::InLab(LabStep::Lead(host(id)?)),
            ["in-lab", "mistake", id] => Step::InLab(LabStep::Mistake(host(id)?)),
            ["move", id] => Step::Move(host(id)?),
            ["reuse", id] => Step::Reuse(host(id)?),
            ["remove-copies"] => Step::RemoveCopies,
            ["partition", side, "for", time] => Step::Partition(any_hosts(side)?, duration(time)?),
            ["await-faults"] => Step::AwaitFaults,
            ["upgrade", id] => Step::Upgrade(host(id)?),
            ["take-over"] => Step::TakeOver,
            ["export"] => Step::Export,
            ["fault", victim, text] => Step::Fault(victim.parse()?, condition(text)?),
            ["reboot", victim] => Step::Reboot(victim.parse()?),
            ["settle"] => Step::Settle,
            ["swap-volume", on] => Step::SwapVolume(hosts(on)?),
            ["lines", on] => Step::Lines { on: any_hosts(on)?, wrong: Vec::new() },
            ["lines", on, "naming", wrong] => Step::Lines { on: any_hosts(on)?, wrong: any_hosts(wrong)? },
            ["firewall", state @ ("on" | "off")] => Step::Firewall(state == "on"),
            ["right-lines"] => Step::RightLines,
            ["upgrade-all"] => Step::UpgradeAll,
            ["curator"] => Step::Curator,
            [action, on] if let Ok(action) = Action::from_str(action, false) => {
                Step::OnHosts(action, any_hosts(on)?)
            }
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
            Step::With(setup) => write!(f, "with {}", name(setup)),
            Step::Form(members) => write!(f, "form {members}"),
            Step::Edit { members, on: None } => write!(f, "edit {members}"),
            Step::Edit { members, on: Some(on) } => {
                write!(f, "edit {members} on {}", list(on))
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
            Step::Damage(host, damage) => write!(f, "damage {host} {}", name(damage)),
            Step::Renew(on, renewal) => write!(f, "renew {} {}", list(on), name(renewal)),
            Step::ResetLinks => f.write_str("reset-links"),
            Step::Filter(filter) => write!(f, "filter {}", name(filter)),
            Step::Repair => f.write_str("repair"),
            Step::Roll(change) => write!(f, "roll {}", name(change)),
            Step::Preset(switch) => write!(f, "preset {}", name(switch)),
            Step::Switch(switch) => write!(f, "switch {}", name(switch)),
            Step::RotateCa(host) => write!(f, "rotate-ca {host}"),
            Step::Backup => f.write_str("backup"),
            Step::Rebuild { source, on, beside } if beside.is_empty() => {
                write!(f, "{} {}", name(source), list(on))
            }
            Step::Rebuild { source, on, beside } => {
                write!(f, "{} {} beside {}", name(source), list(on), list(beside))
            }
            Step::SaveDisk(host) => write!(f, "save-disk {host}"),
            Step::RollBack(host) => write!(f, "roll-back {host}"),
            Step::Clone { host, is_readdressed: false } => write!(f, "clone {host}"),
            Step::Clone { host, is_readdressed: true } => write!(f, "clone {host} readdressed"),
            Step::Lab { members, source: None, on } => write!(f, "lab {members} copy {}", list(on)),
            Step::Lab { members, source: Some(source), on } => {
                write!(f, "lab {members} {} {}", name(source), list(on))
            }
            Step::InLab(LabStep::Members(members)) => write!(f, "in-lab members {members}"),
            Step::InLab(LabStep::Wipe(id)) => write!(f, "in-lab wipe {id}"),
            Step::InLab(LabStep::Lead(id)) => write!(f, "in-lab move-leader {id}"),
            Step::InLab(LabStep::Mistake(id)) => write!(f, "in-lab mistake {id}"),
            Step::Move(host) => write!(f, "move {host}"),
            Step::Reuse(host) => write!(f, "reuse {host}"),
            Step::SwapVolume(on) => write!(f, "swap-volume {}", list(on)),
            Step::OnHosts(action, on) => write!(f, "{} {}", name(action), list(on)),
            Step::Lines { on, wrong } if wrong.is_empty() => write!(f, "lines {}", list(on)),
            Step::Lines { on, wrong } => write!(f, "lines {} naming {}", list(on), list(wrong)),
            Step::Firewall(is_closed) => write!(f, "firewall {}", if *is_closed { "on" } else { "off" }),
            Step::RightLines => f.write_str("right-lines"),
            Step::UpgradeAll => f.write_str("upgrade-all"),
            Step::Curator => f.write_str("curator"),
            Step::RemoveCopies => f.write_str("remove-copies"),
            Step::Partition(side, time) => write!(f, "partition {} for {}ms", list(side), time.as_millis()),
            Step::AwaitFaults => f.write_str("await-faults"),
            Step::Upgrade(host) => write!(f, "upgrade {host}"),
            Step::TakeOver => f.write_str("take-over"),
            Step::Export => f.write_str("export"),
            Step::Fault(victim, condition) => write!(f, "fault {victim} {}", condition.text),
            Step::Reboot(victim) => write!(f, "reboot {victim}"),
            Step::Settle => f.write_str("settle"),
        }
    }
}

impl FromStr for Victim {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Victim> {
        match text {
            "leader" => Ok(Victim::Leader),
            "all" => Ok(Victim::All),
            id => any_host(id).map(Victim::Host),
        }
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Victim::Host(id) => write!(f, "{id}"),
            Victim::Leader => f.write_str("leader"),
            Victim::All => f.write_str("all"),
        }
    }
}
