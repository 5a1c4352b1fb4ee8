//! The compact form of a path with many watchers in a large table.
//!
//! A crowd has four bits for each watcher, and each watcher one bit for the crowd. Where the ids of both are dense, a
//! watch takes little more than a byte. A path keeps its crowd until its last watcher leaves.

use crate::paths::PathId;
use crate::shared::{Shared, SharedId};
use crate::sparse_words::{SparseWords, ones};
use crate::watcher::WatcherId;
use crate::{Holders, Modes, WatchTable};

/// Number of watchers from which a path gets a crowd, instead of a hash table with 32 buckets.
const MIN_WATCHERS: usize = 14;
/// Number of watches from which a table forms crowds. A smaller one takes under 2 MiB for them, and saves the time to
/// form a crowd after each event.
const MIN_TABLE_WATCHES: usize = 1 << 16;

const MODE_BITS: u32 = 4;
const WATCHERS_PER_WORD: u32 = u32::BITS / MODE_BITS;

#[derive(Debug)]
pub(crate) struct Crowd {
    path: PathId,
    len: u32,
    modes: SparseWords,
}

/// The totals of all crowds of a table.
#[derive(Debug, Default)]
pub(crate) struct CrowdTotals {
    /// Their part of [`WatchTable::count`].
    pub(crate) watches: usize,
    /// Their memory, with the watchers' bits.
    pub(crate) bytes: usize,
}

impl Crowd {
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) fn modes(&self, watcher: WatcherId) -> Modes {
        modes_in(self.modes.get(watcher / WATCHERS_PER_WORD), watcher)
    }

    /// The watchers with their modes, ascending.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (WatcherId, Modes)> {
        self.modes.iter_from(0).flat_map(|(index, word)| {
            // The lowest bit of each watcher that has any mode.
            let present = (word | word >> 1 | word >> 2 | word >> 3) & 0x1111_1111;
            let watchers = ones(present).map(move |bit| index * WATCHERS_PER_WORD + bit / MODE_BITS);
            watchers.map(move |watcher| (watcher, modes_in(word, watcher)))
        })
    }
}

fn shift_of(watcher: WatcherId) -> u32 {
    watcher % WATCHERS_PER_WORD * MODE_BITS
}

fn modes_in(word: u32, watcher: WatcherId) -> Modes {
    Modes((word >> shift_of(watcher)) as u8 & Modes::ALL.0)
}

impl WatchTable {
    /// Returns the crowd of a path that is about to get a watch, and forms it if it is due.
    #[inline]
    pub(crate) fn crowd_for(&mut self, path: PathId) -> Option<SharedId> {
        let Holders::Many(at) = *self.paths.get(path) else { return None };
        if let Shared::Listed(holds) = &self.shared[at] {
            if self.count() < MIN_TABLE_WATCHES || holds.len() < MIN_WATCHERS {
                return None;
            }
            self.form_crowd(path, at);
        }
        Some(at)
    }

    #[cold]
    fn form_crowd(&mut self, path: PathId, at: SharedId) {
        let crowd = Shared::Crowd(Crowd { path, len: 0, modes: SparseWords::default() });
        let Shared::Listed(holds) = std::mem::replace(&mut self.shared[at], crowd) else {
            unreachable!("a path forms one crowd")
        };
        self.crowds.bytes += size_of::<Shared>();
        let mut holds: Vec<_> = holds.into_iter().collect();
        holds.sort_unstable_by_key(|&(watcher, _)| watcher);
        for (watcher, hold) in holds {
            self.unlist(watcher, hold.at());
            self.change_in_crowd(at, watcher, |_| hold.modes);
        }
    }

    /// Replaces a watcher's modes in a crowd by `change` of them. Returns the old ones. The caller removes an empty crowd.
    pub(crate) fn change_in_crowd(
        &mut self,
        at: SharedId,
        watcher: WatcherId,
        change: impl Fn(Modes) -> Modes,
    ) -> Modes {
        let Shared::Crowd(crowd) = &mut self.shared[at] else { unreachable!("the path has a crowd") };
        let member = &mut self.watchers[watcher as usize];
        self.crowds.bytes -= crowd.modes.bytes() + member.crowd_bytes();
        let word = crowd.modes.update(watcher / WATCHERS_PER_WORD, |word| {
            let before = modes_in(word, watcher);
            word ^ u32::from(before.0 ^ change(before).0) << shift_of(watcher)
        });
        let before = modes_in(word, watcher);
        let after = change(before);
        if before.is_empty() && !after.is_empty() {
            crowd.len += 1;
            member.join(at);
        } else if after.is_empty() && !before.is_empty() {
            crowd.len -= 1;
            member.leave(at);
        }
        self.crowds.watches = self.crowds.watches + after.entries() - before.entries();
        self.crowds.bytes += member.crowd_bytes();
        if crowd.len > 0 {
            self.crowds.bytes += crowd.modes.bytes();
        } else {
            self.crowds.bytes -= size_of::<Shared>();
        }
        before
    }

    pub(crate) fn path_of(&self, crowd: SharedId) -> PathId {
        let Shared::Crowd(crowd) = &self.shared[crowd] else {
            unreachable!("a watcher's bit stands for a crowd")
        };
        crowd.path
    }
}

#[cfg(test)]
pub(crate) mod tests;
