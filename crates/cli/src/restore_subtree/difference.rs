//! Computes the diff between a backed-up subtree and its current state, and the steps that restore it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_client::connection::subtree::Subtree;
use ostler_types::{Acl, NodeKind, SessionId, Stat};
use ostler_wire::AclEntry;
use ostler_wire::put_back::{Act, Step};
use serde::Serialize;

use crate::shell::sequence_numbers::next_number;

/// A znode as stored in a backup.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupZnode {
    pub path: String,
    /// Null is not the same as empty.
    pub data: Option<Vec<u8>>,
    pub acl: Arc<[Acl]>,
    pub kind: NodeKind,
    pub stat: Stat,
    /// Sequence number of its next sequential child at the time of the backup.
    pub next_number: i32,
}

/// Kind of difference for one znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// The znode is recreated.
    Created,
    /// Its data is restored.
    Data,
    /// Its ACL is restored.
    Acl,
    /// Its sequence counter is advanced.
    Counter,
    /// Not in the backup; deleted.
    Deleted,
    /// Not in the backup; kept.
    Newer,
    /// Now ephemeral; left unchanged.
    Ephemeral,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct DiffEntry<'a> {
    pub(super) path: &'a str,
    pub(super) difference: Kind,
}

/// All differences, and the steps to be taken, in order.
#[derive(Debug, Default)]
pub(super) struct Difference<'a> {
    pub(super) found: Vec<DiffEntry<'a>>,
    pub(super) steps: Vec<Step<'a>>,
}

/// Computes the diff. `other_acls` has the existing znodes whose ACL has changed. With `delete_newer`, znodes missing
/// from the backup are deleted, except for ephemerals and their ancestors.
pub(super) fn between<'a>(
    then: &'a [BackupZnode],
    now: &'a Subtree,
    other_acls: &BTreeSet<&str>,
    delete_newer: bool,
) -> Difference<'a> {
    let mut difference = Difference::default();
    let known: BTreeSet<&str> = then.iter().map(|znode| &*znode.path).collect();
    let of_sessions = now.iter().filter(|(_, (_, stat))| stat.ephemeral_owner != SessionId::NONE);
    let in_use: BTreeSet<&str> = of_sessions.flat_map(|(path, _)| with_ancestors(path)).collect();
    // Iterate in reverse, so that children are deleted before their parents.
    for (path, (_, stat)) in now.iter().rev().filter(|(path, _)| !known.contains(path.as_str())) {
        if stat.ephemeral_owner != SessionId::NONE {
            continue;
        }
        if delete_newer && !in_use.contains(path.as_str()) {
            difference.add(path, Kind::Deleted, Act::Delete { seen: stat.mzxid });
        } else {
            difference.found.push(DiffEntry { path, difference: Kind::Newer });
        }
    }
    for znode in then {
        match now.get(&znode.path) {
            None => difference.add(&znode.path, Kind::Created, create(znode)),
            Some((_, stat)) if stat.ephemeral_owner != SessionId::NONE => {
                difference.found.push(DiffEntry { path: &znode.path, difference: Kind::Ephemeral });
            }
            Some((data, stat)) => {
                if *data != znode.data {
                    let (data, version) = (znode.data.as_deref(), znode.stat.version);
                    difference.add(&znode.path, Kind::Data, Act::SetData { data, seen: stat.mzxid, version });
                }
                if other_acls.contains(&*znode.path) {
                    let (acl, created, seen) = (entries(&znode.acl), stat.czxid, stat.aversion);
                    let act = Act::SetAcl { acl, created, seen, aversion: znode.stat.aversion };
                    difference.add(&znode.path, Kind::Acl, act);
                }
            }
        }
    }
    // Counters come last, because creating a child advances its parent's counter.
    let mut created: BTreeMap<&str, i32> = BTreeMap::new();
    for parent in
        then.iter().filter(|znode| !now.contains_key(&znode.path)).filter_map(|znode| parent(&znode.path))
    {
        *created.entry(parent).or_default() += 1;
    }
    for znode in then {
        let (next, counted) = (znode.next_number, created.get(&*znode.path).copied().unwrap_or_default());
        match now.get(&znode.path) {
            None if next != counted => difference.steps.push(step(&znode.path, Act::Count { next })),
            // A Stat does not show that the numbers are used up, but they stay so for the life of the znode.
            Some((_, stat)) if next < 0 && stat.czxid == znode.stat.czxid => {}
            Some((_, stat)) if next.cast_unsigned() > next_number(stat) + counted.cast_unsigned() => {
                difference.add(&znode.path, Kind::Counter, Act::Count { next });
            }
            _ => {}
        }
    }
    difference
}

impl<'a> Difference<'a> {
    fn add(&mut self, path: &'a str, kind: Kind, act: Act<'a>) {
        self.found.push(DiffEntry { path, difference: kind });
        self.steps.push(step(path, act));
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.found.iter().filter(|different| different.difference == kind).count()
    }
}

fn step<'a>(path: &'a str, act: Act<'a>) -> Step<'a> {
    Step { path: path.into(), act }
}

fn create(znode: &BackupZnode) -> Act<'_> {
    let Stat { version, aversion, ctime, mtime, .. } = znode.stat;
    let (data, acl, kind) = (znode.data.as_deref(), entries(&znode.acl), znode.kind);
    Act::Create { data, acl, kind, version, aversion, ctime, mtime }
}

fn entries(acl: &[Acl]) -> Vec<AclEntry<'_>> {
    acl.iter().map(AclEntry::from).collect()
}

/// The path of the parent; the root has none.
pub(crate) fn parent(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        (_, "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

fn with_ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| parent(path))
}

#[cfg(test)]
mod tests {
    use ostler_types::{Zxid, open_acl};

    use super::*;

    fn old(path: &str, data: &str, next_number: i32) -> BackupZnode {
        let stat = Stat { czxid: Zxid(1), mzxid: Zxid(1), version: 5, ..Stat::default() };
        let (data, kind) = (Some(data.into()), NodeKind::Plain);
        BackupZnode { path: path.to_owned(), data, acl: open_acl().into(), kind, stat, next_number }
    }

    fn now(znodes: &[(&str, &str, Stat)]) -> Subtree {
        znodes
            .iter()
            .map(|(path, data, stat)| (path.to_string(), (Some(data.as_bytes().into()), *stat)))
            .collect()
    }

    fn stat(mzxid: i64) -> Stat {
        Stat { czxid: Zxid(1), mzxid: Zxid(mzxid), ..Stat::default() }
    }

    fn shown(difference: &Difference<'_>) -> Vec<(String, Kind)> {
        difference.found.iter().map(|found| (found.path.to_owned(), found.difference)).collect()
    }

    #[test]
    fn a_deleted_subtree_is_created_parents_first() {
        let then = [old("/t", "top", 9), old("/t/a", "", 0), old("/t/b", "x", 0)];
        let nothing = Subtree::new();
        let difference = between(&then, &nothing, &BTreeSet::new(), true);
        assert_eq!(difference.count(Kind::Created), 3);
        let paths: Vec<_> = difference.steps.iter().map(|step| &*step.path).collect();
        assert_eq!(paths, ["/t", "/t/a", "/t/b", "/t"]);
        assert_eq!(difference.steps[3].act, Act::Count { next: 9 });
        let Act::Create { data, version, .. } = &difference.steps[2].act else { panic!() };
        assert_eq!((*data, *version), (Some(&b"x"[..]), 5));
    }

    #[test]
    fn unchanged_znodes_need_no_step() {
        let then = [old("/t", "top", 1), old("/t/a", "", 0)];
        let top = Stat { cversion: 1, num_children: 1, ..stat(1) };
        let now = now(&[("/t", "top", top), ("/t/a", "", stat(1))]);
        let difference = between(&then, &now, &BTreeSet::new(), true);
        assert!(difference.found.is_empty() && difference.steps.is_empty(), "{difference:?}");
    }

    #[test]
    fn data_lists_and_counters_are_compared() {
        let then = [old("/t", "then", 40)];
        let now = now(&[("/t", "now", Stat { cversion: 20, ..stat(77) })]);
        let other = BTreeSet::from(["/t"]);
        let difference = between(&then, &now, &other, false);
        let all = [Kind::Data, Kind::Acl, Kind::Counter].map(|kind| ("/t".to_owned(), kind));
        assert_eq!(shown(&difference), all);
        let set = Act::SetData { data: Some(b"then"), seen: Zxid(77), version: 5 };
        assert_eq!(difference.steps[0].act, set);
        let same = BTreeSet::new();
        assert_eq!(between(&then, &now, &same, false).count(Kind::Acl), 0);
    }

    #[test]
    fn newer_znodes_are_deleted_only_on_request_and_if_unused() {
        let then = [old("/t", "", 9)];
        let session = Stat { ephemeral_owner: SessionId(7), ..stat(1) };
        let now = now(&[
            ("/t", "", Stat { cversion: 18, ..stat(1) }),
            ("/t/new", "", stat(3)),
            ("/t/new/child", "", stat(4)),
            ("/t/used", "", stat(5)),
            ("/t/used/lock", "", session),
        ]);
        let newer = |path: &str| (path.to_owned(), Kind::Newer);
        let kept = between(&then, &now, &BTreeSet::new(), false);
        assert_eq!(shown(&kept), ["/t/used", "/t/new/child", "/t/new"].map(newer));
        assert!(kept.steps.is_empty());
        let deleted = between(&then, &now, &BTreeSet::new(), true);
        assert_eq!((deleted.count(Kind::Deleted), deleted.count(Kind::Newer)), (2, 1));
        let paths: Vec<_> = deleted.steps.iter().map(|step| &*step.path).collect();
        assert_eq!(paths, ["/t/new/child", "/t/new"], "children first");
        assert_eq!(deleted.steps[1].act, Act::Delete { seen: Zxid(3) });
    }

    #[test]
    fn znodes_that_are_now_ephemeral_are_skipped() {
        let then = [old("/t", "then", 0)];
        let now = now(&[("/t", "now", Stat { ephemeral_owner: SessionId(7), ..stat(1) })]);
        let difference = between(&then, &now, &BTreeSet::new(), true);
        assert_eq!(shown(&difference), [("/t".to_owned(), Kind::Ephemeral)]);
        assert!(difference.steps.is_empty());
    }

    #[test]
    fn parents() {
        assert_eq!([parent("/a/b"), parent("/a"), parent("/")], [Some("/a"), Some("/"), None]);
    }
}
