//! Restores znodes to their state in a backup (semantics, "Restoring a subtree").
//!
//! In other writes the server assigns versions, times and sequence counters. Here the request supplies them, but values
//! that clients expect to be monotonic never decrease.

use ostler_types::{Acl, CreateMode, ErrorCode, NodeKind, Zxid};

use crate::command::AclEntry;
use crate::counters::later;
use crate::outcome::OpResult;
use crate::transaction::{Requester, Transaction, last_slash, owner};
use crate::znodes::{Owner, ZnodeId};

/// One step of restoring a subtree; restricted to the super user. Supported from feature level
/// [2](crate::Settings::PUT_BACK).
#[derive(Clone, Debug, PartialEq)]
pub enum RestoreStep<'a> {
    /// Creates a znode with its former versions and times.
    Create {
        path: &'a str,
        /// Null is not the same as empty.
        data: Option<&'a [u8]>,
        /// The list as it was stored.
        acl: Vec<AclEntry<'a>>,
        kind: NodeKind,
        /// Its data version.
        version: i32,
        /// The version of its ACL.
        aversion: i32,
        /// Creation time, Unix milliseconds.
        ctime: i64,
        /// Modification time. Znodes that expire by age get the current time instead.
        mtime: i64,
    },
    /// Replaces the data of a znode that has not been changed since transaction `seen`. The new version is at least `version`.
    SetData { path: &'a str, data: Option<&'a [u8]>, seen: Zxid, version: i32 },
    /// Replaces the ACL of the znode with czxid `created`, if its aversion is still `seen`. The new aversion is at
    /// least `aversion`.
    SetAcl { path: &'a str, acl: Vec<AclEntry<'a>>, created: Zxid, seen: i32, aversion: i32 },
    /// Deletes a znode that has no children and has not been changed since transaction `seen`.
    Delete { path: &'a str, seen: Zxid },
    /// Raises the counter for sequential children to at least `next`.
    Count { path: &'a str, next: i32 },
}

impl RestoreStep<'_> {
    fn path(&self) -> &str {
        match self {
            RestoreStep::Create { path, .. }
            | RestoreStep::SetData { path, .. }
            | RestoreStep::SetAcl { path, .. }
            | RestoreStep::Delete { path, .. }
            | RestoreStep::Count { path, .. } => path,
        }
    }

    /// The path of a znode that is changed and keeps its zxids.
    pub(crate) fn unmarked(&self) -> Option<&str> {
        match self {
            RestoreStep::SetAcl { path, .. } | RestoreStep::Count { path, .. } => Some(path),
            RestoreStep::Create { .. } | RestoreStep::SetData { .. } | RestoreStep::Delete { .. } => None,
        }
    }
}

fn stored(entries: &[AclEntry<'_>]) -> Result<Vec<Acl>, ErrorCode> {
    let to_acl = |entry: &AclEntry<'_>| Some(Acl::new(entry.perms, entry.scheme?, entry.id?));
    entries.iter().map(to_acl).collect::<Option<_>>().ok_or(ErrorCode::InvalidAcl)
}

impl Transaction<'_, '_> {
    pub(crate) fn restore_subtree(
        &mut self,
        requester: Requester<'_>,
        step: &RestoreStep<'_>,
    ) -> Result<OpResult, ErrorCode> {
        if !requester.is_super() {
            return Err(ErrorCode::NoAuth);
        }
        let path = step.path();
        if path == "/zookeeper" || path.starts_with("/zookeeper/") {
            return Err(ErrorCode::BadArguments);
        }
        match step {
            RestoreStep::Create { path, data, acl, kind, version, aversion, ctime, mtime } => {
                let id = self.recreate(requester, path, *data, acl, *kind)?;
                let ages = self.tree.znodes.get(id).owner() != Owner::Persistent;
                self.tree.set_meta(id, |meta| {
                    meta.version = self.settings.usable_version(*version);
                    meta.aversion = self.settings.usable_version(*aversion);
                    meta.ctime = *ctime;
                    meta.mtime = if ages { meta.mtime } else { *mtime };
                });
            }
            RestoreStep::SetData { path, data, seen, version } => {
                let id = self.unchanged(path, *seen)?;
                self.set_data(requester, path, *data, -1)?;
                self.tree.set_meta(id, |meta| {
                    meta.version = self.settings.usable_version(later(meta.version, *version));
                });
            }
            RestoreStep::SetAcl { path, acl, created, seen, aversion } => {
                let id = self.valid(path)?;
                let meta = self.tree.znodes.get(id).meta();
                if (meta.czxid, meta.aversion) != (*created, *seen) {
                    return Err(ErrorCode::BadVersion);
                }
                let acl = self.tree.acls.intern(stored(acl)?);
                self.tree.set_acl(
                    id,
                    acl,
                    self.settings.usable_version(later(seen.wrapping_add(1), *aversion)),
                );
                self.note(crate::ChangeKind::AclChanged, path, id);
            }
            RestoreStep::Delete { path, seen } => {
                self.unchanged(path, *seen)?;
                self.delete(requester, path, -1)?;
            }
            RestoreStep::Count { path, next } => {
                let id = self.valid(path)?;
                self.tree
                    .set_meta(id, |meta| meta.cversion = self.settings.later_cversion(meta.cversion, *next));
                self.change_log.note_unmarked(self.zxid);
            }
        }
        Ok(OpResult::Checked)
    }

    /// The znode at `path`, if no transaction after `seen` has changed its data.
    fn unchanged(&self, path: &str, seen: Zxid) -> Result<ZnodeId, ErrorCode> {
        let id = self.valid(path)?;
        if self.tree.znodes.get(id).meta().mzxid == seen { Ok(id) } else { Err(ErrorCode::BadVersion) }
    }

    fn recreate(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        data: Option<&[u8]>,
        acl: &[AclEntry<'_>],
        kind: NodeKind,
    ) -> Result<ZnodeId, ErrorCode> {
        let mode = match kind {
            NodeKind::Ttl(_) if !self.settings.extended_types_enabled => {
                return Err(ErrorCode::Unimplemented);
            }
            NodeKind::Ttl(_) => CreateMode::PersistentWithTtl,
            NodeKind::Plain | NodeKind::Container => CreateMode::Persistent,
        };
        let (owner, acl) = (owner(mode, kind, requester.session)?, stored(acl)?);
        match self.valid(path) {
            Err(ErrorCode::NoNode) => {}
            Ok(_) => return Err(ErrorCode::NodeExists),
            Err(error) => return Err(error),
        }
        let parent = self.tree.znodes.lookup(&path[..last_slash(path)?]).ok_or(ErrorCode::NoNode)?;
        if let Owner::Ephemeral(_) = self.tree.znodes.get(parent).owner() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        self.check_quota(path, 1, data.map_or(0, <[u8]>::len) as i64)?;
        self.insert(path, parent, owner, acl, data);
        self.valid(path)
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{AuthId, Generation, LogIndex, Perms, Sequence, SessionId, Slot, Stat, Term, WriteId};

    use super::*;
    use crate::{Command, MultiResult, Operation, Outcome, Settings, State, Verdict};

    struct World {
        state: State,
        session: SessionId,
        written: u64,
    }

    impl World {
        fn new() -> World {
            let mut state = State::new();
            state.begin_entry(Term(1), LogIndex(1), 5_000);
            let (server, boot, number, timeout_ms) = (Slot(1), 1, 1, 10_000);
            state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
            let settings = Settings { extended_types_enabled: true, feature_level: 2, ..Settings::default() };
            state.apply(&Command::Configure(settings), None);
            let create = Command::CreateSession { server, boot, number, timeout_ms, secret_hash: [0; 32] };
            let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
            World { state, session, written: 0 }
        }

        fn write(&mut self, scheme: &str, operation: Operation<'_>) -> Result<OpResult, ErrorCode> {
            self.written += 1;
            let sequence = Sequence(self.written);
            let id = WriteId { session: self.session, generation: Generation(1), sequence };
            let auth = [AuthId::new(scheme, "")];
            match self.state.apply(&Command::Write { id, auth: &auth, operation }, None) {
                Outcome::Write(Verdict::Applied { result, .. }) => result,
                other => panic!("{other:?}"),
            }
        }

        fn restore_subtree(&mut self, steps: &[RestoreStep<'_>]) -> Result<(), ErrorCode> {
            let steps = steps.iter().cloned().map(Operation::RestoreStep).collect();
            let Ok(OpResult::Multi(results)) = self.write("super", Operation::Multi(steps)) else { panic!() };
            assert_eq!(
                self.state.recompute_digests(),
                (self.state.agreement_digest(), self.state.tree_digest())
            );
            results.iter().try_for_each(|result| match result {
                MultiResult::Failed(error) => Err(*error),
                MultiResult::Done(_) | MultiResult::RolledBack => Ok(()),
            })
        }

        fn create(&mut self, path: &str, flags: i32) {
            let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
            let create = Operation::Create { path, data: Some(b"now"), acl, flags, kind, want_stat: false };
            self.write("super", create).unwrap();
        }

        fn stat(&self, path: &str) -> Stat {
            self.state.lookup(path).unwrap().stat()
        }
    }

    fn created(path: &str, kind: NodeKind) -> RestoreStep<'_> {
        let acl = vec![AclEntry::new(Perms::READ, "digest", "u:h")];
        let (version, aversion, ctime, mtime) = (7, 3, 1_000, 2_000);
        RestoreStep::Create { path, data: Some(b"then"), acl, kind, version, aversion, ctime, mtime }
    }

    #[test]
    fn a_deleted_subtree_is_restored_with_its_history() {
        let mut world = World::new();
        let steps = [
            created("/t", NodeKind::Plain),
            created("/t/c", NodeKind::Container),
            created("/t/ttl", NodeKind::Ttl(60_000)),
            RestoreStep::Count { path: "/t", next: 41 },
        ];
        world.restore_subtree(&steps).unwrap();
        let top = world.stat("/t");
        assert_eq!((top.version, top.aversion, top.ctime, top.mtime), (7, 3, 1_000, 2_000));
        assert_eq!(top.cversion, 2 * 41 - 2);
        let znode = world.state.lookup("/t/ttl").unwrap();
        assert_eq!(znode.owner(), Owner::Ttl(60_000));
        assert_eq!(znode.acl()[..], [Acl::new(Perms::READ, "digest", "u:h")]);
        assert_eq!(znode.stat().mtime, 5_000, "its time begins anew");
        world.create("/t/n-", 2);
        assert!(world.state.lookup("/t/n-0000000041").is_some());
    }

    #[test]
    fn versions_and_counters_never_decrease() {
        let mut world = World::new();
        world.create("/t", 0);
        for _ in 0..3 {
            world.create("/t/n-", 2);
            let set = Operation::SetData { path: "/t", data: None, version: -1 };
            world.write("super", set).unwrap();
        }
        let now = world.stat("/t");
        let (acl, seen, path) = (vec![AclEntry::new(Perms::READ, "world", "anyone")], now.mzxid, "/t");
        let steps = [
            RestoreStep::SetData { path, data: Some(b"then"), seen, version: 1 },
            RestoreStep::SetAcl { path, acl, created: now.czxid, seen: 0, aversion: 0 },
            RestoreStep::Count { path, next: 1 },
        ];
        world.restore_subtree(&steps).unwrap();
        let after = world.stat("/t");
        assert_eq!((after.version, after.aversion, after.cversion), (4, 1, now.cversion));
        let steps = [RestoreStep::SetData { path, data: None, seen: after.mzxid, version: 90 }];
        world.restore_subtree(&steps).unwrap();
        assert_eq!(world.stat("/t").version, 90, "nor is a version given twice for other data");
        assert_eq!(later(i32::MAX, i32::MIN), i32::MIN, "they wrap");
    }

    #[test]
    fn a_concurrent_change_fails_the_whole_restore() {
        let mut world = World::new();
        for path in ["/t", "/t/a", "/t/b"] {
            world.create(path, 0);
        }
        world.create("/t/ephemeral", 1);
        let (now, other) = (world.stat("/t/a"), Zxid(1));
        let acl = || vec![AclEntry::new(Perms::ALL, "world", "anyone")];
        let path = "/t/a";
        for (step, expected) in [
            (RestoreStep::SetData { path, data: None, seen: other, version: 0 }, ErrorCode::BadVersion),
            (RestoreStep::Delete { path, seen: other }, ErrorCode::BadVersion),
            (RestoreStep::Delete { path: "/t", seen: world.stat("/t").mzxid }, ErrorCode::NotEmpty),
            (
                RestoreStep::SetAcl { path, acl: acl(), created: other, seen: 0, aversion: 0 },
                ErrorCode::BadVersion,
            ),
            (
                RestoreStep::SetAcl { path, acl: acl(), created: now.czxid, seen: 1, aversion: 0 },
                ErrorCode::BadVersion,
            ),
            (created(path, NodeKind::Plain), ErrorCode::NodeExists),
            (created("/none/a", NodeKind::Plain), ErrorCode::NoNode),
            (created("/t/ephemeral/a", NodeKind::Plain), ErrorCode::NoChildrenForEphemerals),
            (created("/t/x/", NodeKind::Plain), ErrorCode::BadArguments),
            (created("/zookeeper/x", NodeKind::Plain), ErrorCode::BadArguments),
            (created("/t/x", NodeKind::Ttl(0)), ErrorCode::BadArguments),
            (RestoreStep::Count { path: "/none", next: 1 }, ErrorCode::NoNode),
        ] {
            let steps = [created("/t/new", NodeKind::Plain), step];
            assert_eq!(world.restore_subtree(&steps), Err(expected), "{:?}", steps[1]);
            assert!(world.state.lookup("/t/new").is_none());
        }
        assert_eq!(world.stat("/t/a"), now);
    }

    #[test]
    fn only_the_super_user_may() {
        let mut world = World::new();
        let step = Operation::RestoreStep(created("/t", NodeKind::Plain));
        assert_eq!(world.write("digest", step.clone()), Err(ErrorCode::NoAuth));
        assert_eq!(world.write("super", step), Ok(OpResult::Checked));
    }

    #[test]
    fn restoring_a_ttl_znode_requires_extended_types() {
        let mut world = World::new();
        let settings = Settings { extended_types_enabled: false, ..*world.state.settings() };
        world.state.apply(&Command::Configure(settings), None);
        assert_eq!(world.restore_subtree(&[created("/t", NodeKind::Ttl(1))]), Err(ErrorCode::Unimplemented));
        assert_eq!(world.restore_subtree(&[created("/t", NodeKind::Container)]), Ok(()));
    }

    #[test]
    fn a_restore_respects_enforced_quotas() {
        const LIMITS: &str = "/zookeeper/quota/t/zookeeper_limits";
        let mut world = World::new();
        let settings = Settings { enforce_quota: true, ..*world.state.settings() };
        world.state.apply(&Command::Configure(settings), None);
        for path in ["/t", "/zookeeper/quota/t", LIMITS, "/zookeeper/quota/t/zookeeper_stats"] {
            world.create(path, 0);
        }
        let limit = Operation::SetData { path: LIMITS, data: Some(b"countHardLimit=2"), version: -1 };
        world.write("super", limit).unwrap();
        assert_eq!(world.restore_subtree(&[created("/t/a", NodeKind::Plain)]), Ok(()));
        assert_eq!(world.restore_subtree(&[created("/t/b", NodeKind::Plain)]), Err(ErrorCode::QuotaExceeded));
    }
}
