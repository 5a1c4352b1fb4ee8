//! Reads a snapshot block by block, and checks every byte.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;
use zstd::bulk::Decompressor;

use super::format::{self, BLOCK_HEADER, FOOTER, Footer, FormatError, HEADER_FIXED, SnapshotMeta};
use super::{SnapshotError, SnapshotInfo};
use crate::disk::{Disk, DiskFile, OpenMode, read_full};
use crate::error::{Damage, IoContext};

/// Streams a snapshot's records in bounded memory (two blocks). If the file is corrupt, [`Read`] fails with
/// [`io::ErrorKind::InvalidData`], wrapping a [`SnapshotError`]. End of file is reported only after the whole file has
/// been verified.
pub struct SnapshotReader {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    meta: SnapshotMeta,
    footer: Footer,
    file_len: u64,
    offset: u64,
    hash: Xxh3,
    /// Hash of the same blocks with a replacement header.
    other_hash: Option<Xxh3>,
    blocks: u64,
    raw_bytes: u64,
    stored: Vec<u8>,
    decompressor: Decompressor<'static>,
    /// The current block, and the number of its bytes already consumed.
    block: Vec<u8>,
    consumed: usize,
    ended: bool,
}

/// A block that matches its checksum and is not decompressed yet.
pub struct StoredBlock {
    stored: Vec<u8>,
    raw_len: usize,
    path: PathBuf,
    offset: u64,
}

impl StoredBlock {
    /// Returns the size of its part of the stream, in bytes.
    pub fn raw_len(&self) -> usize {
        self.raw_len
    }

    /// Decompresses the block into `out`, which has [`raw_len`](Self::raw_len) bytes.
    ///
    /// # Errors
    /// Fails if the block is corrupt.
    pub fn decompress(&self, out: &mut [u8]) -> Result<(), SnapshotError> {
        match Decompressor::new().on("decompress", &self.path)?.decompress_to_buffer(&self.stored, out) {
            Ok(n) if n == self.raw_len => Ok(()),
            _ => Err(Damage::new(&self.path, self.offset, UNDECODABLE).into()),
        }
    }
}

const UNDECODABLE: &str = "the block cannot be decompressed";

impl SnapshotReader {
    /// Opens a file and reads its header and footer.
    ///
    /// # Errors
    /// Fails if the file is unreadable or is not a snapshot of a supported version.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<SnapshotReader, SnapshotError> {
        let file = disk.open(path, OpenMode::Read).on("open", path)?;
        let file_len = file.len().on("examine", path)?;
        let bad = |offset, bad| match bad {
            FormatError::Damaged(found) => SnapshotError::from(Damage::new(path, offset, found)),
            FormatError::Newer(version) => SnapshotError::Newer { file: path.to_owned(), version },
        };
        let mut fixed = [0; HEADER_FIXED];
        read_full(&*file, &mut fixed, 0).on("read", path)?;
        let header_len = format::header_len(&fixed).map_err(|b| bad(0, b))?;
        let mut header = vec![0; header_len];
        read_full(&*file, &mut header, 0).on("read", path)?;
        let meta = format::decode_header(&header).map_err(|b| bad(0, b))?;
        let footer_at = file_len.saturating_sub(FOOTER as u64).max(header_len as u64);
        let mut footer = [0; FOOTER];
        let read = read_full(&*file, &mut footer, footer_at).on("read", path)?;
        let footer = Footer::decode(&footer).map_err(|b| bad(footer_at, b))?;
        if read < FOOTER {
            return Err(Damage::new(path, footer_at, "the file ends in the middle of its footer").into());
        }
        let mut hash = Xxh3::new();
        hash.update(&header);
        Ok(SnapshotReader {
            file,
            path: path.to_owned(),
            meta,
            footer,
            file_len,
            offset: header_len as u64,
            hash,
            other_hash: None,
            blocks: 0,
            raw_bytes: 0,
            stored: Vec::new(),
            decompressor: Decompressor::new().on("decompress", path)?,
            block: Vec::new(),
            consumed: 0,
            ended: false,
        })
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub fn info(&self) -> SnapshotInfo {
        SnapshotInfo {
            path: self.path.clone(),
            meta: self.meta.clone(),
            records: self.footer.records,
            digest: self.footer.digest,
            raw_bytes: self.footer.raw_bytes,
            file_bytes: self.file_len,
        }
    }

    /// The next part of the stream; empty at its end.
    ///
    /// # Errors
    /// Fails on an I/O error or on corruption.
    pub fn next_block(&mut self) -> Result<&[u8], SnapshotError> {
        if self.consumed < self.block.len() {
            let from = std::mem::replace(&mut self.consumed, self.block.len());
            return Ok(&self.block[from..]);
        }
        self.block.clear();
        self.consumed = 0;
        if let Some(raw_len) = self.next_stored()? {
            let at = self.offset - self.stored.len() as u64;
            self.block.reserve(raw_len);
            match self.decompressor.decompress_to_buffer(&self.stored, &mut self.block) {
                Ok(n) if n == raw_len => {}
                _ => return Err(Damage::new(&self.path, at, UNDECODABLE).into()),
            }
            self.consumed = raw_len;
        }
        Ok(&self.block)
    }

    /// Returns the next block for another thread to decompress, or `None` when the whole file has been checked.
    ///
    /// # Errors
    /// As [`SnapshotReader::next_block`].
    pub fn next_stored_block(&mut self) -> Result<Option<StoredBlock>, SnapshotError> {
        Ok(self.next_stored()?.map(|raw_len| {
            let stored = std::mem::take(&mut self.stored);
            StoredBlock {
                offset: self.offset - stored.len() as u64,
                stored,
                raw_len,
                path: self.path.clone(),
            }
        }))
    }

    /// Reads and checks the rest of the file without decompressing it.
    ///
    /// # Errors
    /// As [`SnapshotReader::next_block`].
    pub fn verify(mut self) -> Result<SnapshotInfo, SnapshotError> {
        while self.next_stored()?.is_some() {}
        Ok(self.info())
    }

    /// Returns the open file, for raw reads.
    pub(super) fn into_file(self) -> Box<dyn DiskFile> {
        self.file
    }

    /// Also computes the hash that [`SnapshotReader::footer_with_header`] needs. Call this before reading.
    pub(super) fn hash_with_header(&mut self, header: &[u8]) {
        let mut hash = Xxh3::new();
        hash.update(header);
        self.other_hash = Some(hash);
    }

    /// Returns the footer that matches the header given to [`SnapshotReader::hash_with_header`]. The whole file must
    /// have been read.
    pub(super) fn footer_with_header(self) -> Footer {
        assert!(self.ended, "the hash covers the whole file");
        let mut hash = self.other_hash.expect("hash_with_header was called");
        hash.update(&self.footer.encode_hashed());
        Footer { file_hash: hash.digest(), ..self.footer }
    }

    /// Reads one block into `stored` and returns its uncompressed length. Returns `None` after the last block, when the
    /// whole file has been checked.
    fn next_stored(&mut self) -> Result<Option<usize>, SnapshotError> {
        if self.ended {
            return Ok(None);
        }
        let at = self.offset;
        let damaged = |found| SnapshotError::from(Damage::new(&self.path, at, found));
        let mut header = [0; BLOCK_HEADER];
        read_full(&*self.file, &mut header, at).on("read", &self.path)?;
        let Some(block) = format::decode_block_header(&header).map_err(|b| match b {
            FormatError::Damaged(found) => damaged(found),
            FormatError::Newer(version) => SnapshotError::Newer { file: self.path.clone(), version },
        })?
        else {
            return self.end().map(|()| None);
        };
        self.stored.resize(block.stored_len, 0);
        let read =
            read_full(&*self.file, &mut self.stored, at + BLOCK_HEADER as u64).on("read", &self.path)?;
        if read < block.stored_len {
            return Err(damaged("the file ends in the middle of a block"));
        }
        if !block.matches(self.blocks, &header, &self.stored) {
            return Err(damaged("the block does not match its checksum"));
        }
        for hash in std::iter::once(&mut self.hash).chain(&mut self.other_hash) {
            hash.update(&header);
            hash.update(&self.stored);
        }
        self.offset += (BLOCK_HEADER + block.stored_len) as u64;
        self.blocks += 1;
        self.raw_bytes += block.raw_len as u64;
        Ok(Some(block.raw_len))
    }

    /// Checks the footer against the blocks.
    fn end(&mut self) -> Result<(), SnapshotError> {
        let footer = self.footer;
        self.hash.update(&footer.encode_hashed());
        let found = if self.offset + FOOTER as u64 != self.file_len {
            "unexpected data between the last block and the footer"
        } else if (footer.blocks, footer.raw_bytes) != (self.blocks, self.raw_bytes) {
            "the blocks do not match the counts in the footer"
        } else if footer.file_hash != self.hash.digest() {
            "the file does not match its hash"
        } else {
            self.ended = true;
            return Ok(());
        };
        Err(Damage::new(&self.path, self.offset, found).into())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }
        if self.consumed == self.block.len() {
            self.next_block().map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
            self.consumed = 0;
        }
        let n = out.len().min(self.block.len() - self.consumed);
        out[..n].copy_from_slice(&self.block[self.consumed..self.consumed + n]);
        self.consumed += n;
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Identity, Origin, SimDisk, SnapshotStore};

    #[test]
    fn a_missing_last_byte_is_detected_also_if_it_was_zero() {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new("/d")).unwrap();
        let store = SnapshotStore::open(Arc::new(disk.clone()), Path::new("/d")).unwrap();
        let (identity, origin) = (Identity { cluster_id: 1, node_id: 2 }, Origin::Local);
        let meta = SnapshotMeta {
            identity,
            index: 1,
            term: 1,
            zxid: 0,
            conf_state: Vec::new(),
            created_ms: 0,
            origin,
        };
        for digest in 0.. {
            let (path, mut last) = (store.create(&meta).unwrap().finish(0, digest).unwrap().path, None);
            disk.damage(&path, |bytes| last = bytes.pop());
            assert!(SnapshotReader::open(&disk, &path).is_err());
            if last == Some(0) {
                break;
            }
        }
    }
}
