//! Reads the change history of Ostler servers.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use ostler_types::{ErrorCode, Zxid};
use ostler_wire::OpCode;
use ostler_wire::changes::{ChangePage, ChangeQuery, ChangeScope, Cursor, Order, Transaction};

use crate::client::Client;
use crate::error::{Error, RequestName};

/// Maximum number of changes in one reply. Servers also limit its size.
const PAGE_CHANGES: usize = 10_000;
/// Delay before a stream that has caught up asks again. It doubles up to the maximum while the ensemble is idle. A watch
/// cannot replace this: it reports neither changes of ACLs nor that the history has advanced.
const MIN_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_millis(200);

/// The reason why the change history cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// Changes are missing from the server's history. Read the znodes again, and continue from a newer zxid.
    #[error("changes after zxid {position} may be missing: this server's history starts after zxid {floor}")]
    Gap {
        /// All changes up to this zxid were delivered, or were not requested.
        position: Zxid,
        /// The server has every change after this zxid.
        floor: Zxid,
    },
    /// The ensemble has not reached the zxid, which may belong to another ensemble.
    #[error("zxid {position} is ahead of the ensemble, whose last zxid is {last_zxid}")]
    Ahead {
        /// The requested zxid.
        position: Zxid,
        /// The ensemble's newest transaction.
        last_zxid: Zxid,
    },
    /// The server is not Ostler, or older than release 0.3.0.
    #[error("this server has no change history: that requires Ostler 0.3.0 or newer")]
    Unsupported,
    /// The server is configured to keep no history.
    #[error("the change history is disabled on this server (ostler.changeHistorySize=0)")]
    Disabled,
    /// A request failed for a reason other than a lost connection.
    #[error(transparent)]
    Request(#[from] Error),
}

/// The result of [`Client::recent_changes`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecentChanges {
    /// Newest first, as are the changes of each. The limit may have cut off the last transaction.
    pub transactions: Vec<Transaction>,
    /// Whether the search stopped at the limit, before the start of the history.
    pub has_more: bool,
    /// The server's history has every change after this zxid.
    pub floor: Zxid,
    /// The time of the oldest change of any znode in that history, in Unix milliseconds.
    pub oldest_ms: Option<i64>,
    /// The search started at this zxid. Pass it to [`Client::follow_changes`] to get all later changes.
    pub last_zxid: Zxid,
}

/// A stream of whole transactions in the order of their zxids, from [`Client::changes_since`] or
/// [`Client::follow_changes`].
///
/// It continues across reconnects and successor sessions without gaps or repeats, and ends after its first error. Like a
/// clone of the client, it keeps the session open. It reads only while it is polled, so a slow consumer can fall behind
/// the history and get [`HistoryError::Gap`].
#[must_use = "a stream reads nothing until it is polled"]
pub struct ChangeStream {
    ready: std::vec::IntoIter<Transaction>,
    /// `None` after the last page.
    reading: Option<Reading>,
}

/// Resolves to further transactions, and to the reader unless they are the last.
type Reading = Pin<Box<dyn Future<Output = Result<(Vec<Transaction>, Option<Reader>), HistoryError>> + Send>>;

impl Client {
    /// Returns up to `limit` of the newest changes of a znode or a subtree, with their times and authors. The znode need
    /// not exist any more. Changes are omitted unless the znode's ACL at that time allows this client to read.
    ///
    /// Unlike most methods, this one sends its requests only when it is awaited.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ChangeKind, ChangeScope, CreateMode, Version};
    ///
    /// client.create("/config", b"", CreateMode::Persistent).await?;
    /// client.delete("/config", Version::Any).await?;
    ///
    /// let recent = client.recent_changes("/config", ChangeScope::Znode, 1).await?;
    /// let last = &recent.transactions[0];
    /// assert_eq!(last.changes[0].kind, ChangeKind::Deleted);
    /// println!("deleted at {} by {:?}", last.time_ms, last.author);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`HistoryError`]
    pub async fn recent_changes(
        &self,
        path: &str,
        scope: ChangeScope,
        limit: usize,
    ) -> Result<RecentChanges, HistoryError> {
        let mut reader = Reader::new(self, path, scope, Order::NewestFirst, None)?;
        let (mut last_zxid, mut count) = (None, 0);
        let mut transactions = Vec::new();
        loop {
            reader.query.limit = limit.saturating_sub(count + reader.held()).clamp(1, PAGE_CHANGES);
            let mut page = reader.read().await?;
            let last_zxid = *last_zxid.get_or_insert(page.last_zxid);
            count += page.count();
            transactions.append(&mut page.transactions);
            if count + reader.held() < limit && page.has_more {
                continue;
            }
            transactions.extend(reader.incomplete.into_iter().flat_map(|page| page.transactions));
            let has_more = page.has_more || count > limit;
            // A request asks for at least one change.
            if limit == 0 {
                transactions.clear();
            }
            return Ok(RecentChanges {
                transactions,
                has_more,
                floor: page.floor,
                oldest_ms: page.oldest_ms,
                last_zxid,
            });
        }
    }

    /// Returns the changes of a znode or a subtree after the transaction `zxid`, oldest first. The stream ends when it has
    /// reached the server's current state. ACLs apply as in [`recent_changes`](Self::recent_changes).
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ChangeScope, CreateMode};
    ///
    /// client.create("/jobs", b"", CreateMode::Persistent).await?;
    /// let (_, stat) = client.get_data("/jobs").await?;
    /// client.create("/jobs/1", b"", CreateMode::Persistent).await?;
    ///
    /// let mut changes = client.changes_since("/jobs", ChangeScope::Subtree, stat.czxid);
    /// assert_eq!(changes.next().await.transpose()?.unwrap().changes[0].path, "/jobs/1");
    /// assert!(changes.next().await.is_none());
    /// # Ok(()) });
    /// ```
    pub fn changes_since(&self, path: &str, scope: ChangeScope, zxid: Zxid) -> ChangeStream {
        self.change_stream(path, scope, zxid, false)
    }

    /// Like [`changes_since`](Self::changes_since), but then waits for further changes. To continue in a later run of the
    /// program, pass the zxid of the last transaction that it has processed.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ChangeScope, CreateMode};
    ///
    /// let now = client.recent_changes("/", ChangeScope::Subtree, 0).await?.last_zxid;
    /// let mut changes = client.follow_changes("/", ChangeScope::Subtree, now);
    /// # client.create("/job", b"", CreateMode::Persistent).await?;
    /// while let Some(transaction) = changes.next().await {
    ///     for change in transaction?.changes {
    ///         println!("{} {}", change.kind.name(), change.path);
    ///     }
    /// #   break;
    /// }
    /// # Ok(()) });
    /// ```
    pub fn follow_changes(&self, path: &str, scope: ChangeScope, zxid: Zxid) -> ChangeStream {
        self.change_stream(path, scope, zxid, true)
    }

    fn change_stream(&self, path: &str, scope: ChangeScope, zxid: Zxid, follows: bool) -> ChangeStream {
        let reader =
            Reader::new(self, path, scope, Order::OldestFirst, Some(Cursor::Past(zxid.max(Zxid::ZERO))));
        let reading = async move { Reader { follows, ..reader? }.advance().await };
        ChangeStream { ready: Vec::new().into_iter(), reading: Some(Box::pin(reading)) }
    }
}

impl ChangeStream {
    /// Waits for the next transaction. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Transaction, HistoryError>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for ChangeStream {
    type Item = Result<Transaction, HistoryError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(transaction) = self.ready.next() {
                return Poll::Ready(Some(Ok(transaction)));
            }
            let Some(reading) = &mut self.reading else { return Poll::Ready(None) };
            let read = ready!(reading.as_mut().poll(context));
            self.reading = None;
            let (transactions, reader) = read?;
            self.ready = transactions.into_iter();
            self.reading = reader.map(|reader| Box::pin(reader.advance()) as Reading);
        }
    }
}

impl std::fmt::Debug for ChangeStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChangeStream").finish_non_exhaustive()
    }
}

/// Reads consecutive pages, from any servers.
struct Reader {
    client: Client,
    query: ChangeQuery,
    /// The start of the transaction within which the last page ended. It is held back, because another server may order
    /// the transaction's changes differently and then has to send all of them.
    incomplete: Option<ChangePage>,
    follows: bool,
    /// Delay before the next page of a stream.
    delay: Duration,
}

impl Reader {
    fn new(
        client: &Client,
        path: &str,
        scope: ChangeScope,
        order: Order,
        cursor: Option<Cursor>,
    ) -> Result<Reader, Error> {
        let query = ChangeQuery { path: client.path(path)?, scope, order, cursor, limit: PAGE_CHANGES };
        Ok(Reader { client: client.clone(), query, incomplete: None, follows: false, delay: Duration::ZERO })
    }

    /// The number of changes that are held back.
    fn held(&self) -> usize {
        self.incomplete.as_ref().map_or(0, ChangePage::count)
    }

    /// Reads the next page of a stream.
    async fn advance(mut self) -> Result<(Vec<Transaction>, Option<Reader>), HistoryError> {
        if !self.delay.is_zero() {
            tokio::time::sleep(self.delay).await;
        }
        let before = self.query.cursor;
        let page = self.read().await?;
        self.delay = match (page.has_more, before == self.query.cursor) {
            (true, _) => Duration::ZERO,
            (false, false) => MIN_DELAY,
            (false, true) => (self.delay * 2).clamp(MIN_DELAY, MAX_DELAY),
        };
        Ok((page.transactions, (page.has_more || self.follows).then_some(self)))
    }

    /// Returns the next page, with whole transactions only.
    async fn read(&mut self) -> Result<ChangePage, HistoryError> {
        let mut page = self.fetch().await?;
        for change in page.transactions.iter_mut().flat_map(|transaction| &mut transaction.changes) {
            change.path = self.client.chroot.to_client(std::mem::take(&mut change.path));
        }
        if let Some(mut start) = self.incomplete.take() {
            // The rest of the transaction may have left the history.
            start.transactions.retain(|transaction| transaction.zxid > page.floor);
            start.append(page);
            page = start;
        }
        let incomplete = page.transactions.pop_if(|last| Some(last.zxid) == page.next.incomplete());
        self.incomplete = incomplete.map(|last| ChangePage { transactions: vec![last], ..page });
        self.query.cursor = Some(page.next);
        Ok(page)
    }

    /// Requests the page at the cursor until a server sends it.
    async fn fetch(&mut self) -> Result<ChangePage, HistoryError> {
        let (server, order) = (self.client.with_real_root(), self.query.order);
        let mut needs_sync = false;
        loop {
            let path = self.query.to_string();
            let position = self.query.cursor.map(|cursor| cursor.completed(order));
            let request = async {
                if needs_sync {
                    server.sync("/").await?;
                }
                server.get_data(&path).await
            };
            let data = match request.await {
                Ok((data, _)) => data,
                Err(error) => {
                    match error.code() {
                        Some(ErrorCode::NoNode | ErrorCode::NoAuth) => return Err(HistoryError::Unsupported),
                        Some(ErrorCode::Unimplemented) => return Err(HistoryError::Disabled),
                        Some(ErrorCode::BadVersion)
                            if self.query.cursor.and_then(Cursor::incomplete).is_some() =>
                        {
                            (self.query.cursor, self.incomplete) = (position.map(Cursor::Past), None);
                        }
                        _ if self.may_retry(&error) => tokio::time::sleep(MIN_DELAY).await,
                        _ => return Err(error.into()),
                    }
                    continue;
                }
            };
            let page = ChangePage::decode(&data).map_err(|error| Error::Reply {
                error,
                request: RequestName::new(OpCode::GetData, Some(path)),
            })?;
            let ChangePage { floor, last_zxid, .. } = page;
            match position.filter(|_| order == Order::OldestFirst) {
                Some(position) if page.has_gap => return Err(HistoryError::Gap { position, floor }),
                Some(position) if position > last_zxid && needs_sync => {
                    return Err(HistoryError::Ahead { position, last_zxid });
                }
                // The zxid may come from a server that is ahead of this one.
                Some(position) if position > last_zxid => needs_sync = true,
                _ => return Ok(page),
            }
        }
    }

    fn may_retry(&self, error: &Error) -> bool {
        !self.client.is_over()
            && match error {
                Error::OutcomeUnknown { .. } | Error::NotSent { .. } | Error::Busy { .. } => true,
                Error::SessionEnded(_) => self.client.session.is_none(),
                _ => error.code() == Some(ErrorCode::ThrottledOp),
            }
    }
}
