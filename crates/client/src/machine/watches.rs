//! The client's watches: which of them an event concerns, and which must be set again on a new connection.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ostler_types::{EventType, WatcherKind, Xid, Zxid};
use ostler_wire::{Request, SetWatches};

/// Identifies a watcher. Chosen by the submitter of the request that sets the watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// The events that trigger a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WatchKind {
    /// Once: a znode that exists is changed or deleted.
    Data,
    /// Once: a missing znode is created.
    Exist,
    /// Once: a child is created or deleted, or the znode itself is deleted.
    Child,
    /// Until removed: all events of one znode.
    Persistent,
    /// Until removed: all events of a znode and everything below it, except "children changed".
    PersistentRecursive,
}

impl WatchKind {
    const ALL: [WatchKind; 5] = [
        WatchKind::Data,
        WatchKind::Exist,
        WatchKind::Child,
        WatchKind::Persistent,
        WatchKind::PersistentRecursive,
    ];

    /// Whether the watch is gone once it has fired.
    pub fn is_one_shot(self) -> bool {
        matches!(self, WatchKind::Data | WatchKind::Exist | WatchKind::Child)
    }

    /// The server's name for this kind. Servers do not distinguish `Data` from `Exist`.
    pub(super) fn at_server(self) -> WatcherKind {
        match self {
            WatchKind::Data | WatchKind::Exist => WatcherKind::Data,
            WatchKind::Child => WatcherKind::Children,
            WatchKind::Persistent => WatcherKind::Persistent,
            WatchKind::PersistentRecursive => WatcherKind::PersistentRecursive,
        }
    }

    /// Whether removing `kind` at the server removes this watch.
    fn is_removed_by(self, kind: WatcherKind) -> bool {
        kind == WatcherKind::Any || kind == self.at_server()
    }
}

/// All watchers that wait for the same events.
#[derive(Debug, Default)]
struct Watch {
    watchers: Vec<WatcherId>,
    /// `None` while the current connection has the watch. Otherwise it must be set again, and this is the last
    /// transaction whose events cannot be missing.
    since: Option<Zxid>,
}

/// Watches to set with one request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) watches: Vec<(WatchKind, String)>,
    since: Zxid,
}

impl Batch {
    /// Splits the batch, if it has more than one watch.
    pub(super) fn halves(mut self) -> Result<[Batch; 2], Batch> {
        if self.watches.len() < 2 {
            return Err(self);
        }
        let rest = self.watches.split_off(self.watches.len() / 2);
        let since = self.since;
        Ok([self, Batch { watches: rest, since }])
    }

    /// The request, without its xid. The newer operation is used for persistent watches only, so that old servers
    /// accept the others.
    pub(super) fn request(&self) -> (ostler_wire::OpCode, Vec<u8>) {
        let of = |wanted: WatchKind| -> Vec<Cow<'_, str>> {
            let watches = self.watches.iter().filter(|(kind, _)| *kind == wanted);
            watches.map(|(_, path)| Cow::Borrowed(path.as_str())).collect()
        };
        let one_shot = SetWatches {
            relative_zxid: self.since,
            data: of(WatchKind::Data),
            exist: of(WatchKind::Exist),
            child: of(WatchKind::Child),
        };
        let (persistent, persistent_recursive) =
            (of(WatchKind::Persistent), of(WatchKind::PersistentRecursive));
        let request = if persistent.is_empty() && persistent_recursive.is_empty() {
            Request::SetWatches(one_shot)
        } else {
            Request::SetWatches2 { one_shot, persistent, persistent_recursive }
        };
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        (request.op(), frame)
    }
}

/// All watches of a client, by kind and by path at the server.
#[derive(Debug, Default)]
pub(super) struct Watches {
    by_path: [BTreeMap<String, Watch>; 5],
    by_watcher: BTreeMap<WatcherId, Watcher>,
}

#[derive(Debug)]
struct Watcher {
    kind: WatchKind,
    path: String,
    /// Whether a reconnect is not reported if the server replays the events.
    is_resumable: bool,
}

impl Watches {
    /// Adds a watcher after the current connection has set its watch.
    pub(super) fn set(&mut self, watcher: WatcherId, kind: WatchKind, path: &str) {
        let watch = self.by_path[kind as usize].entry(path.to_owned()).or_default();
        watch.watchers.push(watcher);
        // If the watch is still waiting to be set again, it stays in its batch: the earlier watchers may have missed
        // something.
        self.by_watcher.insert(watcher, Watcher { kind, path: path.to_owned(), is_resumable: false });
    }

    pub(super) fn make_resumable(&mut self, watcher: WatcherId) {
        self.by_watcher.entry(watcher).and_modify(|watcher| watcher.is_resumable = true);
    }

    pub(super) fn is_resumable(&self, watcher: WatcherId) -> bool {
        self.by_watcher.get(&watcher).is_some_and(|watcher| watcher.is_resumable)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_watcher.is_empty()
    }

    /// The watchers that an event concerns, each once. Watches that fire once are removed.
    pub(super) fn fire(&mut self, event: EventType, path: &str) -> Vec<WatcherId> {
        let mut concerned = Vec::new();
        let once: &[WatchKind] = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => &[WatchKind::Data, WatchKind::Exist],
            EventType::NodeDeleted => &[WatchKind::Data, WatchKind::Exist, WatchKind::Child],
            EventType::NodeChildrenChanged => &[WatchKind::Child],
        };
        for &kind in once {
            if let Some(watch) = self.by_path[kind as usize].remove(path) {
                for watcher in watch.watchers {
                    self.by_watcher.remove(&watcher);
                    concerned.push(watcher);
                }
            }
        }
        // Watchers of a watch that is not restored yet get no event. They are first notified that events may be
        // missing.
        let is_set = |watch: &&Watch| watch.since.is_none();
        if let Some(watch) = self.by_path[WatchKind::Persistent as usize].get(path).filter(is_set) {
            concerned.extend(&watch.watchers);
        }
        let recursive = &self.by_path[WatchKind::PersistentRecursive as usize];
        if event != EventType::NodeChildrenChanged && !recursive.is_empty() {
            for ancestor in ancestors(path) {
                if let Some(watch) = recursive.get(ancestor).filter(is_set) {
                    concerned.extend(&watch.watchers);
                }
            }
        }
        concerned
    }

    /// Whether a watcher still waits for events.
    pub(super) fn has(&self, watcher: WatcherId) -> bool {
        self.by_watcher.contains_key(&watcher)
    }

    /// Removes a watcher. Returns its watch if this was the last watcher and the server must remove the watch too.
    pub(super) fn forget(&mut self, watcher: WatcherId) -> Option<(WatcherKind, String)> {
        let Watcher { kind, path, .. } = self.by_watcher.remove(&watcher)?;
        let watches = &mut self.by_path[kind as usize];
        let watch = watches.get_mut(&path)?;
        watch.watchers.retain(|&other| other != watcher);
        if !watch.watchers.is_empty() {
            return None;
        }
        watches.remove(&path);
        let at_server = kind.at_server();
        let others = WatchKind::ALL.into_iter().filter(|other| other.at_server() == at_server);
        let still_wanted = others.into_iter().any(|other| self.by_path[other as usize].contains_key(&path));
        (!still_wanted).then_some((at_server, path))
    }

    /// Forgets watches that the server has removed. Returns their watchers.
    pub(super) fn removed(&mut self, kind: WatcherKind, path: &str) -> Vec<WatcherId> {
        let mut ended = Vec::new();
        for own in WatchKind::ALL.into_iter().filter(|own| own.is_removed_by(kind)) {
            if let Some(watch) = self.by_path[own as usize].remove(path) {
                ended.extend(watch.watchers);
            }
        }
        ended.iter().for_each(|watcher| drop(self.by_watcher.remove(watcher)));
        ended
    }

    /// Marks all watches as lost with the connection. `seen` is the last transaction whose events must have arrived on
    /// it.
    pub(super) fn disarm(&mut self, seen: Zxid) {
        for watch in self.by_path.iter_mut().flat_map(BTreeMap::values_mut) {
            watch.since.get_or_insert(seen);
        }
    }

    /// The watches that must be set again, in requests of at most about `limit` bytes.
    pub(super) fn to_arm(&self, limit: usize) -> Vec<Batch> {
        let mut by_since: BTreeMap<Zxid, Vec<(WatchKind, &String)>> = BTreeMap::new();
        for kind in WatchKind::ALL {
            for (path, watch) in &self.by_path[kind as usize] {
                if let Some(since) = watch.since {
                    by_since.entry(since).or_default().push((kind, path));
                }
            }
        }
        let mut batches = Vec::new();
        for (since, watches) in by_since {
            let mut batch = Batch { watches: Vec::new(), since };
            let mut bytes = 0;
            for (kind, path) in watches {
                // The length field and the path.
                let more = 4 + path.len();
                if bytes + more > limit && !batch.watches.is_empty() {
                    batches.push(std::mem::replace(&mut batch, Batch { watches: Vec::new(), since }));
                    bytes = 0;
                }
                bytes += more;
                batch.watches.push((kind, path.clone()));
            }
            batches.push(batch);
        }
        batches
    }

    /// Records that the server has restored a batch. Returns the watchers of persistent watches, for which setWatches
    /// reports no missed events.
    pub(super) fn armed(&mut self, batch: &[(WatchKind, String)]) -> Vec<WatcherId> {
        let mut missed = Vec::new();
        for (kind, path) in batch {
            // The watch may have fired or been forgotten since, and perhaps been set anew.
            let Some(watch) = self.by_path[*kind as usize].get_mut(path) else { continue };
            if watch.since.take().is_some() && !kind.is_one_shot() {
                missed.extend(&watch.watchers);
            }
        }
        missed
    }

    /// Forgets a batch that the server refused to set again. Returns its watchers.
    pub(super) fn refused(&mut self, batch: &[(WatchKind, String)]) -> Vec<WatcherId> {
        let mut ended = Vec::new();
        for (kind, path) in batch {
            if let Some(watch) = self.by_path[*kind as usize].remove(path) {
                ended.extend(watch.watchers);
            }
        }
        ended.iter().for_each(|watcher| drop(self.by_watcher.remove(watcher)));
        ended
    }

    /// Forgets everything. Returns all watchers.
    pub(super) fn end(&mut self) -> Vec<WatcherId> {
        self.by_path = Default::default();
        std::mem::take(&mut self.by_watcher).into_keys().collect()
    }

    /// Number of watches that fire once, and of persistent ones.
    pub(super) fn count(&self) -> (usize, usize) {
        let count = |one_shot| {
            let kinds = WatchKind::ALL.into_iter().filter(|kind| kind.is_one_shot() == one_shot);
            kinds.map(|kind| self.by_path[kind as usize].len()).sum()
        };
        (count(true), count(false))
    }
}

/// The path and all its ancestors, the path itself first.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| match path.rfind('/') {
        Some(0) if path.len() > 1 => Some("/"),
        Some(0) | None => None,
        Some(at) => Some(&path[..at]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: WatcherId = WatcherId(1);
    const B: WatcherId = WatcherId(2);
    const C: WatcherId = WatcherId(3);
    const D: WatcherId = WatcherId(4);

    #[test]
    fn ancestors_begin_with_the_path_itself() {
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b/c", "/a/b", "/a", "/"]);
        assert_eq!(ancestors("/").collect::<Vec<_>>(), ["/"]);
    }

    #[test]
    fn each_event_reaches_the_kinds_of_watch_that_wait_for_it() {
        use EventType::*;
        let kinds = WatchKind::ALL;
        let told = |event, path| {
            let mut watches = Watches::default();
            for (id, kind) in kinds.into_iter().enumerate() {
                watches.set(WatcherId(id as u64), kind, "/a");
            }
            watches.fire(event, path).into_iter().map(|id| kinds[id.0 as usize]).collect::<Vec<_>>()
        };
        use WatchKind::*;
        assert_eq!(told(NodeCreated, "/a"), [Data, Exist, Persistent, PersistentRecursive]);
        assert_eq!(told(NodeDataChanged, "/a"), [Data, Exist, Persistent, PersistentRecursive]);
        assert_eq!(told(NodeDeleted, "/a"), [Data, Exist, Child, Persistent, PersistentRecursive]);
        assert_eq!(told(NodeChildrenChanged, "/a"), [Child, Persistent]);
        assert_eq!(told(NodeCreated, "/a/b/c"), [PersistentRecursive]);
        assert_eq!(told(NodeChildrenChanged, "/a/b"), []);
        assert_eq!(told(NodeCreated, "/ab"), []);
        assert_eq!(told(NodeCreated, "/"), []);
    }

    #[test]
    fn one_shot_watches_fire_once_and_the_others_stay() {
        let mut watches = Watches::default();
        watches.set(A, WatchKind::Data, "/a");
        watches.set(B, WatchKind::Data, "/a");
        watches.set(C, WatchKind::Persistent, "/a");
        assert_eq!(watches.fire(EventType::NodeDataChanged, "/a"), [A, B, C]);
        assert_eq!(watches.fire(EventType::NodeDataChanged, "/a"), [C]);
        assert_eq!(watches.count(), (0, 1));
        assert_eq!(watches.end(), [C]);
    }

    #[test]
    fn removing_the_last_watcher_removes_the_watch_at_the_server() {
        let mut watches = Watches::default();
        watches.set(A, WatchKind::Data, "/a");
        watches.set(B, WatchKind::Exist, "/a");
        watches.set(C, WatchKind::Child, "/a");
        assert_eq!(watches.forget(C), Some((WatcherKind::Children, "/a".to_owned())));
        // The server has one watch for both.
        assert_eq!(watches.forget(A), None);
        assert_eq!(watches.forget(B), Some((WatcherKind::Data, "/a".to_owned())));
        assert_eq!(watches.forget(B), None);
    }

    #[test]
    fn removal_at_the_server_ends_all_watches_of_that_kind() {
        let mut watches = Watches::default();
        watches.set(A, WatchKind::Data, "/a");
        watches.set(B, WatchKind::Persistent, "/a");
        watches.set(C, WatchKind::Child, "/b");
        assert_eq!(watches.removed(WatcherKind::Data, "/a"), [A]);
        assert_eq!(watches.removed(WatcherKind::Any, "/a"), [B]);
        assert_eq!(watches.removed(WatcherKind::Any, "/a"), []);
        assert_eq!(watches.end(), [C]);
    }

    #[test]
    fn watches_are_set_again_from_where_each_was_last_current() {
        let mut watches = Watches::default();
        watches.set(A, WatchKind::Data, "/a");
        watches.set(B, WatchKind::PersistentRecursive, "/b");
        assert_eq!(watches.to_arm(1000), []);
        watches.disarm(Zxid(5));
        let both = [(WatchKind::Data, "/a".to_owned()), (WatchKind::PersistentRecursive, "/b".to_owned())];
        assert_eq!(watches.to_arm(1000), [Batch { watches: both.to_vec(), since: Zxid(5) }]);
        // Too long for one request.
        let batches = watches.to_arm(6);
        assert_eq!(batches.iter().map(|batch| batch.watches.len()).collect::<Vec<_>>(), [1, 1]);
        // The first batch is set and the second is not when that connection is lost too.
        assert_eq!(watches.armed(&both[..1]), []);
        watches.set(C, WatchKind::Child, "/c");
        watches.disarm(Zxid(9));
        let batches = watches.to_arm(1000);
        assert_eq!(
            batches.iter().map(|batch| (batch.since, batch.watches.len())).collect::<Vec<_>>(),
            [(Zxid(5), 1), (Zxid(9), 2)]
        );
        assert_eq!(batches[0].watches, both[1..]);
        // A persistent watch gets no events until it is restored. It is then notified that events may be missing.
        assert_eq!(watches.fire(EventType::NodeCreated, "/b/x"), []);
        assert_eq!(watches.armed(&batches[0].watches), [B]);
        assert_eq!(watches.fire(EventType::NodeCreated, "/b/x"), [B]);
        assert_eq!(watches.armed(&batches[1].watches), []);
        // A watcher added after the loss of the connection has missed nothing.
        watches.disarm(Zxid(10));
        let [batch] = &watches.to_arm(1000)[..] else { panic!() };
        watches.forget(B);
        watches.set(D, WatchKind::PersistentRecursive, "/b");
        assert_eq!(watches.armed(&batch.watches), []);
    }
}
