//! The requests in an entry of Keeper's log.

use std::borrow::Cow;

use ostler_types::SessionId;
use ostler_wire::jute::{DecodeError, Reader, Result};
use ostler_wire::keeper::{AnyWrite, KeeperOp, Writes};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, OpCode, Request as ZooKeeperRequest};

use super::digest::Digest;
use crate::LIMITS;

/// Batch entries start with a marker at or above this value, which is never a session id.
const BATCH: i64 = i64::MIN;
/// Size of the marker range reserved for batch versions.
const BATCH_VERSIONS: i64 = 1 << 16;
/// Opcode that opens a session. It occurs only in the log.
const OPEN_SESSION: i32 = 997;
/// Text fields of a trace. Each ends with a newline.
const TRACE_FIELDS: usize = 4;

/// The requests of an entry.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Batch<'a> {
    /// Zxid of the first request; later requests have consecutive zxids. Missing in early versions.
    pub(super) zxid: Option<i64>,
    /// The digest after the last request, if Keeper keeps digests.
    pub(super) digest: Option<Digest>,
    pub(super) requests: Vec<Request<'a>>,
}

/// A request of a client, or of the server itself.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request<'a> {
    pub(super) session: SessionId,
    /// Time at which the leader received the request. Missing in the first version.
    pub(super) time_ms: Option<i64>,
    pub(super) operation: Operation<'a>,
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operation<'a> {
    OpenSession {
        timeout_ms: i64,
    },
    CloseSession,
    Authenticate {
        scheme: Cow<'a, str>,
        credentials: &'a [u8],
    },
    SetAcl {
        path: Cow<'a, str>,
        acl: Vec<AclEntry<'a>>,
        version: i32,
    },
    /// Writes that are applied atomically.
    Write(Vec<AnyWrite<'a>>),
    /// A request that changes nothing.
    Read,
}

impl<'a> Batch<'a> {
    /// Decodes the payload of an entry.
    ///
    /// # Errors
    /// If the payload is truncated or has a newer format.
    pub(super) fn decode(payload: &'a [u8]) -> Result<Batch<'a>> {
        let mut fields = Fields(payload);
        let first = fields.long()?;
        if first >= BATCH + BATCH_VERSIONS {
            return Batch::of_one(SessionId(first), fields);
        }
        if first != BATCH + 1 {
            return Err(DecodeError::UnknownValue {
                field: "version of a batch",
                value: (first - BATCH) as i32,
            });
        }
        let header = fields.int()? as usize;
        let (zxid, digest) = (fields.long()?, fields.digest()?);
        // The last entry known to be committed, and the server that collected the requests.
        fields.take(8 + 4)?;
        let count = fields.int()?;
        // Newer versions may have a longer header.
        let known = payload.len() - fields.0.len();
        fields.take(header.checked_sub(known).ok_or(DecodeError::FieldLength(header as i32))?)?;
        let mut requests = Vec::new();
        for _ in 0..count {
            requests.push(fields.request()?);
        }
        Ok(Batch { zxid: Some(zxid), digest, requests })
    }

    /// Decodes an entry with a single request. The trailing fields were added in later versions.
    fn of_one(session: SessionId, mut fields: Fields<'a>) -> Result<Batch<'a>> {
        let length = fields.take(4)?.iter().fold(0, |value, &byte| value << 8 | usize::from(byte));
        let (_xid, body) =
            fields.take(length)?.split_first_chunk::<4>().ok_or(DecodeError::Truncated { missing: 4 })?;
        let operation = Operation::decode(body)?;
        let time_ms = if fields.0.is_empty() { None } else { Some(fields.long()?) };
        let zxid = if fields.0.is_empty() { 0 } else { fields.long()? };
        let digest = if fields.0.is_empty() { None } else { fields.digest()? };
        Ok(Batch {
            zxid: (zxid != 0).then_some(zxid),
            digest,
            requests: vec![Request { session, time_ms, operation }],
        })
    }
}

impl<'a> Operation<'a> {
    /// Decodes an operation's code and body, as clients send them.
    fn decode(bytes: &'a [u8]) -> Result<Operation<'a>> {
        let mut reader = Reader::new(bytes, LIMITS);
        let code = reader.int()?;
        let body = reader.rest();
        if code == OPEN_SESSION {
            let _number = reader.long()?;
            return Ok(Operation::OpenSession { timeout_ms: reader.long()? });
        }
        if let Some(op) = KeeperOp::from_code(code) {
            if !op.is_write() {
                return Ok(Operation::Read);
            }
            let Writes::One(write) = Writes::decode(op, body, LIMITS)? else {
                return Err(DecodeError::OperationNotAllowed(code));
            };
            return Ok(Operation::Write(vec![AnyWrite::Keeper(write)]));
        }
        let op = OpCode::from_code(code)
            .ok_or(DecodeError::UnknownValue { field: "operation of a request", value: code })?;
        let write = match op {
            OpCode::Multi => {
                let Writes::Multi(writes) = Writes::decode(KeeperOp::Multi, body, LIMITS)? else {
                    return Err(DecodeError::OperationNotAllowed(code));
                };
                return Ok(Operation::Write(writes));
            }
            OpCode::CloseSession => return Ok(Operation::CloseSession),
            OpCode::Check => WriteOp::Check { path: reader.string()?, version: reader.int()? },
            OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Auth => match ZooKeeperRequest::decode(op, body, LIMITS)? {
                ZooKeeperRequest::Create(create) => WriteOp::Create(create),
                ZooKeeperRequest::Delete { path, version } => WriteOp::Delete { path, version },
                ZooKeeperRequest::SetData { path, data, version } => WriteOp::SetData { path, data, version },
                ZooKeeperRequest::SetAcl { path, acl, version } => {
                    return Ok(Operation::SetAcl { path, acl: acl.unwrap_or_default(), version });
                }
                ZooKeeperRequest::Auth { scheme, auth } => {
                    let (scheme, credentials) = (scheme.unwrap_or_default(), auth.unwrap_or_default());
                    return Ok(Operation::Authenticate { scheme, credentials });
                }
                _ => return Err(DecodeError::OperationNotAllowed(code)),
            },
            _ => return Ok(Operation::Read),
        };
        Ok(Operation::Write(vec![AnyWrite::ZooKeeper(write)]))
    }
}

/// Reader for the little-endian fields around a request.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let missing = length.saturating_sub(self.0.len());
        let (taken, rest) = self.0.split_at_checked(length).ok_or(DecodeError::Truncated { missing })?;
        self.0 = rest;
        Ok(taken)
    }

    fn long(&mut self) -> Result<i64> {
        let bytes = self.take(8)?;
        Ok(i64::from_le_bytes(std::array::from_fn(|at| bytes[at])))
    }

    fn int(&mut self) -> Result<u32> {
        let bytes = self.take(4)?;
        Ok(u32::from_le_bytes(std::array::from_fn(|at| bytes[at])))
    }

    fn digest(&mut self) -> Result<Option<Digest>> {
        let version = self.take(1)?[0];
        // Early servers without digests ended the entry here.
        let value = if version == 0 && self.0.is_empty() { 0 } else { self.long()? };
        Ok((version != 0).then_some(Digest { version, value: value.cast_unsigned() }))
    }

    /// Reads one request of a batch.
    fn request(&mut self) -> Result<Request<'a>> {
        let (session, _xid, time_ms) = (SessionId(self.long()?), self.long()?, self.long()?);
        if self.take(1)?[0] != 0 {
            for _ in 0..TRACE_FIELDS {
                let end = self.0.iter().position(|&byte| byte == b'\n');
                self.take(end.ok_or(DecodeError::Truncated { missing: 1 })? + 1)?;
            }
        }
        let length = self.int()? as usize;
        Ok(Request { session, time_ms: Some(time_ms), operation: Operation::decode(self.take(length)?)? })
    }
}
