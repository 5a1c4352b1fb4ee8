//! The reads of Keeper's clients.

use std::borrow::Cow;

use super::KeeperOp;
use crate::OpCode;
use crate::jute::{DecodeError, Limits, Reader, Result};
use crate::multi::read_header;

/// One read, alone or in a multiRead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read<'a> {
    /// Stat of a znode, if it exists.
    Exists { path: Cow<'a, str>, watch: bool },
    /// Data and Stat.
    GetData { path: Cow<'a, str>, watch: bool },
    /// The children.
    List(List<'a>),
    /// Paths of all znodes below one, the nearest first. The limit is the largest number of paths.
    ListRecursive { path: Cow<'a, str>, limit: u32 },
}

/// A request for the children of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List<'a> {
    pub form: ListForm,
    pub path: Cow<'a, str>,
    pub watch: bool,
    pub kinds: Kinds,
    pub with_stats: bool,
    pub with_data: bool,
}

/// The list operation, which determines the fields that the reply contains besides the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum ListForm {
    /// getChildren: nothing.
    Names = 8,
    /// getChildren2: the parent's Stat.
    WithStat = 12,
    /// [`KeeperOp::FilteredList`]: the parent's Stat.
    Filtered = 500,
    /// [`KeeperOp::FilteredListWithStatsAndData`]: the parent's Stat, and two vectors.
    WithStatsAndData = 506,
}

/// Filter for the children in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kinds {
    /// All.
    All = 0,
    /// Children that are not ephemeral.
    Persistent = 1,
    /// Ephemeral ones.
    Ephemeral = 2,
}

impl Kinds {
    fn decode(reader: &mut Reader<'_>) -> Result<Self> {
        match reader.byte()? {
            0 => Ok(Kinds::All),
            1 => Ok(Kinds::Persistent),
            2 => Ok(Kinds::Ephemeral),
            other => Err(DecodeError::UnknownValue { field: "list type", value: other.into() }),
        }
    }
}

impl List<'_> {
    /// Whether the reply reveals more about the children than their existence.
    #[inline]
    pub fn tells_of_children(&self) -> bool {
        self.kinds != Kinds::All || self.with_stats || self.with_data
    }
}

impl<'a> Read<'a> {
    /// Decodes the body of a read with this opcode.
    ///
    /// # Errors
    /// [`DecodeError`], also if the operation is none of these reads.
    #[inline]
    pub fn decode(code: i32, reader: &mut Reader<'a>) -> Result<Self> {
        Ok(match (OpCode::from_code(code), KeeperOp::from_code(code)) {
            (Some(OpCode::Exists), _) => Read::Exists { path: reader.string()?, watch: reader.boolean()? },
            (Some(OpCode::GetData), _) => Read::GetData { path: reader.string()?, watch: reader.boolean()? },
            (Some(OpCode::GetChildren), _) => Read::List(List::decode(ListForm::Names, reader)?),
            (Some(OpCode::GetChildren2), _) => Read::List(List::decode(ListForm::WithStat, reader)?),
            (_, Some(KeeperOp::FilteredList)) => Read::List(List::decode(ListForm::Filtered, reader)?),
            (_, Some(KeeperOp::FilteredListWithStatsAndData)) => {
                Read::List(List::decode(ListForm::WithStatsAndData, reader)?)
            }
            (_, Some(KeeperOp::ListRecursive)) => {
                Read::ListRecursive { path: reader.string()?, limit: reader.int()?.cast_unsigned() }
            }
            _ => return Err(DecodeError::OperationNotAllowed(code)),
        })
    }

    /// The code of its operation, which is also the type of its result in a multiRead.
    pub fn code(&self) -> i32 {
        match self {
            Read::Exists { .. } => OpCode::Exists.code(),
            Read::GetData { .. } => OpCode::GetData.code(),
            Read::List(list) => list.form as i32,
            Read::ListRecursive { .. } => KeeperOp::ListRecursive.code(),
        }
    }

    #[inline]
    pub fn path(&self) -> &str {
        match self {
            Read::Exists { path, .. }
            | Read::GetData { path, .. }
            | Read::List(List { path, .. })
            | Read::ListRecursive { path, .. } => path,
        }
    }

    /// Whether its watch flag is set.
    #[inline]
    pub fn wants_watch(&self) -> bool {
        match self {
            Read::Exists { watch, .. } | Read::GetData { watch, .. } | Read::List(List { watch, .. }) => {
                *watch
            }
            Read::ListRecursive { .. } => false,
        }
    }
}

impl<'a> List<'a> {
    fn decode(form: ListForm, reader: &mut Reader<'a>) -> Result<Self> {
        let (path, watch) = (reader.string()?, reader.boolean()?);
        let is_filtered = matches!(form, ListForm::Filtered | ListForm::WithStatsAndData);
        let kinds = if is_filtered { Kinds::decode(reader)? } else { Kinds::All };
        let has_more = form == ListForm::WithStatsAndData;
        let with_stats = has_more && reader.boolean()?;
        let with_data = has_more && reader.boolean()?;
        Ok(List { form, path, watch, kinds, with_stats, with_data })
    }
}

/// The body of a request: one read, or the reads of a multiRead. They are decoded one at a time.
#[derive(Clone, Copy, Debug)]
pub struct Reads<'a> {
    /// The opcode of the request.
    pub code: i32,
    pub body: &'a [u8],
    pub limits: Limits,
}

impl<'a> Reads<'a> {
    /// Returns the read at `offset` and the offset of the next, or `None` after the last. The first read is at 0.
    ///
    /// # Errors
    /// [`DecodeError`], also for a write in a multiRead.
    pub fn at(&self, offset: usize) -> Result<Option<(Read<'a>, usize)>> {
        let reader = &mut Reader::new(self.body.get(offset..).unwrap_or_default(), self.limits);
        let code = if self.code == KeeperOp::MultiRead.code() {
            read_header(reader)?.map(|(code, _)| code)
        } else {
            (offset == 0).then_some(self.code)
        };
        let Some(code) = code else { return Ok(None) };
        let read = Read::decode(code, reader)?;
        Ok(Some((read, self.body.len() - reader.rest().len())))
    }

    /// All reads, up to the first error.
    pub fn iter(self) -> impl Iterator<Item = Result<Read<'a>>> {
        let mut offset = Some(0);
        std::iter::from_fn(move || {
            let found = self.at(offset.take()?).transpose()?;
            Some(found.map(|(read, next)| {
                offset = Some(next);
                read
            }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(op: KeeperOp, body: &[u8]) -> Result<Vec<Read<'_>>> {
        Reads { code: op.code(), body, limits: Limits::default() }.iter().collect()
    }

    #[test]
    fn bytes_of_lists() {
        let list = List {
            form: ListForm::Filtered,
            path: "/a".into(),
            watch: true,
            kinds: Kinds::Ephemeral,
            with_stats: false,
            with_data: false,
        };
        let body = b"\0\0\0\x02/a\x01\x02";
        assert_eq!(decode(KeeperOp::FilteredList, body), Ok(vec![Read::List(list.clone())]));
        let more = List { form: ListForm::WithStatsAndData, with_data: true, ..list };
        let body = b"\0\0\0\x02/a\x01\x02\0\x01";
        assert_eq!(decode(KeeperOp::FilteredListWithStatsAndData, body), Ok(vec![Read::List(more)]));
        let recursive = Read::ListRecursive { path: "/a".into(), limit: u32::MAX };
        assert_eq!(decode(KeeperOp::ListRecursive, b"\0\0\0\x02/a\xff\xff\xff\xff"), Ok(vec![recursive]));
        let unknown = DecodeError::UnknownValue { field: "list type", value: 3 };
        assert_eq!(decode(KeeperOp::FilteredList, b"\0\0\0\x02/a\x01\x03"), Err(unknown));
    }

    #[test]
    fn a_multi_read_holds_every_read_and_no_write() {
        let item =
            |code: i32, body: &[u8]| [&code.to_be_bytes()[..], &[0, 0xff, 0xff, 0xff, 0xff], body].concat();
        let end = [0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff];
        let plain = b"\0\0\0\x02/a\x01";
        let body = [3, 4, 8, 12].map(|code| item(code, plain)).concat();
        let body = [&body[..], &item(500, b"\0\0\0\x02/a\0\0"), &item(507, b"\0\0\0\x02/a\0\0\0\x07"), &end]
            .concat();
        let reads = decode(KeeperOp::MultiRead, &body).unwrap();
        assert_eq!(reads.iter().map(Read::code).collect::<Vec<_>>(), [3, 4, 8, 12, 500, 507]);
        assert!(reads.iter().all(|read| read.path() == "/a"));
        assert_eq!(decode(KeeperOp::MultiRead, &item(2, plain)), Err(DecodeError::OperationNotAllowed(2)));
        for length in 0..body.len() {
            assert!(decode(KeeperOp::MultiRead, &body[..length]).is_err(), "{length}");
        }
    }
}
