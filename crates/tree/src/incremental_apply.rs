//! Applies commands that change many znodes in steps, and lets readers run between the steps.
//!
//! Such a command is still one transaction. Until it completes, the state's zxid does not change, and readers must not
//! see its changes; they check [`State::is_settled_at`]. A changed znode has the command's zxid, which is newer than
//! the state's; after a delete, the parent has it. The few changes that leave no zxid are tracked separately.
//!
//! A long multi, a recursive delete, the end of a session and the count for a new quota can also be [suspended](apply_some) while
//! their thread does other work.

mod ending;

use ostler_types::threshold::scaled;
use ostler_types::{ErrorCode, SessionId, WriteId};

use crate::acl;
use crate::command::{Command, Operation};
use crate::keeper::{KeeperOperation, KeeperResult, Removal, is_removal, removal_limit};
use crate::outcome::{Change, MultiResult, OpResult, Outcome, QuotaExceeded, Verdict};
use crate::quota::QUOTA_ROOT;
use crate::recount::{Recount, Recounting, may_recount};
use crate::state::{EndDetails, State};
use crate::transaction::{Requester, failed_multi};
use crate::tree::UndoSteps;
use ending::Ending;

/// Operations, or znodes of a recursive delete or of an ending session, in one step. They take one to three microseconds
/// each, so readers wait a fraction of a millisecond. Commands of no more than this are applied at once.
pub const STEP: usize = 64;
/// Undo records that are dropped in one step. This only frees memory.
const UNDO_DROP_STEP: usize = 16 * STEP;
/// Znodes that are counted for a quota in one step. This only reads them.
const COUNT_STEP: usize = 16 * STEP;
/// The caller decodes a multi again each time that it resumes. So its operations are run in at most this many parts, and its rollback in
/// parts of the same length.
const MULTI_PARTS: usize = 4;

/// Bytes of a path that take about as long as one operation. Deleting a znode visits all its ancestors.
const PATH_BYTES_PER_OPERATION: usize = 256;

/// The work of deleting a znode whose path has this length.
pub(crate) fn work_of_deleting(path_bytes: usize) -> usize {
    1 + path_bytes / PATH_BYTES_PER_OPERATION
}

/// The write lock of the state, held by the thread that applies commands.
pub trait StateLock {
    fn state(&mut self) -> &mut State;
    /// Yields the lock to waiting readers.
    fn pause(&mut self);
    /// Does work that needs no state, without the lock.
    fn released<T>(&mut self, work: impl FnOnce() -> T) -> T;
    /// Whether any watches exist, so that changes must be recorded.
    fn is_watched(&self) -> bool;
    /// May move `changes` into a more compact store. Called only when the command cannot fail any more.
    fn pack(&mut self, _changes: &mut Vec<Change>) {}
    /// Whether a command that can be suspended should be. Called after a [`pause`](Self::pause).
    fn should_suspend(&self) -> bool {
        false
    }
}

/// Yields to readers. Returns `None` if the command must be suspended.
fn pause_or_suspend(hold: &mut impl StateLock) -> Option<()> {
    hold.pause();
    (!hold.should_suspend()).then_some(())
}

/// Yields once for each `step` of `work`, which keeps the remainder. So the pauses measure time, even if a single znode takes many
/// steps. Returns `None` if the command must be suspended.
fn pause_for(hold: &mut impl StateLock, work: &mut usize, step: usize) -> Option<()> {
    let steps = *work / step;
    *work %= step;
    (0..steps).try_for_each(|_| pause_or_suspend(hold))
}

/// How far a suspended command has been applied. The default is that of a command that has not begun.
#[derive(Default)]
pub struct Suspension(Option<Box<Suspended>>);

enum Suspended {
    Multi(Multi),
    Removal(Option<Removal>),
    Ending(Ending),
    Counting(Counting),
}

impl Suspension {
    pub fn is_suspended(&self) -> bool {
        self.0.is_some()
    }

    /// Runs a command until it completes or is suspended.
    fn run<P, R>(
        &mut self,
        (mut progress, suspended): (P, fn(P) -> Suspended),
        run: impl FnOnce(&mut P) -> Option<R>,
    ) -> Option<R> {
        let result = run(&mut progress);
        self.0 = result.is_none().then(|| Box::new(suspended(progress)));
        result
    }
}

/// The progress of a multi.
struct Multi {
    /// Number of changes before it.
    noted: usize,
    results: Vec<MultiResult>,
    over_quota: Vec<QuotaExceeded>,
    /// Number of znodes that its recursive deletes may still delete.
    removable: u32,
    /// Set once no further undo records are needed.
    undo: Option<UndoSteps>,
    /// The recursive delete in progress.
    removal: Option<Removal>,
    /// The count that the last operation has left.
    recount: Option<Recount>,
}

/// A single operation that has run, apart from its count of a subtree.
struct Counting {
    result: Result<OpResult, ErrorCode>,
    over_quota: Vec<QuotaExceeded>,
    recount: Option<Recount>,
}

/// Progress of a command that is applied in steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ApplyProgress {
    /// No command is in progress.
    #[default]
    Nothing,
    /// The command is partially applied.
    Changing,
    /// The command has failed and is partially rolled back.
    Undoing,
}

/// The size of the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub znodes: usize,
    pub ephemerals: usize,
    /// See [`State::approximate_data_size`].
    pub data_bytes: u64,
    pub has_quotas: bool,
    pub tenants: usize,
}

impl State {
    /// The size of the tree after the last complete command.
    pub fn totals(&self) -> Totals {
        if !self.is_settled() {
            return self.totals_before;
        }
        Totals {
            znodes: self.node_count(),
            ephemerals: self.ephemeral_count(),
            data_bytes: self.approximate_data_size(),
            has_quotas: !self.tree.quotas.is_empty(),
            tenants: self.tenants().len(),
        }
    }

    fn begin_changing(&mut self) {
        self.totals_before = self.totals();
        self.apply_progress = ApplyProgress::Changing;
    }

    /// Whether no command is half applied.
    pub fn is_settled(&self) -> bool {
        self.apply_progress == ApplyProgress::Nothing
    }

    /// Whether a read of `path` shows only complete commands, also if there is no such znode. This covers the names of
    /// the children, and nothing below them.
    pub fn is_settled_at(&self, path: &str) -> bool {
        match self.apply_progress {
            ApplyProgress::Nothing => return true,
            ApplyProgress::Undoing => return false,
            ApplyProgress::Changing => {}
        }
        // A change of quota statistics leaves the zxid of their znode as it was.
        if path.starts_with(QUOTA_ROOT) {
            return false;
        }
        self.tree.znodes.nearest(path).is_none_or(|id| {
            let meta = self.tree.znodes.get(id).meta();
            !self.unmarked.contains(&id) && meta.czxid.max(meta.mzxid).max(meta.pzxid) <= self.position.zxid
        })
    }

    /// The number of operations or ephemerals of a command. Znodes with very long paths count more than once. Above [`STEP`], the
    /// result is only a lower bound.
    pub fn work_of(&self, command: &Command<'_>) -> usize {
        match command {
            Command::Write { operation, .. } => self.work_of_operation(operation),
            Command::EndSession { session, .. } => self.work_of_ending(*session),
            _ => 1,
        }
    }

    fn work_of_ending(&self, session: SessionId) -> usize {
        let ephemerals = self.tree.ephemerals(session);
        let mut work = 1 + ephemerals.len();
        for &id in ephemerals {
            if work > scaled(STEP) {
                break;
            }
            work += work_of_deleting(self.tree.znodes.path_len(id)) - 1;
        }
        work
    }

    /// The work of a write's operation.
    pub fn work_of_operation(&self, operation: &Operation<'_>) -> usize {
        let path = match operation {
            Operation::Multi(operations) => {
                return operations.iter().map(|operation| self.work_of_operation(operation)).sum();
            }
            Operation::Keeper(KeeperOperation::RemoveRecursive { path, .. }) => path,
            _ => return stored_path(operation).map_or(1, work_of_storing),
        };
        self.subtree_size(path, scaled(STEP) + 1).max(1) * work_of_deleting(path.len())
    }
}

/// The work of a create or setData of `path`. One that may count a subtree is always applied in steps.
#[inline]
pub fn work_of_storing(path: &str) -> usize {
    if may_recount(path) { scaled(STEP) + 1 } else { 1 }
}

/// The path of a create or setData.
#[inline]
fn stored_path<'o>(operation: &Operation<'o>) -> Option<&'o str> {
    match operation {
        Operation::Create { path, .. }
        | Operation::SetData { path, .. }
        | Operation::Keeper(KeeperOperation::CreateIfNotExists { path, .. }) => Some(path),
        _ => None,
    }
}

fn may_count(operation: &Operation<'_>) -> bool {
    stored_path(operation).is_some_and(may_recount)
}

/// Applies a command as [`State::apply`] does. A large command is applied in steps, and nothing else may be applied
/// between them.
pub fn apply(hold: &mut impl StateLock, command: &Command<'_>, changes: &mut Vec<Change>) -> Outcome {
    let mut suspension = Suspension::default();
    loop {
        if let Some(outcome) = apply_some(hold, command, changes, &mut suspension) {
            return outcome;
        }
    }
}

/// Like [`apply`], but returns `None` if the command is [suspended](StateLock::should_suspend). The next change of the state must then
/// be another call with the same command, `changes` and `suspension`.
#[inline]
pub fn apply_some(
    hold: &mut impl StateLock,
    command: &Command<'_>,
    changes: &mut Vec<Change>,
    suspension: &mut Suspension,
) -> Option<Outcome> {
    if suspension.is_suspended() || hold.state().work_of(command) > scaled(STEP) {
        return apply_in_steps(hold, command, changes, suspension);
    }
    Some(apply_at_once(hold, command, changes))
}

fn apply_at_once(hold: &mut impl StateLock, command: &Command<'_>, changes: &mut Vec<Change>) -> Outcome {
    let is_watched = hold.is_watched();
    hold.state().apply(command, is_watched.then_some(changes))
}

fn apply_in_steps(
    hold: &mut impl StateLock,
    command: &Command<'_>,
    changes: &mut Vec<Change>,
    suspension: &mut Suspension,
) -> Option<Outcome> {
    let resumed = suspension.0.take().map(|suspended| *suspended);
    let (id, auth, operation) = match command {
        Command::Write { id, auth, operation } => (*id, auth, operation),
        &Command::EndSession { session, condition, cause, last_heard_ms, owner } => {
            let ending = match (resumed, hold.state().validate_end(session, condition)) {
                (Some(Suspended::Ending(ending)), _) => ending,
                (_, Ok(())) => Ending::new(hold.state(), session),
                (_, Err(reason)) => return Some(Outcome::EndVoid { session, reason }),
            };
            let run = |ending: &mut Ending| ending.run(hold, cause, changes);
            let deleted = suspension.run((ending, Suspended::Ending), run)?;
            return Some(hold.state().session_ended(
                session,
                EndDetails { cause, last_heard_ms, owner },
                deleted,
            ));
        }
        _ => return Some(apply_at_once(hold, command, changes)),
    };
    if let Err(void) = hold.state().validate_write(id) {
        return Some(Outcome::Write(Verdict::Void(void)));
    }
    let auth = acl::known(auth, hold.state().settings.feature_level);
    let requester = Requester { session: id.session, auth: &auth };
    let verdict = match operation {
        Operation::Multi(operations) => {
            let progress = match resumed {
                Some(Suspended::Multi(progress)) => progress,
                _ => Multi::begin(hold.state(), operations, changes.len()),
            };
            let run = |multi: &mut Multi| multi.run(hold, requester, operations, changes);
            let (results, over_quota) = suspension.run((progress, Suspended::Multi), run)?;
            complete(hold.state(), id, Ok(OpResult::Multi(results)), over_quota)
        }
        Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit }) => {
            let removal = if let Some(Suspended::Removal(removal)) = resumed { removal } else { None };
            let removable = &mut removal_limit(&[], &hold.state().settings);
            let run = |removal: &mut _| {
                remove_subtree(hold, requester, (path, *limit), (removable, removal), changes)
            };
            let result = suspension.run((removal, Suspended::Removal), run)?;
            complete(hold.state(), id, result, Vec::new())
        }
        _ if may_count(operation) => {
            let counting = match resumed {
                Some(Suspended::Counting(counting)) => counting,
                _ => Counting::begin(hold, requester, operation, changes),
            };
            let run = |counting: &mut Counting| {
                count_subtree(hold, &mut counting.recount)?;
                Some((counting.result.clone(), std::mem::take(&mut counting.over_quota)))
            };
            let (result, over_quota) = suspension.run((counting, Suspended::Counting), run)?;
            complete(hold.state(), id, result, over_quota)
        }
        _ => return Some(apply_at_once(hold, command, changes)),
    };
    Some(Outcome::Write(verdict))
}

/// Completes the transaction of a write.
fn complete(
    state: &mut State,
    id: WriteId,
    result: Result<OpResult, ErrorCode>,
    over_quota: Vec<QuotaExceeded>,
) -> Verdict {
    let zxid = state.position.zxid.next();
    state.apply_progress = ApplyProgress::Nothing;
    state.unmarked.clear();
    state.consume(id);
    state.commit(zxid);
    Verdict::Applied { zxid, result, over_quota }
}

impl Counting {
    fn begin(
        hold: &mut impl StateLock,
        requester: Requester<'_>,
        operation: &Operation<'_>,
        changes: &mut Vec<Change>,
    ) -> Counting {
        let (is_watched, state) = (hold.is_watched(), hold.state());
        state.begin_changing();
        state.tree.recounting = Recounting::Deferred(None);
        let mut transaction = state.transaction(is_watched.then_some(changes));
        let result = transaction.run(requester, operation);
        Counting { result, over_quota: transaction.over_quota, recount: transaction.tree.take_recount() }
    }
}

/// Completes a deferred count, if there is one. Returns `None` if it is suspended.
fn count_subtree(hold: &mut impl StateLock, deferred: &mut Option<Recount>) -> Option<()> {
    if let Some(recount) = deferred {
        while recount.count_some(&hold.state().tree.znodes, scaled(COUNT_STEP)) {
            pause_or_suspend(hold)?;
        }
        recount.store(&mut hold.state().tree);
        *deferred = None;
    }
    Some(())
}

impl Multi {
    fn begin(state: &mut State, operations: &[Operation<'_>], noted: usize) -> Multi {
        state.tree.begin_undoable();
        state.begin_changing();
        let (results, removable) =
            (Vec::with_capacity(operations.len()), removal_limit(operations, &state.settings));
        Multi { noted, results, over_quota: Vec::new(), removable, undo: None, removal: None, recount: None }
    }

    /// Runs the operations that have no result yet, and undoes all if one fails. Returns `None` if it is suspended.
    fn run<H: StateLock>(
        &mut self,
        hold: &mut H,
        requester: Requester<'_>,
        operations: &[Operation<'_>],
        changes: &mut Vec<Change>,
    ) -> Option<(Vec<MultiResult>, Vec<QuotaExceeded>)> {
        let Multi { noted, results, over_quota, removable, undo, removal, recount } = self;
        count_subtree(hold, recount)?;
        let (mut failed, mut steps) = (None, 0);
        let mut pause = |hold: &mut H| {
            steps += 1;
            pause_or_suspend(hold).or((steps < operations.len() / scaled(STEP) / MULTI_PARTS).then_some(()))
        };
        // A recursive delete makes steps of its own. A count ends its part, because later operations may read or change its subtree.
        let parts =
            operations[results.len()..].chunk_by(|a, b| !is_removal(a) && !is_removal(b) && !may_count(a));
        for part in parts.flat_map(|part| part.chunks(scaled(STEP))) {
            let done = if let [Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit })] = part {
                // It fails before its first change or not at all, so as the last operation it needs no undo records.
                if results.len() + 1 == operations.len() {
                    undo.get_or_insert_with(|| hold.state().tree.take_undo());
                }
                let removed = remove_subtree(hold, requester, (path, *limit), (removable, removal), changes)?;
                removed.map(|result| results.push(MultiResult::Done(result)))
            } else {
                let is_watched = hold.is_watched();
                let State { tree, unmarked, .. } = hold.state();
                unmarked.extend(part.iter().filter_map(|operation| match operation {
                    Operation::RestoreStep(step) => tree.znodes.lookup(step.unmarked()?),
                    _ => None,
                }));
                tree.recounting = Recounting::Deferred(None);
                let mut transaction = hold.state().transaction(is_watched.then_some(&mut *changes));
                let done = transaction.run_all(requester, part, results);
                *recount = transaction.tree.take_recount();
                over_quota.append(&mut transaction.over_quota);
                done
            };
            if let Err(error) = done {
                failed = Some(error);
                break;
            }
            count_subtree(hold, recount)?;
            pause(hold)?;
        }
        let undo = undo.get_or_insert_with(|| hold.state().tree.take_undo());
        if let Some(error) = failed {
            *results = failed_multi(operations.len(), results.len(), error);
            changes.truncate(*noted);
            hold.state().change_log.roll_back();
            hold.state().apply_progress = ApplyProgress::Undoing;
        }
        if hold.state().apply_progress == ApplyProgress::Undoing {
            while hold.state().tree.reverse_some(undo, scaled(STEP)) {
                pause(hold)?;
            }
        } else {
            while hold.state().tree.forget_some(undo, scaled(UNDO_DROP_STEP)) {
                hold.pause();
            }
        }
        Some((std::mem::take(results), std::mem::take(over_quota)))
    }
}

/// Deletes a znode with everything below it, if those are at most `limit` znodes, and at most as many as the request may still
/// delete. Returns `None` if it is suspended, and only then leaves its progress in `suspended`.
fn remove_subtree(
    hold: &mut impl StateLock,
    requester: Requester<'_>,
    (path, limit): (&str, u32),
    (removable, suspended): (&mut u32, &mut Option<Removal>),
    changes: &mut Vec<Change>,
) -> Option<Result<OpResult, ErrorCode>> {
    let removed = OpResult::Keeper(KeeperResult::RemovedRecursive);
    let begin = || hold.state().transaction(None).begin_removal(requester, path);
    let mut removal = match suspended.take().map_or_else(begin, |removal| Ok(Some(removal))) {
        Ok(Some(removal)) => removal,
        nothing => return Some(nothing.map(|_| removed)),
    };
    loop {
        let mut work = scaled(STEP);
        if removal.is_collected() {
            let is_watched = hold.is_watched();
            let mut transaction = hold.state().transaction(is_watched.then_some(&mut *changes));
            let Some(spent) = transaction.remove_some(&mut removal, scaled(STEP)) else {
                return Some(Ok(removed));
            };
            work = spent;
            if !hold.state().tree.is_undoable() {
                hold.pack(changes);
            }
        } else {
            let limit = limit.min(*removable);
            match hold.state().transaction(None).find_some(requester, &mut removal, limit, scaled(STEP)) {
                Err(error) => return Some(Err(error)),
                Ok(true) => {}
                Ok(false) => {
                    *removable -= removal.len();
                    hold.state().begin_changing();
                    continue;
                }
            }
        }
        if pause_for(hold, &mut work, scaled(STEP)).is_none() {
            *suspended = Some(removal);
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{Generation, LogIndex, NodeKind, Sequence, SessionId, Slot, Stat, Term};

    use super::*;
    use crate::{
        AclEntry, EndCause, EndCondition, MAX_UNDOABLE_REMOVALS, RestoreStep, SessionEnded, Settings, Void,
    };

    type Seen = Option<(Option<Vec<u8>>, Stat, Vec<String>)>;

    fn look(state: &State, path: &str) -> Seen {
        let znode = state.lookup(path)?;
        let mut children: Vec<_> = znode.children().map(str::to_owned).collect();
        children.sort_unstable();
        Some((znode.data().map(<[u8]>::to_vec), znode.stat(), children))
    }

    /// Reads at every pause, and compares the result with the state before the command.
    struct Reader {
        state: State,
        before: Vec<(String, Seen)>,
        pauses: usize,
        served: usize,
        put_off: usize,
    }

    impl Reader {
        fn new(state: State, paths: &[&str]) -> Reader {
            let before = paths.iter().map(|&path| (path.to_owned(), look(&state, path))).collect();
            Reader { state, before, pauses: 0, served: 0, put_off: 0 }
        }
    }

    impl StateLock for Reader {
        fn state(&mut self) -> &mut State {
            &mut self.state
        }

        fn pause(&mut self) {
            self.pauses += 1;
            for (path, before) in &self.before {
                if self.state.is_settled_at(path) {
                    assert_eq!(look(&self.state, path), *before, "{path}");
                    self.served += 1;
                } else {
                    assert!(!self.state.is_settled(), "{path}");
                    self.put_off += 1;
                }
            }
        }

        fn released<T>(&mut self, work: impl FnOnce() -> T) -> T {
            work()
        }

        fn is_watched(&self) -> bool {
            true
        }

        fn should_suspend(&self) -> bool {
            !self.pauses.is_multiple_of(3)
        }
    }

    fn create(path: &str, flags: i32) -> Operation<'_> {
        let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
        Operation::Create { path, data: Some(b"old"), acl, flags, kind, want_stat: false }
    }

    fn write(session: SessionId, sequence: u64, operation: Operation<'_>) -> Command<'_> {
        let id = WriteId { session, generation: Generation(1), sequence: Sequence(sequence) };
        Command::Write { id, auth: &[], operation }
    }

    /// With one session, which has 200 ephemeral znodes in `/e`, and 200 others in `/p`.
    fn state(names: &[String]) -> (State, SessionId) {
        let mut state = State::with_index_seed(7);
        state.begin_entry(Term(1), LogIndex(1), 0);
        let (server, boot, number, timeout_ms) = (Slot(1), 1, 1, 10_000);
        state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
        let session = Command::CreateSession { server, boot, number, timeout_ms, secret_hash: [0; 32] };
        let Outcome::SessionCreated { session, .. } = state.apply(&session, None) else { panic!() };
        let limits = create("/zookeeper/quota/p/zookeeper_limits", 0);
        let stats = create("/zookeeper/quota/p/zookeeper_stats", 0);
        let mut all = vec![create("/e", 0), create("/p", 0), create("/quiet", 0), create("/quiet/child", 0)];
        all.extend([create("/zookeeper/quota/p", 0), limits, stats]);
        all.extend(names.iter().map(|name| create(name, i32::from(name.starts_with("/e")))));
        state.apply(&write(session, 1, Operation::Multi(all)), None);
        assert_eq!(state.node_count(), 5 + 7 + names.len());
        (state, session)
    }

    /// Applies a command both at once and in steps, and checks that the results are equal.
    fn compare(names: &[String], command: impl Fn(SessionId) -> Command<'static>) -> (Reader, Outcome) {
        let (mut at_once, session) = state(names);
        let command = command(session);
        let mut expected = Vec::new();
        let outcome = at_once.apply(&command, Some(&mut expected));
        let paths = [
            "/",
            "/p",
            "/p/0",
            "/p/150",
            "/p/new",
            "/p/s0000000200",
            "/e",
            "/e/0",
            "/e/199",
            "/quiet",
            "/quiet/child",
            "/missing",
            "/missing/too",
            "/zookeeper/quota/p/zookeeper_stats",
        ];
        let mut reader = Reader::new(state(names).0, &paths);
        let mut changes = Vec::new();
        assert_eq!(apply(&mut reader, &command, &mut changes), outcome);
        assert_eq!(changes, expected);
        assert!(reader.state.is_settled());
        assert_eq!(reader.state.agreement_digest(), at_once.agreement_digest());
        assert_eq!(reader.state.recompute_digests(), at_once.recompute_digests());
        for path in paths {
            assert_eq!(look(&reader.state, path), look(&at_once, path), "{path}");
        }
        assert!(reader.served > 0 && reader.put_off > 0);
        (reader, outcome)
    }

    fn names() -> Vec<String> {
        ["/p", "/e"].iter().flat_map(|parent| (0..200).map(move |i| format!("{parent}/{i}"))).collect()
    }

    /// Deletes, changes and creates, in `/p` alone.
    fn operations() -> Vec<Operation<'static>> {
        let names: &'static [String] = names().leak();
        let mut all = vec![create("/p/new", 0)];
        all.extend(names[..100].iter().map(|path| Operation::Delete { path, version: -1 }));
        let set = |path: &'static String| Operation::SetData { path, data: Some(b"new one"), version: 0 };
        all.extend(names[100..200].iter().map(set));
        all.extend((0..100).map(|_| create("/p/s", 2)));
        all
    }

    /// Returns the work of a command and its pauses, after these znodes and `count` ephemerals below each were created.
    fn work_and_pauses(
        parents: &[String],
        count: usize,
        command: impl Fn(SessionId) -> Command<'static>,
    ) -> (usize, usize) {
        let (mut state, session) = state(&[]);
        let children = parents.iter().flat_map(|parent| (0..count).map(move |i| format!("{parent}/{i}")));
        let children: Vec<String> = children.collect();
        let creates = parents.iter().map(|it| create(it, 0)).chain(children.iter().map(|it| create(it, 1)));
        state.apply(&write(session, 2, Operation::Multi(creates.collect())), None);
        assert_eq!(state.ephemeral_count(), children.len());
        let (command, mut reader) = (command(session), Reader::new(state, &[]));
        let work = reader.state.work_of(&command);
        apply(&mut reader, &command, &mut Vec::new());
        assert_eq!(reader.state.ephemeral_count(), 0);
        (work, reader.pauses)
    }

    fn kill(session: SessionId) -> Command<'static> {
        let (condition, cause) = (EndCondition::Always, EndCause::Killed);
        Command::EndSession { session, condition, cause, last_heard_ms: 0, owner: Slot(1) }
    }

    #[test]
    fn the_steps_of_a_delete_are_bounded_by_the_length_of_its_paths() {
        let parent: &'static String =
            Box::leak(Box::new(format!("/{}", "x".repeat(STEP * PATH_BYTES_PER_OPERATION))));
        let remove = |session| {
            let removal = KeeperOperation::RemoveRecursive { path: parent, limit: u32::MAX };
            write(session, 3, Operation::Keeper(removal))
        };
        let parents = std::slice::from_ref(parent);
        for (work, pauses) in [work_and_pauses(parents, 10, kill), work_and_pauses(parents, 10, remove)] {
            assert!(work > STEP && pauses >= 9, "{work}, {pauses}");
        }
    }

    /// The results of the commands before it may not be published yet.
    #[test]
    fn a_short_command_never_yields() {
        let parents: Vec<String> = (0..STEP - 1).map(|i| format!("/quiet/child/{i}")).collect();
        assert_eq!(work_and_pauses(&parents, 1, kill), (STEP, 0));
    }

    #[test]
    fn readers_see_nothing_of_a_long_multi_before_it_is_complete() {
        let (reader, outcome) =
            compare(&names(), |session| write(session, 2, Operation::Multi(operations())));
        let Outcome::Write(Verdict::Applied { result: Ok(OpResult::Multi(results)), .. }) = outcome else {
            panic!()
        };
        assert!(results.len() == 301 && results.iter().all(|result| matches!(result, MultiResult::Done(_))));
        assert_eq!(reader.pauses, 301usize.div_ceil(STEP), "whoever waits in one holds the command up");
        assert!(reader.state.lookup("/p/new").is_some());
    }

    #[test]
    fn readers_see_nothing_of_a_long_multi_that_fails() {
        let (reader, outcome) = compare(&names(), |session| {
            let mut all = operations();
            all.push(Operation::Check { path: "/missing", version: -1 });
            write(session, 2, Operation::Multi(all))
        });
        let Outcome::Write(Verdict::Applied { result: Ok(OpResult::Multi(results)), .. }) = outcome else {
            panic!()
        };
        assert_eq!(results.last(), Some(&MultiResult::Failed(ErrorCode::NoNode)));
        assert_eq!(look(&reader.state, "/p/0"), reader.before[2].1);
    }

    #[test]
    fn readers_see_nothing_of_a_delete_that_is_half_undone() {
        let (reader, _) = compare(&names(), |session| {
            let mut all = vec![Operation::SetData { path: "/quiet", data: None, version: -1 }; 3 * STEP];
            all[0] = Operation::Delete { path: "/e/0", version: -1 };
            all[STEP] = Operation::Check { path: "/missing", version: -1 };
            write(session, 2, Operation::Multi(all))
        });
        assert_eq!(reader.pauses, 2, "one before it fails, one while it is undone");
    }

    #[test]
    fn a_long_multi_reports_an_exceeded_quota() {
        let (_, outcome) = compare(&[], |session| {
            let path = "/zookeeper/quota/p/zookeeper_limits";
            let mut all = vec![Operation::SetData { path, data: Some(b"count=91"), version: -1 }];
            all.extend((0..100).map(|_| create("/p/s", 2)));
            write(session, 2, Operation::Multi(all))
        });
        let Outcome::Write(Verdict::Applied { over_quota, .. }) = outcome else { panic!() };
        assert_eq!(over_quota.len(), 10);
    }

    #[test]
    fn a_long_write_whose_number_is_taken_changes_nothing() {
        let (state, session) = state(&names());
        let before = state.agreement_digest();
        let mut reader = Reader::new(state, &[]);
        for operation in [Operation::Multi(operations()), remove("/p", 201)] {
            let outcome = apply(&mut reader, &write(session, 1, operation), &mut Vec::new());
            assert_eq!(outcome, Outcome::Write(Verdict::Void(Void::Duplicate)));
            assert_eq!(reader.state.agreement_digest(), before);
        }
    }

    #[test]
    fn readers_see_no_list_and_no_counter_that_a_subtree_gets_back_before_it_is_complete() {
        let names = names();
        let top = look(&state(&names).0, "/quiet").unwrap().1;
        let (reader, _) = compare(&names, |session| {
            let acl = vec![AclEntry::new(ostler_types::Perms::READ, "world", "anyone")];
            let list = RestoreStep::SetAcl { path: "/quiet", acl, created: top.czxid, seen: 0, aversion: 5 };
            let count = |path| RestoreStep::Count { path, next: 500 };
            let steps = [list, count("/quiet/child")].into_iter().chain((0..200).map(|_| count("/p")));
            let operation = Operation::Multi(steps.map(Operation::RestoreStep).collect());
            let Command::Write { id, .. } = write(session, 2, operation.clone()) else { panic!() };
            Command::Write { id, auth: vec![ostler_types::AuthId::new("super", "")].leak(), operation }
        });
        assert_eq!(look(&reader.state, "/quiet").unwrap().1.aversion, 5);
        assert_eq!(reader.state.lookup("/quiet/child").unwrap().next_number(), 500);
        let (session, _) = reader.state.sessions().next().unwrap();
        let mut next = Reader::new(reader.state, &["/quiet"]);
        apply(&mut next, &end(session), &mut Vec::new());
        assert_eq!(next.put_off, 0, "the next command does not touch it");
    }

    const STATS: &str = "/zookeeper/quota/quiet/zookeeper_stats";

    /// Applies `operation` at once and in steps, after `before` and with five steps of znodes in `/quiet`. Returns the text of
    /// [`STATS`], and whether the operation was suspended.
    fn count(before: Vec<Operation<'_>>, operation: Operation<'_>) -> (Option<String>, bool) {
        let names: Vec<String> = (2..5 * COUNT_STEP).map(|number| format!("/quiet/{number}")).collect();
        let [(mut at_once, session), (in_steps, _)] = [(); 2].map(|()| {
            let (mut state, session) = state(&names);
            state.apply(
                &Command::Configure(Settings { feature_level: Settings::TENANTS, ..Settings::default() }),
                None,
            );
            let directories = [create("/zookeeper/quota/quiet", 0), create(crate::TENANTS_ROOT, 0)];
            state.apply(&of_super_user(session, 2, Operation::Multi(directories.into())), None);
            state.apply(&write(session, 3, Operation::Multi(before.clone())), None);
            (state, session)
        });
        let command = of_super_user(session, 4, operation);
        let (mut expected, mut changes) = (Vec::new(), Vec::new());
        let expected_outcome = at_once.apply(&command, Some(&mut expected));
        let paths = ["/quiet", "/quiet/new", STATS, "/zookeeper/tenants/t"];
        let (mut reader, mut suspension) = (Reader::new(in_steps, &paths), Suspension::default());
        let mut outcome = apply_some(&mut reader, &command, &mut changes, &mut suspension);
        let was_suspended = outcome.is_none();
        while outcome.is_none() {
            outcome = apply_some(&mut reader, &command, &mut changes, &mut suspension);
        }
        assert_eq!((outcome, changes), (Some(expected_outcome), expected));
        assert!(reader.state.is_settled());
        assert_eq!(reader.state.agreement_digest(), at_once.agreement_digest());
        let text = look(&reader.state, STATS).map(|(data, ..)| String::from_utf8(data.unwrap()).unwrap());
        (text, was_suspended)
    }

    fn of_super_user(session: SessionId, sequence: u64, operation: Operation<'_>) -> Command<'_> {
        let Command::Write { id, operation, .. } = write(session, sequence, operation) else { panic!() };
        Command::Write { id, auth: vec![ostler_types::AuthId::new("super", "")].leak(), operation }
    }

    #[test]
    fn the_subtree_of_a_new_quota_or_tenant_is_counted_in_steps() {
        let counted = |znodes: usize| Some(format!("count={znodes},bytes={}", 3 * znodes));
        let (all, stats) = (5 * COUNT_STEP, || create(STATS, 0));
        let limits = || create("/zookeeper/quota/quiet/zookeeper_limits", 0);
        assert_eq!(count(vec![], stats()), (counted(all), true));
        assert_eq!(
            count(vec![stats()], stats()),
            (counted(all), false),
            "a create that fails counts nothing"
        );

        let around = vec![create("/quiet/early", 0), limits(), stats(), create("/quiet/new", 0)];
        assert_eq!(count(vec![], Operation::Multi(around)), (counted(all + 2), true));
        let failing = vec![stats(), Operation::Check { path: "/missing", version: -1 }];
        assert_eq!(count(vec![], Operation::Multi(failing)), (None, true));

        let forged = Operation::SetData { path: STATS, data: Some(b"count=1"), version: -1 };
        let text = crate::Tenant::new("t", "/quiet").text();
        let tenant = crate::test_writer::create("/zookeeper/tenants/t", Some(text.as_bytes()));
        assert_eq!(count(vec![limits(), stats(), forged], tenant), (counted(all), true));
    }

    #[test]
    fn statistics_that_count_themselves_are_the_same_in_steps() {
        let paths = ["", "/zookeeper_limits"].map(|name| format!("/zookeeper/quota/zookeeper{name}"));
        let before = paths.iter().map(|path| create(path, 0)).collect();
        assert!(!count(before, create("/zookeeper/quota/zookeeper/zookeeper_stats", 0)).1);
    }

    fn remove(path: &'static str, limit: u32) -> Operation<'static> {
        Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit })
    }

    #[test]
    fn readers_see_a_large_subtree_go_at_once() {
        let (reader, outcome) = compare(&names(), |session| write(session, 2, remove("/p", 201)));
        let Outcome::Write(Verdict::Applied { result, .. }) = outcome else { panic!() };
        assert_eq!(result, Ok(OpResult::Keeper(KeeperResult::RemovedRecursive)));
        assert!(reader.state.lookup("/p").is_none());
        assert!(reader.pauses > 201usize.div_ceil(STEP), "the znodes are found in steps too");
    }

    #[test]
    fn recursive_deletes_and_the_end_of_a_session_are_suspended() {
        let multi = Operation::Multi(vec![create("/p/new", 0), remove("/p", 202)]);
        let session = state(&[]).1;
        for command in [write(session, 2, remove("/p", 201)), write(session, 2, multi), end(session)] {
            let (mut reader, mut suspension) = (Reader::new(state(&names()).0, &[]), Suspension::default());
            let mut calls = 1;
            while apply_some(&mut reader, &command, &mut Vec::new(), &mut suspension).is_none() {
                assert!(suspension.is_suspended());
                calls += 1;
            }
            assert!(calls > 2 && !suspension.is_suspended() && reader.state.is_settled(), "{calls}");
            assert!(reader.state.node_count() < 5 + 7 + 201);
        }
    }

    #[test]
    fn readers_see_nothing_of_a_multi_that_fails_behind_a_large_subtree() {
        for last in [Operation::Check { path: "/missing", version: -1 }, remove("/e", 200)] {
            let (reader, outcome) = compare(&names(), |session| {
                let all = vec![create("/p/new", 0), remove("/p", u32::MAX), create("/p", 0), last.clone()];
                write(session, 2, Operation::Multi(all))
            });
            let Outcome::Write(Verdict::Applied { result: Ok(OpResult::Multi(results)), .. }) = outcome
            else {
                panic!()
            };
            assert!(matches!(results[2..], [MultiResult::RolledBack, MultiResult::Failed(_)]), "{results:?}");
            assert_eq!(look(&reader.state, "/p/0"), reader.before[2].1);
        }
    }

    #[test]
    fn recursive_deletes_of_one_request_have_one_limit() {
        let half = MAX_UNDOABLE_REMOVALS as usize / 2;
        let names: Vec<String> = ["/p", "/e"]
            .iter()
            .flat_map(|parent| (0..half).map(move |number| format!("{parent}/{number}")))
            .collect();
        let (state, session) = state(&names);
        let mut reader = Reader::new(state, &[]);
        let mut apply =
            |number, operation| match apply(&mut reader, &write(session, number, operation), &mut Vec::new())
            {
                Outcome::Write(Verdict::Applied { result, .. }) => result.unwrap(),
                other => panic!("{other:?}"),
            };
        let all = || vec![remove("/p", u32::MAX), remove("/e", u32::MAX)];
        let too_many = [MultiResult::RolledBack, MultiResult::Failed(ErrorCode::NotEmpty)];
        assert_eq!(apply(2, Operation::Multi(all())), OpResult::Multi(too_many.into()));
        for (number, one) in (3..).zip(all()) {
            assert_eq!(apply(number, one), OpResult::Keeper(KeeperResult::RemovedRecursive));
        }
        assert!(reader.state.lookup("/p").or(reader.state.lookup("/e")).is_none());
    }

    #[test]
    fn a_recursive_delete_that_comes_last_has_only_its_own_limit_when_all_servers_know_that() {
        let names: Vec<String> = (0..MAX_UNDOABLE_REMOVALS).map(|number| format!("/p/{number}")).collect();
        let (check, all) = (Operation::Check { path: "/p", version: 0 }, remove("/p", u32::MAX));
        let last = Operation::Multi(vec![check.clone(), all.clone()]);
        for (is_in_steps, removal) in [(true, &last), (true, &all), (false, &last), (false, &all)] {
            let (state, session) = state(&names);
            let mut reader = Reader::new(state, &[]);
            for (number, (feature_level, operation, is_removed)) in (2..).zip([
                (Settings::KEEPER, removal.clone(), false),
                (Settings::LARGE_REMOVALS, Operation::Multi(vec![all.clone(), check.clone()]), false),
                (Settings::LARGE_REMOVALS, Operation::Multi(vec![remove("/e", 1), all.clone()]), false),
                (Settings::LARGE_REMOVALS, remove("/p", MAX_UNDOABLE_REMOVALS), false),
                (Settings::LARGE_REMOVALS, removal.clone(), true),
            ]) {
                reader
                    .state
                    .apply(&Command::Configure(Settings { feature_level, ..Settings::default() }), None);
                let command = write(session, number, operation);
                let outcome = if is_in_steps {
                    apply(&mut reader, &command, &mut Vec::new())
                } else {
                    reader.state.apply(&command, None)
                };
                let Outcome::Write(Verdict::Applied { result, .. }) = outcome else { panic!() };
                let is_refused = match result {
                    Ok(OpResult::Multi(results)) => {
                        results.contains(&MultiResult::Failed(ErrorCode::NotEmpty))
                    }
                    result => result == Err(ErrorCode::NotEmpty),
                };
                assert_eq!(
                    [reader.state.lookup("/p").is_none(), !is_refused],
                    [is_removed; 2],
                    "write {number}"
                );
            }
        }
    }

    #[test]
    fn each_recursive_delete_leaves_less_for_the_next_of_its_request() {
        let removed = Ok(OpResult::Keeper(KeeperResult::RemovedRecursive));
        // The first takes two znodes, the second one.
        let paths = ["/quiet", "/e"];
        for (mut removable, second) in [(3, removed.clone()), (2, Err(ErrorCode::NotEmpty))] {
            let expected = [removed.clone(), second];
            let (mut at_once, session) = state(&[]);
            let requester = Requester { session, auth: &[] };
            let mut transaction = at_once.transaction(None);
            transaction.removable = removable;
            assert_eq!(paths.map(|path| transaction.run(requester, &remove(path, 9))), expected);
            let mut reader = Reader::new(state(&[]).0, &[]);
            let in_steps = |path| {
                remove_subtree(
                    &mut reader,
                    requester,
                    (path, 9),
                    (&mut removable, &mut None),
                    &mut Vec::new(),
                )
                .unwrap()
            };
            assert_eq!(paths.map(in_steps), expected);
        }
    }

    /// The result must not depend on a server's internal order of znodes.
    #[test]
    fn a_recursive_delete_reports_the_shallowest_error() {
        let locked = Some(vec![AclEntry::new(ostler_types::Perms::READ, "world", "anyone")]);
        let create = |path, acl: &Option<Vec<AclEntry<'static>>>| Operation::Create {
            path,
            data: None,
            acl: acl.clone(),
            flags: 0,
            kind: NodeKind::Plain,
            want_stat: false,
        };
        let open = Some(AclEntry::open());
        for siblings in [["/t/a", "/t/b"], ["/t/b", "/t/a"]] {
            let (mut state, session) = state(&[]);
            let mut all = vec![create("/t", &open)];
            all.extend(siblings.map(|path| create(path, if path == "/t/b" { &locked } else { &open })));
            all.extend(["/t/a/1", "/t/a/1/2", "/t/a/1/2/3"].map(|path| create(path, &open)));
            state.apply(&write(session, 2, Operation::Multi(all)), None);
            // The limit fails on the two children, then the ACL of one of them, then the descendants of the other.
            for (number, (limit, expected)) in (3..).zip([
                (2, ErrorCode::NotEmpty),
                (3, ErrorCode::NotEmpty),
                (4, ErrorCode::NoAuth),
                (9, ErrorCode::NoAuth),
            ]) {
                let outcome = state.apply(&write(session, number, remove("/t", limit)), None);
                let Outcome::Write(Verdict::Applied { result, .. }) = outcome else { panic!() };
                assert_eq!(result, Err(expected), "{siblings:?}, at most {limit}");
            }
        }
    }

    fn end(session: SessionId) -> Command<'static> {
        let (condition, cause) = (EndCondition::Always, EndCause::Expired);
        Command::EndSession { session, condition, cause, last_heard_ms: 0, owner: Slot(1) }
    }

    #[test]
    fn readers_see_a_session_with_many_ephemerals_end_at_once() {
        let (reader, outcome) = compare(&names(), end);
        assert!(matches!(outcome, Outcome::SessionEnded(SessionEnded { ephemerals: 200, .. })));
        assert_eq!(reader.state.lookup("/e").unwrap().children().len(), 0);
        assert_eq!(reader.pauses, 1 + 200 / STEP, "they are sorted in two steps, and deleted in several");
    }

    #[test]
    fn many_ephemerals_are_sorted_in_steps_and_deleted_in_the_order_of_their_paths() {
        let names: Vec<String> = (0..3_000).map(|number| format!("/e/{}", number * 7_919 % 3_000)).collect();
        let (reader, _) = compare(&names, end);
        assert!(reader.pauses > names.len() / STEP);
    }

    #[test]
    fn a_command_of_no_more_than_one_step_is_applied_at_once() {
        for (operations, pauses) in [(STEP, 0), (STEP + 1, 2)] {
            let (state, session) = state(&[]);
            let mut reader = Reader::new(state, &[]);
            let checks = vec![Operation::Check { path: "/p", version: 0 }; operations];
            apply(&mut reader, &write(session, 2, Operation::Multi(checks)), &mut Vec::new());
            assert_eq!(reader.pauses, pauses);
        }
    }

    #[test]
    fn the_end_of_a_session_is_work_even_without_ephemerals() {
        for (names, work) in [(vec![], 1), (vec!["/e/0".to_owned(), "/e/1".to_owned()], 3)] {
            let (state, session) = state(&names);
            assert_eq!(state.work_of(&end(session)), work);
        }
    }

    #[test]
    fn a_list_that_a_very_long_multi_replaces_at_its_end_leaves_memory() {
        let (mut state, session) = state(&[]);
        let set_acl = |acl| Operation::SetAcl { path: "/quiet", acl: Some(acl), version: -1 };
        let lists = state.acl_list_count();
        let own = vec![AclEntry::new(ostler_types::Perms::ADMIN, "world", "anyone")];
        state.apply(&write(session, 2, set_acl(own.clone())), None);
        assert_eq!(state.acl_list_count(), lists + 1);
        let mut all = vec![Operation::SetData { path: "/e", data: None, version: -1 }; UNDO_DROP_STEP];
        all.push(set_acl(AclEntry::open()));
        let mut reader = Reader::new(state, &[]);
        apply(&mut reader, &write(session, 3, Operation::Multi(all)), &mut Vec::new());
        assert_eq!(reader.state.acl_list_count(), lists);
        assert_eq!(
            reader.pauses,
            UNDO_DROP_STEP / STEP + 2,
            "after each step, and one while memory is freed"
        );
        for (number, acl) in [(4, own), (5, AclEntry::open())] {
            reader.state.apply(&write(session, number, set_acl(acl)), None);
        }
        assert_eq!(reader.state.acl_list_count(), lists, "so does one that is replaced afterwards");
    }
}
