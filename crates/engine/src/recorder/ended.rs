//! Records of ended sessions.

use ostler_tree::EndCause;
use ostler_types::{Slot, Zxid};

use super::connection::ConnectionHistory;

/// Maximum recorded length of a path, in bytes.
const MAX_PATH_BYTES: usize = 256;

/// Record of a session that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    /// End time, by the log's clock.
    pub(crate) at_ms: i64,
    /// `None` if this server skipped the end by installing a snapshot.
    pub(crate) cause: Option<EndCause>,
    pub(crate) zxid: Zxid,
    /// Time of the client's last activity, by the leader's wall clock.
    pub(crate) last_heard_ms: i64,
    /// The session's last server.
    pub(crate) owner: Slot,
    pub(crate) timeout_ms: u32,
    /// Number of attaches, including the session's creation.
    pub(crate) attached: u64,
    /// Part of the silence that was discounted for leader stalls. Known only on the leader.
    pub(crate) stalled_ms: Option<u32>,
    /// Number of ephemeral znodes deleted with the session.
    pub(crate) ephemerals: u32,
    /// A sample of their paths.
    pub(crate) paths: Box<[Box<str>]>,
    /// Time of the first reconnect that this server refused after the session's end, and the number of such attempts.
    pub(crate) asked_again: Option<(i64, u32)>,
    /// The session's connections to this server.
    pub(crate) history: ConnectionHistory,
}

impl Ended {
    /// Creates a record with only the end time.
    pub(crate) fn unknown(at_ms: i64) -> Ended {
        Ended {
            at_ms,
            cause: None,
            zxid: Zxid::ZERO,
            last_heard_ms: 0,
            owner: Slot::NONE,
            timeout_ms: 0,
            attached: 0,
            stalled_ms: None,
            ephemerals: 0,
            paths: Box::default(),
            asked_again: None,
            history: ConnectionHistory::default(),
        }
    }

    /// Adds a sample of the deleted ephemeral znodes' paths.
    pub(crate) fn with_paths(mut self, paths: Vec<String>) -> Ended {
        let short = |path: String| Box::from(&path[..path.floor_char_boundary(MAX_PATH_BYTES)]);
        self.paths = paths.into_iter().map(short).collect();
        self
    }

    pub(super) fn asked_again(&mut self, at_ms: i64) {
        let (_, count) = self.asked_again.get_or_insert((at_ms, 0));
        *count = count.saturating_add(1);
    }
}
