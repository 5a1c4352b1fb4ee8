//! Writer for ZooKeeper's snapshot format.

use std::io::{self, Write};

use adler2::Adler32;
use ostler_types::{Acl, SessionId, StoredStat};
use ostler_wire::jute::Writer;

use super::MAGIC;
use crate::{DIGEST_VERSION, FORMAT_VERSION, TreeDigest};

/// Bytes collected before they are written.
const CHUNK: usize = 256 << 10;

/// Writes an uncompressed snapshot as ZooKeeper 3.9 does. Older versions can read it too.
pub struct SnapshotWriter<W> {
    output: W,
    buffer: Vec<u8>,
    checksum: Adler32,
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes the sessions, with their timeouts in milliseconds, and the ACLs, with the numbers that znodes will refer
    /// to.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn new<'a>(
        output: W,
        sessions: &[(SessionId, i32)],
        acls: impl IntoIterator<Item = (i64, &'a [Acl])>,
    ) -> io::Result<Self> {
        let mut writer = SnapshotWriter { output, buffer: Vec::new(), checksum: Adler32::new() };
        writer.put(|out| {
            out.int(MAGIC);
            out.int(FORMAT_VERSION);
            // The "dbid", which is unused.
            out.long(-1);
            out.vector(sessions, |out, (id, timeout_ms)| {
                out.long(id.0);
                out.int(*timeout_ms);
            });
            out.vector(acls, |out, (id, list)| {
                out.long(id);
                out.vector(list, |out, acl| {
                    out.int(acl.perms.0);
                    out.string(&acl.id.scheme);
                    out.string(&acl.id.id);
                });
            });
        })?;
        Ok(writer)
    }

    /// Writes a znode. Its parent must come before it. The root comes first, and its path is empty.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn znode(&mut self, path: &str, data: Option<&[u8]>, acl: i64, stat: &StoredStat) -> io::Result<()> {
        self.put(|out| {
            out.string(path);
            out.nullable_buffer(data);
            out.long(acl);
            let StoredStat {
                czxid,
                mzxid,
                ctime,
                mtime,
                version,
                cversion,
                aversion,
                ephemeral_owner,
                pzxid,
            } = *stat;
            for long in [czxid.0, mzxid.0, ctime, mtime] {
                out.long(long);
            }
            for int in [version, cversion, aversion] {
                out.int(int);
            }
            out.long(ephemeral_owner);
            out.long(pzxid.0);
        })
    }

    /// Writes the trailer: the tree digest, which ZooKeeper verifies, and the checksums.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn finish(mut self, digest: TreeDigest) -> io::Result<W> {
        self.put(|out| out.string("/"))?;
        self.seal()?;
        self.put(|out| {
            out.long(digest.zxid.0);
            out.int(DIGEST_VERSION);
            out.long(digest.digest.cast_signed());
        })?;
        self.seal()?;
        self.put(|out| out.long(digest.zxid.0))?;
        self.seal()?;
        self.output.write_all(&self.buffer)?;
        self.output.flush()?;
        Ok(self.output)
    }

    fn seal(&mut self) -> io::Result<()> {
        let checksum = self.checksum.checksum();
        self.put(|out| {
            out.long(checksum.into());
            out.string("/");
        })
    }

    fn put(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> io::Result<()> {
        let from = self.buffer.len();
        write(&mut Writer::new(&mut self.buffer));
        self.checksum.write_slice(&self.buffer[from..]);
        if self.buffer.len() >= CHUNK {
            self.output.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }
}
