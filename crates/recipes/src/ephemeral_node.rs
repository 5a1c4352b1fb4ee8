//! A uniquely named ephemeral znode that represents a contender in a lock, election or similar recipe. It is recovered
//! if the connection is lost during its creation, and is never leaked.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use ostler_client::{
    Client, CreateMode, Error, ErrorCode, LossCause, Multi, OneshotWatch, Outcome, Stat, Version, Zxid,
};
use tokio::runtime::Handle;
use uuid::Uuid;

use crate::error::cancelled;
use crate::fence::RETRY_DELAY;
use crate::wait_queue::Layout;

/// An ephemeral znode owned by this program. Dropping the value deletes the znode.
#[derive(Debug)]
pub(crate) struct EphemeralNode {
    /// `None` once its removal has begun.
    entry: Option<Entry>,
    /// Watch on the znode, if the caller set one to detect its deletion.
    watch: Option<OneshotWatch>,
    /// Runs the removal, even if this is dropped outside the runtime.
    runtime: Handle,
}

#[derive(Clone, Debug)]
struct Entry {
    /// Pinned to the session that owns the znode.
    session: Client,
    parent: String,
    /// The unique prefix of the znode's name.
    stem: String,
    /// The whole name, once it is known.
    name: String,
    created_by: i64,
    /// Set if znodes with this prefix may exist whose names are unknown.
    is_in_doubt: bool,
}

impl EphemeralNode {
    /// Creates a znode below `parent` whose name begins with `stem`, which must be unique. A missing `parent` is
    /// created as `layout` needs it. `session` must be pinned.
    pub(crate) async fn take(
        session: &Client,
        layout: Layout,
        parent: &str,
        stem: String,
        data: &[u8],
        mode: CreateMode,
    ) -> Result<EphemeralNode, Error> {
        let entry = Entry {
            session: session.clone(),
            parent: parent.to_owned(),
            stem,
            name: String::new(),
            created_by: 0,
            // In doubt until the reply arrives. If this future is dropped earlier, the removal searches for the znode.
            is_in_doubt: true,
        };
        let mut node = EphemeralNode { entry: Some(entry.clone()), watch: None, runtime: Handle::current() };
        let mut was_in_doubt = false;
        let found = loop {
            match session.create(&entry.path(&entry.stem), data, mode).await {
                Ok(created) => {
                    let name = created.path.rsplit('/').next().unwrap_or_default().to_owned();
                    break Entry {
                        name,
                        created_by: created.stat.czxid.0,
                        is_in_doubt: was_in_doubt,
                        ..entry
                    };
                }
                Err(Error::Server { code: ErrorCode::NoNode, .. }) => {
                    create_parent(session, layout, parent).await?
                }
                // The name is unique, so this znode comes from an earlier attempt.
                Err(error) if is_connection_loss(&error) || (was_in_doubt && is_node_exists(&error)) => {
                    was_in_doubt |= error.outcome() != Outcome::NotCarriedOut;
                    if was_in_doubt && let Some(found) = entry.find().await? {
                        break found;
                    }
                }
                Err(error) => {
                    if !was_in_doubt {
                        // There is nothing to remove.
                        node.entry = None;
                    }
                    return Err(error);
                }
            }
        };
        node.entry = Some(found);
        Ok(node)
    }

    fn entry(&self) -> &Entry {
        self.entry.as_ref().expect("the entry is taken only when self is consumed")
    }

    pub(crate) fn name(&self) -> &str {
        &self.entry().name
    }

    pub(crate) fn path(&self) -> String {
        self.entry().path(self.name())
    }

    pub(crate) fn session(&self) -> &Client {
        &self.entry().session
    }

    /// The zxid of the znode's creation.
    pub(crate) fn created_by(&self) -> i64 {
        self.entry().created_by
    }

    /// Whether `name` is a duplicate from an earlier create attempt whose reply was lost.
    pub(crate) fn is_duplicate(&self, name: &str) -> bool {
        name != self.name() && name.starts_with(&self.entry().stem)
    }

    /// Stores the watch from the result of `exists_and_watch`.
    pub(crate) fn watch(&mut self, answer: Result<(Option<Stat>, OneshotWatch), Error>) {
        self.watch = answer.ok().and_then(|(stat, watch)| stat.map(|_| watch));
    }

    /// Whether the znode is watched and the watch has not fired.
    pub(crate) async fn is_untouched(&mut self) -> bool {
        let Some(watch) = &mut self.watch else { return false };
        let is_unfired = poll_fn(|context| Poll::Ready(Pin::new(&mut *watch).poll(context).is_pending()));
        // Otherwise tokio's cooperative scheduling may report a fired watch as pending.
        tokio::task::coop::unconstrained(is_unfired).await
    }

    /// Deletes the znode. The deletion continues if this future is dropped.
    pub(crate) async fn remove(mut self) -> Result<(), Error> {
        let Some(entry) = self.entry.take() else { return Ok(()) };
        let removal = entry.remove(self.watch.take());
        self.runtime.spawn(removal).await.unwrap_or_else(|_| Err(cancelled()))
    }
}

impl Drop for EphemeralNode {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            let watch = self.watch.take();
            self.runtime.spawn(async move {
                let (path, removed) = (entry.path(&entry.stem), entry.remove(watch).await);
                if let Err(error) = removed {
                    tracing::warn!(path, %error, "cannot remove an ephemeral znode: it stays until its session ends");
                }
            });
        }
    }
}

impl Entry {
    fn path(&self, name: &str) -> String {
        join(&self.parent, name)
    }

    /// The names of all znodes with this stem.
    async fn names(&self) -> Result<Vec<String>, Error> {
        // The outcome may be known only to servers that are ahead of this one.
        self.session.sync(&self.parent).await?;
        match retried(|| self.session.get_children(&self.parent)).await {
            Ok((mut names, _)) => {
                names.retain(|name| name.starts_with(&self.stem));
                Ok(names)
            }
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Searches for the znode after a create attempt whose reply was lost.
    async fn find(&self) -> Result<Option<Entry>, Error> {
        for name in self.names().await? {
            if let Some(stat) = retried(|| self.session.exists(&self.path(&name))).await? {
                return Ok(Some(Entry { name, created_by: stat.czxid.0, ..self.clone() }));
            }
        }
        Ok(None)
    }

    /// Deletes all znodes with this prefix, retrying until it succeeds or the session ends, which deletes them too.
    /// Holds the watch until then, because dropping it earlier would cost a request.
    async fn remove(self, _watch: Option<OneshotWatch>) -> Result<(), Error> {
        loop {
            let names = match self.is_in_doubt {
                true => self.names().await,
                false => Ok(vec![self.name.clone()]),
            };
            let removed = match names {
                Ok(names) => self.delete(names).await,
                Err(error) => Err(error),
            };
            match removed {
                // There is no znode if the session has ended or the path is invalid.
                Ok(()) | Err(Error::SessionEnded(_) | Error::Invalid(_)) => return Ok(()),
                Err(error) if is_connection_loss(&error) => {}
                Err(error) if is_transient(&error) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        for name in names {
            match self.session.delete(&self.path(&name), Version::Any).await {
                Ok(()) | Err(Error::Server { code: ErrorCode::NoNode, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Whether a request failed only because of a connection loss. A retry goes to the next connection, or fails with an
/// error that no connection will follow.
pub(crate) fn is_connection_loss(error: &Error) -> bool {
    match error {
        Error::OutcomeUnknown { .. } | Error::ReplyForgotten { .. } => true,
        // `ClosedHere` means that the client is closed permanently.
        Error::NotSent { cause, .. } => !matches!(cause, LossCause::ClosedHere),
        _ => false,
    }
}

/// Retry limit, so that a read that breaks every connection eventually fails.
const READ_ATTEMPTS: usize = 8;

/// Sends a read immediately and retries whenever its reply is lost. The client does not retry a read that a later write
/// has overtaken, and on a shared session any task may have sent such a write. The recipes do not depend on that order.
pub(crate) fn retried<T, F: Future<Output = Result<T, Error>>>(
    send: impl Fn() -> F,
) -> impl Future<Output = Result<T, Error>> {
    let mut reply = send();
    async move {
        for _ in 1..READ_ATTEMPTS {
            match reply.await {
                Err(Error::OutcomeUnknown { .. }) => {}
                done => return done,
            }
            reply = send();
        }
        reply.await
    }
}

fn is_node_exists(error: &Error) -> bool {
    matches!(error, Error::Server { code: ErrorCode::NodeExists, .. })
}

/// Whether a request was rejected only temporarily.
pub(crate) fn is_transient(error: &Error) -> bool {
    match error {
        Error::Busy { .. } => true,
        // The client leaves a server without a quorum as soon as it finds a writable one.
        Error::Server { code: ErrorCode::ThrottledOp | ErrorCode::NotReadOnly, .. } => true,
        _ => false,
    }
}

/// Creates the parent of a recipe's znodes and any missing ancestors. In Curator's layouts the parent is a container,
/// which is deleted after a period without use. In kazoo's it is persistent, because kazoo's objects check its
/// existence only once.
pub(crate) async fn create_parent(session: &Client, layout: Layout, path: &str) -> Result<(), Error> {
    // The root is missing only if a chroot is.
    if layout == Layout::Kazoo || path == "/" {
        return ensure_path(session, path).await;
    }
    loop {
        match session.create(path, b"", CreateMode::Container).await {
            Ok(_) | Err(Error::Server { code: ErrorCode::NodeExists, .. }) => return Ok(()),
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => create_above(session, path).await?,
            Err(error) if is_connection_loss(&error) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Creates the missing znodes above `path`. They are persistent.
pub(crate) async fn create_above(session: &Client, path: &str) -> Result<(), Error> {
    let above = path.rsplit_once('/').map_or("", |(above, _)| above);
    ensure_path(session, if above.is_empty() { "/" } else { above }).await
}

async fn ensure_path(session: &Client, path: &str) -> Result<(), Error> {
    loop {
        match session.ensure_path(path).await {
            Err(error) if is_connection_loss(&error) => {}
            done => return done,
        }
    }
}

/// A unique part of a name.
pub(crate) fn unique_id(session: &Client) -> Uuid {
    let repeatable = |id: u128| uuid::Builder::from_random_bytes(id.to_be_bytes()).into_uuid();
    session.repeatable_id().map_or_else(Uuid::new_v4, repeatable)
}

/// The path of a child.
pub(crate) fn join(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Commits the operations that `add` adds, if the znode at `path` is still the one that the transaction `czxid` has created. Returns whether
/// it is. Apache ZooKeeper cannot check that in the same step.
pub(crate) async fn commit_if_own<'a>(
    session: &'a Client,
    (path, czxid): (&str, Zxid),
    add: impl FnOnce(Multi<'a>) -> Multi<'a>,
) -> Result<bool, Error> {
    match add(session.multi().check_created_by(path, czxid)).commit().await {
        Ok(_) => Ok(true),
        Err(Error::Multi { index: 0, code: ErrorCode::NoNode | ErrorCode::BadVersion, .. }) => Ok(false),
        Err(Error::Multi { code, request, .. }) => Err(Error::Server { code, request }),
        // The reply was lost, and the server has not recorded the operation.
        Err(Error::Server { code: ErrorCode::NoNode | ErrorCode::BadVersion, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
