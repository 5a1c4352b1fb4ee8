//! State machine of the cache, without I/O. It consumes replies and events, and produces reads and changes.
//!
//! Replies must be passed in the order of the reads, each after all events that the server sent before it, as ZooKeeper
//! guarantees. An event may be passed late, after replies that the server sent later; it is then detected as stale.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use ostler_client::{EventType, Stat, WatchedEvent};

use crate::ephemeral_node::join;

/// A znode as it was last read.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// # client.ensure_path("/settings").await?;
/// let mut settings = ostler_recipes::Cache::tree(&client, "/settings").await?;
/// settings.completed().await?;
/// let node = settings.get("/settings").expect("it is there");
/// println!("{} has {} bytes, in version {}", node.path, node.data.len(), node.stat.version);
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The znode's path.
    pub path: String,
    /// The znode's data.
    pub data: Vec<u8>,
    /// The znode's metadata. The child count and other child-related fields are as of the last data change.
    pub stat: Stat,
}

/// A change in a [`Cache`](crate::Cache). A parent is always added before its children, and removed after them.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::Version;
/// use ostler_recipes::{Cache, Change};
///
/// client.ensure_path("/settings").await?;
/// let mut settings = Cache::tree(&client, "/settings").await?;
/// settings.completed().await?;
/// client.set_data("/settings", b"new", Version::Any).await?;
/// let Change::Updated { before, now } = settings.next().await? else { panic!("it was there before") };
/// assert_eq!((before.data.as_slice(), now.data.as_slice()), (&b""[..], &b"new"[..]));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A znode was added.
    Added(Arc<Node>),
    /// The data changed, or the znode was deleted and created again.
    Updated {
        /// The znode before the change.
        before: Arc<Node>,
        /// The znode after the change.
        now: Arc<Node>,
    },
    /// A znode was removed. This is its last known state.
    Removed(Arc<Node>),
    /// The whole subtree has been read, and the cache reflects a state that it had since the read began. Emitted once
    /// at the start, and again when the cache has caught up after a disconnection.
    Complete,
}

/// A request to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) path: String,
    pub(super) kind: ReadKind,
    /// The sweep that it belongs to, if any.
    sweep: Option<u64>,
    /// Its role after a reconnect, which a later sweep cancels.
    marker: Option<(u64, Marker)>,
}

/// Reads that find the end of a replay. Replies arrive in order, and after the replayed events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marker {
    AfterEvents,
    /// Follows the reads that the replayed events have caused.
    AfterReads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKind {
    Data,
    Children,
}

#[derive(Debug)]
struct CachedNode {
    node: Arc<Node>,
    /// The last sweep that has seen the znode, or during which it was added.
    sweep: u64,
}

/// The known znodes at and below `root`.
#[derive(Debug)]
pub(super) struct Mirror {
    root: String,
    /// Number of levels below the root that are cached.
    depth: usize,
    nodes: BTreeMap<String, CachedNode>,
    /// Reads to send.
    reads: VecDeque<Read>,
    /// Number of unanswered reads of data, for each path.
    unanswered: BTreeMap<String, usize>,
    /// Number of the current sweep. A sweep reads the whole subtree.
    sweep: u64,
    /// Number of unanswered reads of this sweep.
    open: usize,
    /// Set if all replayed events have arrived, but may not have been handled.
    is_replayed: bool,
    changes: VecDeque<Change>,
}

impl Mirror {
    /// Creates an empty mirror and starts the first sweep.
    pub(super) fn new(root: &str, depth: usize) -> Mirror {
        let mut mirror = Mirror {
            root: root.to_owned(),
            depth,
            nodes: BTreeMap::new(),
            reads: VecDeque::new(),
            unanswered: BTreeMap::new(),
            sweep: 0,
            open: 0,
            is_replayed: false,
            changes: VecDeque::new(),
        };
        mirror.missed();
        mirror
    }

    pub(super) fn next_read(&mut self) -> Option<Read> {
        self.reads.pop_front()
    }

    pub(super) fn next_change(&mut self) -> Option<Change> {
        self.changes.pop_front()
    }

    /// Reads everything again, because events may be missing.
    pub(super) fn missed(&mut self) {
        self.sweep += 1;
        (self.open, self.is_replayed) = (0, false);
        // Unsent reads of the previous sweep are not needed any more.
        for read in std::mem::take(&mut self.reads) {
            match read.sweep {
                Some(_) => self.mark_answered(&read),
                None => self.reads.push_back(read),
            }
        }
        self.read(self.root.clone(), ReadKind::Data, Some(self.sweep));
    }

    fn read(&mut self, path: String, kind: ReadKind, sweep: Option<u64>) {
        if kind == ReadKind::Data {
            *self.unanswered.entry(path.clone()).or_default() += 1;
        }
        self.open += usize::from(sweep.is_some());
        self.reads.push_back(Read { path, kind, sweep, marker: None });
    }

    /// Arranges for a [`Change::Complete`] after the replay. A sweep ends with its own.
    pub(super) fn reconnected(&mut self) {
        if self.open == 0 {
            self.read_marker(Marker::AfterEvents);
        }
    }

    /// Must be called when no event is waiting. Returns whether there is a new read.
    pub(super) fn events_handled(&mut self) -> bool {
        let is_replayed = std::mem::take(&mut self.is_replayed);
        if is_replayed {
            self.read_marker(Marker::AfterReads);
        }
        is_replayed
    }

    fn read_marker(&mut self, marker: Marker) {
        self.read(self.root.clone(), ReadKind::Data, None);
        self.reads.back_mut().expect("a read was added").marker = Some((self.sweep, marker));
    }

    /// Number of levels below the root.
    fn level(&self, path: &str) -> usize {
        let below = path.strip_prefix(self.root.trim_end_matches('/')).unwrap_or_default();
        below.split('/').filter(|name| !name.is_empty()).count()
    }

    fn parent<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (parent, _) = path.rsplit_once('/').filter(|_| path != self.root)?;
        Some(if parent.is_empty() { "/" } else { parent })
    }

    /// Handles an event of the watch.
    pub(super) fn event(&mut self, event: &WatchedEvent) {
        let path = &event.path;
        if self.level(path) > self.depth {
            return;
        }
        match event.kind {
            EventType::NodeCreated | EventType::NodeDataChanged => {
                // If the parent is neither known nor being read, this znode will be found among its children.
                let parent = self.parent(path);
                if parent.is_none_or(|parent| {
                    self.nodes.contains_key(parent) || self.unanswered.contains_key(parent)
                }) {
                    self.read(path.clone(), ReadKind::Data, None);
                }
            }
            EventType::NodeDeleted => {
                // A reply may already have shown that the znode was recreated.
                let is_older =
                    |known: &CachedNode| event.zxid.is_none_or(|zxid| known.node.stat.czxid < zxid);
                if self.nodes.get(path).is_some_and(is_older) {
                    self.remove(path);
                }
            }
            _ => {}
        }
    }

    /// Removes a znode and everything below it.
    fn remove(&mut self, path: &str) {
        let below = format!("{}/", path.trim_end_matches('/'));
        let range = (Bound::Included(below.as_str()), Bound::Unbounded);
        let gone = self.nodes.range::<str, _>(range).map(|(path, _)| path);
        let mut gone: Vec<String> = gone.take_while(|path| path.starts_with(&below)).cloned().collect();
        // Parents sort before their children.
        gone.insert(0, path.to_owned());
        for path in gone.iter().rev() {
            if let Some(known) = self.nodes.remove(path) {
                self.changes.push_back(Change::Removed(known.node));
            }
        }
    }

    fn mark_answered(&mut self, read: &Read) {
        if read.kind == ReadKind::Data
            && let Some(count) = self.unanswered.get_mut(&read.path)
        {
            *count -= 1;
            if *count == 0 {
                self.unanswered.remove(&read.path);
            }
        }
    }

    /// Handles the reply to a data read; `answer` is `None` if the znode does not exist.
    pub(super) fn data(&mut self, read: Read, answer: Option<(Vec<u8>, Stat)>) {
        self.mark_answered(&read);
        // A missing znode is removed by an event, or at the end of the sweep.
        if let Some((data, stat)) = answer {
            // Children that are created later have events of their own.
            let is_parent = stat.num_children > 0 && self.level(&read.path) < self.depth;
            if is_parent && read.sweep == Some(self.sweep) {
                self.read(read.path.clone(), ReadKind::Children, read.sweep);
            }
            let node = Arc::new(Node { path: read.path.clone(), data, stat });
            self.found(node);
        }
        self.close(&read);
    }

    fn found(&mut self, node: Arc<Node>) {
        // If the parent is gone, this znode was deleted too. If it is recreated, a later event reports that.
        if self.parent(&node.path).is_some_and(|parent| !self.nodes.contains_key(parent)) {
            return;
        }
        let sweep = self.sweep;
        match self.nodes.get_mut(&node.path) {
            Some(known) => {
                known.sweep = sweep;
                let before = &known.node.stat;
                if (before.czxid, before.mzxid) != (node.stat.czxid, node.stat.mzxid) {
                    let before = std::mem::replace(&mut known.node, node.clone());
                    self.changes.push_back(Change::Updated { before, now: node });
                }
            }
            None => {
                self.nodes.insert(node.path.clone(), CachedNode { node: node.clone(), sweep });
                self.changes.push_back(Change::Added(node));
            }
        }
    }

    /// Reads everything again after a read has failed.
    pub(super) fn failed(&mut self, read: &Read) {
        self.mark_answered(read);
        self.missed();
    }

    /// Handles the reply to a children read; `names` is empty if the znode does not exist.
    pub(super) fn children(&mut self, read: Read, names: Vec<String>) {
        if read.sweep == Some(self.sweep) {
            for name in names {
                self.read(join(&read.path, &name), ReadKind::Data, read.sweep);
            }
        }
        self.close(&read);
    }

    /// Completes a read. After the last read of a sweep, removes all znodes that the sweep did not see.
    fn close(&mut self, read: &Read) {
        match read.marker.filter(|&(sweep, _)| sweep == self.sweep) {
            Some((_, Marker::AfterEvents)) => self.is_replayed = true,
            Some((_, Marker::AfterReads)) => self.changes.push_back(Change::Complete),
            None => {}
        }
        if read.sweep != Some(self.sweep) {
            return;
        }
        self.open -= 1;
        if self.open == 0 {
            let unseen = self.nodes.iter().filter(|(_, known)| known.sweep < self.sweep);
            for path in unseen.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
                self.remove(&path);
            }
            self.changes.push_back(Change::Complete);
        }
    }
}

#[cfg(test)]
mod tests;
