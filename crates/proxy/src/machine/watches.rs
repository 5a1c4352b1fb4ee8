//! The watches of a session, as its server has reported them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ostler_wire::proxy::{PROXY_XID, WatchModes};
use ostler_wire::{Request, SetWatches};

/// Approximate memory of an entry without its path, in bytes.
const ENTRY_BYTES: usize = 64;
/// Bytes of paths in one setWatches.
const BATCH_BYTES: usize = 32 << 10;

#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Watches {
    by_path: BTreeMap<Box<str>, WatchModes>,
    bytes: usize,
    /// Set if the watches were dropped for lack of memory.
    are_forgotten: bool,
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    /// Approximate memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn forget(&mut self) {
        *self = Watches { are_forgotten: true, ..Watches::default() };
    }

    pub(super) fn are_forgotten(&self) -> bool {
        self.are_forgotten
    }

    /// All watches, unless their encoding would exceed `max_bytes`.
    pub(super) fn list(&self, max_bytes: usize) -> Option<Vec<(WatchModes, Cow<'_, str>)>> {
        let encoded =
            self.bytes - self.by_path.len() * (ENTRY_BYTES - size_of::<WatchModes>() - size_of::<i32>());
        (encoded <= max_bytes)
            .then(|| self.by_path.iter().map(|(path, &modes)| (modes, Cow::Borrowed(&**path))).collect())
    }

    pub(super) fn add(&mut self, path: &str, modes: WatchModes) {
        if let Some(held) = self.by_path.get_mut(path) {
            held.0 |= modes.0;
        } else if !self.are_forgotten {
            self.by_path.insert(path.into(), modes);
            self.bytes += ENTRY_BYTES + path.len();
        }
    }

    pub(super) fn remove(&mut self, path: &str, modes: WatchModes) {
        let Some(held) = self.by_path.get_mut(path) else { return };
        held.0 &= !modes.0;
        if held.0 == 0 {
            self.by_path.remove(path);
            self.bytes -= ENTRY_BYTES + path.len();
        }
    }

    /// Appends the requests that set all watches during a replay. Returns their number.
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> usize {
        let (mut watches, mut requests) = (self.by_path.iter().peekable(), 0);
        while watches.peek().is_some() {
            let (mut lists, mut bytes): ([Vec<Cow<'_, str>>; 4], _) = Default::default();
            while let Some((path, held)) = watches.next_if(|_| BATCH_BYTES > bytes) {
                let modes =
                    [WatchModes::DATA, WatchModes::CHILD, WatchModes::PERSISTENT, WatchModes::RECURSIVE];
                for (list, _) in lists.iter_mut().zip(modes).filter(|(_, mode)| held.0 & mode.0 != 0) {
                    list.push(Cow::Borrowed(path));
                    bytes += size_of::<i32>() + path.len();
                }
            }
            let [data, child, persistent, persistent_recursive] = lists;
            let one_shot = SetWatches { data, child, ..SetWatches::default() };
            Request::SetWatches2 { one_shot, persistent, persistent_recursive }.encode(PROXY_XID, out);
            requests += 1;
        }
        requests
    }
}
