//! Group membership.

use std::collections::BTreeMap;

use ostler_client::{Client, Error as ClientError, ErrorCode};

use crate::cache::Cache;
use crate::ephemeral_node::{join, retried};
use crate::error::Error;
use crate::presence::Presence;
use crate::wait_queue::Contender;

/// The members of a group, or the instances of a service. A member exists as long as its program runs and is visible to
/// all clients.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let web = ostler_recipes::Group::new(&client, "/services/web");
/// let mut member = web.join("host-1", "10.0.0.1:8080");
/// member.announced().await?;
/// for (name, address) in web.members().await? {
///     println!("{name}: {}", String::from_utf8_lossy(&address));
/// }
/// member.withdraw().await;
/// # Ok(()) });
/// ```
///
/// A member is an ephemeral child of the group's znode, named like the member, as with Curator's `GroupMember`.
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    path: String,
}

impl Group {
    /// Creates a handle for the group at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// // The znode does not exist, so there are no members.
    /// assert!(ostler_recipes::Group::new(&client, "/services/web").members().await?.is_empty());
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Group {
        Group { client: client.clone(), path: path.to_owned() }
    }

    /// Joins the group in the background, until the returned [`Presence`] is dropped. Names must be unique: while
    /// another member has this name, the new one waits.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Error, Group};
    ///
    /// let web = Group::new(&client, "/services/web");
    /// let mut member = web.join("host-1", "10.0.0.1:8080");
    /// assert_eq!(member.announced().await?.path(), "/services/web/host-1");
    /// let refused = web.join("hosts/1", "").announced().await;
    /// assert!(matches!(refused, Err(Error::Name { .. })));
    /// # Ok(()) });
    /// ```
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn join(&self, name: &str, data: impl Into<Vec<u8>>) -> Presence {
        if name.contains('/') {
            return Presence::refused(Error::Name { name: name.to_owned() });
        }
        Presence::new(&self.client, &join(&self.path, name), data)
    }

    /// Returns the names and data of all members. Data that this client may not read is returned empty.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Group;
    ///
    /// let web = Group::new(&client, "/services/web");
    /// let mut member = web.join("host-1", "10.0.0.1:8080");
    /// member.announced().await?;
    /// assert_eq!(web.members().await?["host-1"], b"10.0.0.1:8080");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn members(&self) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let names = match retried(|| self.client.get_children(&self.path)).await {
            Ok((names, _)) => names,
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let members = Contender::read(&self.client, names.iter().map(|name| join(&self.path, name))).await?;
        let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        Ok(members.into_iter().map(|member| (name(&member.path), member.data)).collect())
    }

    /// Returns a cache that tracks the members. It also contains the group's own znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Change, Group};
    ///
    /// let web = Group::new(&client, "/services/web");
    /// let mut members = web.watch().await?;
    /// members.completed().await?;
    /// let _member = web.join("host-1", "10.0.0.1:8080");
    /// loop {
    ///     match members.next().await? {
    ///         Change::Added(node) if node.path == "/services/web/host-1" => break,
    ///         change => println!("{change:?}"),
    ///     }
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn watch(&self) -> Result<Cache, Error> {
        Cache::children(&self.client, &self.path).await
    }
}
