//! The kinds of frames on a link; see `docs/reference/peer-protocol.md`.

use bytes::{Buf, Bytes};

/// A whole urgent message.
pub(crate) const URGENT: u8 = 0;
/// A part of a bulk message, other than the last.
pub(crate) const FRAGMENT: u8 = 1;
/// A whole bulk message, or its last part.
pub(crate) const BULK: u8 = 2;
/// A [`Control`].
pub(crate) const CONTROL: u8 = 3;

/// The receiver's reply to [`Control::Request`], and to each chunk of a snapshot.
pub(crate) const ACKNOWLEDGED: &[u8] = &[1];
/// Sent by a receiver that is busy with earlier frames, to show that the connection works.
pub(crate) const BUSY: &[u8] = &[2];

/// A position in a link: the message bytes of each class that precede it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub urgent: u64,
    pub bulk: u64,
}

/// A frame for the receiver's transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    /// Begins a link.
    Open { link: u64 },
    /// Continues a link on a new connection.
    Resume { link: u64, from: Position },
    /// Requests an acknowledgement of all earlier frames.
    Request,
}

impl Control {
    pub fn encode(self) -> Bytes {
        let (kind, words): (u8, &[u64]) = match self {
            Control::Open { link } => (1, &[link]),
            Control::Resume { link, from } => (2, &[link, from.urgent, from.bulk]),
            Control::Request => (3, &[]),
        };
        std::iter::once(kind).chain(words.iter().flat_map(|word| word.to_le_bytes())).collect()
    }

    pub fn decode(payload: &[u8]) -> Option<Control> {
        let (kind, mut words) = payload.split_first()?;
        match (kind, words.len()) {
            (1, 8) => Some(Control::Open { link: words.get_u64_le() }),
            (2, 24) => {
                let [link, urgent, bulk] = std::array::from_fn(|_| words.get_u64_le());
                Some(Control::Resume { link, from: Position { urgent, bulk } })
            }
            (3, 0) => Some(Control::Request),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_version_8() {
        let resume = Control::Resume { link: 7, from: Position { urgent: 8, bulk: 9 } };
        for (control, golden) in [
            (Control::Open { link: 7 }, &b"\x01\x07\0\0\0\0\0\0\0"[..]),
            (resume, b"\x02\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0"),
            (Control::Request, b"\x03"),
        ] {
            assert_eq!(control.encode(), golden);
            assert_eq!(Control::decode(golden), Some(control));
            assert_eq!(Control::decode(&golden[..golden.len() - 1]), None);
        }
        let lengths =
            [URGENT, FRAGMENT, BULK, CONTROL].map(|kind| crate::frame::header_of_kind(kind, b"a")[3]);
        assert_eq!(lengths, [0x00, 0x10, 0x20, 0x30]);
    }
}
