//! A proxy's report of its client's request counter, which the renumbered requests hide (protocol, "Proxied connections").

use ostler_types::{SessionId, Xid};

use crate::frame;
use crate::jute::{Limits, Reader};

/// The first bytes of an [`XidReport`], on a connection without a session.
pub const PREFIX: &[u8; 8] = b"\0\0\0\x10OSX\x01";
/// The length of a report with its prefix, in bytes.
pub const BYTES: usize = frame::LENGTH_BYTES + 0x10;
/// The first xid that is reported. The remaining ones last four hours at 10,000 requests a second.
pub const HIGH_XID: i32 = 2_000_000_000;

/// Whether an xid comes from the client's counter, which some libraries wrap to negative values, and is not a reserved one.
#[inline]
pub fn is_counted(xid: Xid) -> bool {
    !(-128..0).contains(&xid.0)
}

/// The newest xid of a client. It has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct XidReport {
    pub session: SessionId,
    pub xid: Xid,
}

impl XidReport {
    pub fn new(session: SessionId, xid: Xid) -> XidReport {
        XidReport { session, xid }
    }

    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::write(out, |writer| {
            writer.bytes(&PREFIX[frame::LENGTH_BYTES..]);
            writer.long(self.session.0);
            writer.int(self.xid.0);
        });
    }

    /// Decodes the report at the start of `input`. Returns `None` if that has another frame or an incomplete one.
    pub fn decode(input: &[u8]) -> Option<XidReport> {
        let mut reader = Reader::new(input.strip_prefix(PREFIX)?, Limits::default());
        Some(XidReport { session: SessionId(reader.long().ok()?), xid: Xid(reader.int().ok()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_report_is_decoded() {
        let (report, mut bytes) = (XidReport::new(SessionId(-9), Xid(HIGH_XID)), Vec::new());
        report.encode(&mut bytes);
        assert_eq!((XidReport::decode(&bytes), bytes.len()), (Some(report), BYTES));
        assert!((0..BYTES).all(|end| XidReport::decode(&bytes[..end]).is_none()));
    }
}
