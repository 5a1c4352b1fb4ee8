//! The handshake of Keeper's clients. It selects the encoding of the rest of the stream, which [`Transport`]
//! implements.
//!
//! [`Transport`]: super::Transport

use crate::frame::LENGTH_BYTES;

/// The protocol version in a response that rejects the client, which should try another server.
pub const NOT_HERE: i32 = 42;

/// The length prefix that clients send for the handshake, regardless of its real length.
const LENGTH: i32 = 45;
/// Bytes from lastZxidSeen to readOnly.
const REST_BYTES: usize = 41;

/// The encoding of a client's requests and replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Dialect {
    /// The protocol version, which the response echoes.
    pub version: i32,
    /// Whether xids have 64 bits.
    pub has_long_xids: bool,
    pub is_compressed: bool,
    /// Whether each request is followed by a tracing context.
    pub has_traces: bool,
}

/// The result of scanning the first bytes of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Handshake {
    /// Not Keeper's handshake, or too short to identify.
    Other,
    /// More bytes are needed.
    Partial,
    Whole {
        dialect: Dialect,
        /// The payload, converted to ZooKeeper's format.
        request: [u8; LENGTH as usize],
        /// Number of bytes consumed.
        len: usize,
    },
}

impl Handshake {
    /// Scans for Keeper's handshake at the start of a connection.
    pub fn scan(bytes: &[u8]) -> Handshake {
        let Some((length, rest)) = bytes.split_first_chunk() else { return Handshake::Other };
        let Some((version_bytes, rest)) = rest.split_first_chunk() else { return Handshake::Other };
        let version = i32::from_be_bytes(*version_bytes);
        let flags = match version {
            10 => 0,
            11 => 1,
            12 => 2,
            _ => return Handshake::Other,
        };
        if i32::from_be_bytes(*length) != LENGTH {
            return Handshake::Other;
        }
        let Some((flags, rest)) = rest.split_at_checked(flags) else { return Handshake::Partial };
        let Some(rest) = rest.first_chunk::<REST_BYTES>() else { return Handshake::Partial };
        let (has_long_xids, is_compressed) = match *flags {
            [] => (false, true),
            [is_compressed] => (true, is_compressed != 0),
            [has_long_xids, is_compressed, ..] => (has_long_xids != 0, is_compressed != 0),
        };
        let mut request = [0; LENGTH as usize];
        request[..4].copy_from_slice(version_bytes);
        request[4..].copy_from_slice(rest);
        let len = LENGTH_BYTES + LENGTH as usize + flags.len();
        Handshake::Whole {
            dialect: Dialect { version, has_long_xids, is_compressed, has_traces: version == 12 },
            request,
            len,
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{SessionId, Zxid};

    use super::*;
    use crate::ConnectRequest;

    /// A handshake with these bytes between the version and the rest.
    fn bytes(version: i32, flags: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut plain = Vec::new();
        ConnectRequest {
            protocol_version: version,
            last_zxid_seen: Zxid(7),
            timeout_ms: 30_000,
            session: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(true),
        }
        .encode(&mut plain);
        ([&plain[..8], flags, &plain[8..]].concat(), plain.split_off(4))
    }

    #[test]
    fn each_version_has_its_flags() {
        for (version, flags, has_long_xids, is_compressed) in [
            (10, &[][..], false, true),
            (11, &[0], true, false),
            (11, &[1], true, true),
            (12, &[0, 0], false, false),
            (12, &[1, 0], true, false),
            (12, &[0, 1], false, true),
        ] {
            let (mut bytes, payload) = bytes(version, flags);
            let len = bytes.len();
            bytes.extend_from_slice(b"more");
            let dialect = Dialect { version, has_long_xids, is_compressed, has_traces: version == 12 };
            let request = payload.try_into().unwrap();
            assert_eq!(Handshake::scan(&bytes), Handshake::Whole { dialect, request, len });
            for length in 8..len {
                assert_eq!(Handshake::scan(&bytes[..length]), Handshake::Partial, "{length}");
            }
        }
    }

    #[test]
    fn the_handshake_of_others_is_left_alone() {
        for version in [0, 9, 13, -1] {
            assert_eq!(Handshake::scan(&bytes(version, &[]).0), Handshake::Other);
        }
        assert_eq!(Handshake::scan(b"ruok"), Handshake::Other);
        assert_eq!(Handshake::scan(b"\0\0\0\x2c\0\0\0\x0a"), Handshake::Other);
    }
}
