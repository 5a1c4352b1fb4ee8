//! Replies to [`Reads`](super::Reads), field by field, so that a long reply can be sent in parts.

use ostler_types::{Acl, ErrorCode, Stat, Xid, Zxid};

use super::{Read, error_code};
use crate::frame;
use crate::header::ReplyHeader;
use crate::jute::Writer;
use crate::multi::{ResultsWriter, end_results, write_header};
use crate::response::{write_acl, write_stat};

/// Bytes of a reply before its body: the length and the header.
pub const REPLY_HEAD_BYTES: usize = frame::LENGTH_BYTES + ReplyHeader::BYTES;
/// Longest reply, head included. Its length field has 31 bits, and must also fit with a 64-bit xid.
pub const MAX_REPLY_BYTES: usize = i32::MAX as usize;

/// The framing of the results in a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyForm {
    /// One result without a header of its own.
    Single,
    /// ZooKeeper's multiRead: a failed read has the type -1, and its error as a body.
    ZooKeeper,
    /// Keeper's multiRead: a failed read has the type of its request, and no body.
    Keeper,
}

/// The head of a successful reply of `bytes` bytes, head included.
///
/// # Panics
/// If `bytes` is not from [`REPLY_HEAD_BYTES`] to [`MAX_REPLY_BYTES`].
#[inline]
pub fn reply_head(xid: Xid, zxid: Zxid, bytes: usize) -> [u8; REPLY_HEAD_BYTES] {
    let length = i32::try_from(bytes - frame::LENGTH_BYTES).expect("the caller has checked the length");
    let mut head = [0; REPLY_HEAD_BYTES];
    head[..4].copy_from_slice(&length.to_be_bytes());
    head[4..8].copy_from_slice(&xid.0.to_be_bytes());
    head[8..16].copy_from_slice(&zxid.0.to_be_bytes());
    head
}

/// Appends fields of a reply's body.
#[derive(Debug)]
pub struct ReadsWriter<'o> {
    writer: Writer<'o>,
    form: ReplyForm,
}

impl<'o> ReadsWriter<'o> {
    pub fn new(out: &'o mut Vec<u8>, form: ReplyForm) -> Self {
        ReadsWriter { writer: Writer::new(out), form }
    }

    /// Length of the vector that is appended to.
    pub fn position(&self) -> usize {
        self.writer.len()
    }

    /// The bytes from an earlier [position](Self::position) on.
    pub fn since(&self, position: usize) -> &[u8] {
        &self.writer.written()[position..]
    }

    /// Begins the result of a read that has succeeded.
    #[inline]
    pub fn begin(&mut self, read: &Read<'_>) {
        if self.form != ReplyForm::Single {
            write_header(&mut self.writer, read.code(), false, 0);
        }
    }

    /// Appends the result of a read that has failed.
    ///
    /// # Errors
    /// Returns `error` for a single read, where it belongs in the reply header.
    pub fn fail(&mut self, read: &Read<'_>, error: ErrorCode) -> Result<(), ErrorCode> {
        match self.form {
            ReplyForm::Single => return Err(error),
            ReplyForm::ZooKeeper => ResultsWriter::new(&mut self.writer).error(Some(error)),
            ReplyForm::Keeper => write_header(&mut self.writer, read.code(), false, error_code(error)),
        }
        Ok(())
    }

    /// The entries of an ACL.
    pub fn acl(&mut self, acl: &[Acl]) {
        write_acl(&mut self.writer, acl);
    }

    #[inline]
    pub fn stat(&mut self, stat: &Stat) {
        write_stat(&mut self.writer, stat);
    }

    /// The number of elements of a vector, or the length of a string or buffer. `None` is null.
    #[inline]
    pub fn length(&mut self, length: Option<usize>) {
        self.writer.int(length.map_or(-1, |length| i32::try_from(length).unwrap_or(i32::MAX)));
    }

    /// Appends the bytes of a string or buffer, after its [length](Self::length).
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.writer.bytes(bytes);
    }

    /// Terminates the body after the last result.
    pub fn end(&mut self) {
        if self.form != ReplyForm::Single {
            end_results(&mut self.writer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_a_multi_read_in_both_forms() {
        let missing = Read::GetData { path: "/a".into(), watch: false };
        let get = Read::GetData { path: "/b".into(), watch: false };
        let keepers = &[0, 0, 0, 4, 0, 0xff, 0xff, 0xff, 0x9b][..];
        let zookeepers = &[0xff, 0xff, 0xff, 0xff, 0, 0xff, 0xff, 0xff, 0x9b, 0xff, 0xff, 0xff, 0x9b][..];
        for (form, failed) in [(ReplyForm::Keeper, keepers), (ReplyForm::ZooKeeper, zookeepers)] {
            let mut body = Vec::new();
            let mut writer = ReadsWriter::new(&mut body, form);
            writer.fail(&missing, ErrorCode::NoNode).unwrap();
            writer.begin(&get);
            writer.length(Some(1));
            writer.bytes(b"x");
            writer.stat(&Stat::default());
            writer.end();
            let expected = [
                failed,
                &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'x'],
                &[0; 68],
                &[0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff],
            ];
            assert_eq!(body, expected.concat());
        }
    }

    #[test]
    fn the_head_is_that_of_any_other_reply() {
        let mut expected = Vec::new();
        crate::ReplyWriter::begin(&mut expected, Xid(5), Zxid(7), None).int(0);
        assert_eq!(reply_head(Xid(5), Zxid(7), expected.len()), expected[..REPLY_HEAD_BYTES]);
    }
}
