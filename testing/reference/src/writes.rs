//! Model of client writes: their effects and responses (`docs/reference/semantics.md`, "Per-operation validation
//! order").

use std::cmp::Ordering;

use bytes::Bytes;
use ostler_types::{AuthId, NodeKind, SessionId, Stat, Zxid};
use ostler_wire::keeper::{AnyWrite, KeeperOp, Write, Writes};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::put_back::{self, Act, Step};
use ostler_wire::{AclEntry, Create, CreateForm, Limits, OpCode, Request, Response};

use super::ModelSettings;
use super::access::{ADMIN, CREATE, DELETE, READ, WRITE, allows, stored, stored_before};
use super::quota::stats_of;
use super::tenants::{Edit, definition_acl};
use super::znodes::{CONFIG, Lifetime, New, TransactionTime, Znode, Znodes};

pub(crate) const MARSHALLING_ERROR: i32 = -5;
const UNIMPLEMENTED: i32 = -6;
pub(crate) const BAD_ARGUMENTS: i32 = -8;
const NO_NODE: i32 = -101;
pub const NO_AUTH: i32 = -102;
pub(crate) const BAD_VERSION: i32 = -103;
const NO_CHILDREN_FOR_EPHEMERALS: i32 = -108;
const NODE_EXISTS: i32 = -110;
const NOT_EMPTY: i32 = -111;
const QUOTA_EXCEEDED: i32 = -125;
const NOT_TRIED: i32 = -2;

/// Maximum number of znodes that the recursive deletes of one request may delete.
const MOST_REMOVED: usize = 50_000;
const LONGEST_TTL_MS: i64 = (1 << 40) - 1;

/// The response to a client: a body or an error.
pub type Answer = Result<Response, i32>;

/// The author of a write, its time, and the rules for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer<'a> {
    pub(crate) session: SessionId,
    pub(crate) who: &'a [AuthId],
    pub(crate) at: TransactionTime,
    pub(crate) rules: ModelSettings,
}

/// A write that is being applied.
struct Transaction<'t> {
    znodes: &'t mut Znodes,
    by: Writer<'t>,
    /// Number of znodes that its recursive deletes may still delete.
    removable: usize,
}

/// Whether ZooKeeper allows the path (`docs/reference/protocol.md`, "Paths").
fn is_valid(path: &str) -> bool {
    let is_forbidden =
        |c: char| matches!(c, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let Some(names) = path.strip_prefix('/') else { return false };
    names.is_empty()
        || names.split('/').all(|name| !matches!(name, "" | "." | "..") && !name.contains(is_forbidden))
}

fn valid(path: &str) -> Result<(), i32> {
    if is_valid(path) { Ok(()) } else { Err(BAD_ARGUMENTS) }
}

/// The text before the last slash.
fn before_slash(path: &str) -> Result<&str, i32> {
    let slash = path.rfind('/').filter(|_| !path.contains('\0'));
    slash.map(|slash| &path[..slash]).ok_or(BAD_ARGUMENTS)
}

fn has_version(wanted: i32, there: i32) -> Result<(), i32> {
    if wanted == -1 || wanted == there { Ok(()) } else { Err(BAD_VERSION) }
}

/// Returns the later of two wrapping counters.
fn later(one: i32, other: i32) -> i32 {
    if other.wrapping_sub(one) > 0 { other } else { one }
}

/// Applies a request with this opcode and body. The match is exhaustive, so a new kind of request fails to compile.
pub(crate) fn write(znodes: &mut Znodes, by: Writer<'_>, op: i32, body: &[u8]) -> Answer {
    const UNREADABLE: &str = "servers log only requests that can be decoded";
    let limits = Limits { max_field_bytes: usize::MAX };
    let mut transaction = Transaction { znodes, by, removable: MOST_REMOVED };
    if let Some(op) = KeeperOp::from_code(op) {
        return transaction.keeper(&Writes::decode(op, body, limits).expect(UNREADABLE));
    }
    let op = OpCode::from_code(op).expect(UNREADABLE);
    let request = match Request::decode(op, body, limits) {
        Ok(request) => request,
        // Keeper's multis may contain additional kinds of writes.
        Err(_) if op == OpCode::Multi => {
            return transaction.keeper(&Writes::decode(KeeperOp::Multi, body, limits).expect(UNREADABLE));
        }
        Err(error) => panic!("{UNREADABLE}: {error:?}"),
    };
    match request {
        Request::Create(create) => transaction.create(&create).map(|(path, stat)| match create.form {
            CreateForm::Create => Response::Path { path },
            CreateForm::Create2 | CreateForm::Container | CreateForm::Ttl(_) => {
                Response::PathAndStat { path, stat }
            }
        }),
        Request::Delete { path, version } => transaction.delete(&path, version).map(|()| Response::Empty),
        Request::SetData { path, data, version } => {
            transaction.set(&path, data, version).map(|stat| Response::Stat { stat })
        }
        Request::SetAcl { path, acl, version } => {
            transaction.set_acl(&path, acl.as_deref(), version).map(|stat| Response::Stat { stat })
        }
        Request::Multi(ops) => Ok(Response::Multi { results: transaction.multi(&ops, Transaction::one) }),
        Request::Reconfig { .. } => unreachable!("reconfig is handled by the membership model"),
        Request::Exists { .. }
        | Request::GetData { .. }
        | Request::GetAcl { .. }
        | Request::GetChildren { .. }
        | Request::GetChildren2 { .. }
        | Request::GetEphemerals { .. }
        | Request::GetAllChildrenNumber { .. }
        | Request::MultiRead(_)
        | Request::Sync { .. }
        | Request::Ping
        | Request::Check
        | Request::CheckWatches { .. }
        | Request::RemoveWatches { .. }
        | Request::DeleteContainer
        | Request::Auth { .. }
        | Request::SetWatches(_)
        | Request::SetWatches2 { .. }
        | Request::AddWatch { .. }
        | Request::Sasl { .. }
        | Request::WhoAmI
        | Request::CreateSession
        | Request::CloseSession => panic!("{op:?} is in the log, but is not a write"),
    }
}

/// Restores a subtree from the steps stored in znodes. The request is a setData whose data is the prefix of their
/// paths. The response names the transaction.
pub(crate) fn put_back(znodes: &mut Znodes, by: Writer<'_>, body: &[u8]) -> Answer {
    let limits = Limits { max_field_bytes: usize::MAX };
    let Ok(Request::SetData { data: Some(begin), .. }) = Request::decode(OpCode::SetData, body, limits)
    else {
        panic!("servers log no other request in this form");
    };
    let begin = std::str::from_utf8(begin).unwrap_or_default();
    let piece = |number| znodes.now(&put_back::piece(begin, number))?.data.clone();
    let pieces: Vec<Bytes> = (0..).map_while(piece).take_while(|piece| !piece.is_empty()).collect();
    let bytes = pieces.concat();
    let steps = put_back::decode(&bytes).ok().filter(|_| bytes.len() <= put_back::MOST_BYTES);
    let steps = steps.ok_or(MARSHALLING_ERROR)?;
    let mzxid = Zxid(by.at.zxid);
    let mut transaction = Transaction { znodes, by, removable: MOST_REMOVED };
    let results = transaction.multi(&steps, Transaction::step);
    let failed = results.iter().find_map(|result| match *result {
        OpResult::Error(error) if error != 0 => Some(error),
        _ => None,
    });
    failed.map_or(Ok(Response::Stat { stat: Stat { mzxid, ..Stat::default() } }), Err)
}

impl Transaction<'_> {
    /// Applies all operations atomically.
    fn multi<T>(
        &mut self,
        ops: &[T],
        perform: impl Fn(&mut Self, &T) -> Result<OpResult, i32>,
    ) -> Vec<OpResult> {
        let mut results = Vec::new();
        for op in ops {
            match perform(self, op) {
                Ok(result) => results.push(result),
                Err(error) => {
                    self.znodes.roll_back(self.by.at.zxid);
                    let failed = results.len();
                    let of = |at: usize| match at.cmp(&failed) {
                        Ordering::Less => 0,
                        Ordering::Equal => error,
                        Ordering::Greater => NOT_TRIED,
                    };
                    return (0..ops.len()).map(|at| OpResult::Error(of(at))).collect();
                }
            }
        }
        results
    }

    fn one(&mut self, op: &WriteOp<'_>) -> Result<OpResult, i32> {
        Ok(match op {
            WriteOp::Create(create) => match (self.create(create)?, create.form) {
                ((path, _), CreateForm::Create) => OpResult::Create { path },
                ((path, stat), CreateForm::Create2 | CreateForm::Container | CreateForm::Ttl(_)) => {
                    OpResult::Create2 { path, stat }
                }
            },
            WriteOp::Delete { path, version } => self.delete(path, *version).map(|()| OpResult::Delete)?,
            WriteOp::SetData { path, data, version } => {
                OpResult::SetData { stat: self.set(path, *data, *version)? }
            }
            WriteOp::Check { path, version } => self.check(path, *version).map(|_| OpResult::Check)?,
        })
    }

    fn keeper(&mut self, writes: &Writes<'_>) -> Answer {
        match writes {
            Writes::One(write) => self.keepers_one(write).map(|result| match result {
                OpResult::Create { path } => Response::Path { path },
                _ => Response::Empty,
            }),
            Writes::Multi(writes) => {
                let results = self.multi(writes, |this, write| match write {
                    AnyWrite::ZooKeeper(write) => this.one(write),
                    AnyWrite::Keeper(write) => this.keepers_one(write),
                });
                Ok(Response::Multi { results })
            }
        }
    }

    /// A write that only ClickHouse Keeper has.
    fn keepers_one(&mut self, write: &Write<'_>) -> Result<OpResult, i32> {
        match write {
            Write::CheckNotExists { path, version } => match self.check(path, *version) {
                Ok(_) => Err(NODE_EXISTS),
                Err(NO_NODE | BAD_VERSION) => Ok(OpResult::Check),
                Err(error) => Err(error),
            },
            Write::CreateIfNotExists(create) if !matches!(create.flags, 0 | 1) => Err(BAD_ARGUMENTS),
            Write::CreateIfNotExists(create) => match self.create(create) {
                Ok((path, _)) => Ok(OpResult::Create { path }),
                Err(NODE_EXISTS) => Ok(OpResult::Create { path: create.path.to_string() }),
                Err(error) => Err(error),
            },
            Write::RemoveRecursive { path, limit } => self.remove_all(path, *limit),
            Write::CheckStat { path, version, stat } => {
                let there = self.check(path, *version)?.stat;
                if is_as_wanted(&there, stat) { Ok(OpResult::Check) } else { Err(BAD_VERSION) }
            }
            Write::TryRemove { path, version } => match self.delete(path, *version) {
                Ok(()) | Err(NO_NODE | BAD_VERSION | NOT_EMPTY) => Ok(OpResult::Delete),
                Err(error) => Err(error),
            },
        }
    }

    /// Applies one restore step.
    fn step(&mut self, Step { path, act }: &Step<'_>) -> Result<OpResult, i32> {
        if !self.by.who.iter().any(|identity| identity.scheme == "super") {
            return Err(NO_AUTH);
        }
        if is_servers(path) {
            return Err(BAD_ARGUMENTS);
        }
        let at = self.by.at;
        match act {
            Act::Create { data, acl, kind, version, aversion, ctime, mtime } => {
                if matches!(kind, NodeKind::Ttl(_)) && !self.by.rules.has_extended_types {
                    return Err(UNIMPLEMENTED);
                }
                let lasts = match *kind {
                    NodeKind::Plain => Lifetime::Plain,
                    NodeKind::Container => Lifetime::Container,
                    NodeKind::Ttl(ttl_ms) => ttl(ttl_ms)?,
                };
                let acl = stored_before(acl)?;
                valid(path)?;
                if self.znodes.now(path).is_some() {
                    return Err(NODE_EXISTS);
                }
                let parent = self.znodes.now(before_slash(path)?).ok_or(NO_NODE)?;
                if parent.stat.ephemeral_owner != SessionId::NONE {
                    return Err(NO_CHILDREN_FOR_EPHEMERALS);
                }
                self.has_capacity(path, 1, data.map_or(0, <[u8]>::len) as i64)?;
                self.znodes.create(path, New { data: *data, acl, lasts, owner: SessionId::NONE }, at);
                self.znodes.edit(path, at, |znode| {
                    (znode.stat.version, znode.stat.aversion) = (at.version(*version), at.version(*aversion));
                    znode.stat.ctime = *ctime;
                    // Containers and TTL znodes count as written now.
                    if lasts == Lifetime::Plain {
                        znode.stat.mtime = *mtime;
                    }
                });
            }
            Act::SetData { data, seen, version } => {
                self.unchanged(path, *seen)?;
                self.set(path, *data, -1)?;
                self.znodes.edit(path, at, |znode| {
                    znode.stat.version = at.version(later(znode.stat.version, *version));
                });
            }
            Act::SetAcl { acl, created, seen, aversion } => {
                let stat = self.there(path)?.stat;
                if (stat.czxid, stat.aversion) != (*created, *seen) {
                    return Err(BAD_VERSION);
                }
                let acl = stored_before(acl)?;
                self.znodes.edit(path, at, |znode| {
                    znode.acl = acl.into();
                    znode.stat.aversion = at.version(later(seen.wrapping_add(1), *aversion));
                });
            }
            Act::Delete { seen } => {
                self.unchanged(path, *seen)?;
                self.delete(path, -1)?;
            }
            Act::Count { next } => {
                let Znode { created, stat, .. } = self.there(path)?;
                // A counter that is used up is negative.
                let is_one_used_up = at.bounds_counters && (*created < 0) != (*next < 0);
                let created = if is_one_used_up { *created.min(next) } else { later(*created, *next) };
                let there = stat.num_children;
                self.znodes.edit(path, at, |znode| {
                    if znode.created == 0 && created != 0 {
                        znode.counted = at.zxid;
                    }
                    znode.count_children(created, there);
                });
            }
        }
        Ok(OpResult::Check)
    }

    /// Validates a path and returns its znode.
    fn there(&self, path: &str) -> Result<&Znode, i32> {
        valid(path)?;
        self.znodes.now(path).ok_or(NO_NODE)
    }

    fn unchanged(&self, path: &str, seen: Zxid) -> Result<(), i32> {
        if self.there(path)?.stat.mzxid == seen { Ok(()) } else { Err(BAD_VERSION) }
    }

    fn permit(&self, znode: &Znode, wanted: i32) -> Result<(), i32> {
        if self.by.rules.skips_acl || allows(&znode.acl, wanted, self.by.who) { Ok(()) } else { Err(NO_AUTH) }
    }

    fn has_capacity(&self, path: &str, count: i64, bytes: i64) -> Result<(), i32> {
        // A tenant's limits hold without enforceQuota, and never keep it from shrinking.
        let is_over = if self.znodes.is_in_tenant(path) {
            self.znodes.is_over_quota(path, count.max(0), bytes.max(0))
        } else {
            self.by.rules.enforces_quota && self.znodes.is_over_quota(path, count, bytes)
        };
        if is_over { Err(QUOTA_EXCEEDED) } else { Ok(()) }
    }

    fn check(&self, path: &str, version: i32) -> Result<&Znode, i32> {
        let znode = self.there(path)?;
        self.permit(znode, READ)?;
        has_version(version, znode.stat.version)?;
        Ok(znode)
    }

    fn create(&mut self, create: &Create<'_>) -> Result<(String, Stat), i32> {
        const EPHEMERAL: [i32; 2] = [1, 3];
        const SEQUENTIAL: [i32; 3] = [2, 3, 6];
        let flags = create.flags;
        if !(0..=6).contains(&flags) {
            return Err(BAD_ARGUMENTS);
        }
        let has_ttl = flags >= 5;
        if has_ttl && !self.by.rules.has_extended_types {
            return Err(UNIMPLEMENTED);
        }
        let (lasts, owner) = match create.form {
            CreateForm::Ttl(ttl_ms) if has_ttl => (ttl(ttl_ms)?, SessionId::NONE),
            CreateForm::Ttl(_) => return Err(BAD_ARGUMENTS),
            _ if has_ttl => return Err(BAD_ARGUMENTS),
            CreateForm::Container => (Lifetime::Container, SessionId::NONE),
            CreateForm::Create | CreateForm::Create2 if EPHEMERAL.contains(&flags) => {
                (Lifetime::Plain, self.by.session)
            }
            CreateForm::Create | CreateForm::Create2 => (Lifetime::Plain, SessionId::NONE),
        };
        let parent_path = before_slash(&create.path)?;
        let acl = stored(create.acl.as_deref(), self.by.who, self.by.rules.level)?;
        let parent = self.znodes.now(parent_path).ok_or(NO_NODE)?;
        self.permit(parent, CREATE)?;
        let path = if SEQUENTIAL.contains(&flags) {
            if parent.created < 0 && self.by.at.bounds_counters {
                return Err(BAD_ARGUMENTS);
            }
            format!("{}{:010}", create.path, parent.created)
        } else {
            create.path.to_string()
        };
        valid(&path)?;
        if self.znodes.now(&path).is_some() {
            return Err(NODE_EXISTS);
        }
        if parent.stat.ephemeral_owner != SessionId::NONE {
            return Err(NO_CHILDREN_FOR_EPHEMERALS);
        }
        let data = create.data.unwrap_or_default();
        let is_persistent = lasts == Lifetime::Plain && owner == SessionId::NONE;
        let tenant = self.znodes.check_tenants(self.by, &path, Edit::Create { data, is_persistent })?;
        self.has_capacity(&path, 1, data.len() as i64)?;
        let acl = if tenant.is_some() { definition_acl() } else { acl };
        let stat = self.znodes.create(&path, New { data: create.data, acl, lasts, owner }, self.by.at);
        if let Some(subtree) = tenant {
            self.znodes.count_subtree(&stats_of(subtree), self.by.at);
        }
        Ok((path, stat))
    }

    fn delete(&mut self, path: &str, version: i32) -> Result<(), i32> {
        let parent = before_slash(path)?;
        if matches!(path, "/" | "/zookeeper" | "/zookeeper/quota" | CONFIG) {
            return Err(BAD_ARGUMENTS);
        }
        self.permit(self.znodes.now(parent).ok_or(NO_NODE)?, DELETE)?;
        let znode = self.znodes.now(path).ok_or(NO_NODE)?;
        has_version(version, znode.stat.version)?;
        if znode.stat.num_children > 0 {
            return Err(NOT_EMPTY);
        }
        self.znodes.check_tenants(self.by, path, Edit::Delete)?;
        self.znodes.remove(path, self.by.at);
        Ok(())
    }

    /// Deletes a znode and everything below it.
    fn remove_all(&mut self, path: &str, limit: u32) -> Result<OpResult, i32> {
        let parent = before_slash(path)?;
        if path == "/" || is_servers(path) {
            return Err(BAD_ARGUMENTS);
        }
        let Some(parent) = self.znodes.now(parent) else { return Ok(OpResult::Delete) };
        self.permit(parent, DELETE)?;
        if self.znodes.now(path).is_none() {
            return Ok(OpResult::Delete);
        }
        let limit = self.removable.min(limit as usize);
        let (mut found, mut level) = (vec![path.to_owned()], 0..1);
        while !level.is_empty() {
            let znodes: Vec<&Znode> =
                found[level.clone()].iter().filter_map(|path| self.znodes.now(path)).collect();
            let next: usize = znodes.iter().map(|znode| znode.stat.num_children as usize).sum();
            if found.len() + next > limit {
                return Err(NOT_EMPTY);
            }
            znodes.iter().try_for_each(|znode| self.permit(znode, DELETE))?;
            let mut below = Vec::new();
            for path in &found[level] {
                let names = self.znodes.children_at(path, i64::MAX);
                below.extend(names.iter().map(|name| format!("{path}/{name}")));
            }
            level = found.len()..found.len() + below.len();
            found.extend(below);
        }
        self.removable -= found.len();
        for below in found.iter().skip(1).rev() {
            self.znodes.remove_quietly(below, self.by.at);
        }
        self.znodes.remove(path, self.by.at);
        Ok(OpResult::Delete)
    }

    fn set(&mut self, path: &str, data: Option<&[u8]>, version: i32) -> Result<Stat, i32> {
        let znode = self.there(path)?;
        self.permit(znode, WRITE)?;
        let growth = data.map_or(0, <[u8]>::len) as i64 - znode.bytes().len() as i64;
        self.has_capacity(path, 0, growth)?;
        has_version(version, znode.stat.version)?;
        self.znodes.check_tenants(self.by, path, Edit::SetData(data.unwrap_or_default()))?;
        Ok(self.znodes.set(path, data, self.by.at))
    }

    fn set_acl(&mut self, path: &str, acl: Option<&[AclEntry<'_>]>, version: i32) -> Result<Stat, i32> {
        valid(path)?;
        let acl = stored(acl, self.by.who, self.by.rules.level)?;
        let znode = self.there(path)?;
        self.permit(znode, ADMIN)?;
        has_version(version, znode.stat.aversion)?;
        self.znodes.check_tenants(self.by, path, Edit::SetAcl)?;
        Ok(self.znodes.edit(path, self.by.at, |znode| {
            znode.acl = acl.into();
            znode.stat.aversion = self.by.at.version(znode.stat.aversion.wrapping_add(1));
        }))
    }
}

fn ttl(ttl_ms: i64) -> Result<Lifetime, i32> {
    if (1..=LONGEST_TTL_MS).contains(&ttl_ms) { Ok(Lifetime::Ttl(ttl_ms)) } else { Err(BAD_ARGUMENTS) }
}

/// Returns whether a path is a system znode.
fn is_servers(path: &str) -> bool {
    path == "/zookeeper" || path.starts_with("/zookeeper/")
}

/// Returns whether all fields match; -1 matches any value.
fn is_as_wanted(there: &Stat, wanted: &Stat) -> bool {
    let either = |there: i64, wanted: i64| wanted == -1 || wanted == there;
    let Stat { czxid, mzxid, pzxid, ctime, mtime, ephemeral_owner, .. } = *wanted;
    let longs = [
        (there.czxid.0, czxid.0),
        (there.mzxid.0, mzxid.0),
        (there.pzxid.0, pzxid.0),
        (there.ctime, ctime),
        (there.mtime, mtime),
        (there.ephemeral_owner.0, ephemeral_owner.0),
    ];
    let ints = [
        (there.version, wanted.version),
        (there.cversion, wanted.cversion),
        (there.aversion, wanted.aversion),
        (there.data_length, wanted.data_length),
        (there.num_children, wanted.num_children),
    ];
    longs.into_iter().all(|(there, wanted)| either(there, wanted))
        && ints.into_iter().all(|(there, wanted)| either(there.into(), wanted.into()))
}
