//! Compares what the application holds with what it held before a failure.
//!
//! Only lasting ephemeral znodes and watches are expected back: a lock that is taken and released all the time is not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ostler_types::SessionId;

use super::duplicates::{Duplicate, LostCreates};
use super::ledger::Ledger;
use crate::effect::{Effect, Watch, WatchKind};
use crate::names::{pattern, unreplaced};

/// The differences from the baseline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deficits {
    /// Sessions of the baseline that have neither been resumed nor ended. Their ephemeral znodes may still be in the way.
    pub(crate) undecided_sessions: usize,
    /// Sessions of the baseline that have ended.
    pub(crate) ended_sessions: usize,
    /// Lasting sessions beyond the number in the baseline.
    pub(crate) extra_sessions: usize,
    pub(crate) ephemerals: Vec<String>,
    /// Ephemeral znodes that are not back either, but that the application has deleted or tried to delete.
    pub(crate) released: Vec<String>,
    pub(crate) watches: Vec<Watch>,
    pub(crate) duplicates: Vec<Duplicate>,
    /// The requested path of a lost create whose retry cannot be recognised.
    pub(crate) ambiguous_create: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Baseline {
    min_age: Duration,
    sessions: Vec<SessionId>,
    /// The value is whether the application has released the znode.
    ephemerals: BTreeMap<String, bool>,
    /// The value is whether the watch has ended in the regular way, and has not been set since.
    watches: BTreeMap<Watch, bool>,
    /// The watched paths. The value is whether the znode has disappeared, which leaves nothing to watch.
    watched: BTreeMap<String, bool>,
}

impl Baseline {
    pub(super) fn of(ledger: &Ledger, min_age: Duration, now: Instant) -> Baseline {
        let ephemerals = ledger.ephemerals().filter(|(_, since)| now - *since >= min_age);
        let watches = ledger.watches().filter(|(_, since)| now - *since >= min_age);
        let watches: BTreeMap<Watch, bool> = watches.map(|(watch, _)| (watch.clone(), false)).collect();
        Baseline {
            min_age,
            sessions: ledger.connected_sessions().map(|(session, _)| session).collect(),
            ephemerals: ephemerals.map(|(path, _)| (path.to_owned(), false)).collect(),
            watched: watches.keys().map(|watch| (watch.path.clone(), false)).collect(),
            watches,
        }
    }

    pub(super) fn record(&mut self, effect: &Effect) {
        match effect {
            Effect::Created(creation) => {
                update(self.ephemerals.get_mut(&creation.path), false);
                update(self.watched.get_mut(&creation.path), false);
            }
            Effect::Deleted(path) | Effect::AlreadyDeleted(path) => {
                update(self.ephemerals.get_mut(path), true);
                self.note_absent(path);
            }
            Effect::NotFound(path) => self.note_absent(path),
            Effect::WatchSet(watch) => update(self.watches.get_mut(watch), false),
            Effect::WatchEnded(watch) => update(self.watches.get_mut(watch), true),
            Effect::Updated(_) | Effect::Listed(_) | Effect::SessionClosed => {}
        }
    }

    pub(super) fn note_absent(&mut self, path: &str) {
        update(self.watched.get_mut(path), true);
    }

    pub(super) fn deficits(&self, ledger: &Ledger, lost_creates: &LostCreates, now: Instant) -> Deficits {
        let is_lasting = |since: Instant| now - since >= self.min_age;
        let ephemerals: BTreeMap<&str, bool> =
            ledger.ephemerals().map(|(path, since)| (path, is_lasting(since))).collect();
        let (released, missing) =
            self.missing_ephemerals(&ephemerals).into_iter().partition(|path| self.ephemerals[path]);
        let lasting_sessions = ledger.connected_sessions().filter(|(_, opened)| is_lasting(*opened)).count();
        let is_kept = |duplicate: &Duplicate| {
            !duplicate.is_ephemeral || self.is_surplus(&duplicate.original, &ephemerals)
        };
        Deficits {
            undecided_sessions: self.sessions.iter().filter(|session| ledger.is_detached(**session)).count(),
            ended_sessions: self
                .sessions
                .iter()
                .filter(|session| ledger.credentials(**session).is_none())
                .count(),
            extra_sessions: lasting_sessions.saturating_sub(self.sessions.len()),
            ephemerals: missing,
            released,
            watches: self.missing_watches(ledger, is_lasting),
            duplicates: lost_creates.candidates().filter(is_kept).collect(),
            ambiguous_create: lost_creates.ambiguous().map(str::to_owned),
        }
    }

    /// `held` tells for each ephemeral znode whether it is lasting. Only such a znode can replace one of another name.
    fn missing_ephemerals(&self, held: &BTreeMap<&str, bool>) -> Vec<String> {
        let mut lost: Vec<&str> =
            self.ephemerals.keys().map(String::as_str).filter(|path| !held.contains_key(path)).collect();
        lost.sort_by_key(|path| self.ephemerals[*path]);
        let new =
            held.iter().filter(|(path, is_lasting)| **is_lasting && !self.ephemerals.contains_key(**path));
        unreplaced(lost, new.map(|(path, _)| *path).collect()).into_iter().map(str::to_owned).collect()
    }

    fn missing_watches(&self, ledger: &Ledger, is_lasting: impl Fn(Instant) -> bool) -> Vec<Watch> {
        let held: BTreeSet<&Watch> = ledger.watches().map(|(watch, _)| watch).collect();
        let mut by_kind: BTreeMap<WatchKind, (Vec<&str>, BTreeSet<&str>)> = BTreeMap::new();
        for (watch, has_ended) in &self.watches {
            // A persistent watch outlives its znode.
            let is_one_shot = matches!(watch.kind, WatchKind::Data | WatchKind::Children);
            if !(*has_ended || is_one_shot && self.watched[&watch.path] || held.contains(watch)) {
                by_kind.entry(watch.kind).or_default().0.push(&watch.path);
            }
        }
        for (watch, _) in
            ledger.watches().filter(|(watch, since)| is_lasting(*since) && !self.watches.contains_key(watch))
        {
            by_kind.entry(watch.kind).or_default().1.insert(&watch.path);
        }
        let of_kind = |(kind, (lost, new)): (WatchKind, (Vec<&str>, BTreeSet<&str>))| -> Vec<Watch> {
            let paths = unreplaced(lost, new.into_iter().collect());
            paths.into_iter().map(|path| Watch { path: path.to_owned(), kind }).collect()
        };
        by_kind.into_iter().flat_map(of_kind).collect()
    }

    /// Whether the ephemeral znode `path` exists, and is one of more of its pattern than the baseline had.
    fn is_surplus(&self, path: &str, held: &BTreeMap<&str, bool>) -> bool {
        let wanted = pattern(path);
        let others = held
            .iter()
            .filter(|(other, is_lasting)| **is_lasting && **other != path && pattern(other) == wanted);
        held.contains_key(path)
            && others.count() >= self.ephemerals.keys().filter(|old| pattern(old) == wanted).count()
    }
}

fn update(flag: Option<&mut bool>, value: bool) {
    if let Some(flag) = flag {
        *flag = value;
    }
}
