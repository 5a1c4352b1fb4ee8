//! The configuration of the core.

use std::collections::BTreeMap;
use std::sync::Arc;

use ostler_tree::{Member, Settings};
use ostler_types::ServerId;

use crate::EnsembleView;
use crate::address_book::SharedAddressBook;
use crate::leader::cleaner::CleanerSettings;
use crate::leader::expiry::ExpirySettings;
use crate::placement::PlacementSettings;

/// Configuration of the core.
#[derive(Clone, Debug)]
pub struct CoreSettings {
    /// Replicated settings. A new leader logs its own if they differ from those in the state.
    pub replicated: Settings,
    /// The container and TTL cleaner.
    pub cleaner: CleanerSettings,
    /// Session expiry settings, used while this server leads.
    pub expiry: ExpirySettings,
    /// The `server.N` lines of this server's configuration. Only its own has a node. A single server records that line in its
    /// state, so that others can join it.
    pub own_members: BTreeMap<ServerId, Member>,
    /// Whether a single server also records the other lines, and waits for those servers. Otherwise `reconfig` has removed them.
    pub adopts_all_lines: bool,
    /// Whether this server is configured as standalone. If it is also the only member, the membership is removed.
    pub is_standalone: bool,
    /// Capacity of the send queue to each other server, in bytes.
    pub queue_bytes: usize,
    pub ensemble: Arc<EnsembleView>,
    pub placement: PlacementSettings,
    /// `None` if the server can have no peers, or its transport has no addresses.
    pub address_book: Option<SharedAddressBook>,
}
