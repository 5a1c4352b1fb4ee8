//! The watchers of a path that has had several.

use foldhash::fast::FixedState;
use hashbrown::hash_map::{Entry, HashMap};

use crate::crowd::Crowd;
use crate::watcher::WatcherId;
use crate::{Hold, Modes};

/// Index in [`WatchTable::shared`](crate::WatchTable::shared).
pub(crate) type SharedId = u32;
type Holds = HashMap<WatcherId, Hold, FixedState>;

#[derive(Debug)]
pub(crate) enum Shared {
    /// The path is in the list of each watcher.
    Listed(Holds),
    Crowd(Crowd),
}

impl Default for Shared {
    fn default() -> Shared {
        Shared::Listed(HashMap::default())
    }
}

impl Shared {
    pub(crate) fn len(&self) -> usize {
        match self {
            Shared::Listed(holds) => holds.len(),
            Shared::Crowd(crowd) => crowd.len(),
        }
    }

    /// The modes of a watcher, which may be none.
    pub(crate) fn modes(&self, watcher: WatcherId) -> Modes {
        match self {
            Shared::Listed(holds) => holds.get(&watcher).map_or(Modes::NONE, |hold| hold.modes),
            Shared::Crowd(crowd) => crowd.modes(watcher),
        }
    }

    pub(crate) fn holds_mut(&mut self) -> &mut Holds {
        match self {
            Shared::Listed(holds) => holds,
            Shared::Crowd(_) => unreachable!("a path with a crowd is in no list"),
        }
    }
}

/// Removes `modes` from a watcher's hold, and the hold if none remain. Returns the hold as it was.
#[inline]
pub(crate) fn take_listed(holds: &mut Holds, watcher: WatcherId, modes: Modes) -> Option<Hold> {
    let Entry::Occupied(mut entry) = holds.entry(watcher) else { return None };
    let before = *entry.get();
    entry.get_mut().modes = before.modes.without(modes);
    if entry.get().modes.is_empty() {
        entry.remove();
        if !holds.is_empty() && holds.len() < holds.capacity() / 8 {
            holds.shrink_to_fit();
        }
    }
    Some(before)
}
