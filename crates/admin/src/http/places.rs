//! How many connections a port has. When all places are taken, the connection on which nothing has moved for longest makes
//! room for a new one: whoever opens thousands keeps nobody out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::activity::Activity;

/// A client has this long to send its request before its place may be given away. A request follows at once on the opening
/// of a connection.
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

/// One connection's, until it is dropped.
pub(super) struct Place {
    places: Arc<Places>,
    number: u64,
    pub(super) activity: Arc<Activity>,
}

impl Places {
    pub(super) fn new(most: usize) -> Places {
        Places { most, taken: Mutex::default(), freed: Notify::new() }
    }

    /// Waits for a place.
    pub(super) async fn take(self: &Arc<Self>) -> Place {
        loop {
            if let Some(place) = self.try_take() {
                return place;
            }
            // Told, or when another connection may have become the quietest.
            let _ = tokio::time::timeout(HEAD_START, self.freed.notified()).await;
        }
    }

    /// A place, if there is one. Otherwise a connection is asked to end, if there is one that may.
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
