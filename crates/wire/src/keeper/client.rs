//! Client side: encodes requests, and decodes the one reply format that ZooKeeper lacks.

use ostler_types::{Stat, Xid};

use super::{Feature, KeeperOp, List, ListForm, Read, Writes};
use crate::frame;
use crate::header::RequestHeader;
use crate::jute::{DecodeError, Limits, Reader, Result, Writer};
use crate::multi::{end_results, write_request_header};
use crate::response::{read_stat, read_strings};

/// Whether the data of a server's [`FEATURE_FLAGS`](super::FEATURE_FLAGS) includes this feature.
pub fn has_feature(flags: &[u8], feature: Feature) -> bool {
    let number = usize::from(feature as u8);
    flags.get(number / 8).is_some_and(|byte| byte & (0x80 >> (number % 8)) != 0)
}

fn encode(code: i32, out: &mut Vec<u8>, body: impl FnOnce(&mut Writer<'_>)) {
    frame::write(out, |writer| {
        // The client fills in the xid when it sends the frame.
        RequestHeader { xid: Xid(0), op: code }.write(writer);
        body(writer);
    });
}

impl Read<'_> {
    /// Appends the frame of a request for this read alone.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self.code(), out, |writer| self.write(writer));
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.string(self.path());
        match self {
            Read::Exists { watch, .. } | Read::GetData { watch, .. } => writer.boolean(*watch),
            Read::List(List { form, watch, kinds, with_stats, with_data, .. }) => {
                writer.boolean(*watch);
                if matches!(form, ListForm::Filtered | ListForm::WithStatsAndData) {
                    writer.bytes(&[*kinds as u8]);
                }
                if *form == ListForm::WithStatsAndData {
                    writer.boolean(*with_stats);
                    writer.boolean(*with_data);
                }
            }
            Read::ListRecursive { limit, .. } => writer.int(limit.cast_signed()),
        }
    }
}

/// Appends the frame of a multiRead.
pub fn encode_reads(reads: &[Read<'_>], out: &mut Vec<u8>) {
    encode(KeeperOp::MultiRead.code(), out, |writer| {
        for read in reads {
            write_request_header(writer, read.code());
            read.write(writer);
        }
        end_results(writer);
    });
}

impl Writes<'_> {
    /// Appends the frame of the request.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let code = match self {
            Writes::One(write) => write.op().code(),
            Writes::Multi(_) => KeeperOp::Multi.code(),
        };
        let mut body = Vec::new();
        self.encode_body(&mut body);
        encode(code, out, |writer| writer.bytes(&body));
    }
}

/// The reply to a [`List`] with Stats or data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Children {
    pub names: Vec<String>,
    /// The parent's Stat.
    pub stat: Stat,
    /// One Stat per name, or empty if not requested.
    pub stats: Vec<Stat>,
    /// One value per name, or empty if not requested.
    pub data: Vec<Option<Vec<u8>>>,
}

impl Children {
    /// Decodes the body of the reply.
    ///
    /// # Errors
    /// [`DecodeError`], also if there are Stats or data for some of the names only.
    pub fn decode(body: &[u8]) -> Result<Self> {
        // Servers do not limit their replies. The client limits the frame.
        let reader = &mut Reader::new(body, Limits { max_field_bytes: usize::MAX });
        let children = Children {
            names: read_strings(reader)?,
            stat: read_stat(reader)?,
            stats: reader.vector(read_stat)?,
            data: reader.vector(|reader| Ok(reader.buffer()?.map(<[u8]>::to_vec)))?,
        };
        for (field, count) in
            [("number of Stats", children.stats.len()), ("number of data", children.data.len())]
        {
            if count != 0 && count != children.names.len() {
                return Err(DecodeError::UnknownValue { field, value: count as i32 });
            }
        }
        Ok(children)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{AnyWrite, Kinds, Reads, ReadsWriter, ReplyForm, Write, feature_flags};
    use super::*;
    use crate::multi::WriteOp;

    const BODY_AT: usize = frame::LENGTH_BYTES + RequestHeader::BYTES;

    fn decode_reads(op: KeeperOp, body: &[u8]) -> Result<Vec<Read<'_>>> {
        Reads { code: op.code(), body, limits: Limits::default() }.iter().collect()
    }

    fn list(form: ListForm) -> List<'static> {
        let has_more = form == ListForm::WithStatsAndData;
        let kinds =
            if matches!(form, ListForm::Names | ListForm::WithStat) { Kinds::All } else { Kinds::Ephemeral };
        List { form, path: "/a".into(), watch: true, kinds, with_stats: has_more, with_data: false }
    }

    #[test]
    fn servers_read_what_clients_write() {
        let reads = [
            Read::Exists { path: "/a".into(), watch: false },
            Read::GetData { path: "/b".into(), watch: true },
            Read::List(list(ListForm::Names)),
            Read::List(list(ListForm::WithStat)),
            Read::List(list(ListForm::Filtered)),
            Read::List(list(ListForm::WithStatsAndData)),
            Read::ListRecursive { path: "/c".into(), limit: u32::MAX },
        ];
        for read in &reads {
            let Some(op) = KeeperOp::from_code(read.code()) else { continue };
            let mut out = Vec::new();
            read.encode(&mut out);
            assert_eq!(out[8..BODY_AT], read.code().to_be_bytes());
            assert_eq!(decode_reads(op, &out[BODY_AT..]), Ok(vec![read.clone()]));
        }
        let mut out = Vec::new();
        encode_reads(&reads, &mut out);
        assert_eq!(decode_reads(KeeperOp::MultiRead, &out[BODY_AT..]), Ok(reads.into()));

        let check = AnyWrite::Keeper(Write::CheckNotExists { path: "/a".into(), version: -1 });
        let delete = AnyWrite::ZooKeeper(WriteOp::Delete { path: "/b".into(), version: 3 });
        let writes = Writes::Multi(vec![check, delete]);
        let mut out = Vec::new();
        writes.encode(&mut out);
        assert_eq!(Writes::decode(KeeperOp::Multi, &out[BODY_AT..], Limits::default()), Ok(writes));
    }

    #[test]
    fn clients_read_what_servers_write() {
        let stat = |version| Stat { version, ..Stat::default() };
        let mut body = Vec::new();
        let mut writer = ReadsWriter::new(&mut body, ReplyForm::Single);
        writer.length(Some(2));
        for name in [b"x", b"y"] {
            writer.length(Some(1));
            writer.bytes(name);
        }
        writer.stat(&stat(3));
        writer.length(Some(2));
        writer.stat(&stat(1));
        writer.stat(&stat(2));
        writer.length(Some(0));
        let mut expected = Children {
            names: vec!["x".to_owned(), "y".to_owned()],
            stat: stat(3),
            stats: vec![stat(1), stat(2)],
            data: vec![],
        };
        assert_eq!(Children::decode(&body), Ok(expected.clone()));
        expected.stats.pop();
        let mut cut = body.clone();
        // One Stat fewer than there are names.
        let stats_at = cut.len() - 4 - 2 * 68 - 4;
        cut[stats_at + 3] = 1;
        cut.drain(stats_at + 4..stats_at + 4 + 68);
        let error = DecodeError::UnknownValue { field: "number of Stats", value: 1 };
        assert_eq!(Children::decode(&cut), Err(error));
    }

    #[test]
    fn features_are_found_where_servers_put_them() {
        let flags = feature_flags([Feature::RemoveRecursive, Feature::GetChildrenRecursive]);
        assert!(
            has_feature(&flags, Feature::RemoveRecursive)
                && has_feature(&flags, Feature::GetChildrenRecursive)
        );
        assert!(!has_feature(&flags, Feature::FilteredList) && !has_feature(&flags, Feature::TryRemove));
        assert!(
            !has_feature(&flags[..1], Feature::GetChildrenRecursive) && !has_feature(&[], Feature::MultiRead)
        );
    }
}
