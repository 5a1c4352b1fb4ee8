//! The status of the core.

use ostler_replication::Nodes;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, Term, Zxid};

use super::expansion::Expansion;
use crate::codec::batch::Proposals;
use crate::leader::expiry::ExpiryStatus;

/// Status of this server, for monitoring.
#[derive(Clone, Debug, Default)]
pub struct CoreStatus {
    /// This server's node id.
    pub node: NodeId,
    /// Whether this server is the leader.
    pub is_leader: bool,
    /// Node id of the leader.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// Highest index known to be committed.
    pub committed: LogIndex,
    /// Last entry applied.
    pub applied: LogIndex,
    /// Last entry that is applied and durable in the local log.
    pub durable: LogIndex,
    /// Last transaction that is applied and durable in the local log.
    pub durable_zxid: Zxid,
    /// Last entry in the log.
    pub last: LogIndex,
    /// Voters and learners.
    pub membership: Nodes,
    /// On the leader: replication progress of the other nodes.
    pub peers: Vec<ostler_replication::PeerProgress>,
    /// Bytes and number of chunks of local clients' commands that are not applied yet.
    pub pending: (usize, usize),
    /// Whether sessions can be opened here.
    pub serving: bool,
    /// The last contact with a majority, as [`Lease`](crate::Lease) counts it.
    pub contact: MonoTime,
    /// Factor by which election timeouts are extended for slow disks or high latency.
    pub slowness: u64,
    /// Whether this server's state was found to differ from the others'.
    pub diverged: bool,
    /// Whether this server has been removed from the ensemble.
    pub removed: bool,
    /// The reason why this server does not serve while a single server expands.
    pub expansion: Option<Expansion>,
    /// Changes of leader seen since the start.
    pub leader_changes: u64,
    /// Number of times that pending commands were forwarded again.
    pub forwarded_again: u64,
    /// Total time credited to sessions for stalls while leading, milliseconds.
    pub stalled_ms: Millis,
    /// On the leader: sessions that may expire.
    pub expiry: ExpiryStatus,
    /// On the leader: the time at which it became leader.
    pub leading_since: Option<MonoTime>,
    /// Statistics of this server's proposals.
    pub proposals: Proposals,
    /// Commands that were committed while this server led.
    pub commits: u64,
    /// Times that a server caught up from this leader's log, after a new link or an election.
    pub log_syncs: u64,
    /// Sessions that were resumed on other servers while this server led.
    pub remote_resumes: u64,
}
