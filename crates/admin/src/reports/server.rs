//! The state of the server as a whole.

use std::path::PathBuf;

use ostler_diagnosis::health::note::Note;
use ostler_diagnosis::survival::MemberReport;
use ostler_engine::ProposalSizes;
use ostler_runtime::stats::Mode;
use ostler_types::Zxid;

/// The version reported to tools: the compatible ZooKeeper version, then Ostler's. Tools parse the digits before the
/// first `-` to detect features, and some (go-zookeeper) require a date in exactly this format. ZooKeeper reports its
/// build time. Ostler's builds are reproducible, so this is the release date.
pub const VERSION: &str =
    concat!("3.9.6-ostler-", env!("CARGO_PKG_VERSION"), ", built on 2026-11-20 00:00 UTC");

/// The data reported by `srvr`.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerReport {
    /// The server's role.
    pub mode: Mode,
    /// Time from a request's arrival to its reply, in milliseconds. Pings are excluded.
    pub latency_ms: Summary,
    /// Packets received, four-letter words included.
    pub received: u64,
    /// Packets sent, watch events included.
    pub sent: u64,
    /// Open connections, including the connection that requested this report.
    pub connections: u64,
    /// Requests received and not yet answered.
    pub outstanding: u64,
    /// The last applied zxid.
    pub zxid: Zxid,
    /// Number of znodes, including `/` and the `/zookeeper` subtree.
    pub nodes: u64,
    /// Sizes of the commands that this server has proposed. Shown only on the leader.
    pub proposal_sizes: Option<ProposalSizes>,
    /// Shown only by `srvr`, and only in an ensemble.
    pub member: Option<MemberReport>,
    /// Current failures and warnings.
    pub notes: Vec<Note>,
}

/// Locations and sizes of the data directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataSizes {
    /// The directory that holds the snapshots.
    pub snapshot_dir: PathBuf,
    /// Total size of the snapshot files.
    pub snapshot_bytes: u64,
    /// The directory that holds the log.
    pub log_dir: PathBuf,
    /// Total size of the log files.
    pub log_bytes: u64,
}

/// The data reported by `wchs`. ZooKeeper counts data watches (set by `getData` and `exists`) and persistent watches,
/// but not child watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchTotals {
    /// Number of connections with at least one watch.
    pub connections: u64,
    /// Number of watched paths.
    pub paths: u64,
    /// Number of (connection, path) pairs.
    pub watches: u64,
}

/// Count, sum, minimum and maximum of a series of non-negative integers: ZooKeeper's `AvgMinMaxCounter`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of values.
    pub count: u64,
    pub sum: u64,
    /// The minimum, or 0 if the series is empty.
    pub min: u64,
    /// The maximum, or 0 if the series is empty.
    pub max: u64,
}

impl Summary {
    /// Returns the average, rounded to four decimals, or 0 if the series is empty.
    pub fn average(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        (self.sum as f64 / self.count as f64 * 1e4).round() / 1e4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_average_has_four_decimals() {
        assert_eq!(Summary::default().average(), 0.0);
        assert_eq!(Summary { count: 3, sum: 8, min: 1, max: 4 }.average(), 2.6667);
    }
}
