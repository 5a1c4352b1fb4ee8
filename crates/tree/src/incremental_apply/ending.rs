//! Deletes the ephemerals of a session in steps, in the order of their paths.

use ostler_types::SessionId;
use ostler_types::threshold::scaled;

use super::{ApplyProgress, STEP, StateLock, pause_for, work_of_deleting};
use crate::command::EndCause;
use crate::deleted_ephemerals::DeletedEphemerals;
use crate::merge_sort::MergeSort;
use crate::outcome::Change;
use crate::state::State;
use crate::znodes::ZnodeId;

/// Comparisons in one step of the sort.
const MERGE_STEP: usize = 16 * STEP;

pub(super) struct Ending {
    /// The paths might exhaust memory, so only ids are sorted.
    ids: MergeSort<ZnodeId>,
    /// Number of ephemerals that are deleted.
    done: usize,
    deleted: DeletedEphemerals,
}

impl Ending {
    pub(super) fn new(state: &State, session: SessionId) -> Ending {
        let ids = MergeSort::new(state.tree.ephemerals(session).iter().copied().collect());
        Ending { ids, done: 0, deleted: DeletedEphemerals::default() }
    }

    /// Returns `None` if it is suspended.
    pub(super) fn run(
        &mut self,
        hold: &mut impl StateLock,
        cause: EndCause,
        changes: &mut Vec<Change>,
    ) -> Option<DeletedEphemerals> {
        let mut work = 0;
        while self.sort_some(hold.state(), &mut work) {
            pause_for(hold, &mut work, MERGE_STEP)?;
        }
        work = 0;
        hold.state().begin_changing();
        while let Some(&id) = self.ids.items().get(self.done) {
            let is_watched = hold.is_watched();
            let path = hold.state().tree.znodes.path(id);
            hold.state().transaction(is_watched.then_some(&mut *changes)).delete_node(&path, id);
            hold.pack(changes);
            work += work_of_deleting(path.len());
            self.deleted.add(path, cause);
            self.done += 1;
            if self.done < self.ids.items().len() {
                pause_for(hold, &mut work, scaled(STEP))?;
            }
        }
        hold.state().apply_progress = ApplyProgress::Nothing;
        Some(std::mem::take(&mut self.deleted))
    }

    /// Performs one step of the sort, and returns whether there are more.
    fn sort_some(&mut self, state: &State, work: &mut usize) -> bool {
        self.ids.sort_some(MERGE_STEP, work, |a, b| state.tree.znodes.compare_paths(a, b))
    }
}
