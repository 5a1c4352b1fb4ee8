//! A znode's metadata as clients see it (protocol, "Stat and how operations change it").

use crate::{SessionId, Zxid};

/// A znode's metadata, as returned by `exists` and other operations. Times are Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// zxid of the create.
    pub czxid: Zxid,
    /// zxid of the last data change.
    pub mzxid: Zxid,
    /// Creation time.
    pub ctime: i64,
    /// Time of the last data change.
    pub mtime: i64,
    /// Number of data changes.
    pub version: i32,
    /// Number of child creations and deletions.
    pub cversion: i32,
    /// Number of ACL changes.
    pub aversion: i32,
    /// The owning session of an ephemeral znode, [`SessionId::NONE`] for any other.
    pub ephemeral_owner: SessionId,
    /// Bytes of data.
    pub data_length: i32,
    /// Number of direct children.
    pub num_children: i32,
    /// zxid of the last create or delete of a direct child.
    pub pzxid: Zxid,
}

/// A znode's metadata as Apache ZooKeeper stores it in its files. Times are Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredStat {
    /// zxid of the create.
    pub czxid: Zxid,
    /// zxid of the last data change.
    pub mzxid: Zxid,
    /// Creation time.
    pub ctime: i64,
    /// Time of the last data change.
    pub mtime: i64,
    /// Number of data changes.
    pub version: i32,
    /// Number of child creations; clients see creations plus deletions.
    pub cversion: i32,
    /// Number of ACL changes.
    pub aversion: i32,
    /// The owning session of an ephemeral znode. `i64::MIN` stands for a container. `0xff` in the first byte stands for
    /// a TTL znode, whose time to live in milliseconds is in the last five bytes. 0 for any other znode.
    pub ephemeral_owner: i64,
    /// zxid of the last create or delete of a direct child.
    pub pzxid: Zxid,
}
