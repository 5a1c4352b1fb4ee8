//! The fence: a file that keeps ZooKeeper from starting on data that Ostler has taken over.
//!
//! It has the name of the newest possible transaction log and is not one, so ZooKeeper exits when it loads its database.
//! ZooKeeper also refuses any log file in a snapshot directory that is not its log directory.

use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ostler_storage::DiskError;

use crate::offline::new_data::{io_error, sync};

/// The file name, in `version-2`.
pub const FENCE: &str = "log.7fffffffffffffff";

/// Must not be empty: ZooKeeper deletes an empty last log and starts.
const TEXT: &str = "Ostler has taken over this data, and the files in this directory are out of date. This file keeps \
    ZooKeeper from starting on them.\nTo keep the writes made since, use `ostler export-zookeeper`. To \
    give them up, stop \
    Ostler and remove this file from dataDir and dataLogDir of every server.\nA backup of this directory does not \
    have those writes. Use `ostler snapshot save` or the setting ostler.backup.to.\n";

/// Writes the fence durably into a `version-2` directory, unless it is there.
pub fn write_fence(dir: &Path) -> Result<(), DiskError> {
    let (path, temporary) = (dir.join(FENCE), dir.join("ostler-fence.tmp"));
    if path.metadata().is_ok_and(|fence| fence.len() > 0) {
        return Ok(());
    }
    let write = || {
        let mut file = File::create(&temporary)?;
        file.write_all(TEXT.as_bytes())?;
        // Some file systems have no modes, and an unreadable fence stops ZooKeeper too.
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().map_err(io_error("write", &path))?;
    sync(dir)
}
