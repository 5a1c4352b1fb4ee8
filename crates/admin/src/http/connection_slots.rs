//! Limits the connections of a port. At the limit, the connection that has been idle longest is evicted for a new one,
//! so that a client that opens thousands of connections cannot lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::activity::Activity;

/// Minimum idle time before a connection can be evicted. Clients send their request immediately after connecting.
const MIN_IDLE: Duration = Duration::from_millis(50);

pub(super) struct ConnectionSlots {
    limit: usize,
    taken: Mutex<Occupied>,
    freed: Notify,
}

#[derive(Default)]
struct Occupied {
    last: u64,
    by_number: BTreeMap<u64, Arc<Activity>>,
}

/// The slot of one connection, released when dropped.
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    pub(super) activity: Arc<Activity>,
}

impl ConnectionSlots {
    pub(super) fn new(limit: usize) -> ConnectionSlots {
        ConnectionSlots { limit, taken: Mutex::default(), freed: Notify::new() }
    }

    /// Waits for a free slot.
    pub(super) async fn take(self: &Arc<Self>) -> ConnectionSlot {
        loop {
            if let Some(slot) = self.try_take() {
                return slot;
            }
            // Retry when a slot is released, or when another connection may have become evictable.
            let _ = tokio::time::timeout(MIN_IDLE, self.freed.notified()).await;
        }
    }

    /// Takes a free slot if there is one. Otherwise evicts the longest idle connection, if any is eligible.
    fn try_take(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut taken = self.taken.lock();
        if taken.by_number.len() >= self.limit {
            let waiting =
                taken.by_number.values().filter_map(|activity| Some((activity.idle_time()?, activity)));
            let longest_idle =
                waiting.max_by_key(|(quiet, _)| *quiet).filter(|(quiet, _)| *quiet >= MIN_IDLE);
            if let Some((_, activity)) = longest_idle {
                activity.evict();
            }
            return None;
        }
        taken.last += 1;
        let (number, activity) = (taken.last, Arc::<Activity>::default());
        taken.by_number.insert(number, activity.clone());
        Some(ConnectionSlot { slots: self.clone(), number, activity })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken.lock().by_number.remove(&self.number);
        self.slots.freed.notify_one();
    }
}
