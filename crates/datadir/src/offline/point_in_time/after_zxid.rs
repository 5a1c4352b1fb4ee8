//! Reconstructs the state after a given transaction.

use std::sync::Arc;

use ostler_backup::SavedSnapshot;
use ostler_engine::SharedState;
use ostler_replication::LogEntry;
use ostler_tree::State;
use ostler_types::Zxid;
use parking_lot::RwLock;

use super::{Archive, Excerpt, Past, PastError};
use crate::offline::zookeeper::Tell;

/// Applies the entries that follow `state`, up to the transaction `zxid`.
pub(super) fn replay_to(
    state: State,
    entries: impl Iterator<Item = Result<LogEntry, PastError>>,
    zxid: Zxid,
    excerpt: &mut Excerpt,
    progress: Tell<'_>,
) -> Result<SharedState, PastError> {
    let mut nearest = state.last_zxid();
    let state: SharedState = Arc::new(RwLock::new(state));
    if nearest < zxid {
        for entry in entries {
            progress(format_args!("replaying the log: transaction {nearest} of {zxid}"));
            let is_there = excerpt.replay_until(&state, &entry?, &mut |state| {
                nearest = if state.last_zxid() <= zxid { state.last_zxid() } else { nearest };
                state.last_zxid() >= zxid
            })?;
            if is_there {
                break;
            }
        }
    }
    if nearest != zxid || state.read().last_zxid() != zxid {
        return Err(PastError::NoTransaction { zxid, nearest: Some(nearest) });
    }
    Ok(state)
}

impl Archive {
    pub(super) fn after(
        &self,
        zxid: Zxid,
        excerpt: &mut Excerpt,
        progress: Tell<'_>,
    ) -> Result<Past, PastError> {
        let (saved, state) = self.newest_up_to(zxid, excerpt, progress)?;
        let state = excerpt.settle(
            state,
            progress,
            |excerpt, progress| self.restore(saved, excerpt, progress),
            |state, excerpt, progress| {
                replay_to(state, self.entries(saved.index + 1), zxid, excerpt, progress)
            },
        )?;
        self.describe(saved, state)
    }

    /// Returns the newest usable snapshot at or before `zxid`. Falls back to an older one if it is corrupt.
    fn newest_up_to(
        &self,
        zxid: Zxid,
        excerpt: &Excerpt,
        progress: Tell<'_>,
    ) -> Result<(&SavedSnapshot, State), PastError> {
        let mut snapshots: Vec<&SavedSnapshot> = self.contents.snapshots.iter().collect();
        let (mut before, mut beyond) = (0, snapshots.len());
        let mut damaged = None;
        // The zxid is stored inside each snapshot, so use a binary search to open few of them.
        while before < beyond {
            let middle = before.midpoint(beyond);
            match self.open_snapshot(snapshots[middle], progress) {
                Ok((reader, _directory)) if reader.info().meta.zxid <= zxid.0 => before = middle + 1,
                Ok(_) => beyond = middle,
                Err(error @ PastError::Snapshot(_)) => {
                    snapshots.remove(middle);
                    (beyond, damaged) = (beyond - 1, Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        for &saved in snapshots[..before].iter().rev() {
            match self.restore(saved, excerpt, progress) {
                Ok(state) => return Ok((saved, state)),
                Err(error @ (PastError::Snapshot(_) | PastError::Content(_))) => damaged = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(damaged.unwrap_or(PastError::NoTransaction { zxid, nearest: None }))
    }
}
