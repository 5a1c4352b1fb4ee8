//! The knowledge of the servers after a reload.

use ostler_types::time::MonoTime;

use super::{ServerKey, Servers};

/// Stands in until [`Servers::continue_from`].
pub(super) fn unseeded() -> fastrand::Rng {
    fastrand::Rng::with_seed(0)
}

impl Servers {
    /// Adopts what an earlier program knew, and keeps the own settings. All monitors are closed, and no address has clients.
    pub fn continue_from(&mut self, earlier: Servers) {
        let own = std::mem::replace(self, earlier);
        (self.seeds, self.follows_members, self.random) = (own.seeds, own.follows_members, own.random);
        self.set_zone(own.zone);
        if !self.follows_members {
            self.members.clear();
        }
        for server in self.servers.values_mut() {
            server.clients = 0;
            if std::mem::take(&mut server.is_open) {
                (server.asked, server.retry_at) = (None, MonoTime::ZERO);
            }
        }
    }

    /// Counts a connection that the earlier program has opened. [`release`](Self::release) must follow.
    pub fn inherit(&mut self, key: ServerKey) {
        if let Some(server) = self.servers.get_mut(&key) {
            server.clients += 1;
        }
    }
}
