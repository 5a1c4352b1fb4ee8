//! Counters and identifiers. Each has its own type, so that they cannot be confused.

use std::fmt;
use std::str::FromStr;

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $repr:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        pub struct $name(pub $repr);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:#x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:#x})"), self.0)
            }
        }
    };
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next value. Overflow is not a concern: at a million per second, 64 bits last 584,000 years.
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

hex_id! {
    /// ZooKeeper's transaction id: the epoch in the high 32 bits, a counter in the low 32. Printed in hex, as ZooKeeper
    /// does. Apply assigns it; `docs/internals/glossary.md` says how it differs from a log index.
    Zxid, i64
}

impl Zxid {
    /// The zxid of an empty tree.
    pub const ZERO: Zxid = Zxid(0);

    /// Parses hexadecimal digits, without a prefix or a sign.
    pub fn from_hex(digits: &str) -> Option<Zxid> {
        i64::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with(['+', '-'])).map(Zxid)
    }

    /// The zxid of the next transaction. A full counter carries into the epoch.
    pub fn next(self) -> Zxid {
        Zxid(self.0 + 1)
    }

    /// The beginning of the next epoch. No transaction has this zxid; the first one has the next.
    pub fn next_epoch(self) -> Zxid {
        Zxid(((self.0 >> 32) + 1) << 32)
    }

    /// Returns the number of transactions since `before`, or `None` if the epochs differ.
    pub fn since(self, before: Zxid) -> Option<i64> {
        (self.0 >> 32 == before.0 >> 32).then(|| self.0 - before.0)
    }
}

hex_id! {
    /// A session's id, as clients see it in the handshake and in `Stat::ephemeral_owner`.
    SessionId, i64
}

impl SessionId {
    /// No session. A client sends this to request a new one.
    pub const NONE: SessionId = SessionId(0);
}

/// The id that users give a server: `myid`, the N of `server.N`. As in ZooKeeper it is any number that Java's `Long`
/// holds except -1, which stands for "no id".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ServerId(i64);

impl ServerId {
    /// The expected form, for error messages.
    pub const EXPECTED: &str = "a 64-bit integer other than -1";

    /// `None` for -1.
    pub fn new(id: i64) -> Option<ServerId> {
        (id != -1).then_some(ServerId(id))
    }

    /// The number.
    pub fn get(self) -> i64 {
        self.0
    }
}

/// Reads decimal digits after an optional sign, as Java's `Long.parseLong` does. The error is [`ServerId::EXPECTED`].
impl FromStr for ServerId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ServerId, Self::Err> {
        text.parse().ok().and_then(ServerId::new).ok_or(ServerId::EXPECTED)
    }
}

impl From<u8> for ServerId {
    fn from(id: u8) -> ServerId {
        ServerId(id.into())
    }
}

impl From<Slot> for ServerId {
    fn from(slot: Slot) -> ServerId {
        slot.0.into()
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A server's one-byte id in the log and in snapshots: 1 to 254. The membership maps each slot to a [`ServerId`].
/// Session ids begin with the slot of the server that created them.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u8);

impl Slot {
    /// "No server".
    pub const NONE: Slot = Slot(0);
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The identity of a server's disk in the replicated log: a random number generated when the disk is first used. A
/// server that has lost its disk rejoins with a new id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// "No node", for instance in a vote that has not been given.
    pub const NONE: NodeId = NodeId(0);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A client's number for a request, which the reply repeats. Any 32-bit value is legal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Xid(pub i32);

impl Xid {
    /// A watch event pushed by the server.
    pub const NOTIFICATION: Xid = Xid(-1);
    /// Heartbeat and its answer.
    pub const PING: Xid = Xid(-2);
    /// Authentication packet.
    pub const AUTH: Xid = Xid(-4);
    /// setWatches, as the C client sends it.
    pub const SET_WATCHES: Xid = Xid(-8);

    /// The largest count for [`unanswered`](Self::unanswered).
    pub const MOST_UNANSWERED: usize = (1 << UNANSWERED_BITS) - 1;

    /// The largest number for [`telling`](Self::telling). After it comes 1.
    pub const MOST_TELLING: i32 = i32::MAX >> UNANSWERED_BITS;

    /// Returns the xid for request `number` on a connection whose write outcomes the server records. The xid also
    /// encodes the number of earlier unanswered writes (protocol, "Writes in doubt").
    pub fn telling(number: i32, unanswered: usize) -> Xid {
        let number = number & Self::MOST_TELLING;
        Xid(number << UNANSWERED_BITS | unanswered.min(Self::MOST_UNANSWERED) as i32)
    }

    /// Returns the number of earlier writes that were unanswered when this request was sent. Only meaningful on a
    /// connection whose write outcomes the server records.
    pub fn unanswered(self) -> usize {
        self.0 as usize & Self::MOST_UNANSWERED
    }
}

/// The low bits of an xid that count unanswered writes, on a connection whose outcomes the server keeps.
const UNANSWERED_BITS: u32 = 10;

counter! {
    /// Raft term of a log entry.
    Term
}
counter! {
    /// Position of an entry in the replicated log, from 1.
    LogIndex
}
counter! {
    /// Number of times a session has been attached to a connection. The newest generation owns the session.
    Generation
}
counter! {
    /// Number of a write within one generation of its session, from 1.
    Sequence
}

/// Identifies one write of one client. Writes are applied exactly once, in this order (invariant 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId {
    /// The client's session.
    pub session: SessionId,
    /// The generation of the connection on which the write arrived.
    pub generation: Generation,
    /// The write's sequence number on that connection.
    pub sequence: Sequence,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_ids_are_what_java_reads() {
        let ids =
            ["0", "1", "255", "1001", "-7", "+7", "007", "9223372036854775807"].map(str::parse::<ServerId>);
        assert_eq!(ids.map(|id| id.unwrap().get()), [0, 1, 255, 1001, -7, 7, 7, i64::MAX]);
        for text in ["", "-1", " 1", "1.0", "0x1", "one", "9223372036854775808"] {
            assert_eq!(text.parse::<ServerId>(), Err(ServerId::EXPECTED), "{text:?}");
        }
    }

    #[test]
    fn a_full_zxid_counter_carries_into_the_epoch() {
        assert_eq!(Zxid(0x1_ffff_ffff).next(), Zxid(0x2_0000_0000));
        assert_eq!(Zxid(0x1_ffff_ffff).next_epoch(), Zxid(0x2_0000_0000));
        assert_eq!(Zxid(5).next_epoch(), Zxid(0x1_0000_0000));
    }

    #[test]
    fn an_xid_tells_how_many_writes_are_unanswered() {
        for number in [1, 2, Xid::MOST_TELLING] {
            for unanswered in [0, 1, Xid::MOST_UNANSWERED] {
                let xid = Xid::telling(number, unanswered);
                assert_eq!((xid.0 >> 10, xid.unanswered()), (number, unanswered));
            }
        }
        assert_eq!(Xid::telling(1, 5_000), Xid::telling(1, Xid::MOST_UNANSWERED));
    }

    #[test]
    fn negative_session_ids_print_as_zookeeper_prints_them() {
        assert_eq!(SessionId(-1).to_string(), "0xffffffffffffffff");
    }
}
