//! A local copy of a subtree, kept up to date by a watch.

mod mirror;
mod reconnects;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use ostler_client::{AddWatchMode, Client, Error as ClientError, ErrorCode, Pending, Stat, Watched, Watcher};

use crate::ephemeral_node::{is_connection_loss, retried};
use crate::error::Error;
pub use mirror::{Change, Node};
use mirror::{Mirror, Read, ReadKind};
use reconnects::Reconnects;

/// Maximum number of reads in flight: enough to keep a server busy without starving other requests.
const MAX_READS_IN_FLIGHT: usize = 256;

/// A local copy of a znode, a znode and its children, or a whole subtree, kept up to date by a watch.
///
/// The copy changes only in [`next`](Self::next), which returns the changes one at a time, in order. It therefore
/// always reflects exactly the changes returned so far.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Cache, Change};
///
/// # client.ensure_path("/settings/colour").await?;
/// let mut settings = Cache::tree(&client, "/settings").await?;
/// loop {
///     match settings.next().await? {
///         Change::Added(node) | Change::Updated { now: node, .. } => println!("{}: {:?}", node.path, node.data),
///         Change::Removed(node) => println!("{}: gone", node.path),
///         Change::Complete => println!("{} settings, up to date", settings.nodes().count()),
///     }
/// #   if settings.get("/settings/colour").is_some() { break }
/// }
/// # Ok(()) });
/// ```
///
/// Rapid changes may be coalesced: the cache tracks the current state, not the history. After a connection loss it
/// reads the znodes that have changed. If the server cannot replay the events, the whole subtree is read again and only
/// the differences are returned. Znodes that this client may not read are omitted.
///
/// The cache uses persistent watches and requires ZooKeeper 3.6 or newer.
#[derive(Debug)]
pub struct Cache {
    client: Client,
    watcher: Watcher,
    reconnects: Reconnects,
    /// The result of the changes returned so far.
    nodes: BTreeMap<String, Arc<Node>>,
    /// The latest known state, including changes not yet returned.
    mirror: Mirror,
    /// Reads in flight, oldest first.
    reads: VecDeque<(Read, Answer)>,
    /// Set once a final error has been returned.
    is_over: bool,
}

#[derive(Debug)]
enum Answer {
    Data(Pending<(Vec<u8>, Stat)>),
    Children(Pending<(Vec<String>, Stat)>),
}

impl Cache {
    /// Caches a single znode, which need not exist.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    /// use ostler_recipes::Cache;
    ///
    /// let mut config = Cache::node(&client, "/config").await?;
    /// config.completed().await?;
    /// assert!(config.get("/config").is_none());
    /// client.create("/config", b"v1", CreateMode::Persistent).await?;
    /// config.next().await?;
    /// assert_eq!(config.get("/config").expect("it has come").data, b"v1");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn node(client: &Client, path: &str) -> Result<Cache, Error> {
        Cache::new(client, path, 0).await
    }

    /// Caches a znode and its children.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red/plan").await?;
    /// let mut teams = ostler_recipes::Cache::children(&client, "/teams").await?;
    /// teams.completed().await?;
    /// assert!(teams.nodes().map(|node| &node.path).eq(["/teams", "/teams/red"]));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn children(client: &Client, path: &str) -> Result<Cache, Error> {
        Cache::new(client, path, 1).await
    }

    /// Caches a znode and all its descendants.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red/plan").await?;
    /// let mut teams = ostler_recipes::Cache::tree(&client, "/teams").await?;
    /// teams.completed().await?;
    /// assert!(teams.get("/teams/red/plan").is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn tree(client: &Client, path: &str) -> Result<Cache, Error> {
        Cache::new(client, path, usize::MAX).await
    }

    async fn new(client: &Client, path: &str, depth: usize) -> Result<Cache, Error> {
        let mode = match depth {
            0 => AddWatchMode::Persistent,
            _ => AddWatchMode::PersistentRecursive,
        };
        // Set before anything is read, so that there is no gap.
        let watcher = retried(|| client.add_resumable_watch(path, mode)).await?;
        Ok(Cache {
            client: client.clone(),
            watcher,
            reconnects: Reconnects::new(client),
            nodes: BTreeMap::new(),
            mirror: Mirror::new(path, depth),
            reads: VecDeque::new(),
            is_over: false,
        })
    }

    /// Waits for the next change and applies it to the cache. This method is cancel safe.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Cache, Change};
    ///
    /// let mut teams = Cache::children(&client, "/teams").await?;
    /// teams.completed().await?;
    /// client.ensure_path("/teams/red").await?;
    /// for expected in ["/teams", "/teams/red"] {
    ///     assert!(matches!(teams.next().await?, Change::Added(node) if node.path == expected));
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`], [`Error::WatchRemoved`]. Unless the error is final, the next call reads the subtree again.
    pub async fn next(&mut self) -> Result<Change, Error> {
        std::future::poll_fn(|context| self.poll_change(context)).await
    }

    /// Waits until the whole subtree has been read, applying the changes without returning them.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/settings/colour").await?;
    /// let mut settings = ostler_recipes::Cache::tree(&client, "/settings").await?;
    /// // It is empty until the changes are consumed.
    /// assert_eq!(settings.nodes().count(), 0);
    /// settings.completed().await?;
    /// assert_eq!(settings.nodes().count(), 2);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`next`](Self::next).
    pub async fn completed(&mut self) -> Result<(), Error> {
        while self.next().await? != Change::Complete {}
        Ok(())
    }

    /// Returns the cached znode at `path`.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let mut cache = ostler_recipes::Cache::tree(&client, "/zookeeper").await?;
    /// cache.completed().await?;
    /// let quotas = cache.get("/zookeeper/quota").expect("every ensemble has it");
    /// println!("there since {}", quotas.stat.czxid);
    /// # Ok(()) });
    /// ```
    pub fn get(&self, path: &str) -> Option<&Arc<Node>> {
        self.nodes.get(path)
    }

    /// Returns all cached znodes, ordered by path.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red").await?;
    /// let mut cache = ostler_recipes::Cache::tree(&client, "/teams").await?;
    /// cache.completed().await?;
    /// for node in cache.nodes() {
    ///     println!("{}: {} bytes", node.path, node.data.len());
    /// }
    /// # Ok(()) });
    /// ```
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Result<Change, Error>> {
        loop {
            if let Some(change) = self.mirror.next_change() {
                match &change {
                    Change::Added(node) | Change::Updated { now: node, .. } => {
                        self.nodes.insert(node.path.clone(), node.clone());
                    }
                    Change::Removed(node) => {
                        self.nodes.remove(&node.path);
                    }
                    Change::Complete => {}
                }
                return Poll::Ready(Ok(change));
            }
            while self.reconnects.poll(context).is_ready() {
                self.mirror.reconnected();
            }
            while self.reads.len() < MAX_READS_IN_FLIGHT
                && let Some(read) = self.mirror.next_read()
            {
                self.send(read);
            }
            let mut has_answers = self.poll_answers(context)?;
            let event = pin!(self.watcher.next()).poll(context);
            if event.is_ready() {
                // Replies that precede the event may have arrived while it was polled. If one is an error, the event
                // must still be processed.
                let answers = self.poll_answers(context);
                match event {
                    Poll::Ready(Some(Watched::Event(event))) => self.mirror.event(&event),
                    Poll::Ready(Some(Watched::Missed)) => self.mirror.missed(),
                    Poll::Ready(None) | Poll::Pending => {
                        let end = self.watcher.ended().and_then(|end| end.session.clone());
                        let error =
                            end.map_or(Error::WatchRemoved, |end| ClientError::SessionEnded(end).into());
                        self.is_over = true;
                        return Poll::Ready(Err(error));
                    }
                }
                answers?;
                has_answers = true;
            } else {
                has_answers |= self.mirror.events_handled();
            }
            if !has_answers {
                return Poll::Pending;
            }
        }
    }

    fn send(&mut self, read: Read) {
        let answer = match read.kind {
            ReadKind::Data => Answer::Data(self.client.get_data(&read.path)),
            ReadKind::Children => Answer::Children(self.client.get_children(&read.path)),
        };
        self.reads.push_back((read, answer));
    }

    /// Processes all received replies in the order of the reads. Returns whether there were any.
    fn poll_answers(&mut self, context: &mut Context<'_>) -> Result<bool, Error> {
        let mut has_answers = false;
        while let Some((_, answer)) = self.reads.front_mut() {
            let answer = match answer {
                Answer::Data(pending) => Pin::new(pending).poll(context).map_ok(Found::Data),
                Answer::Children(pending) => {
                    Pin::new(pending).poll(context).map_ok(|(names, _)| Found::Children(names))
                }
            };
            let Poll::Ready(answer) = answer else { break };
            has_answers = true;
            let Some((read, _)) = self.reads.pop_front() else { break };
            match (answer, read.kind) {
                (Ok(Found::Data((data, stat))), _) => self.mirror.data(read, Some((data, stat))),
                (Ok(Found::Children(names)), _) => self.mirror.children(read, names),
                (
                    Err(ClientError::Server { code: ErrorCode::NoNode | ErrorCode::NoAuth, .. }),
                    ReadKind::Data,
                ) => {
                    self.mirror.data(read, None);
                }
                (
                    Err(ClientError::Server { code: ErrorCode::NoNode | ErrorCode::NoAuth, .. }),
                    ReadKind::Children,
                ) => {
                    self.mirror.children(read, Vec::new());
                }
                (Err(error), _) if is_connection_loss(&error) => self.send(read),
                (Err(error), _) => {
                    self.mirror.failed(&read);
                    return Err(error.into());
                }
            }
        }
        Ok(has_answers)
    }
}

/// The changes as a stream. It ends after an error that is final.
impl Stream for Cache {
    type Item = Result<Change, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.is_over {
            true => Poll::Ready(None),
            false => self.poll_change(context).map(Some),
        }
    }
}

enum Found {
    Data((Vec<u8>, Stat)),
    Children(Vec<String>),
}
