//! Reads the body of setWatches and setWatches2 as it arrives. A client that watches a million znodes names them all in
//! one request.

use std::borrow::Cow;

use ostler_types::Zxid;

use crate::OpCode;
use crate::jute::{DecodeError, Limits, Reader, Result};

/// A list of watches in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchList {
    /// From getData, and from exists on existing znodes.
    Data,
    /// From exists on missing znodes.
    Exist,
    /// From getChildren.
    Child,
    /// Persistent.
    Persistent,
    /// Persistent and recursive.
    PersistentRecursive,
}

impl WatchList {
    /// In the order of the body. setWatches has only the first three.
    const ALL: [WatchList; 5] = [
        WatchList::Data,
        WatchList::Exist,
        WatchList::Child,
        WatchList::Persistent,
        WatchList::PersistentRecursive,
    ];
}

/// Reads the watches of one request one by one.
///
/// ```
/// # use ostler_types::{Xid, Zxid};
/// # use ostler_wire::{Limits, Request, RequestHeader, SetWatches, frame};
/// use ostler_wire::{OpCode, SetWatchesReader, WatchList};
///
/// # let watches = SetWatches { relative_zxid: Zxid(7), data: vec!["/a".into()], ..SetWatches::default() };
/// # let mut frame = Vec::new();
/// # Request::SetWatches(watches).encode(Xid::SET_WATCHES, &mut frame);
/// # let body = &frame[frame::LENGTH_BYTES + RequestHeader::BYTES..];
/// let mut reader = SetWatchesReader::new(OpCode::SetWatches, body.len(), Limits::default());
/// // The rest of a path may not have arrived yet.
/// let (mut begun, mut whole) = (&body[..15], &body[..18]);
/// assert_eq!(reader.next(&mut begun)?, None);
/// whole = &whole[15 - begun.len()..];
/// assert_eq!(reader.next(&mut whole)?, Some((WatchList::Data, "/a".into())));
/// assert_eq!(reader.relative_zxid(), Zxid(7));
/// # Ok::<_, ostler_wire::DecodeError>(())
/// ```
#[derive(Debug)]
pub struct SetWatchesReader {
    limits: Limits,
    /// Number of unread bytes of the body.
    left: usize,
    relative_zxid: Option<Zxid>,
    lists: &'static [WatchList],
    /// Number of unread paths of the current list, once it is known.
    paths: Option<i32>,
}

impl SetWatchesReader {
    /// A reader for a body of `len` bytes. `op` must be setWatches or setWatches2.
    pub fn new(op: OpCode, len: usize, limits: Limits) -> SetWatchesReader {
        let lists = if op == OpCode::SetWatches2 { &WatchList::ALL[..] } else { &WatchList::ALL[..3] };
        SetWatchesReader { limits, left: len, relative_zxid: None, lists, paths: None }
    }

    /// The newest transaction that the client had seen. It is known before the first watch.
    pub fn relative_zxid(&self) -> Zxid {
        self.relative_zxid.unwrap_or_default()
    }

    /// Whether all watches have been read. The body may have further bytes, which have no meaning: see
    /// [`left`](Self::left).
    pub fn is_done(&self) -> bool {
        self.lists.is_empty()
    }

    /// Number of unread bytes of the body.
    pub fn left(&self) -> usize {
        self.left
    }

    /// Consumes the next watch from the front of `available`. Returns `None` if more bytes are needed or all watches
    /// have been read. Call again with the bytes left in `available` plus newly received ones.
    ///
    /// # Errors
    /// The same as [`Request::decode`](crate::Request::decode) for such a body.
    pub fn next<'a>(&mut self, available: &mut &'a [u8]) -> Result<Option<(WatchList, Cow<'a, str>)>> {
        while let Some(&list) = self.lists.first() {
            if self.relative_zxid.is_none() {
                let Some(zxid) = self.read(available, Reader::long)? else { return Ok(None) };
                self.relative_zxid = Some(Zxid(zxid));
            }
            match self.paths {
                None => match self.read(available, Reader::int)? {
                    None => return Ok(None),
                    Some(-1) => return Err(DecodeError::NullVector),
                    count => self.paths = count,
                },
                Some(..=0) => {
                    self.paths = None;
                    self.lists = &self.lists[1..];
                }
                Some(paths) => {
                    let Some(path) = self.read(available, Reader::string)? else { return Ok(None) };
                    self.paths = Some(paths - 1);
                    return Ok(Some((list, path)));
                }
            }
        }
        Ok(None)
    }

    /// Takes a field from the front of `available`, if it is complete.
    fn read<'a, T>(
        &mut self,
        available: &mut &'a [u8],
        field: impl FnOnce(&mut Reader<'a>) -> Result<T>,
    ) -> Result<Option<T>> {
        let arrived = available.len().min(self.left);
        let mut reader = Reader::new(&available[..arrived], self.limits);
        match field(&mut reader) {
            Ok(value) => {
                let taken = arrived - reader.rest().len();
                *available = &available[taken..];
                self.left -= taken;
                Ok(Some(value))
            }
            Err(DecodeError::Truncated { missing }) if missing <= self.left - arrived => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::Xid;
    use proptest::prelude::*;

    use super::*;
    use crate::{Request, RequestHeader, SetWatches, frame};

    type Watches = Vec<(WatchList, String)>;

    /// Reads a body that arrives in pieces of `size` bytes. Returns all its watches, and the number of bytes left.
    fn read(op: OpCode, body: &[u8], size: usize) -> Result<(Zxid, Watches, usize)> {
        let mut reader = SetWatchesReader::new(op, body.len(), Limits::default());
        let (mut kept, mut watches) = (Vec::new(), Vec::new());
        for piece in body.chunks(size) {
            kept.extend_from_slice(piece);
            let mut available = &kept[..];
            while let Some((list, path)) = reader.next(&mut available)? {
                watches.push((list, path.into_owned()));
            }
            kept = available.to_vec();
        }
        assert_eq!(reader.left(), kept.len());
        assert!(reader.is_done());
        Ok((reader.relative_zxid(), watches, kept.len()))
    }

    proptest! {
        #[test]
        fn a_body_reads_the_same_in_any_pieces(
            zxid: i64,
            lists in prop::array::uniform5(prop::collection::vec("/[a-z/é]{0,20}", 0..5)),
            is_second: bool,
            size in 1usize..60,
        ) {
            let [data, exist, child, persistent, persistent_recursive] = lists.clone().map(
                |paths| paths.into_iter().map(Cow::from).collect::<Vec<_>>()
            );
            let one_shot = SetWatches { relative_zxid: Zxid(zxid), data, exist, child };
            let request = if is_second {
                Request::SetWatches2 { one_shot, persistent, persistent_recursive }
            } else {
                Request::SetWatches(one_shot)
            };
            let mut bytes = Vec::new();
            request.encode(Xid::SET_WATCHES, &mut bytes);
            let body = &bytes[frame::LENGTH_BYTES + RequestHeader::BYTES..];
            let count = if is_second { 5 } else { 3 };
            let expected: Vec<_> = WatchList::ALL[..count]
                .iter()
                .zip(lists)
                .flat_map(|(&list, paths)| paths.into_iter().map(move |path| (list, path)))
                .collect();
            prop_assert_eq!(read(request.op(), body, size), Ok((Zxid(zxid), expected, 0)));
        }
    }

    #[test]
    fn an_invalid_body_is_refused_as_soon_as_possible() {
        let begin = [0; 8];
        for (rest, error) in [
            (&b"\xff\xff\xff\xff"[..], DecodeError::NullVector),
            (b"\0\0\0\x01\xff\xff\xff\xff", DecodeError::NullString),
            (b"\0\0\0\x01\x7f\xff\xff\xff", DecodeError::FieldLength(i32::MAX)),
            // The path has five bytes, but the frame has only one of them.
            (b"\0\0\0\x01\0\0\0\x05/", DecodeError::Truncated { missing: 4 }),
            (b"\0\0\0\0\0\0\0\0", DecodeError::Truncated { missing: 4 }),
        ] {
            let body = [&begin[..], rest].concat();
            assert_eq!(read(OpCode::SetWatches, &body, 100), Err(error), "{rest:?}");
        }
        let with_more = [&begin[..], &[0; 12], b"more"].concat();
        assert_eq!(read(OpCode::SetWatches, &with_more, 3), Ok((Zxid(0), vec![], 4)));
    }
}
