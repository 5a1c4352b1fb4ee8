//! The types that all other crates share: identifiers, times, znode paths, ACLs, [`Stat`] and error codes. They can be
//! parsed, printed and compared, and do no I/O.
//!
//! Comments name their sources: `protocol` is `docs/reference/protocol.md`, on ZooKeeper's client protocol, and `semantics` is
//! `docs/reference/semantics.md`.
//!
//! ```
//! use ostler_types::{SessionId, Zxid, ZnodePath};
//!
//! let path = ZnodePath::parse("/app/locks").unwrap();
//! assert_eq!((path.parent().unwrap().as_str(), path.name()), ("/app", "locks"));
//! assert_eq!(Zxid(0x1_0000_0002).to_string(), "0x100000002");
//! assert_eq!(SessionId(255).to_string(), "0xff");
//! ```

mod acl;
mod create;
mod error;
mod ids;
pub mod java;
pub mod member;
mod password;
mod path;
pub mod quorum;
mod stat;
pub mod text;
pub mod threshold;
pub mod time;
pub mod token_bucket;
mod watch;

pub use acl::{Acl, AuthId, Perms, open_acl, split_acl_entries};
pub use create::{CreateMode, NodeKind};
pub use error::ErrorCode;
pub use ids::{Generation, LogIndex, NodeId, Sequence, ServerId, SessionId, Slot, Term, WriteId, Xid, Zxid};
pub use password::session_password;
pub use path::{PathError, ZnodePath};
pub use stat::{Stat, StoredStat};
pub use watch::{AddWatchMode, EventType, WatcherKind};

/// Lets programs written for 0.2.0 fill the field `plants` of the client's `machine::Config`.
#[doc(hidden)]
pub mod planted {
    pub type Plants = ();
}
