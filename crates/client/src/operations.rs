//! One method per operation of the protocol.

use std::time::Duration;

use ostler_types::{Acl, AddWatchMode, AuthId, CreateMode, ErrorCode, Stat, WatcherKind, ZnodePath};
use ostler_wire::{AclEntry, Create, CreateForm, Request, Response};

use crate::client::{Client, Pending};
use crate::error::{Error, Invalid};
use crate::machine::{Effect, Ephemeral, Reply, WatchKind};
use crate::net::Command;
use crate::watch::{OneshotWatch, Watcher};
use ostler_connection::LossCause;

/// Path of the ensemble's configuration.
const CONFIG_PATH: &str = "/zookeeper/config";

/// The expected version of a znode, for conditional updates.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, ErrorCode, Version};
///
/// client.create("/config", b"v1", CreateMode::Persistent).await?;
/// let (_, stat) = client.get_data("/config").await?;
/// client.set_data("/config", b"v2", Version::Any).await?;
/// let late = client.set_data("/config", b"v3", Version::Exactly(stat.version)).await;
/// assert_eq!(late.unwrap_err().code(), Some(ErrorCode::BadVersion));
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// Any version.
    #[default]
    Any,
    /// This version. If the znode has another one, the operation fails with [`ErrorCode::BadVersion`].
    Exactly(i32),
}

impl Version {
    /// The number in the protocol, where -1 means any version.
    pub(crate) fn to_wire(self) -> i32 {
        match self {
            Version::Any => -1,
            Version::Exactly(version) => version,
        }
    }
}

/// Options for creating a znode. A plain [`CreateMode`] can be used if no ACL or TTL is needed.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{CreateMode, CreateOptions};
///
/// // These two are equivalent.
/// client.create("/one", b"", CreateMode::Container).await?;
/// client.create("/other", b"", CreateOptions::new(CreateMode::Container)).await?;
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateOptions {
    pub(crate) mode: CreateMode,
    pub(crate) acl: Option<Vec<Acl>>,
    pub(crate) ttl: Option<Duration>,
}

impl CreateOptions {
    /// Creates options with this mode and the client's default ACL.
    pub fn new(mode: CreateMode) -> Self {
        CreateOptions { mode, acl: None, ttl: None }
    }

    /// Sets the ACL.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Acl, CreateMode, CreateOptions, ErrorCode, Perms, Version};
    ///
    /// let read_only = vec![Acl::new(Perms::READ, "world", "anyone")];
    /// client.create("/motto", b"festina lente", CreateOptions::new(CreateMode::Persistent).acl(read_only)).await?;
    /// let changed = client.set_data("/motto", b"carpe diem", Version::Any).await;
    /// assert_eq!(changed.unwrap_err().code(), Some(ErrorCode::NoAuth));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn acl(mut self, acl: Vec<Acl>) -> Self {
        self.acl = Some(acl);
        self
    }

    /// Sets the TTL for the TTL modes, in whole milliseconds. The server may delete the znode once it has no children
    /// and has not been modified for this long.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use std::time::Duration;
    ///
    /// use ostler_client::{CreateMode, CreateOptions};
    ///
    /// // Servers refuse this unless `extendedTypesEnabled` is on.
    /// let for_a_day = CreateOptions::new(CreateMode::PersistentWithTtl).ttl(Duration::from_secs(24 * 3600));
    /// client.create("/offer", b"", for_a_day).await?;
    /// // These modes need a TTL, and the others must not have one.
    /// assert!(client.create("/offers", b"", CreateMode::PersistentWithTtl).await.is_err());
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The form of the create request that fits these options.
    pub(crate) fn form(&self) -> Result<CreateForm, Invalid> {
        let ttl_ms = self.ttl.map(|ttl| i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        match (self.mode, ttl_ms) {
            (CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl, Some(ttl_ms @ 1..)) => {
                Ok(CreateForm::Ttl(ttl_ms))
            }
            (CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl, _) | (_, Some(_)) => {
                Err(Invalid::Ttl)
            }
            (CreateMode::Container, None) => Ok(CreateForm::Container),
            (
                CreateMode::Persistent
                | CreateMode::Ephemeral
                | CreateMode::PersistentSequential
                | CreateMode::EphemeralSequential,
                None,
            ) => Ok(CreateForm::Create2),
        }
    }
}

impl From<CreateMode> for CreateOptions {
    fn from(mode: CreateMode) -> Self {
        CreateOptions::new(mode)
    }
}

/// A znode that was created.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::CreateMode;
///
/// let created = client.create("/entry-", b"", CreateMode::EphemeralSequential).await?;
/// assert_eq!(created.path, "/entry-0000000000");
/// assert_eq!(Some(created.stat.ephemeral_owner), client.status().borrow().session.map(|session| session.id));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// The znode's path, including the suffix appended in sequential modes.
    pub path: String,
    /// The znode's metadata.
    pub stat: Stat,
}

/// A guard for an ephemeral znode that every successor session recreates. Dropping it ends the registration; the znode
/// remains until the current session ends.
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// let (registration, _) = client.create_registered("/here", b"", None).await?;
/// drop(registration);
/// // The znode stays, but will not be created again.
/// assert!(client.exists("/here").await?.is_some());
/// # trouble.simulate_suspend();
/// # let mut status = client.status();
/// # status.wait_for(|status| status.ended.is_some() && status.session.is_some()).await?;
/// # assert!(client.exists("/here").await?.is_none());
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it ends the registration"]
pub struct Registration {
    /// The path that the program gave.
    path: String,
    /// The path at the server.
    full_path: String,
    id: u64,
    commands: tokio::sync::mpsc::WeakUnboundedSender<Command>,
}

impl Registration {
    /// The znode's path.
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(commands) = self.commands.upgrade() {
            // An error means that the client has ended.
            let path = std::mem::take(&mut self.full_path);
            let _ = commands.send(Command::Unregister { path, id: self.id });
        }
    }
}

/// Extracts the value from a reply. Decoding guarantees that its type matches the request.
macro_rules! expect {
    ($reply:expr, $pattern:pat => $value:expr) => {
        $reply.map(|reply: Reply| match reply.response {
            $pattern => $value,
            other => unreachable!("response {other:?} does not match the operation"),
        })
    };
}

/// Converts a path to the path at the server, or returns a future with the error.
macro_rules! path {
    ($client:expr, $path:expr) => {
        match $client.path($path) {
            Ok(path) => path,
            Err(error) => return Pending::failed(error),
        }
    };
}

pub(crate) fn entries(acl: &[Acl]) -> Option<Vec<AclEntry<'_>>> {
    Some(acl.iter().map(AclEntry::from).collect())
}

/// # Errors
/// Every future: [`Error`].
impl Client {
    /// Creates a znode. `options` may be just a [`CreateMode`].
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, ErrorCode};
    ///
    /// client.create("/app", b"", CreateMode::Persistent).await?;
    /// let entry = client.create("/app/queue-", b"job", CreateMode::PersistentSequential).await?;
    /// assert_eq!(entry.path, "/app/queue-0000000000");
    ///
    /// let again = client.create("/app", b"", CreateMode::Persistent).await;
    /// assert_eq!(again.unwrap_err().code(), Some(ErrorCode::NodeExists));
    /// # Ok(()) });
    /// ```
    pub fn create(&self, path: &str, data: &[u8], options: impl Into<CreateOptions>) -> Pending<Created> {
        let options = options.into();
        let effect = if options.mode.is_ephemeral() { Effect::Ephemeral } else { Effect::None };
        self.create_with(path, data, &options, effect)
    }

    fn create_with(
        &self,
        path: &str,
        data: &[u8],
        options: &CreateOptions,
        effect: Effect,
    ) -> Pending<Created> {
        let (form, full_path) = match (options.form(), self.path_to_create(path, options.mode)) {
            (Ok(form), Ok(path)) => (form, path),
            (Err(error), _) => return Pending::failed(error.into()),
            (_, Err(error)) => return Pending::failed(error),
        };
        let acl = options.acl.as_deref().unwrap_or(&self.default_acl);
        let request = Request::Create(Create {
            form,
            path: full_path.into(),
            data: Some(data),
            acl: entries(acl),
            flags: options.mode as i32,
        });
        let chroot = self.chroot.clone();
        self.submit(&request, effect, None, move |reply| {
            expect!(reply, Response::PathAndStat { path, stat } => Created { path: chroot.to_client(path), stat })
        })
    }

    /// Converts the path of a znode to create. The path of a sequential znode is only a prefix and may end in a slash.
    pub(crate) fn path_to_create(&self, path: &str, mode: CreateMode) -> Result<String, Error> {
        if !mode.is_sequential() {
            return self.path(path);
        }
        match ZnodePath::parse(&format!("{path}0")) {
            Ok(_) if path == "/" => Ok(format!("{}/", self.chroot.to_server("/").trim_end_matches('/'))),
            Ok(_) => Ok(self.chroot.to_server(path)),
            Err(error) => Err(Invalid::Path { path: path.to_owned(), error }.into()),
        }
    }

    /// Creates an ephemeral znode that every [successor](crate::Options::successor) session recreates, until the
    /// registration is dropped or this client deletes the znode. Successors use the data and ACL given here and ignore
    /// later updates. If `acl` is `None`, the default ACL is used.
    ///
    /// After a crash, the znode of the earlier run exists until its session expires, and this fails with NODEEXISTS.
    /// `Presence` of `ostler-recipes` waits for that, and keeps the newest data.
    ///
    /// Connection loss is handled internally, because the znode's owner shows whether it was created. The znode belongs
    /// to the current session. If that session ends during the call, the error is [`Error::SessionEnded`].
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// let (_registration, first) = client.create_registered("/here", b"10.0.0.1:8080", None).await?;
    /// # trouble.simulate_suspend();
    /// // The session expires, and another one follows.
    /// # let mut status = client.status();
    /// # status.wait_for(|status| status.ended.is_some() && status.session.is_some()).await?;
    /// let second = client.exists("/here").await?.expect("it has been created again");
    /// assert_ne!(first.ephemeral_owner, second.ephemeral_owner);
    /// # Ok(()) });
    /// ```
    pub async fn create_registered(
        &self,
        path: &str,
        data: &[u8],
        acl: Option<Vec<Acl>>,
    ) -> Result<(Registration, Stat), Error> {
        let here = self.pin();
        let acl = acl.unwrap_or_else(|| self.default_acl.to_vec());
        let options = CreateOptions::new(CreateMode::Ephemeral).acl(acl.clone());
        let full_path = self.path(path)?;
        let id = self.new_id();
        let ephemeral = Ephemeral { id, path: full_path.clone(), data: data.to_vec(), acl };
        // If this future is dropped, the registration ends with it.
        let registration = Registration {
            path: path.to_owned(),
            full_path: full_path.clone(),
            id,
            commands: self.weak_commands(),
        };
        let mut may_be_there = false;
        loop {
            let effect = Effect::Register(ephemeral.clone());
            match here.create_with(path, data, &options, effect.clone()).await {
                Ok(created) => return Ok((registration, created.stat)),
                Err(Error::OutcomeUnknown { .. } | Error::ReplyForgotten { .. }) if !here.is_over() => {
                    may_be_there = true
                }
                // Do not retry if the client is being closed: the loop would never end.
                Err(Error::NotSent { cause, .. }) if !matches!(cause, LossCause::ClosedHere) => {}
                Err(exists @ Error::Server { code: ErrorCode::NodeExists, .. }) if may_be_there => {
                    let request = Request::Exists { path: full_path.as_str().into(), watch: false };
                    let session = here.shared_session();
                    match here.submit(&request, effect, None, optional_stat).await? {
                        Some(stat) if Some(stat.ephemeral_owner) == session => {
                            return Ok((registration, stat));
                        }
                        Some(_) => return Err(exists),
                        None => {}
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates a persistent znode without data, along with any missing ancestors. `ensure_path("/")` creates the
    /// chroot.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/app/settings/colours").await?;
    /// // It may exist already.
    /// client.ensure_path("/app/settings").await?;
    /// assert_eq!(client.get_all_children_number("/app").await?, 2);
    /// # Ok(()) });
    /// ```
    pub async fn ensure_path(&self, path: &str) -> Result<(), Error> {
        let full_path = self.path(path)?;
        let root = Client { chroot: Default::default(), ..self.clone() };
        let mut ends: Vec<usize> = full_path.match_indices('/').map(|(at, _)| at).skip(1).collect();
        ends.push(full_path.len());
        // From the bottom up, because most of the path usually exists.
        let mut missing = Vec::new();
        while let Some(end) = ends.pop() {
            if end <= 1 {
                break;
            }
            match root.create(&full_path[..end], b"", CreateMode::Persistent).await {
                Ok(_)
                | Err(Error::Server { code: ErrorCode::NodeExists, .. } | Error::ReplyForgotten { .. }) => {
                    break;
                }
                Err(Error::Server { code: ErrorCode::NoNode, .. }) => missing.push(end),
                Err(error) => return Err(error),
            }
        }
        for end in missing.into_iter().rev() {
            match root.create(&full_path[..end], b"", CreateMode::Persistent).await {
                Ok(_)
                | Err(Error::Server { code: ErrorCode::NodeExists, .. } | Error::ReplyForgotten { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Deletes a znode without children.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ErrorCode, Version};
    ///
    /// client.ensure_path("/app/settings").await?;
    /// let refused = client.delete("/app", Version::Any).await;
    /// assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::NotEmpty));
    /// client.delete("/app/settings", Version::Any).await?;
    /// client.delete("/app", Version::Any).await?;
    /// # Ok(()) });
    /// ```
    pub fn delete(&self, path: &str, version: Version) -> Pending<()> {
        let path = path!(self, path);
        let request = Request::Delete { path: path.as_str().into(), version: version.to_wire() };
        let effect = Effect::Deleted { path: path.clone() };
        self.submit(&request, effect, None, |reply| expect!(reply, Response::Empty => ()))
    }

    /// Returns the znode's Stat, or `None` if it does not exist.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let root = client.exists("/").await?.expect("there is always a root");
    /// assert_eq!(root.num_children, 1);
    /// assert_eq!(client.exists("/app").await?, None);
    /// # Ok(()) });
    /// ```
    pub fn exists(&self, path: &str) -> Pending<Option<Stat>> {
        let path = path!(self, path);
        let request = Request::Exists { path: path.into(), watch: false };
        self.submit(&request, Effect::None, None, optional_stat)
    }

    /// The znode's Stat, or NONODE.
    pub(crate) fn stat(&self, path: &str) -> Pending<Stat> {
        let path = path!(self, path);
        self.submit(&Request::Exists { path: path.into(), watch: false }, Effect::None, None, stat)
    }

    /// Like [`exists`](Self::exists), with a watch for the znode's creation, change or deletion.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, EventType};
    ///
    /// let (there, changed) = client.exists_and_watch("/ready").await?;
    /// assert_eq!(there, None);
    /// client.create("/ready", b"", CreateMode::Ephemeral).await?;
    /// assert_eq!(changed.await?.kind, EventType::NodeCreated);
    /// # Ok(()) });
    /// ```
    pub fn exists_and_watch(&self, path: &str) -> Pending<(Option<Stat>, OneshotWatch)> {
        let path = path!(self, path);
        let request = Request::Exists { path: path.as_str().into(), watch: true };
        self.submit_with_watch(&request, WatchKind::Data, path.clone(), optional_stat)
    }

    /// Returns the znode's data and Stat. Null data, which only other clients write, is returned as empty.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    ///
    /// client.create("/config", b"v1", CreateMode::Persistent).await?;
    /// let (data, stat) = client.get_data("/config").await?;
    /// assert_eq!((data.as_slice(), stat.version), (&b"v1"[..], 0));
    /// # Ok(()) });
    /// ```
    pub fn get_data(&self, path: &str) -> Pending<(Vec<u8>, Stat)> {
        let path = path!(self, path);
        self.submit(&Request::GetData { path: path.into(), watch: false }, Effect::None, None, data_and_stat)
    }

    /// Like [`get_data`](Self::get_data), with a watch for the znode's change or deletion.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// # use ostler_client::{CreateMode, Version};
    /// # client.create("/config", b"v1", CreateMode::Persistent).await?;
    /// loop {
    ///     let (data, _, changed) = client.get_data_and_watch("/config").await?;
    ///     println!("{}", String::from_utf8_lossy(&data));
    /// #   if data == b"v2" { break }
    /// #   client.set_data("/config", b"v2", Version::Any).await?;
    ///     // Intermediate values may be skipped, but the latest value is always read.
    ///     changed.await?;
    /// }
    /// # Ok(()) });
    /// ```
    pub fn get_data_and_watch(&self, path: &str) -> Pending<(Vec<u8>, Stat, OneshotWatch)> {
        let path = path!(self, path);
        let request = Request::GetData { path: path.as_str().into(), watch: true };
        self.submit_with_watch(&request, WatchKind::Data, path.clone(), data_and_stat)
            .map(|((data, stat), watch)| (data, stat, watch))
    }

    /// Returns the names of the children, in no particular order, and the znode's Stat.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red").await?;
    /// client.ensure_path("/teams/blue").await?;
    /// let (mut names, stat) = client.get_children("/teams").await?;
    /// names.sort();
    /// assert_eq!(names, ["blue", "red"]);
    /// assert_eq!(stat.num_children, 2);
    /// # Ok(()) });
    /// ```
    pub fn get_children(&self, path: &str) -> Pending<(Vec<String>, Stat)> {
        let path = path!(self, path);
        let request = Request::GetChildren2 { path: path.into(), watch: false };
        self.submit(&request, Effect::None, None, children_and_stat)
    }

    /// Like [`get_children`](Self::get_children), with a watch for children that are created or deleted, and for the
    /// znode's deletion.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, EventType};
    ///
    /// client.ensure_path("/members").await?;
    /// let (names, _, changed) = client.get_children_and_watch("/members").await?;
    /// assert!(names.is_empty());
    /// client.create("/members/anna", b"", CreateMode::Ephemeral).await?;
    /// // The event does not name the child, so list the children again.
    /// assert_eq!(changed.await?.kind, EventType::NodeChildrenChanged);
    /// # Ok(()) });
    /// ```
    pub fn get_children_and_watch(&self, path: &str) -> Pending<(Vec<String>, Stat, OneshotWatch)> {
        let path = path!(self, path);
        let request = Request::GetChildren2 { path: path.as_str().into(), watch: true };
        self.submit_with_watch(&request, WatchKind::Child, path.clone(), children_and_stat)
            .map(|((children, stat), watch)| (children, stat, watch))
    }

    fn submit_with_watch<T: 'static>(
        &self,
        request: &Request<'_>,
        kind: WatchKind,
        path: String,
        decode: impl FnOnce(Result<Reply, Error>) -> Result<T, Error> + Send + 'static,
    ) -> Pending<(T, OneshotWatch)> {
        let (sender, receiver) = self.new_watch();
        let watcher = receiver.id();
        let watch = OneshotWatch(receiver);
        let effect = Effect::Watch { watcher, kind, path };
        self.submit(request, effect, Some((watcher, sender)), move |reply| Ok((decode(reply)?, watch)))
    }

    /// Replaces the znode's data and returns the new Stat.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Version};
    ///
    /// client.create("/config", b"v1", CreateMode::Persistent).await?;
    /// // Succeeds only if the znode is unchanged since the read.
    /// let stat = client.set_data("/config", b"v2", Version::Exactly(0)).await?;
    /// assert_eq!(stat.version, 1);
    /// # Ok(()) });
    /// ```
    pub fn set_data(&self, path: &str, data: &[u8], version: Version) -> Pending<Stat> {
        let path = path!(self, path);
        let request = Request::SetData { path: path.into(), data: Some(data), version: version.to_wire() };
        self.submit(&request, Effect::None, None, stat)
    }

    /// Returns the znode's ACL and Stat.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let (acl, stat) = client.get_acl("/").await?;
    /// assert_eq!(acl, ostler_client::open_acl());
    /// assert_eq!(stat.aversion, 0);
    /// # Ok(()) });
    /// ```
    pub fn get_acl(&self, path: &str) -> Pending<(Vec<Acl>, Stat)> {
        let path = path!(self, path);
        self.submit(
            &Request::GetAcl { path: path.into() },
            Effect::None,
            None,
            |reply| expect!(reply, Response::AclAndStat { acl, stat } => (acl, stat)),
        )
    }

    /// Replaces the ACL. `version` is the version that the ACL must have ([`Stat::aversion`]).
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Acl, ErrorCode, Perms, Version};
    ///
    /// client.ensure_path("/archive").await?;
    /// client.set_acl("/archive", &[Acl::new(Perms::READ, "world", "anyone")], Version::Any).await?;
    /// let added = client.ensure_path("/archive/more").await;
    /// assert_eq!(added.unwrap_err().code(), Some(ErrorCode::NoAuth));
    /// # Ok(()) });
    /// ```
    pub fn set_acl(&self, path: &str, acl: &[Acl], version: Version) -> Pending<Stat> {
        let path = path!(self, path);
        let request = Request::SetAcl { path: path.into(), acl: entries(acl), version: version.to_wire() };
        self.submit(&request, Effect::None, None, stat)
    }

    /// Returns the number of descendants of the znode.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.ensure_path("/teams/red/plan").await?;
    /// assert_eq!(client.get_all_children_number("/teams").await?, 2);
    /// # Ok(()) });
    /// ```
    pub fn get_all_children_number(&self, path: &str) -> Pending<i32> {
        let path = path!(self, path);
        self.submit(
            &Request::GetAllChildrenNumber { path: path.into() },
            Effect::None,
            None,
            |reply| expect!(reply, Response::Int { value } => value),
        )
    }

    /// Returns this session's ephemeral znodes whose paths start with `prefix`.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    ///
    /// client.create("/here", b"", CreateMode::Ephemeral).await?;
    /// client.create("/there", b"", CreateMode::Persistent).await?;
    /// assert_eq!(client.get_ephemerals("/").await?, ["/here"]);
    /// # Ok(()) });
    /// ```
    pub fn get_ephemerals(&self, prefix: &str) -> Pending<Vec<String>> {
        let prefix = path!(self, prefix);
        let chroot = self.chroot.clone();
        let request = Request::GetEphemerals { prefix: Some(prefix.into()) };
        self.submit(&request, Effect::None, None, move |reply| {
            expect!(reply, Response::Strings { strings } => {
                strings.into_iter().map(|path| chroot.to_client(path)).collect()
            })
        })
    }

    /// Waits until the server has caught up with the leader. Subsequent reads by this client see every write that was
    /// acknowledged to any client before the call.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Client, CreateMode};
    ///
    /// let (writer, reader) = (Client::connect(servers).await?, Client::connect(servers).await?);
    /// writer.create("/news", b"", CreateMode::Persistent).await?;
    /// // The reader may be connected to a lagging server.
    /// reader.sync("/news").await?;
    /// assert!(reader.exists("/news").await?.is_some());
    /// # Ok(()) });
    /// ```
    pub fn sync(&self, path: &str) -> Pending<()> {
        let path = path!(self, path);
        self.submit(
            &Request::Sync { path: Some(path.into()) },
            Effect::None,
            None,
            |reply| expect!(reply, Response::Path { .. } => ()),
        )
    }

    /// Returns the identities of the current connection.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let identities = client.who_am_i().await?;
    /// assert!(identities.iter().any(|identity| identity.scheme == "ip" && identity.id == "127.0.0.1"));
    /// # Ok(()) });
    /// ```
    pub fn who_am_i(&self) -> Pending<Vec<AuthId>> {
        self.submit(&Request::WhoAmI, Effect::None, None, |reply| {
            expect!(reply, Response::WhoAmI { identities } => {
                identities.into_iter().map(|(scheme, id)| AuthId { scheme, id }).collect()
            })
        })
    }

    /// Sets a persistent watch. The znode need not exist. The stream yields [`Watched::Missed`](crate::Watched::Missed)
    /// after every reconnect; [`add_resumable_watch`](Self::add_resumable_watch) avoids that.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{AddWatchMode, Watched};
    ///
    /// let mut changes = client.add_watch("/app", AddWatchMode::PersistentRecursive).await?;
    /// # client.ensure_path("/app").await?;
    /// while let Some(change) = changes.next().await {
    ///     match change {
    ///         Watched::Event(event) => println!("{:?} {}", event.kind, event.path),
    ///         Watched::Missed => println!("something may have happened: read again"),
    ///     }
    /// #   break;
    /// }
    /// # Ok(()) });
    /// ```
    pub fn add_watch(&self, path: &str, mode: AddWatchMode) -> Pending<Watcher> {
        self.add_persistent_watch(path, mode, false)
    }

    /// Sets a persistent watch that continues after a reconnect with exactly the events that it has missed. The stream
    /// yields [`Watched::Missed`](crate::Watched::Missed) only if the server cannot replay them, or if its buffer overflows.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_client::{AddWatchMode, Watched};
    ///
    /// let mut changes = client.add_resumable_watch("/app", AddWatchMode::Persistent).await?;
    /// # trouble.lose_next_answer();
    /// // The connection is lost before the event arrives.
    /// client.create("/app", b"", ostler_client::CreateMode::Persistent).await?;
    /// assert!(matches!(changes.next().await, Some(Watched::Event(event)) if event.path == "/app"));
    /// # Ok(()) });
    /// ```
    pub fn add_resumable_watch(&self, path: &str, mode: AddWatchMode) -> Pending<Watcher> {
        self.add_persistent_watch(path, mode, true)
    }

    fn add_persistent_watch(&self, path: &str, mode: AddWatchMode, is_resumable: bool) -> Pending<Watcher> {
        let path = path!(self, path);
        let kind = match mode {
            AddWatchMode::Persistent => WatchKind::Persistent,
            AddWatchMode::PersistentRecursive => WatchKind::PersistentRecursive,
        };
        let (mut sender, receiver) = self.new_watch();
        sender.is_resumable = is_resumable;
        let watcher = receiver.id();
        let effect = Effect::Watch { watcher, kind, path: path.clone() };
        let request = Request::AddWatch { path: path.into(), mode };
        self.submit(
            &request,
            effect,
            Some((watcher, sender)),
            move |reply| expect!(reply, Response::Int { .. } | Response::Empty => Watcher(receiver)),
        )
    }

    /// Returns whether this client has a watch of this kind on the path at the server.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::WatcherKind;
    ///
    /// let (_, changed) = client.exists_and_watch("/app").await?;
    /// assert!(client.check_watches("/app", WatcherKind::Data).await?);
    /// drop(changed);
    /// assert!(!client.check_watches("/app", WatcherKind::Data).await?);
    /// # Ok(()) });
    /// ```
    pub fn check_watches(&self, path: &str, kind: WatcherKind) -> Pending<bool> {
        let path = path!(self, path);
        self.submit(&Request::CheckWatches { path: path.into(), kind }, Effect::None, None, watch_exists)
    }

    /// Removes this client's watches of this kind on the path, regardless of the task that set them. Returns false if
    /// there are none. To remove a single watch, drop its [`Watcher`] or [`OneshotWatch`].
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::WatcherKind;
    ///
    /// let (_, changed) = client.exists_and_watch("/app").await?;
    /// assert!(client.remove_watches("/app", WatcherKind::Any).await?);
    /// // The future that waits for it fails.
    /// assert_eq!(changed.await.unwrap_err().to_string(), "the watch was removed");
    /// # Ok(()) });
    /// ```
    pub fn remove_watches(&self, path: &str, kind: WatcherKind) -> Pending<bool> {
        let path = path!(self, path);
        let effect = Effect::Unwatch { kind, path: path.clone() };
        self.submit(&Request::RemoveWatches { path: path.into(), kind }, effect, None, watch_exists)
    }

    /// Returns the ensemble's configuration, with one line per server, and its Stat.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let (config, _) = client.get_config().await?;
    /// # assert_eq!(config, b"");
    /// // For instance "server.1=zk1:2888:3888:participant;2181"; empty on a standalone server.
    /// for line in String::from_utf8(config)?.lines() {
    ///     println!("{line}");
    /// }
    /// # Ok(()) });
    /// ```
    pub fn get_config(&self) -> Pending<(Vec<u8>, Stat)> {
        let request = Request::GetData { path: CONFIG_PATH.into(), watch: false };
        self.submit(&request, Effect::None, None, data_and_stat)
    }

    /// Like [`get_config`](Self::get_config), with a watch for its change.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let (config, _, changed) = client.get_config_and_watch().await?;
    /// tokio::spawn(async move {
    ///     if changed.await.is_ok() {
    ///         println!("no longer {}", String::from_utf8_lossy(&config));
    ///     }
    /// });
    /// # Ok(()) });
    /// ```
    pub fn get_config_and_watch(&self) -> Pending<(Vec<u8>, Stat, OneshotWatch)> {
        let request = Request::GetData { path: CONFIG_PATH.into(), watch: true };
        self.submit_with_watch(&request, WatchKind::Data, CONFIG_PATH.to_owned(), data_and_stat)
            .map(|((data, stat), watch)| (data, stat, watch))
    }

    /// Changes the members of the ensemble, and returns the new configuration.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ErrorCode, Members, Reconfig};
    ///
    /// let joining = Some("server.4=zk4:2888:3888;2181");
    /// let change = Reconfig { members: Members::Difference { joining, leaving: Some("1") }, config_version: None };
    /// // Servers refuse this unless `reconfigEnabled` is on.
    /// let refused = client.reconfig(&change).await;
    /// assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::ReconfigDisabled));
    /// # Ok(()) });
    /// ```
    pub fn reconfig(&self, change: &Reconfig<'_>) -> Pending<(Vec<u8>, Stat)> {
        let (joining, leaving, new_members) = match change.members {
            Members::Difference { joining, leaving } => (joining, leaving, None),
            Members::All(members) => (None, None, Some(members)),
        };
        let request = Request::Reconfig {
            joining: joining.map(Into::into),
            leaving: leaving.map(Into::into),
            new_members: new_members.map(Into::into),
            config_id: change.config_version.unwrap_or(-1),
        };
        self.submit(&request, Effect::None, None, data_and_stat)
    }
}

/// A membership change for [`Client::reconfig`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reconfig<'a> {
    /// The new members.
    pub members: Members<'a>,
    /// The version that the configuration must have, if any. With another version the error is
    /// [`ErrorCode::BadVersion`].
    pub config_version: Option<i64>,
}

/// The new members of an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members<'a> {
    /// The current members, with these differences.
    Difference {
        /// New servers: comma-separated lines `server.N=...`.
        joining: Option<&'a str>,
        /// Servers to remove: comma-separated numbers.
        leaving: Option<&'a str>,
    },
    /// Exactly these servers: comma-separated lines `server.N=...`.
    All(&'a str),
}

fn stat(reply: Result<Reply, Error>) -> Result<Stat, Error> {
    expect!(reply, Response::Stat { stat } => stat)
}

fn optional_stat(reply: Result<Reply, Error>) -> Result<Option<Stat>, Error> {
    match reply {
        Err(Error::Server { code: ErrorCode::NoNode, .. }) => Ok(None),
        reply => stat(reply).map(Some),
    }
}

fn data_and_stat(reply: Result<Reply, Error>) -> Result<(Vec<u8>, Stat), Error> {
    expect!(reply, Response::DataAndStat { data, stat } => (data.unwrap_or_default(), stat))
}

fn children_and_stat(reply: Result<Reply, Error>) -> Result<(Vec<String>, Stat), Error> {
    expect!(reply, Response::ChildrenAndStat { children, stat } => (children, stat))
}

fn watch_exists(reply: Result<Reply, Error>) -> Result<bool, Error> {
    match reply {
        Err(Error::Server { code: ErrorCode::NoWatcher, .. }) => Ok(false),
        reply => expect!(reply, Response::Empty => true),
    }
}
