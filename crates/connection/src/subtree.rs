//! Reads, compares and removes whole subtrees with pipelined requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ostler_types::{ErrorCode, Stat};
use ostler_wire::{Request, Response};

use crate::client::{Client, Pending};
use crate::error::Error;

/// Data and Stat of znodes, by path.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// use ostler_connection::subtree::{self, Subtree};
///
/// let there: Subtree = subtree::read(&client, "/").await?;
/// let (data, stat) = &there["/zookeeper"];
/// println!("{} bytes, {} children", data.as_ref().map_or(0, Vec::len), stat.num_children);
/// # Ok(()) });
/// ```
pub type Subtree = BTreeMap<String, (Option<Vec<u8>>, Stat)>;

/// Maximum number of requests in flight.
const BATCH: usize = 1000;
/// Maximum number of differences to report.
const MAX_DIFFERENCES: usize = 5;

/// Reads a znode and everything below it, level by level. Znodes that are deleted meanwhile are left out.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// # use ostler_types::{CreateMode, open_acl};
/// use ostler_connection::subtree;
///
/// client.create("/a", b"", &open_acl(), CreateMode::Persistent).await?;
/// client.create("/a/b", b"", &open_acl(), CreateMode::Persistent).await?;
/// assert!(subtree::read(&client, "/a").await?.keys().eq(["/a", "/a/b"]));
/// # Ok(()) });
/// ```
///
/// # Errors
/// [`Error`]
pub async fn read(client: &Client, top: &str) -> Result<Subtree, Error> {
    let mut subtree = Subtree::new();
    let mut level = vec![top.to_owned()];
    while !level.is_empty() {
        let mut parents = Vec::new();
        for batch in level.chunks(BATCH) {
            let mut pending = Vec::new();
            for path in batch {
                let get = Request::GetData { path: path.into(), watch: false };
                pending.push((path, client.start(&get).await));
            }
            for (path, reply) in pending {
                let Some(Response::DataAndStat { data, stat }) = unless_missing(reply).await? else {
                    continue;
                };
                if stat.num_children > 0 {
                    parents.push(path.clone());
                }
                subtree.insert(path.clone(), (data, stat));
            }
        }
        level.clear();
        for batch in parents.chunks(BATCH) {
            let mut pending = Vec::new();
            for path in batch {
                let get = Request::GetChildren { path: path.into(), watch: false };
                pending.push((path, client.start(&get).await));
            }
            for (path, reply) in pending {
                let Some(Response::Strings { strings }) = unless_missing(reply).await? else { continue };
                let parent = path.trim_end_matches('/');
                level.extend(strings.iter().map(|name| format!("{parent}/{name}")));
            }
        }
    }
    Ok(subtree)
}

/// Removes a znode and everything below it.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// # use ostler_types::{CreateMode, open_acl};
/// use ostler_connection::subtree;
///
/// client.create("/a", b"", &open_acl(), CreateMode::Persistent).await?;
/// client.create("/a/b", b"", &open_acl(), CreateMode::Persistent).await?;
/// subtree::remove(&client, "/a").await?;
/// assert_eq!(client.exists("/a", false).await?, None);
/// # Ok(()) });
/// ```
///
/// # Errors
/// [`Error`], also `NOTEMPTY` if others add children meanwhile.
pub async fn remove(client: &Client, top: &str) -> Result<(), Error> {
    // Children sort after their parents, so they must be deleted in reverse order.
    let paths: Vec<String> = read(client, top).await?.into_keys().rev().collect();
    for batch in paths.chunks(BATCH) {
        let mut pending = Vec::new();
        for path in batch {
            pending.push(client.start(&Request::Delete { path: path.into(), version: -1 }).await);
        }
        for reply in pending {
            unless_missing(reply).await?;
        }
    }
    Ok(())
}

/// Waits for the reply; returns `None` if the znode no longer exists.
async fn unless_missing(reply: Pending) -> Result<Option<Response>, Error> {
    match reply.await {
        Ok(reply) => Ok(Some(reply.response)),
        Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Describes the first few differences between two subtrees.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// # use ostler_types::{CreateMode, open_acl};
/// use ostler_connection::subtree::{differences, read};
///
/// let before = read(&client, "/").await?;
/// client.create("/news", b"", &open_acl(), CreateMode::Persistent).await?;
/// let after = read(&client, "/").await?;
/// assert!(differences("yesterday", &before, "today", &after).contains("/news"));
/// # Ok(()) });
/// ```
pub fn differences(name: impl Display, first: &Subtree, other_name: impl Display, other: &Subtree) -> String {
    let mut text = format!("{name} and {other_name} differ:");
    let paths: BTreeSet<&String> = first.keys().chain(other.keys()).collect();
    for path in paths.into_iter().filter(|path| first.get(*path) != other.get(*path)).take(MAX_DIFFERENCES) {
        let shown = |subtree: &Subtree| {
            subtree.get(path).map(|(data, stat)| {
                (data.as_deref().map(|data| String::from_utf8_lossy(data).into_owned()), *stat)
            })
        };
        text += &format!("\n  {path}: {:?}\n  {path}: {:?}", shown(first), shown(other));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_are_shown() {
        let znode = |data: &str| (Some(data.as_bytes().to_vec()), Stat::default());
        let first = Subtree::from([("/a".to_owned(), znode("1")), ("/b".to_owned(), znode("2"))]);
        let other = Subtree::from([("/a".to_owned(), znode("1")), ("/c".to_owned(), znode("3"))]);
        let told = differences("one", &first, "two", &other);
        let paths: Vec<_> = told.lines().skip(1).filter_map(|line| line.trim().split(':').next()).collect();
        assert_eq!(paths, ["/b", "/b", "/c", "/c"], "{told}");
        assert!(told.starts_with("one and two differ:") && told.contains("\"2\"") && told.contains("None"));
    }
}
