//! Limits the connections of a port. At the limit, the connection that has been idle longest is evicted for a new one,
//! so that a client that opens thousands of connections cannot lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::activity::Activity;

/// Minimum idle time before a connection can be evicted. Clients send their request immediately after connecting.
const HEAD_START: Duration = Duration::from_millis(50);

pub(super) struct Places {
    most: usize,
    taken: Mutex<Taken>,
    freed: Notify,
}

#[derive(Default)]
struct Taken {
    last: u64,
    by_number: BTreeMap<u64, Arc<Activity>>,
}

/// The slot of one connection, released when dropped.
pub(super) struct Place {
    places: Arc<Places>,
    number: u64,
    pub(super) activity: Arc<Activity>,
}

impl Places {
    pub(super) fn new(most: usize) -> Places {
        Places { most, taken: Mutex::default(), freed: Notify::new() }
    }

    /// Waits for a free slot.
    pub(super) async fn take(self: &Arc<Self>) -> Place {
        loop {
            if let Some(place) = self.try_take() {
                return place;
            }
            // Retry when a slot is released, or when another connection may have become evictable.
            let _ = tokio::time::timeout(HEAD_START, self.freed.notified()).await;
        }
    }

    /// Takes a free slot if there is one. Otherwise evicts the longest idle connection, if any is eligible.
    fn try_take(self: &Arc<Self>) -> Option<Place> {
        let mut taken = self.taken.lock();
        if taken.by_number.len() >= self.most {
            let waiting =
                taken.by_number.values().filter_map(|activity| Some((activity.quiet_for()?, activity)));
            let quietest = waiting.max_by_key(|(quiet, _)| *quiet).filter(|(quiet, _)| *quiet >= HEAD_START);
            if let Some((_, activity)) = quietest {
                activity.give_up();
            }
            return None;
        }
        taken.last += 1;
        let (number, activity) = (taken.last, Arc::<Activity>::default());
        taken.by_number.insert(number, activity.clone());
        Some(Place { places: self.clone(), number, activity })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.taken.lock().by_number.remove(&self.number);
        self.places.freed.notify_one();
    }
}
