//! Recognises a sequential create that was sent again after its reply was lost.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use ostler_types::SessionId;

use super::Delivery;
use crate::effect::{Creation, Effect};
use crate::names::{parent, pattern};

/// Number of lost creates that are followed during one failure.
const MAX_FOLLOWED: usize = 100;
/// Number of earlier creates that are remembered.
const MAX_REMEMBERED: usize = 1 << 16;

/// Two znodes that the application meant to be one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Duplicate {
    /// The znode whose reply was lost.
    pub(crate) original: String,
    pub(crate) copy: String,
    pub(crate) is_ephemeral: bool,
}

#[derive(Debug)]
struct LostCreate {
    session: SessionId,
    creation: Creation,
    /// The application had sent the same request before, so a retry looks like its next znode.
    is_ambiguous: bool,
    /// The first later znode that looks like a retry.
    copy: Option<String>,
    /// Whether the session listed the parent before it created the copy.
    has_listed: bool,
    /// How many of the two znodes have been deleted.
    deleted: u8,
}

impl LostCreate {
    fn is_repeated_by(&self, session: SessionId, later: &Creation) -> bool {
        let first = &self.creation;
        let is_alike = || match first.mode.is_ephemeral() {
            true => session == self.session && pattern(&later.requested) == pattern(&first.requested),
            false => later.requested == first.requested,
        };
        later.mode == first.mode && later.data_hash == first.data_hash && is_alike()
    }

    fn duplicate(&self) -> Option<Duplicate> {
        let is_ephemeral = self.creation.mode.is_ephemeral();
        // One deletion is a clean-up. After a retry without a check, two deletions mean that a consumer has taken both.
        let is_duplicate = is_ephemeral
            || !self.is_ambiguous && (self.deleted == 0 || self.deleted == 2 && !self.has_listed);
        let copy = self.copy.clone().filter(|_| is_duplicate)?;
        Some(Duplicate { original: self.creation.path.clone(), copy, is_ephemeral })
    }
}

#[derive(Debug, Default)]
pub(super) struct LostCreates {
    followed: Vec<LostCreate>,
    /// Hashes of the requests for persistent sequential znodes.
    earlier: BTreeSet<u64>,
}

impl LostCreates {
    /// Forgets the creates that an earlier failure has lost.
    pub(super) fn restart(&mut self) {
        self.followed.clear();
    }

    pub(super) fn record(&mut self, session: SessionId, effect: &Effect, delivery: Delivery) {
        match effect {
            Effect::Created(creation) if creation.mode.is_sequential() => {
                self.record_create(session, creation, delivery)
            }
            Effect::Deleted(path) => {
                let is_either =
                    |lost: &&mut LostCreate| lost.creation.path == *path || lost.copy.as_ref() == Some(path);
                self.followed.iter_mut().filter(is_either).for_each(|lost| lost.deleted += 1);
            }
            Effect::Listed(path) => {
                for lost in
                    self.followed.iter_mut().filter(|lost| lost.session == session && lost.copy.is_none())
                {
                    lost.has_listed |= parent(&lost.creation.path) == path;
                }
            }
            _ => {}
        }
    }

    fn record_create(&mut self, session: SessionId, creation: &Creation, delivery: Delivery) {
        for lost in self.followed.iter_mut().filter(|lost| lost.copy.is_none()) {
            if lost.is_repeated_by(session, creation) {
                lost.copy = Some(creation.path.clone());
            }
        }
        if self.earlier.len() == MAX_REMEMBERED {
            self.earlier.clear();
        }
        let mut hasher = DefaultHasher::new();
        (&creation.requested, creation.data_hash).hash(&mut hasher);
        let is_ambiguous = !creation.mode.is_ephemeral() && !self.earlier.insert(hasher.finish());
        if delivery == Delivery::Lost && self.followed.len() < MAX_FOLLOWED {
            let creation = creation.clone();
            self.followed.push(LostCreate {
                session,
                creation,
                is_ambiguous,
                copy: None,
                has_listed: false,
                deleted: 0,
            });
        }
    }

    /// An ephemeral znode among these is a duplicate only if the application keeps it, which the caller must check.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Duplicate> {
        self.followed.iter().filter_map(LostCreate::duplicate)
    }

    /// The requested path of a lost create whose retry cannot be recognised.
    pub(super) fn ambiguous(&self) -> Option<&str> {
        self.followed.iter().find(|lost| lost.is_ambiguous).map(|lost| lost.creation.requested.as_str())
    }
}
