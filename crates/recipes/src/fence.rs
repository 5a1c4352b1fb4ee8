//! Held locks, and fencing of writes after a lock is lost.

use std::future::Future;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ostler_client::{Client, CreateOptions, ErrorCode, Multi, Version, WriteResult, Zxid};

use crate::ephemeral_node::{EphemeralNode, retried};
use crate::error::{Error, Lost};

/// Delay before retrying a request that failed temporarily.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A held lock, lease or leadership. It is held until this value is dropped, [`release`](Self::release)d or lost.
/// Dereferences to [`Fence`].
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::CreateMode;
/// use ostler_recipes::Lock;
///
/// let held = Lock::new(&client, "/locks/report").acquire().await?;
/// held.multi().create("/report", b"done", CreateMode::Persistent).commit().await?;
/// held.release().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it releases what it holds"]
pub struct Held {
    fence: Fence,
    node: EphemeralNode,
}

impl Held {
    pub(crate) fn new(node: EphemeralNode) -> Held {
        let fence = Fence::new(node.session().clone(), node.path(), node.created_by());
        Held { fence, node }
    }

    /// Releases the lock and waits for completion. Dropping this value, or this future, releases it without waiting.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// lock.acquire().await?.release().await?;
    /// // Without the wait, this could run before the release.
    /// assert!(lock.try_acquire().await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses to delete the znode, which then remains until the session ends. Transient
    /// failures such as a connection loss are retried.
    pub async fn release(self) -> Result<(), Error> {
        Ok(self.node.remove().await?)
    }

    /// A copy of the fence, for other tasks.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    /// use ostler_recipes::{Error, Lock};
    ///
    /// let held = Lock::new(&client, "/locks/report").acquire().await?;
    /// let fence = held.fence();
    /// held.release().await?;
    /// // The copy does not hold the lock, so writes through it are refused now.
    /// let written = fence.multi().create("/report", b"late", CreateMode::Persistent).commit().await;
    /// assert!(matches!(written, Err(Error::Lost(_))));
    /// # Ok(()) });
    /// ```
    pub fn fence(&self) -> Fence {
        self.fence.clone()
    }
}

impl Deref for Held {
    type Target = Fence;

    fn deref(&self) -> &Fence {
        &self.fence
    }
}

/// A fencing handle for a lock, lease or leadership: writes through it are rejected once the lock is lost. A clone of
/// the fence does not keep the lock held.
///
/// A program can never be sure that it still holds a lock. It may be paused right after checking, and resume when its
/// session has expired and another program has the lock. The check must therefore happen where the writes are applied:
///
/// * Write to ZooKeeper through [`multi`](Self::multi). The server atomically checks that the lock is still held.
/// * Send the [`token`](Self::token) with writes to other services. The service must store the highest token it has
///   seen and reject lower ones. A late write then cannot follow a write of the next holder. It can still precede the
///   next holder's first write, and a service that does not compare tokens is not protected.
/// * [`while_held`](Self::while_held) cancels work soon after the lock is lost. This avoids wasted work but gives no
///   safety guarantee.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::Lock;
///
/// # async fn write_elsewhere(_token: i64, _text: &str) {}
/// let held = Lock::new(&client, "/locks/report").acquire().await?;
/// let fence = held.fence();
/// let writer = tokio::spawn(async move {
///     // The other side must refuse tokens that are lower than the highest so far.
///     fence.while_held(write_elsewhere(fence.token(), "done")).await
/// });
/// writer.await??;
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct Fence {
    /// Pinned to the session that owns the znode.
    session: Client,
    path: String,
    token: i64,
    /// Whether the next holder's znode has the same path.
    is_path_shared: bool,
    /// Whether this fence or a copy has noticed the loss.
    is_lost: Arc<AtomicBool>,
}

impl Fence {
    /// `session` must be pinned and own the znode at `path`.
    fn new(session: Client, path: String, token: i64) -> Fence {
        Fence { session, path, token, is_path_shared: false, is_lost: Arc::default() }
    }

    /// Like [`new`](Self::new), for a path that others may create once this znode is deleted.
    pub(crate) fn at_shared_path(session: Client, path: String, token: i64) -> Fence {
        Fence { is_path_shared: true, ..Fence::new(session, path, token) }
    }

    /// Whether [`lost`](Self::lost) has returned, for this fence or a copy.
    pub(crate) fn is_known_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Returns the fencing token: the zxid that created the holder's znode. It is greater than that of every earlier
    /// holder, even if the lock's own znode was deleted and recreated. Semaphore leases and read locks are held
    /// concurrently, so their tokens imply no order between the holders.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// let first = lock.acquire().await?.token();
    /// let second = lock.acquire().await?.token();
    /// assert!(second > first);
    /// # Ok(()) });
    /// ```
    pub fn token(&self) -> i64 {
        self.token
    }

    /// Returns the path of the holder's znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// assert!(held.path().starts_with("/locks/report/_c_"));
    /// # Ok(()) });
    /// ```
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns a client pinned to the session that holds the lock. Its requests fail once that session has ended, even
    /// if there is a successor. They do not check the lock itself.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_client::CreateMode;
    ///
    /// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// // This znode is deleted with the session, like the lock.
    /// held.session().create("/busy", b"", CreateMode::Ephemeral).await?;
    /// # trouble.simulate_suspend();
    /// // The session expires, and another one follows.
    /// held.lost().await;
    /// assert!(held.session().exists("/busy").await.is_err());
    /// assert_eq!(client.exists("/busy").await?, None);
    /// # Ok(()) });
    /// ```
    pub fn session(&self) -> &Client {
        &self.session
    }

    /// Starts a multi that is applied only if the lock is still held.
    ///
    /// On Apache ZooKeeper, the fence of a [`Presence`](crate::Presence) is weaker: it can miss that its znode is deleted and created again
    /// around the time of the commit, if its session lives on.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Version};
    /// use ostler_recipes::Error;
    ///
    /// # let held = ostler_recipes::Lock::new(&client, "/locks/balance").acquire().await?;
    /// # client.create("/balance", b"100", CreateMode::Persistent).await?;
    /// # client.delete(held.path(), Version::Any).await?;
    /// let written = held
    ///     .multi()
    ///     .set_data("/balance", b"90", Version::Exactly(0))
    ///     .create("/withdrawal-", b"10", CreateMode::PersistentSequential)
    ///     .commit()
    ///     .await;
    /// if let Err(Error::Lost(how)) = &written {
    ///     println!("nothing was written: {how}");
    /// }
    /// # assert!(matches!(written, Err(Error::Lost(_))));
    /// # Ok(()) });
    /// ```
    pub fn multi(&self) -> FencedMulti<'_> {
        let multi = match self.is_path_shared {
            true => self.session.multi().check_created_by(&self.path, Zxid(self.token)),
            false => self.session.multi().check(&self.path, Version::Any),
        };
        FencedMulti { fence: self, multi }
    }

    /// Waits until the lock is lost and returns the cause.
    ///
    /// While disconnected, the lock counts as held until the session timeout has passed on the client's clock, because
    /// no server grants it to others earlier. This requires
    /// [`Options::expire_by_clock`](ostler_client::Options::expire_by_clock), which is on by default.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::Version;
    /// use ostler_recipes::{Lock, Lost};
    ///
    /// let held = Lock::new(&client, "/locks/report").acquire().await?;
    /// // For instance, an operator releases the lock by force.
    /// client.delete(held.path(), Version::Any).await?;
    /// assert!(matches!(held.lost().await, Lost::Deleted));
    /// # Ok(()) });
    /// ```
    pub async fn lost(&self) -> Lost {
        let lost = tokio::select! {
            // A fixed order, so that the simulator can repeat a run.
            biased;
            end = self.session.session_ended() => Lost::SessionEnded(end),
            lost = self.znode_gone() => lost,
        };
        self.is_lost.store(true, Ordering::Relaxed);
        lost
    }

    async fn znode_gone(&self) -> Lost {
        loop {
            match retried(|| self.session.exists_and_watch(&self.path)).await {
                Ok((Some(stat), changed)) if stat.czxid.0 == self.token => {
                    // The next iteration reads the new state.
                    let _ = changed.await;
                }
                Ok(_) => return Lost::Deleted,
                Err(ostler_client::Error::SessionEnded(end)) => return Lost::SessionEnded(end),
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Runs `work` as long as the lock is held. `work` is dropped when the lock is lost.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// # let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// # client.delete(held.path(), ostler_client::Version::Any).await?;
    /// # async fn lead() { std::future::pending().await }
    /// if let Err(how) = held.while_held(lead()).await {
    ///     println!("stopped: {how}");
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Lost`]
    pub async fn while_held<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        tokio::select! {
            // Poll the loss first, so that no work runs after it is known.
            biased;
            lost = self.lost() => Err(lost),
            done = work => Ok(done),
        }
    }
}

/// Writes that are applied only if the lock is still held. Created by [`Fence::multi`].
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, WriteResult};
///
/// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
/// let results = held.multi().create("/report", b"done", CreateMode::Persistent).commit().await?;
/// assert!(matches!(&results[..], [WriteResult::Created { path, .. }] if path == "/report"));
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "nothing is done before commit"]
pub struct FencedMulti<'a> {
    fence: &'a Fence,
    multi: Multi<'a>,
}

impl<'a> FencedMulti<'a> {
    /// Creates a znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    ///
    /// let held = ostler_recipes::Lock::new(&client, "/locks/log").acquire().await?;
    /// held.multi().create("/entry-", b"", CreateMode::PersistentSequential).commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn create(self, path: &str, data: &'a [u8], options: impl Into<CreateOptions>) -> Self {
        FencedMulti { multi: self.multi.create(path, data, options), ..self }
    }

    /// Replaces the data.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::Version;
    ///
    /// client.ensure_path("/report").await?;
    /// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// // The lock excludes other writers, so any version will do.
    /// held.multi().set_data("/report", b"done", Version::Any).commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn set_data(self, path: &str, data: &'a [u8], version: Version) -> Self {
        FencedMulti { multi: self.multi.set_data(path, data, version), ..self }
    }

    /// Deletes a znode without children.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::Version;
    ///
    /// client.ensure_path("/report").await?;
    /// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// held.multi().delete("/report", Version::Any).commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn delete(self, path: &str, version: Version) -> Self {
        FencedMulti { multi: self.multi.delete(path, version), ..self }
    }

    /// Makes the multi fail unless the znode exists and has this version.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error as ClientError, Version};
    /// use ostler_recipes::Error;
    ///
    /// let held = ostler_recipes::Lock::new(&client, "/locks/report").acquire().await?;
    /// let report = held.multi().check("/draft", Version::Any).create("/report", b"", CreateMode::Persistent);
    /// // The lock is still held, but there is no draft.
    /// assert!(matches!(report.commit().await, Err(Error::Client(ClientError::Multi { index: 0, .. }))));
    /// # Ok(()) });
    /// ```
    pub fn check(self, path: &str, version: Version) -> Self {
        FencedMulti { multi: self.multi.check(path, version), ..self }
    }

    /// Sends the multi. Returns one result for each operation, in order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Version};
    /// use ostler_recipes::{Error, Lock};
    ///
    /// let held = Lock::new(&client, "/locks/report").acquire().await?;
    /// client.delete(held.path(), Version::Any).await?;
    /// let written = held.multi().create("/report", b"late", CreateMode::Persistent).commit().await;
    /// assert!(matches!(written, Err(Error::Lost(_))));
    /// assert_eq!(client.exists("/report").await?, None);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is no longer held, and nothing was written. Otherwise [`Error::Client`], as from
    /// [`Multi::commit`]; its index counts the operations given here.
    pub async fn commit(self) -> Result<Vec<WriteResult>, Error> {
        use ostler_client::Error as ClientError;
        match self.multi.commit().await {
            // The first result is that of our own check.
            Ok(results) => Ok(results.into_iter().skip(1).collect()),
            Err(ClientError::Multi { index: 0, code: ErrorCode::NoNode | ErrorCode::BadVersion, .. }) => {
                Err(Lost::Deleted.into())
            }
            // For instance, this client may not read the znode.
            Err(ClientError::Multi { index: 0, code, request }) => {
                Err(ClientError::Server { code, request }.into())
            }
            Err(ClientError::Multi { index, code, request }) => {
                Err(ClientError::Multi { index: index - 1, code, request }.into())
            }
            Err(ClientError::SessionEnded(end)) => Err(Lost::SessionEnded(end).into()),
            // The reply was lost, and the server did not record which operation of a long multi failed.
            Err(error @ ClientError::Server { code: ErrorCode::NoNode | ErrorCode::BadVersion, .. }) => {
                match retried(|| self.fence.session.exists(&self.fence.path)).await {
                    Ok(there) if there.is_none_or(|stat| stat.czxid.0 != self.fence.token) => {
                        Err(Lost::Deleted.into())
                    }
                    _ => Err(error.into()),
                }
            }
            Err(error) => Err(error.into()),
        }
    }
}
