//! Reader for Keeper's snapshots: ACLs, znodes in any order, sessions, and the membership, which is ignored.

use std::io::Read;

use ostler_types::{Acl, AuthId, Perms, SessionId};

use super::digest::Digest;
use super::fields::Fields;
use super::storage::{Session, Storage};
use super::znodes::{Kind, Stats, Znode};
use super::{Position, compressed};
use crate::FileError;

/// The newest version.
const NEWEST: u8 = 9;
/// Bytes before the index and term in the snapshot metadata.
const KIND: usize = 1;

/// Reads a snapshot, decompressing it if necessary. Returns its state and the last log entry it includes. `progress` is
/// called periodically with the number of bytes and znodes read.
///
/// # Errors
/// If the file is corrupt, truncated, not a snapshot, or has a newer format.
pub fn read_snapshot(
    input: impl Read,
    mut progress: impl FnMut(u64, u64),
) -> Result<(Storage, Position), FileError> {
    let mut fields = Fields::new(compressed::snapshot(input)?);
    let version = fields.byte()?;
    if version > NEWEST {
        return Err(FileError::Version { found: version.into(), known: "0 to 9" });
    }
    let position = position(&mut fields)?;
    let mut storage = Storage::without_znodes();
    storage.zxid = position.index.cast_signed();
    if version >= 5 {
        storage.zxid = fields.long()?;
        let version = fields.byte()?;
        storage.digest = if version == 0 { None } else { Some(Digest { version, value: fields.count()? }) };
    }
    storage.next_session = fields.long()?;
    if version >= 1 {
        for _ in 0..fields.count()? {
            let number = list_number(&mut fields, version)?;
            let list = fields.elements(acl)?;
            storage.lists.add(number, list);
        }
    }
    for at in 0..fields.count()? {
        if at % (1 << 12) == 0 {
            progress(fields.offset(), at);
        }
        let offset = fields.offset();
        let path = fields.text()?;
        let znode = znode(&mut fields, version, &mut storage)?;
        if storage.znodes.get(&path).is_some() {
            return Err(FileError::Damaged { offset, what: "duplicate znode" });
        }
        storage.znodes.create(path.into(), znode);
        storage.znodes.commit();
    }
    for _ in 0..fields.count()? {
        let (id, timeout_ms) = (SessionId(fields.long()?), fields.long()?);
        let identities = if version >= 1 { fields.elements(identity)? } else { Vec::new() };
        storage.sessions.insert(id, Session { timeout_ms, identities });
    }
    if !fields.is_at_end()? {
        fields.buffer()?;
    }
    if !fields.is_at_end()? {
        return Err(FileError::Damaged { offset: fields.offset(), what: "trailing data after the snapshot" });
    }
    storage.add_keeper();
    Ok((storage, position))
}

/// Reads index and term from the snapshot metadata and ignores the membership that follows.
fn position(fields: &mut Fields<impl Read>) -> Result<Position, FileError> {
    let about = fields.buffer()?;
    let number = |at: usize| about.get(at..)?.first_chunk().copied().map(u64::from_le_bytes);
    let numbers = number(KIND).zip(number(KIND + 8));
    let (index, term) = numbers.ok_or(FileError::Foreign { expected: "snapshot of ClickHouse Keeper" })?;
    Ok(Position { index, term })
}

fn acl(fields: &mut Fields<impl Read>) -> Result<Acl, FileError> {
    Ok(Acl::new(Perms(fields.int()?), fields.text()?, fields.text()?))
}

fn identity(fields: &mut Fields<impl Read>) -> Result<AuthId, FileError> {
    Ok(AuthId::new(fields.text()?, fields.text()?))
}

/// Reads an ACL id. Versions 1 to 6 store it in 64 bits, all of which are set for the open ACL.
fn list_number(fields: &mut Fields<impl Read>, version: u8) -> Result<u32, FileError> {
    if version >= 7 {
        return fields.int().map(i32::cast_unsigned);
    }
    let offset = fields.offset();
    match fields.count()? {
        u64::MAX => Ok(0),
        number => u32::try_from(number).map_err(|_| FileError::Damaged { offset, what: "invalid ACL id" }),
    }
}

fn znode(fields: &mut Fields<impl Read>, version: u8, storage: &mut Storage) -> Result<Znode, FileError> {
    let data = fields.buffer()?.into();
    let acl = if version == 0 {
        let list = fields.elements(acl)?;
        storage.lists.number(list)
    } else {
        list_number(fields, version)?
    };
    if version < 6 {
        let _is_sequential = fields.flag()?;
    }
    let (czxid, mzxid) = (fields.long()?, fields.long()?);
    let (ctime, mtime) = (fields.long()?, fields.long()?);
    let (version_of_data, cversion, aversion) = (fields.int()?, fields.int()?, fields.int()?);
    let owner = fields.long()?;
    if version < 6 {
        let _data_length = fields.int()?;
    }
    let (children, pzxid) = (fields.int()?, fields.long()?);
    let next = if version >= 7 { fields.long()? } else { fields.int()?.into() };
    if matches!(version, 4..=5) {
        let _size = fields.long()?;
    }
    let ttl_ms = if version >= 8 && fields.flag()? { Some(fields.long()?) } else { None };
    let kind = match (ttl_ms, owner) {
        (Some(ttl_ms), _) => Kind::Ttl(ttl_ms),
        (None, 0) => Kind::Persistent { next },
        (None, i64::MIN) => Kind::Container { next },
        (None, owner) => Kind::Ephemeral(SessionId(owner)),
    };
    let stats = Stats {
        czxid,
        mzxid,
        pzxid,
        ctime,
        mtime,
        version: version_of_data,
        cversion,
        aversion,
        children,
        acl,
        kind,
    };
    Ok(Znode { stats, data })
}
