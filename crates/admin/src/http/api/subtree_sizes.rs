//! Finds the largest subtrees by znode count and data size.

use ostler_platform::clock;
use ostler_tree::{ScanCursor, SubtreeSize, SubtreeSizes};
use serde::Serialize;

use crate::handle::ServerHandle;
use crate::state_reader::Stopping;

const MAX_SUBTREES: usize = 500;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Sizes {
    at_ms: i64,
    subtrees: Vec<Subtree>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Subtree {
    path: String,
    znodes: u64,
    bytes: u64,
}

impl Sizes {
    pub(super) fn measure(server: &ServerHandle) -> Result<Sizes, Stopping> {
        let mut sizes = SubtreeSizes::default();
        let mut next = Some(ScanCursor::default());
        while let Some(cursor) = next {
            next = sizes.step(&*server.state.read()?, cursor);
        }
        let mut largest = sizes.largest();
        largest.truncate(MAX_SUBTREES);
        let state = server.state.read()?;
        // A znode may have been deleted since the scan.
        let path = |place: u32| state.znode_at(place).map(|znode| znode.path());
        let subtree =
            |(place, SubtreeSize { znodes, bytes })| Some(Subtree { path: path(place)?, znodes, bytes });
        Ok(Sizes { at_ms: clock::wall_ms(), subtrees: largest.into_iter().filter_map(subtree).collect() })
    }

    pub(super) fn first(&self, limit: usize) -> Sizes {
        Sizes { at_ms: self.at_ms, subtrees: self.subtrees.iter().take(limit).cloned().collect() }
    }
}
