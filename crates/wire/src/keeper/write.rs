//! The writes of Keeper's clients.

use std::borrow::Cow;

use ostler_types::Stat;

use super::KeeperOp;
use crate::jute::{DecodeError, Limits, Reader, Result, Writer};
use crate::multi::{self, WriteOp, read_header, write_request_header};
use crate::request::{AclEntry, Create, CreateForm};
use crate::response::{read_stat, write_stat};

/// A write that only Keeper has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    /// Fail if the znode exists in this version; -1 is any.
    CheckNotExists { path: Cow<'a, str>, version: i32 },
    /// create, unless the znode exists. Its form is [`CreateForm::Create`].
    CreateIfNotExists(Create<'a>),
    /// Delete a znode and everything below it, unless these are more znodes than the limit.
    RemoveRecursive { path: Cow<'a, str>, limit: u32 },
    /// Fail unless each field that is not -1 is as given.
    CheckStat { path: Cow<'a, str>, version: i32, stat: Stat },
    /// delete, if that is possible.
    TryRemove { path: Cow<'a, str>, version: i32 },
}

/// An operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnyWrite<'a> {
    /// One that ZooKeeper has as well.
    ZooKeeper(WriteOp<'a>),
    /// One that only Keeper has.
    Keeper(Write<'a>),
}

/// The body of a request that writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Writes<'a> {
    /// A single write.
    One(Write<'a>),
    /// A multi, with writes that ZooKeeper does not allow there.
    Multi(Vec<AnyWrite<'a>>),
}

impl<'a> Write<'a> {
    fn decode(op: KeeperOp, reader: &mut Reader<'a>) -> Result<Self> {
        Ok(match op {
            KeeperOp::CheckNotExists => {
                Write::CheckNotExists { path: reader.string()?, version: reader.int()? }
            }
            KeeperOp::CreateIfNotExists => {
                Write::CreateIfNotExists(Create::decode(CreateForm::Create, reader)?)
            }
            KeeperOp::RemoveRecursive => {
                Write::RemoveRecursive { path: reader.string()?, limit: reader.int()?.cast_unsigned() }
            }
            KeeperOp::CheckStat => {
                Write::CheckStat { path: reader.string()?, version: reader.int()?, stat: read_stat(reader)? }
            }
            KeeperOp::TryRemove => Write::TryRemove { path: reader.string()?, version: reader.int()? },
            other => return Err(DecodeError::OperationNotAllowed(other.code())),
        })
    }

    pub fn op(&self) -> KeeperOp {
        match self {
            Write::CheckNotExists { .. } => KeeperOp::CheckNotExists,
            Write::CreateIfNotExists(_) => KeeperOp::CreateIfNotExists,
            Write::RemoveRecursive { .. } => KeeperOp::RemoveRecursive,
            Write::CheckStat { .. } => KeeperOp::CheckStat,
            Write::TryRemove { .. } => KeeperOp::TryRemove,
        }
    }

    pub fn path(&self) -> &str {
        match self {
            Write::CheckNotExists { path, .. }
            | Write::CreateIfNotExists(Create { path, .. })
            | Write::RemoveRecursive { path, .. }
            | Write::CheckStat { path, .. }
            | Write::TryRemove { path, .. } => path,
        }
    }

    fn create_mut(&mut self) -> Option<&mut Create<'a>> {
        if let Write::CreateIfNotExists(create) = self { Some(create) } else { None }
    }

    fn write(&self, writer: &mut Writer<'_>) {
        match self {
            Write::CheckNotExists { path, version } | Write::TryRemove { path, version } => {
                writer.string(path);
                writer.int(*version);
            }
            Write::CreateIfNotExists(create) => create.write(writer),
            Write::RemoveRecursive { path, limit } => {
                writer.string(path);
                writer.int(limit.cast_signed());
            }
            Write::CheckStat { path, version, stat } => {
                writer.string(path);
                writer.int(*version);
                write_stat(writer, stat);
            }
        }
    }
}

impl<'a> AnyWrite<'a> {
    /// Decodes the next operation of a multi. Returns `None` at its end.
    ///
    /// # Errors
    /// [`DecodeError`], also for a read.
    pub fn decode_next(reader: &mut Reader<'a>) -> Result<Option<Self>> {
        let Some((code, _)) = read_header(reader)? else { return Ok(None) };
        Ok(Some(match KeeperOp::from_code(code) {
            Some(op) => AnyWrite::Keeper(Write::decode(op, reader)?),
            None => AnyWrite::ZooKeeper(multi::decode_write(code, reader)?),
        }))
    }

    fn create_mut(&mut self) -> Option<&mut Create<'a>> {
        match self {
            AnyWrite::ZooKeeper(WriteOp::Create(create)) => Some(create),
            AnyWrite::ZooKeeper(_) => None,
            AnyWrite::Keeper(write) => write.create_mut(),
        }
    }

    pub fn path(&self) -> &str {
        match self {
            AnyWrite::ZooKeeper(write) => write.path(),
            AnyWrite::Keeper(write) => write.path(),
        }
    }
}

impl<'a> Writes<'a> {
    /// Decodes the body of a request for `op`.
    ///
    /// # Errors
    /// [`DecodeError`], also for a read in a multi.
    pub fn decode(op: KeeperOp, body: &'a [u8], limits: Limits) -> Result<Self> {
        let reader = &mut Reader::new(body, limits);
        if op != KeeperOp::Multi {
            return Ok(Writes::One(Write::decode(op, reader)?));
        }
        let mut writes = Vec::new();
        while let Some(write) = AnyWrite::decode_next(reader)? {
            writes.push(write);
        }
        Ok(Writes::Multi(writes))
    }

    /// Appends the body of the request.
    pub fn encode_body(&self, out: &mut Vec<u8>) {
        let writer = &mut Writer::new(out);
        match self {
            Writes::One(write) => write.write(writer),
            Writes::Multi(writes) => {
                for write in writes {
                    match write {
                        AnyWrite::ZooKeeper(write) => multi::write_write(writer, write),
                        AnyWrite::Keeper(write) => {
                            write_request_header(writer, write.op().code());
                            write.write(writer);
                        }
                    }
                }
                multi::end_results(writer);
            }
        }
    }

    /// Returns mutable references to all ACLs in the request.
    pub fn acls_mut(&mut self) -> impl Iterator<Item = &mut Vec<AclEntry<'a>>> {
        let (one, multi) = match self {
            Writes::One(write) => (Some(write), None),
            Writes::Multi(writes) => (None, Some(writes)),
        };
        let of_multi = multi.into_iter().flatten().filter_map(AnyWrite::create_mut);
        one.and_then(Write::create_mut).into_iter().chain(of_multi).filter_map(|create| create.acl.as_mut())
    }

    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let (one, multi) = match self {
            Writes::One(write) => (Some(write), None),
            Writes::Multi(writes) => (None, Some(writes)),
        };
        one.map(Write::path).into_iter().chain(multi.into_iter().flatten().map(AnyWrite::path))
    }

    /// Whether the request consists only of deletes and checks, with at least one delete.
    pub fn only_deletes(&self) -> bool {
        let deletes =
            |write: &Write<'_>| matches!(write, Write::RemoveRecursive { .. } | Write::TryRemove { .. });
        let checks =
            |write: &Write<'_>| matches!(write, Write::CheckNotExists { .. } | Write::CheckStat { .. });
        match self {
            Writes::One(write) => deletes(write),
            Writes::Multi(writes) => {
                let deletes = |write: &AnyWrite<'_>| match write {
                    AnyWrite::ZooKeeper(write) => matches!(write, WriteOp::Delete { .. }),
                    AnyWrite::Keeper(write) => deletes(write),
                };
                let checks = |write: &AnyWrite<'_>| match write {
                    AnyWrite::ZooKeeper(write) => matches!(write, WriteOp::Check { .. }),
                    AnyWrite::Keeper(write) => checks(write),
                };
                writes.iter().any(deletes) && writes.iter().all(|write| deletes(write) || checks(write))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_reads_back_as_written() {
        let open = ostler_types::open_acl();
        let create = Create {
            form: CreateForm::Create,
            path: "/c".into(),
            data: Some(b"1"),
            acl: Some(vec![AclEntry::from(&open[0])]),
            flags: 1,
        };
        let stat = Stat { version: 7, ..Stat::default() };
        let writes = [
            Write::CheckNotExists { path: "/a".into(), version: -1 },
            Write::CreateIfNotExists(create.clone()),
            Write::RemoveRecursive { path: "/r".into(), limit: u32::MAX },
            Write::CheckStat { path: "/s".into(), version: 3, stat },
            Write::TryRemove { path: "/t".into(), version: 0 },
        ];
        let decode = |op, body: &[u8]| Writes::decode(op, body, Limits::default()).is_ok();
        let mut all = vec![AnyWrite::ZooKeeper(WriteOp::Create(create))];
        for (write, code) in writes.into_iter().zip(501..) {
            assert_eq!(write.op().code(), code);
            all.push(AnyWrite::Keeper(write.clone()));
            let (op, one, mut body) = (write.op(), Writes::One(write), vec![]);
            one.encode_body(&mut body);
            assert_eq!(Writes::decode(op, &body, Limits::default()), Ok(one));
            assert!((0..body.len()).all(|length| !decode(op, &body[..length])));
        }
        let (mut multi, mut body) = (Writes::Multi(all), vec![]);
        multi.encode_body(&mut body);
        assert_eq!(Writes::decode(KeeperOp::Multi, &body, Limits::default()), Ok(multi.clone()));
        assert_eq!(multi.acls_mut().count(), 2);
        assert_eq!(multi.paths().collect::<Vec<_>>(), ["/c", "/a", "/c", "/r", "/s", "/t"]);
    }

    #[test]
    fn bytes_of_writes() {
        let mut body = vec![];
        Writes::One(Write::RemoveRecursive { path: "/r".into(), limit: 100 }).encode_body(&mut body);
        assert_eq!(body, b"\0\0\0\x02/r\0\0\0\x64");
        body.clear();
        let check = AnyWrite::Keeper(Write::CheckNotExists { path: "/a".into(), version: -1 });
        Writes::Multi(vec![check]).encode_body(&mut body);
        let head = b"\0\0\x01\xf5\0\xff\xff\xff\xff\0\0\0\x02/a\xff\xff\xff\xff";
        assert_eq!(body, [&head[..], b"\xff\xff\xff\xff\x01\xff\xff\xff\xff"].concat());
    }

    #[test]
    fn writes_that_only_delete_are_recognized() {
        let remove = || AnyWrite::Keeper(Write::RemoveRecursive { path: "/r".into(), limit: 1 });
        let check = || AnyWrite::Keeper(Write::CheckNotExists { path: "/r".into(), version: 1 });
        let set = AnyWrite::ZooKeeper(WriteOp::SetData { path: "/s".into(), data: None, version: 1 });
        assert!(Writes::Multi(vec![remove(), check()]).only_deletes());
        assert!(!Writes::Multi(vec![check()]).only_deletes());
        assert!(!Writes::Multi(vec![remove(), set]).only_deletes());
        assert!(Writes::One(Write::TryRemove { path: "/t".into(), version: 1 }).only_deletes());
    }
}
