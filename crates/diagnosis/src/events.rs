//! The history of an ensemble: outages, elections, alarms and lost sessions on one timeline.
//!
//! ```text
//!  Reading --> Observer ----.                         .--> Update: to the other servers and to the disk
//!  LostSession, Listing ----+--> Journal (one per server)
//!  Update: from the others -'                         '--> timeline --> Event
//! ```
//!
//! A [`Journal`] holds the observations of all servers. Merging is idempotent and independent of order, and the [`timeline`] is a
//! function of the journal, so servers that have exchanged their journals show the same events. The journal is not in the
//! replicated log, because it must also grow without a quorum.

mod downtime;
mod episode;
mod journal;
mod links;
mod loss_group;
mod notices;
mod observation;
mod observer;
mod outages;
mod recovery;
mod refused;
mod service;
mod slowed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::journal::{Journal, Sample, Update};
pub use self::loss_group::{LossEvent, LostSession};
pub use self::notices::{Notice, NoticeKind};
pub use self::observation::{Alarm, AlarmKind, Burst, BurstKind, SlowedClient, Witnesses};
use self::observation::{Fact, Observation};
pub use self::observer::{Member, Observer, Reading, SLOWDOWN_GAP_MS};
use self::outages::Evidence;
pub use self::recovery::{Client, Ephemeral, Listing, Recovery, RecoveryState, ZnodeRecovery};
pub use self::service::Slowdown;
use crate::format::{counted, seconds, server_list};

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    ServerStarted,
    /// A stop, a crash or a loss of contact, until the server is back.
    ServerDown,
    LeaderElected,
    QuorumLost,
    Stall,
    SlowFsync,
    MembershipChanged,
    Upgraded,
    Repaired,
    MemoryAlarm,
    DiskAlarm,
    BackupFailed,
    ConnectionsRefused,
    SessionsLost,
    ClientSlowed,
    /// Slow requests or a slow disk, for as long as they last.
    SlowService,
    LeaderTransferred,
    TenantRefused,
    /// Servers that serve have no link to each other.
    LinkDown,
    /// A server accepted no clients, at an operator's request.
    ServerDrained,
    LimitApproaching,
    /// A server could not start again, has not reloaded a file, or differs from the others in a setting.
    ConfigurationProblem,
    RequestsDenied,
}

/// The severity of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Info,
    Warning,
    Critical,
}

/// An entry of the timeline.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Event {
    /// Equal on all servers, and unchanged when the event ends.
    pub id: String,
    pub kind: Kind,
    pub level: Level,
    pub at_ms: i64,
    /// `None` for an instant and for an ongoing event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_ongoing: bool,
    pub servers: Vec<i64>,
    pub summary: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<LossEvent>,
    /// Replaces a summary that describes clients.
    #[serde(skip)]
    public_summary: Option<String>,
}

/// A period. If it is ongoing, `until_ms` is the time of the latest evidence.
#[derive(Clone, Copy, Debug)]
struct Span {
    from_ms: i64,
    until_ms: i64,
    is_ongoing: bool,
}

impl Span {
    fn middle_ms(self) -> i64 {
        self.from_ms.midpoint(self.until_ms)
    }

    /// Adds a period that began later.
    fn extend(&mut self, later: Span) {
        self.until_ms = self.until_ms.max(later.until_ms);
        self.is_ongoing |= later.is_ongoing;
    }

    fn length(self) -> String {
        duration(self.until_ms - self.from_ms)
    }
}

impl Event {
    fn new(id: String, kind: Kind, level: Level, at_ms: i64, servers: Vec<i64>, summary: String) -> Event {
        let (until_ms, remedy, loss, public_summary) = (None, None, None, None);
        Event {
            id,
            kind,
            level,
            at_ms,
            until_ms,
            is_ongoing: false,
            servers,
            summary,
            remedy,
            loss,
            public_summary,
        }
    }

    fn lasting(self, span: Span) -> Event {
        Event { until_ms: (!span.is_ongoing).then_some(span.until_ms), is_ongoing: span.is_ongoing, ..self }
    }

    fn advising(self, remedy: &str) -> Event {
        Event { remedy: Some(remedy.to_owned()), ..self }
    }

    /// Whether any part of the event lies in the inclusive range.
    pub fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.at_ms <= until_ms && (self.is_ongoing || self.until_ms.unwrap_or(self.at_ms) >= from_ms)
    }

    /// Returns the event without the addresses, paths and sessions of clients.
    pub fn without_clients(mut self) -> Event {
        if let Some(loss) = &mut self.loss {
            loss.redact();
            self.summary = loss.group.summary.clone();
            self = self.advising(
                "For addresses and paths, run `sudo ostler events` on a server's machine, or log in as an administrator.",
            );
        }
        Event { summary: self.public_summary.take().unwrap_or(self.summary), ..self }
    }
}

/// Returns the events of a journal, newest first. `now_ms` decides only which events are ongoing.
pub fn timeline(journal: &Journal, now_ms: i64) -> Vec<Event> {
    let evidence = Evidence::new(journal, now_ms);
    let slow_disks = service::slow_disks(journal, &evidence);
    let mut events = evidence.outages(&slow_disks);
    events.extend(evidence.runs.values().flat_map(|runs| starts(runs)));
    events.extend(shared_events(journal));
    events.extend(journal.observations().filter_map(|observation| match &observation.fact {
        Fact::Alarm(alarm) => Some(alarm_event(observation, alarm, evidence.span(observation))),
        Fact::Drained => Some(service::drain_event(observation, evidence.span(observation))),
        Fact::Burst(burst) => {
            let continues = |&(server, since_ms): &(i64, i64)| {
                server == observation.server && since_ms <= observation.until_ms
            };
            let is_ongoing = burst.kind == BurstKind::SlowFsync && slow_disks.iter().any(continues);
            Some(burst_event(observation, burst, Span { is_ongoing, ..evidence.span(observation) }))
        }
        _ => None,
    }));
    events.extend(links::events(journal, &evidence));
    events.extend(slowed::events(journal, &evidence));
    events.extend(service::events(journal, &evidence));
    events.extend(refused::events(journal));
    events.extend(notices::events(journal, &evidence));
    events.extend(journal.losses().map(loss_event));
    events.sort_by(|one, other| (other.at_ms, &other.id).cmp(&(one.at_ms, &one.id)));
    events
}

/// Returns the starts and upgrades of one server. `runs` is sorted.
fn starts(runs: &[&Observation]) -> Vec<Event> {
    let (mut events, mut before) = (Vec::new(), None);
    for &&Observation { server, at_ms, ref fact, .. } in runs {
        let Fact::Run { release, has_older_data } = fact else { continue };
        let event = |name: &str, kind, summary| {
            Event::new(format!("{name}-{server}-{at_ms}"), kind, Level::Info, at_ms, vec![server], summary)
        };
        let summary = format!("Server {server} started, release {release}.");
        events.push(event("server_started", Kind::ServerStarted, summary));
        let summary = match before.replace(release) {
            _ if *has_older_data => {
                format!("Server {server} started release {release} on the data of an earlier release.")
            }
            Some(old) if old != release => {
                format!("Server {server} changed from release {old} to {release}.")
            }
            _ => continue,
        };
        events.push(event("upgraded", Kind::Upgraded, summary));
    }
    events
}

/// Returns the events that several servers observe. The earliest observation counts.
fn shared_events(journal: &Journal) -> impl Iterator<Item = Event> {
    let mut observations: Vec<&Observation> = journal.observations().collect();
    // Only the repaired server knows that its data was corrupt, so its observation comes first.
    observations
        .sort_by_key(|seen| (!matches!(seen.fact, Fact::Repair { was_corrupt: true, .. }), seen.at_ms));
    let mut events = BTreeMap::new();
    for event in observations.into_iter().filter_map(shared_event) {
        events.entry(event.id.clone()).or_insert(event);
    }
    events.into_values()
}

fn shared_event(&Observation { at_ms, ref fact, .. }: &Observation) -> Option<Event> {
    Some(match *fact {
        Fact::Leader { leader, term } => {
            let summary = format!("Server {leader} became the leader (term {term}).");
            Event::new(
                format!("leader_elected-{term}"),
                Kind::LeaderElected,
                Level::Info,
                at_ms,
                vec![leader],
                summary,
            )
        }
        Fact::Members { version, ref added, ref removed, ref changed } => {
            let parts = [("added", added), ("removed", removed), ("changed the address or role of", changed)];
            let parts = parts.into_iter().filter(|(_, servers)| !servers.is_empty());
            let parts: Vec<String> =
                parts.map(|(verb, servers)| format!("{verb} {}", server_list(servers))).collect();
            let mut servers = [&added[..], removed, changed].concat();
            servers.sort_unstable();
            let summary = format!("A reconfiguration {}.", parts.join(" and "));
            let id = format!("membership_changed-{version:x}");
            Event::new(id, Kind::MembershipChanged, Level::Info, at_ms, servers, summary)
        }
        Fact::Repair { server, node, was_corrupt } => {
            let why = if was_corrupt { "could not use its data" } else { "rejoined without its data" };
            let summary = format!("Server {server} {why}, and fetched a copy from the other servers.");
            Event::new(
                format!("repaired-{node:x}"),
                Kind::Repaired,
                Level::Warning,
                at_ms,
                vec![server],
                summary,
            )
            .advising("Unless the disk was replaced or emptied on purpose, check it and the server's log.")
        }
        _ => return None,
    })
}

fn alarm_event(observation: &Observation, alarm: &Alarm, span: Span) -> Event {
    let (name, kind, level) = match alarm.kind {
        AlarmKind::MemoryLow => ("memory_alarm", Kind::MemoryAlarm, Level::Warning),
        AlarmKind::MemoryShort => ("memory_alarm", Kind::MemoryAlarm, Level::Critical),
        AlarmKind::DiskFilling | AlarmKind::SnapshotsFail => ("disk_alarm", Kind::DiskAlarm, Level::Warning),
        AlarmKind::LogFull => ("disk_alarm", Kind::DiskAlarm, Level::Critical),
        AlarmKind::BackupsFail => ("backup_failed", Kind::BackupFailed, Level::Warning),
    };
    let server = observation.server;
    let summary = format!("Server {server}: {}.", alarm.text.trim_end_matches('.'));
    let event = Event::new(observation.id(name), kind, level, span.from_ms, vec![server], summary);
    let mut letters = alarm.remedy.chars();
    let remedy = letters.next().map(|first| format!("{}{}.", first.to_uppercase(), letters.as_str()));
    Event { remedy, ..event.lasting(span) }
}

fn burst_event(observation: &Observation, burst: &Burst, span: Span) -> Event {
    let (server, &Burst { count, size, .. }) = (observation.server, burst);
    let event = |name, kind, summary| {
        Event::new(observation.id(name), kind, Level::Warning, span.from_ms, vec![server], summary)
            .lasting(span)
    };
    let longest = duration(size.into());
    let (reason, remedy) = match burst.kind {
        BurstKind::Stall => {
            let summary = match count {
                1 => format!("Server {server} stalled for {longest}."),
                _ => format!("Server {server} stalled {count} times, for up to {longest}."),
            };
            return event("stall", Kind::Stall, summary).advising(
                "Check the machine for overload, swapping, CPU throttling and pauses of the virtual machine.",
            );
        }
        BurstKind::SlowFsync => {
            let summary = match count {
                1 => format!("A log write of server {server} took {longest}."),
                _ => format!("{count} log writes of server {server} were slow, and took up to {longest}."),
            };
            return event("slow_fsync", Kind::SlowFsync, summary).advising(
                "Check for other load on the disk of dataLogDir, or move the log to a faster disk.",
            );
        }
        BurstKind::TooManyFromAddress => (
            format!("Too many connections from one address (maxClientCnxns={size})"),
            "Check whether the client leaks connections. If many clients share the address, raise maxClientCnxns.",
        ),
        BurstKind::TooManyConnections => {
            (format!("Too many connections (maxCnxns={size})"), "Raise maxCnxns, or add servers.")
        }
        BurstKind::TooManyFiles => (
            format!("Too many connections for the limit on open files, which allows {size}"),
            "Raise the limit: ulimit -n, or LimitNOFILE= of a systemd unit.",
        ),
        BurstKind::Throttled => (
            "too many sessions were opened at once (connection_throttle_tokens)".to_owned(),
            "Clients retry by themselves. If this lasts, raise the limits of the connection throttle.",
        ),
    };
    let refused = format!("Server {server} refused {}", counted(count as usize, "connection"));
    let latest = if count == 1 { "" } else { ", the last one" };
    let origin = burst.address.map(|address| format!("{latest} from {address}")).unwrap_or_default();
    let event =
        event("connections_refused", Kind::ConnectionsRefused, format!("{refused}{origin}: {reason}."));
    Event { public_summary: Some(format!("{refused}: {reason}.")), ..event.advising(remedy) }
}

fn loss_event(loss: LossEvent) -> Event {
    let group = &loss.group;
    let level = if loss.is_mass_loss() { Level::Warning } else { Level::Info };
    let (servers, summary) = (group.servers.clone(), group.summary.clone());
    Event {
        until_ms: Some(group.until_ms),
        loss: Some(loss.clone()),
        ..Event::new(loss.id.clone(), Kind::SessionsLost, level, group.from_ms, servers, summary)
    }
}

fn duration(ms: i64) -> String {
    match ms / 60_000 {
        _ if ms < 1_000 => format!("{ms} ms"),
        ..5 => seconds(ms),
        minutes @ ..180 => format!("{minutes} minutes"),
        minutes => format!("{} hours", minutes / 60),
    }
}
