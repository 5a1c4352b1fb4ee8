//! The format in which the super user's client restores a subtree (protocol, "Restoring a subtree"). The steps of
//! one restore may exceed the request size limit, so the client first uploads them in pieces as znodes, then sends the
//! path of those pieces.

use std::borrow::Cow;

use ostler_types::{NodeKind, Zxid};

use crate::jute::{DecodeError, Limits, Reader, Result, Writer};
use crate::request::{AclEntry, write_acl};

/// setData on this path applies the steps. The data is the common path prefix of the pieces.
pub const PATH: &str = "/zookeeper/ostler/restore";
/// The version of that setData if a step sets a counter near its end. The leader then keeps the following writes from wrapping it.
pub const HIGH_COUNTERS: i32 = 1;
/// The pieces are in a container whose path is this prefix and a random suffix.
pub const PIECES: &str = "/zookeeper/restore";
/// Maximum number of steps in one restore. Applying them takes about a tenth of a second, during which the server
/// applies nothing else and sends no heartbeats to its peers. All servers must validate a restore identically, so
/// changing the limit requires a new feature level.
pub const MOST_STEPS: usize = 50_000;
/// Maximum total size of the pieces in bytes. The constraints of [`MOST_STEPS`] apply here too.
pub const MOST_BYTES: usize = 64 << 20;

const VERSION: i32 = 1;

mod kind {
    pub(super) const CREATE: u8 = 1;
    pub(super) const SET_DATA: u8 = 2;
    pub(super) const SET_ACL: u8 = 3;
    pub(super) const DELETE: u8 = 4;
    pub(super) const COUNT: u8 = 5;
}

/// An action on one znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step<'a> {
    pub path: Cow<'a, str>,
    pub act: Act<'a>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act<'a> {
    /// Create the znode with its original metadata. Times are Unix milliseconds.
    Create {
        data: Option<&'a [u8]>,
        acl: Vec<AclEntry<'a>>,
        kind: NodeKind,
        version: i32,
        aversion: i32,
        ctime: i64,
        mtime: i64,
    },
    /// Replace the data if the mzxid is `seen`, and raise the version to at least `version`.
    SetData { data: Option<&'a [u8]>, seen: Zxid, version: i32 },
    /// Replace the ACL if the czxid is `created` and the aversion is `seen`, and raise the aversion to at least
    /// `aversion`.
    SetAcl { acl: Vec<AclEntry<'a>>, created: Zxid, seen: i32, aversion: i32 },
    /// Delete the znode if its mzxid is `seen`.
    Delete { seen: Zxid },
    /// Raise the next sequence number for children to at least `next`.
    Count { next: i32 },
}

/// The path of a piece.
pub fn piece(begin: &str, number: usize) -> String {
    format!("{begin}{number}")
}

/// Encodes the steps. The caller splits the result into pieces.
pub fn encode(steps: &[Step<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut writer = Writer::new(&mut out);
    writer.int(VERSION);
    writer.vector(steps, |writer, step| step.write(writer));
    out
}

/// # Errors
/// [`DecodeError`], also for another version, for more than [`MOST_STEPS`], and if a piece is missing.
pub fn decode(bytes: &[u8]) -> Result<Vec<Step<'_>>> {
    let (_, mut reader) = begin(bytes)?;
    reader.vector(Step::read)
}

/// Returns the number of steps, which is stored in the first piece.
///
/// # Errors
/// As for [`decode`].
pub fn count(first: &[u8]) -> Result<usize> {
    begin(first).map(|(count, _)| count)
}

/// Returns the number of steps and a reader positioned at that count.
fn begin(bytes: &[u8]) -> Result<(usize, Reader<'_>)> {
    let mut reader = Reader::new(bytes, Limits { max_field_bytes: usize::MAX });
    let version = reader.int()?;
    if version != VERSION {
        return Err(DecodeError::UnknownValue { field: "version", value: version });
    }
    let value = reader.clone().int()?;
    let count = usize::try_from(value).ok().filter(|&count| count <= MOST_STEPS);
    let count = count.ok_or(DecodeError::UnknownValue { field: "number of steps", value })?;
    Ok((count, reader))
}

impl<'a> Step<'a> {
    fn write(&self, writer: &mut Writer<'_>) {
        let kind = match self.act {
            Act::Create { .. } => kind::CREATE,
            Act::SetData { .. } => kind::SET_DATA,
            Act::SetAcl { .. } => kind::SET_ACL,
            Act::Delete { .. } => kind::DELETE,
            Act::Count { .. } => kind::COUNT,
        };
        writer.bytes(&[kind]);
        writer.string(&self.path);
        match &self.act {
            Act::Create { data, acl, kind, version, aversion, ctime, mtime } => {
                writer.nullable_buffer(*data);
                write_acl(writer, Some(acl));
                writer.long(match kind {
                    NodeKind::Plain => 0,
                    NodeKind::Container => -1,
                    NodeKind::Ttl(ttl_ms) => *ttl_ms,
                });
                writer.int(*version);
                writer.int(*aversion);
                writer.long(*ctime);
                writer.long(*mtime);
            }
            Act::SetData { data, seen, version } => {
                writer.nullable_buffer(*data);
                writer.long(seen.0);
                writer.int(*version);
            }
            Act::SetAcl { acl, created, seen, aversion } => {
                write_acl(writer, Some(acl));
                writer.long(created.0);
                writer.int(*seen);
                writer.int(*aversion);
            }
            Act::Delete { seen } => writer.long(seen.0),
            Act::Count { next } => writer.int(*next),
        }
    }

    fn read(reader: &mut Reader<'a>) -> Result<Step<'a>> {
        let (kind, path) = (reader.byte()?, reader.string()?);
        let act = match kind {
            kind::CREATE => Act::Create {
                data: reader.buffer()?,
                acl: reader.vector(AclEntry::decode)?,
                kind: match reader.long()? {
                    0 => NodeKind::Plain,
                    -1 => NodeKind::Container,
                    ttl_ms => NodeKind::Ttl(ttl_ms),
                },
                version: reader.int()?,
                aversion: reader.int()?,
                ctime: reader.long()?,
                mtime: reader.long()?,
            },
            kind::SET_DATA => {
                Act::SetData { data: reader.buffer()?, seen: Zxid(reader.long()?), version: reader.int()? }
            }
            kind::SET_ACL => Act::SetAcl {
                acl: reader.vector(AclEntry::decode)?,
                created: Zxid(reader.long()?),
                seen: reader.int()?,
                aversion: reader.int()?,
            },
            kind::DELETE => Act::Delete { seen: Zxid(reader.long()?) },
            kind::COUNT => Act::Count { next: reader.int()? },
            other => return Err(DecodeError::UnknownValue { field: "kind of step", value: other.into() }),
        };
        Ok(Step { path, act })
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::open_acl;

    use super::*;

    fn step(path: &str, act: Act<'static>) -> Step<'static> {
        Step { path: path.to_owned().into(), act }
    }

    #[test]
    fn steps_read_back_as_written_and_cut_anywhere_they_are_an_error() {
        let acl = || {
            vec![AclEntry { perms: open_acl()[0].perms, scheme: Some("ip".into()), id: Some("::1".into()) }]
        };
        let create =
            |kind| Act::Create { data: None, acl: acl(), kind, version: 1, aversion: 2, ctime: 3, mtime: 4 };
        let steps = [
            step("/a", create(NodeKind::Plain)),
            step("/a/b", create(NodeKind::Container)),
            step("/a/c", create(NodeKind::Ttl(5))),
            step("/a", Act::SetData { data: Some(b"x"), seen: Zxid(6), version: -7 }),
            step("/a", Act::SetAcl { acl: acl(), created: Zxid(8), seen: 9, aversion: 10 }),
            step("/a/b", Act::Delete { seen: Zxid(11) }),
            step("/a", Act::Count { next: 12 }),
        ];
        let bytes = encode(&steps);
        assert_eq!(decode(&bytes).unwrap(), steps);
        assert_eq!(count(&bytes[..8]), Ok(steps.len()));
        for end in 0..bytes.len() {
            assert!(decode(&bytes[..end]).is_err(), "{end} of {}", bytes.len());
        }
    }

    /// The log refers to pieces, so a restart reads them as they were written.
    #[test]
    fn bytes_do_not_change() {
        let bytes = encode(&[step("/a", Act::Delete { seen: Zxid(258) })]);
        assert_eq!(bytes, b"\0\0\0\x01\0\0\0\x01\x04\0\0\0\x02/a\0\0\0\0\0\0\x01\x02");
        let other = [&[0u8, 0, 0, 2][..], &bytes[4..]].concat();
        assert_eq!(decode(&other), Err(DecodeError::UnknownValue { field: "version", value: 2 }));
    }

    #[test]
    fn too_much_is_refused_at_once() {
        let bytes = [&VERSION.to_be_bytes()[..], &(MOST_STEPS as i32 + 1).to_be_bytes()].concat();
        let error = DecodeError::UnknownValue { field: "number of steps", value: MOST_STEPS as i32 + 1 };
        assert_eq!(decode(&bytes), Err(error));
    }
}
