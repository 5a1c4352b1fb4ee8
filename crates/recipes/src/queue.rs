//! A work queue. An entry that its consumer does not finish is redelivered.

use std::collections::BTreeSet;

use ostler_client::{
    Client, CreateMode, Error as ClientError, ErrorCode, Multi, OneshotWatch, Outcome, Version, WriteResult,
    Zxid,
};
use tokio::runtime::Handle;

use crate::ephemeral_node::{
    commit_if_own, create_parent, is_connection_loss, is_transient, join, retried, unique_id,
};
use crate::error::{Error, Lost};
use crate::fence::RETRY_DELAY;
use crate::wait_queue::{Layout, WaitQueue};

/// A queue of entries. Each belongs to one consumer at a time, until it is finished.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// # async fn send(_: &[u8]) {}
/// let queue = ostler_recipes::Queue::new(&client, "/mails");
/// queue.put(b"Dear customer").await?;
///
/// let entry = queue.take().await?;
/// send(entry.data()).await;
/// entry.finish().await?;
/// # Ok(()) });
/// ```
///
/// If a consumer crashes or drops its entry, the next consumer receives it. Delivery is at least once: an entry may be
/// processed twice but is never lost. Compatible with kazoo's `LockingQueue`.
///
/// ZooKeeper is not a message broker: every server keeps all entries in memory, and each entry costs several writes. A
/// few thousand entries at a time are fine.
#[derive(Clone, Debug)]
pub struct Queue {
    /// The lock whose holder may take the next free entry. The other consumers need not watch the entries.
    gate: WaitQueue,
    path: String,
}

/// kazoo's default priority. Lower ones come first.
const PRIORITY: u16 = 100;

impl Queue {
    /// Creates a handle for the queue at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// assert!(ostler_recipes::Queue::new(&client, "/mails").is_empty().await?);
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Queue {
        Queue { gate: WaitQueue::new(client, &join(path, "takers"), "lock-"), path: path.to_owned() }
    }

    /// Appends an entry to the queue.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// queue.put(b"first").await?;
    /// queue.put(b"second").await?;
    /// assert_eq!(queue.take().await?.data(), b"first");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]. With [`OutcomeUnknown`](ClientError::OutcomeUnknown), the connection was lost (on Ostler
    /// servers, the session too) and the entry may or may not be in the queue. Retry if a duplicate is better than a
    /// lost entry.
    pub async fn put(&self, data: &[u8]) -> Result<(), Error> {
        self.put_with_priority(data, PRIORITY).await
    }

    /// Adds an entry with a priority from 0 to 999. Lower numbers are delivered first, equal priorities in insertion
    /// order. [`put`](Self::put) uses 100.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// queue.put(b"news").await?;
    /// queue.put_with_priority(b"alarm", 0).await?;
    /// assert_eq!(queue.take().await?.data(), b"alarm");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`put`](Self::put).
    ///
    /// # Panics
    /// If the priority is greater than 999.
    pub async fn put_with_priority(&self, data: &[u8], priority: u16) -> Result<(), Error> {
        assert!(priority <= 999, "priority {priority} has more than three digits");
        let (client, entries) = (&self.gate.client, self.entries());
        loop {
            let name = join(&entries, &format!("entry-{priority:03}-"));
            match client.create(&name, data, CreateMode::PersistentSequential).await {
                Ok(_) | Err(ClientError::ReplyForgotten { .. }) => return Ok(()),
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                    create_parent(client, Layout::Kazoo, &entries).await?
                }
                Err(error @ ClientError::OutcomeUnknown { .. }) => return Err(error.into()),
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for a free entry and takes it. Dropping the future leaves the entry in the queue.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// // It waits until there is an entry.
    /// let (entry, ()) = tokio::try_join!(queue.take(), queue.put(b"Dear customer"))?;
    /// assert_eq!(entry.data(), b"Dear customer");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn take(&self) -> Result<Entry, Error> {
        loop {
            let session = self.gate.client.wait_for_session().await?;
            match self.take_in(&session).await {
                // Try again in the next session, if there is one.
                Err(Error::Client(ClientError::SessionEnded(_))) => {}
                done => return done,
            }
        }
    }

    async fn take_in(&self, session: &Client) -> Result<Entry, Error> {
        let gate = WaitQueue { client: session.clone(), ..self.gate.clone() }.acquire().await?;
        let entry = loop {
            // In this order, an entry that is finished between the two requests is noticed when it is claimed.
            let (entries, entries_changed) = list(session, &self.entries()).await?;
            let (taken, taken_changed) = list(session, &self.taken()).await?;
            if let Some(name) = first_free(entries, &taken.into_iter().collect()) {
                if let Some(entry) = self.claim(session, &name).await? {
                    break entry;
                }
                continue;
            }
            tokio::select! {
                // The next iteration reads the new state.
                _ = entries_changed => {}
                _ = taken_changed => {}
                end = session.session_ended() => return Err(ClientError::SessionEnded(end).into()),
            }
        };
        gate.release().await?;
        Ok(entry)
    }

    /// Number of entries, including those that a consumer has taken.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// queue.put(b"Dear customer").await?;
    /// let entry = queue.take().await?;
    /// // An entry counts until it is finished.
    /// assert_eq!(queue.len().await?, 1);
    /// entry.finish().await?;
    /// assert_eq!(queue.len().await?, 0);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn len(&self) -> Result<usize, Error> {
        match retried(|| self.gate.client.get_children(&self.entries())).await {
            Ok((names, _)) => Ok(names.len()),
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether there are no entries, not even taken ones.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// assert!(queue.is_empty().await?);
    /// queue.put(b"Dear customer").await?;
    /// assert!(!queue.is_empty().await?);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.len().await? == 0)
    }

    fn entries(&self) -> String {
        join(&self.path, "entries")
    }

    fn taken(&self) -> String {
        join(&self.path, "taken")
    }

    /// Takes an entry, if it still exists and is free.
    async fn claim(&self, session: &Client, name: &str) -> Result<Option<Entry>, Error> {
        let entry = join(&self.entries(), name);
        let id = unique_id(session).simple().to_string();
        // If this future is dropped, the claim is removed and the entry is free again.
        let mut claim = Claim {
            session: session.clone(),
            path: join(&self.taken(), name),
            id,
            is_over: false,
            runtime: Handle::current(),
        };
        let claimed = loop {
            let multi = session.multi().check(&entry, Version::Any);
            match multi.create(&claim.path, claim.id.as_bytes(), CreateMode::Ephemeral).commit().await {
                Ok(results) => match results.last() {
                    Some(WriteResult::Created { stat, .. }) if stat.czxid.0 != 0 => break Some(stat.czxid),
                    // ZooKeeper before 3.7.2 returns no stat in a multi.
                    _ => break own_claim(session, &claim.path, &claim.id).await?,
                },
                // After a lost connection, the claim may be our own.
                Err(ClientError::Multi { code: ErrorCode::NodeExists, .. }) => {
                    break own_claim(session, &claim.path, &claim.id).await?;
                }
                Err(ClientError::Multi { code: ErrorCode::NoNode, .. }) => break None,
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        };
        if let Some(claimed_by) = claimed {
            match retried(|| session.get_data(&entry)).await {
                Ok((data, _)) => return Ok(Some(Entry { path: entry, data, claim, claimed_by })),
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {}
                Err(error) => return Err(error.into()),
            }
        } else {
            claim.is_over = true;
        }
        Ok(None)
    }
}

/// The children of a znode and a watch for further ones. A missing znode is created.
async fn list(session: &Client, path: &str) -> Result<(Vec<String>, OneshotWatch), ClientError> {
    loop {
        match retried(|| session.get_children_and_watch(path)).await {
            Ok((names, _, changed)) => return Ok((names, changed)),
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                create_parent(session, Layout::Kazoo, path).await?
            }
            Err(error) => return Err(error),
        }
    }
}

/// The first free entry.
fn first_free(entries: Vec<String>, taken: &BTreeSet<String>) -> Option<String> {
    // By priority and then by number. Both have leading zeros.
    entries.into_iter().filter(|name| !taken.contains(name)).min()
}

/// An entry of a [`Queue`]. It belongs to this consumer until it is dropped or the session ends, so long work should
/// stop when [`session`](Self::session) has ended ([`Client::session_ended`]).
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let queue = ostler_recipes::Queue::new(&client, "/mails");
/// queue.put(b"Dear customer").await?;
/// // A consumer fails.
/// drop(queue.take().await?);
/// // The next one gets the same entry.
/// assert_eq!(queue.take().await?.data(), b"Dear customer");
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it gives it to the next consumer"]
pub struct Entry {
    path: String,
    data: Vec<u8>,
    claim: Claim,
    /// The transaction that has created the claim.
    claimed_by: Zxid,
}

impl Entry {
    /// The entry's data.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// queue.put(b"Dear customer").await?;
    /// assert_eq!(queue.take().await?.data(), b"Dear customer");
    /// # Ok(()) });
    /// ```
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns a client pinned to the session that owns the entry. Its writes are rejected once another consumer may
    /// have the entry.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// # async fn work() {}
    /// let queue = ostler_recipes::Queue::new(&client, "/mails");
    /// queue.put(b"Dear customer").await?;
    /// let entry = queue.take().await?;
    /// tokio::select! {
    ///     () = work() => entry.finish().await?,
    ///     end = entry.session().session_ended() => println!("another consumer will take the entry: {end}"),
    /// }
    /// # Ok(()) });
    /// ```
    pub fn session(&self) -> &Client {
        &self.claim.session
    }

    /// Removes the entry from the queue, so that it is not delivered again.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_recipes::{Error, Queue};
    ///
    /// let queue = Queue::new(&client, "/mails");
    /// queue.put(b"Dear customer").await?;
    /// let entry = queue.take().await?;
    /// # trouble.simulate_suspend();
    /// // The session expires, so the entry is free for others.
    /// assert!(matches!(entry.finish().await, Err(Error::Lost(_))));
    /// queue.take().await?.finish().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Lost`] if another consumer has the entry, or may have had it. Otherwise [`Error::Client`]; the entry
    /// may then go to another consumer.
    pub async fn finish(mut self) -> Result<(), Error> {
        let claim = &mut self.claim;
        let mut is_in_doubt = false;
        loop {
            let both =
                |multi| Multi::delete(multi, &claim.path, Version::Any).delete(&self.path, Version::Any);
            match commit_if_own(&claim.session, (&claim.path, self.claimed_by), both).await {
                Ok(is_own) if is_own || is_in_doubt => break,
                Ok(_) | Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                    return Err(Lost::Deleted.into());
                }
                Err(ClientError::SessionEnded(end)) => return Err(Lost::SessionEnded(end).into()),
                Err(error) if is_connection_loss(&error) => {
                    is_in_doubt |= error.outcome() != Outcome::NotCarriedOut;
                }
                Err(error) => return Err(error.into()),
            }
        }
        claim.is_over = true;
        Ok(())
    }
}

/// The ephemeral znode that records which consumer owns an entry. Dropping the value deletes the znode if it is ours.
#[derive(Debug)]
struct Claim {
    /// Pinned to the session that owns the znode.
    session: Client,
    path: String,
    id: String,
    /// Whether there is nothing left to remove.
    is_over: bool,
    /// Runs the removal, even if this is dropped outside the runtime.
    runtime: Handle,
}

/// Returns the transaction that has created the claim at `path`, if it has this `id`.
async fn own_claim(session: &Client, path: &str, id: &str) -> Result<Option<Zxid>, ClientError> {
    // The outcome may be known only to servers that are ahead of this one.
    session.sync(path).await?;
    match retried(|| session.get_data(path)).await {
        Ok((data, stat)) => Ok((data == id.as_bytes()).then_some(stat.czxid)),
        Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        let (session, path, id) = (self.session.clone(), self.path.clone(), self.id.clone());
        self.runtime.spawn(async move {
            loop {
                let removed = match own_claim(&session, &path, &id).await {
                    Ok(Some(czxid)) => commit_if_own(&session, (&path, czxid), |it| it.delete(&path, Version::Any)).await,
                    Ok(None) => return,
                    Err(error) => Err(error),
                };
                match removed {
                    Ok(_) | Err(ClientError::SessionEnded(_)) => return,
                    Err(error) if is_connection_loss(&error) => {}
                    Err(error) if is_transient(&error) => tokio::time::sleep(RETRY_DELAY).await,
                    Err(error) => {
                        return tracing::warn!(path, %error, "cannot release a queue entry: it stays taken until the session ends");
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_entry_is_the_oldest_free_one_of_the_lowest_priority() {
        let entries =
            ["entry-100-0000000003", "entry-100-0000000010", "entry-050-0000000012"].map(str::to_owned);
        let mut taken = BTreeSet::new();
        for expected in [2, 0, 1] {
            let name = first_free(entries.to_vec(), &taken).unwrap();
            assert_eq!(name, entries[expected]);
            taken.insert(name);
        }
        assert_eq!(first_free(entries.to_vec(), &taken), None);
    }
}
