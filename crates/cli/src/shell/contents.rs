//! Reads and writes znode data and ACLs in bulk, for `cp`, `mv`, `diff`, `export` and `import`.

use std::collections::{BTreeSet, HashMap};

use ostler_client::pipeline::{self, WINDOW};
use ostler_client::{
    Acl, Client, CreateMode, CreateOptions, Error, ErrorCode, Feature, ReadResult, SessionId, Stat, Version,
};

use super::failure::{At, Failure, Result};
use super::subtree::{Subtree, Znode, absolute, relative};
use super::{acl, request_size};
use crate::restore_subtree::parent;

/// Maximum number of further reads of a znode that other clients keep replacing.
const REREADS: usize = 10;
/// The most znodes, and bytes of their data, that are read before they are written.
const PART_ZNODES: usize = 2_048;
const PART_BYTES: usize = 16 << 20;
/// The most bytes of a multi that creates znodes.
const MULTI_BYTES: usize = 32 << 10;
/// Bytes of a multi besides those of its operations as single requests, at most.
const MULTI_OVERHEAD: usize = 1 << 10;

/// Everything needed to recreate a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Content {
    /// Path relative to the root of the copied subtree: "/", "/a".
    pub(super) path: String,
    pub(super) data: Vec<u8>,
    pub(super) acl: Vec<Acl>,
    /// `None` if the export file has no stats.
    pub(super) stat: Option<Stat>,
}

/// Reads the contents of a listed subtree in parts, while other clients change it.
pub(super) struct Source<'a> {
    client: &'a Client,
    top: &'a str,
    skipped: BTreeSet<&'a str>,
}

impl<'a> Source<'a> {
    pub(super) fn new(client: &'a Client, top: &'a str) -> Source<'a> {
        Source { client, top, skipped: BTreeSet::new() }
    }

    /// Reads the next znodes, parents first. Skips those that were deleted or replaced by ephemeral ones, and also their
    /// descendants, which may exist again by now. Fails if the topmost znode is among them.
    pub(super) async fn read(&mut self, znodes: &[&'a Znode]) -> Result<Vec<Content>> {
        let (mut values, mut acls) =
            (HashMap::with_capacity(znodes.len()), HashMap::with_capacity(znodes.len()));
        let with_data = each_data(self.client, znodes.iter().copied(), |znode, data, stat| {
            values.insert(&znode.path, (data, stat));
            Ok(())
        });
        let ask = |znode: &&Znode| self.client.get_acl(&znode.path);
        let with_acl = pipeline::each(znodes.iter().copied(), ask, |znode, found| {
            acls.extend(found.unless_deleted(&znode.path)?.map(|found| (&znode.path, found)));
            Ok(())
        });
        let (with_data, with_acl) = tokio::join!(with_data, with_acl);
        with_data.and(with_acl)?;
        let mut contents = Vec::with_capacity(znodes.len());
        for &Znode { path, .. } in znodes {
            let has_parent = parent(path).is_none_or(|parent| !self.skipped.contains(parent));
            let (value, acl) = (values.remove(path).filter(|_| has_parent), acls.remove(path));
            match self.combine(path, value, acl).await? {
                Some(content) => contents.push(content),
                None if path == self.top => {
                    return Err(Failure::Refused { code: ErrorCode::NoNode, path: path.clone() });
                }
                None => drop(self.skipped.insert(path)),
            }
        }
        Ok(contents)
    }

    /// Reads again if the znode was replaced between the two reads: its data must not get the ACL of another znode.
    async fn combine(
        &self,
        path: &str,
        value: Option<(Vec<u8>, Stat)>,
        acl: Option<(Vec<Acl>, Stat)>,
    ) -> Result<Option<Content>> {
        let mut found = value.zip(acl);
        for _ in 0..REREADS {
            let Some(((data, stat), (acl, acl_stat))) = found else { return Ok(None) };
            if stat.czxid == acl_stat.czxid {
                if let Some(entry) = acl::masked(&acl) {
                    return Err(Failure::Message(format!(
                        "the server hides the password hash in the ACL {entry} of {path}, so it can be neither copied nor compared: run the \
                         command as a user with the permission a, or as the super user. If they see the same, the stored entry is \
                         invalid: replace it with setAcl"
                    )));
                }
                let stat = Stat { aversion: acl_stat.aversion, ..stat };
                let content =
                    Content { path: relative(path, self.top).to_owned(), data, acl, stat: Some(stat) };
                return Ok((stat.ephemeral_owner == SessionId::NONE).then_some(content));
            }
            found = tokio::try_join!(self.client.get_data(path), self.client.get_acl(path))
                .unless_deleted(path)?;
        }
        Err(Failure::Message(format!("{path} is replaced faster than it can be read: stop its writer")))
    }
}

/// Reads the data of `znodes` and passes it to `take` in order. Batches the reads if the server supports multi-read.
/// Concurrently deleted znodes are skipped.
pub(super) async fn each_data<'z>(
    client: &Client,
    znodes: impl IntoIterator<Item = &'z Znode>,
    mut take: impl FnMut(&'z Znode, Vec<u8>, Stat) -> Result<()>,
) -> Result<()> {
    let mut znodes = znodes.into_iter().peekable();
    let Some(first) = znodes.peek() else { return Ok(()) };
    let reads_many = client.has_feature(Feature::MultiRead).await.at(&first.path)?;
    let mut hand_over = |znode: &'z Znode, found: Result<(Vec<u8>, Stat), Error>| {
        found.unless_deleted(&znode.path)?.map_or(Ok(()), |(data, stat)| take(znode, data, stat))
    };
    if !reads_many {
        return pipeline::each(znodes, |znode| client.get_data(&znode.path), hand_over).await;
    }
    let ask = |group: &Vec<&'z Znode>| {
        let reads = group.iter().fold(client.multi_read(), |reads, znode| reads.get_data(&znode.path)).send();
        let group = group.clone();
        async move {
            let mut found = Vec::with_capacity(group.len());
            for (znode, read) in group.iter().zip(reads.await?) {
                found.push(match read {
                    Ok(ReadResult::Data(data, stat)) => Ok((data, stat)),
                    // Session records cannot be read in a multi-read.
                    _ => client.get_data(&znode.path).await,
                });
            }
            Ok::<_, Error>(found)
        }
    };
    pipeline::each(in_groups(znodes), ask, |group, found| {
        let found = found.at(&group[0].path)?;
        group.into_iter().zip(found).try_for_each(|(znode, found)| hand_over(znode, found))
    })
    .await
}

/// Maximum data bytes per request. A single znode may exceed it.
const MOST_BYTES: usize = 1 << 20;

/// Splits znodes into batches whose data fits into one response.
fn in_groups<'z>(znodes: impl IntoIterator<Item = &'z Znode>) -> impl Iterator<Item = Vec<&'z Znode>> {
    batches(znodes, WINDOW, MOST_BYTES, |znode| data_bytes(znode))
}

pub(super) fn data_bytes(znode: &Znode) -> usize {
    znode.stat.data_length.unsigned_abs() as usize
}

/// Splits znodes into the parts that are held in memory at once.
pub(super) fn in_parts<T>(
    znodes: impl IntoIterator<Item = T>,
    data_bytes: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    batches(znodes, PART_ZNODES, PART_BYTES, data_bytes)
}

/// Splits items into batches. A single item may exceed `most_bytes`.
fn batches<T>(
    items: impl IntoIterator<Item = T>,
    most: usize,
    most_bytes: usize,
    bytes_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![items.next()?];
        let mut bytes = bytes_of(&batch[0]);
        while batch.len() < most
            && let Some(item) = items.next_if(|item| bytes + bytes_of(item) <= most_bytes)
        {
            bytes += bytes_of(&item);
            batch.push(item);
        }
        Some(batch)
    })
}

/// Sends the data and ACL requests immediately, and returns a future for the result.
fn ask(client: &Client, path: &str, top: &str) -> impl Future<Output = Result<Content, Error>> + use<> {
    let (data, acl) = (client.get_data(path), client.get_acl(path));
    let path = relative(path, top).to_owned();
    async move {
        let ((data, stat), (acl, _)) = (data.await?, acl.await?);
        Ok(Content { path, data, acl, stat: Some(stat) })
    }
}

/// Returns the non-ephemeral znodes and the number of ephemeral znodes skipped.
pub(super) fn non_ephemeral(subtree: &Subtree) -> (Vec<&Znode>, usize) {
    let (ephemerals, non_ephemeral): (Vec<_>, Vec<_>) =
        subtree.by_level().partition(|znode| znode.is_ephemeral());
    (non_ephemeral, ephemerals.len())
}

/// Rewrites a `NoNode` failure of a create to name the topmost missing ancestor.
pub(super) async fn name_missing_parent(client: &Client, failure: Failure) -> Failure {
    let Failure::Refused { code: ErrorCode::NoNode, path } = &failure else { return failure };
    for (end, _) in path.match_indices('/') {
        let ancestor = &path[..end.max(1)];
        if ancestor.len() < path.len() && matches!(client.exists(ancestor).await, Ok(None)) {
            return Failure::Refused { code: ErrorCode::NoNode, path: ancestor.to_owned() };
        }
    }
    failure
}

/// Creates the znodes of a copy below `top`, parents first.
pub(super) struct Destination<'a> {
    client: &'a Client,
    top: &'a str,
    overwrite: bool,
    /// The bytes that the chroot and `top` add to a path.
    prefix_bytes: usize,
    takes_multis: bool,
}

impl<'a> Destination<'a> {
    /// With `overwrite`, existing znodes get the data and the ACL if these differ. `total` is the number of znodes.
    pub(super) async fn new(
        (client, chroot): (&'a Client, Option<String>),
        top: &'a str,
        overwrite: bool,
        total: usize,
    ) -> Destination<'a> {
        let takes_multis = total > PART_ZNODES
            && request_size::check(client, top, MULTI_BYTES + MULTI_OVERHEAD).await.is_ok();
        let prefix_bytes = chroot.map_or(0, |chroot| chroot.len()) + top.len();
        Destination { client, top, overwrite, prefix_bytes, takes_multis }
    }

    pub(super) async fn write(&self, contents: &[Content]) -> Result<()> {
        let &Destination { client, top, overwrite, prefix_bytes, takes_multis } = self;
        let bytes_of =
            |it: &&Content| prefix_bytes + request_size::of_create(&it.path, it.data.len(), &it.acl);
        // A tenant's write rate is charged for a whole multi at once, so that has no more operations than a window.
        for batch in batches(contents, WINDOW, if takes_multis { MULTI_BYTES } else { usize::MAX }, bytes_of)
        {
            if !(takes_multis && batch.len() > 1 && self.create_all(&batch).await?) {
                write_each(client, top, &batch, overwrite).await?;
            }
        }
        Ok(())
    }

    /// Returns `false` if nothing was created. Single requests then overwrite, or show which znode fails.
    async fn create_all(&self, contents: &[&Content]) -> Result<bool> {
        let path = |content: &Content| absolute(&content.path, self.top);
        let multi = contents
            .iter()
            .fold(self.client.multi(), |multi, it| multi.create(&path(it), &it.data, it.options()));
        match multi.commit().await {
            Err(error) if error.code().is_none() => Err(error).at(&path(contents[0])),
            created => Ok(created.is_ok()),
        }
    }
}

impl Content {
    fn options(&self) -> CreateOptions {
        CreateOptions::new(CreateMode::Persistent).acl(self.acl.clone())
    }
}

/// Creates znodes with a request for each. The first create is awaited before the rest are sent, so that nothing is
/// written below a znode created by another client.
async fn write_each(client: &Client, top: &str, contents: &[&Content], overwrite: bool) -> Result<()> {
    let mut there = Vec::new();
    let create =
        |content: &&Content| client.create(&absolute(&content.path, top), &content.data, content.options());
    let (first, others) = contents.split_at(contents.len().min(1));
    for part in [first, others] {
        let created = pipeline::each(part.iter().copied(), create, |content, created| match created {
            Err(Error::Server { code: ErrorCode::NodeExists, .. }) if overwrite => {
                there.push(content);
                Ok(())
            }
            created => created.map(drop).at(&absolute(&content.path, top)),
        })
        .await;
        if let Err(failure) = created {
            return Err(name_missing_parent(client, failure).await);
        }
    }
    replace(client, top, &there).await
}

/// Updates the data and ACLs of existing znodes below `top` where they differ.
async fn replace(client: &Client, top: &str, contents: &[&Content]) -> Result<()> {
    let path = |content: &&Content| absolute(&content.path, top);
    let (mut other_data, mut other_acl) = (Vec::new(), Vec::new());
    let ask = |content: &&Content| ask(client, &path(content), top);
    pipeline::each(contents.iter().copied(), ask, |content, found| -> Result<()> {
        let found = found.at(&path(&content))?;
        let stat = found.stat.expect("a server's znodes have stats");
        if stat.ephemeral_owner != SessionId::NONE {
            return Err(Failure::Message(format!(
                "{} is now ephemeral, and would vanish with its session: delete it, or remove it from the file",
                path(&content)
            )));
        }
        other_data.extend((found.data != content.data).then_some(content));
        other_acl.extend((found.acl != content.acl).then_some(content));
        Ok(())
    })
    .await?;
    let set = |content: &&Content| client.set_data(&path(content), &content.data, Version::Any);
    pipeline::each(other_data, set, |content, done| done.map(drop).at(&path(&content))).await?;
    // Set ACLs last: they may revoke permissions that the other steps need.
    let set = |content: &&Content| client.set_acl(&path(content), &content.acl, Version::Any);
    pipeline::each(other_acl, set, |content, done| done.map(drop).at(&path(&content))).await
}

/// Rejects a destination inside the source subtree.
pub(super) fn reject_nested_destination(from: &str, to: &str) -> Result<()> {
    let is_inside = to
        .strip_prefix(from.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    match is_inside {
        true => Err(Failure::Usage(format!("destination {to} is inside the source {from}"))),
        false => Ok(()),
    }
}
