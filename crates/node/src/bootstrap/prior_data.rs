//! Data that an uninitialized server has or had, and its encoding in announcements.

use std::fmt;

use ostler_types::Zxid;

/// Announcement item of a server that has lost its Ostler data.
const LOST_ITEM: &str = "lost";
/// Prefix of the announcement item with the epoch and zxid of the ZooKeeper data.
const ZOOKEEPER_PREFIX: &str = "zookeeper=";

/// Announcement item of a server whose ZooKeeper data is unreadable.
const UNREADABLE_ITEM: &str = "zookeeper=?";

/// Prefix of the announcement item with the last zxid of a restored backup.
const RESTORED_PREFIX: &str = "restored=";

/// Data that an uninitialized server has or had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PriorData {
    /// No sign of earlier data.
    New,
    /// Unusable Ostler data. Holds the reason, as a sentence without a full stop.
    Lost(String),
    /// ZooKeeper data up to this position, from which an ensemble can be bootstrapped.
    ZooKeeper(ZooKeeperPosition),
    /// Unreadable ZooKeeper data. Holds the reason.
    Unreadable(String),
    /// A restored backup with this last zxid, with which no server has run.
    Restored(Zxid),
}

/// Position of a ZooKeeper server's data, ordered as in ZooKeeper's leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ZooKeeperPosition {
    /// Last epoch in which the server was a follower or the leader.
    pub epoch: i64,
    /// The last transaction in its log.
    pub zxid: Zxid,
}

impl PriorData {
    /// Returns the announcement item for this data, if any.
    pub(super) fn item(&self) -> Option<String> {
        match self {
            PriorData::New => None,
            PriorData::Lost(_) => Some(LOST_ITEM.to_owned()),
            PriorData::ZooKeeper(ZooKeeperPosition { epoch, zxid }) => {
                Some(format!("{ZOOKEEPER_PREFIX}{epoch:x}.{:x}", zxid.0))
            }
            PriorData::Unreadable(_) => Some(UNREADABLE_ITEM.to_owned()),
            // The first item keeps every release from bootstrapping an empty cluster.
            PriorData::Restored(zxid) => Some(format!("{LOST_ITEM},{RESTORED_PREFIX}{:x}", zxid.0)),
        }
    }
}

/// Whether an announcement reports lost Ostler data.
pub(super) fn has_lost(introduction: &str) -> bool {
    introduction.split(',').any(|item| item == LOST_ITEM)
}

/// Parses the last zxid of a restored backup from an announcement.
pub(super) fn restored_zxid(introduction: &str) -> Option<Zxid> {
    super::zxid_item(introduction, RESTORED_PREFIX)
}

/// Whether a server announces ZooKeeper data, readable or not.
pub(super) fn has_zookeeper_data(introduction: &str) -> bool {
    zookeeper_position(introduction).is_some() || has_unreadable(introduction)
}

/// Whether an announcement reports unreadable ZooKeeper data.
pub(super) fn has_unreadable(introduction: &str) -> bool {
    introduction.split(',').any(|item| item == UNREADABLE_ITEM)
}

/// Parses the position of the ZooKeeper data from an announcement.
pub(super) fn zookeeper_position(introduction: &str) -> Option<ZooKeeperPosition> {
    let text = introduction.split(',').find_map(|item| item.strip_prefix(ZOOKEEPER_PREFIX))?;
    let (epoch, zxid) = text.split_once('.')?;
    let number = |text| i64::from_str_radix(text, 16).ok();
    Some(ZooKeeperPosition { epoch: number(epoch)?, zxid: Zxid(number(zxid)?) })
}

/// Describes the server's condition, for log messages.
impl fmt::Display for PriorData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PriorData::New => write!(f, "this server is empty"),
            PriorData::Lost(why) => write!(f, "this server cannot use its data ({why})"),
            PriorData::ZooKeeper(position) => {
                write!(f, "this server has ZooKeeper data up to zxid {}", position.zxid)
            }
            PriorData::Restored(zxid) => write!(f, "this server has a restored backup up to zxid {zxid}"),
            PriorData::Unreadable(why) => write!(f, "this server cannot read its ZooKeeper data ({why})"),
        }
    }
}
