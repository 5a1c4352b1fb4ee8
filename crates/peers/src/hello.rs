//! The first message each way on a connection between servers; see `docs/reference/peer-protocol.md`.
//!
//! Each direction starts with the eight bytes of [`MAGIC`] and one frame. The dialing server sends a [`Hello`]; the
//! peer replies with its own Hello (an *answer*) or a [`Refusal`]. The fields before the strings have the same offsets
//! in every protocol version, and readers ignore unknown trailing bytes, so any two releases can determine whether they
//! are compatible.

use std::fmt;

use ostler_node::PeerStatus;
use ostler_types::ServerId;

/// The first bytes in each direction of every connection between servers.
pub(crate) const MAGIC: &[u8; 8] = b"OSTLRPER";
/// The peer protocol of this release.
pub const PROTOCOL: Versions =
    Versions { oldest: ostler_engine::OLDEST_PEER_VERSION, newest: ostler_engine::PEER_VERSION };
/// The longest first frame, in bytes.
pub(crate) const MAX_GREETING_BYTES: usize = 64 << 10;
/// The longest list of members in a Hello, in bytes. 254 servers with long names need half of it.
pub const MAX_MEMBERS_BYTES: usize = 48 << 10;
const MAX_SOFTWARE_BYTES: usize = 255;
const MAX_REASON_BYTES: usize = 2 << 10;
/// Length of the fixed fields of a Hello, which precede its strings.
const FIXED: usize = 60;

/// An inclusive range of protocol versions or feature levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The oldest supported version.
    pub oldest: u16,
    /// The newest supported version.
    pub newest: u16,
}

impl Versions {
    /// Returns the newest version in both ranges.
    pub fn common(self, other: Versions) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "{}", self.newest)
        } else {
            write!(f, "{} to {}", self.oldest, self.newest)
        }
    }
}

/// The identity of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Myself {
    /// Id of the cluster; `None` while the server is uninitialized and has only a node id. Never 0.
    pub cluster_id: Option<u64>,
    /// Id of the server's data directory.
    pub node_id: u64,
    /// The server's `myid`.
    pub server_id: ServerId,
    /// Random number that distinguishes one run of the process from the next.
    pub incarnation: u64,
    /// Index of the last log entry when the process started; 0 if there was none.
    pub last_index: u64,
    /// That entry's term.
    pub last_term: u64,
    /// The feature levels that the server can apply. The caller defines their meaning.
    pub features: Versions,
    /// The configured voters and the server's own address, at most [`MAX_MEMBERS_BYTES`] bytes.
    pub members: String,
}

/// Cluster, node and server id. A change to any of them re-establishes all connections.
pub type Identity = (Option<u64>, u64, ServerId);

impl Myself {
    pub fn identity(&self) -> Identity {
        (self.cluster_id, self.node_id, self.server_id)
    }
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Frames from the server that dials to the one that accepts.
    Link,
    /// One snapshot file for the server that dials.
    Snapshot,
    /// One request from the dialing server, and its response.
    Question,
    /// An unused connection, on which the accepting server later sends a Hello as if it had dialed.
    Offer,
}

/// The handshake message in which a server identifies itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The sender.
    pub from: Myself,
    /// The protocol versions that the sender supports.
    pub versions: Versions,
    /// Id of the intended recipient.
    pub to_server_id: ServerId,
    /// The purpose of the connection.
    pub purpose: Purpose,
    /// Name and version of the program, for messages.
    pub software: String,
}

/// The reason for refusing a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalCode {
    /// The servers belong to different clusters.
    OtherCluster,
    /// The servers have no protocol version in common.
    Versions,
    /// The servers have no feature level in common.
    Features,
    /// Another node is already connected with this server id.
    OtherDisk,
    /// The node is no longer a member.
    NotAMember,
    /// A server has reached itself.
    Itself,
    /// Another server is at this address.
    OtherServer,
    /// Two processes run with one disk's identity.
    Copied,
    /// Two servers have the same server id.
    SameServerId,
    /// One server has an old copy of its data.
    Data,
    /// A snapshot transfer or request involves an uninitialized server.
    Uninitialized,
    /// One server has not proven that it belongs to the other's ensemble.
    Unproven,
    /// The connection should be encrypted, or has the certificate of another server.
    Tls,
    /// A server is not found at its address, and may not use an offered connection.
    Unreachable,
    /// As [`OtherCluster`](Self::OtherCluster), from a server that knows no leader.
    LeaderlessCluster,
    /// A code that this release does not know.
    Other(u8),
}

/// An answer instead of a Hello, after which the connection is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// The machine-readable reason.
    pub code: RefusalCode,
    /// The reason and the remedy, worded to be correct in the logs of both servers.
    pub reason: String,
}

/// The first message of either side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// Sent by the dialing server.
    Hello(Hello),
    /// Sent by the accepting server.
    Answer {
        /// The accepting server's own Hello.
        hello: Hello,
        /// The version of the peer protocol chosen.
        version: u16,
        /// Membership status of the dialing server, as seen by the accepting one.
        standing: PeerStatus,
    },
    /// Sent instead of an answer.
    Refusal(Refusal),
}

/// A malformed handshake message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the handshake message is invalid: {0}")]
pub struct BadGreeting(pub(crate) &'static str);

impl RefusalCode {
    fn to_byte(self) -> u8 {
        match self {
            RefusalCode::OtherCluster => 1,
            RefusalCode::Versions => 2,
            RefusalCode::Features => 3,
            RefusalCode::OtherDisk => 4,
            RefusalCode::NotAMember => 5,
            RefusalCode::Itself => 6,
            RefusalCode::OtherServer => 7,
            RefusalCode::Copied => 8,
            RefusalCode::SameServerId => 9,
            RefusalCode::Data => 10,
            RefusalCode::Uninitialized => 11,
            RefusalCode::Unproven => 12,
            RefusalCode::Tls => 13,
            RefusalCode::Unreachable => 14,
            RefusalCode::LeaderlessCluster => 15,
            RefusalCode::Other(byte) => byte,
        }
    }

    fn from_byte(byte: u8) -> RefusalCode {
        match byte {
            1 => RefusalCode::OtherCluster,
            2 => RefusalCode::Versions,
            3 => RefusalCode::Features,
            4 => RefusalCode::OtherDisk,
            5 => RefusalCode::NotAMember,
            6 => RefusalCode::Itself,
            7 => RefusalCode::OtherServer,
            8 => RefusalCode::Copied,
            9 => RefusalCode::SameServerId,
            10 => RefusalCode::Data,
            11 => RefusalCode::Uninitialized,
            12 => RefusalCode::Unproven,
            13 => RefusalCode::Tls,
            14 => RefusalCode::Unreachable,
            15 => RefusalCode::LeaderlessCluster,
            other => RefusalCode::Other(other),
        }
    }
}

impl Greeting {
    /// The frame's payload.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Greeting::Hello(hello) => encode_hello(1, hello, 0, None),
            Greeting::Answer { hello, version, standing } => encode_hello(2, hello, *version, Some(standing)),
            Greeting::Refusal(Refusal { code, reason }) => {
                let reason = cut(reason, MAX_REASON_BYTES).as_bytes();
                let mut out = vec![3, code.to_byte()];
                out.extend_from_slice(&(reason.len() as u16).to_le_bytes());
                out.extend_from_slice(reason);
                out
            }
        }
    }

    /// Decodes a frame's payload. Unknown trailing bytes are ignored.
    ///
    /// # Errors
    /// [`BadGreeting`]; the connection is closed.
    pub fn decode(bytes: &[u8]) -> Result<Greeting, BadGreeting> {
        Ok(Greeting::decode_known(bytes)?.0)
    }

    /// As [`decode`](Self::decode), with the length of the fields known here.
    pub(crate) fn decode_known(bytes: &[u8]) -> Result<(Greeting, usize), BadGreeting> {
        match bytes.first() {
            Some(kind @ (1 | 2)) => decode_hello(*kind == 2, bytes),
            Some(3) => {
                let (fixed, texts) =
                    bytes.split_first_chunk::<4>().ok_or(BadGreeting("a refusal is too short"))?;
                let (reason, _) = text(texts, u16::from_le_bytes([fixed[2], fixed[3]]), MAX_REASON_BYTES)?;
                let refusal = Refusal { code: RefusalCode::from_byte(fixed[1]), reason };
                Ok((Greeting::Refusal(refusal), bytes.len()))
            }
            _ => Err(BadGreeting("it is neither a Hello nor a refusal")),
        }
    }
}

fn encode_hello(kind: u8, hello: &Hello, version: u16, standing: Option<&PeerStatus>) -> Vec<u8> {
    let Hello { from, versions, to_server_id, purpose, software } = hello;
    let (software, members) = (cut(software, MAX_SOFTWARE_BYTES), from.members.as_str());
    assert!(members.len() <= MAX_MEMBERS_BYTES, "the configuration has at most 254 servers");
    let purpose = match purpose {
        Purpose::Link => 1,
        Purpose::Snapshot => 2,
        Purpose::Question => 3,
        Purpose::Offer => 4,
    };
    let (standing, about) = match standing {
        None => (0, 0),
        Some(PeerStatus::Uninitialized) => (1, 0),
        Some(PeerStatus::Member) => (2, 0),
        Some(PeerStatus::Replaceable { node_id }) => (3, *node_id),
        Some(PeerStatus::Unknown) => (4, 0),
        Some(PeerStatus::NotMember { index }) => (5, *index),
    };
    let mut out = Vec::with_capacity(FIXED + software.len() + members.len());
    let ids = [from.server_id, *to_server_id];
    let short_ids = ids.map(short);
    out.extend_from_slice(&[kind, short_ids[0], short_ids[1], purpose, standing, 0]);
    for half in [version, versions.oldest, versions.newest, from.features.oldest, from.features.newest] {
        out.extend_from_slice(&half.to_le_bytes());
    }
    let cluster_id = from.cluster_id.unwrap_or(0);
    for word in [cluster_id, from.node_id, from.incarnation, from.last_index, from.last_term] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    for half in [software.len() as u16, members.len() as u16] {
        out.extend_from_slice(&half.to_le_bytes());
    }
    debug_assert_eq!(out.len(), FIXED);
    out.extend_from_slice(software.as_bytes());
    out.extend_from_slice(members.as_bytes());
    if matches!(standing, 3 | 5) {
        out.extend_from_slice(&about.to_le_bytes());
    }
    if short_ids.contains(&0) {
        ids.iter().for_each(|id| out.extend_from_slice(&id.get().to_le_bytes()));
    }
    out
}

/// Encodes a server id in one byte. Returns 0 for ids outside 1 to 254: both ids are then appended in full.
fn short(id: ServerId) -> u8 {
    u8::try_from(id.get()).ok().filter(|&id| id != 255).unwrap_or(0)
}

/// Decodes both server ids from their short forms or from the rest of the message.
fn server_ids(short_ids: [u8; 2], rest: &mut &[u8]) -> Result<[ServerId; 2], BadGreeting> {
    if short_ids.contains(&255) {
        return Err(BadGreeting("a server id is 255, which has no short form"));
    }
    if !short_ids.contains(&0) {
        return Ok(short_ids.map(ServerId::from));
    }
    let mut id = || {
        let (bytes, behind) = rest.split_first_chunk()?;
        *rest = behind;
        ServerId::new(i64::from_le_bytes(*bytes))
    };
    let ids = id().zip(id()).ok_or(BadGreeting("a server id is missing, or -1"))?;
    Ok(ids.into())
}

fn decode_hello(answer: bool, bytes: &[u8]) -> Result<(Greeting, usize), BadGreeting> {
    let (fixed, texts) = bytes.split_first_chunk::<FIXED>().ok_or(BadGreeting("a Hello is too short"))?;
    let half = |at: usize| u16::from_le_bytes([fixed[at], fixed[at + 1]]);
    let word = |at: usize| u64::from_le_bytes(fixed[at..at + 8].try_into().expect("eight bytes were sliced"));
    let versions = Versions { oldest: half(8), newest: half(10) };
    let features = Versions { oldest: half(12), newest: half(14) };
    if versions.oldest > versions.newest || features.oldest > features.newest {
        return Err(BadGreeting("a version range is reversed"));
    }
    let purpose = match fixed[3] {
        1 => Purpose::Link,
        2 => Purpose::Snapshot,
        3 => Purpose::Question,
        4 => Purpose::Offer,
        _ => return Err(BadGreeting("its purpose is unknown")),
    };
    let (software, texts) = text(texts, half(56), MAX_SOFTWARE_BYTES)?;
    let (members, mut rest) = text(texts, half(58), MAX_MEMBERS_BYTES)?;
    let standing = if answer { Some(standing(fixed[4], &mut rest)?) } else { None };
    let [server_id, to_server_id] = server_ids([fixed[1], fixed[2]], &mut rest)?;
    let cluster_id = Some(word(16)).filter(|&id| id != 0);
    let hello = Hello {
        from: Myself {
            cluster_id,
            node_id: word(24),
            server_id,
            incarnation: word(32),
            last_index: word(40),
            last_term: word(48),
            features,
            members,
        },
        versions,
        to_server_id,
        purpose,
        software,
    };
    let greeting = match standing {
        None => Greeting::Hello(hello),
        Some(standing) => Greeting::Answer { hello, version: half(6), standing },
    };
    Ok((greeting, bytes.len() - rest.len()))
}

/// Decodes the status with this number, taking its argument from `rest`.
fn standing(number: u8, rest: &mut &[u8]) -> Result<PeerStatus, BadGreeting> {
    let mut about = |missing| {
        let (about, behind) = rest.split_first_chunk().ok_or(BadGreeting(missing))?;
        *rest = behind;
        Ok(u64::from_le_bytes(*about))
    };
    Ok(match number {
        1 => PeerStatus::Uninitialized,
        2 => PeerStatus::Member,
        3 => PeerStatus::Replaceable { node_id: about("the node id to replace is missing")? },
        4 => PeerStatus::Unknown,
        5 => PeerStatus::NotMember { index: about("the index is missing")? },
        _ => return Err(BadGreeting("an answer has an unknown membership status")),
    })
}

/// Splits off a string of `length` bytes, replacing control characters so that it cannot forge a log line.
fn text(bytes: &[u8], length: u16, limit: usize) -> Result<(String, &[u8]), BadGreeting> {
    let length = length as usize;
    if length > limit || length > bytes.len() {
        return Err(BadGreeting("a text is longer than the message or than its limit"));
    }
    let (text, rest) = bytes.split_at(length);
    let text = std::str::from_utf8(text).map_err(|_| BadGreeting("a text is not UTF-8"))?;
    Ok((text.chars().map(|c| if c.is_control() { '?' } else { c }).collect(), rest))
}

/// Truncates `text` to at most `limit` bytes at a character boundary.
fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::myself;

    fn hello() -> Hello {
        Hello {
            from: Myself {
                last_index: 7,
                last_term: 3,
                features: Versions { oldest: 4, newest: 5 },
                ..myself(2)
            },
            versions: Versions { oldest: 1, newest: 2 },
            to_server_id: 1.into(),
            purpose: Purpose::Link,
            software: "ostler 0.1".to_owned(),
        }
    }

    /// Written from the document.
    const GOLDEN_HELLO: &[u8] = b"\x01\x02\x01\x01\0\0\0\0\x01\0\x02\0\x04\0\x05\0\
        \xc1\0\0\0\0\0\0\0\xd2\0\0\0\0\0\0\0\x02\x10\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\
        \x0a\0\x0f\0ostler 0.1server.1=a:2888";

    #[test]
    fn the_encoding_stays() {
        assert_eq!(Greeting::Hello(hello()).encode(), GOLDEN_HELLO);
        let mut answer = GOLDEN_HELLO.to_vec();
        answer[0] = 2;
        answer[4] = 3;
        answer[6] = 2;
        answer.extend_from_slice(b"\xaa\0\0\0\0\0\0\0");
        let standing = PeerStatus::Replaceable { node_id: 0xaa };
        assert_eq!(Greeting::Answer { hello: hello(), version: 2, standing }.encode(), answer);
        let refusal = Refusal { code: RefusalCode::OtherDisk, reason: "no".to_owned() };
        assert_eq!(Greeting::Refusal(refusal).encode(), b"\x03\x04\x02\0no");
    }

    #[test]
    fn greetings_read_back() {
        let uninitialized = Hello { from: Myself { cluster_id: None, ..myself(3) }, ..hello() };
        for greeting in [
            Greeting::Hello(hello()),
            Greeting::Hello(Hello { purpose: Purpose::Snapshot, ..hello() }),
            Greeting::Hello(Hello { purpose: Purpose::Question, ..hello() }),
            Greeting::Hello(Hello { purpose: Purpose::Offer, ..hello() }),
            Greeting::Answer { hello: uninitialized, version: 1, standing: PeerStatus::Uninitialized },
            Greeting::Answer { hello: hello(), version: 1, standing: PeerStatus::Member },
            Greeting::Answer { hello: hello(), version: 1, standing: PeerStatus::Unknown },
            Greeting::Answer { hello: hello(), version: 1, standing: PeerStatus::Replaceable { node_id: 9 } },
            Greeting::Answer { hello: hello(), version: 1, standing: PeerStatus::NotMember { index: 7 } },
            Greeting::Refusal(Refusal { code: RefusalCode::Other(200), reason: String::new() }),
        ] {
            assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
        }
        let codes = (0..=255u8).map(RefusalCode::from_byte);
        assert!(codes.zip(0..=255u8).all(|(code, byte)| code.to_byte() == byte));
    }

    #[test]
    fn servers_have_any_number() {
        let [one, other] = [1001, -5].map(|id| ServerId::new(id).unwrap());
        for (from, to) in [(one, other), (one, 3.into()), (3.into(), other), (0.into(), 255.into())] {
            let hello = Hello { from: Myself { server_id: from, ..myself(3) }, to_server_id: to, ..hello() };
            let standing = PeerStatus::NotMember { index: 7 };
            let answer = Greeting::Answer { hello: hello.clone(), version: 1, standing };
            for greeting in [Greeting::Hello(hello), answer] {
                let bytes = greeting.encode();
                assert_eq!(
                    bytes[1..3].iter().filter(|&&id| id == 0).count(),
                    [from, to].iter().filter(|id| short(**id) == 0).count()
                );
                assert!(Greeting::decode(&bytes[..bytes.len() - 1]).is_err());
                assert_eq!(Greeting::decode(&bytes), Ok(greeting));
            }
        }
    }

    #[test]
    fn unknown_trailing_bytes_are_ignored() {
        let more = [GOLDEN_HELLO, b"more"].concat();
        assert_eq!(Greeting::decode(&more), Ok(Greeting::Hello(hello())));
    }

    #[test]
    fn texts_cannot_forge_log_lines() {
        let refusal = Greeting::decode(b"\x03\x01\x05\0a\n\x1b[m");
        let expected = Refusal { code: RefusalCode::OtherCluster, reason: "a??[m".to_owned() };
        assert_eq!(refusal, Ok(Greeting::Refusal(expected)));
    }

    #[test]
    fn the_newest_common_version_is_chosen() {
        let range = |oldest, newest| Versions { oldest, newest };
        assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
        assert_eq!(range(2, 5).common(range(1, 3)), Some(3));
        assert_eq!(range(1, 1).common(range(1, 1)), Some(1));
        assert_eq!(range(1, 1).common(range(2, 2)), None);
        assert_eq!(range(3, 4).common(range(1, 2)), None);
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Greeting::decode(&bytes);
        }

        #[test]
        fn a_damaged_hello_never_panics(at in 0..GOLDEN_HELLO.len(), byte: u8, cut in 0..=GOLDEN_HELLO.len()) {
            let mut bytes = GOLDEN_HELLO.to_vec();
            bytes[at] = byte;
            if let Ok(greeting) = Greeting::decode(&bytes[..cut]) {
                // Every message that decodes must round-trip.
                prop_assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
            }
        }
    }
}
