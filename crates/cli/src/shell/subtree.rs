//! Reads and traverses a subtree.

use std::collections::VecDeque;
use std::ops::Range;

use ostler_client::{Client, Error, ErrorCode, Feature, Pending, SessionId, Stat, Zxid};

use super::failure::{At, Result};
use crate::progress::Progress;

/// Maximum number of requests in flight.
const WINDOW: usize = 256;
/// ZooKeeper's system znodes, which are excluded when copying the whole tree.
const ZOOKEEPER_ROOT: &str = "/zookeeper";
/// ClickHouse Keeper's system znodes. On other servers, clients may use this path.
const KEEPER_ROOT: &str = "/keeper";

/// The znodes of a subtree in breadth-first order. Not an atomic snapshot: concurrently deleted znodes are omitted.
#[derive(Debug, Default)]
pub(super) struct Subtree {
    pub(super) znodes: Vec<Znode>,
}

#[derive(Debug)]
pub(super) struct Znode {
    pub(super) path: String,
    pub(super) stat: Stat,
    /// Whether the stat was returned with the parent's child list.
    is_known: bool,
    /// 0 for the topmost.
    pub(super) depth: usize,
    /// Index range of its children, which are sorted by name.
    children: Range<usize>,
    is_gone: bool,
}

impl Znode {
    fn new(path: String, depth: usize) -> Znode {
        Znode { path, stat: Stat::default(), is_known: false, depth, children: 0..0, is_gone: false }
    }

    pub(super) fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner != SessionId::NONE
    }

    /// Returns the last path component, or "/" for the root.
    pub(super) fn name(&self) -> &str {
        match self.path.rsplit('/').next() {
            Some("") | None => "/",
            Some(name) => name,
        }
    }
}

/// A request for a znode's children.
enum ChildrenRequest {
    /// No request is needed: the stat is known and there are no children to list.
    Nothing,
    Names(Pending<(Vec<String>, Stat)>),
    Stats(Pending<(Vec<(String, Stat)>, Stat)>),
}

/// Child names, with stats if the server returned them, and the parent's stat.
type Children = (Vec<(String, Option<Stat>)>, Stat);

impl ChildrenRequest {
    async fn answer(self, client: &Client, znode: &Znode) -> Result<Children, Error> {
        let names = match self {
            ChildrenRequest::Nothing => return Ok((Vec::new(), znode.stat)),
            ChildrenRequest::Names(names) => names,
            ChildrenRequest::Stats(stats) => match stats.await {
                // Perhaps only one child is unreadable. List the names, so that the error is reported for that child.
                Err(Error::Server { code: ErrorCode::NoAuth, .. }) => client.get_children(&znode.path),
                stats => {
                    let (children, stat) = stats?;
                    return Ok((children.into_iter().map(|(name, stat)| (name, Some(stat))).collect(), stat));
                }
            },
        };
        let (names, stat) = names.await?;
        Ok((names.into_iter().map(|name| (name, None)).collect(), stat))
    }
}

/// The path of a child.
pub(super) fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Returns `path` relative to its ancestor `top`: "/", "/a".
pub(super) fn relative<'a>(path: &'a str, top: &str) -> &'a str {
    match path.strip_prefix(top.trim_end_matches('/')) {
        Some("") | None => "/",
        Some(rest) => rest,
    }
}

/// The opposite of [`relative`].
pub(super) fn absolute(relative: &str, top: &str) -> String {
    match (relative, top.trim_end_matches('/')) {
        ("/", "") => "/".to_owned(),
        ("/", top) => top.to_owned(),
        (relative, top) => format!("{top}{relative}"),
    }
}

impl Subtree {
    /// Reads the paths and stats of the subtree at `top`, down to `max_depth`.
    pub(super) async fn read(client: &Client, top: &str, max_depth: usize) -> Result<Subtree> {
        // With this feature one request per parent is enough; otherwise each znode needs one.
        let lists_stats = client.has_feature(Feature::ListWithStatAndData).await.at(top)?;
        let ask = |znode: &Znode| {
            let is_deepest = znode.depth >= max_depth;
            if znode.is_known && (is_deepest || znode.stat.num_children == 0) {
                ChildrenRequest::Nothing
            } else if lists_stats && !is_deepest {
                ChildrenRequest::Stats(client.get_children_with_stats(&znode.path))
            } else {
                ChildrenRequest::Names(client.get_children(&znode.path))
            }
        };
        let mut progress = Progress::new();
        let mut znodes = vec![Znode::new(top.to_owned(), 0)];
        let mut in_flight = VecDeque::with_capacity(WINDOW);
        let (mut asked, mut answered) = (0, 0);
        loop {
            while in_flight.len() < WINDOW && asked < znodes.len() {
                in_flight.push_back(ask(&znodes[asked]));
                asked += 1;
            }
            let Some(request) = in_flight.pop_front() else { break };
            let begin = znodes.len();
            let Znode { path, depth, .. } = &znodes[answered];
            let depth = *depth;
            match request.answer(client, &znodes[answered]).await {
                Ok((mut children, stat)) => {
                    znodes[answered].stat = stat;
                    if depth < max_depth {
                        children.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
                        let parent = znodes[answered].path.clone();
                        znodes.extend(children.into_iter().map(|(name, stat)| Znode {
                            stat: stat.unwrap_or_default(),
                            is_known: stat.is_some(),
                            ..Znode::new(child(&parent, &name), depth + 1)
                        }));
                    }
                }
                Err(Error::Server { code: ErrorCode::NoNode, .. }) if answered > 0 => {
                    znodes[answered].is_gone = true
                }
                Err(error) => return Err(error).at(path),
            }
            znodes[answered].children = begin..znodes.len();
            answered += 1;
            progress.at(|| format!("{answered} znodes found, {} left to visit", znodes.len() - answered));
        }
        Ok(Subtree { znodes })
    }

    /// Excludes the system znodes if the subtree is the whole tree.
    pub(super) fn without_system_znodes(mut self) -> Subtree {
        if self.znodes.first().is_some_and(|top| top.path == "/") {
            for znode in &mut self.znodes {
                let is_at_or_below = |own: &str| {
                    let rest = znode.path.strip_prefix(own);
                    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                };
                // Keeper's system znodes are not created by a transaction, so their czxid is 0.
                let is_keepers = znode.stat.czxid == Zxid::ZERO && is_at_or_below(KEEPER_ROOT);
                znode.is_gone |= is_keepers || is_at_or_below(ZOOKEEPER_ROOT);
            }
        }
        self
    }

    /// Iterates breadth-first: parents before children.
    pub(super) fn by_level(&self) -> impl DoubleEndedIterator<Item = &Znode> {
        self.znodes.iter().filter(|znode| !znode.is_gone)
    }

    /// Iterates depth-first. The flag is set for the last of its siblings.
    pub(super) fn depth_first(&self) -> impl Iterator<Item = (&Znode, bool)> {
        let mut left = vec![(0, true)];
        std::iter::from_fn(move || {
            loop {
                let (at, is_last) = left.pop()?;
                let znode = self.znodes.get(at)?;
                if znode.is_gone {
                    continue;
                }
                let there = znode.children.clone().filter(|&at| !self.znodes[at].is_gone);
                let first = left.len();
                left.extend(there.rev().map(|at| (at, false)));
                if let Some(last) = left.get_mut(first) {
                    last.1 = true;
                }
                return Some((znode, is_last));
            }
        })
    }

    /// Iterates in zkCli's order: all children of a znode, then the descendants of each child.
    pub(super) fn children_first(&self) -> impl Iterator<Item = &Znode> {
        let top = self.znodes.first();
        let below = self.depth_first().flat_map(|(znode, _)| &self.znodes[znode.children.clone()]);
        top.into_iter().chain(below).filter(|znode| !znode.is_gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// /t with a (x, y (z)) and b (w); y2 was deleted.
    fn subtree() -> Subtree {
        let znode = |path: &str, children: Range<usize>| Znode {
            depth: path.matches('/').count() - 1,
            children,
            is_gone: path.ends_with("y2"),
            ..Znode::new(path.to_owned(), 0)
        };
        let znodes = vec![
            znode("/t", 1..3),
            znode("/t/a", 3..6),
            znode("/t/b", 6..7),
            znode("/t/a/x", 0..0),
            znode("/t/a/y", 7..8),
            znode("/t/a/y2", 0..0),
            znode("/t/b/w", 0..0),
            znode("/t/a/y/z", 0..0),
        ];
        Subtree { znodes }
    }

    #[test]
    fn orders() {
        let subtree = subtree();
        let names = |znodes: Vec<&Znode>| znodes.iter().map(|znode| znode.name()).collect::<String>();
        assert_eq!(names(subtree.by_level().collect()), "tabxywz");
        assert_eq!(names(subtree.depth_first().map(|(znode, _)| znode).collect()), "taxyzbw");
        assert_eq!(names(subtree.children_first().collect()), "tabxyzw");
        let last: String =
            subtree.depth_first().filter(|(_, last)| *last).map(|(znode, _)| znode.name()).collect();
        assert_eq!(last, "tyzbw");
    }

    #[test]
    fn paths_from_elsewhere_and_back() {
        for (path, top, seen) in
            [("/a", "/a", "/"), ("/a/b", "/a", "/b"), ("/", "/", "/"), ("/a/b", "/", "/a/b")]
        {
            assert_eq!(relative(path, top), seen);
            assert_eq!(absolute(seen, top), path);
        }
    }

    #[test]
    fn zookeepers_own_znodes_are_left_out_of_everything() {
        let paths = ["/", "/keeper", "/keeper/x", "/zookeeper", "/zoo", "/zookeeper/quota", "/zookeepers"];
        let mut znodes: Vec<Znode> = paths.map(|path| Znode::new(path.to_owned(), 0)).into();
        let somebodys = Stat { czxid: Zxid(1), ..Stat::default() };
        znodes.push(Znode { stat: somebodys, ..Znode::new("/keeper/y".to_owned(), 0) });
        let left = Subtree { znodes }.without_system_znodes();
        assert_eq!(
            left.by_level().map(|znode| &*znode.path).collect::<Vec<_>>(),
            ["/", "/zoo", "/zookeepers", "/keeper/y"]
        );
    }
}
