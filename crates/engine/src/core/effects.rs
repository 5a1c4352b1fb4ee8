//! The output of the core: actions for the server to perform, events to log, and fatal errors.

use bytes::Bytes;
use ostler_replication::{HardState, LogEntry, Nodes, SnapshotOffer};
use ostler_tree::State;
use ostler_types::time::Millis;
use ostler_types::{LogIndex, NodeId, ServerId, Term};

use crate::FrontendId;
use crate::codec::command::CommandError;
use crate::leader::expiry::ExpiryAlarm;
use crate::peer::{FrameError, PeerFrame};
use crate::placement::TransferReason;
use crate::replica::SessionEnd;

/// An action that the server must perform. Effects must be performed in order.
pub enum CoreEffect {
    /// Send a frame to a node. If the send queue is full, a `must_deliver` frame breaks the link. Any other frame is
    /// dropped, and the caller calls [`unreachable`](crate::Core::unreachable).
    Send {
        node: NodeId,
        frame: Bytes,
        /// Whether the link must break if the frame is lost.
        must_deliver: bool,
    },
    /// Make a round durable, then send its frames and call [`persisted`](crate::Core::persisted).
    Persist(Persist),
    /// Wake a frontend whose inbox has new items.
    Wake(FrontendId),
    /// Write a snapshot of the current state, then call [`snapshot_written`](crate::Core::snapshot_written) or [`snapshot_failed`](crate::Core::snapshot_failed).
    WriteSnapshot {
        /// Term of the snapshot's last entry.
        term: Term,
        /// Index of the snapshot's last entry.
        index: LogIndex,
        /// Voters and learners at that index.
        membership: Nodes,
        /// Whether that entry is not yet durable in the local log.
        is_ahead_of_log: bool,
    },
    /// Fetch a snapshot from a node, verify it, make it durable and restore it; then call
    /// [`snapshot_fetched`](crate::Core::snapshot_fetched) or [`fetch_failed`](crate::Core::fetch_failed).
    FetchSnapshot { node: NodeId, offer: SnapshotOffer },
    /// Drop the old state, which a snapshot has replaced. This may take long.
    Discard(Box<State>),
    /// Log an event.
    Notice(CoreNotice),
}

/// One round of Raft output to write to the log.
#[derive(Debug)]
pub struct Persist {
    /// Round number to pass to [`persisted`](crate::Core::persisted).
    pub number: u64,
    /// Index and term of the installed snapshot, if the log restarts from one. Written first.
    pub install: Option<(LogIndex, Term)>,
    /// Entries to append, overwriting any of the same or a higher index.
    pub entries: Vec<LogEntry>,
    /// Hard state to append after the entries.
    pub hard_state: Option<HardState>,
    /// Whether the round needs an fsync.
    pub must_sync: bool,
    /// Frames to send once the round is durable.
    pub then_send: Vec<(NodeId, Bytes)>,
}

/// An event in the core that the server logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoreNotice {
    /// The leader has changed or is no longer known.
    Leader {
        /// The leader's node id, if known.
        leader: Option<NodeId>,
        /// The leader's server id, if it is a member.
        server: Option<ServerId>,
        /// The current term.
        term: Term,
    },
    SessionEnded(SessionEnd),
    /// This server is the leader and stalled for this many milliseconds. The stall does not count against session
    /// timeouts.
    Stalled(Millis),
    /// A silent leader has been replaced. The next one may be silent for about this long.
    ElectionBackoff(Millis),
    /// This server is the leader and a large share of all sessions is about to expire. `None` clears the alarm.
    ExpiryAlarm(Option<ExpiryAlarm>),
    /// This server is the leader and its wall clock is this many milliseconds ahead of the majority's. Entries are
    /// stamped with the majority's time.
    ClockAlarm(i64),
    /// This server's state differs from the majority's. The server must stop serving.
    Diverged {
        /// Index at which the digests were compared.
        index: LogIndex,
        /// This server's digest.
        ours: u64,
        /// The majority's digest.
        expected: u64,
    },
    /// Another server's state differs from this server's.
    PeerDiverged {
        node: NodeId,
        /// Index at which the digests were compared.
        index: LogIndex,
    },
    /// A peer sent a frame that cannot be decoded.
    BadFrame {
        node: NodeId,
        /// The decoding error.
        error: FrameError,
    },
    /// This server has started to fetch a snapshot to catch up.
    Fetching {
        node: NodeId,
        index: LogIndex,
    },
    /// A fetched snapshot has been installed.
    Installed {
        index: LogIndex,
    },
    /// This server has been removed from the ensemble and no longer serves clients.
    Removed,
    /// This server is the leader and its disk has stalled, so it is transferring leadership.
    DiskStalled {
        /// Duration of the stall in milliseconds.
        for_ms: Millis,
    },
    /// This server has transferred leadership to `to`, which leads in `term`.
    Transferred {
        to: ServerId,
        term: Term,
        reason: TransferReason,
    },
    /// A membership entry was applied. Holds the new voters and learners.
    Nodes(Nodes),
}

/// A fatal error. The server must stop, because continuing could lose or corrupt data.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// A committed entry cannot be applied.
    #[error("cannot apply log entry {index}: {error}")]
    Entry { index: LogIndex, error: CommandError },
    /// A membership entry cannot be decoded.
    #[error("cannot apply log entry {index}: it {error}")]
    Membership { index: LogIndex, error: ostler_replication::EntryError },
    /// See [`ostler_replication::HistoryError`].
    #[error(transparent)]
    History(#[from] ostler_replication::HistoryError),
}

/// The effects that the server has not taken yet.
#[derive(Default)]
pub(super) struct Effects(Vec<CoreEffect>);

impl Effects {
    pub(super) fn push(&mut self, effect: CoreEffect) {
        self.0.push(effect);
    }

    pub(super) fn notice(&mut self, notice: CoreNotice) {
        self.push(CoreEffect::Notice(notice));
    }

    /// Sends a frame that may be dropped.
    pub(super) fn send(&mut self, node: NodeId, frame: &PeerFrame) {
        self.send_encoded(node, frame.encode());
    }

    pub(super) fn send_encoded(&mut self, node: NodeId, frame: Bytes) {
        self.push(CoreEffect::Send { node, frame, must_deliver: false });
    }

    /// Sends a frame whose loss must break the link.
    pub(super) fn send_or_disconnect(&mut self, node: NodeId, frame: &PeerFrame) {
        self.push(CoreEffect::Send { node, frame: frame.encode(), must_deliver: true });
    }

    pub(super) fn broadcast(&mut self, nodes: impl Iterator<Item = NodeId>, frame: &PeerFrame) {
        let frame = frame.encode();
        nodes.for_each(|node| self.send_encoded(node, frame.clone()));
    }

    /// Wakes frontends ahead of all other effects: clients are waiting for replies, whereas most frames only announce commits.
    pub(super) fn wake_first(&mut self, frontends: &[FrontendId]) {
        for &frontend in frontends.iter().rev() {
            self.0.insert(0, CoreEffect::Wake(frontend));
        }
    }

    pub(super) fn take(&mut self) -> Vec<CoreEffect> {
        std::mem::take(&mut self.0)
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
