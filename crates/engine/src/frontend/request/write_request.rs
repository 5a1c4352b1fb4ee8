//! A decoded write in either protocol.
//!
//! [`WriteRequest::for_each`] reduces every write to [`Step`]s, and all checks work on those. Its matches have no wildcard, so a new
//! operation does not compile until it is classified.

use ostler_types::ErrorCode;
use ostler_wire::keeper::{AnyWrite, KeeperOp, Write, Writes};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, DecodeError, Limits, OpCode, Request};

use super::operation::Operation;

pub(in crate::frontend) enum WriteRequest<'b> {
    ZooKeeper(Request<'b>),
    Keeper(KeeperOp, Writes<'b>),
    /// A write whose path is null. ZooKeeper decodes such a request and fails later with this error, so it consumes a zxid.
    NullPath(ErrorCode),
}

impl<'b> WriteRequest<'b> {
    #[inline]
    pub(in crate::frontend) fn decode(
        operation: Operation,
        body: &'b [u8],
        limits: Limits,
    ) -> Result<Self, DecodeError> {
        use OpCode::{Create, Create2, CreateContainer, CreateTtl, Delete, Multi, SetAcl, SetData};
        let keeper = |op| Writes::decode(op, body, limits).map(|writes| WriteRequest::Keeper(op, writes));
        match operation {
            Operation::ZooKeeper(op) => match (Request::decode(op, body, limits), op) {
                (Ok(request), _) => Ok(WriteRequest::ZooKeeper(request)),
                (Err(DecodeError::OperationNotAllowed(_)), Multi) => keeper(KeeperOp::Multi),
                (Err(DecodeError::NullString), SetData | SetAcl) => {
                    Ok(WriteRequest::NullPath(ErrorCode::BadArguments))
                }
                (Err(DecodeError::NullString), Create | Create2 | CreateContainer | CreateTtl | Delete) => {
                    Ok(WriteRequest::NullPath(ErrorCode::MarshallingError))
                }
                (Err(error), _) => Err(error),
            },
            Operation::Keeper(op) => keeper(op),
            Operation::Unknown(code) => Err(DecodeError::OperationNotAllowed(code)),
        }
    }
}

/// One operation of a write.
pub(in crate::frontend) enum Step<'r> {
    Create(&'r Create<'r>),
    SetData {
        path: &'r str,
        data: Option<&'r [u8]>,
    },
    SetAcl {
        path: &'r str,
        acl: Option<&'r [AclEntry<'r>]>,
    },
    /// Fails unless it deletes the znode.
    Delete {
        path: &'r str,
    },
    /// May succeed without deleting anything.
    TryDelete {
        path: &'r str,
    },
    /// Deletes a subtree of at most `limit` znodes. May succeed without deleting anything.
    DeleteSubtree {
        path: &'r str,
        limit: u32,
    },
    Check {
        path: &'r str,
        needs_znode: bool,
    },
}

impl<'r> Step<'r> {
    fn of(write: &'r WriteOp<'r>) -> Step<'r> {
        match write {
            WriteOp::Create(create) => Step::Create(create),
            WriteOp::Delete { path, .. } => Step::Delete { path },
            WriteOp::SetData { path, data, .. } => Step::SetData { path, data: *data },
            WriteOp::Check { path, .. } => Step::Check { path, needs_znode: true },
        }
    }

    pub(in crate::frontend) fn path(&self) -> &'r str {
        match *self {
            Step::Create(create) => &create.path,
            Step::SetData { path, .. }
            | Step::SetAcl { path, .. }
            | Step::Delete { path }
            | Step::TryDelete { path }
            | Step::DeleteSubtree { path, .. }
            | Step::Check { path, .. } => path,
        }
    }

    fn of_keeper(write: &'r Write<'r>) -> Step<'r> {
        match write {
            Write::CreateIfNotExists(create) => Step::Create(create),
            Write::RemoveRecursive { path, limit } => Step::DeleteSubtree { path, limit: *limit },
            Write::TryRemove { path, .. } => Step::TryDelete { path },
            Write::CheckNotExists { path, .. } => Step::Check { path, needs_znode: false },
            Write::CheckStat { path, .. } => Step::Check { path, needs_znode: true },
        }
    }
}

impl WriteRequest<'_> {
    #[inline]
    pub(in crate::frontend) fn for_each<'r>(&'r self, mut visit: impl FnMut(Step<'r>)) {
        match self {
            WriteRequest::Keeper(_, Writes::One(write)) => visit(Step::of_keeper(write)),
            WriteRequest::Keeper(_, Writes::Multi(writes)) => writes.iter().for_each(|write| match write {
                AnyWrite::ZooKeeper(write) => visit(Step::of(write)),
                AnyWrite::Keeper(write) => visit(Step::of_keeper(write)),
            }),
            WriteRequest::NullPath(_) => {}
            WriteRequest::ZooKeeper(request) => match request {
                Request::Create(create) => visit(Step::Create(create)),
                Request::Delete { path, .. } => visit(Step::Delete { path }),
                Request::SetData { path, data, .. } => visit(Step::SetData { path, data: *data }),
                Request::SetAcl { path, acl, .. } => visit(Step::SetAcl { path, acl: acl.as_deref() }),
                Request::Multi(writes) => writes.iter().map(Step::of).for_each(visit),
                // A reconfig replaces one list of at most 254 members, and is needed to replace a server with too
                // little memory.
                Request::Reconfig { .. } => {}
                // Closing a session only deletes.
                Request::CloseSession => {}
                // These never enter the log as writes.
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
                | Request::AddWatch { .. }
                | Request::SetWatches(_)
                | Request::SetWatches2 { .. }
                | Request::Auth { .. }
                | Request::Sasl { .. }
                | Request::WhoAmI
                | Request::DeleteContainer
                | Request::CreateSession => {}
            },
        }
    }

    #[inline]
    pub(in crate::frontend) fn any(&self, mut is_match: impl FnMut(Step<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.for_each(|step| is_found = is_found || is_match(step));
        is_found
    }

    /// Whether the write consists only of deletes and checks, with at least one delete. It then frees disk space.
    pub(in crate::frontend) fn only_deletes(&self) -> bool {
        self.any(|step| {
            matches!(step, Step::Delete { .. } | Step::TryDelete { .. } | Step::DeleteSubtree { .. })
        }) && self.find_stored(|_| Some(())).is_none()
    }

    /// Visits the path of each operation, or the empty path if there is none.
    pub(in crate::frontend) fn for_each_path(&self, mut visit: impl FnMut(&str)) {
        let mut is_empty = true;
        self.for_each(|step| {
            is_empty = false;
            visit(step.path());
        });
        if is_empty {
            visit("");
        }
    }

    /// Returns the first result of `find` for the paths at which the write stores something.
    pub(in crate::frontend) fn find_stored<T>(&self, mut find: impl FnMut(&str) -> Option<T>) -> Option<T> {
        let mut found = None;
        self.for_each(|step| match step {
            _ if found.is_some() => {}
            Step::Create(create) => found = find(&create.path),
            Step::SetData { path, .. } | Step::SetAcl { path, .. } => found = find(path),
            Step::Delete { .. }
            | Step::TryDelete { .. }
            | Step::DeleteSubtree { .. }
            | Step::Check { .. } => {}
        });
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn multi(writes: Vec<AnyWrite<'_>>) -> Vec<u8> {
        let mut body = Vec::new();
        Writes::Multi(writes).encode_body(&mut body);
        body
    }

    #[test]
    fn a_multi_is_keepers_only_if_it_has_one_of_keepers_operations() {
        let (path, version) = (|| "/a".into(), -1);
        let delete = || AnyWrite::ZooKeeper(WriteOp::Delete { path: path(), version });
        let check = || AnyWrite::Keeper(Write::CheckNotExists { path: path(), version });
        let set = || AnyWrite::ZooKeeper(WriteOp::SetData { path: path(), data: None, version });
        for (writes, is_keepers, only_deletes) in [
            (vec![], false, false),
            (vec![delete()], false, true),
            (vec![delete(), set()], false, false),
            (vec![check()], true, false),
            (vec![delete(), check()], true, true),
        ] {
            let body = multi(writes);
            let write =
                WriteRequest::decode(Operation::ZooKeeper(OpCode::Multi), &body, Limits::default()).unwrap();
            assert_eq!(
                (matches!(write, WriteRequest::Keeper(..)), write.only_deletes()),
                (is_keepers, only_deletes)
            );
        }
    }
}
