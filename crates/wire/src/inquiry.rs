//! A proxy's question whether a server could continue a session exactly, asked before it gives up a connection that may still
//! work (protocol, "Proxied connections").

use std::borrow::Cow;

use ostler_types::{Generation, SessionId, Xid, Zxid};

use crate::frame;
use crate::jute::{Limits, Reader, Result};
use crate::proxy::WatchModes;

/// The frame that announces an [`Inquiry`], on a connection without a session.
pub const PREFIX: &[u8; 8] = b"\0\0\0\x04OSQ\x01";
/// Largest payload of an inquiry, in bytes.
pub const MAX_BYTES: usize = 32 << 10;
/// The response if the session can continue. Its ConnectRequest may follow on the same connection.
pub const CONFIRMED: &[u8; 5] = b"\0\0\0\x01\x01";
/// The response if it cannot, or if that is uncertain.
pub const DECLINED: &[u8; 5] = b"\0\0\0\x01\0";

/// The state from which a session would continue.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inquiry<'a> {
    pub session: SessionId,
    pub password: &'a [u8],
    /// The timeout that the client was told.
    pub timeout_ms: u32,
    /// The client has all events up to this zxid.
    pub position: Zxid,
    /// The generation of the connection on which `writes` were sent.
    pub written_in: Generation,
    /// Every write that is still unanswered has a larger zxid.
    pub answered_through: Zxid,
    /// The xids of the unanswered writes, oldest first. Those that follow an unanswered read are
    /// [marked](crate::proxy::after_read).
    pub writes: Vec<Xid>,
    /// `None` if there are too many to list.
    pub watches: Option<Vec<(WatchModes, Cow<'a, str>)>>,
}

impl<'a> Inquiry<'a> {
    /// Appends the prefix and the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(PREFIX);
        frame::write(out, |writer| {
            writer.long(self.session.0);
            writer.buffer(self.password);
            writer.int(self.timeout_ms.cast_signed());
            writer.long(self.position.0);
            writer.long(self.written_in.0.cast_signed());
            writer.long(self.answered_through.0);
            writer.vector(&self.writes, |writer, xid| writer.int(xid.0));
            match &self.watches {
                None => writer.null_vector(),
                Some(watches) => writer.vector(watches, |writer, (modes, path)| {
                    writer.bytes(&[modes.0]);
                    writer.string(path);
                }),
            }
        });
    }

    /// Decodes the payload of the frame that follows the prefix.
    ///
    /// # Errors
    /// [`DecodeError`](crate::DecodeError).
    pub fn decode(payload: &'a [u8]) -> Result<Inquiry<'a>> {
        let reader = &mut Reader::new(payload, Limits::default());
        Ok(Inquiry {
            session: SessionId(reader.long()?),
            password: reader.buffer()?.unwrap_or_default(),
            timeout_ms: reader.int()?.cast_unsigned(),
            position: Zxid(reader.long()?),
            written_in: Generation(reader.long()?.cast_unsigned()),
            answered_through: Zxid(reader.long()?),
            writes: reader.vector(|reader| reader.int().map(Xid))?,
            watches: reader.nullable_vector(|reader| Ok((WatchModes(reader.byte()?), reader.string()?)))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inquiry_round_trips_and_no_part_of_it_is_one() {
        for watches in [None, Some(vec![(WatchModes::CHILD, "/a".into())])] {
            let inquiry = Inquiry {
                session: SessionId(9),
                password: &[7; 16],
                timeout_ms: 4_000,
                position: Zxid(5),
                written_in: Generation(2),
                answered_through: Zxid(3),
                writes: vec![Xid(1), Xid(-2_000)],
                watches,
            };
            let mut bytes = Vec::new();
            inquiry.encode(&mut bytes);
            let payload = &bytes.strip_prefix(PREFIX).unwrap()[frame::LENGTH_BYTES..];
            assert!(Inquiry::decode(payload) == Ok(inquiry));
            assert!((0..payload.len()).all(|end| Inquiry::decode(&payload[..end]).is_err()));
        }
    }
}
