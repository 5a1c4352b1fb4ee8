//! Requests that ClickHouse Keeper has and ZooKeeper does not (protocol, "ClickHouse Keeper's requests").
//!
//! The znodes [`FEATURE_FLAGS`] and [`API_VERSION`] advertise which requests a client may send. [`Read`] and
//! [`ReadsWriter`] cover reads and their replies, including `multiRead`, whose items Keeper's clients encode
//! differently. [`Writes`] covers writes. In its [`Handshake`] a client can also select a different stream encoding,
//! which [`Transport`] translates.

mod blocks;
mod client;
mod handshake;
mod read;
mod reply;
mod transport;
mod write;

use ostler_types::{ErrorCode, SessionId, Stat, Zxid};

use crate::OpCode;

#[doc(hidden)]
pub use crate::legacy::{ListBody, ReadsReply, decode_reads};
pub use blocks::{Blocks, compress};
pub use client::{Children, encode_reads, has_feature};
pub use handshake::{Dialect, Handshake, NOT_HERE};
pub use read::{Kinds, List, ListForm, Read, Reads};
pub use reply::{MAX_REPLY_BYTES, REPLY_HEAD_BYTES, ReadsWriter, ReplyForm, reply_head};
pub use transport::Transport;
pub use write::{AnyWrite, Write, Writes};

/// The znode whose data are the [`Feature`]s of a server.
pub const FEATURE_FLAGS: &str = "/keeper/feature_flags";
/// The znode with the API version as a decimal number, for clients that predate feature flags.
pub const API_VERSION: &str = "/keeper/api_version";
/// The znode with the size of the largest request, its length field included: a decimal number.
pub const MAX_REQUEST_SIZE: &str = "/keeper/max_request_size";
/// The longest multi that Ostler accepts from a Keeper client by default, in bytes.
pub const MAX_MULTI_BYTES: usize = 16 << 20;
/// The most operations in such a multi, if it exceeds `jute.maxbuffer`. ClickHouse's take more than 128 bytes each.
pub const MAX_MULTI_OPERATIONS: usize = MAX_MULTI_BYTES / 128;
/// The znode with the name of the server's zone.
pub const AVAILABILITY_ZONE: &str = "/keeper/availability_zone";

/// Keeper's error code for exhausted memory: nothing was changed, and the client may retry.
pub const OUT_OF_MEMORY: i32 = -10;
/// ZooKeeper's code for errors without one of their own.
const SYSTEM_ERROR: i32 = -1;

/// An operation that ZooKeeper does not have, or that Keeper's clients encode in another way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i32)]
pub enum KeeperOp {
    /// Several writes, some of which only Keeper has.
    Multi = 14,
    /// Several reads of any kind, which may set watches.
    MultiRead = 22,
    /// Names of the children, filtered by type, and Stat.
    FilteredList = 500,
    /// Check that a znode does not exist.
    CheckNotExists = 501,
    /// Create a znode unless it exists.
    CreateIfNotExists = 502,
    /// Delete a znode and everything below it.
    RemoveRecursive = 503,
    /// Check fields of a Stat.
    CheckStat = 504,
    /// Delete a znode if that is possible.
    TryRemove = 505,
    /// Names, Stats and data of the children, filtered by type, and Stat.
    FilteredListWithStatsAndData = 506,
    /// Paths of all znodes below one.
    ListRecursive = 507,
}

impl KeeperOp {
    /// Every operation.
    pub const ALL: &'static [KeeperOp] = &[
        KeeperOp::Multi,
        KeeperOp::MultiRead,
        KeeperOp::FilteredList,
        KeeperOp::CheckNotExists,
        KeeperOp::CreateIfNotExists,
        KeeperOp::RemoveRecursive,
        KeeperOp::CheckStat,
        KeeperOp::TryRemove,
        KeeperOp::FilteredListWithStatsAndData,
        KeeperOp::ListRecursive,
    ];

    /// The operation with this code, if only Keeper has it.
    pub fn from_code(code: i32) -> Option<KeeperOp> {
        Some(match code {
            500 => KeeperOp::FilteredList,
            501 => KeeperOp::CheckNotExists,
            502 => KeeperOp::CreateIfNotExists,
            503 => KeeperOp::RemoveRecursive,
            504 => KeeperOp::CheckStat,
            505 => KeeperOp::TryRemove,
            506 => KeeperOp::FilteredListWithStatsAndData,
            507 => KeeperOp::ListRecursive,
            _ => return None,
        })
    }

    /// The code in the protocol.
    pub fn code(self) -> i32 {
        self as i32
    }

    /// Whether the operation is written to the log.
    pub fn is_write(self) -> bool {
        match self {
            KeeperOp::Multi
            | KeeperOp::CheckNotExists
            | KeeperOp::CreateIfNotExists
            | KeeperOp::RemoveRecursive
            | KeeperOp::CheckStat
            | KeeperOp::TryRemove => true,
            KeeperOp::MultiRead
            | KeeperOp::FilteredList
            | KeeperOp::FilteredListWithStatsAndData
            | KeeperOp::ListRecursive => false,
        }
    }

    /// Returns the closest ZooKeeper operation, for statistics.
    pub fn nearest(self) -> OpCode {
        match self {
            KeeperOp::Multi => OpCode::Multi,
            KeeperOp::CheckNotExists | KeeperOp::CheckStat => OpCode::Check,
            KeeperOp::CreateIfNotExists => OpCode::Create,
            KeeperOp::RemoveRecursive | KeeperOp::TryRemove => OpCode::Delete,
            KeeperOp::MultiRead => OpCode::MultiRead,
            KeeperOp::FilteredList | KeeperOp::FilteredListWithStatsAndData => OpCode::GetChildren2,
            KeeperOp::ListRecursive => OpCode::GetChildren,
        }
    }
}

/// The Stat with which [`Write::CheckStat`] compares no field.
pub const ANY_STAT: Stat = Stat {
    czxid: Zxid(-1),
    mzxid: Zxid(-1),
    ctime: -1,
    mtime: -1,
    version: -1,
    cversion: -1,
    aversion: -1,
    ephemeral_owner: SessionId(-1),
    data_length: -1,
    num_children: -1,
    pzxid: Zxid(-1),
};

/// A feature that a server offers to Keeper's clients. The value is the flag's bit position in [`FEATURE_FLAGS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Feature {
    /// [`KeeperOp::FilteredList`].
    FilteredList = 0,
    /// [`KeeperOp::MultiRead`]. Needs [`Feature::FilteredList`].
    MultiRead = 1,
    /// [`KeeperOp::CheckNotExists`].
    CheckNotExists = 2,
    /// [`KeeperOp::CreateIfNotExists`].
    CreateIfNotExists = 3,
    /// [`KeeperOp::RemoveRecursive`].
    RemoveRecursive = 4,
    /// Reads in a multiRead may set watches.
    MultiWatches = 5,
    /// [`KeeperOp::CheckStat`].
    CheckStat = 6,
    /// addWatch, setWatches, setWatches2, checkWatches and removeWatches.
    PersistentWatches = 7,
    /// create2.
    CreateWithStats = 8,
    /// [`KeeperOp::TryRemove`].
    TryRemove = 9,
    /// [`KeeperOp::FilteredListWithStatsAndData`].
    ListWithStatAndData = 10,
    /// [`KeeperOp::ListRecursive`].
    GetChildrenRecursive = 11,
    /// createTTL.
    CreateTtl = 12,
    /// There is a znode [`MAX_REQUEST_SIZE`].
    MaxRequestSize = 13,
    /// createContainer.
    CreateContainer = 14,
}

/// The data of [`FEATURE_FLAGS`].
pub fn feature_flags(features: impl IntoIterator<Item = Feature>) -> [u8; 2] {
    let mut flags = 0_u16;
    for feature in features {
        flags |= 0x8000 >> feature as u8;
    }
    flags.to_be_bytes()
}

/// Maps an error to a code that Keeper's clients recognize. Their behaviour on an unknown code is undefined.
pub fn error_code(error: ErrorCode) -> i32 {
    match error {
        ErrorCode::QuotaExceeded | ErrorCode::ThrottledOp => OUT_OF_MEMORY,
        ErrorCode::ReconfigDisabled => ErrorCode::Unimplemented.code(),
        ErrorCode::EphemeralOnLocalSession => ErrorCode::BadArguments.code(),
        ErrorCode::SessionClosedRequireSaslAuth => ErrorCode::AuthFailed.code(),
        ErrorCode::UnknownSession => ErrorCode::SessionExpired.code(),
        ErrorCode::NewConfigNoQuorum | ErrorCode::ReconfigInProgress => SYSTEM_ERROR,
        ErrorCode::RuntimeInconsistency
        | ErrorCode::MarshallingError
        | ErrorCode::Unimplemented
        | ErrorCode::BadArguments
        | ErrorCode::NoNode
        | ErrorCode::NoAuth
        | ErrorCode::BadVersion
        | ErrorCode::NoChildrenForEphemerals
        | ErrorCode::NodeExists
        | ErrorCode::NotEmpty
        | ErrorCode::SessionExpired
        | ErrorCode::InvalidAcl
        | ErrorCode::AuthFailed
        | ErrorCode::SessionMoved
        | ErrorCode::NotReadOnly
        | ErrorCode::NoWatcher => error.code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_that_only_keeper_has_is_listed_and_known_by_its_code() {
        let only_keepers: Vec<KeeperOp> = (0..1_000).filter_map(KeeperOp::from_code).collect();
        assert_eq!(KeeperOp::ALL.len(), only_keepers.len() + 2);
        assert!(only_keepers.iter().all(|op| KeeperOp::ALL.contains(op)));
    }

    #[test]
    fn flags_are_counted_from_the_highest_bit() {
        assert_eq!(feature_flags([]), [0, 0]);
        assert_eq!(feature_flags([Feature::FilteredList]), [0x80, 0]);
        assert_eq!(feature_flags([Feature::PersistentWatches, Feature::CreateWithStats]), [0x01, 0x80]);
        assert_eq!(feature_flags([Feature::CreateContainer]), [0, 0x02]);
    }

    #[test]
    fn clients_of_keeper_see_only_codes_that_they_know() {
        let known = [
            -1, -2, -3, -4, -5, -6, -7, -8, -9, -10, -101, -102, -103, -108, -110, -111, -112, -113, -114,
            -115, -116, -117, -118, -119, -121,
        ];
        for &error in ErrorCode::ALL {
            assert!(known.contains(&error_code(error)), "{error}");
        }
        assert_eq!(error_code(ErrorCode::QuotaExceeded), -10);
        assert_eq!(error_code(ErrorCode::NoNode), -101);
    }
}
