//! An ephemeral znode that exists as long as its program runs.

use ostler_client::{
    Client, CreateMode, Error as ClientError, ErrorCode, Outcome, SessionId, Stat, Version, Zxid,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::ephemeral_node::{commit_if_own, create_above, is_connection_loss, is_transient, retried};
use crate::error::{Error, cancelled};
use crate::fence::{Fence, RETRY_DELAY};

/// An ephemeral znode at a fixed path that exists as long as this value does. It is recreated if another client deletes
/// it, and in the next session if [`Options::successor`](ostler_client::Options::successor) is set. A typical use is to
/// publish the address of a service.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::Presence;
///
/// let mut presence = Presence::new(&client, "/services/web/host-1", "10.0.0.1:8080");
/// presence.announced().await?;
/// presence.set_data("10.0.0.1:8081");
/// presence.withdraw().await;
/// assert_eq!(client.exists("/services/web/host-1").await?, None);
/// # Ok(()) });
/// ```
///
/// If the path is taken, for instance by an earlier run of this program whose session has not expired yet, this waits
/// until it is free.
#[derive(Debug)]
#[must_use = "dropping it deletes the znode"]
pub struct Presence {
    /// The znode's data. Closing the channel ends the task, which then deletes the znode.
    data: watch::Sender<Vec<u8>>,
    state: watch::Receiver<Announced>,
    task: JoinHandle<()>,
}

/// The state of a [`Presence`].
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Announced, Presence};
///
/// let presence = Presence::new(&client, "/here", "");
/// let mut state = presence.state();
/// loop {
///     match &*state.borrow_and_update() {
///         Announced::No => println!("not there yet"),
///         Announced::Yes(fence) => {
///             println!("there, as {}", fence.path());
///             break;
///         }
///         Announced::Over(error) => return Err(error.clone().into()),
///     }
///     state.changed().await?;
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub enum Announced {
    /// The znode does not currently exist.
    No,
    /// The znode exists.
    Yes(Fence),
    /// The znode will not be recreated: there will be no further session, or a server rejected the request.
    Over(Error),
}

impl Presence {
    /// Creates the znode in the background, now and whenever it is missing. Missing znodes above it are created too.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_recipes::Presence;
    ///
    /// let mut presence = Presence::new(&client, "/here", "10.0.0.1:8080");
    /// let first = presence.announced().await?;
    /// # trouble.simulate_suspend();
    /// // The session expires, and another one follows.
    /// first.lost().await;
    /// assert!(presence.announced().await?.token() > first.token());
    /// # Ok(()) });
    /// ```
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(client: &Client, path: &str, data: impl Into<Vec<u8>>) -> Presence {
        let (data, wanted) = watch::channel(data.into());
        let (publisher, state) = watch::channel(Announced::No);
        let presence_task = PresenceTask {
            client: client.clone(),
            path: path.to_owned(),
            wanted: wanted.clone(),
            state: publisher,
            session: None,
            session_id: None,
            created: Created::No,
        };
        Presence { data, state, task: tokio::spawn(presence_task.run(wanted)) }
    }

    /// A presence that has failed from the start.
    pub(crate) fn refused(error: Error) -> Presence {
        let (data, _) = watch::channel(Vec::new());
        let (_, state) = watch::channel(Announced::Over(error));
        Presence { data, state, task: tokio::spawn(async {}) }
    }

    /// Replaces the data, in the background.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Cache, Presence};
    ///
    /// let mut presence = Presence::new(&client, "/here", "idle");
    /// presence.announced().await?;
    /// presence.set_data("busy");
    /// // Clients that watch the znode see this soon.
    /// let mut cache = Cache::node(&client, "/here").await?;
    /// while cache.get("/here").is_none_or(|node| node.data != b"busy") {
    ///     cache.next().await?;
    /// }
    /// # Ok(()) });
    /// ```
    pub fn set_data(&self, data: impl Into<Vec<u8>>) {
        self.data.send_replace(data.into());
    }

    /// Waits until the znode exists.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let mut presence = ostler_recipes::Presence::new(&client, "/services/web/host-1", "");
    /// // Missing znodes above it were created too.
    /// presence.announced().await?;
    /// assert_eq!(client.get_children("/services/web").await?.0, ["host-1"]);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// The error of [`Announced::Over`].
    pub async fn announced(&mut self) -> Result<Fence, Error> {
        let is_settled = |state: &Announced| match state {
            Announced::No => false,
            Announced::Yes(fence) => !fence.is_known_lost(),
            Announced::Over(_) => true,
        };
        let state = self.state.wait_for(is_settled).await;
        match state.as_deref() {
            Ok(Announced::Yes(fence)) => Ok(fence.clone()),
            Ok(Announced::Over(error)) => Err(error.clone()),
            Ok(Announced::No) | Err(_) => Err(cancelled().into()),
        }
    }

    /// Returns a receiver for the current state and its changes.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Announced, Presence};
    ///
    /// let presence = Presence::new(&client, "/here", "");
    /// let mut state = presence.state();
    /// state.wait_for(|state| matches!(state, Announced::Yes(_))).await?;
    /// presence.withdraw().await;
    /// assert!(matches!(&*state.borrow(), Announced::No));
    /// # Ok(()) });
    /// ```
    pub fn state(&self) -> watch::Receiver<Announced> {
        self.state.clone()
    }

    /// Deletes the znode, and waits until that is done. Dropping does the same without waiting.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let mut presence = ostler_recipes::Presence::new(&client, "/here", "");
    /// presence.announced().await?;
    /// presence.withdraw().await;
    /// assert_eq!(client.exists("/here").await?, None);
    /// # Ok(()) });
    /// ```
    pub async fn withdraw(self) {
        let Presence { data, state: _, task } = self;
        drop(data);
        // It fails if the task was cancelled with its runtime.
        let _ = task.await;
    }
}

/// The background task that creates, updates and recreates the znode.
struct PresenceTask {
    client: Client,
    path: String,
    wanted: watch::Receiver<Vec<u8>>,
    state: watch::Sender<Announced>,
    /// The last session in which this task may have created the znode.
    session: Option<Client>,
    session_id: Option<SessionId>,
    created: Created,
}

/// Whether this task created the znode in the last session. The ephemeral owner is not enough to decide that: other
/// parts of the program may use the same session and path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Created {
    No,
    /// The create request is in flight, or its reply was lost.
    Perhaps,
    /// It was created by the transaction with this zxid.
    By(i64),
}

impl PresenceTask {
    async fn run(mut self, mut wanted: watch::Receiver<Vec<u8>>) {
        let withdrawn = async { while wanted.changed().await.is_ok() {} };
        let state = tokio::select! {
            () = withdrawn => Announced::No,
            error = self.keep() => Announced::Over(error),
        };
        self.remove().await;
        self.state.send_replace(state);
    }

    async fn keep(&mut self) -> Error {
        loop {
            let session = match self.client.wait_for_session().await {
                Ok(session) => session,
                Err(error) => return error.into(),
            };
            let id = session.status().borrow().session.map(|session| session.id);
            if std::mem::replace(&mut self.session_id, id) != id {
                self.created = Created::No;
            }
            self.session = Some(session.clone());
            let result = self.keep_in(&session).await;
            self.state.send_replace(Announced::No);
            match result {
                Err(ClientError::SessionEnded(_)) | Ok(()) => {}
                Err(error) if is_connection_loss(&error) => {}
                Err(error) if is_transient(&error) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => return error.into(),
            }
        }
    }

    /// Creates the znode and keeps its data current until it is deleted.
    async fn keep_in(&mut self, session: &Client) -> Result<(), ClientError> {
        let data = self.wanted.borrow_and_update().clone();
        // If this future is dropped, the znode may still be created.
        let before = std::mem::replace(&mut self.created, Created::Perhaps);
        let created = session.create(&self.path, &data, CreateMode::Ephemeral).await;
        if created.as_ref().is_err_and(|error| error.outcome() == Outcome::NotCarriedOut) {
            self.created = before;
        }
        let token = match created {
            Ok(created) => created.stat.czxid.0,
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                return create_above(session, &self.path).await;
            }
            Err(ClientError::Server { code: ErrorCode::NodeExists, .. }) => {
                let (there, changed) = retried(|| session.exists_and_watch(&self.path)).await?;
                let Some(stat) = there else { return Ok(()) };
                if !self.has_created(&stat) {
                    tokio::select! {
                        _ = changed => return Ok(()),
                        end = session.session_ended() => return Err(ClientError::SessionEnded(end)),
                    }
                }
                // An earlier attempt has created it, perhaps with other data.
                self.wanted.mark_changed();
                stat.czxid.0
            }
            Err(error) => return Err(error),
        };
        self.created = Created::By(token);
        let fence = Fence::at_shared_path(session.clone(), self.path.clone(), token);
        self.state.send_replace(Announced::Yes(fence.clone()));
        fence.while_held(self.update(session, Zxid(token))).await.unwrap_or(Ok(()))
    }

    /// Writes new data whenever they are set.
    async fn update(&mut self, session: &Client, czxid: Zxid) -> Result<(), ClientError> {
        // This fails when the presence is withdrawn, which ends this future too.
        while self.wanted.changed().await.is_ok() {
            let data = self.wanted.borrow_and_update().clone();
            match commit_if_own(session, (&self.path, czxid), |it| {
                it.set_data(&self.path, &data, Version::Any)
            })
            .await
            {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) if is_connection_loss(&error) => self.wanted.mark_changed(),
                Err(error) => return Err(error),
            }
        }
        std::future::pending().await
    }

    /// Whether the existing znode is ours.
    fn has_created(&self, there: &Stat) -> bool {
        match self.created {
            Created::No => false,
            Created::Perhaps => Some(there.ephemeral_owner) == self.session_id,
            Created::By(token) => there.czxid.0 == token,
        }
    }

    /// Deletes the znode if it is ours, however long that takes. The end of the session deletes it too.
    async fn remove(&mut self) {
        let Some(session) = self.session.take() else { return };
        loop {
            match self.try_remove(&session).await {
                Ok(()) | Err(ClientError::SessionEnded(_)) => return,
                Err(error) if is_connection_loss(&error) => {}
                Err(error) if is_transient(&error) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::warn!(path = self.path, %error, "cannot remove an ephemeral znode: it stays until its session ends");
                    return;
                }
            }
        }
    }

    async fn try_remove(&self, session: &Client) -> Result<(), ClientError> {
        match self.created {
            Created::No => return Ok(()),
            // The create request may still be in flight.
            Created::Perhaps => session.sync(&self.path).await?,
            Created::By(_) => {}
        }
        let there = retried(|| session.exists(&self.path)).await?;
        let Some(own) = there.filter(|stat| self.has_created(stat)) else { return Ok(()) };
        commit_if_own(session, (&self.path, own.czxid), |it| it.delete(&self.path, Version::Any))
            .await
            .map(drop)
    }
}
