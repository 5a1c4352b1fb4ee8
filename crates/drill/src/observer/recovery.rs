//! Compares what the application holds with what it held before a failure.
//!
//! Only lasting ephemeral znodes and watches are expected back: a lock that is taken and released all the time is not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ostler_types::SessionId;

use super::duplicates::{Duplicate, LostCreates};
use super::ledger::Ledger;
use super::reads::Reads;
use crate::effect::{Effect, Watch, WatchKind};
use crate::names::{parent, pattern, unreplaced};
use crate::trap::Write;

/// The differences from the baseline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deficits {
    /// Sessions of the baseline that have neither been resumed nor ended. Their ephemeral znodes may still exist.
    pub(crate) undecided_sessions: usize,
    /// Sessions of the baseline that have ended.
    pub(crate) ended_sessions: usize,
    /// Lasting sessions beyond the number in the baseline.
    pub(crate) extra_sessions: usize,
    pub(crate) ephemerals: Vec<String>,
    /// Ephemeral znodes that are not back either, but that the application has deleted or tried to delete.
    pub(crate) released: Vec<String>,
    pub(crate) watches: Vec<Watch>,
    /// Znodes that were changed during the failure, and are watched again but have not been read.
    pub(crate) stale: Vec<String>,
    pub(crate) duplicates: Vec<Duplicate>,
    /// The requested path of a lost create whose retry may have gone unnoticed.
    pub(crate) ambiguous_create: Option<String>,
    /// A regular write that has lost its reply, if no write of its kind has followed.
    pub(crate) stopped_write: Option<Write>,
}

#[derive(Debug, Default)]
pub(super) struct Baseline {
    pub(super) min_age: Duration,
    sessions: Vec<SessionId>,
    ephemerals: BTreeSet<String>,
    watches: BTreeSet<Watch>,
    watched_paths: BTreeSet<String>,
    /// The ephemeral znodes that the application has deleted, or tried to.
    released: BTreeSet<String>,
    /// The parents below which the last create of an ephemeral znode has failed. A deletion there only prepared that create.
    failed_parents: BTreeSet<String>,
    /// The watches that have fired or were removed, and have not been set since.
    ended_watches: BTreeSet<Watch>,
    /// The watched znodes that have disappeared.
    absent: BTreeSet<String>,
}

impl Baseline {
    pub(super) fn of(ledger: &Ledger, reads: &Reads, min_age: Duration, now: Instant) -> Baseline {
        let ephemerals = ledger.ephemerals().filter(|(_, since)| now - *since >= min_age);
        let is_on_demand = |watch: &Watch| watch.kind == WatchKind::Data && reads.is_on_demand(&watch.path);
        let watches =
            ledger.watches().filter(|(watch, since)| now - *since >= min_age && !is_on_demand(watch));
        let watches: BTreeSet<Watch> = watches.map(|(watch, _)| watch.clone()).collect();
        Baseline {
            min_age,
            sessions: ledger.connected_sessions().collect(),
            ephemerals: ephemerals.map(|(path, _)| path.to_owned()).collect(),
            watched_paths: watches.iter().map(|watch| watch.path.clone()).collect(),
            watches,
            ..Baseline::default()
        }
    }

    pub(super) fn record(&mut self, effect: &Effect) {
        match effect {
            Effect::Created(creation) => {
                self.released.remove(&creation.path);
                self.absent.remove(&creation.path);
                if creation.mode.is_ephemeral() {
                    self.failed_parents.remove(parent(&creation.path));
                }
            }
            Effect::EphemeralRefused(path) if !self.released.is_empty() => {
                self.failed_parents.insert(parent(path).to_owned());
            }
            Effect::Deleted(path) | Effect::AlreadyDeleted(path) => {
                self.released.extend(self.ephemerals.get(path).cloned());
                self.note_absent(path);
            }
            Effect::NotFound(path) => self.note_absent(path),
            Effect::WatchSet(watch) => drop(self.ended_watches.take(watch)),
            Effect::WatchEnded(watch) => self.ended_watches.extend(self.watches.get(watch).cloned()),
            Effect::EphemeralRefused(_)
            | Effect::Updated(_)
            | Effect::NumberSet(..)
            | Effect::Listed(_)
            | Effect::Read(_)
            | Effect::Rejected(_)
            | Effect::SessionClosed => {}
        }
    }

    pub(super) fn note_absent(&mut self, path: &str) {
        self.absent.extend(self.watched_paths.get(path).cloned());
    }

    pub(super) fn deficits(&self, ledger: &Ledger, lost_creates: &LostCreates, now: Instant) -> Deficits {
        let is_lasting = |since: Instant| now - since >= self.min_age;
        let held: BTreeMap<&str, Instant> = ledger.ephemerals().collect();
        let lasting: Vec<&str> =
            held.iter().filter(|(_, since)| is_lasting(**since)).map(|(path, _)| *path).collect();
        let is_released =
            |path: &str| self.released.contains(path) && !self.failed_parents.contains(parent(path));
        let mut lost: Vec<&str> =
            self.ephemerals.iter().map(String::as_str).filter(|path| !held.contains_key(path)).collect();
        lost.sort_by_key(|path| is_released(path));
        // Only a lasting znode can replace one of another name.
        let new = lasting.iter().copied().filter(|path| !self.ephemerals.contains(*path)).collect();
        let (released, ephemerals) =
            unreplaced(lost, new).into_iter().map(str::to_owned).partition(|path| is_released(path));
        let is_kept = |Duplicate { original, mode, .. }: &Duplicate| {
            !mode.is_ephemeral()
                || held.contains_key(original.as_str()) && self.is_surplus(original, &lasting)
        };
        let sessions = || self.sessions.iter().copied();
        Deficits {
            undecided_sessions: sessions().filter(|id| ledger.is_detached(*id)).count(),
            ended_sessions: sessions().filter(|id| ledger.credentials(*id).is_none()).count(),
            extra_sessions: ledger.lasting_sessions(self.min_age, now).saturating_sub(self.sessions.len()),
            ephemerals,
            released,
            watches: self.missing_watches(ledger, is_lasting),
            stale: Vec::new(),
            duplicates: lost_creates.candidates().filter(is_kept).collect(),
            ambiguous_create: lost_creates.ambiguous().map(str::to_owned),
            stopped_write: None,
        }
    }

    fn missing_watches(&self, ledger: &Ledger, is_lasting: impl Fn(Instant) -> bool) -> Vec<Watch> {
        let held: BTreeSet<&Watch> = ledger.watches().map(|(watch, _)| watch).collect();
        let mut by_kind: BTreeMap<WatchKind, (Vec<&str>, BTreeSet<&str>)> = BTreeMap::new();
        for watch in self.watches.difference(&self.ended_watches).filter(|watch| !held.contains(watch)) {
            // A persistent watch outlives its znode.
            let is_persistent = matches!(watch.kind, WatchKind::Persistent | WatchKind::Recursive);
            if is_persistent || !self.absent.contains(&watch.path) {
                by_kind.entry(watch.kind).or_default().0.push(&watch.path);
            }
        }
        for (watch, _) in
            ledger.watches().filter(|(watch, since)| is_lasting(*since) && !self.watches.contains(watch))
        {
            by_kind.entry(watch.kind).or_default().1.insert(&watch.path);
        }
        let of_kind = |(kind, (lost, new)): (WatchKind, (Vec<&str>, BTreeSet<&str>))| -> Vec<Watch> {
            let paths = unreplaced(lost, new.into_iter().collect());
            paths.into_iter().map(|path| Watch { path: path.to_owned(), kind }).collect()
        };
        by_kind.into_iter().flat_map(of_kind).collect()
    }

    /// Whether the `lasting` ephemeral znodes include as many of the pattern of `path` as the baseline, without `path` itself.
    fn is_surplus(&self, path: &str, lasting: &[&str]) -> bool {
        let wanted = pattern(path);
        let others = lasting.iter().filter(|other| **other != path && pattern(other) == wanted).count();
        others >= self.ephemerals.iter().filter(|old| pattern(old) == wanted).count()
    }
}
