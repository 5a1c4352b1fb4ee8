//! The public watch types: futures and streams of events.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use ostler_types::{EventType, Zxid};
use tokio::sync::mpsc;

use crate::address::Chroot;
use crate::machine::WatcherId;
use crate::net::Command;
use crate::state::SessionEnd;

/// An event of a watched znode.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, EventType};
///
/// let (_, created) = client.exists_and_watch("/ready").await?;
/// let znode = client.create("/ready", b"", CreateMode::Persistent).await?;
/// let event = created.await?;
/// assert_eq!((event.kind, event.path.as_str()), (EventType::NodeCreated, "/ready"));
/// assert_eq!(event.zxid, Some(znode.stat.czxid));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedEvent {
    /// The type of the event.
    pub kind: EventType,
    /// The znode's path. A recursive watch also reports znodes below the watched one.
    pub path: String,
    /// The transaction; `None` if the server noticed the change when the watch was set again after a reconnect.
    pub zxid: Option<Zxid>,
}

/// An item of a [`Watcher`].
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// use ostler_client::{AddWatchMode, Watched};
///
/// let mut changes = client.add_watch("/app", AddWatchMode::Persistent).await?;
/// # trouble.cut();
/// // The connection is lost, and there is a new one.
/// assert_eq!(changes.next().await, Some(Watched::Missed));
/// let there = client.exists("/app").await?;
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watched {
    /// An event.
    Event(WatchedEvent),
    /// Events may have been missed: the client has reconnected, or the event buffer overflowed. A
    /// [resumable](crate::Client::add_resumable_watch) watch reports a reconnect only if the server cannot replay the
    /// events. The watch is active, so reading the znodes now and processing later events leaves no gap.
    Missed,
}

/// The reason a watch has ended.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let (_, changed) = client.exists_and_watch("/app").await?;
/// client.close().await?;
/// let ended = changed.await.unwrap_err();
/// assert!(ended.session.is_some());
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct WatchEnded {
    /// How the session ended; `None` if the watch was removed with
    /// [`Client::remove_watches`](crate::Client::remove_watches), or if a server refused to set it again.
    pub session: Option<Arc<SessionEnd>>,
}

impl fmt::Display for WatchEnded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.session {
            Some(end) => write!(f, "the watch has ended: {end}"),
            None => f.write_str("the watch was removed"),
        }
    }
}

impl std::error::Error for WatchEnded {}

#[derive(Debug)]
enum Delivery {
    Event(WatchedEvent),
    Missed,
    Ended(Option<Arc<SessionEnd>>),
}

/// Number of waiting events, shared by both ends.
#[derive(Debug, Default)]
struct Backlog {
    events: AtomicUsize,
    /// Set when events were dropped. Cleared when the watcher is notified.
    overflowed: AtomicBool,
}

/// The sending end of a watch.
#[derive(Debug)]
pub(crate) struct WatchSender {
    deliveries: mpsc::UnboundedSender<Delivery>,
    backlog: Arc<Backlog>,
    max_unread: usize,
    pub(crate) is_resumable: bool,
}

impl WatchSender {
    pub(crate) fn event(&self, kind: EventType, path: String, zxid: Zxid) {
        // The receiver clears the flag before it reports that events are missing, and the program reads after that. An
        // event that is left out here arrived before that read, so the read shows its change.
        if self.backlog.overflowed.load(Ordering::Acquire) {
            return;
        }
        if self.backlog.events.load(Ordering::Relaxed) >= self.max_unread {
            self.backlog.overflowed.store(true, Ordering::Release);
            return self.missed();
        }
        self.backlog.events.fetch_add(1, Ordering::Relaxed);
        let zxid = (zxid.0 > 0).then_some(zxid);
        // The receiver may have been dropped.
        let _ = self.deliveries.send(Delivery::Event(WatchedEvent { kind, path, zxid }));
    }

    pub(crate) fn missed(&self) {
        let _ = self.deliveries.send(Delivery::Missed);
    }

    pub(crate) fn end(&self, end: Option<Arc<SessionEnd>>) {
        let _ = self.deliveries.send(Delivery::Ended(end));
    }
}

/// The receiving end of a watch. Dropping it removes the watch.
#[derive(Debug)]
pub(crate) struct WatchReceiver {
    id: WatcherId,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    backlog: Arc<Backlog>,
    /// Weak, so that a watch does not keep a client alive.
    commands: mpsc::WeakUnboundedSender<Command>,
    chroot: Chroot,
    ended: Option<WatchEnded>,
    /// Whether the watch is already gone and need not be removed.
    is_over: bool,
}

pub(crate) fn channel(
    id: WatcherId,
    max_unread: usize,
    commands: mpsc::WeakUnboundedSender<Command>,
    chroot: Chroot,
) -> (WatchSender, WatchReceiver) {
    // Bounded by `max_unread`, and beyond that by the number of reconnects.
    let (sender, deliveries) = mpsc::unbounded_channel();
    let backlog = Arc::new(Backlog::default());
    let sender =
        WatchSender { deliveries: sender, backlog: backlog.clone(), max_unread, is_resumable: false };
    (sender, WatchReceiver { id, deliveries, backlog, commands, chroot, ended: None, is_over: false })
}

impl WatchReceiver {
    pub(crate) fn id(&self) -> WatcherId {
        self.id
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Watched>> {
        if self.ended.is_some() {
            return Poll::Ready(None);
        }
        match ready!(self.deliveries.poll_recv(context)) {
            Some(Delivery::Event(mut event)) => {
                self.backlog.events.fetch_sub(1, Ordering::Relaxed);
                event.path = self.chroot.to_client(event.path);
                Poll::Ready(Some(Watched::Event(event)))
            }
            Some(Delivery::Missed) => {
                self.backlog.overflowed.store(false, Ordering::Release);
                Poll::Ready(Some(Watched::Missed))
            }
            Some(Delivery::Ended(session)) => {
                self.ended = Some(WatchEnded { session });
                self.is_over = true;
                Poll::Ready(None)
            }
            // The client's task was cancelled with its runtime.
            None => {
                self.ended = Some(WatchEnded { session: None });
                Poll::Ready(None)
            }
        }
    }
}

impl Drop for WatchReceiver {
    fn drop(&mut self) {
        if !self.is_over
            && let Some(commands) = self.commands.upgrade()
        {
            // An error means that the client is gone.
            let _ = commands.send(Command::Forget(self.id));
        }
    }
}

/// A watch that fires once: a future of its event. Dropping it removes the watch.
///
/// It survives reconnects and successor sessions: a change that happened meanwhile fires it.
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// use ostler_client::{EventType, Version};
///
/// client.ensure_path("/lock").await?;
/// let (_, gone) = client.exists_and_watch("/lock").await?;
/// # trouble.cut();
/// // The connection is lost, and there is a new one.
/// client.delete("/lock", Version::Any).await?;
/// assert_eq!(gone.await?.kind, EventType::NodeDeleted);
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it removes the watch"]
pub struct OneshotWatch(pub(crate) WatchReceiver);

impl Future for OneshotWatch {
    type Output = Result<WatchedEvent, WatchEnded>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match ready!(self.0.poll(context)) {
                Some(Watched::Event(event)) => {
                    // The server has forgotten the watch too.
                    self.0.is_over = true;
                    return Poll::Ready(Ok(event));
                }
                Some(Watched::Missed) => {}
                None => {
                    let ended = self.0.ended.clone().unwrap_or(WatchEnded { session: None });
                    return Poll::Ready(Err(ended));
                }
            }
        }
    }
}

/// A persistent watch: a stream of [`Watched`]. Dropping it removes the watch.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{AddWatchMode, Watched};
///
/// let mut changes = client.add_watch("/", AddWatchMode::PersistentRecursive).await?;
/// client.ensure_path("/app/settings").await?;
/// for expected in ["/app", "/app/settings"] {
///     assert!(matches!(changes.next().await, Some(Watched::Event(event)) if event.path == expected));
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it removes the watch"]
pub struct Watcher(pub(crate) WatchReceiver);

impl Watcher {
    /// Returns the next item, or `None` when the watch has ended; see [`ended`](Self::ended). This method is cancel
    /// safe.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{AddWatchMode, Watched};
    ///
    /// let mut one = client.add_watch("/one", AddWatchMode::Persistent).await?;
    /// let mut other = client.add_watch("/other", AddWatchMode::Persistent).await?;
    /// client.ensure_path("/other").await?;
    /// let change = tokio::select! {
    ///     change = one.next() => change,
    ///     change = other.next() => change,
    /// };
    /// assert!(matches!(change, Some(Watched::Event(event)) if event.path == "/other"));
    /// # Ok(()) });
    /// ```
    pub async fn next(&mut self) -> Option<Watched> {
        std::future::poll_fn(|context| self.0.poll(context)).await
    }

    /// Returns the reason the watch has ended, or `None` if it is still active.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::AddWatchMode;
    ///
    /// let mut changes = client.add_watch("/app", AddWatchMode::Persistent).await?;
    /// client.close().await?;
    /// assert_eq!(changes.next().await, None);
    /// println!("{}", changes.ended().expect("nothing more will come"));
    /// # Ok(()) });
    /// ```
    pub fn ended(&self) -> Option<&WatchEnded> {
        self.0.ended.as_ref()
    }
}

impl Stream for Watcher {
    type Item = Watched;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Watched>> {
        self.0.poll(context)
    }
}
