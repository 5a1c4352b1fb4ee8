//! Compact records of a session's connections to this server. There may be tens of thousands of sessions.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ostler_tree::EndCause;
use ostler_types::Generation;
use ostler_types::time::Millis;

use super::{clamp, identities::IdentityId};
use crate::ConnectionEnd;
use crate::clients::ClientKind;
use crate::evidence::Finding;

/// Number of connections kept per session: the first and the most recent ones.
const KEPT: usize = 3;

/// Record of one connection that held a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    pub(super) opened_ms: i64,
    /// Close time. While the connection is open, the time of the last recorded activity, which may lag by a quarter of
    /// the timeout.
    pub(super) closed_ms: i64,
    /// The client's address. IPv4 addresses are mapped to IPv6.
    pub(super) address: [u8; 16],
    /// Low 32 bits of the session's generation, enough to distinguish the connections of one session.
    pub(super) generation: u32,
    pub(super) timeout_ms: u32,
    /// Duration of the client's silence when the connection ended.
    pub(super) silent_ms: u32,
    /// Longest silence that missed a heartbeat and was followed by activity.
    pub(super) longest_gap_ms: u32,
    /// End of the longest gap, in hundredths of a second after the connection opened.
    pub(super) gap_over_cs: u32,
    pub(super) gaps: u16,
    pub(super) oversized: u16,
    pub(super) throttled: u16,
    pub(super) port: u16,
    pub(super) identity: IdentityId,
    /// Index in [`ENDS`] plus one, or 0 while the connection is open.
    pub(super) end: u8,
    pub(super) marks: Marks,
}

/// A [`Finding`] in the low four bits, and a [`ClientKind`] in the high four.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks(u8);

impl Marks {
    pub(super) fn new(finding: Finding, client: ClientKind) -> Marks {
        Marks(finding as u8 | client.code() << 4)
    }

    pub(super) fn finding(self) -> Finding {
        Finding::from_code(self.0 & 0xf)
    }

    pub(super) fn client(self) -> ClientKind {
        ClientKind::from_code(self.0 >> 4)
    }
}

// Three records and a map entry stay below 256 bytes.
const _: () = assert!(size_of::<Connection>() == 64);

impl Connection {
    pub(super) fn new(
        generation: Generation,
        peer: SocketAddr,
        timeout_ms: u32,
        identity: IdentityId,
        opened_ms: i64,
    ) -> Connection {
        let address = match peer.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        Connection {
            opened_ms,
            closed_ms: opened_ms,
            address: address.octets(),
            generation: generation.0 as u32,
            timeout_ms,
            silent_ms: 0,
            longest_gap_ms: 0,
            gap_over_cs: 0,
            gaps: 0,
            oversized: 0,
            throttled: 0,
            port: peer.port(),
            identity,
            end: 0,
            marks: Marks::default(),
        }
    }

    pub(super) fn peer(&self) -> SocketAddr {
        SocketAddr::new(Ipv6Addr::from(self.address).to_canonical(), self.port)
    }

    /// Records activity after a silence of `gap`. Returns whether the heartbeat was late.
    pub(super) fn heard(&mut self, gap: Millis, at_ms: i64) -> bool {
        if self.end == 0 {
            self.closed_ms = at_ms;
        }
        // Clients send a heartbeat after a third of their timeout.
        if gap <= Millis::from(self.timeout_ms) / 2 {
            return false;
        }
        self.gaps = self.gaps.saturating_add(1);
        if clamp(gap.get()) >= self.longest_gap_ms {
            self.longest_gap_ms = clamp(gap.get());
            let after_ms = at_ms.saturating_sub(self.opened_ms);
            self.gap_over_cs = clamp(u64::try_from(after_ms).unwrap_or(0) / 10);
        }
        true
    }

    pub(super) fn close(&mut self, end: ConnectionEnd, silent: Millis, at_ms: i64) {
        self.end = end_index(end) as u8 + 1;
        self.silent_ms = clamp(silent.get());
        self.closed_ms = at_ms;
    }

    /// Returns the name of the close reason, as used in reports.
    pub(super) fn end_name(&self) -> Option<&'static str> {
        end_name(self.end)
    }
}

/// Returns the name for a value of [`Connection::end`].
pub(super) fn end_name(end: u8) -> Option<&'static str> {
    ENDS.get(usize::from(end).checked_sub(1)?).copied()
}

/// Names of the [`ConnectionEnd`] variants in reports. The indexes are stored on disk, so only append.
pub const ENDS: [&str; 27] = [
    "peer_closed",
    "socket_error",
    "no_session",
    "bad_handshake",
    "bad_frame",
    "throttled",
    "client_ahead",
    "session_refused",
    "attach_lost",
    "moved",
    "session_closed",
    "session_expired",
    "session_killed",
    "auth_failed",
    "not_reading",
    "text_answered",
    "lease_over",
    "read_only_over",
    "snapshot_installed",
    "shutdown",
    "server_ended",
    "session_replaced",
    "read_too_large",
    "rebalanced",
    "status_answered",
    "timed_out",
    "revoked",
];

/// Value of [`Connection::end`] if the server exited without closing the connection, as in a power failure.
pub const SERVER_ENDED: u8 = 21;

/// Returns the index of a close reason in [`ENDS`].
pub fn end_index(end: ConnectionEnd) -> usize {
    match end {
        ConnectionEnd::PeerClosed => 0,
        ConnectionEnd::SocketError => 1,
        ConnectionEnd::NoSession => 2,
        ConnectionEnd::BadHandshake => 3,
        ConnectionEnd::BadFrame => 4,
        ConnectionEnd::Throttled => 5,
        ConnectionEnd::ClientAhead => 6,
        ConnectionEnd::SessionRefused => 7,
        ConnectionEnd::AttachLost => 8,
        ConnectionEnd::Moved => 9,
        ConnectionEnd::SessionEnded(EndCause::Closed) => 10,
        ConnectionEnd::SessionEnded(EndCause::Expired) => 11,
        ConnectionEnd::SessionEnded(EndCause::Killed) => 12,
        ConnectionEnd::AuthFailed => 13,
        ConnectionEnd::NotReading => 14,
        ConnectionEnd::TextAnswered => 15,
        ConnectionEnd::LeaseOver => 16,
        ConnectionEnd::ReadOnlyOver => 17,
        ConnectionEnd::SnapshotInstalled => 18,
        ConnectionEnd::Shutdown => 19,
        ConnectionEnd::SessionEnded(EndCause::Replaced) => 21,
        ConnectionEnd::ReadTooLarge => 22,
        ConnectionEnd::Rebalanced => 23,
        ConnectionEnd::StatusAnswered => 24,
        ConnectionEnd::TimedOut => 25,
        ConnectionEnd::Revoked => 26,
    }
}

/// A session's connections to this server, oldest first: the very first and the most recent ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionHistory(pub(super) Box<[Connection]>);

impl ConnectionHistory {
    pub(super) fn add(&mut self, connection: Connection) {
        if self.0.len() < KEPT {
            let mut more = Vec::with_capacity(self.0.len() + 1);
            more.extend_from_slice(&self.0);
            more.push(connection);
            self.0 = more.into();
        } else {
            self.0[1..].rotate_left(1);
            self.0[KEPT - 1] = connection;
        }
    }

    pub(super) fn connection(&mut self, generation: Generation) -> Option<&mut Connection> {
        self.0.iter_mut().rev().find(|connection| connection.generation == generation.0 as u32)
    }
}
