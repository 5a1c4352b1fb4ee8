//! A semaphore: a limited number of holders at a time.

use ostler_client::{Client, CreateMode, Error as ClientError, ErrorCode};

use crate::ephemeral_node::{EphemeralNode, create_above, is_connection_loss, join, retried};
use crate::error::Error;
use crate::fence::{Fence, Held};
use crate::wait_queue::{Contender, Layout, WaitQueue};

/// A fair counting semaphore: grants a limited number of leases in request order.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let pool = ostler_recipes::Semaphore::new(&client, "/pool", 2);
/// let (one, other) = (pool.acquire().await?, pool.acquire().await?);
/// assert!(pool.try_acquire().await?.is_none());
/// one.release().await?;
/// pool.acquire().await?;
/// # Ok(()) });
/// ```
///
/// All programs must use the same limit. A program first acquires an internal lock, then waits until there are fewer
/// leases than the limit. Releasing a lease therefore wakes only one program, however many are waiting.
#[derive(Clone, Debug)]
pub struct Semaphore {
    /// The lock whose holder may take the next free lease.
    gate: WaitQueue,
    path: String,
    limit: usize,
}

impl Semaphore {
    /// Creates a handle for the semaphore at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Semaphore;
    ///
    /// // At most ten leases, in all programs together.
    /// let pool = Semaphore::new(&client, "/pool", 10);
    /// assert!(pool.holders().await?.is_empty());
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str, limit: usize) -> Semaphore {
        let gate = WaitQueue::new(client, &join(path, "locks"), "lock-");
        Semaphore { gate, path: path.to_owned(), limit }
    }

    /// Sets the znode layout, to interoperate with recipes other than Curator's `InterProcessSemaphoreV2`.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Error, Layout, Semaphore};
    ///
    /// // Shared with programs that use kazoo's `Semaphore`, which compare their limits.
    /// Semaphore::new(&client, "/pool", 10).layout(Layout::Kazoo).acquire().await?;
    /// let refused = Semaphore::new(&client, "/pool", 5).layout(Layout::Kazoo).acquire().await;
    /// assert!(matches!(refused, Err(Error::Limit { asked: 5, there: 10 })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn layout(mut self, layout: Layout) -> Semaphore {
        self.gate.set_layout(layout, "lock-", "__lock__");
        self.gate.path = match layout {
            Layout::Curator => join(&self.path, "locks"),
            Layout::Kazoo => format!("{}-__lock__", self.path),
        };
        self
    }

    /// Sets the data that others see for a holder or a waiting program.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let pool = ostler_recipes::Semaphore::new(&client, "/pool", 10).data("host-1");
    /// let _lease = pool.acquire().await?;
    /// assert_eq!(pool.holders().await?[0].data, b"host-1");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn data(mut self, data: impl Into<Vec<u8>>) -> Semaphore {
        self.gate.data = data.into();
        self
    }

    /// Waits for a lease. Dropping the future cancels the attempt and removes its znodes.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let pool = ostler_recipes::Semaphore::new(&client, "/pool", 10);
    /// let lease = pool.acquire().await?;
    /// // Work as long as the lease is held.
    /// let done = lease.while_held(async { 6 * 7 }).await;
    /// assert!(matches!(done, Ok(42)));
    /// lease.release().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]; [`Error::Limit`] in kazoo's layout, which keeps the limit in the znode.
    pub async fn acquire(&self) -> Result<Held, Error> {
        loop {
            let session = self.gate.client.wait_for_session().await?;
            let gate = WaitQueue { client: session.clone(), ..self.gate.clone() };
            let lease = async {
                let gate = gate.acquire().await?;
                let lease = self.lease(&gate, true).await?;
                gate.release().await?;
                Ok(lease)
            };
            match lease.await {
                Ok(Some(lease)) => return Ok(lease),
                // Retry at the back of the queue, in the successor session if necessary.
                Ok(None) | Err(Error::Client(ClientError::SessionEnded(_))) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Acquires a lease if one is free and no other program is waiting.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let pool = ostler_recipes::Semaphore::new(&client, "/pool", 1);
    /// let lease = pool.try_acquire().await?.expect("there is one");
    /// assert!(pool.try_acquire().await?.is_none());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Option<Held>, Error> {
        let session = self.gate.client.wait_for_session().await?;
        let gate = WaitQueue { client: session.clone(), ..self.gate.clone() };
        let Some(gate) = gate.try_acquire().await? else { return Ok(None) };
        let lease = self.lease(&gate, false).await?;
        gate.release().await?;
        Ok(lease)
    }

    /// The holders of leases, in no particular order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let pool = ostler_recipes::Semaphore::new(&client, "/pool", 10);
    /// let lease = pool.acquire().await?;
    /// assert_eq!(pool.holders().await?[0].path, lease.path());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn holders(&self) -> Result<Vec<Contender>, Error> {
        let client = &self.gate.client;
        let names = match retried(|| client.get_children(&self.leases())).await {
            Ok((names, _)) => names,
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        Ok(Contender::read(client, names.iter().map(|name| join(&self.leases(), name))).await?)
    }

    fn leases(&self) -> String {
        match self.gate.layout {
            Layout::Curator => join(&self.path, "leases"),
            Layout::Kazoo => self.path.clone(),
        }
    }

    /// Takes a lease. The caller must hold the gate. Returns `None` if no lease is free and `may_wait` is false, or if
    /// the gate was lost.
    async fn lease(&self, gate: &Fence, may_wait: bool) -> Result<Option<Held>, Error> {
        let session = gate.session();
        if self.gate.layout == Layout::Kazoo {
            self.check_limit(session).await?;
        }
        let leases = self.leases();
        loop {
            let changed = match retried(|| session.get_children_and_watch(&leases)).await {
                Ok((names, _, changed)) if names.len() >= self.limit => changed,
                Ok(_) | Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => break,
                Err(error) => return Err(error.into()),
            };
            if !may_wait {
                return Ok(None);
            }
            tokio::select! {
                // The next iteration reads the new state.
                _ = changed => {}
                end = session.session_ended() => return Err(ClientError::SessionEnded(end).into()),
            }
        }
        let (marker, mode) = match self.gate.layout {
            Layout::Curator => ("lease-", CreateMode::EphemeralSequential),
            Layout::Kazoo => ("", CreateMode::Ephemeral),
        };
        let stem = self.gate.layout.stem(session, marker);
        let lease =
            EphemeralNode::take(session, self.gate.layout, &leases, stem, &self.gate.data, mode).await?;
        // If the gate's znode was deleted, another program may have counted the leases before this one existed.
        let has_gate = retried(|| session.exists(gate.path())).await?.is_some();
        Ok(has_gate.then(|| Held::new(lease)))
    }

    /// Checks the limit against the one stored in the znode, as kazoo does.
    async fn check_limit(&self, session: &Client) -> Result<(), Error> {
        let asked = self.limit;
        loop {
            match retried(|| session.get_data(&self.path)).await {
                Ok((data, _)) => {
                    let there = std::str::from_utf8(&data).ok().and_then(|text| text.parse().ok());
                    return match there {
                        Some(there) if there != asked => Err(Error::Limit { asked, there }),
                        // kazoo ignores data that is not a number.
                        Some(_) | None => Ok(()),
                    };
                }
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {}
                Err(error) => return Err(error.into()),
            }
            let limit = asked.to_string();
            match session.create(&self.path, limit.as_bytes(), CreateMode::Persistent).await {
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                    create_above(session, &self.path).await?
                }
                Ok(_) | Err(ClientError::Server { code: ErrorCode::NodeExists, .. }) => {}
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}
