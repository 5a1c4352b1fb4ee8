//! The facts about this server that several parts read.

use ostler_replication::Replicator;

use super::peers::Peers;
use super::settings::CoreSettings;
use crate::Lease;
use crate::replica::Replica;

pub(super) struct View<'a> {
    pub(super) settings: &'a CoreSettings,
    pub(super) replicator: &'a Replicator,
    pub(super) replica: &'a Replica,
    pub(super) peers: &'a Peers,
    pub(super) lease: &'a Lease,
    /// Whether sessions can be opened here.
    pub(super) is_serving: bool,
}
