//! Reader for ZooKeeper's snapshots.

use std::borrow::Cow;
use std::io::Read;

use adler2::Adler32;
use ostler_types::{Acl, SessionId, StoredStat, Zxid};
use ostler_wire::jute::{self, Reader};

use super::MAGIC;
use crate::source::Source;
use crate::{DIGEST_VERSION, FileError, LIMITS, TreeDigest, acl};

/// The parts of a snapshot, in this order.
#[derive(Debug, PartialEq)]
pub enum Entry<'a> {
    Session {
        id: SessionId,
        /// Its timeout, milliseconds.
        timeout_ms: i32,
    },
    /// An ACL. Znodes refer to it by its number.
    Acl { id: i64, list: Vec<Acl> },
    /// A znode. Its parent precedes it.
    Znode(Znode<'a>),
}

#[derive(Debug, PartialEq)]
pub struct Znode<'a> {
    /// Its path; the root's is empty.
    pub path: Cow<'a, str>,
    /// Its data; null is not the same as empty.
    pub data: Option<&'a [u8]>,
    /// The number of its ACL, or -1 for the open one. An ACL that was created while the snapshot was written may be
    /// missing.
    pub acl: i64,
    pub stat: StoredStat,
}

/// Maximum size of the trailer after the terminator: a few numbers and their checksums.
const MAX_TRAILER: usize = 4 << 10;

enum Part {
    Sessions(i32),
    Acls(i32),
    Znodes,
    End,
}

/// Reads a snapshot, entry by entry, and its checksums at the end.
pub struct SnapshotReader<R> {
    source: Source<R>,
    part: Part,
    digest: Option<TreeDigest>,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header of a stream, which is not compressed (see [`decompress`](crate::decompress)).
    ///
    /// # Errors
    /// If the stream is not a snapshot.
    pub fn open(input: R) -> Result<Self, FileError> {
        let mut source = Source::new(input);
        source.header(MAGIC, "snapshot of ZooKeeper")?;
        let sessions = source.decode(count)?;
        Ok(SnapshotReader { source, part: Part::Sessions(sessions), digest: None })
    }

    /// Returns the next entry, or `None` after the last once all checksums are verified.
    ///
    /// # Errors
    /// If the file is corrupt or truncated. The entries returned before the error must be discarded too.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'_>>, FileError> {
        if let Part::Sessions(..=0) = self.part {
            self.part = Part::Acls(self.source.decode(count)?);
        }
        if let Part::Acls(..=0) = self.part {
            self.part = Part::Znodes;
        }
        match &mut self.part {
            Part::Sessions(left) => {
                *left -= 1;
                let (id, timeout_ms) = self.source.decode(|reader| Ok((reader.long()?, reader.int()?)))?;
                Ok(Some(Entry::Session { id: SessionId(id), timeout_ms }))
            }
            Part::Acls(left) => {
                *left -= 1;
                let (id, list) = self.source.decode(|reader| Ok((reader.long()?, reader.vector(acl)?)))?;
                Ok(Some(Entry::Acl { id, list }))
            }
            Part::Znodes => {
                let offset = self.source.offset();
                let record = self.source.take(|reader| znode(reader).map(drop))?;
                let found = znode(&mut Reader::new(self.source.bytes(record.clone()), LIMITS));
                let is_end = found.map_err(|source| FileError::Record { offset, source })?.is_none();
                if is_end {
                    self.finish()?;
                    return Ok(None);
                }
                let znode = znode(&mut Reader::new(self.source.bytes(record), LIMITS));
                let znode = znode.map_err(|source| FileError::Record { offset, source })?;
                Ok(znode.map(Entry::Znode))
            }
            Part::End => Ok(None),
        }
    }

    /// The position of the next entry in the stream.
    pub fn offset(&self) -> u64 {
        self.source.offset()
    }

    /// The digest of the tree at the moment the snapshot was complete, if the writer kept digests. Known after the
    /// last entry.
    pub fn digest(&self) -> Option<TreeDigest> {
        self.digest
    }

    fn finish(&mut self) -> Result<(), FileError> {
        let offset = self.source.offset();
        let expected = self.source.checksum();
        if self.source.decode(seal)? != expected.checksum() {
            return Err(FileError::Damaged { offset, what: "checksum mismatch" });
        }
        let offset = self.source.offset();
        let checksum = self.source.checksum();
        let rest = self.source.peek(MAX_TRAILER)?;
        self.digest = trailer(rest, checksum)
            .filter(|_| rest.len() < MAX_TRAILER)
            .ok_or(FileError::Damaged { offset, what: "invalid snapshot trailer" })?;
        self.part = Part::End;
        Ok(())
    }
}

fn count(reader: &mut Reader<'_>) -> jute::Result<i32> {
    reader.int()
}

/// Reads a znode; `None` at the terminator.
fn znode<'a>(reader: &mut Reader<'a>) -> jute::Result<Option<Znode<'a>>> {
    let path = reader.string()?;
    if path == "/" {
        return Ok(None);
    }
    let (data, acl) = (reader.buffer()?, reader.long()?);
    let stat = StoredStat {
        czxid: Zxid(reader.long()?),
        mzxid: Zxid(reader.long()?),
        ctime: reader.long()?,
        mtime: reader.long()?,
        version: reader.int()?,
        cversion: reader.int()?,
        aversion: reader.int()?,
        ephemeral_owner: reader.long()?,
        pzxid: Zxid(reader.long()?),
    };
    Ok(Some(Znode { path, data, acl, stat }))
}

/// Reads a checksum of everything before it.
fn seal(reader: &mut Reader<'_>) -> jute::Result<u32> {
    let checksum = reader.long()?;
    reader.string()?;
    // A value of more than 32 bits is not a checksum, so it must not match.
    Ok(u32::try_from(checksum).unwrap_or_default())
}

/// Parses the trailer after the first checksum: a digest and the last zxid, each followed by a checksum. Both are
/// optional, depending on the writer's settings, and only the checksums reveal which are present.
#[expect(clippy::option_option, reason = "there may be no digest in a good trailer")]
fn trailer(bytes: &[u8], checksum: Adler32) -> Option<Option<TreeDigest>> {
    if bytes.is_empty() {
        return Some(None);
    }
    if let Some((digest, rest, checksum)) = sealed(bytes, checksum, digest)
        && (rest.is_empty() || is_last_zxid(rest, checksum))
    {
        return Some(digest);
    }
    is_last_zxid(bytes, checksum).then_some(None)
}

fn is_last_zxid(bytes: &[u8], checksum: Adler32) -> bool {
    sealed(bytes, checksum, Reader::long).is_some_and(|(_, rest, _)| rest.is_empty())
}

/// Reads one part and verifies its checksum. Returns the part, the remaining bytes and the running checksum.
fn sealed<'a, T>(
    bytes: &'a [u8],
    mut checksum: Adler32,
    part: impl Fn(&mut Reader<'a>) -> jute::Result<T>,
) -> Option<(T, &'a [u8], Adler32)> {
    let mut reader = Reader::new(bytes, LIMITS);
    let value = part(&mut reader).ok()?;
    let (part, at_seal) = bytes.split_at(bytes.len() - reader.rest().len());
    checksum.write_slice(part);
    if seal(&mut reader).ok()? != checksum.checksum() {
        return None;
    }
    checksum.write_slice(&at_seal[..at_seal.len() - reader.rest().len()]);
    Some((value, reader.rest(), checksum))
}

fn digest(reader: &mut Reader<'_>) -> jute::Result<Option<TreeDigest>> {
    let (zxid, version) = (Zxid(reader.long()?), reader.int()?);
    if version < DIGEST_VERSION {
        // The first algorithm, of 3.6.0, wrote hexadecimal text.
        reader.nullable_string()?;
        return Ok(None);
    }
    let digest = reader.long()?.cast_unsigned();
    // In the snapshot of an empty server, zeros mean that there is no digest.
    let is_there = version == DIGEST_VERSION && (zxid, digest) != (Zxid::ZERO, 0);
    Ok(is_there.then_some(TreeDigest { zxid, digest }))
}
