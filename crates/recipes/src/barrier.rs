//! Barriers that synchronize programs.

use ostler_client::{Client, CreateMode, Error as ClientError, ErrorCode, Version};

use crate::ephemeral_node::{EphemeralNode, create_above, is_connection_loss, join, retried, unique_id};
use crate::error::Error;
use crate::fence::Held;
use crate::wait_queue::Layout;

/// A barrier that blocks all waiting programs while it is raised. A raised barrier is a persistent znode, so it
/// outlives the program that raised it.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let barrier = ostler_recipes::Barrier::new(&client, "/migration");
/// barrier.raise().await?;
/// let elsewhere = tokio::spawn({
///     let barrier = barrier.clone();
///     async move { barrier.wait().await }
/// });
/// // When the migration is done:
/// barrier.lower().await?;
/// elsewhere.await??;
/// # Ok(()) });
/// ```
///
/// Compatible with Curator's `DistributedBarrier` and kazoo's `Barrier`.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
}

impl Barrier {
    /// Creates a handle for the barrier at `path`. The znode exists while the barrier is raised. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let barrier = ostler_recipes::Barrier::new(&client, "/migration");
    /// // It is not raised, so this returns immediately.
    /// barrier.wait().await?;
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Barrier {
        Barrier { client: client.clone(), path: path.to_owned() }
    }

    /// Raises the barrier, if it is not raised yet.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let barrier = ostler_recipes::Barrier::new(&client, "/migration");
    /// barrier.raise().await?;
    /// // Raising it twice changes nothing.
    /// barrier.raise().await?;
    /// assert!(client.exists("/migration").await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn raise(&self) -> Result<(), Error> {
        loop {
            match self.client.create(&self.path, b"", CreateMode::Persistent).await {
                Ok(_) | Err(ClientError::Server { code: ErrorCode::NodeExists, .. }) => return Ok(()),
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {
                    create_above(&self.client, &self.path).await?
                }
                // Raising it twice changes nothing.
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Lowers the barrier, which unblocks all waiting programs.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let barrier = ostler_recipes::Barrier::new(&client, "/migration");
    /// barrier.raise().await?;
    /// // Any program that knows the path can lower the barrier, even when the one that raised it is gone.
    /// ostler_recipes::Barrier::new(&client, "/migration").lower().await?;
    /// barrier.wait().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn lower(&self) -> Result<(), Error> {
        loop {
            match self.client.delete(&self.path, Version::Any).await {
                Ok(()) | Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => return Ok(()),
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until the barrier is not raised.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use std::time::Duration;
    ///
    /// let barrier = ostler_recipes::Barrier::new(&client, "/migration");
    /// barrier.raise().await?;
    /// assert!(tokio::time::timeout(Duration::from_millis(50), barrier.wait()).await.is_err());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn wait(&self) -> Result<(), Error> {
        loop {
            match retried(|| self.client.get_data_and_watch(&self.path)).await {
                // If the watch ended without an event, the next request returns the error.
                Ok((_, _, changed)) => drop(changed.await),
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// A barrier at which a number of members start together and finish together.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// # async fn compute() {}
/// let barrier = ostler_recipes::DoubleBarrier::new(&client, "/computation-17", 2);
/// let member = async || {
///     let entered = barrier.enter().await?;
///     compute().await;
///     entered.leave().await
/// };
/// let (one, other) = tokio::join!(member(), member());
/// # one?; other?;
/// # Ok(()) });
/// ```
///
/// Each round needs its own path, or must start after all members have left the previous round. Compatible with
/// Curator's `DistributedDoubleBarrier` and kazoo's `DoubleBarrier`.
#[derive(Clone, Debug)]
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: usize,
}

/// The znode that signals that all members have entered.
const READY: &str = "ready";

impl DoubleBarrier {
    /// Creates a handle for a barrier of `members` members at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// // With one member there is no need to wait.
    /// let barrier = ostler_recipes::DoubleBarrier::new(&client, "/computation-17", 1);
    /// barrier.enter().await?.leave().await?;
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str, members: usize) -> DoubleBarrier {
        DoubleBarrier { client: client.clone(), path: path.to_owned(), members }
    }

    /// Waits until all members have entered. Dropping the future withdraws this member.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let barrier = ostler_recipes::DoubleBarrier::new(&client, "/computation-17", 2);
    /// // Each blocks until the other has entered.
    /// let (one, other) = tokio::try_join!(barrier.enter(), barrier.enter())?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]. If the session ends, this member no longer counts.
    pub async fn enter(&self) -> Result<Entered, Error> {
        let session = self.client.wait_for_session().await?;
        let id = unique_id(&session).to_string();
        let node = EphemeralNode::take(&session, Layout::Curator, &self.path, id, b"", CreateMode::Ephemeral)
            .await?;
        let ready = join(&self.path, READY);
        loop {
            // Set before the members are counted, because any member that counts enough of them creates this znode.
            let (there, created) = retried(|| session.exists_and_watch(&ready)).await?;
            if there.is_some() {
                break;
            }
            let (names, _) = retried(|| session.get_children(&self.path)).await?;
            if members(&names).len() >= self.members {
                match session.create(&ready, b"", CreateMode::Persistent).await {
                    Ok(_) | Err(ClientError::Server { code: ErrorCode::NodeExists, .. }) => break,
                    Err(error) if is_connection_loss(&error) => continue,
                    Err(error) => return Err(error.into()),
                }
            }
            tokio::select! {
                event = created => if event.is_ok() { break },
                end = session.session_ended() => return Err(ClientError::SessionEnded(end).into()),
            }
        }
        Ok(Entered { held: Held::new(node), path: self.path.clone() })
    }
}

/// The names of members, in an order that is the same for all.
fn members(names: &[String]) -> Vec<&str> {
    let mut members: Vec<&str> = names.iter().map(String::as_str).filter(|name| *name != READY).collect();
    members.sort_unstable();
    members
}

/// The next step for a member that is leaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaveAction<'a> {
    /// The member is the last, or all have left. It leaves and the round is complete.
    Last,
    /// The member is the lowest, which all others watch, so it leaves last. It waits until the named member has left.
    StayUntilGone(&'a str),
    /// The member leaves, then waits until the named member, the lowest, has left.
    GoAndWaitFor(&'a str),
}

fn leave_action<'a>(members: &[&'a str], own: &str) -> LeaveAction<'a> {
    match members {
        [] => LeaveAction::Last,
        [only] if *only == own => LeaveAction::Last,
        [lowest, .., highest] if *lowest == own => LeaveAction::StayUntilGone(highest),
        [lowest, ..] => LeaveAction::GoAndWaitFor(lowest),
    }
}

/// A member that has entered a [`DoubleBarrier`]. Dropping it means leaving without waiting for the others.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let barrier = ostler_recipes::DoubleBarrier::new(&client, "/computation-17", 2);
/// let (one, other) = tokio::try_join!(barrier.enter(), barrier.enter())?;
/// // This member has failed, and leaves without waiting.
/// drop(one);
/// other.leave().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier"]
pub struct Entered {
    held: Held,
    path: String,
}

impl Entered {
    /// Waits until all members are ready to leave. A member that dies or loses its session has left.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let barrier = ostler_recipes::DoubleBarrier::new(&client, "/computation-17", 2);
    /// let (one, other) = tokio::try_join!(barrier.enter(), barrier.enter())?;
    /// tokio::try_join!(one.leave(), other.leave())?;
    /// // The path can be used for the next round.
    /// assert_eq!(client.get_children("/computation-17").await?.1.num_children, 0);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn leave(self) -> Result<(), Error> {
        let session = self.held.session().clone();
        let own = self.held.path().rsplit('/').next().unwrap_or_default().to_owned();
        let mut held = Some(self.held);
        loop {
            let names = match retried(|| session.get_children(&self.path)).await {
                Ok((names, _)) => names,
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Vec::new(),
                Err(error) => return Err(error.into()),
            };
            let watched = match leave_action(&members(&names), &own) {
                LeaveAction::Last => break,
                LeaveAction::StayUntilGone(name) => name,
                LeaveAction::GoAndWaitFor(name) => {
                    if let Some(held) = held.take() {
                        held.release().await?;
                    }
                    name
                }
            };
            match retried(|| session.get_data_and_watch(&join(&self.path, watched))).await {
                Ok((_, _, changed)) => tokio::select! {
                    // The next iteration reads the new state.
                    _ = changed => {}
                    end = session.session_ended() => return Err(ClientError::SessionEnded(end).into()),
                },
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Removed before the last member's znode, so that no member of the next round finds it.
        loop {
            match session.delete(&join(&self.path, READY), Version::Any).await {
                Ok(()) | Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => break,
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        match held {
            Some(held) => held.release().await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_member_leaves_last() {
        let names = ["c", "ready", "a", "b"].map(str::to_owned);
        let members = members(&names);
        assert_eq!(members, ["a", "b", "c"]);
        assert_eq!(leave_action(&members, "a"), LeaveAction::StayUntilGone("c"));
        assert_eq!(leave_action(&members, "b"), LeaveAction::GoAndWaitFor("a"));
        // It has left already.
        assert_eq!(leave_action(&members, "d"), LeaveAction::GoAndWaitFor("a"));
        assert_eq!(leave_action(&["a"], "b"), LeaveAction::GoAndWaitFor("a"));
        assert_eq!(leave_action(&["a"], "a"), LeaveAction::Last);
        assert_eq!(leave_action(&[], "a"), LeaveAction::Last);
    }
}
