//! Public items of release 0.2.0 that Ostler no longer uses. They are hidden from the documentation, and kept so that
//! programs written against that release still compile.

use std::borrow::Cow;

use ostler_types::{Stat, Xid, Zxid};

use crate::ReplyWriter;
use crate::jute::{Limits, Result, Writer};
use crate::keeper::{KeeperOp, List, ListForm, REPLY_HEAD_BYTES, Read, Reads, reply_head};
use crate::multi::{ResultsWriter, end_results, write_header};
use crate::response::write_stat;

/// Decodes the body of a request for `op`: one read, or the reads of a multiRead. Superseded by [`Reads`].
///
/// # Errors
/// [`DecodeError`](crate::DecodeError), also for a write in a multiRead.
#[doc(hidden)]
pub fn decode_reads(op: KeeperOp, body: &[u8], limits: Limits) -> Result<Vec<Read<'_>>> {
    Reads { code: op.code(), body, limits }.iter().collect()
}

impl Read<'_> {
    /// Copies the path, so that the read no longer borrows from its frame.
    #[doc(hidden)]
    pub fn into_owned(self) -> Read<'static> {
        let owned = |path: Cow<'_, str>| Cow::Owned(path.into_owned());
        match self {
            Read::Exists { path, watch } => Read::Exists { path: owned(path), watch },
            Read::GetData { path, watch } => Read::GetData { path: owned(path), watch },
            Read::List(List { form, path, watch, kinds, with_stats, with_data }) => {
                Read::List(List { form, path: owned(path), watch, kinds, with_stats, with_data })
            }
            Read::ListRecursive { path, limit } => Read::ListRecursive { path: owned(path), limit },
        }
    }
}

impl ResultsWriter<'_, '_> {
    /// Returns the size in bytes of the results written so far. The size of the request does not bound it: many small
    /// reads may name the same large znode.
    #[doc(hidden)]
    pub fn written(&self) -> usize {
        self.writer.len() - self.start
    }
}

/// Builds a reply to getChildren or getChildren2 one name at a time, and fills in the header last.
#[doc(hidden)]
#[derive(Debug)]
pub struct ChildrenReply {
    frame: Vec<u8>,
    count: i32,
}

impl ChildrenReply {
    /// Size of the length field, the header and the number of names.
    const HEAD_BYTES: usize = REPLY_HEAD_BYTES + size_of::<i32>();

    pub fn new() -> Self {
        ChildrenReply { frame: vec![0; Self::HEAD_BYTES], count: 0 }
    }

    pub fn push(&mut self, name: &str) {
        Writer::new(&mut self.frame).string(name);
        self.count = self.count.saturating_add(1);
    }

    /// Reserves memory for a total of `names` names, estimating their length from the names pushed so far.
    pub fn expect(&mut self, names: usize) {
        let so_far = usize::try_from(self.count).unwrap_or_default().max(1);
        let expected = (self.frame.len() / so_far + 1).saturating_mul(names);
        self.frame.reserve(expected.saturating_sub(self.frame.len()));
    }

    /// Returns the complete frame: a reply to getChildren2 if `stat` is given, otherwise to getChildren.
    pub fn finish(mut self, xid: Xid, zxid: Zxid, stat: Option<&Stat>) -> Vec<u8> {
        let mut head = Vec::with_capacity(Self::HEAD_BYTES);
        ReplyWriter::begin(&mut head, xid, zxid, None).int(self.count);
        self.frame[..Self::HEAD_BYTES].copy_from_slice(&head);
        let mut writer = ReplyWriter::resume(&mut self.frame);
        if let Some(stat) = stat {
            writer.stat(stat);
        }
        drop(writer);
        self.frame
    }
}

impl Default for ChildrenReply {
    fn default() -> Self {
        ChildrenReply::new()
    }
}

/// Builds a reply to Keeper's reads one result at a time, and fills in the header last. Superseded by
/// [`ReadsWriter`](crate::keeper::ReadsWriter).
#[doc(hidden)]
#[derive(Debug)]
pub struct ReadsReply {
    frame: Vec<u8>,
    is_multi: bool,
}

impl ReadsReply {
    /// Begins the reply to a multiRead, or to a single read.
    pub fn new(is_multi: bool) -> Self {
        ReadsReply { frame: vec![0; REPLY_HEAD_BYTES], is_multi }
    }

    /// Returns the current size in bytes. The size of the request does not bound it.
    pub fn len(&self) -> usize {
        self.frame.len()
    }

    /// Whether no result has been appended yet.
    pub fn is_empty(&self) -> bool {
        self.frame.len() == REPLY_HEAD_BYTES
    }

    /// Begins the result of a read. Unlike in ZooKeeper, a failed read has the type of its request and no body.
    fn begin(&mut self, read: &Read<'_>, err: i32) -> Writer<'_> {
        let mut writer = Writer::new(&mut self.frame);
        if self.is_multi {
            write_header(&mut writer, read.code(), false, err);
        }
        writer
    }

    /// Appends a read of a multiRead that failed with this [code](crate::keeper::error_code).
    pub fn error(&mut self, read: &Read<'_>, err: i32) {
        self.begin(read, err);
    }

    /// Appends the result of exists.
    pub fn stat(&mut self, read: &Read<'_>, stat: &Stat) {
        write_stat(&mut self.begin(read, 0), stat);
    }

    /// Appends the result of getData.
    pub fn data_and_stat(&mut self, read: &Read<'_>, data: Option<&[u8]>, stat: &Stat) {
        let mut writer = self.begin(read, 0);
        writer.nullable_buffer(data);
        write_stat(&mut writer, stat);
    }

    /// Appends the result of a list; `stat` is the parent's.
    pub fn list(&mut self, read: &Read<'_>, form: ListForm, body: &ListBody, stat: &Stat) {
        let mut writer = self.begin(read, 0);
        body.names.write(&mut writer);
        if form != ListForm::Names {
            write_stat(&mut writer, stat);
        }
        if form == ListForm::WithStatsAndData {
            body.stats.write(&mut writer);
            body.data.write(&mut writer);
        }
    }

    /// Appends the result of a recursive list.
    pub fn paths(&mut self, read: &Read<'_>, paths: &[String]) {
        self.begin(read, 0).vector(paths, |writer, path| writer.string(path));
    }

    /// Returns the complete frame.
    ///
    /// # Panics
    /// If the reply exceeds 2 GiB.
    pub fn finish(mut self, xid: Xid, zxid: Zxid) -> Vec<u8> {
        if self.is_multi {
            end_results(&mut Writer::new(&mut self.frame));
        }
        let head = reply_head(xid, zxid, self.frame.len());
        self.frame[..REPLY_HEAD_BYTES].copy_from_slice(&head);
        self.frame
    }
}

/// Collects the children for [`ReadsReply::list`]. Their names, Stats and data are separate vectors in the reply.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct ListBody {
    names: EncodedVector,
    stats: EncodedVector,
    data: EncodedVector,
}

impl ListBody {
    /// Adds a child, with the fields that `list` requests.
    pub fn push(&mut self, list: &List<'_>, name: &str, stat: impl FnOnce() -> Stat, data: Option<&[u8]>) {
        self.names.begin_element().string(name);
        if list.with_stats {
            write_stat(&mut self.stats.begin_element(), &stat());
        }
        if list.with_data {
            self.data.begin_element().nullable_buffer(data);
        }
    }

    /// Returns the current size in bytes.
    pub fn len(&self) -> usize {
        self.names.bytes.len() + self.stats.bytes.len() + self.data.bytes.len()
    }

    /// Whether no child has been added yet.
    pub fn is_empty(&self) -> bool {
        self.names.count == 0
    }
}

/// A jute vector whose elements are already encoded.
#[derive(Debug, Default)]
struct EncodedVector {
    count: i32,
    bytes: Vec<u8>,
}

impl EncodedVector {
    fn begin_element(&mut self) -> Writer<'_> {
        self.count += 1;
        Writer::new(&mut self.bytes)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.int(self.count);
        writer.bytes(&self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keeper::{Kinds, encode_reads};
    use crate::{RequestHeader, frame};

    #[test]
    fn bytes_of_a_multi_read() {
        let exists = Read::Exists { path: "/a".into(), watch: false };
        let get = Read::GetData { path: "/b".into(), watch: false };
        let mut reply = ReadsReply::new(true);
        reply.error(&exists, -101);
        reply.data_and_stat(&get, Some(b"x"), &Stat::default());
        let expected = [
            &[0, 0, 0, 16 + 9 + 9 + 5 + 68 + 9, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0][..],
            &[0, 0, 0, 3, 0, 0xff, 0xff, 0xff, 0x9b],
            &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'x'],
            &[0; 68],
            &[0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff],
        ]
        .concat();
        assert_eq!(reply.finish(Xid(1), Zxid(2)), expected);
    }

    #[test]
    fn bytes_of_a_list_with_data() {
        let list = List {
            form: ListForm::WithStatsAndData,
            path: "/".into(),
            watch: false,
            kinds: Kinds::All,
            with_stats: false,
            with_data: true,
        };
        let mut body = ListBody::default();
        body.push(&list, "a", Stat::default, Some(b"12"));
        body.push(&list, "b", Stat::default, None);
        let mut reply = ReadsReply::new(false);
        reply.list(&Read::List(list), ListForm::WithStatsAndData, &body, &Stat::default());
        let frame = reply.finish(Xid(1), Zxid(2));
        let names = b"\0\0\0\x02\0\0\0\x01a\0\0\0\x01b";
        let stats_and_data = b"\0\0\0\0\0\0\0\x02\0\0\0\x0212\xff\xff\xff\xff";
        assert_eq!(frame[20..], [&names[..], &[0; 68], stats_and_data].concat());
    }

    #[test]
    fn names_added_one_by_one_make_the_same_reply() {
        let names = ["a", "", "\u{e9}"];
        let stat = Stat { num_children: 3, ..Stat::default() };
        for stat in [None, Some(&stat)] {
            let mut expected = Vec::new();
            let mut writer = ReplyWriter::begin(&mut expected, Xid(5), Zxid(7), None);
            writer.strings(names);
            stat.into_iter().for_each(|stat| writer.stat(stat));
            drop(writer);
            let mut reply = ChildrenReply::new();
            for name in names {
                reply.push(name);
                reply.expect(3);
            }
            assert_eq!(reply.finish(Xid(5), Zxid(7), stat), expected);
        }
    }

    #[test]
    fn results_are_counted_without_the_bytes_before_them() {
        let mut out = b"before".to_vec();
        ReplyWriter::begin(&mut out, Xid(1), Zxid(2), None).multi(|results| {
            assert_eq!(results.written(), 0);
            results.error(None);
            assert_eq!(results.written(), 13);
            results.get_data(Some(b"1234"), &Stat::default());
            assert_eq!(results.written(), 13 + 9 + 4 + 4 + 68);
        });
    }

    #[test]
    fn decoded_reads_outlive_their_frame() {
        let reads = [
            Read::Exists { path: "/a".into(), watch: true },
            Read::ListRecursive { path: "/b".into(), limit: 7 },
        ];
        let mut request = Vec::new();
        encode_reads(&reads, &mut request);
        let body = &request[frame::LENGTH_BYTES + RequestHeader::BYTES..];
        let decoded = decode_reads(KeeperOp::MultiRead, body, Limits::default()).unwrap();
        let owned: Vec<_> = decoded.into_iter().map(Read::into_owned).collect();
        drop(request);
        assert_eq!(owned, reads);
    }
}
