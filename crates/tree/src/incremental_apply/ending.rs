//! Deletes the ephemerals of a session in steps, in the order of their paths.

use ostler_types::SessionId;
use ostler_types::threshold::scaled;

use super::{ApplyProgress, STEP, StateLock, pause_or_suspend};
use crate::command::EndCause;
use crate::deleted_ephemerals::DeletedEphemerals;
use crate::outcome::Change;
use crate::state::State;
use crate::znodes::ZnodeId;

/// Comparisons in one step of the sort.
const MERGE_STEP: usize = 16 * STEP;

pub(super) struct Ending {
    /// Consists of sorted runs of `width` ephemerals. The paths might exhaust memory, so only ids are sorted.
    ids: Vec<ZnodeId>,
    width: usize,
    /// The output of the current pass, and the number of ids that it has taken from the left run of the current pair.
    merged: Vec<ZnodeId>,
    from_left: usize,
    /// Number of ephemerals that are deleted.
    done: usize,
    deleted: DeletedEphemerals,
}

impl Ending {
    pub(super) fn new(state: &State, session: SessionId) -> Ending {
        let ids = state.tree.ephemerals(session).iter().copied().collect();
        Ending {
            ids,
            width: 1,
            merged: Vec::new(),
            from_left: 0,
            done: 0,
            deleted: DeletedEphemerals::default(),
        }
    }

    /// Returns `None` if it is suspended.
    pub(super) fn run(
        &mut self,
        hold: &mut impl StateLock,
        cause: EndCause,
        changes: &mut Vec<Change>,
    ) -> Option<DeletedEphemerals> {
        while self.sort_some(hold.state()) {
            pause_or_suspend(hold)?;
        }
        hold.state().begin_changing();
        while let Some(&id) = self.ids.get(self.done) {
            let is_watched = hold.is_watched();
            let path = hold.state().tree.znodes.path(id);
            hold.state().transaction(is_watched.then_some(&mut *changes)).delete_node(&path, id);
            hold.pack(changes);
            self.deleted.add(path, cause);
            self.done += 1;
            if self.done < self.ids.len() && self.done.is_multiple_of(scaled(STEP)) {
                pause_or_suspend(hold)?;
            }
        }
        hold.state().apply_progress = ApplyProgress::Nothing;
        Some(std::mem::take(&mut self.deleted))
    }

    /// Performs one step of a merge sort, and returns whether there are more. The standard library's sort cannot yield to readers.
    fn sort_some(&mut self, state: &State) -> bool {
        let Ending { ids, width, merged, from_left, .. } = self;
        for _ in 0..MERGE_STEP {
            if *width >= ids.len() {
                return false;
            }
            let (start, taken) = (merged.len() / (2 * *width) * 2 * *width, merged.len() % (2 * *width));
            let pair = &ids[start..ids.len().min(start + 2 * *width)];
            let (left, right) = pair.split_at(pair.len().min(*width));
            match (&left[*from_left..], &right[taken - *from_left..]) {
                (&[a, ..], &[b, ..]) if state.tree.znodes.compare_paths(a, b).is_le() => {
                    merged.push(a);
                    *from_left += 1;
                }
                (&[_, ..], &[b, ..]) => merged.push(b),
                (left, right) => {
                    merged.extend(left.iter().chain(right));
                    *from_left = 0;
                }
            }
            if merged.len() == ids.len() {
                std::mem::swap(ids, merged);
                merged.clear();
                *width *= 2;
            }
        }
        true
    }
}
