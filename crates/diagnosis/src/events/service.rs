//! Events about slow service, transfers of leadership and drained servers.

use serde::{Deserialize, Serialize};

use super::episode::{Episode, episodes};
use super::journal::Journal;
use super::observation::{Fact, Observation};
use super::outages::Evidence;
use super::{Event, Kind, Level, Span};
use crate::format::server_list;
use crate::health::note::{self, Note};
use crate::health::{self, SLOW_REQUESTS, VERY_SLOW_REQUESTS, sentence};

/// A shorter episode beside a longer one is not shown.
const BRIEF_MS: i64 = 2_000;

/// A server's finding that its requests, or only its disk, are slow now.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Slowdown {
    /// Whether the server's clients are affected. Otherwise the finding is about its disk.
    pub delays_requests: bool,
    pub is_severe: bool,
    /// The duration of a request, or of a write to the disk.
    pub duration_ms: u64,
    /// A clause without figures, so that it is equal on all servers with the same trouble.
    pub cause: String,
    pub figures: String,
    /// A clause.
    pub remedy: String,
    /// The servers whose disks are the cause, if any.
    pub disks: Vec<i64>,
}

impl Slowdown {
    /// Returns the finding as a clause.
    pub fn condition(&self) -> String {
        self.note().finding()
    }

    #[doc(hidden)]
    pub fn note(&self) -> Note {
        let Slowdown { cause, figures, remedy, .. } = self;
        if !self.delays_requests {
            return Note::new(note::Kind::SlowDisk, format!("{cause} ({figures})"), remedy);
        }
        let (effect, severity) = match self.is_severe {
            true => (VERY_SLOW_REQUESTS, health::Level::Critical),
            false => (SLOW_REQUESTS, health::Level::Warning),
        };
        let note = Note::new(note::Kind::SlowRequests, format!("{effect}: {cause}"), remedy);
        Note { severity, figures: figures.clone(), ..note }
    }

    /// Whether both belong to one event.
    pub fn is_same(&self, other: &Slowdown) -> bool {
        // A slow disk may stop responding.
        let is_same_cause = self.cause == other.cause || !self.disks.is_empty() && self.disks == other.disks;
        self.delays_requests == other.delays_requests && is_same_cause
    }
}

fn slowdown(seen: &Observation) -> Option<&Slowdown> {
    if let Fact::Slowdown(slowdown) = &seen.fact { Some(slowdown) } else { None }
}

pub(super) fn events(journal: &Journal, evidence: &Evidence<'_>) -> Vec<Event> {
    let mut episodes = episodes(
        journal,
        |seen| Some((slowdown(seen)?, evidence.span(seen))),
        |known, next, span| {
            known.subject.is_same(next)
                && (known.span.is_ongoing || span.from_ms <= known.span.until_ms + super::SLOWDOWN_GAP_MS)
        },
        |worst, next| *worst = std::cmp::max_by_key(*worst, next, |it| it.duration_ms),
    );
    // Servers see the start and the end of a fault at different times, and meanwhile name only some of its servers.
    let is_brief = |span: Span| !span.is_ongoing && span.until_ms - span.from_ms < BRIEF_MS;
    let lasting: Vec<Span> = episodes.iter().map(|it| it.span).filter(|&span| !is_brief(span)).collect();
    let is_near = |one: Span, other: &Span| {
        one.from_ms <= other.until_ms + BRIEF_MS && other.from_ms <= one.until_ms + BRIEF_MS
    };
    episodes.retain(|it| !is_brief(it.span) || !lasting.iter().any(|other| is_near(it.span, other)));
    episodes
        .into_iter()
        .map(slowdown_event)
        .chain(journal.observations().filter_map(transfer_event))
        .collect()
}

/// Returns the servers whose disks are slow now, each with the time since which that is known.
pub(super) fn slow_disks(journal: &Journal, evidence: &Evidence<'_>) -> Vec<(i64, i64)> {
    let slowdowns = journal.observations().filter_map(|seen| Some((seen, slowdown(seen)?)));
    let ongoing = slowdowns.filter(|(seen, _)| evidence.span(seen).is_ongoing);
    ongoing.flat_map(|(seen, slowdown)| slowdown.disks.iter().map(|&server| (server, seen.at_ms))).collect()
}

fn slowdown_event(Episode { first, subject: worst, span, servers }: Episode<'_, &Slowdown>) -> Event {
    let level = if worst.is_severe && worst.delays_requests { Level::Critical } else { Level::Warning };
    let summary = match worst.delays_requests {
        true => sentence(&format!("{}: {}", server_list(&servers), worst.condition())),
        false => sentence(&worst.condition()),
    };
    Event::new(first.id("slow_service"), Kind::SlowService, level, span.from_ms, servers, summary)
        .lasting(span)
        .advising(&sentence(&worst.remedy))
}

fn transfer_event(&Observation { server, at_ms, ref fact, .. }: &Observation) -> Option<Event> {
    let Fact::Transfer { to, term, reason, is_fault } = fact else { return None };
    let summary = format!("Server {server} transferred leadership to server {to}, because {reason}.");
    let level = if *is_fault { Level::Warning } else { Level::Info };
    let servers = vec![server.min(*to), server.max(*to)];
    Some(Event::new(
        format!("leader_transferred-{term}"),
        Kind::LeaderTransferred,
        level,
        at_ms,
        servers,
        summary,
    ))
}

pub(super) fn drain_event(seen: &Observation, span: Span) -> Event {
    let server = seen.server;
    let event = |summary| {
        Event::new(
            seen.id("server_drained"),
            Kind::ServerDrained,
            Level::Info,
            span.from_ms,
            vec![server],
            summary,
        )
        .lasting(span)
    };
    match span.is_ongoing {
        true => event(format!("An operator has drained server {server}, which accepts no clients."))
            .advising(&format!("Run `ostler undrain {server}` after the maintenance.")),
        false => event(format!(
            "An operator drained server {server}, which accepted no clients for {}.",
            span.length()
        )),
    }
}
