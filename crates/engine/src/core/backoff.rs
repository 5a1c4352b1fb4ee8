//! The duration of the election backoff (invariant 8g).
//!
//! The backoff lasts until a leader has had the time to expire every session that this server knew of when it began. A session
//! stops counting when it ends. A server that was behind at the election learns of earlier ends only as it catches up.

use std::collections::BinaryHeap;

use ostler_replication::{BackoffLimits, Replicator};
use ostler_types::SessionId;
use ostler_types::time::Millis;

use crate::Lease;
use crate::leader::expiry::ExpirySettings;
use crate::replica::Replica;

/// Keeps a mass expiry from stalling the core.
const REMOVALS_PER_TICK: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// The sessions that count, by their timeout in milliseconds. One that has ended is removed when it reaches the top.
    sessions: BinaryHeap<(u32, SessionId)>,
}

impl Backoff {
    /// Extends, shortens or ends the backoff. Returns the new wait for a silent leader, if it was extended.
    pub(super) fn tick(
        &mut self,
        replicator: &mut Replicator,
        replica: &Replica,
        lease: &Lease,
        expiry: &ExpirySettings,
    ) -> Option<Millis> {
        let timeouts = replicator.update_backoff(self.limits(lease, expiry), || {
            self.sessions = replica.state().read().sessions().map(|(id, row)| (row.timeout_ms, id)).collect();
        });
        if replicator.is_backing_off() {
            let state = replica.state().read();
            for _ in 0..REMOVALS_PER_TICK {
                if self.sessions.peek().is_none_or(|&(_, id)| state.session(id).is_some()) {
                    break;
                }
                self.sessions.pop();
            }
        } else {
            self.sessions = BinaryHeap::new();
        }
        timeouts.map(|timeouts| lease.shortest() * timeouts)
    }

    /// An expiry takes the session's timeout, a lease, the time to reconnect after an interruption, and the jitter.
    fn limits(&self, lease: &Lease, expiry: &ExpirySettings) -> BackoffLimits {
        let timeout = Millis::from(self.sessions.peek().map_or(0, |&(timeout_ms, _)| timeout_ms));
        let duration = timeout * u64::from(200 + expiry.jitter_percent) / 100 + lease.shortest();
        let unit = lease.shortest().get().max(1);
        BackoffLimits { wait: lease.sync_limit().get() / unit, duration: duration.get().div_ceil(unit) }
    }
}
