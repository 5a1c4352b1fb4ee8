//! Finds the replies in a server's output, which the window cuts at any byte.

use ostler_types::Xid;
use ostler_wire::frame::{self, Scan};
use ostler_wire::proxy::NOTICE_XID;
use ostler_wire::{ReplyHeader, inquiry};

#[derive(Debug, Default)]
pub(crate) struct Replies {
    /// The start of a frame whose end has not been sent.
    unfinished: Vec<u8>,
}

impl Replies {
    /// Takes the next bytes, and returns whether they complete a reply. Events and notices to a proxy are no replies.
    pub(crate) fn sent(&mut self, bytes: &[u8]) -> bool {
        self.unfinished.extend_from_slice(bytes);
        let mut rest = self.unfinished.strip_prefix(inquiry::CONFIRMED).unwrap_or(&self.unfinished);
        let mut has_reply = false;
        while let Scan::Frame(payload) = frame::scan(rest, usize::MAX) {
            has_reply |= ReplyHeader::decode(&rest[payload.clone()])
                .is_ok_and(|(header, _)| ![Xid::NOTIFICATION, NOTICE_XID].contains(&header.xid));
            rest = &rest[payload.end..];
        }
        self.unfinished.drain(..self.unfinished.len() - rest.len());
        has_reply
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::Zxid;
    use ostler_wire::ReplyWriter;

    use super::*;

    #[test]
    fn only_the_last_byte_of_a_reply_counts() {
        let mut bytes = Vec::new();
        for xid in [Xid::NOTIFICATION, NOTICE_XID, Xid(7), Xid::NOTIFICATION] {
            ReplyWriter::begin(&mut bytes, xid, Zxid(1), None);
        }
        let mut replies = Replies::default();
        let ends: Vec<usize> = (1..=bytes.len()).filter(|&end| replies.sent(&bytes[end - 1..end])).collect();
        assert_eq!(ends, [bytes.len() * 3 / 4]);
    }
}
