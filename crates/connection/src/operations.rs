//! One method per protocol operation. Each sends its request and waits for the reply. Use [`Client::start`] to pipeline
//! requests.
//!
//! `version` is the version that the znode must have, or -1 for any. `watch` sets a one-shot watch, whose event arrives
//! on the channel that [`Client::connect`] returned.

use std::borrow::Cow;

use ostler_types::{Acl, AddWatchMode, CreateMode, ErrorCode, Stat, WatcherKind};
use ostler_wire::multi::{OpResult, ReadOp, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, Request, Response, SetWatches};

use crate::client::Client;
use crate::error::Error;

/// Extracts the value from a reply. Decoding guarantees that the variant matches the request.
macro_rules! expect {
    ($reply:expr, $pattern:pat => $value:expr) => {
        match $reply.response {
            $pattern => Ok($value),
            other => unreachable!("{other:?} does not match the request's operation"),
        }
    };
}

fn entries(acl: &[Acl]) -> Option<Vec<AclEntry<'_>>> {
    Some(acl.iter().map(AclEntry::from).collect())
}

fn borrow(path: &str) -> Cow<'_, str> {
    Cow::Borrowed(path)
}

/// # Errors
/// Every method: [`Error`].
impl Client {
    /// Creates a persistent or ephemeral znode and returns its path. A sequential mode adds a number to the path.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let path = client.create("/entry-", b"", &open_acl(), CreateMode::PersistentSequential).await?;
    /// assert_eq!(path, "/entry-0000000000");
    /// # Ok(()) });
    /// ```
    pub async fn create(
        &self,
        path: &str,
        data: &[u8],
        acl: &[Acl],
        mode: CreateMode,
    ) -> Result<String, Error> {
        let reply = self.create_as(CreateForm::Create, path, data, acl, mode as i32).await?;
        expect!(reply, Response::Path { path } => path)
    }

    /// Like [`create`](Self::create), and also returns the Stat.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let (_, stat) = client.create2("/here", b"", &open_acl(), CreateMode::Ephemeral).await?;
    /// assert_eq!(stat.ephemeral_owner, client.session().id);
    /// # Ok(()) });
    /// ```
    pub async fn create2(
        &self,
        path: &str,
        data: &[u8],
        acl: &[Acl],
        mode: CreateMode,
    ) -> Result<(String, Stat), Error> {
        let reply = self.create_as(CreateForm::Create2, path, data, acl, mode as i32).await?;
        expect!(reply, Response::PathAndStat { path, stat } => (path, stat))
    }

    /// Creates a container.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let (path, _) = client.create_container("/locks", b"", &open_acl()).await?;
    /// assert_eq!(path, "/locks");
    /// # Ok(()) });
    /// ```
    pub async fn create_container(
        &self,
        path: &str,
        data: &[u8],
        acl: &[Acl],
    ) -> Result<(String, Stat), Error> {
        let flags = CreateMode::Container as i32;
        let reply = self.create_as(CreateForm::Container, path, data, acl, flags).await?;
        expect!(reply, Response::PathAndStat { path, stat } => (path, stat))
    }

    /// Creates a znode that is deleted when it has had no children and no change for `ttl_ms`.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let a_minute = 60_000;
    /// client.create_ttl("/offer", b"", &open_acl(), CreateMode::PersistentWithTtl, a_minute).await?;
    /// # Ok(()) });
    /// ```
    pub async fn create_ttl(
        &self,
        path: &str,
        data: &[u8],
        acl: &[Acl],
        mode: CreateMode,
        ttl_ms: i64,
    ) -> Result<(String, Stat), Error> {
        let reply = self.create_as(CreateForm::Ttl(ttl_ms), path, data, acl, mode as i32).await?;
        expect!(reply, Response::PathAndStat { path, stat } => (path, stat))
    }

    async fn create_as(
        &self,
        form: CreateForm,
        path: &str,
        data: &[u8],
        acl: &[Acl],
        flags: i32,
    ) -> Result<crate::client::Reply, Error> {
        let create = Create { form, path: borrow(path), data: Some(data), acl: entries(acl), flags };
        self.call(&Request::Create(create)).await
    }

    /// Deletes a znode without children.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// client.create("/app", b"", &open_acl(), CreateMode::Persistent).await?;
    /// client.delete("/app", -1).await?;
    /// # Ok(()) });
    /// ```
    pub async fn delete(&self, path: &str, version: i32) -> Result<(), Error> {
        let reply = self.call(&Request::Delete { path: borrow(path), version }).await?;
        expect!(reply, Response::Empty => ())
    }

    /// The znode's Stat, or `None` if it does not exist. The watch is set in both cases.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, mut events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// assert_eq!(client.exists("/app", true).await?, None);
    /// client.create("/app", b"", &open_acl(), CreateMode::Persistent).await?;
    /// // The watch was set although there was no znode.
    /// assert_eq!(events.try_recv()?.path, "/app");
    /// # Ok(()) });
    /// ```
    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>, Error> {
        match self.call(&Request::Exists { path: borrow(path), watch }).await {
            Ok(reply) => expect!(reply, Response::Stat { stat } => Some(stat)),
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The znode's data, which may be null, and its Stat.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// client.create("/config", b"v1", &open_acl(), CreateMode::Persistent).await?;
    /// let (data, _) = client.get_data("/config", false).await?;
    /// assert_eq!(data, Some(b"v1".to_vec()));
    /// # Ok(()) });
    /// ```
    pub async fn get_data(&self, path: &str, watch: bool) -> Result<(Option<Vec<u8>>, Stat), Error> {
        let reply = self.call(&Request::GetData { path: borrow(path), watch }).await?;
        expect!(reply, Response::DataAndStat { data, stat } => (data, stat))
    }

    /// Replaces the data.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// client.create("/config", b"v1", &open_acl(), CreateMode::Persistent).await?;
    /// assert_eq!(client.set_data("/config", b"v2", 0).await?.version, 1);
    /// # Ok(()) });
    /// ```
    pub async fn set_data(&self, path: &str, data: &[u8], version: i32) -> Result<Stat, Error> {
        let reply = self.call(&Request::SetData { path: borrow(path), data: Some(data), version }).await?;
        expect!(reply, Response::Stat { stat } => stat)
    }

    /// The znode's ACL and Stat.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let (acl, _) = client.get_acl("/").await?;
    /// assert_eq!(acl, open_acl());
    /// # Ok(()) });
    /// ```
    pub async fn get_acl(&self, path: &str) -> Result<(Vec<Acl>, Stat), Error> {
        let reply = self.call(&Request::GetAcl { path: borrow(path) }).await?;
        expect!(reply, Response::AclAndStat { acl, stat } => (acl, stat))
    }

    /// Replaces the ACL. `version` is the version that the ACL must have.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// use ostler_types::{Acl, Perms};
    ///
    /// client.create("/archive", b"", &open_acl(), CreateMode::Persistent).await?;
    /// let stat = client.set_acl("/archive", &[Acl::new(Perms::READ, "world", "anyone")], 0).await?;
    /// assert_eq!(stat.aversion, 1);
    /// # Ok(()) });
    /// ```
    pub async fn set_acl(&self, path: &str, acl: &[Acl], version: i32) -> Result<Stat, Error> {
        let reply = self.call(&Request::SetAcl { path: borrow(path), acl: entries(acl), version }).await?;
        expect!(reply, Response::Stat { stat } => stat)
    }

    /// Names of the children, in no particular order.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// assert_eq!(client.get_children("/", false).await?, ["zookeeper"]);
    /// # Ok(()) });
    /// ```
    pub async fn get_children(&self, path: &str, watch: bool) -> Result<Vec<String>, Error> {
        let reply = self.call(&Request::GetChildren { path: borrow(path), watch }).await?;
        expect!(reply, Response::Strings { strings } => strings)
    }

    /// Names of the children, in no particular order, and the znode's Stat.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// let (names, stat) = client.get_children2("/zookeeper", false).await?;
    /// assert_eq!(names.len(), usize::try_from(stat.num_children)?);
    /// # Ok(()) });
    /// ```
    pub async fn get_children2(&self, path: &str, watch: bool) -> Result<(Vec<String>, Stat), Error> {
        let reply = self.call(&Request::GetChildren2 { path: borrow(path), watch }).await?;
        expect!(reply, Response::ChildrenAndStat { children, stat } => (children, stat))
    }

    /// Number of all descendants.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// client.create("/a", b"", &open_acl(), CreateMode::Persistent).await?;
    /// client.create("/a/b", b"", &open_acl(), CreateMode::Persistent).await?;
    /// client.create("/a/b/c", b"", &open_acl(), CreateMode::Persistent).await?;
    /// assert_eq!(client.get_all_children_number("/a").await?, 2);
    /// # Ok(()) });
    /// ```
    pub async fn get_all_children_number(&self, path: &str) -> Result<i32, Error> {
        let reply = self.call(&Request::GetAllChildrenNumber { path: borrow(path) }).await?;
        expect!(reply, Response::Int { value } => value)
    }

    /// Ephemeral znodes of this session whose paths begin with `prefix`.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// client.create("/here", b"", &open_acl(), CreateMode::Ephemeral).await?;
    /// assert_eq!(client.get_ephemerals("/").await?, ["/here"]);
    /// # Ok(()) });
    /// ```
    pub async fn get_ephemerals(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let reply = self.call(&Request::GetEphemerals { prefix: Some(borrow(prefix)) }).await?;
        expect!(reply, Response::Strings { strings } => strings)
    }

    /// Waits until the server has caught up with the leader.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// client.sync("/").await?;
    /// // This read sees every write committed before the sync.
    /// client.get_data("/", false).await?;
    /// # Ok(()) });
    /// ```
    pub async fn sync(&self, path: &str) -> Result<(), Error> {
        let reply = self.call(&Request::Sync { path: Some(borrow(path)) }).await?;
        expect!(reply, Response::Path { .. } => ())
    }

    /// Applies all of `ops` atomically. Returns one result per operation.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// use ostler_connection::{Error, WriteOp};
    ///
    /// client.create("/old", b"", &open_acl(), CreateMode::Persistent).await?;
    /// let delete = |path: &'static str| WriteOp::Delete { path: path.into(), version: -1 };
    /// let done = client.multi(vec![delete("/old"), delete("/older")]).await;
    /// assert!(matches!(done, Err(Error::Multi { index: 1, .. })));
    /// // Nothing was deleted.
    /// assert!(client.exists("/old", false).await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Multi`] if an operation failed.
    pub async fn multi(&self, ops: Vec<WriteOp<'_>>) -> Result<Vec<OpResult>, Error> {
        let reply = self.call(&Request::Multi(ops)).await?;
        let results = expect!(reply, Response::Multi { results } => results)?;
        let failed = |result: &OpResult| matches!(result, OpResult::Error(code) if *code != 0);
        match results.iter().position(failed) {
            Some(index) => {
                let OpResult::Error(code) = results[index] else { unreachable!("just matched") };
                Err(Error::Multi { index, code, results })
            }
            None => Ok(results),
        }
    }

    /// Executes all reads in `ops`. Returns a result or an error for each.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_connection::{OpResult, ReadOp};
    ///
    /// let children = ReadOp::GetChildren { path: "/".into() };
    /// let missing = ReadOp::GetData { path: "/app".into() };
    /// let results = client.multi_read(vec![children, missing]).await?;
    /// assert_eq!(results[0], OpResult::GetChildren { children: vec!["zookeeper".to_owned()] });
    /// assert_eq!(results[1], OpResult::Error(-101));
    /// # Ok(()) });
    /// ```
    pub async fn multi_read(&self, ops: Vec<ReadOp<'_>>) -> Result<Vec<OpResult>, Error> {
        let reply = self.call(&Request::MultiRead(ops)).await?;
        expect!(reply, Response::Multi { results } => results)
    }

    /// Changes the ensemble's membership incrementally and returns the new configuration.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_types::ErrorCode;
    ///
    /// // Servers refuse this unless `reconfigEnabled` is on.
    /// let error = client.reconfig(None, Some("1"), -1).await.unwrap_err();
    /// assert_eq!(error.code(), Some(ErrorCode::ReconfigDisabled));
    /// # Ok(()) });
    /// ```
    pub async fn reconfig(
        &self,
        joining: Option<&str>,
        leaving: Option<&str>,
        config_id: i64,
    ) -> Result<(Option<Vec<u8>>, Stat), Error> {
        let request = Request::Reconfig {
            joining: joining.map(borrow),
            leaving: leaving.map(borrow),
            new_members: None,
            config_id,
        };
        let reply = self.call(&request).await?;
        expect!(reply, Response::DataAndStat { data, stat } => (data, stat))
    }

    /// Sets a persistent watch.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, mut events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// use ostler_types::AddWatchMode;
    ///
    /// client.add_watch("/", AddWatchMode::PersistentRecursive).await?;
    /// client.create("/a", b"", &open_acl(), CreateMode::Persistent).await?;
    /// client.create("/b", b"", &open_acl(), CreateMode::Persistent).await?;
    /// assert_eq!((events.try_recv()?.path, events.try_recv()?.path), ("/a".to_owned(), "/b".to_owned()));
    /// # Ok(()) });
    /// ```
    pub async fn add_watch(&self, path: &str, mode: AddWatchMode) -> Result<(), Error> {
        let reply = self.call(&Request::AddWatch { path: borrow(path), mode }).await?;
        expect!(reply, Response::Int { .. } => ())
    }

    /// Checks whether this connection has such a watch. If not, the error is `NOWATCHER`.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_types::{ErrorCode, WatcherKind};
    ///
    /// client.exists("/app", true).await?;
    /// client.check_watches("/app", WatcherKind::Data).await?;
    /// let error = client.check_watches("/app", WatcherKind::Children).await.unwrap_err();
    /// assert_eq!(error.code(), Some(ErrorCode::NoWatcher));
    /// # Ok(()) });
    /// ```
    pub async fn check_watches(&self, path: &str, kind: WatcherKind) -> Result<(), Error> {
        let reply = self.call(&Request::CheckWatches { path: borrow(path), kind }).await?;
        expect!(reply, Response::Empty => ())
    }

    /// Removes watches from the server. If there are none, the error is `NOWATCHER`.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_types::WatcherKind;
    ///
    /// client.exists("/app", true).await?;
    /// client.remove_watches("/app", WatcherKind::Any).await?;
    /// assert!(client.check_watches("/app", WatcherKind::Any).await.is_err());
    /// # Ok(()) });
    /// ```
    pub async fn remove_watches(&self, path: &str, kind: WatcherKind) -> Result<(), Error> {
        let reply = self.call(&Request::RemoveWatches { path: borrow(path), kind }).await?;
        expect!(reply, Response::Empty => ())
    }

    /// Restores one-shot watches on a new connection.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, mut events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// use ostler_types::EventType;
    /// use ostler_connection::SetWatches;
    ///
    /// let relative_zxid = client.last_zxid_seen();
    /// client.create("/app", b"", &open_acl(), CreateMode::Persistent).await?;
    /// // The znode was missing when the watch was set, on an earlier connection. The event fires immediately.
    /// let exist = vec!["/app".into()];
    /// client.set_watches(SetWatches { relative_zxid, data: vec![], exist, child: vec![] }).await?;
    /// assert_eq!(events.try_recv()?.kind, EventType::NodeCreated);
    /// # Ok(()) });
    /// ```
    pub async fn set_watches(&self, watches: SetWatches<'_>) -> Result<(), Error> {
        let reply = self.call(&Request::SetWatches(watches)).await?;
        expect!(reply, Response::Empty => ())
    }

    /// Restores one-shot and persistent watches on a new connection.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_types::WatcherKind;
    /// use ostler_connection::SetWatches;
    ///
    /// let relative_zxid = client.last_zxid_seen();
    /// let one_shot = SetWatches { relative_zxid, data: vec![], exist: vec![], child: vec![] };
    /// client.set_watches2(one_shot, &["/app"], &["/"]).await?;
    /// client.check_watches("/app", WatcherKind::Persistent).await?;
    /// # Ok(()) });
    /// ```
    pub async fn set_watches2(
        &self,
        one_shot: SetWatches<'_>,
        persistent: &[&str],
        persistent_recursive: &[&str],
    ) -> Result<(), Error> {
        let request = Request::SetWatches2 {
            one_shot,
            persistent: persistent.iter().copied().map(borrow).collect(),
            persistent_recursive: persistent_recursive.iter().copied().map(borrow).collect(),
        };
        let reply = self.call(&request).await?;
        expect!(reply, Response::Empty => ())
    }

    /// Adds an identity to this connection.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// client.add_auth("digest", b"app:secret").await?;
    /// assert!(client.who_am_i().await?.contains(&("digest".to_owned(), "app".to_owned())));
    /// # Ok(()) });
    /// ```
    pub async fn add_auth(&self, scheme: &str, auth: &[u8]) -> Result<(), Error> {
        let reply = self.call(&Request::Auth { scheme: Some(borrow(scheme)), auth: Some(auth) }).await?;
        expect!(reply, Response::Empty => ())
    }

    /// One step of a SASL exchange.
    pub async fn sasl(&self, token: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let reply = self.call(&Request::Sasl { token: Some(token) }).await?;
        expect!(reply, Response::Token { token } => token)
    }

    /// Scheme and name of each identity of this connection.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// assert_eq!(client.who_am_i().await?, [("ip".to_owned(), "127.0.0.1".to_owned())]);
    /// # Ok(()) });
    /// ```
    pub async fn who_am_i(&self) -> Result<Vec<(String, String)>, Error> {
        let reply = self.call(&Request::WhoAmI).await?;
        expect!(reply, Response::WhoAmI { identities } => identities)
    }

    /// Sends a heartbeat, in addition to the automatic ones.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// client.ping().await?;
    /// # Ok(()) });
    /// ```
    pub async fn ping(&self) -> Result<(), Error> {
        let reply = self.call(&Request::Ping).await?;
        expect!(reply, Response::Empty => ())
    }

    /// Closes the session. The server deletes its ephemeral znodes and closes the connection.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_connection::Client;
    /// # use ostler_types::{CreateMode, open_acl};
    /// # let (client, mut events) = Client::connect(servers, &Default::default()).await?;
    /// # let (other, _) = Client::connect(servers, &Default::default()).await?;
    /// client.create("/here", b"", &open_acl(), CreateMode::Ephemeral).await?;
    /// client.close().await?;
    /// assert_eq!(other.exists("/here", false).await?, None);
    /// # Ok(()) });
    /// ```
    pub async fn close(&self) -> Result<(), Error> {
        let reply = self.call(&Request::CloseSession).await?;
        self.disconnect().await;
        expect!(reply, Response::Empty => ())
    }
}
