//! The snapshot from which ZooKeeper starts after a rollback. One host writes it and the others fetch it.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use ostler_datadir::offline::new_data::{io_error, sync};
use ostler_datadir::offline::zookeeper::{FENCE, write_snapshot};
use ostler_storage::private_file;
use ostler_tree::State;
use ostler_types::Zxid;

use crate::error::{Result, bail};
use crate::layout::{Layout, remove_file};

/// Names in ZooKeeper's snapshot directory, which may be a file system of its own. ZooKeeper ignores them.
const PARTIAL: &str = "ostler-export.tmp";
const STAGED: &str = "ostler-export";
/// Bytes per request.
const CHUNK_BYTES: u64 = 4 << 20;
/// A snapshot ends with its zxid, a checksum, and the string "/".
const TRAILER_BYTES: u64 = 8 + 8 + 5;

/// Stages a snapshot of `state`.
pub fn write(layout: &Layout, state: &State) -> Result<()> {
    stage(layout, |path| Ok(write_snapshot(state, path, &mut |_| {}).map_err(io_error("write", path))?))
}

/// Stages another host's snapshot. `fetch` returns its [`chunk`] at an offset. Returns false if that host has none yet.
pub fn receive(layout: &Layout, fetch: impl Fn(u64) -> Result<Vec<u8>>) -> Result<bool> {
    let mut bytes = fetch(0)?;
    if bytes.is_empty() {
        return Ok(false);
    }
    stage(layout, |path| {
        let mut file =
            private_file().write(true).create_new(true).open(path).map_err(io_error("create", path))?;
        while !bytes.is_empty() {
            file.write_all(&bytes).map_err(io_error("write", path))?;
            bytes = fetch(file.stream_position()?)?;
        }
        Ok(file.sync_all().map_err(io_error("sync", path))?)
    })?;
    Ok(true)
}

/// Reads a part of the staged snapshot. The result is empty at its end.
pub fn chunk(layout: &Layout, offset: u64) -> Result<Vec<u8>> {
    let (path, mut bytes) = (layout.snapshots().join(STAGED), Vec::new());
    let mut file = File::open(&path).map_err(io_error("open", &path))?;
    file.seek(SeekFrom::Start(offset))?;
    file.take(CHUNK_BYTES).read_to_end(&mut bytes).map_err(io_error("read", &path))?;
    Ok(bytes)
}

/// Returns a digest of the staged snapshot's length and content.
pub fn digest(layout: &Layout) -> Result<u64> {
    let (mut length, mut checksum) = (0, 0);
    loop {
        let bytes = chunk(layout, length)?;
        if bytes.is_empty() {
            return Ok(length << 32 | u64::from(checksum));
        }
        (length, checksum) = (length + bytes.len() as u64, crc32c::crc32c_append(checksum, &bytes));
    }
}

/// Moves ZooKeeper's old files to a subdirectory, then gives the staged snapshot its name. Can be repeated.
pub fn install(layout: &Layout, round: u64) -> Result<()> {
    let staged = layout.snapshots().join(STAGED);
    if staged.try_exists().map_err(io_error("access", &staged))? {
        // At its start, ZooKeeper overwrites the snapshot of this zxid in place. With the leading zero, this one survives
        // a crash during that write.
        let name = layout.snapshots().join(format!("snapshot.0{:x}", staged_zxid(layout, &staged)?.0));
        set_files_aside(layout, round)?;
        fs::rename(&staged, &name).map_err(io_error("rename to", &name))?;
    } else if !layout.snapshots().join(kept(round)).exists() {
        bail!("{} is missing; copy the exported snapshot of another server to this name", staged.display());
    }
    Ok(sync(&layout.snapshots())?)
}

/// Moves ZooKeeper's files to a subdirectory. Can be repeated.
pub fn set_files_aside(layout: &Layout, round: u64) -> Result<()> {
    layout.zookeeper_dirs().iter().try_for_each(|dir| move_files(dir, &dir.join(kept(round))))
}

/// Removes a snapshot that was not installed.
pub fn discard(layout: &Layout) -> Result<()> {
    [PARTIAL, STAGED].iter().try_for_each(|name| remove_file(&layout.snapshots().join(name)))
}

fn kept(round: u64) -> String {
    format!("before-move-{round}")
}

fn stage(layout: &Layout, write: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let [partial, staged] = [PARTIAL, STAGED].map(|name| layout.snapshots().join(name));
    discard(layout)?;
    write(&partial)?;
    fs::rename(&partial, &staged).map_err(io_error("rename to", &staged))?;
    Ok(sync(&layout.snapshots())?)
}

fn staged_zxid(layout: &Layout, staged: &Path) -> Result<Zxid> {
    let length = staged.metadata().map_err(io_error("access", staged))?.len();
    match chunk(layout, length.saturating_sub(TRAILER_BYTES))?.first_chunk() {
        Some(&zxid) => Ok(Zxid(i64::from_be_bytes(zxid))),
        None => bail!(
            "{} is truncated; replace it with the exported snapshot of another server",
            staged.display()
        ),
    }
}

/// Moves snapshots, logs and epoch files. ZooKeeper derives missing epochs from its last zxid.
fn move_files(dir: &Path, kept: &Path) -> Result<()> {
    fs::create_dir_all(kept).map_err(io_error("create", kept))?;
    for entry in fs::read_dir(dir)
        .and_then(Iterator::collect::<std::io::Result<Vec<_>>>)
        .map_err(io_error("list", dir))?
    {
        let (name, path) = (entry.file_name(), entry.path());
        if path.is_file() && name != FENCE && name != STAGED {
            fs::rename(&path, kept.join(name)).map_err(io_error("move", &path))?;
        }
    }
    sync(kept)?;
    Ok(sync(dir)?)
}
