//! Deletes whole subtrees.

use ostler_types::ErrorCode;
use ostler_wire::OpCode;
use ostler_wire::keeper::{AnyWrite, Feature, Write, Writes};
use ostler_wire::multi::WriteOp;

use crate::client::{Client, Encoded, Pending};
use crate::error::{Error, RequestName};
use crate::listing::{Unreadable, descendants};
use crate::machine::Effect;
use crate::operations::Version;
use crate::pipeline;

/// Maximum znodes deleted in one request. Ostler 0.2 rejects more, and the request blocks other writes on the server.
const MAX_PER_REQUEST: u32 = 50_000;
/// Maximum znodes deleted in one multi.
const MAX_PER_MULTI: u32 = 1_000;
/// Maximum bytes of paths in one multi, well below the servers' request limit.
const MAX_MULTI_BYTES: usize = 512 << 10;
/// Maximum number of passes when other clients create or delete znodes concurrently.
const ROUNDS: u32 = 10;

impl Client {
    /// Deletes a znode and everything below it.
    ///
    /// Servers that support ClickHouse Keeper's extensions, as Ostler does, delete up to 50,000 znodes atomically.
    /// Otherwise the client deletes in batches, deepest znodes first. Other clients may then see a partially deleted
    /// subtree, and an error may leave part of it behind.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red/plan").await?;
    /// client.ensure_path("/teams/blue").await?;
    /// client.delete_recursive("/teams").await?;
    /// assert_eq!(client.exists("/teams").await?, None);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error`]. If the outcome is unknown, a part may have been deleted. It is safe to try again.
    pub fn delete_recursive(&self, path: &str) -> Pending<()> {
        self.delete_below(path, MAX_PER_REQUEST, MAX_PER_MULTI)
    }

    /// Like [`delete_recursive`](Self::delete_recursive), but deletes at most `most` znodes (at least one) per request.
    /// Smaller requests block other clients for less time.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red/plan").await?;
    /// client.delete_recursive_in_parts("/teams", 2).await?;
    /// assert_eq!(client.exists("/teams").await?, None);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error`], as for `delete_recursive`.
    pub fn delete_recursive_in_parts(&self, path: &str, most: u32) -> Pending<()> {
        self.delete_below(path, most.min(MAX_PER_REQUEST), most)
    }

    fn delete_below(&self, path: &str, limit: u32, most_in_multi: u32) -> Pending<()> {
        let path = match self.path(path) {
            Ok(path) => path,
            Err(error) => return Pending::failed(error),
        };
        if path == "/" {
            let error = Error::from(ErrorCode::BadArguments);
            return Pending::failed(error.of(|| RequestName::new(OpCode::Delete, Some(path))));
        }
        // Without this check, the delete would succeed for a missing znode.
        let check = AnyWrite::ZooKeeper(WriteOp::Check { path: path.as_str().into(), version: -1 });
        let remove = AnyWrite::Keeper(Write::RemoveRecursive { path: path.as_str().into(), limit });
        let mut frame = Vec::new();
        Writes::Multi(vec![check, remove]).encode(&mut frame);
        let effect = Effect::Multi { ephemerals: Vec::new(), deleted: vec![path.clone()] };
        let needs = vec![Feature::RemoveRecursive];
        let encoded = Encoded { op: OpCode::Multi, frame, versioned: false, effect, needs };
        let deleted = self.submit_encoded(encoded, None, |reply| reply.map(drop));
        let client = self.with_real_root();
        deleted.or_else(Error::is_refusal, move || async move {
            let most = usize::try_from(most_in_multi.max(1)).unwrap_or(usize::MAX);
            match delete_in_parts(&client, &path, most).await {
                // The multi is an implementation detail, so report a plain error.
                Err(Error::Multi { code, request, .. }) => Err(Error::from(code).of(|| request)),
                deleted => deleted,
            }
        })
    }
}

/// Deletes a subtree with ZooKeeper's requests.
async fn delete_in_parts(client: &Client, top: &str, most: usize) -> Result<(), Error> {
    let mut round = 0;
    loop {
        round += 1;
        // Delete nothing if any znode is unreadable.
        let mut paths = match descendants(client, top, Unreadable::Refused).await {
            // Others have deleted the rest.
            Err(Error::Server { code: ErrorCode::NoNode, .. }) if round > 1 => return Ok(()),
            Err(error @ Error::Server { code: ErrorCode::NoNode, .. }) => {
                return Err(error.of(|| RequestName::new(OpCode::Delete, Some(top.to_owned()))));
            }
            paths => paths?,
        };
        // The list is breadth-first; delete the deepest znodes first.
        paths.reverse();
        paths.push(top.to_owned());
        let delete = |batch: &Vec<String>| {
            let multi = client.multi();
            batch.iter().fold(multi, |multi, path| multi.delete(path, Version::Any)).commit()
        };
        match pipeline::each(batches(paths, most), delete, |_, deleted| deleted.map(drop)).await {
            Err(Error::Multi { code: ErrorCode::NoNode | ErrorCode::NotEmpty, .. }) if round < ROUNDS => {}
            deleted => return deleted,
        }
    }
}

fn batches(paths: Vec<String>, most: usize) -> impl Iterator<Item = Vec<String>> {
    let mut paths = paths.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![paths.next()?];
        let mut bytes = batch[0].len();
        while batch.len() < most
            && let Some(path) = paths.next_if(|path| bytes + path.len() <= MAX_MULTI_BYTES)
        {
            bytes += path.len();
            batch.push(path);
        }
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_in_number_and_bytes() {
        let lengths = |paths: &[&str], most| -> Vec<usize> {
            let paths = paths.iter().map(|&path| path.to_owned()).collect();
            batches(paths, most).map(|batch| batch.len()).collect()
        };
        assert_eq!(lengths(&["/a"; 5], 2), [2, 2, 1]);
        let long = "x".repeat(MAX_MULTI_BYTES / 2);
        assert_eq!(lengths(&[&long, &long, &long, "/a"], 9), [2, 2]);
        assert_eq!(lengths(&[&"x".repeat(MAX_MULTI_BYTES + 1), "/a"], 9), [1, 1]);
    }
}
