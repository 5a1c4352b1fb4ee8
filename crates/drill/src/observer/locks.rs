//! Reads ephemeral znodes as locks. The sequential ones below a parent form one lock, which belongs to the lowest number. Any
//! other is a lock of its own. An election is a lock too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Instant;

use ostler_types::SessionId;

use crate::effect::Creation;
use crate::names::{parent, pattern};

/// Length of the number that a server appends to the name of a sequential znode.
const SEQUENCE_DIGITS: usize = 10;

/// A contender for locks: a replica if the drill runs several, or else a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    /// The index, from 0.
    Replica(usize),
    Session(SessionId),
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Replica(index) => write!(f, "replica {}", index + 1),
            Party::Session(session) => write!(f, "session {session}"),
        }
    }
}

#[derive(Debug)]
struct Lock {
    /// By sequence number. It is never empty.
    queue: BTreeMap<String, Party>,
    /// The time at which the first znode of the queue became the first.
    since: Instant,
    /// Whether a second party has tried to take the lock, or waits for it.
    is_contested: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Locks {
    locks: BTreeMap<String, Lock>,
    /// The lock and the sequence number of each ephemeral znode.
    places: BTreeMap<String, (String, String)>,
    /// Whether any lock has ever been contested.
    pub(crate) has_seen_contest: bool,
}

impl Locks {
    pub(super) fn add(&mut self, party: Party, creation: &Creation, now: Instant) {
        let path = creation.path.as_str();
        let (name, number) = match creation.mode.is_sequential() {
            true => (parent(path), path.get(path.len().saturating_sub(SEQUENCE_DIGITS)..).unwrap_or(path)),
            false => (path, ""),
        };
        self.note_attempt(party, name);
        let lock = self.locks.entry(name.to_owned()).or_insert_with(|| Lock {
            queue: BTreeMap::new(),
            since: now,
            is_contested: false,
        });
        lock.queue.insert(number.to_owned(), party);
        self.places.insert(path.to_owned(), (name.to_owned(), number.to_owned()));
    }

    pub(super) fn note_attempt(&mut self, party: Party, name: &str) {
        if self.holder(name).is_some_and(|holder| holder != party)
            && let Some(lock) = self.locks.get_mut(name)
        {
            (lock.is_contested, self.has_seen_contest) = (true, true);
        }
    }

    /// Returns whether `path` was an ephemeral znode.
    pub(super) fn remove(&mut self, path: &str, now: Instant) -> bool {
        let Some((name, number)) = self.places.remove(path) else { return false };
        let Some(lock) = self.locks.get_mut(&name) else { return true };
        if lock.queue.keys().next() == Some(&number) {
            lock.since = now;
        }
        lock.queue.remove(&number);
        if lock.queue.is_empty() {
            self.locks.remove(&name);
        }
        true
    }

    pub(crate) fn holder(&self, name: &str) -> Option<Party> {
        self.locks.get(name)?.queue.values().next().copied()
    }

    pub(super) fn held_since(&self, name: &str) -> Option<Instant> {
        self.locks.get(name).map(|lock| lock.since)
    }

    pub(super) fn is_contested(&self, name: &str) -> bool {
        self.locks.get(name).is_some_and(|lock| lock.is_contested)
    }

    /// The uncontested znodes of which every party has its own: with a similar name, or as many below a similar parent.
    pub(super) fn registrations(&self, parties: &BTreeSet<Party>) -> BTreeSet<String> {
        let mut registrations = BTreeSet::new();
        for key in [pattern, |path: &str| pattern(parent(path))] {
            let mut groups: BTreeMap<String, BTreeMap<Party, Vec<String>>> = BTreeMap::new();
            for name in self.names().filter(|name| !self.is_contested(name) && !registrations.contains(*name))
            {
                let Some(holder) = self.holder(name) else { continue };
                groups.entry(key(name)).or_default().entry(holder).or_default().push(name.clone());
            }
            for group in groups.into_values().filter(|group| group.len() > 1) {
                let fewest = parties.iter().map(|party| group.get(party).map_or(0, Vec::len)).min();
                registrations
                    .extend(group.into_values().filter(|names| Some(names.len()) == fewest).flatten());
            }
        }
        registrations
    }

    pub(crate) fn held_by(&self, party: Party) -> impl Iterator<Item = &String> {
        self.names().filter(move |name| self.holder(name) == Some(party))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.locks.keys()
    }
}
