//! An exclusive lock and a read-write lock.

use ostler_client::Client;

use crate::error::Error;
use crate::fence::Held;
use crate::wait_queue::{Contender, Layout, WaitQueue};

/// A fair, exclusive lock: contenders acquire it in request order.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use std::time::Duration;
///
/// use ostler_client::{CreateMode, Version};
/// use ostler_recipes::Lock;
///
/// # client.create("/report", b"", CreateMode::Persistent).await?;
/// let lock = Lock::new(&client, "/locks/report").data("host-1");
/// let held = tokio::time::timeout(Duration::from_secs(10), lock.acquire()).await??;
/// held.multi().set_data("/report", b"done", Version::Any).commit().await?;
/// held.release().await?;
/// # Ok(()) });
/// ```
///
/// Any number of `Lock`s may have the same path, also within one program. The lock is not re-entrant. Each contender
/// waits only for its predecessor, so a release wakes one.
#[derive(Clone, Debug)]
pub struct Lock {
    wait_queue: WaitQueue,
}

impl Lock {
    /// Creates a handle for the lock at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// assert_eq!(client.exists("/locks").await?, None);
    /// lock.acquire().await?.release().await?;
    /// assert!(client.exists("/locks/report").await?.is_some());
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Lock {
        Lock { wait_queue: WaitQueue::new(client, path, "lock-") }
    }

    /// Sets the znode naming scheme, to interoperate with libraries other than Curator.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Layout, Lock};
    ///
    /// // Shared with programs that use kazoo's `Lock`.
    /// let held = Lock::new(&client, "/locks/report").layout(Layout::Kazoo).acquire().await?;
    /// assert!(held.path().contains("__lock__"));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn layout(mut self, layout: Layout) -> Lock {
        self.wait_queue.set_layout(layout, "lock-", "__lock__");
        self
    }

    /// Sets the data that others see in [`contenders`](Self::contenders), for a holder or a waiting contender.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// let _held = lock.clone().data("host-1").acquire().await?;
    /// assert_eq!(lock.contenders().await?[0].data, b"host-1");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn data(mut self, data: impl Into<Vec<u8>>) -> Lock {
        self.wait_queue.data = data.into();
        self
    }

    /// Waits for the lock. Dropping the future cancels the attempt and removes its znode.
    ///
    /// If the session ends meanwhile and [`Options::successor`](ostler_client::Options::successor) is set, the wait
    /// continues in the next session, at the back of the queue.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use std::time::Duration;
    ///
    /// use ostler_recipes::Lock;
    /// use tokio::time::timeout;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// let held = lock.acquire().await?;
    /// // A contender that gives up does not block others.
    /// assert!(timeout(Duration::from_millis(50), lock.acquire()).await.is_err());
    /// held.release().await?;
    /// lock.acquire().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn acquire(&self) -> Result<Held, Error> {
        Ok(self.wait_queue.acquire().await?)
    }

    /// Acquires the lock if it has no holder and no waiting contender.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// let held = lock.try_acquire().await?.expect("the lock is free");
    /// assert!(lock.try_acquire().await?.is_none());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn try_acquire(&self) -> Result<Option<Held>, Error> {
        Ok(self.wait_queue.try_acquire().await?)
    }

    /// The holder of the lock, followed by the waiting contenders in order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Lock;
    ///
    /// let lock = Lock::new(&client, "/locks/report");
    /// assert!(lock.contenders().await?.is_empty());
    /// let held = lock.acquire().await?;
    /// assert_eq!(lock.contenders().await?[0].path, held.path());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        Ok(self.wait_queue.contenders().await?)
    }
}

/// A fair read-write lock, held by many readers or one writer in request order. Readers that arrive after a waiting
/// writer wait for it.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
/// let (one, other) = (lock.read().await?, lock.read().await?);
/// drop((one, other));
/// let alone = lock.write().await?;
/// # Ok(()) });
/// ```
///
/// The lock is not re-entrant: a reader that requests the write lock deadlocks.
#[derive(Clone, Debug)]
pub struct ReadWriteLock {
    read: WaitQueue,
    write: WaitQueue,
}

impl ReadWriteLock {
    /// Creates a handle for the lock at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::ReadWriteLock;
    ///
    /// // Two objects with the same path are the same lock.
    /// let held = ReadWriteLock::new(&client, "/locks/table").write().await?;
    /// assert!(ReadWriteLock::new(&client, "/locks/table").try_read().await?.is_none());
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> ReadWriteLock {
        ReadWriteLock {
            read: WaitQueue::new(client, path, "__READ__"),
            write: WaitQueue::new(client, path, "__WRIT__"),
        }
    }

    /// Sets the znode naming scheme, to interoperate with libraries other than Curator.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Layout, ReadWriteLock};
    ///
    /// // Shared with programs that use kazoo's `ReadLock` and `WriteLock`.
    /// let lock = ReadWriteLock::new(&client, "/locks/table").layout(Layout::Kazoo);
    /// assert!(lock.read().await?.path().contains("__rlock__"));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn layout(mut self, layout: Layout) -> ReadWriteLock {
        self.read.set_layout(layout, "__READ__", "__rlock__");
        self.write.set_layout(layout, "__WRIT__", "__lock__");
        self
    }

    /// Sets the data that others see in [`contenders`](Self::contenders), for a holder or a waiting contender.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::ReadWriteLock;
    ///
    /// let lock = ReadWriteLock::new(&client, "/locks/table").data("host-1");
    /// let _held = lock.write().await?;
    /// assert_eq!(lock.contenders().await?[0].data, b"host-1");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn data(mut self, data: impl Into<Vec<u8>>) -> ReadWriteLock {
        self.read.data = data.into();
        self.write.data.clone_from(&self.read.data);
        self
    }

    /// Acquires the read lock, waiting for all earlier writers. Otherwise like [`Lock::acquire`].
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
    /// let held = lock.read().await?;
    /// assert!(lock.try_read().await?.is_some());
    /// assert!(lock.try_write().await?.is_none());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn read(&self) -> Result<Held, Error> {
        Ok(self.read.acquire().await?)
    }

    /// Acquires the write lock, waiting for all earlier contenders. Otherwise like [`Lock::acquire`].
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
    /// let held = lock.write().await?;
    /// assert!(lock.try_read().await?.is_none());
    /// // Now others may read again.
    /// held.release().await?;
    /// assert!(lock.try_read().await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn write(&self) -> Result<Held, Error> {
        Ok(self.write.acquire().await?)
    }

    /// Acquires the read lock if no writer holds the lock or waits for it.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
    /// if let Some(held) = lock.try_read().await? {
    ///     println!("no writer holds or waits for the lock");
    ///     held.release().await?;
    /// }
    /// # let _writer = lock.write().await?;
    /// # assert!(lock.try_read().await?.is_none());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn try_read(&self) -> Result<Option<Held>, Error> {
        Ok(self.read.try_acquire().await?)
    }

    /// Acquires the write lock if the lock has no holder and no waiting contender.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
    /// let reader = lock.read().await?;
    /// assert!(lock.try_write().await?.is_none());
    /// reader.release().await?;
    /// assert!(lock.try_write().await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn try_write(&self) -> Result<Option<Held>, Error> {
        Ok(self.write.try_acquire().await?)
    }

    /// The holders of the lock, followed by the waiting contenders in order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let lock = ostler_recipes::ReadWriteLock::new(&client, "/locks/table");
    /// let (one, other) = (lock.read().await?, lock.read().await?);
    /// let paths: Vec<String> = lock.contenders().await?.into_iter().map(|contender| contender.path).collect();
    /// assert_eq!(paths, [one.path(), other.path()]);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        Ok(self.read.contenders().await?)
    }
}
