//! Parses the responses to `srvr` and `cons`.

use std::fmt;

use ostler_analysis::limits::Limit;
use ostler_diagnosis::health::note::{self, Note};
use ostler_diagnosis::survival::MemberReport;
use serde::Serialize;

/// Role of a server in its ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Leader,
    Follower,
    Observer,
    Standalone,
    /// No quorum. The server only serves reads, to clients that allow read-only mode.
    #[serde(rename = "read-only")]
    ReadOnly,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
            Mode::Standalone => "standalone",
            Mode::ReadOnly => "read-only",
        })
    }
}

/// Statistics from the `srvr` response of a serving server.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServerStats {
    pub mode: Mode,
    pub version: String,
    /// Ostler's release version. `None` for other servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) release: Option<String>,
    pub zxid: Zxid,
    pub(super) connections: u64,
    /// Number of queued requests.
    pub(super) outstanding: u64,
    /// Packets since the server's start or `srst`.
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) latency_avg_ms: f64,
    pub(super) latency_max_ms: f64,
    pub znodes: u64,
    /// The failure that the server reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) trouble: Option<String>,
    /// The first warning that the server reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warning: Option<String>,
    /// All failures and warnings that the server reports.
    #[serde(skip)]
    pub(super) notes: Vec<Note>,
    #[serde(skip)]
    pub(super) report: Option<Box<MemberReport>>,
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "with_texts")]
    pub(super) limits: Vec<Limit>,
}

fn with_texts<S: serde::Serializer>(limits: &[Limit], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(limits.iter().map(|limit| limit.clone().described(Vec::new())))
}

/// The last transaction that a server has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Zxid(pub u64);

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl Serialize for Zxid {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Zxid {
    /// Returns the number of transactions behind `newest`, if both are in the same epoch.
    pub(super) fn lag(self, newest: Zxid) -> Option<u64> {
        (self.0 >> 32 == newest.0 >> 32).then(|| newest.0.saturating_sub(self.0))
    }
}

impl ServerStats {
    /// Whether the server supports Ostler's extra four-letter words. Other servers would log them as errors.
    pub(super) fn is_ostler(&self) -> bool {
        self.release.is_some()
    }

    /// Returns the last transaction on the disk if that does not keep up, or else the last one applied.
    pub(super) fn stored_zxid(&self) -> Zxid {
        self.report.as_ref().and_then(|report| report.lagging_zxid()).map_or(self.zxid, Zxid)
    }

    /// Parses a `srvr` response. Returns `None` unless the server is serving.
    pub fn read(answer: &str) -> Option<ServerStats> {
        let line = |name: &str| answer.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        // A missing or malformed number is 0: some versions omit fields.
        let number = |name| line(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let mode = match line("Mode:")? {
            "leader" => Mode::Leader,
            "follower" => Mode::Follower,
            "observer" => Mode::Observer,
            "standalone" => Mode::Standalone,
            "read-only" => Mode::ReadOnly,
            _ => return None,
        };
        let latency: Vec<f64> = line("Latency min/avg/max:")
            .map(|values| values.split('/').map(|value| value.parse().unwrap_or(0.0)).collect())
            .unwrap_or_default();
        let version = line("Zookeeper version:").unwrap_or_default();
        let notes = note::from_lines(answer);
        let texts = note::texts(&notes);
        Some(ServerStats {
            mode,
            version: version.split([',', '-']).next().unwrap_or_default().to_owned(),
            release: version
                .split_once("-ostler-")
                .and_then(|(_, own)| own.split(',').next())
                .map(str::to_owned),
            zxid: Zxid(u64::from_str_radix(line("Zxid:")?.trim_start_matches("0x"), 16).ok()?),
            connections: number("Connections:"),
            outstanding: number("Outstanding:"),
            received: number("Received:"),
            sent: number("Sent:"),
            latency_avg_ms: latency.get(1).copied().unwrap_or(0.0),
            latency_max_ms: latency.get(2).copied().unwrap_or(0.0),
            znodes: number("Node count:"),
            trouble: texts.trouble,
            warning: texts.warnings.into_iter().next(),
            notes,
            report: MemberReport::read(answer).map(Box::new),
            limits: answer.lines().filter_map(Limit::from_line).collect(),
        })
    }
}

/// A connection of a client, as `cons` lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Connection {
    /// The client's address.
    pub(super) address: String,
    /// `None` until the handshake completes.
    pub(super) session: Option<String>,
    pub(super) received: u64,
    pub(super) queued: u64,
    /// ZooKeeper's short name of the last operation.
    pub(super) last_operation: String,
}

impl Connection {
    /// ` /127.0.0.1:53210[1](queued=0,recved=5,sent=5,sid=0x1,lop=PING,...)`
    pub(super) fn read(line: &str) -> Option<Connection> {
        let (address, rest) = line.trim().strip_prefix('/')?.rsplit_once('[')?;
        let (_, fields) = rest.split_once('(')?;
        let fields = fields.trim_end_matches(')');
        let field = |name: &str| {
            fields
                .split(',')
                .filter_map(|field| field.split_once('='))
                .find(|(key, _)| *key == name)
                .map(|f| f.1)
        };
        Some(Connection {
            address: address.to_owned(),
            session: field("sid").map(str::to_owned),
            received: field("recved")?.parse().ok()?,
            queued: field("queued")?.parse().ok()?,
            last_operation: field("lop").unwrap_or_default().to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srvr_responses_are_parsed() {
        let answer = "Zookeeper version: 3.9.5-293c895a8d, built on 2026-02-11 20:18 UTC\n\
                      Latency min/avg/max: 0/0.4375/12\nReceived: 50\nSent: 49\nConnections: 3\nOutstanding: 1\n\
                      Zxid: 0x10000000a\nMode: leader\nNode count: 7\nProposal sizes last/min/max: 32/32/48\n";
        let stats = ServerStats::read(answer).unwrap();
        assert_eq!(
            stats,
            ServerStats {
                mode: Mode::Leader,
                version: "3.9.5".to_owned(),
                release: None,
                limits: Vec::new(),
                zxid: Zxid(0x1_0000_000a),
                connections: 3,
                outstanding: 1,
                received: 50,
                sent: 49,
                latency_avg_ms: 0.4375,
                latency_max_ms: 12.0,
                znodes: 7,
                trouble: None,
                warning: None,
                notes: Vec::new(),
                report: None,
            }
        );
        for other in ["", "srvr is not executed because it is not in the whitelist.", "Mode: x\nZxid: 0x1"] {
            assert_eq!(ServerStats::read(other), None);
        }
        assert!(ServerStats::read("Mode: follower\nZxid: 0x1\nSent: many\nLatency min/avg/max: ?").is_some());
        let ours = "Zookeeper version: 3.9.5-ostler-0.2.0-rc.1, built on 2026-11-20 00:00 UTC\nZxid: 0x1\nMode: follower\n";
        assert_eq!(ServerStats::read(ours).unwrap().release.as_deref(), Some("0.2.0-rc.1"));
    }

    #[test]
    fn lag_is_counted_within_an_epoch() {
        assert_eq!(Zxid(0x1_0000_0001).lag(Zxid(0x1_0000_0005)), Some(4));
        assert_eq!(Zxid(0x1_0000_0001).lag(Zxid(0x2_0000_0000)), None);
    }

    #[test]
    fn connections_are_read() {
        let line = " /[::1]:53210[1](queued=2,recved=5,sent=4,sid=0x1f,lop=GETD,est=1,to=30000)";
        let connection = Connection::read(line).unwrap();
        assert_eq!(
            (connection.address.as_str(), connection.session.as_deref()),
            ("[::1]:53210", Some("0x1f"))
        );
        assert_eq!((connection.received, connection.queued, &*connection.last_operation), (5, 2, "GETD"));
        let young = Connection::read(" /127.0.0.1:5[0](queued=0,recved=1,sent=0)").unwrap();
        assert_eq!((young.session, young.last_operation.as_str()), (None, ""));
        assert_eq!(Connection::read("nonsense"), None);
    }
}
