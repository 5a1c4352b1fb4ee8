//! Data that an uninitialized server has or had, and its encoding in announcements.

use std::fmt;

use ostler_types::Zxid;

/// Announcement item of a server that has lost its Ostler data.
const LOST_ITEM: &str = "lost";
/// Prefix of the announcement item with the epoch and zxid of the ZooKeeper data.
const ZOOKEEPER_PREFIX: &str = "zookeeper=";

/// Announcement item of a server whose ZooKeeper data is unreadable.
const UNREADABLE_ITEM: &str = "zookeeper=?";

/// Data that an uninitialized server has or had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Past {
    /// No sign of earlier data.
    New,
    /// Unusable Ostler data. Holds the reason, as a sentence without a full stop.
    Lost(String),
    /// ZooKeeper data up to this position, from which an ensemble can be bootstrapped.
    ZooKeeper(Age),
    /// Unreadable ZooKeeper data. Holds the reason.
    Unreadable(String),
}

/// Position of a ZooKeeper server's data, ordered as in ZooKeeper's leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Age {
    /// Last epoch in which the server was a follower or the leader.
    pub epoch: i64,
    /// The last transaction in its log.
    pub zxid: Zxid,
}

impl Past {
    /// Returns the announcement item for this data, if any.
    pub(super) fn item(&self) -> Option<String> {
        match self {
            Past::New => None,
            Past::Lost(_) => Some(LOST_ITEM.to_owned()),
            Past::ZooKeeper(Age { epoch, zxid }) => Some(format!("{ZOOKEEPER_PREFIX}{epoch:x}.{:x}", zxid.0)),
            Past::Unreadable(_) => Some(UNREADABLE_ITEM.to_owned()),
        }
    }
}

/// Whether an announcement reports lost Ostler data.
pub(super) fn has_lost(introduction: &str) -> bool {
    introduction.split(',').any(|item| item == LOST_ITEM)
}

/// Whether an announcement reports unreadable ZooKeeper data.
pub(super) fn has_unreadable(introduction: &str) -> bool {
    introduction.split(',').any(|item| item == UNREADABLE_ITEM)
}

/// Parses the position of the ZooKeeper data from an announcement.
pub(super) fn zookeeper_position(introduction: &str) -> Option<Age> {
    let text = introduction.split(',').find_map(|item| item.strip_prefix(ZOOKEEPER_PREFIX))?;
    let (epoch, zxid) = text.split_once('.')?;
    let number = |text| i64::from_str_radix(text, 16).ok();
    Some(Age { epoch: number(epoch)?, zxid: Zxid(number(zxid)?) })
}

/// Describes the server's condition, for log messages.
impl fmt::Display for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Past::New => write!(f, "this server is empty"),
            Past::Lost(why) => write!(f, "this server cannot use its data ({why})"),
            Past::ZooKeeper(position) => {
                write!(f, "this server has ZooKeeper data up to zxid {}", position.zxid)
            }
            Past::Unreadable(why) => write!(f, "this server cannot read its ZooKeeper data ({why})"),
        }
    }
}
