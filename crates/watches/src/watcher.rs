//! The paths that one connection watches.

use crate::paths::PathId;
use crate::shared::SharedId;
use crate::sparse_words::{SparseWords, ones};
use crate::{ConnId, WatchTable};

/// Index in [`WatchTable::watchers`].
pub(crate) type WatcherId = u32;

/// A connection with watches.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) connection: ConnId,
    /// Set once the connection has closed. Its watches no longer fire.
    pub(crate) is_closed: bool,
    /// Number of its paths with a mode of the data table.
    pub(crate) data_paths: u32,
    /// Number of its paths that a [rescan](crate::rescan) has yet to reach.
    pub(crate) unscanned: u32,
    /// Its paths without a [`Crowd`](crate::crowd::Crowd).
    pub(crate) listed: Vec<PathId>,
    crowds: Option<Box<CrowdSet>>,
}

/// The crowds that a watcher belongs to, one bit each.
#[derive(Debug, Default)]
struct CrowdSet {
    bits: SparseWords,
    len: usize,
}

impl Watcher {
    pub(crate) fn new(connection: ConnId) -> Watcher {
        Watcher {
            connection,
            is_closed: false,
            data_paths: 0,
            unscanned: 0,
            listed: Vec::new(),
            crowds: None,
        }
    }

    /// The number of its paths.
    pub(crate) fn len(&self) -> usize {
        self.listed.len() + self.crowds.as_ref().map_or(0, |crowds| crowds.len)
    }

    pub(crate) fn join(&mut self, crowd: SharedId) {
        let crowds = self.crowds.get_or_insert_default();
        crowds.bits.update(crowd / u32::BITS, |word| word | 1 << (crowd % u32::BITS));
        crowds.len += 1;
    }

    pub(crate) fn leave(&mut self, crowd: SharedId) {
        let crowds = self.crowds.as_mut().expect("the watcher is in the crowd");
        crowds.bits.update(crowd / u32::BITS, |word| word & !(1 << (crowd % u32::BITS)));
        crowds.len -= 1;
        if crowds.len == 0 {
            self.crowds = None;
        }
    }

    /// Memory of its set of crowds.
    pub(crate) fn crowd_bytes(&self) -> usize {
        self.crowds.as_ref().map_or(0, |crowds| size_of::<CrowdSet>() + crowds.bits.bytes())
    }

    /// Its crowds from `first` on, ascending.
    pub(crate) fn crowds_from(&self, first: SharedId) -> impl Iterator<Item = SharedId> {
        let words = self.crowds.iter().flat_map(move |crowds| crowds.bits.iter_from(first / u32::BITS));
        let all = words.flat_map(|(index, word)| ones(word).map(move |bit| index * u32::BITS + bit));
        all.filter(move |&crowd| crowd >= first)
    }

    fn last_crowd(&self) -> Option<SharedId> {
        let (index, word) = self.crowds.as_ref()?.bits.last()?;
        Some(index * u32::BITS + word.ilog2())
    }

    fn nth_crowd(&self, mut n: usize) -> Option<SharedId> {
        for (index, word) in self.crowds.as_ref()?.bits.iter_from(0) {
            match n.checked_sub(word.count_ones() as usize) {
                Some(rest) => n = rest,
                None => return Some(index * u32::BITS + ones(word).nth(n)?),
            }
        }
        None
    }
}

impl WatchTable {
    pub(crate) fn path_ids(&self, watcher: WatcherId) -> impl Iterator<Item = PathId> {
        let watcher = &self.watchers[watcher as usize];
        watcher.listed.iter().copied().chain(watcher.crowds_from(0).map(|crowd| self.path_of(crowd)))
    }

    /// Like the `n`th of [`path_ids`](Self::path_ids), but faster.
    pub(crate) fn nth_path(&self, watcher: WatcherId, n: usize) -> Option<PathId> {
        let watcher = &self.watchers[watcher as usize];
        let in_crowd = || Some(self.path_of(watcher.nth_crowd(n - watcher.listed.len())?));
        watcher.listed.get(n).copied().or_else(in_crowd)
    }

    /// The path that is cheapest to remove from a watcher.
    #[inline]
    pub(crate) fn last_path(&self, watcher: WatcherId) -> Option<PathId> {
        let watcher = &self.watchers[watcher as usize];
        watcher.listed.last().copied().or_else(|| Some(self.path_of(watcher.last_crowd()?)))
    }
}
