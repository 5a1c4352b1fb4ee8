//! The reason why a connection stopped working, as servers exchange it and as the log stores it.

use std::net::{Ipv6Addr, SocketAddr};

use bytes::{Buf as _, BufMut, TryGetError};
use ostler_wire::host_report::{host_answers, host_code};

/// The reason why a session has no working connection. The codes are stored in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Finding {
    /// The connection works. In the log: the cause is unknown.
    #[default]
    None = 0,
    /// The connection was open, and nothing arrived for half of the timeout.
    Silent = 1,
    /// The connection was open, and the client read nothing for half of the timeout.
    NotReading = 2,
    /// The connection was closed from the client's side.
    Gone = 3,
    /// The server closed the connection because of a client error.
    ClientError = 4,
    /// The connection was lost while the server did not run.
    Stalled = 5,
    /// The server's process has exited.
    Stopped = 6,
    /// The server closed the connection because it had no quorum, or installed a snapshot.
    CutOff = 7,
    /// The server closed the connection for lack of disk space or memory.
    Overloaded = 8,
    /// The leader had no contact with the server.
    Unreachable = 9,
    /// The connection belonged to an earlier process of the server, whose findings take precedence.
    Restarted = 10,
    /// The same, but the connection had missed a heartbeat at the last save of the records. It may have recovered since.
    Uncertain = 11,
    /// An operator closed the connection to balance the servers.
    Rebalanced = 12,
    /// The client closed the connection after a long wait for the response to its handshake.
    SlowHandshake = 13,
}

impl Finding {
    /// Decodes a finding. One from a later release counts as none.
    pub fn from_code(code: u8) -> Finding {
        use Finding::*;
        let all = [
            Silent,
            NotReading,
            Gone,
            ClientError,
            Stalled,
            Stopped,
            CutOff,
            Overloaded,
            Unreachable,
            Restarted,
            Uncertain,
            Rebalanced,
            SlowHandshake,
        ];
        all.into_iter().find(|&finding| finding as u8 == code).unwrap_or_default()
    }

    /// Whether a later process made the finding, for lack of the earlier one's.
    pub fn is_inherited(self) -> bool {
        matches!(self, Finding::Restarted | Finding::Uncertain)
    }

    /// Whether the connection stayed open, but its peer did nothing.
    pub fn is_silence(self) -> bool {
        matches!(self, Finding::Silent | Finding::NotReading)
    }

    /// The name in session records and in the server's log.
    pub fn name(self) -> &'static str {
        match self {
            Finding::None | Finding::Uncertain => "unknown",
            Finding::Silent => "client_silent",
            Finding::NotReading => "client_not_reading",
            Finding::Gone => "client_gone",
            Finding::ClientError => "client_misbehaved",
            Finding::Stalled => "server_stalled",
            Finding::Stopped | Finding::Restarted => "server_stopped",
            Finding::CutOff => "server_cut_off",
            Finding::Overloaded => "server_overloaded",
            Finding::Unreachable => "server_unreachable",
            Finding::Rebalanced => "rebalanced",
            Finding::SlowHandshake => "slow_handshake",
        }
    }
}

/// The part of `ostler proxy` in the failure of a connection. The codes are stored in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyVerdict {
    /// There was no proxy, it kept running, or the failure is of another kind.
    #[default]
    NotAtFault = 0,
    /// The proxy or its client has failed.
    Undecided = 1,
    /// The proxy's own connection has failed in the same way.
    Failed = 2,
}

impl ProxyVerdict {
    /// Position of the code in the byte of the close reason.
    const SHIFT: u8 = 6;

    /// Returns the name in session records.
    pub(super) fn name(self) -> Option<&'static str> {
        match self {
            ProxyVerdict::NotAtFault => None,
            ProxyVerdict::Undecided => Some("undecided"),
            ProxyVerdict::Failed => Some("failed"),
        }
    }
}

const _: () = assert!(crate::ENDS.len() < 1 << ProxyVerdict::SHIFT);

/// A finding about one connection, with the facts that an operator needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    pub finding: Finding,
    /// The recorder's code of the connection's close reason, or 0.
    pub end: u8,
    pub proxy: ProxyVerdict,
    /// The client's address, IPv4 mapped to IPv6. All zeros if it is unknown.
    pub address: [u8; 16],
    pub port: u16,
    /// The timeout that the client requested if `maxSessionTimeout` reduced it, otherwise 0.
    pub requested_ms: u32,
    /// Duration of the stall for [`Finding::Stalled`], otherwise 0.
    pub stalled_ms: u32,
    /// For a [silence](Finding::is_silence), whether the host answered probes, if they decide. That is the proxy's host if the proxy has
    /// failed. It is encoded in the place of the stall, which earlier releases pass on unchanged.
    pub host_answers: Option<bool>,
}

impl Evidence {
    /// Encoded size.
    pub const BYTES: usize = 28;

    /// The client's address, if it is known.
    pub fn peer(&self) -> Option<SocketAddr> {
        let address = Ipv6Addr::from(self.address);
        (!address.is_unspecified()).then(|| SocketAddr::new(address.to_canonical(), self.port))
    }

    /// Appends the encoding, which is the same in the log, in peer frames and in the sessions file.
    pub fn put(&self, out: &mut impl BufMut) {
        out.put_u8(self.finding as u8);
        out.put_u8(self.end | (self.proxy as u8) << ProxyVerdict::SHIFT);
        out.put_slice(&self.address);
        out.put_u16(self.port);
        out.put_u32(self.requested_ms);
        out.put_u32(if self.finding.is_silence() {
            host_code(self.host_answers).into()
        } else {
            self.stalled_ms
        });
    }

    /// Decodes evidence from the start of `fields`.
    ///
    /// # Errors
    /// The input is too short.
    pub fn read(fields: &mut &[u8]) -> Result<Evidence, TryGetError> {
        let (finding, end) = (fields.try_get_u8()?, fields.try_get_u8()?);
        let mut evidence = Evidence {
            finding: Finding::from_code(finding),
            end: end % (1 << ProxyVerdict::SHIFT),
            proxy: match end >> ProxyVerdict::SHIFT {
                0 => ProxyVerdict::NotAtFault,
                2 => ProxyVerdict::Failed,
                _ => ProxyVerdict::Undecided,
            },
            address: fields.try_get_u128()?.to_be_bytes(),
            port: fields.try_get_u16()?,
            requested_ms: fields.try_get_u32()?,
            stalled_ms: fields.try_get_u32()?,
            host_answers: None,
        };
        if evidence.finding.is_silence() {
            evidence.host_answers = host_answers(std::mem::take(&mut evidence.stalled_ms));
        }
        Ok(evidence)
    }
}
