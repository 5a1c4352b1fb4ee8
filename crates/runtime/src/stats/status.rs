//! The role and the progress of a running server.

use std::fmt;

use ostler_engine::CoreStatus;

/// The role of a server, in ZooKeeper's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The only server.
    Standalone,
    /// Leader of an ensemble.
    Leader,
    /// Voting member of an ensemble.
    Follower,
    /// Member of an ensemble without a vote.
    Observer,
    /// Cut off from its ensemble, serving reads.
    ReadOnly,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Standalone => "standalone",
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
            Mode::ReadOnly => "read-only",
        })
    }
}

/// The status of the server as a whole, for threads that adapt to it.
pub trait ServerStatus: Send + Sync {
    /// The role of this server; `None` while it does not serve.
    fn mode(&self) -> Option<Mode>;
    /// The status that the core published last.
    fn core(&self) -> CoreStatus;
    /// Number of snapshots written since the start or the last reset of the statistics.
    fn snapshots_written(&self) -> u64;
}
