//! The queueing protocol shared by locks, semaphores and elections.

use ostler_client::{Client, CreateMode, Error, ErrorCode, EventType, OneshotWatch};

use crate::ephemeral_node::{EphemeralNode, join, retried, unique_id};
use crate::fence::Held;
use crate::order::{Turn, in_order, turn};

/// The naming scheme for a recipe's znodes. This crate recognizes contenders of every layout, but other libraries
/// recognize only their own.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Layout, Lock};
///
/// // Programs that use kazoo's `Lock` share this lock.
/// let held = Lock::new(&client, "/locks/report").layout(Layout::Kazoo).acquire().await?;
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// Names of Apache Curator's recipes.
    #[default]
    Curator,
    /// Names of kazoo's recipes.
    Kazoo,
}

impl Layout {
    /// Returns a unique name prefix, without the sequence number. `marker` must be one that `order` recognizes.
    pub(crate) fn stem(self, session: &Client, marker: &str) -> String {
        let id = unique_id(session);
        match self {
            // Curator finds its own znodes by this prefix.
            Layout::Curator => format!("_c_{id}-{marker}"),
            Layout::Kazoo => format!("{}{marker}", id.simple()),
        }
    }
}

/// The parameters with which a client contends for a lock, lease or leadership.
#[derive(Clone, Debug)]
pub(crate) struct WaitQueue {
    pub(crate) client: Client,
    pub(crate) path: String,
    pub(crate) layout: Layout,
    /// The text before the number in the znode's name.
    pub(crate) marker: &'static str,
    pub(crate) data: Vec<u8>,
}

/// A holder of a lock, lease or leadership, or a program waiting for it.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::Lock;
///
/// let lock = Lock::new(&client, "/locks/report").data("host-1");
/// let held = lock.acquire().await?;
/// if let Some(holder) = lock.contenders().await?.first() {
///     println!("{} has it, as {}", String::from_utf8_lossy(&holder.data), holder.path);
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contender {
    /// The path of its znode.
    pub path: String,
    /// The contender's data; empty if this client may not read it.
    pub data: Vec<u8>,
}

impl Contender {
    /// Reads the contenders at `paths`. Those that have left are skipped.
    pub(crate) async fn read(
        client: &Client,
        paths: impl Iterator<Item = String>,
    ) -> Result<Vec<Contender>, Error> {
        // Pipelined: all requests are sent before the first reply is awaited.
        let asked: Vec<_> =
            paths.map(|path| (path.clone(), retried(move || client.get_data(&path)))).collect();
        let mut contenders = Vec::with_capacity(asked.len());
        for (path, answer) in asked {
            match answer.await {
                Ok((data, _)) => contenders.push(Contender { path, data }),
                Err(Error::Server { code: ErrorCode::NoNode, .. }) => {}
                // The contender counts, even if its data cannot be read.
                Err(Error::Server { code: ErrorCode::NoAuth, .. }) => {
                    contenders.push(Contender { path, data: Vec::new() })
                }
                Err(error) => return Err(error),
            }
        }
        Ok(contenders)
    }
}

impl WaitQueue {
    /// Creates a wait queue with Curator's layout.
    pub(crate) fn new(client: &Client, path: &str, marker: &'static str) -> WaitQueue {
        WaitQueue {
            client: client.clone(),
            path: path.to_owned(),
            layout: Layout::Curator,
            marker,
            data: Vec::new(),
        }
    }

    /// Uses the names of this layout. Each layout has a marker of its own.
    pub(crate) fn set_layout(&mut self, layout: Layout, curator: &'static str, kazoo: &'static str) {
        self.layout = layout;
        self.marker = match layout {
            Layout::Curator => curator,
            Layout::Kazoo => kazoo,
        };
    }

    /// Waits until this contender is first. If the session ends meanwhile, restarts in the successor session, if any.
    pub(crate) async fn acquire(&self) -> Result<Held, Error> {
        loop {
            let session = self.client.wait_for_session().await?;
            match self.acquire_in(&session).await {
                Err(Error::SessionEnded(_)) => {}
                done => return done,
            }
        }
    }

    async fn acquire_in(&self, session: &Client) -> Result<Held, Error> {
        let mut node = self.enter(session).await?;
        loop {
            match self.position(&node).await? {
                Position::Now => return Ok(Held::new(node)),
                // The znode was deleted externally.
                Position::Gone => node = self.enter(session).await?,
                Position::Next(path) => {
                    if self.wait_for_predecessor(&mut node, &path).await? {
                        return Ok(Held::new(node));
                    }
                }
                Position::After(path) => {
                    if let Some(changed) = self.watch(session, &path).await? {
                        // The next iteration reads the new state.
                        event(changed, session).await?;
                    }
                }
            }
        }
    }

    /// Waits for the only predecessor to leave. Returns whether this contender is now certain to be first, which saves
    /// a round trip while the lock is free.
    async fn wait_for_predecessor(&self, node: &mut EphemeralNode, path: &str) -> Result<bool, Error> {
        let session = node.session().clone();
        let mut status = session.status();
        status.mark_unchanged();
        // Pipelined: both requests are sent before the first reply is awaited.
        let own_path = node.path();
        let own = retried(|| session.exists_and_watch(&own_path));
        let left = self.watch(&session, path).await?;
        node.watch(own.await);
        let Some(left) = left else { return Ok(false) };
        let has_left = event(left, &session).await? == Some(EventType::NodeDeleted);
        // Events arrive in the order of the changes, except those replayed after a reconnect.
        let is_in_order = !status.has_changed().unwrap_or(true);
        Ok(has_left && is_in_order && node.is_untouched().await)
    }

    /// A watch that fires when the contender at `path` leaves, or earlier. `None` if it has left already.
    async fn watch(&self, session: &Client, path: &str) -> Result<Option<OneshotWatch>, Error> {
        match retried(|| session.exists_and_watch(path)).await {
            Ok((stat, changed)) => return Ok(stat.map(|_| changed)),
            // Since ZooKeeper 3.9.2 (ZOOKEEPER-2590) `exists` needs READ on the znode. READ on the parent is enough to
            // watch its children, but then every contender that joins or leaves wakes this one.
            Err(Error::Server { code: ErrorCode::NoAuth, .. }) => {}
            Err(error) => return Err(error),
        }
        match retried(|| session.get_children_and_watch(&self.path)).await {
            Ok((names, _, changed)) => {
                let is_there = names.iter().any(|name| join(&self.path, name) == path);
                Ok(is_there.then_some(changed))
            }
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Acquires without waiting; returns `None` if that is not possible.
    pub(crate) async fn try_acquire(&self) -> Result<Option<Held>, Error> {
        let node = self.enter(&self.client.wait_for_session().await?).await?;
        match self.position(&node).await? {
            Position::Now => Ok(Some(Held::new(node))),
            Position::Gone | Position::Next(_) | Position::After(_) => {
                node.remove().await?;
                Ok(None)
            }
        }
    }

    async fn enter(&self, session: &Client) -> Result<EphemeralNode, Error> {
        let stem = self.layout.stem(session, self.marker);
        EphemeralNode::take(
            session,
            self.layout,
            &self.path,
            stem,
            &self.data,
            CreateMode::EphemeralSequential,
        )
        .await
    }

    async fn position(&self, node: &EphemeralNode) -> Result<Position, Error> {
        let session = node.session();
        loop {
            let names = match retried(|| session.get_children(&self.path)).await {
                Ok((names, _)) => names,
                Err(Error::Server { code: ErrorCode::NoNode, .. }) => return Ok(Position::Gone),
                Err(error) => return Err(error),
            };
            match turn(&names, node.name()) {
                Turn::Now => return Ok(Position::Now),
                Turn::Gone => return Ok(Position::Gone),
                Turn::Next(name) | Turn::After(name) if node.is_duplicate(name) => {
                    match session.delete(&join(&self.path, name), ostler_client::Version::Any).await {
                        Ok(()) | Err(Error::Server { code: ErrorCode::NoNode, .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                Turn::Next(name) => return Ok(Position::Next(join(&self.path, name))),
                Turn::After(name) => return Ok(Position::After(join(&self.path, name))),
            }
        }
    }

    /// All contenders, in order.
    pub(crate) async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        let names = match retried(|| self.client.get_children(&self.path)).await {
            Ok((names, _)) => names,
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        Contender::read(&self.client, in_order(&names).into_iter().map(|name| join(&self.path, name))).await
    }
}

/// The same as [`Turn`], with a path to watch.
enum Position {
    Now,
    Next(String),
    After(String),
    Gone,
}

/// Waits for an event; `None` if there will be none.
async fn event(changed: OneshotWatch, session: &Client) -> Result<Option<EventType>, Error> {
    tokio::select! {
        // A fixed order, so that the simulator can repeat a run.
        biased;
        event = changed => Ok(event.ok().map(|event| event.kind)),
        end = session.session_ended() => Err(Error::SessionEnded(end)),
    }
}
