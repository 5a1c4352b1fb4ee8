//! Transfer of snapshot files to and from other servers.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::format::{self, FOOTER, Origin};
use super::reader::SnapshotReader;
use super::writer::SYNC_EVERY;
use super::{SnapshotError, SnapshotInfo};
use crate::Identity;
use crate::disk::{Disk, DiskFile, OpenMode, read_full};
use crate::error::{Damage, DiskError, IoContext};

/// Identifies a snapshot between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotTicket {
    /// The last log entry in it.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// File size in bytes.
    pub file_bytes: u64,
    /// The state's digest.
    pub digest: u128,
}

impl SnapshotInfo {
    /// Returns the ticket with which another server can request this file.
    pub fn ticket(&self) -> SnapshotTicket {
        SnapshotTicket {
            index: self.meta.index,
            term: self.meta.term,
            file_bytes: self.file_bytes,
            digest: self.digest,
        }
    }
}

/// A finished snapshot file, opened for sending to another server. It stays readable even if it is purged.
pub struct SnapshotFile {
    pub(super) file: Box<dyn DiskFile>,
    pub(super) info: SnapshotInfo,
}

impl SnapshotFile {
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Reads at `offset` until `buf` is full or the file ends; returns how many bytes were read.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        read_full(&*self.file, buf, offset).on("read", &self.info.path)
    }
}

/// A snapshot file that is being received. The file is removed after an error, or if this value is dropped without
/// [`IncomingSnapshot::adopt`].
pub struct IncomingSnapshot {
    disk: Arc<dyn Disk>,
    file: Box<dyn DiskFile>,
    dir: PathBuf,
    temporary: PathBuf,
    target: PathBuf,
    written: u64,
    synced: u64,
    finished: bool,
}

impl IncomingSnapshot {
    pub(super) fn begin(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        temporary: PathBuf,
        target: PathBuf,
    ) -> Result<IncomingSnapshot, DiskError> {
        let file = disk.open(&temporary, OpenMode::CreateNew).on("create", &temporary)?;
        Ok(IncomingSnapshot { disk, file, dir, temporary, target, written: 0, synced: 0, finished: false })
    }

    /// Appends the next bytes of the file. They are checked by [`IncomingSnapshot::adopt`].
    ///
    /// # Errors
    /// Fails if the disk is full or faulty. Only the received snapshot is lost.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        self.file.write_all_at(bytes, self.written).on("write", &self.temporary)?;
        self.written += bytes.len() as u64;
        if self.written - self.synced >= SYNC_EVERY {
            self.file.sync_data().on("sync", &self.temporary)?;
            self.synced = self.written;
        }
        Ok(())
    }

    /// Bytes received so far.
    pub fn bytes_written(&self) -> u64 {
        self.written
    }

    /// Verifies the whole file and makes it a durable snapshot of this disk, with the origin [`Origin::Received`]. The
    /// file must match `ticket` and belong to this cluster. It replaces any snapshot with the same index.
    ///
    /// # Errors
    /// Fails if the disk is full or faulty, or if the file is corrupt or not the expected snapshot. The file is then
    /// removed.
    pub fn adopt(
        mut self,
        identity: Identity,
        ticket: &SnapshotTicket,
    ) -> Result<SnapshotInfo, SnapshotError> {
        let mut reader = SnapshotReader::open(&*self.disk, &self.temporary)?;
        let info = reader.info();
        let mismatch = |found: String| SnapshotError::from(Damage::new(&self.temporary, 0, found));
        if info.ticket() != *ticket {
            return Err(mismatch(format!("it is {:?} where {ticket:?} was expected", info.ticket())));
        }
        if info.meta.identity.cluster_id != identity.cluster_id {
            return Err(mismatch(format!(
                "it belongs to {}, but this server is {identity}",
                info.meta.identity
            )));
        }
        let mut meta = info.meta;
        meta.identity = identity;
        meta.origin = Origin::Received;
        let header = format::encode_header(&meta);
        reader.hash_with_header(&header);
        while !reader.next_block()?.is_empty() {}
        let footer = reader.footer_with_header();
        self.file.write_all_at(&header, 0).on("write", &self.temporary)?;
        let footer_at = self.written - FOOTER as u64;
        self.file.write_all_at(&footer.encode(), footer_at).on("write", &self.temporary)?;
        self.file.sync_data().on("sync", &self.temporary)?;
        let mut info = SnapshotReader::open(&*self.disk, &self.temporary)?.verify()?;
        self.disk.rename(&self.temporary, &self.target).on("rename", &self.temporary)?;
        self.finished = true;
        self.disk.sync_dir(&self.dir).on("sync", &self.dir)?;
        info.path = self.target.clone();
        Ok(info)
    }
}

impl fmt::Debug for IncomingSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IncomingSnapshot({}, {} bytes)", self.temporary.display(), self.written)
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if !self.finished {
            // A file that cannot be removed now is removed at the next start.
            let _ = self.disk.remove(&self.temporary);
        }
    }
}
