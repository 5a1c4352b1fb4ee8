//! The statistics of client connections.

use ostler_engine::ConnectionInfo;
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Zxid};
use ostler_wire::OpCode;

/// The last operation of a connection without a session, or one that has no abbreviation.
pub(crate) const NO_OPERATION: &str = "NA";

/// One client connection, with the values that ZooKeeper derives from its statistics.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionReport {
    pub(crate) info: ConnectionInfo,
    pub(crate) established_unix_ms: u64,
    /// Time of the last reply, in milliseconds since an arbitrary origin. 0 if no reply has been sent.
    pub(crate) last_response_ms: u64,
}

impl ConnectionReport {
    /// The ages in `info` are relative to `now`.
    pub(crate) fn new(info: ConnectionInfo, now: MonoTime, wall_ms: i64) -> ConnectionReport {
        ConnectionReport {
            established_unix_ms: (wall_ms as u64).saturating_sub(info.age_ms.get()),
            last_response_ms: info.last_response_ago_ms.map_or(0, |ago| now.saturating_sub(ago).get()),
            info,
        }
    }

    pub(crate) fn has_session(&self) -> bool {
        self.info.session != SessionId::NONE
    }

    /// The interest set of `java.nio.channels.SelectionKey`: OP_READ is 1, OP_WRITE is 4.
    pub(crate) fn interest(&self) -> u8 {
        u8::from(self.info.reading) | (u8::from(self.info.writing) << 2)
    }

    pub(crate) fn last_operation(&self) -> &'static str {
        abbreviation(self.info.last_op.unwrap_or(OpCode::CreateSession))
    }

    /// It is -1 after `crst`.
    pub(crate) fn last_zxid(&self) -> Zxid {
        self.info.last_zxid.max(Zxid(-1))
    }

    pub(crate) fn average_latency_ms(&self) -> u64 {
        self.info.total_latency_ms.checked_div(self.info.answered).unwrap_or(0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Brief,
    Full,
}

/// Returns ZooKeeper's name for an operation in `cons`.
pub(crate) fn abbreviation(op: OpCode) -> &'static str {
    match op {
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => "CREA",
        OpCode::Delete | OpCode::DeleteContainer => "DELE",
        OpCode::Exists => "EXIS",
        OpCode::GetData => "GETD",
        OpCode::SetData => "SETD",
        OpCode::GetAcl => "GETA",
        OpCode::SetAcl => "SETA",
        OpCode::GetChildren | OpCode::GetChildren2 => "GETC",
        OpCode::Sync => "SYNC",
        OpCode::Ping => "PING",
        OpCode::Check => "CHEC",
        OpCode::Multi => "MULT",
        OpCode::Reconfig => "RECO",
        OpCode::CheckWatches => "CHKW",
        OpCode::RemoveWatches => "REMW",
        OpCode::MultiRead => "MLTR",
        OpCode::Auth | OpCode::Sasl => NO_OPERATION,
        OpCode::SetWatches => "SETW",
        OpCode::SetWatches2 => "STW2",
        OpCode::GetEphemerals => "GETE",
        OpCode::GetAllChildrenNumber => "GETACN",
        OpCode::AddWatch => "ADDW",
        OpCode::WhoAmI => "HOMI",
        OpCode::CreateSession => "SESS",
        OpCode::CloseSession => "CLOS",
    }
}
