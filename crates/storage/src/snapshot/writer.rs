//! Writes a snapshot as compressed blocks to a temporary file, which is renamed once it is complete.

use std::path::PathBuf;
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;
use zstd::bulk::Compressor;

use super::format::{self, BLOCK_BYTES, Footer, SnapshotMeta};
use super::reader::SnapshotReader;
use super::{SnapshotError, SnapshotInfo};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{Damage, DiskError, IoContext};
use crate::pacer::{Pacer, Pieces};

/// zstd's fastest ordinary level, because a snapshot is written often and read once.
const ZSTD_LEVEL: i32 = 1;
/// The file is synced after at most this many bytes. Otherwise the final sync would flush gigabytes at once and delay the next
/// log sync.
pub(super) const SYNC_EVERY: u64 = 8 << 20;

/// A snapshot that is being written. The file is removed after an error, or if this value is dropped without
/// [`SnapshotWriter::finish`].
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    file: Box<dyn DiskFile>,
    dir: PathBuf,
    temporary: PathBuf,
    target: PathBuf,
    /// At most [`BLOCK_BYTES`], not yet compressed.
    raw: Vec<u8>,
    /// The buffer for a compressed block and its header.
    stored: Vec<u8>,
    compressor: Compressor<'static>,
    hash: Xxh3,
    written: u64,
    synced: u64,
    pieces: Pieces,
    raw_bytes: u64,
    blocks: u64,
    finished: bool,
}

impl SnapshotWriter {
    pub(super) fn begin(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        temporary: PathBuf,
        target: PathBuf,
        meta: &SnapshotMeta,
        pacer: Option<Arc<Pacer>>,
    ) -> Result<SnapshotWriter, DiskError> {
        let compressor = Compressor::new(ZSTD_LEVEL).on("compress", &target)?;
        let file = disk.open(&temporary, OpenMode::CreateNew).on("create", &temporary)?;
        let mut writer = SnapshotWriter {
            disk,
            file,
            dir,
            temporary,
            target,
            raw: Vec::with_capacity(BLOCK_BYTES),
            stored: Vec::new(),
            compressor,
            hash: Xxh3::new(),
            written: 0,
            synced: 0,
            pieces: Pieces::new(SYNC_EVERY, pacer),
            raw_bytes: 0,
            blocks: 0,
            finished: false,
        };
        writer.write(&format::encode_header(meta))?;
        Ok(writer)
    }

    /// Appends to the stream. Record boundaries are up to the caller.
    ///
    /// # Errors
    /// Fails if the disk is full or faulty. Only the snapshot is lost.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<(), DiskError> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.raw.len()));
            self.raw.extend_from_slice(now);
            bytes = later;
            if self.raw.len() == BLOCK_BYTES {
                self.flush_block()?;
            }
        }
        Ok(())
    }

    /// Bytes written to the file so far.
    pub fn bytes_written(&self) -> u64 {
        self.written
    }

    /// Completes the file with the caller's record count and digest, and syncs it. The file is then read back and
    /// verified before it gets its final name.
    ///
    /// # Errors
    /// Fails if the disk is full or faulty, or if verification fails.
    pub fn finish(mut self, records: u64, digest: u128) -> Result<SnapshotInfo, SnapshotError> {
        self.flush_block()?;
        let mut footer =
            Footer { records, raw_bytes: self.raw_bytes, blocks: self.blocks, digest, file_hash: 0 };
        self.hash.update(&footer.encode_hashed());
        footer.file_hash = self.hash.digest();
        self.file.write_all_at(&footer.encode(), self.written).on("write", &self.temporary)?;
        self.file.sync_data().on("sync", &self.temporary)?;
        // The reader takes their memory.
        (self.raw, self.stored) = Default::default();
        let mut reader = SnapshotReader::open(&*self.disk, &self.temporary)?;
        while !reader.next_block()?.is_empty() {}
        let mut info = reader.info();
        if info.digest != digest || info.records != records {
            return Err(Damage::new(
                &self.temporary,
                self.written,
                "the footer changed after it was written",
            )
            .into());
        }
        self.disk.rename(&self.temporary, &self.target).on("rename", &self.temporary)?;
        self.finished = true;
        self.disk.sync_dir(&self.dir).on("sync", &self.dir)?;
        info.path = self.target.clone();
        Ok(info)
    }

    fn flush_block(&mut self) -> Result<(), DiskError> {
        if self.raw.is_empty() {
            return Ok(());
        }
        let mut stored = std::mem::take(&mut self.stored);
        stored.clear();
        stored.reserve(zstd::zstd_safe::compress_bound(self.raw.len()));
        self.compressor.compress_to_buffer(&self.raw, &mut stored).on("compress", &self.target)?;
        let header = format::encode_block_header(self.blocks, self.raw.len(), &stored);
        stored.splice(..0, header);
        self.write(&stored)?;
        self.stored = stored;
        self.raw_bytes += self.raw.len() as u64;
        self.blocks += 1;
        self.raw.clear();
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8]) -> Result<(), DiskError> {
        self.hash.update(bytes);
        while !bytes.is_empty() {
            let piece_end = self.synced + self.pieces.next_bytes();
            let (now, later) = bytes.split_at(bytes.len().min((piece_end - self.written) as usize));
            self.file.write_all_at(now, self.written).on("write", &self.temporary)?;
            (self.written, bytes) = (self.written + now.len() as u64, later);
            if self.written == piece_end {
                self.pieces.sync(&*self.file, &|| false).on("sync", &self.temporary)?;
                self.synced = self.written;
            }
        }
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.finished {
            // A file that cannot be removed now is removed at the next start.
            let _ = self.disk.remove(&self.temporary);
        }
    }
}
