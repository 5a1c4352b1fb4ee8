//! Recognises the znode that a create leaves behind when its reply is lost and the application carries on with another one.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Instant;

use ostler_types::{CreateMode, SessionId};

use super::Delivery;
use crate::effect::{Creation, Effect};
use crate::names::{parent, pattern};

/// Number of lost creates that are followed during one failure.
const MAX_FOLLOWED: usize = 100;
/// Number of different earlier creates that are remembered.
const MAX_REMEMBERED: usize = 1 << 16;
/// Number of equal intervals that make a rhythm. Fewer occur by chance between creates with random pauses.
const RHYTHM_INTERVALS: usize = 4;
/// Intervals count as equal if the shortest has this share of the longest.
const EQUAL_INTERVALS: f64 = 0.9;
/// A write breaks the rhythm if it comes within this share of the interval.
pub(super) const EARLY: f64 = 0.7;

/// A znode whose reply was lost, and the one that the application created in its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Duplicate {
    pub(crate) original: String,
    pub(crate) copy: String,
    pub(crate) mode: CreateMode,
}

#[derive(Debug)]
struct LostCreate {
    session: SessionId,
    creation: Creation,
    /// Set if the application had sent the same request before. Its next znode then looks like a retry, and only one that
    /// comes before this time is too early for that.
    retry_deadline: Option<Instant>,
    /// The later znode that is taken for a retry.
    copy: Option<String>,
    /// Whether the session has listed the parent.
    has_listed: bool,
    /// The sessions that have deleted the original and the copy.
    deleted_by: [Option<SessionId>; 2],
}

impl LostCreate {
    /// Without sequence numbers, the evidence is a later znode that was deleted, which need not be the first.
    fn needs_copy(&self) -> bool {
        self.copy.is_none() || self.creation.mode == CreateMode::Ephemeral && self.deleted_by[1].is_none()
    }

    fn is_repeated_by(&self, session: SessionId, later: &Creation, now: Instant) -> bool {
        let first = &self.creation;
        if first.mode.is_ephemeral() {
            return later.mode == first.mode
                && session == self.session
                && pattern(&later.requested) == pattern(&first.requested);
        }
        // An application that has looked for a znode that was already consumed could not know better.
        let was_not_found = self.has_listed && self.deleted_by[0].is_some();
        (later.mode, &later.requested, later.data_hash) == (first.mode, &first.requested, first.data_hash)
            && self.retry_deadline.is_none_or(|deadline| now < deadline)
            && !was_not_found
    }

    fn duplicate(&self) -> Option<Duplicate> {
        let mode = self.creation.mode;
        let is_duplicate = match (mode, self.deleted_by) {
            // The names differ on purpose. Only the deletion of the second znode shows that the first is overdue.
            (CreateMode::Ephemeral, [original, copy]) => original.is_none() && copy.is_some(),
            (CreateMode::EphemeralSequential, _) => true,
            // The creator has cleaned up, unless a consumer takes the other znode too.
            (_, [Some(by), None] | [None, Some(by)]) => by != self.session,
            _ => true,
        };
        let copy = self.copy.clone().filter(|_| is_duplicate)?;
        Some(Duplicate { original: self.creation.path.clone(), copy, mode })
    }
}

#[derive(Debug, Default)]
pub(super) struct LostCreates {
    followed: Vec<LostCreate>,
    /// The latest times of each request for a persistent sequential znode, by its hash.
    earlier: BTreeMap<u64, Vec<Instant>>,
}

impl LostCreates {
    /// Forgets the creates that an earlier failure has lost.
    pub(super) fn restart(&mut self) {
        self.followed.clear();
    }

    pub(super) fn record(&mut self, session: SessionId, effect: &Effect, delivery: Delivery, now: Instant) {
        for lost in &mut self.followed {
            match effect {
                Effect::Created(later) if lost.needs_copy() && lost.is_repeated_by(session, later, now) => {
                    lost.copy = Some(later.path.clone());
                }
                Effect::Deleted(path) if *path == lost.creation.path => lost.deleted_by[0] = Some(session),
                Effect::Deleted(path) if Some(path) == lost.copy.as_ref() => {
                    lost.deleted_by[1] = Some(session)
                }
                Effect::Listed(path) if session == lost.session && path == parent(&lost.creation.path) => {
                    lost.has_listed = true
                }
                _ => {}
            }
        }
        if let Effect::Created(creation) = effect
            && (creation.mode.is_sequential() || creation.mode.is_ephemeral())
        {
            let retry_deadline =
                if creation.mode.is_ephemeral() { None } else { self.remember(creation, now) };
            if delivery == Delivery::Lost && self.followed.len() < MAX_FOLLOWED {
                let creation = creation.clone();
                self.followed.push(LostCreate {
                    session,
                    creation,
                    retry_deadline,
                    copy: None,
                    has_listed: false,
                    deleted_by: [None; 2],
                });
            }
        }
    }

    /// Returns the request's [`LostCreate::retry_deadline`], which is `now` unless it is sent at equal intervals.
    fn remember(&mut self, creation: &Creation, now: Instant) -> Option<Instant> {
        if self.earlier.len() == MAX_REMEMBERED {
            self.earlier.clear();
        }
        let mut hasher = DefaultHasher::new();
        (&creation.requested, creation.data_hash).hash(&mut hasher);
        let times = self.earlier.entry(hasher.finish()).or_default();
        times.push(now);
        times.drain(..times.len().saturating_sub(RHYTHM_INTERVALS + 1));
        let intervals = times.windows(2).map(|pair| pair[1] - pair[0]);
        let (shortest, longest) = intervals.clone().min().zip(intervals.max())?;
        let is_regular = times.len() > RHYTHM_INTERVALS && shortest >= longest.mul_f64(EQUAL_INTERVALS);
        Some(if is_regular { now + shortest.mul_f64(EARLY) } else { now })
    }

    /// An ephemeral znode among these is a duplicate only if the application keeps it, which the caller must check.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Duplicate> {
        self.followed.iter().filter_map(LostCreate::duplicate)
    }

    /// The requested path of a lost create whose retry may have gone unnoticed.
    pub(super) fn ambiguous(&self) -> Option<&str> {
        let lost = self.followed.iter().find(|lost| lost.retry_deadline.is_some() && lost.copy.is_none())?;
        Some(&lost.creation.requested)
    }
}
