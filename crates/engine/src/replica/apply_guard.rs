//! The state's write lock during apply. A long command releases it periodically.

use std::sync::{Arc, MutexGuard};

use ostler_tree::incremental_apply::{STEP, StateLock, work_of_storing};
use ostler_tree::{Change, PackedChanges, State};
use ostler_types::threshold::scaled;
use ostler_wire::multi::WriteOp;
use ostler_wire::{Create, Request};
use parking_lot::{RwLock, RwLockWriteGuard};
use smallvec::SmallVec;

use crate::codec::command::{DecodedCommand, LoggedRequest};
use crate::codec::operation::to_keeper_operation;
use crate::shared::inbox::Inbox;

/// Changes are packed when their number, or the length of a path in bytes, exceeds this value.
const PACK_FROM: usize = 1_024;
/// Number of operations that take about a millisecond.
const SLOW_WORK: usize = 512;
/// Steps after which a command is suspended, if it can be, so that the core can send heartbeats. They take some 20 milliseconds.
const SUSPEND_AFTER_PAUSES: usize = 256;
/// Slices after which the lock is passed to the threads that wait for it. They take about a millisecond.
const HANDOVER_SLICES: usize = 8;
/// With up to this many frontends, a guard needs no allocation.
const INLINE_TURNS: usize = 8;

/// Callback that runs between the steps of a long command, while the lock is released. A single-threaded caller runs
/// its readers here.
pub type BetweenSteps<'b> = Option<&'b dyn Fn()>;

/// A write guard on the state that can yield to readers during a long command.
pub(crate) struct ApplyGuard<'l> {
    pub(crate) state: RwLockWriteGuard<'l, State>,
    /// A turn at each frontend's turnstile. They end after `state` is released.
    turns: SmallVec<MutexGuard<'l, ()>, INLINE_TURNS>,
    inboxes: &'l [Arc<Inbox>],
    between_steps: BetweenSteps<'l>,
    is_watched: bool,
    /// Whether changes must be collected for the audit log even without watches.
    pub(crate) is_audited: bool,
    has_paused: bool,
    /// Number of times that the guard has yielded to readers.
    pub(crate) pauses: usize,
    /// The next changes of the current command, if it has many.
    packed: PackedChanges,
}

impl<'l> ApplyGuard<'l> {
    pub(crate) fn new(
        state: &'l RwLock<State>,
        inboxes: &'l [Arc<Inbox>],
        between_steps: BetweenSteps<'l>,
    ) -> ApplyGuard<'l> {
        let turns = inboxes.iter().map(|inbox| inbox.turnstile.enter()).collect();
        let state = state.write();
        let mut guard = ApplyGuard {
            state,
            turns,
            inboxes,
            between_steps,
            is_watched: false,
            is_audited: false,
            has_paused: false,
            pauses: 0,
            packed: PackedChanges::default(),
        };
        guard.refresh_is_watched();
        guard
    }

    /// Releases the lock. During a backlog, the next slice takes it again before a reader without a turnstile has woken, so it is
    /// passed to such readers at intervals.
    pub(crate) fn end_slice(self, slices_left: usize) {
        if slices_left.is_multiple_of(HANDOVER_SLICES) {
            RwLockWriteGuard::unlock_fair(self.state);
        }
    }

    /// The cost of a command, in operations.
    pub(crate) fn work_of(&self, command: &DecodedCommand<'_>) -> usize {
        match command {
            DecodedCommand::Plain(command) | DecodedCommand::Explained(command, _) => {
                self.state.work_of(command)
            }
            DecodedCommand::Write { request, .. } => match request {
                LoggedRequest::ZooKeeper(Request::Multi(operations)) => {
                    let work = |operation: &WriteOp<'_>| match operation {
                        WriteOp::Create(Create { path, .. }) | WriteOp::SetData { path, .. } => {
                            work_of_storing(path)
                        }
                        WriteOp::Delete { .. } | WriteOp::Check { .. } => 1,
                    };
                    operations.iter().map(work).sum::<usize>().max(1)
                }
                LoggedRequest::ZooKeeper(
                    Request::Create(Create { path, .. }) | Request::SetData { path, .. },
                ) => work_of_storing(path),
                LoggedRequest::ZooKeeper(_) => 1,
                // Always a long command, because the number of steps is not known yet.
                LoggedRequest::RestoreSubtree(_) => STEP + 1,
                LoggedRequest::Keeper(writes) => {
                    self.state.work_of_operation(&to_keeper_operation(writes)).max(1)
                }
            },
        }
    }

    /// Whether a command of this [cost](Self::work_of) may take a millisecond or more. The cost of a recursive delete, a subtree
    /// restore or the count for a quota is only a lower bound.
    pub(crate) fn is_slow(command: &DecodedCommand<'_>, work: usize) -> bool {
        match command {
            DecodedCommand::Write { request: LoggedRequest::RestoreSubtree(_), .. } => true,
            _ if work <= scaled(STEP) => false,
            DecodedCommand::Write { request: LoggedRequest::Keeper(writes), .. }
                if work > writes.paths().count() =>
            {
                true
            }
            DecodedCommand::Write { request: LoggedRequest::ZooKeeper(request), .. } if !matches!(request, Request::Multi(operations) if operations.len() == work) => {
                true
            }
            _ => work > scaled(SLOW_WORK),
        }
    }

    /// Whether readers may have seen a half applied command since the last call.
    pub(crate) fn take_has_paused(&mut self) -> bool {
        std::mem::take(&mut self.has_paused)
    }

    /// Continues a suspended command.
    pub(crate) fn resume(&mut self, is_audited: bool) {
        (self.is_audited, self.has_paused) = (is_audited, true);
    }

    /// Takes the changes that were packed since the last call, if there are any.
    pub(crate) fn take_packed(&mut self) -> Option<Arc<PackedChanges>> {
        (!self.packed.is_empty()).then(|| Arc::new(std::mem::take(&mut self.packed)))
    }

    /// Checks whether any frontend has watches. Watches are added only while readers hold the lock.
    fn refresh_is_watched(&mut self) {
        self.is_watched = self.inboxes.iter().any(|inbox| inbox.is_watching());
    }
}

impl StateLock for ApplyGuard<'_> {
    fn state(&mut self) -> &mut State {
        &mut self.state
    }

    fn pause(&mut self) {
        self.has_paused = true;
        self.pauses += 1;
        match self.between_steps {
            Some(readers) => self.released(readers),
            None if self.inboxes.iter().any(|inbox| inbox.turnstile.has_waiter()) => self.released(|| ()),
            // For the readers without a turnstile.
            None => {
                RwLockWriteGuard::bump(&mut self.state);
                self.refresh_is_watched();
            }
        }
    }

    fn released<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let result = RwLockWriteGuard::unlocked_fair(&mut self.state, || {
            self.turns.clear();
            let result = work();
            self.turns.extend(self.inboxes.iter().map(|inbox| inbox.turnstile.enter()));
            result
        });
        self.refresh_is_watched();
        result
    }

    fn is_watched(&self) -> bool {
        self.is_watched || self.is_audited
    }

    fn should_suspend(&self) -> bool {
        self.pauses >= scaled(SUSPEND_AFTER_PAUSES)
    }

    fn pack(&mut self, changes: &mut Vec<Change>) {
        if changes.len() > scaled(PACK_FROM)
            || changes.last().is_some_and(|last| last.path.len() > scaled(PACK_FROM))
        {
            changes.drain(..).for_each(|change| self.packed.push(change));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_frontend_reads_at_the_next_pause_or_before_the_next_slice() {
        let (state, inboxes) = (Arc::new(RwLock::new(State::new())), [Arc::<Inbox>::default()]);
        let reader = &crate::shared::turnstile::Reader::new(state.clone(), inboxes[0].turnstile.clone());
        std::thread::scope(|scope| {
            let (mut guard, inbox) = (ApplyGuard::new(&state, &inboxes, None), &inboxes[0]);
            for (is_watching, is_pause) in
                [(true, true), (false, true), (true, false), (false, false)].repeat(10)
            {
                scope.spawn(move || {
                    let _reading = reader.read();
                    inbox.set_watching(is_watching);
                });
                while !inbox.turnstile.has_waiter() {
                    std::thread::yield_now();
                }
                if is_pause {
                    guard.pause();
                } else {
                    drop(guard);
                    guard = ApplyGuard::new(&state, &inboxes, None);
                }
                assert_eq!(guard.is_watched(), is_watching);
            }
        });
    }

    #[test]
    fn a_long_command_yields_to_readers_and_honours_their_new_watches() {
        let ways: [fn(&mut ApplyGuard<'_>); 2] = [|guard| guard.pause(), |guard| guard.released(|| ())];
        for let_readers_in in ways {
            let (state, inboxes) = (RwLock::new(State::new()), [Arc::<Inbox>::default()]);
            let mut guard = ApplyGuard::new(&state, &inboxes, None);
            assert!(!guard.is_watched());
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let _reading = state.read();
                    inboxes[0].set_watching(true);
                });
                while !inboxes[0].is_watching() {
                    std::thread::yield_now();
                    let_readers_in(&mut guard);
                }
            });
            assert!(guard.is_watched());
        }
    }
}
