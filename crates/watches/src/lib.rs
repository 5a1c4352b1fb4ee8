//! The watches of connections (protocol, "Watches").
//!
//! ZooKeeper has two tables of (connection, path, mode), one for data and one for children. Here each (connection,
//! path) has one entry with a set of [`Modes`], which takes a fraction of the memory. Each path is stored once, with
//! the connections that watch it, and each connection has a list of its paths. A path with many watchers uses bitmaps
//! instead (`crowd`).

mod crowd;
mod filter;
mod index;
mod paths;
mod popular;
mod rescan;
mod scan;
mod shared;
mod slots;
mod sparse_words;
mod watcher;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use ostler_types::threshold::scaled;
use ostler_types::{AddWatchMode, EventType, WatcherKind};
use ostler_wire::proxy::WatchModes;
use slab::Slab;
use smallvec::SmallVec;

use crowd::CrowdTotals;
pub use filter::WatchFilter;
use paths::{PathId, Paths};
pub use scan::WatchCursor;
use shared::{Shared, SharedId, take_listed};
use slots::Slots;
use watcher::{Watcher, WatcherId};

/// Index of a connection in its frontend. Indexes are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u32);

/// Number of watches of closed connections that are removed in one step. A step takes a fraction of a millisecond, even
/// if a client watched millions of znodes.
const SWEEP_BATCH: usize = 2_048;
/// With more closed connections than this waiting to be swept, the end of another removes only [`BACKLOG_SWEEP_BATCH`]
/// watches. Thousands may end in one iteration of an I/O thread.
const SWEEP_BACKLOG: usize = 8;
const BACKLOG_SWEEP_BATCH: usize = 16;
/// Memory of a watch outside a crowd, excluding its path: its entries in the connection's list and among the path's holders.
const WATCH_BYTES: usize = 24;
/// Capacity up to which a connection's list never shrinks.
const KEPT_LIST: usize = 256;

/// A set of watch modes one connection holds on one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Modes(u8);

impl Modes {
    /// One-shot, set by exists and getData.
    pub const DATA: Modes = Modes(1);
    /// One-shot, set by getChildren.
    pub const CHILD: Modes = Modes(2);
    /// Until removed: data, existence and children of the path.
    pub const PERSISTENT: Modes = Modes(4);
    /// Until removed: data and existence of the path and everything below.
    pub const RECURSIVE: Modes = Modes(8);
    /// The modes that match events of the data table on the path itself.
    pub const DATA_TABLE: Modes = Modes(1 | 4 | 8);
    /// The modes that match events of the child table.
    const CHILD_TABLE: Modes = Modes(2 | 4);
    /// Every mode.
    pub const ALL: Modes = Modes(15);
    const NONE: Modes = Modes(0);

    /// The modes that `event` triggers on its own path.
    fn triggered_by(event: EventType) -> Modes {
        match event {
            EventType::NodeCreated | EventType::NodeDataChanged => Modes::DATA_TABLE,
            // Child watchers are notified of the deletion too. A connection with both kinds gets one event.
            EventType::NodeDeleted => Modes::DATA_TABLE | Modes::CHILD_TABLE,
            EventType::NodeChildrenChanged => Modes::CHILD_TABLE,
        }
    }

    fn consumed_by(event: EventType) -> Modes {
        Modes(WatchModes::consumed_by(event).0)
    }

    fn intersects(self, other: Modes) -> bool {
        self.0 & other.0 != 0
    }

    fn without(self, other: Modes) -> Modes {
        Modes(self.0 & !other.0)
    }

    fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The number of ZooKeeper's tables that have an entry for these modes.
    fn entries(self) -> usize {
        usize::from(self.intersects(Modes::DATA_TABLE)) + usize::from(self.intersects(Modes::CHILD_TABLE))
    }

    /// Whether ZooKeeper counts any of these modes as a data watch.
    pub fn is_data(self) -> bool {
        self.intersects(Modes::DATA_TABLE)
    }
}

/// Formats the modes as a comma-separated list, such as `data,children`.
impl fmt::Display for Modes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (Modes::DATA, "data"),
            (Modes::CHILD, "children"),
            (Modes::PERSISTENT, "persistent"),
            (Modes::RECURSIVE, "recursive"),
        ];
        let held = all.into_iter().filter(|(mode, _)| self.intersects(*mode)).enumerate();
        held.into_iter().try_for_each(|(at, (_, name))| write!(f, "{}{name}", if at == 0 { "" } else { "," }))
    }
}

impl std::ops::BitOr for Modes {
    type Output = Modes;
    fn bitor(self, other: Modes) -> Modes {
        Modes(self.0 | other.0)
    }
}

impl From<AddWatchMode> for Modes {
    fn from(mode: AddWatchMode) -> Modes {
        match mode {
            AddWatchMode::Persistent => Modes::PERSISTENT,
            AddWatchMode::PersistentRecursive => Modes::RECURSIVE,
        }
    }
}

/// Returns the modes that a checkWatches or removeWatches of this kind refers to.
fn modes_of(kind: WatcherKind) -> Modes {
    Modes(WatchModes::from(kind).0)
}

/// The two types have the same bits.
impl From<Modes> for WatchModes {
    fn from(modes: Modes) -> WatchModes {
        WatchModes(modes.0)
    }
}

/// The connections that watch a path. The common case of a single connection needs no hash table.
#[derive(Debug, Default)]
enum Holders {
    #[default]
    Empty,
    One(WatcherId, Hold),
    Many(SharedId),
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    /// Index of the path in the watcher's list, stored as bytes to avoid padding.
    at: [u8; 4],
    modes: Modes,
}

impl Hold {
    fn new(at: usize, modes: Modes) -> Hold {
        Hold { at: (at as u32).to_ne_bytes(), modes }
    }

    fn at(self) -> usize {
        u32::from_ne_bytes(self.at) as usize
    }
}

/// The watches of every connection of one frontend.
#[derive(Debug, Default)]
pub struct WatchTable {
    paths: Paths<Holders>,
    filter: Arc<WatchFilter>,
    shared: Slots<Shared>,
    crowds: CrowdTotals,
    watchers: Slab<Watcher>,
    by_connection: HashMap<ConnId, WatcherId, FixedState>,
    /// Closed connections whose watches are not all removed yet.
    closed: Vec<WatcherId>,
    /// Connections whose watches only [`trigger_for`](Self::trigger_for) triggers.
    suspended: HashSet<ConnId, FixedState>,
    /// Number of (connection, path) pairs with a recursive mode, by the length of the path.
    recursive: BTreeMap<usize, usize>,
    /// Number of (connection, path) pairs in ZooKeeper's two tables together. A persistent watch is in both.
    entries: usize,
    popular: popular::Popular,
    /// The position of a [`rescan`] in progress.
    rescan_from: Option<PathId>,
}

impl WatchTable {
    /// Creates a table that keeps an unused filter up to date.
    pub fn with_filter(filter: Arc<WatchFilter>) -> WatchTable {
        WatchTable { filter, ..WatchTable::default() }
    }

    /// Adds `modes` to the watches of `connection` on `path`.
    pub fn add(&mut self, connection: ConnId, path: &str, modes: Modes) {
        let watcher = *self
            .by_connection
            .entry(connection)
            .or_insert_with(|| self.watchers.insert(Watcher::new(connection)) as WatcherId);
        let path = self.paths.intern(path);
        let before = if let Some(crowd) = self.crowd_for(path) {
            self.change_in_crowd(crowd, watcher, |held| held | modes)
        } else if let Some(hold) = self.hold_mut(path, watcher) {
            let before = hold.modes;
            hold.modes = before | modes;
            before
        } else {
            let list = &mut self.watchers[watcher as usize].listed;
            let hold = Hold::new(list.len(), modes);
            list.push(path);
            self.put(path, watcher, hold);
            Modes::NONE
        };
        self.recount(path, watcher, before, before | modes);
    }

    /// Whether the connection holds any of `kind`'s modes on exactly this path.
    pub fn holds(&self, connection: ConnId, path: &str, kind: WatcherKind) -> bool {
        self.holder(connection, path, kind).is_some()
    }

    /// Removes `kind`'s modes. Returns whether there was anything to remove.
    pub fn remove(&mut self, connection: ConnId, path: &str, kind: WatcherKind) -> bool {
        let Some((path, watcher)) = self.holder(connection, path, kind) else { return false };
        self.take(path, watcher, modes_of(kind));
        true
    }

    fn holder(&self, connection: ConnId, path: &str, kind: WatcherKind) -> Option<(PathId, WatcherId)> {
        let watcher = *self.by_connection.get(&connection)?;
        let path = self.paths.find(path)?;
        self.modes(path, watcher).intersects(modes_of(kind)).then_some((path, watcher))
    }

    /// Removes a connection. If it has very many watches, [`sweep`](Self::sweep) removes the rest later. A new
    /// connection with the same id inherits none of them.
    pub fn remove_connection(&mut self, connection: ConnId) {
        self.suspended.remove(&connection);
        if let Some(watcher) = self.by_connection.remove(&connection) {
            self.watchers[watcher as usize].is_closed = true;
            self.closed.push(watcher);
            let most = if self.closed.len() > SWEEP_BACKLOG { BACKLOG_SWEEP_BATCH } else { usize::MAX };
            self.sweep_up_to(scaled(SWEEP_BATCH).min(most));
        }
    }

    /// Removes some of the watches of closed connections, and frees some of the memory of a table that has become empty.
    pub fn sweep(&mut self) {
        self.paths.release_chunk();
        self.sweep_up_to(scaled(SWEEP_BATCH));
    }

    fn sweep_up_to(&mut self, watches: usize) {
        for _ in 0..watches {
            let Some(&watcher) = self.closed.last() else { break };
            match self.last_path(watcher) {
                Some(path) => self.take(path, watcher, Modes::ALL),
                None => {
                    self.watchers.remove(watcher as usize);
                    self.closed.pop();
                }
            }
        }
    }

    /// Whether [`sweep`](Self::sweep) has nothing to do.
    pub fn is_swept(&self) -> bool {
        self.closed.is_empty() && !self.paths.has_chunks_to_release()
    }

    /// Appends to `notified` the connections to which `event` on `path` must be sent, each once, and uses
    /// up their one-shot watches.
    pub fn trigger(&mut self, event: EventType, path: &str, notified: &mut Vec<ConnId>) {
        let (table, one_shot) = (Modes::triggered_by(event), Modes::consumed_by(event));
        let start = notified.len();
        let mut hit: SmallVec<WatcherId, 8> = SmallVec::new();
        if let Some(path) = self.paths.find(path) {
            self.collect(path, table, &mut hit, notified);
            for &watcher in &hit {
                self.take(path, watcher, one_shot);
            }
        }
        if !self.recursive.is_empty() && event != EventType::NodeChildrenChanged {
            let exact = notified.len();
            for ancestor in self.ancestors(path) {
                if let Some(path) = self.paths.find(ancestor) {
                    hit.clear();
                    self.collect(path, Modes::RECURSIVE, &mut hit, notified);
                }
            }
            if notified.len() > exact {
                notified[start..].sort_unstable();
                let mut kept = start;
                for i in start..notified.len() {
                    if kept == start || notified[i] != notified[kept - 1] {
                        notified[kept] = notified[i];
                        kept += 1;
                    }
                }
                notified.truncate(kept);
            }
        }
    }

    /// Whether `event` on `path` may trigger any watch. Takes no time for each watcher.
    pub fn may_trigger(&self, event: EventType, path: &str) -> bool {
        let has_recursive = |path| match self.paths.get(path) {
            Holders::Empty => false,
            Holders::One(_, hold) => hold.modes.intersects(Modes::RECURSIVE),
            Holders::Many(at) => self.popular.has_recursive(*at),
        };
        self.paths.find(path).is_some()
            || event != EventType::NodeChildrenChanged
                && self.ancestors(path).filter_map(|ancestor| self.paths.find(ancestor)).any(has_recursive)
    }

    /// Whether any connection has a persistent watch on exactly this path.
    pub fn has_persistent(&self, path: &str) -> bool {
        let mut all = Modes::NONE;
        if let Some(path) = self.paths.find(path) {
            self.for_each_holder(path, |_, modes| all = all | modes);
        }
        all.intersects(Modes::PERSISTENT)
    }

    /// Exempts the present and future watches of a connection from [`trigger`](Self::trigger), or ends that.
    pub fn set_suspended(&mut self, connection: ConnId, is_suspended: bool) {
        if is_suspended {
            self.suspended.insert(connection);
        } else {
            self.suspended.remove(&connection);
        }
    }

    /// Triggers the watches of one connection. Returns whether it gets the event.
    pub fn trigger_for(&mut self, connection: ConnId, event: EventType, path: &str) -> bool {
        let Some(&watcher) = self.by_connection.get(&connection) else { return false };
        let held =
            |path, modes| self.paths.find(path).filter(|&id| self.modes(id, watcher).intersects(modes));
        if let Some(id) = held(path, Modes::triggered_by(event)) {
            self.take(id, watcher, Modes::consumed_by(event));
            return true;
        }
        let may_be_below = event != EventType::NodeChildrenChanged;
        may_be_below && self.ancestors(path).any(|ancestor| held(ancestor, Modes::RECURSIVE).is_some())
    }

    /// Returns the nearest ancestor of `path` on which the connection has a recursive watch.
    pub fn recursive_above<'p>(&self, connection: ConnId, path: &'p str) -> Option<&'p str> {
        self.ancestors(path)
            .find(|ancestor| self.holds(connection, ancestor, WatcherKind::PersistentRecursive))
    }

    /// The ancestors of a path that may have a recursive watch, nearest first. Hashing all would be quadratic in the depth.
    fn ancestors<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        self.recursive.range(..path.len()).rev().filter_map(|(&len, _)| {
            let (ancestor, rest) = path.split_at_checked(len)?;
            (ancestor == "/" || len > 0 && rest.starts_with('/')).then_some(ancestor)
        })
    }

    /// Collects the connections that have any of `modes` on a path, and separately those of them with a one-shot watch.
    fn collect(
        &self,
        path: PathId,
        modes: Modes,
        one_shot: &mut SmallVec<WatcherId, 8>,
        connections: &mut Vec<ConnId>,
    ) {
        if modes == Modes::RECURSIVE
            && matches!(self.paths.get(path), Holders::Many(at) if !self.popular.has_recursive(*at))
        {
            return;
        }
        self.for_each_holder(path, |id, held| {
            let watcher = &self.watchers[id as usize];
            if held.intersects(modes) && !watcher.is_closed && !self.suspended.contains(&watcher.connection) {
                if held.intersects(Modes::DATA | Modes::CHILD) {
                    one_shot.push(id);
                }
                connections.push(watcher.connection);
            }
        });
    }

    #[inline]
    fn for_each_holder(&self, path: PathId, mut visit: impl FnMut(WatcherId, Modes)) {
        match self.paths.get(path) {
            Holders::Empty => {}
            Holders::One(watcher, hold) => visit(*watcher, hold.modes),
            Holders::Many(at) => match &self.shared[*at] {
                Shared::Listed(holds) => holds.iter().for_each(|(&watcher, hold)| visit(watcher, hold.modes)),
                Shared::Crowd(crowd) => crowd.iter().for_each(|(watcher, modes)| visit(watcher, modes)),
            },
        }
    }

    /// Whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Watches as ZooKeeper's `zk_watch_count` counts them: entries of both tables.
    pub fn count(&self) -> usize {
        self.entries
    }

    /// Estimated memory of all watches.
    pub fn bytes(&self) -> usize {
        self.paths.bytes() + (self.count() - self.crowds.watches) * WATCH_BYTES + self.crowds.bytes
    }

    /// The number of paths that a connection watches.
    pub fn paths_of(&self, connection: ConnId) -> usize {
        self.by_connection.get(&connection).map_or(0, |&watcher| self.watchers[watcher as usize].len())
    }

    /// The paths that a connection watches, with their modes.
    pub fn watches_of(&self, connection: ConnId) -> impl Iterator<Item = (String, Modes)> {
        self.by_connection.get(&connection).into_iter().flat_map(move |&watcher| {
            self.path_ids(watcher).map(move |path| (self.paths.text(path), self.modes(path, watcher)))
        })
    }

    /// Estimates from a sample how many of a connection's paths satisfy `holds`. `None` if it has only few.
    pub fn estimate(&self, connection: ConnId, holds: impl Fn(&str) -> bool) -> Option<usize> {
        const SAMPLE: usize = 32;
        let watcher = *self.by_connection.get(&connection)?;
        let len = self.watchers[watcher as usize].len();
        // The square keeps the sample from following a period in the client's paths.
        let sample =
            (0..SAMPLE).filter_map(|at| self.nth_path(watcher, (at * len / SAMPLE + at * at % 29) % len));
        let holding = || sample.filter(|&path| holds(&self.paths.text(path))).count();
        (len >= SAMPLE * SAMPLE / 2).then(|| len * holding() / SAMPLE)
    }

    /// Returns every watch as connection, path and modes.
    pub fn watches(&self) -> impl Iterator<Item = (ConnId, String, Modes)> {
        self.watchers.iter().filter(|(_, watcher)| !watcher.is_closed).flat_map(move |(id, watcher)| {
            let id = id as WatcherId;
            self.path_ids(id)
                .map(move |path| (watcher.connection, self.paths.text(path), self.modes(path, id)))
        })
    }

    /// Returns the connections that are notified of changes to `path`, each with its watched path, which may be an
    /// ancestor.
    pub fn watchers_of<'p>(&self, path: &'p str) -> Vec<(ConnId, &'p str, Modes)> {
        let mut all = Vec::new();
        for watched in [path].into_iter().chain(self.ancestors(path)) {
            let Some(id) = self.paths.find(watched) else { continue };
            let modes = if watched == path { Modes::ALL } else { Modes::RECURSIVE };
            self.for_each_holder(id, |watcher, held| {
                let Watcher { connection, is_closed, .. } = self.watchers[watcher as usize];
                if held.intersects(modes) && !is_closed {
                    all.push((connection, watched, Modes(held.0 & modes.0)));
                }
            });
        }
        all
    }

    /// Scans up to `most` path ids from `cursor`, and fewer if the paths are long. Returns the paths with at least `least` watchers, and the next
    /// cursor.
    pub fn most_watched(&self, cursor: u32, most: u32, least: usize) -> (Vec<(String, usize)>, Option<u32>) {
        let next = cursor.saturating_add(most);
        let watcher_count = |id: PathId| match self.paths.get(id) {
            Holders::Empty => 0,
            Holders::One(..) => 1,
            Holders::Many(at) => self.shared[*at].len(),
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        for id in (cursor..self.paths.id_limit().min(next)).filter(|&id| watcher_count(id) >= least.max(1)) {
            if bytes >= most as usize * scan::BYTES_PER_VISIT {
                return (found, Some(id));
            }
            let path = self.paths.text(id);
            bytes += path.len();
            found.push((path, watcher_count(id)));
        }
        (found, (next < self.paths.id_limit()).then_some(next))
    }

    /// The modes of a watcher on a path, which may be none.
    fn modes(&self, path: PathId, watcher: WatcherId) -> Modes {
        match self.paths.get(path) {
            Holders::One(holder, hold) if *holder == watcher => hold.modes,
            Holders::Empty | Holders::One(..) => Modes::NONE,
            Holders::Many(at) => self.shared[*at].modes(watcher),
        }
    }

    /// The hold of a watcher on a path without a crowd.
    #[inline]
    fn hold_mut(&mut self, path: PathId, watcher: WatcherId) -> Option<&mut Hold> {
        match self.paths.get_mut(path) {
            Holders::One(holder, hold) if *holder == watcher => Some(hold),
            Holders::Empty | Holders::One(..) => None,
            Holders::Many(at) => self.shared[*at].holds_mut().get_mut(&watcher),
        }
    }

    fn put(&mut self, path: PathId, watcher: WatcherId, hold: Hold) {
        let holders = self.paths.get_mut(path);
        match *holders {
            Holders::Empty => {
                *holders = Holders::One(watcher, hold);
                self.filter.count_path(self.paths.parts(path), 1);
            }
            Holders::One(first, its) => {
                let both = [(first, its), (watcher, hold)].into_iter().collect();
                let at = self.shared.insert(Shared::Listed(both));
                self.popular.start(at as usize, its.modes);
                *holders = Holders::Many(at);
            }
            Holders::Many(at) => {
                self.shared[at].holds_mut().insert(watcher, hold);
            }
        }
    }

    /// Removes `modes` from a watcher's watches on a path, and drops the path if no watch remains.
    fn take(&mut self, path: PathId, watcher: WatcherId, modes: Modes) {
        let (before, list_index, is_last) = match self.paths.get_mut(path) {
            Holders::One(holder, hold) if *holder == watcher => {
                let before = hold.modes;
                hold.modes = before.without(modes);
                (before, Some(hold.at()), true)
            }
            Holders::Empty | Holders::One(..) => return,
            &mut Holders::Many(at) => match &mut self.shared[at] {
                Shared::Listed(holds) => {
                    let Some(hold) = take_listed(holds, watcher, modes) else { return };
                    (hold.modes, Some(hold.at()), holds.is_empty())
                }
                Shared::Crowd(_) => {
                    let before = self.change_in_crowd(at, watcher, |held| held.without(modes));
                    (before, None, self.shared[at].len() == 0)
                }
            },
        };
        let after = before.without(modes);
        self.recount(path, watcher, before, after);
        if !after.is_empty() {
            return;
        }
        if let Some(at) = list_index {
            self.unlist(watcher, at);
        }
        let holder = &self.watchers[watcher as usize];
        if !holder.is_closed && holder.len() == 0 {
            let connection = self.watchers.remove(watcher as usize).connection;
            self.by_connection.remove(&connection);
        }
        if is_last {
            self.filter.count_path(self.paths.parts(path), -1);
            if let Holders::Many(at) = self.paths.remove(path) {
                self.shared.remove(at);
            }
        }
    }

    /// Removes the path at an index from a watcher's list.
    #[inline(always)]
    fn unlist(&mut self, watcher: WatcherId, at: usize) {
        let list = &mut self.watchers[watcher as usize].listed;
        list.swap_remove(at);
        if list.capacity() > KEPT_LIST && list.len() < list.capacity() / 8 {
            list.shrink_to(2 * list.len());
        }
        if let Some(&moved) = list.get(at) {
            let hold = self.hold_mut(moved, watcher).expect("the path is in the watcher's list");
            *hold = Hold::new(at, hold.modes);
        }
    }

    #[inline(always)]
    fn recount(&mut self, path: PathId, watcher: WatcherId, before: Modes, after: Modes) {
        let data_paths = &mut self.watchers[watcher as usize].data_paths;
        *data_paths = *data_paths + u32::from(after.is_data()) - u32::from(before.is_data());
        self.entries = self.entries + after.entries() - before.entries();
        if self.is_unscanned(path) {
            self.count_unscanned(watcher, before, after);
        }
        if Modes(before.0 ^ after.0).intersects(Modes::PERSISTENT | Modes::RECURSIVE) {
            self.recount_persistent(path, before, after);
        }
    }

    #[inline(never)]
    fn recount_persistent(&mut self, path: PathId, before: Modes, after: Modes) {
        self.count_popular(path, before, after);
        let [was_recursive, is_recursive] = [before, after].map(|modes| modes.intersects(Modes::RECURSIVE));
        if was_recursive != is_recursive {
            let text = self.paths.text(path);
            self.filter.count_subtree(&text, if is_recursive { 1 } else { -1 });
            let len = text.len();
            let count = self.recursive.entry(len).or_default();
            *count = if is_recursive { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.recursive.remove(&len);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventType::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_ancestors_with_the_length_of_a_recursive_watch_are_looked_up() {
        let mut table = WatchTable::default();
        ["", "/", "/b", "/bb", "/b/b/b"]
            .into_iter()
            .for_each(|path| table.add(ConnId(0), path, Modes::RECURSIVE));
        assert!(table.ancestors(&"/a".repeat(100)).eq(["/a/a/a", "/a", "/"]));
        assert!(table.ancestors("/ä").eq(["/"]) && table.ancestors("/").next().is_none());
        table.remove_connection(ConnId(0));
        assert!(table.recursive.is_empty());
    }

    fn fired(table: &mut WatchTable, event: EventType, path: &str) -> Vec<u32> {
        let mut notified = vec![];
        table.trigger(event, path, &mut notified);
        notified.sort_unstable();
        notified.into_iter().map(|c| c.0).collect()
    }

    #[test]
    fn watchers_of_a_path_are_found_there_and_above() {
        let mut table = WatchTable::default();
        let (a, b, c) = (ConnId(1), ConnId(2), ConnId(3));
        table.add(a, "/p/x", Modes::DATA);
        table.add(b, "/p/x", Modes::CHILD | Modes::RECURSIVE);
        table.add(b, "/p", Modes::DATA);
        table.add(c, "/", Modes::RECURSIVE | Modes::DATA);
        let mut watchers = table.watchers_of("/p/x");
        watchers.sort_by_key(|&(connection, ..)| connection);
        let expected = [
            (a, "/p/x", Modes::DATA),
            (b, "/p/x", Modes::CHILD | Modes::RECURSIVE),
            (c, "/", Modes::RECURSIVE),
        ];
        assert_eq!(watchers, expected);
        assert_eq!(table.watchers_of("/").len(), 1);
        assert_eq!(table.watchers_of("/q/r"), [(c, "/", Modes::RECURSIVE)]);
        table.remove_connection(a);
        assert_eq!(table.watchers_of("/p/x").len(), 2);

        let (mut cursor, mut most_watched) = (Some(0), Vec::new());
        while let Some(from) = cursor {
            let (more, next) = table.most_watched(from, 1, 1);
            most_watched.extend(more);
            cursor = next;
        }
        most_watched.sort();
        assert_eq!(most_watched, [("/".to_owned(), 1), ("/p".to_owned(), 1), ("/p/x".to_owned(), 1)]);
        table.add(a, "/p/x", Modes::DATA);
        assert_eq!(table.most_watched(0, 100, 2), (vec![("/p/x".to_owned(), 2)], None));
    }

    #[test]
    fn all_watches_but_those_of_children_count_as_data_watches() {
        let all = [Modes::DATA, Modes::CHILD, Modes::PERSISTENT, Modes::RECURSIVE];
        assert_eq!(all.map(Modes::is_data), [true, false, true, true]);
    }

    #[test]
    fn a_watched_path_takes_no_more_than_it_must() {
        assert_eq!(size_of::<paths::Entry<Holders>>(), 40);
    }

    #[test]
    fn watches_of_a_closed_connection_are_inactive_and_removed_incrementally() {
        let mut table = WatchTable::default();
        let count = 2 * SWEEP_BATCH + 10;
        for i in 0..count {
            table.add(A, &format!("/x/{i}"), Modes::PERSISTENT);
            table.add(B, &format!("/x/{i}"), Modes::DATA);
        }
        table.add(A, "/", Modes::RECURSIVE);
        table.remove_connection(A);
        assert!(!table.is_swept());
        assert!(!table.holds(A, "/x/0", WatcherKind::Any) && table.holds(B, "/x/0", WatcherKind::Any));
        assert_eq!(fired(&mut table, NodeDataChanged, "/x/0"), [2]);
        assert_eq!(fired(&mut table, NodeDataChanged, "/x/0"), [0; 0]);
        // The connection id is reused.
        table.add(A, "/x/1", Modes::CHILD);
        assert_eq!(fired(&mut table, NodeChildrenChanged, "/x/1"), [1]);
        assert_eq!(table.watches().filter(|(_, _, modes)| modes.is_data()).count(), count - 1);
        for _ in 0..2 {
            assert!(!table.is_swept());
            table.sweep();
        }
        assert!(table.is_swept());
        assert_eq!(table.count(), count - 1);
        table.remove_connection(B);
        while !table.is_swept() {
            table.sweep();
        }
        assert!(
            table.is_empty()
                && table.paths.is_empty()
                && table.watchers.is_empty()
                && table.shared.is_empty()
        );
    }

    #[test]
    fn many_connections_that_end_at_once_leave_most_watches_to_the_sweep() {
        let mut table = WatchTable::default();
        for path in (0..2 * SWEEP_BATCH).map(|i| format!("/{i}")) {
            (0..50).for_each(|id| table.add(ConnId(id), &path, Modes::DATA));
        }
        let before = table.count();
        (0..50).for_each(|id| table.remove_connection(ConnId(id)));
        assert!(before - table.count() < 10 * SWEEP_BATCH);
        assert_eq!(table.watches().count(), 0);
    }

    #[test]
    fn a_large_table_that_has_become_empty_is_freed_by_the_sweep() {
        let mut table = WatchTable::default();
        let paths = || (0..70_000).map(|i| format!("/{i}"));
        paths().for_each(|path| table.add(A, &path, Modes::DATA));
        assert!(paths().all(|path| table.remove(A, &path, WatcherKind::Any)));
        table.add(A, "/x", Modes::DATA);
        for _ in 0..2 {
            assert!(!table.is_swept());
            table.sweep();
        }
        assert!(table.is_swept() && table.holds(A, "/x", WatcherKind::Data));
    }

    const A: ConnId = ConnId(1);
    const B: ConnId = ConnId(2);

    #[test]
    fn one_shot_watches_fire_once() {
        let mut table = WatchTable::default();
        table.add(A, "/x", Modes::DATA);
        table.add(A, "/x", Modes::CHILD);
        assert_eq!(fired(&mut table, NodeDataChanged, "/x"), [1]);
        assert_eq!(fired(&mut table, NodeDataChanged, "/x"), [0; 0]);
        assert_eq!(fired(&mut table, NodeDeleted, "/x"), [1]);
        assert!(table.is_empty());
        assert!(table.paths.is_empty());
    }

    #[test]
    fn a_deletion_fires_once_and_consumes_both_kinds_of_watch() {
        let mut table = WatchTable::default();
        table.add(A, "/x", Modes::DATA | Modes::CHILD);
        assert_eq!(fired(&mut table, NodeDeleted, "/x"), [1]);
        assert!(table.is_empty());
    }

    /// Fires 300,000 watches on one path, a few of them persistent. A quadratic algorithm would take minutes.
    #[test]
    fn a_path_with_very_many_watchers_fires_once_for_each_and_keeps_those_that_stay() {
        let mut table = WatchTable::default();
        let everybody: Vec<u32> = (0..300_000).collect();
        for &i in &everybody {
            table.add(ConnId(i), "/x", Modes::DATA);
        }
        let staying: Vec<u32> = everybody.iter().copied().step_by(1_000).collect();
        for &i in &staying {
            table.add(ConnId(i), "/x", Modes::PERSISTENT);
        }
        assert_eq!(fired(&mut table, NodeDataChanged, "/x"), everybody);
        // A persistent one is in both of ZooKeeper's tables.
        assert_eq!(table.count(), 2 * staying.len());
        assert_eq!(fired(&mut table, NodeDataChanged, "/x"), staying);
        for &i in &staying {
            table.remove_connection(ConnId(i));
        }
        assert!(table.is_empty() && table.paths.is_empty());
    }

    #[test]
    fn recursive_watches_fire_for_descendants_but_not_for_child_events() {
        let mut table = WatchTable::default();
        table.add(A, "/", Modes::RECURSIVE);
        table.add(B, "/x", Modes::RECURSIVE | Modes::DATA);
        assert_eq!(fired(&mut table, NodeCreated, "/x/y/z"), [1, 2]);
        assert_eq!(fired(&mut table, NodeDataChanged, "/x"), [1, 2]);
        assert_eq!(fired(&mut table, NodeChildrenChanged, "/x"), [0; 0]);
        assert_eq!(fired(&mut table, NodeCreated, "/xy"), [1]);
        table.add(A, "/x", Modes::CHILD);
        assert_eq!(fired(&mut table, NodeChildrenChanged, "/x"), [1]);
        table.add(A, "/x/y", Modes::RECURSIVE);
        assert_eq!(fired(&mut table, NodeCreated, "/x/y/z"), [1, 2]);
    }

    #[test]
    fn persistent_watches_stay_and_cover_children() {
        let mut table = WatchTable::default();
        table.add(A, "/x", Modes::PERSISTENT);
        for event in [NodeCreated, NodeDataChanged, NodeChildrenChanged, NodeDeleted, NodeCreated] {
            assert_eq!(fired(&mut table, event, "/x"), [1]);
        }
        assert!(!table.remove(A, "/x", WatcherKind::Data));
        assert!(table.remove(A, "/x", WatcherKind::Persistent));
        assert!(!table.remove(A, "/x", WatcherKind::Any));
    }

    /// Entries (connection, path, mode) in a plain list, as ZooKeeper's documentation describes them.
    #[derive(Default)]
    struct Model(Vec<(ConnId, String, Modes)>);

    impl Model {
        fn trigger(&mut self, event: EventType, path: &str) -> Vec<u32> {
            let is_ancestor = |of: &str| path != of && (of == "/" || path.starts_with(&format!("{of}/")));
            let mut told: Vec<u32> = vec![];
            let mut kept = vec![];
            for (connection, at, mode) in self.0.drain(..) {
                let data = event != NodeChildrenChanged;
                let child = matches!(event, NodeChildrenChanged | NodeDeleted);
                let exact = at == path;
                let hit = match mode {
                    Modes::DATA => exact && data,
                    Modes::CHILD => exact && child,
                    Modes::PERSISTENT => exact,
                    _ => data && (exact || is_ancestor(&at)),
                };
                if hit {
                    told.push(connection.0);
                }
                if !hit || mode == Modes::PERSISTENT || mode == Modes::RECURSIVE {
                    kept.push((connection, at, mode));
                }
            }
            self.0 = kept;
            told.sort_unstable();
            told.dedup();
            told
        }

        /// ZooKeeper has one table of (connection, path) pairs for data watches and one for child watches.
        fn count(&self) -> usize {
            let table = |of: &[Modes]| {
                let entries = self.0.iter().filter(|(.., mode)| of.contains(mode));
                entries.map(|(connection, path, _)| (connection.0, path)).collect::<BTreeSet<_>>().len()
            };
            table(&[Modes::DATA, Modes::PERSISTENT, Modes::RECURSIVE])
                + table(&[Modes::CHILD, Modes::PERSISTENT])
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_plain_list(
            steps in prop::collection::vec((0u8..8, 0u32..4, 0usize..6, 0u8..4), 1..200)
        ) {
            let paths = ["/", "/a", "/a/b", "/a/b/c", "/ab", "/z"];
            let mut table = WatchTable::default();
            let mut model = Model::default();
            for (what, connection, path, mode) in steps {
                let (connection, path, mode) = (ConnId(connection), paths[path], Modes(1 << mode));
                let events = [NodeCreated, NodeDeleted, NodeDataChanged, NodeChildrenChanged];
                match what {
                    0..=3 => {
                        table.add(connection, path, mode);
                        if !model.0.iter().any(|(c, p, m)| (*c, &**p, *m) == (connection, path, mode)) {
                            model.0.push((connection, path.into(), mode));
                        }
                    }
                    4..=5 => {
                        let event = events[mode.0.trailing_zeros() as usize];
                        prop_assert_eq!(fired(&mut table, event, path), model.trigger(event, path));
                    }
                    6 => {
                        let removed = table.remove(connection, path, WatcherKind::Any);
                        let before = model.0.len();
                        model.0.retain(|(c, p, _)| (*c, &**p) != (connection, path));
                        prop_assert_eq!(removed, before != model.0.len());
                    }
                    _ => {
                        table.remove_connection(connection);
                        model.0.retain(|(c, ..)| *c != connection);
                    }
                }
                prop_assert_eq!(table.count(), model.count());
            }
        }
    }
}
