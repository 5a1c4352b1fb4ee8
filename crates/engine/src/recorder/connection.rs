//! A session's connections to this server, in as little memory as they need: there may be tens of thousands of sessions.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ostler_tree::EndCause;
use ostler_types::Generation;

use super::{clamp, names::Name};
use crate::{ConnectionEnd, Millis};

/// Connections kept of one session: the first, and the newest.
const KEPT: usize = 3;

/// What is known of one connection that had a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(super) opened_ms: i64,
    /// When it ended; until then, when its client was last heard, which may be a quarter of the timeout ago for one that
    /// is heard all the time.
    pub(super) closed_ms: i64,
    /// IPv4 addresses inside IPv6.
    pub(super) address: [u8; 16],
    /// The generation it gave the session, of which 32 bits are plenty to tell it from its neighbours.
    pub(super) generation: u32,
    pub(super) timeout_ms: u32,
    /// For how long nothing had been heard when it ended.
    pub(super) silent_ms: u32,
    /// The longest silence after which the client was heard again, of those in which a heartbeat was due.
    pub(super) longest_gap_ms: u32,
    /// When that was over, hundredths of a second after the connection began.
    pub(super) gap_over_cs: u32,
    pub(super) gaps: u16,
    pub(super) oversized: u16,
    pub(super) throttled: u16,
    pub(super) port: u16,
    pub(super) who: Name,
    /// Place in [`ENDS`] plus one; 0 while it has not ended.
    pub(super) end: u8,
}

// Three of them and an entry of the map stay below 256 bytes.
const _: () = assert!(size_of::<Connection>() == 64);

impl Connection {
    pub(super) fn new(
        generation: Generation,
        peer: SocketAddr,
        timeout_ms: u32,
        who: Name,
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
            who,
            end: 0,
        }
    }

    pub(super) fn peer(&self) -> SocketAddr {
        SocketAddr::new(Ipv6Addr::from(self.address).to_canonical(), self.port)
    }

    /// The client is heard after a silence of `gap`; returns whether it is late.
    pub(super) fn heard(&mut self, gap: Millis, at_ms: i64) -> bool {
        if self.end == 0 {
            self.closed_ms = at_ms;
        }
        // Clients send a heartbeat after a third of their timeout.
        if gap <= Millis::from(self.timeout_ms) / 2 {
            return false;
        }
        self.gaps = self.gaps.saturating_add(1);
        if clamp(gap) >= self.longest_gap_ms {
            self.longest_gap_ms = clamp(gap);
            let after_ms = at_ms.saturating_sub(self.opened_ms);
            self.gap_over_cs = clamp(u64::try_from(after_ms).unwrap_or(0) / 10);
        }
        true
    }

    pub(super) fn close(&mut self, end: ConnectionEnd, silent: Millis, at_ms: i64) {
        self.end = place_of(end) as u8 + 1;
        self.silent_ms = clamp(silent);
        self.closed_ms = at_ms;
    }

    /// Why it ended, as reports say it.
    pub(super) fn end_name(&self) -> Option<&'static str> {
        ENDS.get(usize::from(self.end).checked_sub(1)?).copied()
    }
}

/// The names of [`ConnectionEnd`]s in reports. Their places are in files: new ones go to the end.
pub(crate) const ENDS: [&str; 23] = [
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
];

/// The server ended without closing the connection, as at a power cut. Plus one, as in [`Connection::end`].
pub(crate) const SERVER_ENDED: u8 = 21;

/// The place of an end in [`ENDS`].
pub(crate) fn place_of(end: ConnectionEnd) -> usize {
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
    }
}

/// A session's connections to this server, oldest first: the first of all and the newest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Life(pub(super) Box<[Connection]>);

impl Life {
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
