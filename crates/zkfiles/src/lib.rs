//! The files that Apache ZooKeeper 3.4 to 3.9 keeps below `version-2`: snapshots and transaction logs. Those of
//! ClickHouse Keeper are in [`keeper`].
//!
//! All readers work on byte streams and hold one record in memory at a time, regardless of file size. The caller
//! locates the files, selects those that belong together, and processes their content.
//!
//! ```
//! use ostler_types::{SessionId, StoredStat, Zxid, open_acl};
//! use ostler_zkfiles::{Entry, SnapshotReader, SnapshotWriter, TreeDigest};
//!
//! let mut file = Vec::new();
//! let mut writer = SnapshotWriter::new(&mut file, &[(SessionId(7), 10_000)], [(1, &open_acl()[..])])?;
//! writer.znode("", Some(b""), 1, &StoredStat::default())?;
//! writer.finish(TreeDigest { zxid: Zxid(5), digest: 0 })?;
//!
//! let mut reader = SnapshotReader::open(&file[..])?;
//! let mut znodes = 0;
//! while let Some(entry) = reader.next_entry()? {
//!     znodes += usize::from(matches!(entry, Entry::Znode(_)));
//! }
//! assert_eq!(znodes, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod error;
pub mod keeper;
mod log;
mod names;
mod snapshot;
mod source;
mod transaction;

pub use error::FileError;
pub use log::{LiveRecord, LogEnd, LogReader};
pub use names::{Compression, SnapshotName, log_zxid, logs_after};
pub use ostler_types::session_password;
pub use snapshot::{Entry, SnapshotReader, SnapshotWriter, Znode, decompress};
pub use transaction::{Change, Transaction};

use ostler_types::{Acl, Perms, Zxid};
use ostler_wire::jute::{Limits, Reader, Result};

/// ZooKeeper's digest of the tree after a transaction, by version 2 of its algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeDigest {
    pub zxid: Zxid,
    pub digest: u64,
}

/// The version of ZooKeeper's digest algorithm from 3.6.0 to 3.9.
const DIGEST_VERSION: i32 = 2;

/// The version of both formats.
const FORMAT_VERSION: i32 = 2;

/// Maximum length of a string or buffer in a file. `jute.maxbuffer` (1 MiB by default) can be raised, but not
/// realistically to 256 MiB, so a longer field is reported as corruption before it is read.
const LIMITS: Limits = Limits { max_field_bytes: 1 << 28 };

fn acl(reader: &mut Reader<'_>) -> Result<Acl> {
    Ok(Acl::new(Perms(reader.int()?), reader.string()?, reader.string()?))
}
