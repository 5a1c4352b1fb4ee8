//! Applies a log to a state without a running server.

mod selection;

use std::sync::Arc;

use bytes::Bytes;
use ostler_recorder::RecorderSettings;
use ostler_replication::{EntryKind, LogEntry, MembershipEntry, Step};
use ostler_tree::{Author, KeeperOperation, Operation, State};
use ostler_types::NodeId;
use ostler_types::time::MonoTime;

use crate::SharedState;
use crate::codec::batch::{Batch, split_entry};
use crate::codec::command::{AuthCache, DecodedCommand};
use crate::core::CoreError;
use crate::replica::{ApplyBudget, Replayed, Replica, ReplicaSettings};

pub use selection::{Selection, replay_selected};

/// Applies entries one at a time.
pub struct Replayer {
    replica: Replica,
    removed: Vec<NodeId>,
}

impl Replayer {
    pub fn new(state: SharedState) -> Replayer {
        let settings = ReplicaSettings {
            server: 0.into(),
            nonce: 0,
            snap_count: u64::MAX,
            snap_bytes: None,
            recorder: Arc::default(),
            audit: None,
        };
        Replayer { replica: Replica::new(settings, state, Vec::new()), removed: Vec::new() }
    }

    /// Applies the entry that follows the state. The caller decides which entries count as committed.
    ///
    /// # Errors
    /// The entry cannot be read. Some of it may be applied.
    pub fn apply(&mut self, entry: &LogEntry) -> Result<(), CoreError> {
        const NEVER: MonoTime = MonoTime::ZERO;
        let index = entry.index;
        match entry.kind {
            EntryKind::Normal => {
                let mut budget = ApplyBudget::unlimited();
                while !self
                    .replica
                    .apply(entry, &mut budget, None, None, NEVER)
                    .map_err(|error| CoreError::Entry { index, error })?
                {
                    budget.slices = usize::MAX;
                }
            }
            EntryKind::Membership => {
                let change = MembershipEntry::decode(&entry.data)
                    .map_err(|error| CoreError::Membership { index, error })?;
                self.replica.apply_membership(entry, &change);
                self.removed.extend((change.step == Step::Remove).then_some(change.node));
            }
        }
        // Nobody logs these.
        drop((self.replica.take_ended(), self.replica.take_over_quota()));
        Ok(())
    }

    pub fn finish(self) -> Replayed {
        Replayed {
            amount: self.replica.since_snapshot(),
            ended: self.replica.recorder().take_ended(),
            removed: self.removed,
        }
    }
}

impl Replayed {
    /// Adds the events of an earlier replay, after which a snapshot was written.
    pub fn continue_from(&mut self, earlier: Replayed) {
        self.ended.splice(..0, earlier.ended);
        // As many as a replay keeps.
        self.ended.drain(..self.ended.len().saturating_sub(RecorderSettings::default().ended));
        self.removed.splice(..0, earlier.removed);
    }
}

/// Applies `entries`, which must follow `state`. The caller decides which entries count as committed.
///
/// # Errors
/// An entry cannot be read. The earlier ones are applied.
pub fn replay(state: &SharedState, entries: &[LogEntry]) -> Result<(), CoreError> {
    let mut replayer = Replayer::new(state.clone());
    entries.iter().try_for_each(|entry| replayer.apply(entry))
}

/// Returns the wall time at which an entry was proposed, in Unix milliseconds, or `None` for an entry without commands.
///
/// # Errors
/// The entry cannot be read.
pub fn time_of(entry: &LogEntry) -> Result<Option<i64>, CoreError> {
    if entry.kind != EntryKind::Normal || entry.data.is_empty() {
        return Ok(None);
    }
    let batch = Batch::parse(&entry.data);
    batch.map(|batch| Some(batch.time_ms)).map_err(|error| CoreError::Entry { index: entry.index, error })
}

/// Whether an entry has a write request of a client. Only applying it shows whether the request succeeded.
///
/// # Errors
/// The entry cannot be read.
pub fn has_client_write(entry: &LogEntry) -> Result<bool, CoreError> {
    let mut has_write = false;
    visit_commands(entry, |command, _| has_write |= matches!(command, DecodedCommand::Write { .. }))?;
    Ok(has_write)
}

/// Visits the commands of an entry, each with the entry's time in Unix milliseconds.
fn visit_commands(entry: &LogEntry, mut visit: impl FnMut(DecodedCommand<'_>, i64)) -> Result<(), CoreError> {
    if entry.kind != EntryKind::Normal || entry.data.is_empty() {
        return Ok(());
    }
    let unreadable = |error| CoreError::Entry { index: entry.index, error };
    let (mut batch, mut identities) = (Batch::parse(&entry.data).map_err(unreadable)?, AuthCache::default());
    while let Some(command) = batch.next(&mut identities).map_err(unreadable)? {
        visit(command, batch.time_ms);
    }
    Ok(())
}

/// A client's request to delete a znode. Only applying it shows whether it succeeded.
pub struct DeleteRequest<'r> {
    pub path: &'r str,
    /// Whether it is ClickHouse Keeper's recursive delete.
    pub is_recursive: bool,
    /// The time of its entry, in Unix milliseconds.
    pub time_ms: i64,
    pub author: &'r Author,
}

/// Visits the deletes that clients have requested in an entry, also within multis. Needs no state.
///
/// # Errors
/// The entry cannot be read.
pub fn delete_requests(entry: &LogEntry, mut visit: impl FnMut(DeleteRequest<'_>)) -> Result<(), CoreError> {
    visit_commands(entry, |command, time_ms| {
        let DecodedCommand::Write { id, auth, any_id, request, .. } = command else { return };
        let operations = match request.to_operation(any_id) {
            Some(Operation::Multi(operations)) => operations,
            operation => operation.into_iter().collect(),
        };
        let author = &Author::Request(id.session, auth);
        for operation in operations {
            let (path, is_recursive) = match operation {
                Operation::Delete { path, .. }
                | Operation::Keeper(KeeperOperation::TryRemove { path, .. }) => (path, false),
                Operation::Keeper(KeeperOperation::RemoveRecursive { path, .. }) => (path, true),
                _ => continue,
            };
            visit(DeleteRequest { path, is_recursive, time_ms, author });
        }
    })
}

/// Applies the entry that follows `state` command by command, and calls `should_stop` with the state after each. Stops
/// and returns `true` as soon as `should_stop` does.
///
/// # Errors
/// The entry cannot be read. Some of it may be applied.
pub fn replay_until(
    state: &SharedState,
    entry: &LogEntry,
    should_stop: &mut dyn FnMut(&State) -> bool,
) -> Result<bool, CoreError> {
    let mut replayer = Replayer::new(state.clone());
    for data in split(entry)? {
        replayer.apply(&LogEntry { data, ..entry.clone() })?;
        if should_stop(&state.read()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the data of an entry for each of its commands.
fn split(entry: &LogEntry) -> Result<Vec<Bytes>, CoreError> {
    match entry.kind {
        EntryKind::Normal if !entry.data.is_empty() => {
            split_entry(&entry.data).map_err(|error| CoreError::Entry { index: entry.index, error })
        }
        _ => Ok(vec![Bytes::clone(&entry.data)]),
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::Command;
    use ostler_types::{LogIndex, Slot, Term};

    use super::*;
    use crate::codec::batch::BatchBuilder;
    use crate::codec::command::CommandBuffer;

    fn entry(index: u64, data: Bytes) -> LogEntry {
        LogEntry { term: Term(1), index: LogIndex(index), kind: EntryKind::Normal, data }
    }

    /// The entry that opens a term, and an entry at time 77 that registers three boots of a server.
    fn log() -> [LogEntry; 2] {
        let (mut commands, mut batch) = (CommandBuffer::default(), BatchBuilder::default());
        for boot in 1..=3 {
            commands.push_command(&Command::RegisterBoot { server: Slot(1), boot, nonce: 0 });
        }
        batch.append(&commands.take_bytes());
        [entry(1, Bytes::new()), entry(2, batch.take(usize::MAX, 77, None).remove(0))]
    }

    fn empty() -> SharedState {
        Arc::new(State::new().into())
    }

    fn boot(state: &State) -> u32 {
        state.lane(Slot(1)).map_or(0, |(boot, _)| boot)
    }

    #[test]
    fn a_log_is_applied_up_to_the_entry_that_cannot_be_read() {
        let (state, [first, second]) = (empty(), log());
        let error = replay(&state, &[first, second, entry(3, Bytes::from_static(&[9]))]);
        assert!(matches!(error, Err(CoreError::Entry { index: LogIndex(3), .. })), "{error:?}");
        assert_eq!(boot(&state.read()), 3);
    }

    #[test]
    fn a_change_of_membership_is_replayed() {
        let state = empty();
        let add_voter_9 = Bytes::from_static(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 9]);
        replay(&state, &[LogEntry { kind: EntryKind::Membership, ..entry(1, add_voter_9) }]).unwrap();
        assert_eq!(state.read().membership().voters, [NodeId(9)].into());
    }

    #[test]
    fn a_replay_shows_the_state_after_each_command_and_can_end_there() {
        for (wanted, shown, is_found) in [(2, &[0, 1, 2][..], true), (9, &[0, 1, 2, 3], false)] {
            let (state, mut seen) = (empty(), Vec::new());
            let mut should_stop = |state: &State| {
                seen.push(boot(state));
                boot(state) == wanted
            };
            let found = log().map(|entry| replay_until(&state, &entry, &mut should_stop).unwrap());
            assert_eq!((found, &seen[..]), ([false, is_found], shown));
            assert_eq!(Some(&boot(&state.read())), shown.last());
        }
    }

    #[test]
    fn only_entries_with_commands_have_a_time() {
        let [opening, commands] = log();
        let membership = LogEntry { kind: EntryKind::Membership, ..commands.clone() };
        let times = [opening, commands, membership].map(|entry| time_of(&entry).unwrap());
        assert_eq!(times, [None, Some(77), None]);
    }
}
