//! The record of a session's most recent writes that an Ostler server keeps (protocol, "Writes in doubt"), for a client
//! that lost its connection before the replies arrived. It is exposed as a znode whose data differs per session.

use ostler_types::{Generation, Xid, Zxid};

use crate::OpCode;
use crate::jute::{DecodeError, Limits, Reader, Result, Writer};

/// The path of the record. Once a client has read it, the server also records that client's later writes.
pub const PATH: &str = "/zookeeper/ostler/writes";

const VERSION: i32 = 1;

/// Whether the outcome of this operation is recorded. A reconfig is not, because it may complete long after its
/// position in the write order.
pub fn is_remembered(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Multi
    )
}

/// The data of [`PATH`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritesInDoubt<'a> {
    /// The generation of the requesting connection: the number of connections the session has had.
    pub generation: Generation,
    /// The generation of the connection that made the writes; 0 if there are none.
    pub written_in: Generation,
    /// The writes, oldest first. A write of that connection that is not listed, and whose reply the client has not
    /// received, was not applied and never will be.
    pub writes: Vec<WriteEnd<'a>>,
}

/// The outcome of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteEnd<'a> {
    /// The xid of the request.
    pub xid: Xid,
    /// The zxid of its transaction.
    pub zxid: Zxid,
    /// 0 if the write was applied, otherwise the error code; for a failed multi, the code of the failed operation.
    pub error: i32,
    /// The body of the reply; `None` if it was too long to be stored.
    pub reply: Option<&'a [u8]>,
}

impl<'a> WritesInDoubt<'a> {
    /// The applied writes of the connection with this generation, or `None` if the record cannot tell.
    ///
    /// The record must be read on a later connection. Otherwise it belongs to another history of the session, such as a restored
    /// copy. If it has writes of a later connection, another client has used the session and replaced the outcomes.
    pub fn of_generation(&self, generation: Generation) -> Option<&[WriteEnd<'a>]> {
        let writes = if self.written_in == generation { &self.writes[..] } else { &[] };
        (self.generation > generation && self.written_in <= generation).then_some(writes)
    }

    /// Appends the encoded record to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut writer = Writer::new(out);
        writer.int(VERSION);
        writer.long(self.generation.0.cast_signed());
        writer.long(self.written_in.0.cast_signed());
        writer.vector(&self.writes, |writer, WriteEnd { xid, zxid, error, reply }| {
            writer.int(xid.0);
            writer.long(zxid.0);
            writer.int(*error);
            writer.nullable_buffer(*reply);
        });
    }

    /// Decodes a record, ignoring trailing bytes.
    ///
    /// # Errors
    /// [`DecodeError`], also for another version.
    pub fn decode(bytes: &'a [u8]) -> Result<Self> {
        let mut reader = Reader::new(bytes, Limits { max_field_bytes: usize::MAX });
        let version = reader.int()?;
        if version != VERSION {
            return Err(DecodeError::UnknownValue { field: "version", value: version });
        }
        Ok(WritesInDoubt {
            generation: Generation(reader.long()?.cast_unsigned()),
            written_in: Generation(reader.long()?.cast_unsigned()),
            writes: reader.vector(|reader| {
                Ok(WriteEnd {
                    xid: Xid(reader.int()?),
                    zxid: Zxid(reader.long()?),
                    error: reader.int()?,
                    reply: reader.buffer()?,
                })
            })?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_a_record() {
        let record = WritesInDoubt {
            generation: Generation(3),
            written_in: Generation(1),
            writes: vec![
                WriteEnd { xid: Xid(0x401), zxid: Zxid(0x1_0000_0007), error: 0, reply: Some(b"ab") },
                WriteEnd { xid: Xid(0x802), zxid: Zxid(0x1_0000_0008), error: -110, reply: None },
            ],
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(
            bytes,
            [
                0, 0, 0, 1, // version
                0, 0, 0, 0, 0, 0, 0, 3, // generation
                0, 0, 0, 0, 0, 0, 0, 1, // written in
                0, 0, 0, 2, // count
                0, 0, 4, 1, // xid
                0, 0, 0, 1, 0, 0, 0, 7, // zxid
                0, 0, 0, 0, // error
                0, 0, 0, 2, b'a', b'b', // reply
                0, 0, 8, 2, // xid
                0, 0, 0, 1, 0, 0, 0, 8, // zxid
                0xff, 0xff, 0xff, 0x92, // error
                0xff, 0xff, 0xff, 0xff, // no reply
            ]
        );
        assert_eq!(WritesInDoubt::decode(&bytes), Ok(record));
        for length in 0..bytes.len() {
            assert!(WritesInDoubt::decode(&bytes[..length]).is_err(), "{length}");
        }
        bytes[3] = 2;
        let error = DecodeError::UnknownValue { field: "version", value: 2 };
        assert_eq!(WritesInDoubt::decode(&bytes), Err(error));
    }
}
