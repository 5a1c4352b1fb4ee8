//! Keeps the encoded names of large lists, which all watchers of a parent request after each change.
//!
//! The first reader records the names as it encodes them, and later readers copy them. An entry is not evicted while a reply uses it,
//! so the limit covers all of this memory.

use std::sync::Arc;

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Stat, Zxid};

use crate::frontend::FrontendSettings;

/// A shorter list takes about as long to encode as to send.
const MIN_CHILDREN: usize = 256;
const MAX_ENTRIES: usize = 16;
/// The entries may take this fraction of the limit for unsent output.
const CACHES_IN_UNSENT: usize = 8;
/// An entry is dropped when it has had no reader for this long.
const IDLE_TIME: Millis = Millis(5_000);

/// Identifies the children of a path in any view. Every create changes the pzxid, and deletes alone change the count.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    czxid: Zxid,
    pzxid: Zxid,
    cversion: i32,
    count: i32,
}

/// The lists of one frontend.
pub(in crate::frontend) struct ListCache {
    /// The least recently used is first.
    entries: Vec<Entry>,
    limit: usize,
    min_children: usize,
}

struct Entry {
    path: Box<str>,
    version: Version,
    /// Shared with each [`Position`] in the entry.
    users: Arc<()>,
    names: Vec<u8>,
    is_complete: bool,
    idle_since: Option<MonoTime>,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.users) > 1
    }
}

/// An offset in the names of an entry.
#[derive(Clone)]
pub(super) struct Position {
    users: Arc<()>,
    pub(super) offset: usize,
}

pub(super) enum Lookup {
    Hit(Position),
    /// With a position, the reader should [record](ListCache::record) the names.
    Miss(Option<Position>),
}

impl ListCache {
    pub(in crate::frontend) fn new(settings: &FrontendSettings) -> ListCache {
        let min_children = MIN_CHILDREN.min(settings.children_at_once);
        ListCache { entries: Vec::new(), limit: settings.unsent_limit / CACHES_IN_UNSENT, min_children }
    }

    /// Whether a list is worth a lookup. One that cannot fit would only evict the others, so its size is estimated from one name.
    pub(super) fn covers(&self, children: usize, name_bytes: impl FnOnce() -> usize) -> bool {
        children >= self.min_children
            && children.saturating_mul(size_of::<i32>() + name_bytes()) <= self.limit
    }

    /// Finds the names of the children of the znode with this path and Stat.
    pub(super) fn lookup(&mut self, path: &str, stat: &Stat) -> Lookup {
        let version = Version {
            czxid: stat.czxid,
            pzxid: stat.pzxid,
            cversion: stat.cversion,
            count: stat.num_children,
        };
        self.entries
            .retain(|it| it.is_in_use() || it.is_complete && (it.version == version || &*it.path != path));
        let entry = match self.entries.iter().position(|it| it.version == version && &*it.path == path) {
            // Views can order the same children differently, so only one reader records them.
            Some(index) if !self.entries[index].is_complete => return Lookup::Miss(None),
            Some(index) => Entry { idle_since: None, ..self.entries.remove(index) },
            None if !self.evict_for(1, path.len()) => return Lookup::Miss(None),
            None => Entry {
                path: path.into(),
                version,
                users: Arc::default(),
                names: Vec::new(),
                is_complete: false,
                idle_since: None,
            },
        };
        let position = Position { users: entry.users.clone(), offset: 0 };
        let lookup = if entry.is_complete { Lookup::Hit(position) } else { Lookup::Miss(Some(position)) };
        self.entries.push(entry);
        lookup
    }

    /// Returns all names of a [hit](Lookup::Hit).
    pub(super) fn names(&self, position: &Position) -> &[u8] {
        &self.entries[self.index_of(position)].names
    }

    /// Appends the next names. Returns the position after them, unless the recording has ended.
    pub(super) fn record(&mut self, position: Position, names: &[u8], is_last: bool) -> Option<Position> {
        // A reply that is measured first encodes its names twice.
        let is_next = self.names(&position).len() == position.offset;
        if !is_next || !self.evict_for(0, names.len()) {
            return None;
        }
        let index = self.index_of(&position);
        let entry = &mut self.entries[index];
        entry.names.extend_from_slice(names);
        if is_last {
            entry.is_complete = true;
            entry.names.shrink_to_fit();
        }
        (!is_last).then_some(Position { offset: entry.names.len(), ..position })
    }

    /// Call this periodically.
    pub(in crate::frontend) fn drop_idle(&mut self, now: MonoTime) {
        self.entries
            .retain_mut(|it| it.is_in_use() || now.since(*it.idle_since.get_or_insert(now)) < IDLE_TIME);
    }

    /// Prevents further hits in the present entries.
    pub(in crate::frontend) fn invalidate(&mut self) {
        self.entries.iter_mut().for_each(|it| it.version.count = -1);
    }

    fn index_of(&self, position: &Position) -> usize {
        self.entries
            .iter()
            .position(|it| Arc::ptr_eq(&it.users, &position.users))
            .expect("an entry in use is kept")
    }

    /// Returns whether there is capacity for that many more entries and bytes.
    fn evict_for(&mut self, entries: usize, bytes: usize) -> bool {
        while self.entries.len() + entries > MAX_ENTRIES || self.bytes() + bytes > self.limit {
            let Some(index) = self.entries.iter().position(|it| !it.is_in_use()) else { return false };
            self.entries.remove(index);
        }
        true
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|it| it.path.len() + it.names.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache() -> ListCache {
        ListCache { entries: Vec::new(), limit: 100, min_children: 1 }
    }

    fn begin(cache: &mut ListCache, path: &str) -> Position {
        let Lookup::Miss(Some(position)) = cache.lookup(path, &Stat::default()) else {
            panic!("{path} is not recorded")
        };
        position
    }

    /// Records a list, and returns the next reader's hit.
    fn insert(cache: &mut ListCache, path: &str, names: &[u8]) -> Option<Position> {
        let position = begin(cache, path);
        cache.record(position, names, true);
        if let Lookup::Hit(position) = cache.lookup(path, &Stat::default()) { Some(position) } else { None }
    }

    #[test]
    fn an_entry_in_use_is_kept_and_counted() {
        let mut cache = cache();
        let reader = insert(&mut cache, "/a", &[1; 60]).unwrap();
        assert!(insert(&mut cache, "/b", &[2; 60]).is_none());
        cache.invalidate();
        begin(&mut cache, "/a");
        assert_eq!(cache.names(&reader), [1; 60]);
        drop(reader);
        assert!(insert(&mut cache, "/b", &[2; 60]).is_some());
        cache.drop_idle(MonoTime::ZERO);
        assert_eq!(cache.bytes(), 62);
        cache.drop_idle(MonoTime::ZERO + IDLE_TIME);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn names_are_recorded_once_and_by_one_reader() {
        let mut cache = cache();
        let abandoned = begin(&mut cache, "/a");
        assert!(matches!(cache.lookup("/a", &Stat::default()), Lookup::Miss(None)));
        cache.record(abandoned, b"b", false);
        let sending = begin(&mut cache, "/a");
        let measuring = cache.record(sending.clone(), b"a", false).unwrap();
        cache.record(measuring, b"b", true);
        cache.record(sending.clone(), b"ab", true);
        assert_eq!(cache.names(&sending), b"ab");
    }
}
