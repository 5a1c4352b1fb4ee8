//! The operations that clients request, in ZooKeeper's and in Keeper's protocol.

use ostler_wire::OpCode;
use ostler_wire::keeper::KeeperOp;

/// The operation in the header of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Operation {
    ZooKeeper(OpCode),
    Keeper(KeeperOp),
    Unknown(i32),
}

/// The way in which a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Kind {
    /// Through the log.
    Write,
    /// Through the log, and then the connection closes.
    Close,
    /// From this server's tree.
    Read,
    /// In order like a read, or ahead of all requests if the client allows that.
    Ping,
    /// Ahead of deferred requests; only the connection's state changes.
    Auth,
    /// Not at all: the operation is internal to servers, or unknown.
    Unsupported,
    /// By an error that is already decided, whatever the operation.
    Refused,
}

impl Operation {
    /// A multiRead has the same code in both protocols, and is Keeper's if the client `is_keeper`. So does a multi, for which only
    /// the body tells.
    #[inline(always)]
    pub(in crate::frontend) fn from_code(code: i32, is_keeper: bool) -> Operation {
        match OpCode::from_code(code) {
            Some(OpCode::MultiRead) if is_keeper => Operation::Keeper(KeeperOp::MultiRead),
            Some(op) => Operation::ZooKeeper(op),
            None => KeeperOp::from_code(code).map_or(Operation::Unknown(code), Operation::Keeper),
        }
    }

    #[inline]
    pub(in crate::frontend) fn code(self) -> i32 {
        match self {
            Operation::ZooKeeper(op) => op.code(),
            Operation::Keeper(op) => op.code(),
            Operation::Unknown(code) => code,
        }
    }

    /// The closest of ZooKeeper's operations, for statistics and records.
    #[inline]
    pub(in crate::frontend) fn nearest(self) -> OpCode {
        match self {
            Operation::ZooKeeper(OpCode::DeleteContainer | OpCode::CreateSession) | Operation::Unknown(_) => {
                OpCode::Check
            }
            Operation::ZooKeeper(op) => op,
            Operation::Keeper(op) => op.nearest(),
        }
    }

    #[inline(always)]
    pub(in crate::frontend) fn kind(self) -> Kind {
        match self {
            Operation::ZooKeeper(op) => Kind::of(op),
            Operation::Keeper(op) if op.is_write() => Kind::Write,
            Operation::Keeper(_) => Kind::Read,
            Operation::Unknown(_) => Kind::Unsupported,
        }
    }

    #[inline]
    pub(in crate::frontend) fn is(self, op: OpCode) -> bool {
        self == Operation::ZooKeeper(op)
    }

    pub(in crate::frontend) fn is_keeper(self) -> bool {
        matches!(self, Operation::Keeper(_))
    }

    pub(in crate::frontend) fn is_multi_read(self) -> bool {
        self.code() == OpCode::MultiRead.code()
    }

    pub(in crate::frontend) fn is_set_watches(self) -> bool {
        self.is(OpCode::SetWatches) || self.is(OpCode::SetWatches2)
    }
}

impl Kind {
    #[inline]
    pub(in crate::frontend) fn of(op: OpCode) -> Kind {
        match op {
            OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Multi
            | OpCode::Reconfig => Kind::Write,
            OpCode::CloseSession => Kind::Close,
            OpCode::Exists
            | OpCode::GetData
            | OpCode::GetAcl
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::Sync
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
            | OpCode::MultiRead
            | OpCode::SetWatches
            | OpCode::SetWatches2
            | OpCode::GetEphemerals
            | OpCode::GetAllChildrenNumber
            | OpCode::AddWatch
            | OpCode::WhoAmI => Kind::Read,
            OpCode::Ping => Kind::Ping,
            OpCode::Auth | OpCode::Sasl => Kind::Auth,
            // ZooKeeper accepts the last two from clients, although only servers should send them. It then deletes without
            // an ACL check, or replies without a header (docs/reference/compatibility.md).
            OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession => Kind::Unsupported,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_kept_and_only_a_multi_read_depends_on_the_client() {
        for code in -20..600 {
            let [stock, keeper] = [false, true].map(|is_keeper| Operation::from_code(code, is_keeper));
            assert_eq!((stock.code(), keeper.code(), stock.kind()), (code, code, keeper.kind()));
            assert_eq!(stock != keeper, stock.is_multi_read(), "{code}");
        }
    }

    #[test]
    fn a_check_is_a_write_only_in_keepers_protocol() {
        let kinds = [13, 501, 504, 999].map(|code| Operation::from_code(code, true).kind());
        assert_eq!(kinds, [Kind::Unsupported, Kind::Write, Kind::Write, Kind::Unsupported]);
    }
}
