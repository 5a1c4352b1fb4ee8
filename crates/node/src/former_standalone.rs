//! Decides what becomes of the data of a single server whose `server.N` lines list other voters (decision 26).

use ostler_storage::Origin;
use ostler_tree::ServerLines;

use crate::Recovered;

impl Recovered {
    /// Whether this is the data of a single server that no client has written to. Such a server can start again as an empty one.
    /// Its sessions own nothing, and expire.
    pub fn is_unused(&self) -> bool {
        let is_write = |entry| ostler_engine::has_client_write(entry).unwrap_or(true);
        self.state.is_unwritten()
            && self.has_others().is_ok_and(|has_others| !has_others)
            && !self.log_tail.entries.iter().any(is_write)
    }

    /// Whether this server has served with a configuration that listed no other server. `recorded` are the lines of its last start.
    /// Data that was just imported, restored or recovered has not: its operator has declared it the only member of a new cluster.
    pub fn has_served_alone(&self, recorded: Option<&ServerLines>) -> bool {
        let is_initial = self
            .snapshot
            .as_ref()
            .map(|info| &info.meta)
            .is_some_and(|meta| meta.origin == Origin::Received && meta.index == self.last().0);
        !is_initial && recorded.is_none_or(|lines| lines.len() == 1)
    }
}
