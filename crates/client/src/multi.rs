//! Several operations in one request.

mod reads;
mod writes;

use std::borrow::Cow;

use ostler_types::{ErrorCode, Stat, Zxid};
use ostler_wire::keeper::ANY_STAT;
use ostler_wire::multi::OpResult;
use ostler_wire::{DecodeError, Response};

use crate::client::{Client, Pending};
use crate::error::Error;
use crate::machine::Reply;
use crate::operations::{CreateOptions, Version};

use reads::Read;
use writes::Step;

/// A builder for writes that are applied atomically. Created by [`Client::multi`].
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, Version, WriteResult};
///
/// client.create("/balance", b"100", CreateMode::Persistent).await?;
/// let results = client
///     .multi()
///     .set_data("/balance", b"90", Version::Exactly(0))
///     .create("/withdrawal-", b"10", CreateMode::PersistentSequential)
///     .commit()
///     .await?;
/// assert!(matches!(&results[1], WriteResult::Created { path, .. } if path == "/withdrawal-0000000001"));
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "nothing is done before commit"]
pub struct Multi<'a> {
    client: &'a Client,
    steps: Vec<Step<'a>>,
    /// The first error.
    error: Option<Error>,
}

/// The result of one write of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteResult {
    /// A znode was created.
    Created {
        /// The path of the created znode.
        path: String,
        /// The metadata of the created znode.
        stat: Stat,
    },
    /// The data was replaced.
    Set(Stat),
    /// The znode was deleted.
    Deleted,
    /// The check succeeded.
    Checked,
}

impl Client {
    /// Starts a multi of writes.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error, ErrorCode, Version};
    ///
    /// client.create("/balance", b"100", CreateMode::Persistent).await?;
    /// let written = client
    ///     .multi()
    ///     .create("/withdrawal", b"10", CreateMode::Persistent)
    ///     .set_data("/balance", b"90", Version::Exactly(7))
    ///     .commit()
    ///     .await;
    /// assert!(matches!(written, Err(Error::Multi { index: 1, code: ErrorCode::BadVersion, .. })));
    /// // Nothing was applied.
    /// assert_eq!(client.exists("/withdrawal").await?, None);
    /// # Ok(()) });
    /// ```
    pub fn multi(&self) -> Multi<'_> {
        Multi { client: self, steps: Vec::new(), error: None }
    }

    /// Starts a multi of reads.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ErrorCode, ReadResult};
    ///
    /// client.ensure_path("/teams/red").await?;
    /// let found = client.multi_read().get_children("/teams").get_data("/players").send().await?;
    /// assert_eq!(found[0], Ok(ReadResult::Children(vec!["red".to_owned()])));
    /// // An operation that fails does not affect the others.
    /// assert_eq!(found[1], Err(ErrorCode::NoNode));
    /// # Ok(()) });
    /// ```
    pub fn multi_read(&self) -> MultiRead<'_> {
        MultiRead { client: self, reads: Vec::new(), error: None }
    }
}

impl<'a> Multi<'a> {
    /// Creates a znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    ///
    /// // Each operation sees the effects of those before it.
    /// let family = client.multi().create("/parent", b"", CreateMode::Persistent);
    /// family.create("/parent/child", b"", CreateMode::Persistent).commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn create(self, path: &str, data: &'a [u8], options: impl Into<CreateOptions>) -> Self {
        let options = options.into();
        let path = self.client.path_to_create(path, options.mode);
        self.add(path, |path| Step::Create { path, data: Cow::Borrowed(data), options })
    }

    /// Replaces the data.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Version};
    ///
    /// # for path in ["/primary", "/standby"] { client.create(path, b"", CreateMode::Persistent).await?; }
    /// // Other clients never see one change without the other.
    /// let swapped = client.multi().set_data("/primary", b"zk2", Version::Any);
    /// swapped.set_data("/standby", b"zk1", Version::Any).commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn set_data(self, path: &str, data: &'a [u8], version: Version) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::SetData { path, data: Cow::Borrowed(data), version })
    }

    /// Deletes a znode without children.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::Version;
    ///
    /// client.ensure_path("/parent/child").await?;
    /// let family = client.multi().delete("/parent/child", Version::Any).delete("/parent", Version::Any);
    /// family.commit().await?;
    /// assert_eq!(client.exists("/parent").await?, None);
    /// # Ok(()) });
    /// ```
    pub fn delete(self, path: &str, version: Version) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::Delete { path, version })
    }

    /// Makes the multi fail unless the znode exists and has this version.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error, Version};
    ///
    /// client.create("/open", b"", CreateMode::Persistent).await?;
    /// client.delete("/open", Version::Any).await?;
    /// let order = client.multi().check("/open", Version::Any).create("/order", b"", CreateMode::Persistent);
    /// assert!(matches!(order.commit().await, Err(Error::Multi { index: 0, .. })));
    /// # Ok(()) });
    /// ```
    pub fn check(self, path: &str, version: Version) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::Check { path, version })
    }

    /// Makes the multi fail with NODEEXISTS if the znode exists.
    ///
    /// On servers without [`Feature::CheckNotExists`](crate::Feature::CheckNotExists), such as Apache ZooKeeper, this
    /// is emulated by creating and deleting the znode within the multi. The emulation requires both permissions,
    /// triggers watches, advances the parent's sequence counter, and fails below an ephemeral znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error, ErrorCode};
    ///
    /// client.create("/closed", b"", CreateMode::Persistent).await?;
    /// let order = client.multi().check_absent("/closed").create("/order", b"", CreateMode::Persistent);
    /// assert!(matches!(order.commit().await, Err(Error::Multi { index: 0, code: ErrorCode::NodeExists, .. })));
    /// # Ok(()) });
    /// ```
    pub fn check_absent(self, path: &str) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::CheckAbsent { path })
    }

    /// Makes the multi fail with BADVERSION if the znode's data has been set since `stat` was read, or if the znode has
    /// been deleted and recreated. [`check`](Self::check) cannot distinguish a recreated znode with the same version
    /// from the original.
    ///
    /// On servers without [`Feature::CheckStat`](crate::Feature::CheckStat), such as Apache ZooKeeper, the client reads
    /// the znode first, and the multi checks the version. A znode that is recreated with the same version between these
    /// two steps is not detected.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error, ErrorCode, Version};
    ///
    /// let leader = client.create("/leader", b"anna", CreateMode::Persistent).await?;
    /// client.delete("/leader", Version::Any).await?;
    /// client.create("/leader", b"ben", CreateMode::Persistent).await?;
    /// let order = client.multi().check_unchanged("/leader", &leader.stat);
    /// let order = order.create("/order", b"from anna", CreateMode::Persistent);
    /// assert!(matches!(order.commit().await, Err(Error::Multi { code: ErrorCode::BadVersion, .. })));
    /// # Ok(()) });
    /// ```
    pub fn check_unchanged(self, path: &str, stat: &Stat) -> Self {
        self.check_fields(path, Stat { mzxid: stat.mzxid, version: stat.version, ..ANY_STAT })
    }

    /// Like [`check_unchanged`](Self::check_unchanged), and also fails if the ACL has been set.
    #[doc(hidden)]
    pub fn check_unchanged_with_acl(self, path: &str, stat: &Stat) -> Self {
        self.check_fields(
            path,
            Stat { mzxid: stat.mzxid, version: stat.version, aversion: stat.aversion, ..ANY_STAT },
        )
    }

    /// Like [`check_unchanged`](Self::check_unchanged), but fails only if another transaction than `czxid` has created the znode.
    #[doc(hidden)]
    pub fn check_created_by(self, path: &str, czxid: Zxid) -> Self {
        self.check_fields(path, Stat { czxid, ..ANY_STAT })
    }

    /// Deletes a znode with its descendants, or fails with NOTEMPTY if they are more than `limit`. The server must have
    /// [`Feature::RemoveRecursive`](crate::Feature::RemoveRecursive).
    #[doc(hidden)]
    pub fn delete_subtree(self, path: &str, limit: u32) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::DeleteSubtree { path, limit })
    }

    fn check_fields(self, path: &str, stat: Stat) -> Self {
        let path = self.client.path(path);
        self.add(path, |path| Step::CheckUnchanged { path, stat })
    }

    fn add(mut self, path: Result<String, Error>, step: impl FnOnce(String) -> Step<'a>) -> Self {
        match path {
            Ok(path) => self.steps.push(step(path)),
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
        self
    }

    /// Sends the multi. Returns one result for each operation, in order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Version, WriteResult};
    ///
    /// client.create("/old", b"", CreateMode::Persistent).await?;
    /// let multi = client.multi().check("/", Version::Any).delete("/old", Version::Any);
    /// assert_eq!(multi.commit().await?, [WriteResult::Checked, WriteResult::Deleted]);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Multi`] names the operation that failed.
    pub fn commit(self) -> Pending<Vec<WriteResult>> {
        if let Some(error) = self.error {
            return Pending::failed(error);
        }
        writes::commit(self.client, self.steps)
    }
}

fn results(reply: Result<Reply, Error>) -> Result<Vec<OpResult>, Error> {
    match reply?.response {
        Response::Multi { results } => Ok(results),
        other => unreachable!("response {other:?} does not match the operation"),
    }
}

/// The error for a result that does not match its operation.
fn mismatched_result() -> Error {
    Error::reply(DecodeError::OperationNotAllowed(0))
}

/// A builder for reads that are sent in one request and see the same state. Created by [`Client::multi_read`].
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, ReadResult};
///
/// client.create("/one", b"1", CreateMode::Persistent).await?;
/// client.create("/two", b"2", CreateMode::Persistent).await?;
/// for found in client.multi_read().get_data("/one").get_data("/two").send().await? {
///     if let Ok(ReadResult::Data(data, stat)) = found {
///         println!("{} in version {}", String::from_utf8_lossy(&data), stat.version);
///     }
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "nothing is read before send"]
pub struct MultiRead<'a> {
    client: &'a Client,
    reads: Vec<Read>,
    /// The first error.
    error: Option<Error>,
}

/// The result of one read of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// Data and Stat.
    Data(Vec<u8>, Stat),
    /// Names of the children, in no particular order.
    Children(Vec<String>),
}

impl MultiRead<'_> {
    /// Reads data and Stat of a znode.
    pub fn get_data(self, path: &str) -> Self {
        self.add(path, Read::Data)
    }

    /// Reads the names of a znode's children.
    pub fn get_children(self, path: &str) -> Self {
        self.add(path, Read::Children)
    }

    /// Reads the Stat of a znode. The result is [`ReadResult::Data`] without data, or NONODE.
    ///
    /// On servers without [`Feature::MultiRead`](crate::Feature::MultiRead), such as Apache ZooKeeper, each read is
    /// then sent as a separate request, so the results may not be mutually consistent.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// # client.ensure_path("/anna").await?;
    /// let found = client.multi_read().exists("/anna").exists("/ben").send().await?;
    /// let are_there: Vec<bool> = found.iter().map(Result::is_ok).collect();
    /// assert_eq!(are_there, [true, false]);
    /// # Ok(()) });
    /// ```
    pub fn exists(self, path: &str) -> Self {
        self.add(path, Read::Stat)
    }

    fn add(mut self, path: &str, read: impl FnOnce(String) -> Read) -> Self {
        match self.client.path(path) {
            Ok(path) => self.reads.push(read(path)),
            Err(error) => drop(self.error.get_or_insert(error)),
        }
        self
    }

    /// Sends the multi. Returns a result or an error code for each read, in order.
    pub fn send(self) -> Pending<Vec<Result<ReadResult, ErrorCode>>> {
        match self.error {
            Some(error) => Pending::failed(error),
            None => reads::send(self.client, self.reads),
        }
    }
}
