//! The transactions of a log.

use std::borrow::Cow;

use ostler_types::{Acl, SessionId, Zxid};
use ostler_wire::jute::{DecodeError, Reader, Result};

use crate::{DIGEST_VERSION, LIMITS, acl};

/// One transaction, with its changes.
#[derive(Debug, PartialEq)]
pub struct Transaction<'a> {
    pub zxid: Zxid,
    /// The session that requested it.
    pub session: SessionId,
    /// The leader's clock, Unix milliseconds.
    pub time_ms: i64,
    /// Its changes, in order: none if it failed, several if it is a multi.
    pub changes: Vec<Change<'a>>,
    /// The digest of the tree after it, if the writer kept digests. A failed request has none.
    pub digest: Option<u64>,
}

#[derive(Debug, PartialEq)]
pub enum Change<'a> {
    /// The session is created.
    OpenSession {
        /// Its timeout, milliseconds.
        timeout_ms: i32,
    },
    /// The session is closed and its ephemeral znodes are deleted.
    CloseSession {
        /// The ephemeral znodes listed by the leader. Older servers list none; all of the session's ephemerals are
        /// deleted regardless.
        ephemerals: Vec<Cow<'a, str>>,
    },
    /// A znode is created.
    Create {
        path: Cow<'a, str>,
        /// Its data; null is not the same as empty.
        data: Option<&'a [u8]>,
        /// Its ACL; `None` means the open ACL.
        acl: Option<Vec<Acl>>,
        /// As [`StoredStat::ephemeral_owner`](ostler_types::StoredStat::ephemeral_owner).
        ephemeral_owner: i64,
        /// The number of children ever created below the parent, this one included. Old servers leave it out; it is
        /// then one more than before.
        parent_cversion: Option<i32>,
    },
    /// A znode is deleted.
    Delete { path: Cow<'a, str> },
    /// A znode's data is replaced.
    SetData { path: Cow<'a, str>, data: Option<&'a [u8]>, version: i32 },
    /// A znode's ACL is replaced.
    SetAcl {
        path: Cow<'a, str>,
        /// The new ACL; `None` means the open ACL.
        acl: Option<Vec<Acl>>,
        version: i32,
    },
}

/// ZooKeeper's codes for the kinds of transactions.
mod kind {
    pub(super) const CREATE: i32 = 1;
    pub(super) const DELETE: i32 = 2;
    pub(super) const SET_DATA: i32 = 5;
    pub(super) const SET_ACL: i32 = 7;
    pub(super) const CHECK: i32 = 13;
    pub(super) const MULTI: i32 = 14;
    pub(super) const CREATE2: i32 = 15;
    pub(super) const RECONFIG: i32 = 16;
    pub(super) const CREATE_CONTAINER: i32 = 19;
    pub(super) const DELETE_CONTAINER: i32 = 20;
    pub(super) const CREATE_TTL: i32 = 21;
    pub(super) const ERROR: i32 = -1;
    pub(super) const OPEN_SESSION: i32 = -10;
    pub(super) const CLOSE_SESSION: i32 = -11;
}

/// The owner of every container.
const CONTAINER: i64 = i64::MIN;
/// The owner of a TTL znode is this number plus its time to live, which has 40 bits.
const TTL: i64 = 0xff << 56;
const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// Size of the digest after a transaction: the algorithm version and the value.
const DIGEST_BYTES: usize = 12;

impl<'a> Transaction<'a> {
    /// Reads the payload of a log record.
    pub(crate) fn decode(payload: &'a [u8]) -> Result<Transaction<'a>> {
        let mut reader = Reader::new(payload, LIMITS);
        let session = SessionId(reader.long()?);
        reader.int()?;
        let (zxid, time_ms, kind) = (Zxid(reader.long()?), reader.long()?, reader.int()?);
        let changes = match kind {
            kind::MULTI => multi(&mut reader, session)?,
            kind::OPEN_SESSION => vec![Change::OpenSession { timeout_ms: reader.int()? }],
            kind::CLOSE_SESSION => vec![close_session(&mut reader)],
            kind => change(kind, &mut reader, session)?.into_iter().collect(),
        };
        Ok(Transaction { zxid, session, time_ms, changes, digest: digest(&mut reader)? })
    }
}

/// Reads a change that can stand alone or in a multi.
fn change<'a>(kind: i32, reader: &mut Reader<'a>, session: SessionId) -> Result<Option<Change<'a>>> {
    Ok(Some(match kind {
        kind::CREATE | kind::CREATE2 => {
            let (path, data, acl) = created(reader)?;
            let ephemeral_owner = if reader.boolean()? { session.0 } else { 0 };
            // Records of 3.4.0 end here.
            let parent_cversion = if reader.rest().is_empty() { None } else { cversion(reader)? };
            Change::Create { path, data, acl, ephemeral_owner, parent_cversion }
        }
        kind::CREATE_CONTAINER => {
            let (path, data, acl) = created(reader)?;
            let parent_cversion = cversion(reader)?;
            Change::Create { path, data, acl, ephemeral_owner: CONTAINER, parent_cversion }
        }
        kind::CREATE_TTL => {
            let (path, data, acl) = created(reader)?;
            let (parent_cversion, ttl_ms) = (cversion(reader)?, reader.long()?);
            // ZooKeeper logs an invalid time to live before it fails to apply it.
            if !(1..=MAX_TTL_MS).contains(&ttl_ms) {
                return Ok(None);
            }
            Change::Create { path, data, acl, ephemeral_owner: TTL | ttl_ms, parent_cversion }
        }
        kind::DELETE | kind::DELETE_CONTAINER => Change::Delete { path: reader.string()? },
        kind::SET_DATA | kind::RECONFIG => {
            Change::SetData { path: reader.string()?, data: reader.buffer()?, version: reader.int()? }
        }
        kind::SET_ACL => Change::SetAcl {
            path: reader.string()?,
            acl: reader.nullable_vector(acl)?,
            version: reader.int()?,
        },
        kind::CHECK => {
            reader.string()?;
            reader.int()?;
            return Ok(None);
        }
        kind::ERROR => {
            reader.int()?;
            return Ok(None);
        }
        value => return Err(DecodeError::UnknownValue { field: "type of transaction", value }),
    }))
}

type Created<'a> = (Cow<'a, str>, Option<&'a [u8]>, Option<Vec<Acl>>);

/// The fields at the beginning of every kind of create.
fn created<'a>(reader: &mut Reader<'a>) -> Result<Created<'a>> {
    Ok((reader.string()?, reader.buffer()?, reader.nullable_vector(acl)?))
}

fn cversion(reader: &mut Reader<'_>) -> Result<Option<i32>> {
    Ok(Some(reader.int()?).filter(|&cversion| cversion != -1))
}

/// All changes of a multi, or none if one of its operations failed.
fn multi<'a>(reader: &mut Reader<'a>, session: SessionId) -> Result<Vec<Change<'a>>> {
    let operations = reader.vector(|reader| Ok((reader.int()?, reader.buffer()?.unwrap_or_default())))?;
    if operations.iter().any(|&(kind, _)| kind == kind::ERROR) {
        return Ok(Vec::new());
    }
    let mut changes = Vec::with_capacity(operations.len());
    for (kind, body) in operations {
        changes.extend(change(kind, &mut Reader::new(body, LIMITS), session)?);
    }
    Ok(changes)
}

/// The paths exist only since 3.6, and only if a setting allows them.
fn close_session<'a>(reader: &mut Reader<'a>) -> Change<'a> {
    let mut body = reader.clone();
    match body.vector(Reader::string) {
        Ok(ephemerals) if matches!(body.rest().len(), 0 | DIGEST_BYTES) => {
            *reader = body;
            Change::CloseSession { ephemerals }
        }
        // There are no paths, at most a digest.
        _ => Change::CloseSession { ephemerals: Vec::new() },
    }
}

fn digest(reader: &mut Reader<'_>) -> Result<Option<u64>> {
    if reader.rest().len() < DIGEST_BYTES {
        return Ok(None);
    }
    let (version, digest) = (reader.int()?, reader.long()?);
    Ok((version == DIGEST_VERSION).then_some(digest.cast_unsigned()))
}
