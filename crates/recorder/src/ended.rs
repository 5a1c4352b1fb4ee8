//! Records of ended sessions.

use std::net::SocketAddr;

use ostler_tree::{EndCause, EphemeralParent};
use ostler_types::{Slot, Zxid};

use super::MAX_PATH_BYTES;
use super::connection::ConnectionHistory;
use crate::evidence::Evidence;

/// Limits for the total length of a session's recorded paths, and of their parents, in bytes.
const PATHS_BYTES: usize = 4 * MAX_PATH_BYTES;
const PARENTS_BYTES: usize = 2 * MAX_PATH_BYTES;

/// Record of a session that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// End time, by the log's clock.
    pub at_ms: i64,
    /// `None` if this server skipped the end by installing a snapshot.
    pub cause: Option<EndCause>,
    pub zxid: Zxid,
    /// Time of the client's last activity, by the leader's wall clock.
    pub last_heard_ms: i64,
    /// The session's last server.
    pub owner: Slot,
    pub timeout_ms: u32,
    /// Number of attaches, including the session's creation.
    pub attached: u64,
    /// Whether the client is known to be a ClickHouse server.
    pub is_clickhouse: bool,
    /// Part of the silence that was discounted for leader stalls. Known only on the leader.
    pub stalled_ms: Option<u32>,
    /// Number of ephemeral znodes deleted with the session.
    pub ephemerals: u32,
    /// A sample of their paths.
    pub paths: Box<[Box<str>]>,
    /// The parents that lost the most of them.
    pub parents: Box<[EphemeralParent]>,
    /// The leader's evidence for an expiry, if the log carries it.
    pub evidence: Option<Box<Evidence>>,
    /// Time of the first reconnect that this server refused after the session's end, and the number of such attempts.
    pub asked_again: Option<(i64, u32)>,
    /// The session's connections to this server.
    pub history: ConnectionHistory,
}

impl Ended {
    /// Creates a record with only the end time.
    pub fn unknown(at_ms: i64) -> Ended {
        Ended {
            at_ms,
            cause: None,
            zxid: Zxid::ZERO,
            last_heard_ms: 0,
            owner: Slot::NONE,
            timeout_ms: 0,
            attached: 0,
            is_clickhouse: false,
            stalled_ms: None,
            ephemerals: 0,
            paths: Box::default(),
            parents: Box::default(),
            evidence: None,
            asked_again: None,
            history: ConnectionHistory::default(),
        }
    }

    /// Adds a sample of the deleted ephemeral znodes' paths.
    pub fn with_paths(mut self, paths: Vec<String>) -> Ended {
        let short = |path: String| Box::<str>::from(&path[..path.floor_char_boundary(MAX_PATH_BYTES)]);
        let mut left = PATHS_BYTES;
        self.paths = paths.into_iter().map(short).take_while(|path| take(&mut left, path.len())).collect();
        self
    }

    /// Adds the evidence and the parents of the deleted ephemeral znodes.
    pub fn with_details(mut self, evidence: Option<Evidence>, parents: Vec<EphemeralParent>) -> Ended {
        let mut left = PARENTS_BYTES;
        self.parents = parents.into_iter().filter(|parent| take(&mut left, parent.path.len())).collect();
        self.evidence = evidence.map(Box::new);
        self
    }

    /// The address of the session's last connection, if the log carries it.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        self.evidence.as_ref()?.peer()
    }

    /// Whether the session's end deleted the ephemeral at `path` or one below it. Returns `Some(false)` if it may have been
    /// among the ephemerals whose paths were not recorded.
    pub(super) fn deleted(&self, path: &str) -> Option<bool> {
        let is_within = |other: &str| {
            other
                .strip_prefix(path.trim_end_matches('/'))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        if self.paths.iter().any(|other| is_within(other))
            || self.parents.iter().any(|parent| is_within(&parent.path))
        {
            return Some(true);
        }
        // The recorded paths are the first in sorted order.
        let is_unrecorded = self.paths.len() < self.ephemerals as usize
            && self.paths.last().is_none_or(|last| **last < *path);
        let parent = &path[..path.rfind('/')?.max(1)];
        (is_unrecorded && self.parents.iter().any(|known| known.path == parent)).then_some(false)
    }

    pub(super) fn asked_again(&mut self, at_ms: i64) {
        let (_, count) = self.asked_again.get_or_insert((at_ms, 0));
        *count = count.saturating_add(1);
    }
}

/// Subtracts `bytes` from a budget. Returns whether it sufficed.
fn take(left: &mut usize, bytes: usize) -> bool {
    left.checked_sub(bytes).map(|rest| *left = rest).is_some()
}
