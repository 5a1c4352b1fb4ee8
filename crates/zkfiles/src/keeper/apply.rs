//! Replays a request as Keeper executes it: the same checks, in the same order, with the same changes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ostler_types::{Acl, AuthId, CreateMode, NodeKind, Perms, SessionId, Stat};
use ostler_wire::jute;
use ostler_wire::keeper::{AnyWrite, Write};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create};
use sha1::{Digest as _, Sha1};

use super::request::{Batch, Operation, Request};
use super::storage::{KEEPER, Session, Storage};
use super::znodes::{Kind, Stats, Znode};
use super::{LogEntry, Position};

/// Internal sessions with which Keeper deletes expired TTL znodes and empty containers.
const TTL_CLEANER: SessionId = SessionId(-2);
const CONTAINER_CLEANER: SessionId = SessionId(-3);
/// The longest time to live that Keeper accepts.
const MAX_TTL_MS: i64 = (1 << 56) - 1;

/// Marks a request that Keeper rejected. Its changes are rolled back.
struct Refused;

type Outcome = Result<(), Refused>;

/// Metadata of the request being applied.
#[derive(Clone, Copy)]
struct Context {
    session: SessionId,
    zxid: i64,
    time_ms: i64,
}

impl Storage {
    /// Applies the requests of the next log entry as Keeper did. Returns the timestamp of the last one in milliseconds,
    /// if the entry records one.
    ///
    /// # Errors
    /// If the entry is corrupt or has a newer format. Nothing is changed in that case.
    pub fn apply(&mut self, entry: LogEntry<'_>) -> jute::Result<Option<i64>> {
        let Some(payload) = entry.requests else { return Ok(None) };
        let Batch { zxid, digest, requests } = Batch::decode(payload)?;
        let Position { index, .. } = entry.position;
        let time_ms = requests.last().and_then(|request| request.time_ms);
        for (zxid, request) in (zxid.unwrap_or(index.cast_signed())..).zip(requests) {
            self.request(zxid, request);
        }
        self.digest = digest;
        Ok(time_ms)
    }

    fn request(&mut self, zxid: i64, Request { session, time_ms, operation }: Request<'_>) {
        let context = Context { session, zxid, time_ms: time_ms.unwrap_or_default() };
        let outcome = match operation {
            // Only some versions assign this request a zxid of its own.
            Operation::OpenSession { timeout_ms } => {
                let session = Session { timeout_ms, identities: Vec::new() };
                self.sessions.insert(SessionId(self.next_session), session);
                self.next_session += 1;
                return;
            }
            Operation::CloseSession => {
                self.close(session);
                Ok(())
            }
            Operation::Authenticate { scheme, credentials } => {
                self.authenticate(session, &scheme, credentials);
                Ok(())
            }
            Operation::SetAcl { path, acl, version } => self.set_acl(context, &path, &acl, version),
            Operation::Write(writes) => writes.iter().try_for_each(|write| self.write(context, write)),
            Operation::Read => Ok(()),
        };
        match outcome {
            Ok(()) => self.znodes.commit(),
            Err(Refused) => self.znodes.roll_back(),
        }
        self.zxid = self.zxid.max(zxid);
    }

    fn write(&mut self, context: Context, write: &AnyWrite<'_>) -> Outcome {
        match write {
            AnyWrite::ZooKeeper(write) => match write {
                WriteOp::Create(create) => self.create(context, create, false),
                WriteOp::Delete { path, version } => self.delete(context, path, *version, false),
                WriteOp::SetData { path, data, version } => {
                    self.set_data(context, path, data.unwrap_or_default(), *version)
                }
                WriteOp::Check { path, version } => self.check(context, path, *version, None),
            },
            AnyWrite::Keeper(write) => match write {
                Write::CreateIfNotExists(create) => self.create(context, create, true),
                Write::TryRemove { path, version } => self.delete(context, path, *version, true),
                Write::CheckStat { path, version, stat } => self.check(context, path, *version, Some(stat)),
                Write::CheckNotExists { path, version } => self.check_absent(context, path, *version),
                Write::RemoveRecursive { path, limit } => self.delete_all(context, path, *limit),
            },
        }
    }

    fn create(&mut self, context: Context, create: &Create<'_>, unless_there: bool) -> Outcome {
        let above = parent(&create.path);
        let mut stats = self.find(above)?;
        self.allow(context, stats.acl, Perms::CREATE)?;
        let next = *stats.kind.next().ok_or(Refused)?;
        let mode = CreateMode::from_flags(create.flags).unwrap_or(CreateMode::Persistent);
        let mut path = create.path.clone().into_owned();
        if mode.is_sequential() {
            if unless_there {
                return Err(Refused);
            }
            path.push_str(&format!("{next:010}"));
        }
        refuse_own(&path)?;
        if self.znodes.get(&path).is_some() {
            return if unless_there { Ok(()) } else { Err(Refused) };
        }
        if path.ends_with('/') {
            return Err(Refused);
        }
        let kind = match create.form.kind() {
            NodeKind::Ttl(ttl_ms) if mode.is_ttl() => {
                if !(1..=MAX_TTL_MS).contains(&ttl_ms) {
                    return Err(Refused);
                }
                Kind::Ttl(ttl_ms)
            }
            NodeKind::Container => Kind::Container { next: 0 },
            _ if mode.is_ephemeral() => Kind::Ephemeral(context.session),
            _ => Kind::Persistent { next: 0 },
        };
        let acl = self.list(context.session, create.acl.as_deref().unwrap_or_default())?;
        let Context { zxid, time_ms, .. } = context;
        self.znodes.change(above, |stats| {
            if let Some(next) = stats.kind.next() {
                *next += 1;
            }
            stats.cversion = stats.cversion.wrapping_add(1);
            stats.children += 1;
            stats.pzxid = stats.pzxid.max(zxid);
        });
        let stats = Stats {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            acl,
            kind,
            ..Stats::default()
        };
        self.znodes.create(path.into(), Znode { stats, data: create.data.unwrap_or_default().into() });
        Ok(())
    }

    /// Deletes a znode. With `if_possible`, only a missing permission is an error.
    fn delete(&mut self, context: Context, path: &str, version: i32, if_possible: bool) -> Outcome {
        let unless_possible = if if_possible { Ok(()) } else { Err(Refused) };
        refuse_own(path)?;
        let above = parent(path);
        let Ok(stats) = self.find(above) else { return unless_possible };
        let is_cleaner = |session| if_possible && context.session == session;
        if !is_cleaner(TTL_CLEANER) && !is_cleaner(CONTAINER_CLEANER) {
            self.allow(context, stats.acl, Perms::DELETE)?;
        }
        let Ok(Stats { version: found, mtime, children, kind, .. }) = self.find(path) else {
            return unless_possible;
        };
        if !is_version(version, found) || children != 0 {
            return unless_possible;
        }
        let is_over = match kind {
            Kind::Ttl(ttl_ms) => context.time_ms >= mtime.saturating_add(ttl_ms),
            _ => false,
        };
        let is_spared = is_cleaner(TTL_CLEANER) && !is_over
            || is_cleaner(CONTAINER_CLEANER) && !matches!(kind, Kind::Container { .. });
        if !is_spared {
            self.remove_child(above);
            self.znodes.delete(path);
        }
        Ok(())
    }

    fn delete_all(&mut self, context: Context, path: &str, limit: u32) -> Outcome {
        refuse_own(path)?;
        if path == "/" {
            return Err(Refused);
        }
        let above = parent(path);
        let Ok(stats) = self.find(above) else { return Ok(()) };
        self.allow(context, stats.acl, Perms::DELETE)?;
        let Some(top) = self.znodes.get(path) else { return Ok(()) };
        let mut doomed: Vec<Box<str>> = Vec::new();
        for (path, znode) in std::iter::once((path, top)).chain(self.znodes.below(path)) {
            if doomed.len() >= limit as usize {
                return Err(Refused);
            }
            self.allow(context, znode.stats.acl, Perms::DELETE)?;
            doomed.push(path.into());
        }
        self.remove_child(above);
        doomed.iter().rev().for_each(|path| self.znodes.delete(path));
        Ok(())
    }

    /// Sets the data. Unlike ZooKeeper, Keeper also increments the parent's cversion.
    fn set_data(&mut self, context: Context, path: &str, data: &[u8], version: i32) -> Outcome {
        refuse_own(path)?;
        let stats = self.find(path)?;
        self.allow(context, stats.acl, Perms::WRITE)?;
        if !is_version(version, stats.version) {
            return Err(Refused);
        }
        self.znodes.set_data(path, data);
        self.znodes.change(path, |stats| {
            stats.version = stats.version.wrapping_add(1);
            stats.mzxid = context.zxid;
            stats.mtime = context.time_ms;
        });
        if path != "/" {
            self.znodes.change(parent(path), |stats| stats.cversion = stats.cversion.wrapping_add(1));
        }
        Ok(())
    }

    fn set_acl(&mut self, context: Context, path: &str, acl: &[AclEntry<'_>], version: i32) -> Outcome {
        refuse_own(path)?;
        let stats = self.find(path)?;
        self.allow(context, stats.acl, Perms::ADMIN)?;
        if !is_version(version, stats.aversion) {
            return Err(Refused);
        }
        let acl = self.list(context.session, acl)?;
        self.znodes.change(path, |stats| {
            stats.acl = acl;
            stats.aversion = stats.aversion.wrapping_add(1);
        });
        Ok(())
    }

    fn check(&self, context: Context, path: &str, version: i32, stat: Option<&Stat>) -> Outcome {
        refuse_own(path)?;
        let znode = self.znodes.get(path).ok_or(Refused)?;
        self.allow(context, znode.stats.acl, Perms::READ)?;
        let is_good =
            is_version(version, znode.stats.version) && stat.is_none_or(|stat| matches_stat(znode, stat));
        if is_good { Ok(()) } else { Err(Refused) }
    }

    fn check_absent(&self, context: Context, path: &str, version: i32) -> Outcome {
        refuse_own(path)?;
        let Ok(stats) = self.find(path) else { return Ok(()) };
        self.allow(context, stats.acl, Perms::READ)?;
        if is_version(version, stats.version) { Err(Refused) } else { Ok(()) }
    }

    fn close(&mut self, session: SessionId) {
        for path in self.znodes.ephemerals(session) {
            self.remove_child(parent(&path));
            self.znodes.delete(&path);
        }
        self.sessions.remove(&session);
    }

    /// Records a client's identity. Keeper's super user cannot be recognized, because it is defined in Keeper's
    /// configuration.
    fn authenticate(&mut self, session: SessionId, scheme: &str, credentials: &[u8]) {
        let Some(session) = self.sessions.get_mut(&session) else { return };
        let mut parts = credentials.split(|&byte| byte == b':');
        if let ("digest", Some(user), Some(_), None) = (scheme, parts.next(), parts.next(), parts.next()) {
            let hash = STANDARD.encode(Sha1::digest(credentials));
            let identity = AuthId::new(scheme, format!("{}:{hash}", String::from_utf8_lossy(user)));
            if !session.identities.contains(&identity) {
                session.identities.push(identity);
            }
        }
    }

    fn find(&self, path: &str) -> Result<Stats, Refused> {
        self.znodes.get(path).map(|znode| znode.stats).ok_or(Refused)
    }

    fn identities(&self, session: SessionId) -> &[AuthId] {
        self.sessions.get(&session).map_or(&[], |session| &session.identities)
    }

    fn allow(&self, context: Context, acl: u32, perms: Perms) -> Outcome {
        let (list, identities) = (self.lists.get(acl), self.identities(context.session));
        let is_anyone = |id: &AuthId| id.scheme == "world" && id.id == "anyone";
        let is_allowed = acl == 0
            || identities.iter().any(|identity| identity.scheme == "super")
            || list.iter().any(|entry| {
                entry.perms.0 & perms.0 != 0 && (is_anyone(&entry.id) || identities.contains(&entry.id))
            });
        if is_allowed { Ok(()) } else { Err(Refused) }
    }

    /// Resolves the ACL that a client sets on a znode and returns its id.
    fn list(&mut self, session: SessionId, wanted: &[AclEntry<'_>]) -> Result<u32, Refused> {
        let mut list = Vec::new();
        let mut is_valid = wanted.is_empty();
        for AclEntry { perms, scheme, id } in wanted {
            let (scheme, id) = (scheme.as_deref().unwrap_or_default(), id.as_deref().unwrap_or_default());
            match (scheme, id) {
                ("auth", _) => {
                    let identities = self.identities(session).iter();
                    list.extend(identities.map(|identity| Acl { perms: *perms, id: identity.clone() }));
                    is_valid |= !self.identities(session).is_empty();
                    continue;
                }
                ("world", "anyone") => {}
                ("digest", id) if id.matches(':').count() == 1 => {}
                ("digest", _) => return Err(Refused),
                _ => continue,
            }
            is_valid = true;
            list.push(Acl::new(*perms, scheme, id));
        }
        if !is_valid {
            return Err(Refused);
        }
        let open = ostler_types::open_acl();
        if list.iter().all(|entry| open.contains(entry)) {
            list.clear();
        }
        Ok(self.lists.number(list))
    }

    fn remove_child(&mut self, parent: &str) {
        self.znodes.change(parent, |stats| {
            stats.cversion = stats.cversion.wrapping_add(1);
            stats.children -= 1;
        });
    }
}

fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
        None => path,
    }
}

/// Rejects writes to Keeper's system znodes.
fn refuse_own(path: &str) -> Outcome {
    let below = path.strip_prefix(KEEPER);
    if below.is_some_and(|below| below.is_empty() || below.starts_with('/')) { Err(Refused) } else { Ok(()) }
}

fn is_version(wanted: i32, found: i32) -> bool {
    wanted == -1 || wanted == found
}

/// Whether every field of `stat` that is not -1 matches the znode.
fn matches_stat(znode: &Znode, stat: &Stat) -> bool {
    let stats = &znode.stats;
    let longs = [
        (stat.czxid.0, stats.czxid),
        (stat.mzxid.0, stats.mzxid),
        (stat.ctime, stats.ctime),
        (stat.mtime, stats.mtime),
        (stat.ephemeral_owner.0, stats.kind.owner()),
        (stat.pzxid.0, stats.pzxid),
    ];
    let ints = [
        (stat.version, stats.version),
        (stat.cversion, stats.cversion),
        (stat.aversion, stats.aversion),
        (stat.data_length, znode.data.len() as i32),
        (stat.num_children, stats.children),
    ];
    longs.iter().all(|&(wanted, found)| wanted == -1 || wanted == found)
        && ints.iter().all(|&(wanted, found)| is_version(wanted, found))
}
