//! Creates and deletes the znodes that a benchmark works on.

use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_types::{CreateMode, ErrorCode, open_acl};
use serde::{Deserialize, Serialize};

use super::args::TargetArgs;
use super::bulk::{self, Job};
use super::target::Target;
use super::{BenchError, Result, paths};

/// Prefix of the root's data. A root without it is never deleted. The [`Shape`] follows if the znodes below the root
/// match it exactly.
pub(super) const ROOT_MARKER: &[u8] = b"made and removed by ostler bench";
/// Paths that are collected before they are deleted.
const BATCH: usize = 1_000_000;

/// Layout of the benchmark's znodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shape {
    pub(super) znodes: u32,
    /// Number of znodes per parent.
    pub(super) siblings: u32,
    pub(super) value_bytes: Vec<u32>,
    pub(super) listed: Vec<Listed>,
}

/// A znode whose children are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) count: u32,
    pub(super) name_bytes: u32,
}

impl Shape {
    pub(super) fn parents(&self) -> u32 {
        self.znodes.div_ceil(self.siblings)
    }

    /// Path of a znode.
    pub(super) fn path(&self, root: &str, number: u32) -> String {
        paths::znode(root, number / self.siblings, number)
    }
}

/// Creates the znodes, or reuses those of a `--keep` run with the same shape. Other leftovers are deleted first. Also
/// creates a parent znode for each of `sessions`.
pub(super) fn prepare(target: &Target, root: &str, shape: &Shape, sessions: u32) -> Result<()> {
    let mut is_there = false;
    with_client(target, async |client| {
        is_there = read_root(client, root).await?.is_some_and(|kept| kept.as_ref() == Some(shape));
        if is_there {
            // Clear the stored shape: the run may add znodes.
            client.set_data(root, ROOT_MARKER, -1).await?;
        }
        Ok(())
    })?;
    if !is_there {
        remove(target, root)?;
        with_client(target, async |client| make_root(client, root).await)?;
        let job = |what| Job { target, what, tolerated: ErrorCode::NodeExists };
        bulk::create(job("parents created"), shape.parents().into(), b"", |number| {
            paths::parent(root, number as u32)
        })?;
        // Assign the sizes round-robin.
        let values: Vec<_> = shape.value_bytes.iter().map(|&bytes| value(bytes)).collect();
        for (turn, value) in values.iter().enumerate() {
            let (turns, turn) = (values.len() as u64, turn as u64);
            let count = (u64::from(shape.znodes) + turns - 1 - turn) / turns;
            bulk::create(job("znodes created"), count, value, |number| {
                shape.path(root, (number * turns + turn) as u32)
            })?;
        }
        if !shape.listed.is_empty() {
            let count = shape.listed.len() as u64;
            bulk::create(job("parents created"), count, b"", |index| paths::listed(root, index as usize))?;
        }
        for (index, listed) in shape.listed.iter().enumerate() {
            bulk::create(job("children created"), listed.count.into(), b"", |number| {
                paths::child(root, index, number as u32, listed.name_bytes)
            })?;
        }
    }
    let job = Job { target, what: "parents created", tolerated: ErrorCode::NodeExists };
    bulk::create(job, sessions.into(), b"", |session| paths::session(root, session as u32))?;
    catch_up(target, root)
}

/// Deletes the znodes that the run added, including `created`, and stores the shape so that [`prepare`] can reuse the
/// rest.
pub(super) fn keep(target: &Target, root: &str, shape: &Shape, created: &[String]) -> Result<()> {
    let job = Job { target, what: "znodes removed", tolerated: ErrorCode::NoNode };
    bulk::delete(job, created.len() as u64, |number| created[number as usize].clone())?;
    remove_below(target, root, |name| name.starts_with('s'))?;
    with_client(target, async |client| {
        let shape = serde_json::to_string(shape).expect("a shape has a JSON form");
        client.set_data(root, &[ROOT_MARKER, b"\n", shape.as_bytes()].concat(), -1).await?;
        Ok(())
    })
}

/// Runs `measure` with a fresh root, and deletes the root afterwards even on failure.
pub(super) fn in_root<T>(target: &TargetArgs, measure: impl FnOnce() -> Result<T>) -> Result<T> {
    let (root, target) = (&target.root, &target.target());
    remove(target, root)?;
    with_client(target, async |client| make_root(client, root).await)?;
    catch_up(target, root)?;
    let measured = measure();
    let removed = remove(target, root);
    let measurement = measured?;
    removed?;
    Ok(measurement)
}

pub(super) async fn make_root(client: &Client, root: &str) -> Result<()> {
    client.create(root, ROOT_MARKER, &open_acl(), CreateMode::Persistent).await?;
    Ok(())
}

/// Deletes the root and all its descendants.
///
/// # Errors
/// The root exists but was not created by a benchmark.
pub(super) fn remove(target: &Target, root: &str) -> Result<()> {
    let mut is_there = false;
    with_client(target, async |client| {
        is_there = is_ours(client, root).await?;
        if is_there {
            client.set_data(root, ROOT_MARKER, -1).await?;
        }
        Ok(())
    })?;
    if !is_there {
        return Ok(());
    }
    remove_below(target, root, |_| true)?;
    with_client(target, async |client| Ok(client.delete(root, -1).await?))
}

/// Removes those children of the root, and theirs, that are `wanted`.
fn remove_below(target: &Target, root: &str, wanted: impl Fn(&str) -> bool) -> Result<()> {
    let job = Job { target, what: "znodes removed", tolerated: ErrorCode::NoNode };
    let delete =
        |paths: &[String]| bulk::delete(job, paths.len() as u64, |number| paths[number as usize].clone());
    let mut names = Vec::new();
    with_client(target, async |client| {
        names = client.get_children(root, false).await?;
        Ok(())
    })?;
    let wanted: Vec<String> = names.into_iter().filter(|name| wanted(name)).collect();
    let mut parents = wanted.iter().filter(|name| paths::has_children(name)).peekable();
    while parents.peek().is_some() {
        let mut grandchildren = Vec::new();
        with_client(target, async |client| {
            while grandchildren.len() < BATCH
                && let Some(name) = parents.next()
            {
                let parent = format!("{root}/{name}");
                let names = client.get_children(&parent, false).await?;
                grandchildren.extend(names.into_iter().map(|name| format!("{parent}/{name}")));
            }
            Ok(())
        })?;
        delete(&grandchildren)?;
    }
    delete(&wanted.iter().map(|name| format!("{root}/{name}")).collect::<Vec<_>>())
}

/// Syncs every server, since a follower may lag behind earlier writes.
pub(super) fn catch_up(target: &Target, root: &str) -> Result<()> {
    target.each().try_for_each(|server| {
        with_client(&server, async |client| {
            client.sync(root).await?;
            Ok(())
        })
    })
}

pub(super) fn with_client(target: &Target, work: impl AsyncFnOnce(&Client) -> Result<()>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(BenchError::Poll)?.block_on(async {
        // Any server works.
        let client = target.connect(&ConnectOptions::default()).await?;
        work(&client).await?;
        Ok(client.close().await?)
    })
}

/// Whether the root exists. Fails if it was not created by a benchmark.
pub(super) async fn is_ours(client: &Client, root: &str) -> Result<bool> {
    Ok(read_root(client, root).await?.is_some())
}

/// Reads the root. Returns `None` if it does not exist, otherwise its stored shape, if any.
async fn read_root(client: &Client, root: &str) -> Result<Option<Option<Shape>>> {
    match client.get_data(root, false).await {
        Ok((data, _)) => match data.as_deref().and_then(|data| data.strip_prefix(ROOT_MARKER)) {
            Some(shape) => Ok(Some(serde_json::from_slice(shape).ok())),
            None => Err(BenchError::ForeignRoot { root: root.into() }),
        },
        Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Data of `len` bytes that does not compress.
pub(super) fn value(len: u32) -> Vec<u8> {
    let mut value = vec![0; len as usize];
    fastrand::Rng::with_seed(0).fill(&mut value);
    value
}
