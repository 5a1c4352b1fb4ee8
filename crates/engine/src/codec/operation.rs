//! Converts a client's request into an operation of the tree.

use ostler_tree::{KeeperOperation, Operation, ReconfigRequest, RestoreStep};
use ostler_wire::keeper::{AnyWrite, Write, Writes};
use ostler_wire::multi::WriteOp;
use ostler_wire::put_back::{Act, Step};
use ostler_wire::{Create, CreateForm, Request};

/// Returns the operation of a write, or `None` for any other request. With `any_id`, a reconfig may use server ids
/// outside 1 to 254.
pub(crate) fn to_operation<'r>(request: &'r Request<'_>, any_id: bool) -> Option<Operation<'r>> {
    Some(match request {
        Request::Create(create) => to_create(create),
        Request::Delete { path, version } => Operation::Delete { path, version: *version },
        Request::SetData { path, data, version } => {
            Operation::SetData { path, data: *data, version: *version }
        }
        Request::SetAcl { path, acl, version } => {
            Operation::SetAcl { path, acl: to_acl(acl.as_deref()), version: *version }
        }
        Request::Multi(ops) => Operation::Multi(ops.iter().map(to_sub_operation).collect()),
        Request::Reconfig { joining, leaving, new_members, config_id } => {
            Operation::Reconfig(ReconfigRequest {
                joining: joining.as_deref(),
                leaving: leaving.as_deref(),
                new_members: new_members.as_deref(),
                config_version: *config_id,
                any_id,
            })
        }
        _ => return None,
    })
}

/// Returns the operation of a Keeper request.
pub(crate) fn to_keeper_operation<'r>(writes: &'r Writes<'_>) -> Operation<'r> {
    match writes {
        Writes::One(write) => Operation::Keeper(to_keeper_write(write)),
        Writes::Multi(writes) => {
            let to_operation = |write: &'r AnyWrite<'_>| match write {
                AnyWrite::ZooKeeper(write) => to_sub_operation(write),
                AnyWrite::Keeper(write) => Operation::Keeper(to_keeper_write(write)),
            };
            Operation::Multi(writes.iter().map(to_operation).collect())
        }
    }
}

fn to_keeper_write<'r>(write: &'r Write<'_>) -> KeeperOperation<'r> {
    match write {
        Write::CheckNotExists { path, version } => {
            KeeperOperation::CheckNotExists { path, version: *version }
        }
        Write::CreateIfNotExists(Create { path, data, acl, flags, .. }) => {
            let acl = to_acl(acl.as_deref());
            KeeperOperation::CreateIfNotExists { path, data: *data, acl, flags: *flags }
        }
        Write::RemoveRecursive { path, limit } => KeeperOperation::RemoveRecursive { path, limit: *limit },
        Write::CheckStat { path, version, stat } => {
            KeeperOperation::CheckStat { path, version: *version, stat: *stat }
        }
        Write::TryRemove { path, version } => KeeperOperation::TryRemove { path, version: *version },
    }
}

fn to_sub_operation<'r>(op: &'r WriteOp<'_>) -> Operation<'r> {
    match op {
        WriteOp::Create(create) => to_create(create),
        WriteOp::Delete { path, version } => Operation::Delete { path, version: *version },
        WriteOp::SetData { path, data, version } => {
            Operation::SetData { path, data: *data, version: *version }
        }
        WriteOp::Check { path, version } => Operation::Check { path, version: *version },
    }
}

fn to_create<'r>(create: &'r Create<'_>) -> Operation<'r> {
    Operation::Create {
        path: &create.path,
        data: create.data,
        acl: to_acl(create.acl.as_deref()),
        flags: create.flags,
        kind: create.form.kind(),
        want_stat: create.form != CreateForm::Create,
    }
}

fn to_list<'r>(acl: &'r [ostler_wire::AclEntry<'_>]) -> Vec<ostler_tree::AclEntry<'r>> {
    to_acl(Some(acl)).unwrap_or_default()
}

/// Returns the operation for one step of a subtree restore.
pub(crate) fn to_restore_operation<'r>(Step { path, act }: &'r Step<'_>) -> Operation<'r> {
    Operation::RestoreStep(match act {
        Act::Create { data, acl, kind, version, aversion, ctime, mtime } => RestoreStep::Create {
            path,
            data: *data,
            acl: to_list(acl),
            kind: *kind,
            version: *version,
            aversion: *aversion,
            ctime: *ctime,
            mtime: *mtime,
        },
        Act::SetData { data, seen, version } => {
            RestoreStep::SetData { path, data: *data, seen: *seen, version: *version }
        }
        Act::SetAcl { acl, created, seen, aversion } => RestoreStep::SetAcl {
            path,
            acl: to_list(acl),
            created: *created,
            seen: *seen,
            aversion: *aversion,
        },
        Act::Delete { seen } => RestoreStep::Delete { path, seen: *seen },
        Act::Count { next } => RestoreStep::Count { path, next: *next },
    })
}

pub(crate) fn to_acl<'r>(
    acl: Option<&'r [ostler_wire::AclEntry<'_>]>,
) -> Option<Vec<ostler_tree::AclEntry<'r>>> {
    let to_entry = |entry: &'r ostler_wire::AclEntry<'_>| ostler_tree::AclEntry {
        perms: entry.perms,
        scheme: entry.scheme.as_deref(),
        id: entry.id.as_deref(),
    };
    acl.map(|entries| entries.iter().map(to_entry).collect())
}
