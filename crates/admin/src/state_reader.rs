//! The only access of this crate to the replicated state, so that no report can show half of a transaction.
//!
//! The core releases the lock between the steps of a [long command](ostler_tree::incremental_apply). A reader of znodes
//! waits for the end of that command. Whatever probes need is available at once, as of the last complete command.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ostler_diagnosis::FullRecord;
use ostler_engine::{CHILDREN_AT_ONCE, ConnectedClients, Recorder, SharedState};
use ostler_platform::clock;
use ostler_runtime::limits::memory::NoMemory;
use ostler_tree::{Membership, Pin, State, Totals, TreeDigest, View, ZnodeKey};
use ostler_types::{LogIndex, NodeId, ServerId, SessionId, Zxid};
use parking_lot::RwLockReadGuard;

/// Interval between checks for the end of a long command: the time of about ten of its steps.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Reads the results of complete commands.
#[derive(Clone)]
pub struct StateReader {
    state: SharedState,
    is_stopping: Arc<AtomicBool>,
}

/// Reads for a report that takes the lock several times, and has one time limit for all its waits.
pub(crate) struct TimedReader<'r> {
    reader: &'r StateReader,
    began: Instant,
    limit: Duration,
}

/// The position and size of the state.
pub(crate) struct StateSummary {
    pub(crate) zxid: Zxid,
    pub(crate) applied: LogIndex,
    pub(crate) sessions: usize,
    pub(crate) totals: Totals,
    pub(crate) history_bytes: usize,
    pub(crate) history_oldest_ms: Option<i64>,
}

/// The znodes after one command, for a read that takes the lock several times. Later writes keep the old versions of
/// their znodes until this is dropped, so its lifetime must not depend on a client.
pub(crate) struct PinnedTree<'s> {
    state: &'s SharedState,
    pin: Pin,
}

/// The reason why a query of the state was given up.
#[derive(Debug)]
pub(crate) enum QueryError {
    /// The server is stopping, and a long command is not complete.
    Stopping,
    /// A snapshot from the leader has replaced the state of a [`PinnedTree`].
    Replaced,
    NoMemory(NoMemory),
}

impl From<NoMemory> for QueryError {
    fn from(error: NoMemory) -> QueryError {
        QueryError::NoMemory(error)
    }
}

impl StateReader {
    pub fn new(state: SharedState) -> StateReader {
        StateReader { state, is_stopping: Arc::default() }
    }

    /// Ends all waits of this reader and its clones, now and later. A command that a snapshot installation has abandoned never
    /// completes if the server stops before that installation does.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Locks the state, after waiting for the end of a long command. That can take seconds, so asynchronous tasks must
    /// not call this.
    pub(crate) fn read(&self) -> Result<RwLockReadGuard<'_, State>, QueryError> {
        self.wait(State::is_settled, Duration::MAX).ok_or(QueryError::Stopping)
    }

    /// Returns a reader that waits for long commands only during the next `limit`.
    pub(crate) fn within(&self, limit: Duration) -> TimedReader<'_> {
        TimedReader { reader: self, began: Instant::now(), limit }
    }

    fn wait(&self, is_ready: impl Fn(&State) -> bool, limit: Duration) -> Option<RwLockReadGuard<'_, State>> {
        let began = Instant::now();
        loop {
            let state = self.state.read();
            if is_ready(&state) {
                return Some(state);
            }
            drop(state);
            if began.elapsed() >= limit || self.is_stopping.load(Ordering::Relaxed) {
                return None;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Does not wait for a long command, so a session that is ending may have lost some of its ephemerals.
    pub(crate) fn connected_clients(&self, recorder: &Recorder, is_healthy: bool) -> ConnectedClients {
        let connections = recorder.open_connections();
        connections.report(&self.state.read(), is_healthy)
    }

    /// Returns the data of a znode. Waits only for a command that has changed it.
    pub(crate) fn data(&self, path: &str) -> Option<Vec<u8>> {
        let state = self.wait(|state| state.is_settled_at(path), Duration::MAX)?;
        state.lookup(path)?.data().map(<[u8]>::to_vec)
    }

    /// Does not wait: a digest is recorded when its transaction completes.
    pub(crate) fn digests(&self) -> Vec<TreeDigest> {
        self.state.read().tree_digest_history().copied().collect()
    }

    /// Pins the current znodes. Waits as [`read`](Self::read) does.
    pub(crate) fn pin(&self) -> Result<PinnedTree<'_>, QueryError> {
        Ok(PinnedTree { state: &self.state, pin: self.read()?.pin() })
    }

    /// Does not wait.
    pub(crate) fn summary(&self) -> StateSummary {
        let state = self.state.read();
        StateSummary {
            zxid: state.last_zxid(),
            applied: state.applied_index(),
            sessions: state.sessions().len(),
            totals: state.totals(),
            history_bytes: state.history_bytes(),
            history_oldest_ms: state.history_oldest_ms(),
        }
    }

    /// Does not wait.
    pub(crate) fn footprint(&self) -> u64 {
        self.state.read().footprint()
    }

    /// Does not wait: long commands do not change the membership. It is a copy, because callers go on to query the members, and the
    /// thread that serves those queries may need the lock to apply an entry.
    pub(crate) fn membership(&self) -> Membership {
        self.state.read().membership().clone()
    }

    /// Returns the id of the member that runs as this Raft node.
    pub(crate) fn server_of(&self, node: NodeId) -> Option<ServerId> {
        let membership = self.membership();
        Some(membership.id_of(membership.server_of(node)?))
    }

    /// Returns the recorder's record of a session. Does not wait: a session ends in the last step of its command.
    pub(crate) fn session_record(&self, recorder: &Recorder, session: SessionId) -> Option<FullRecord> {
        recorder.full_record(session, &self.state.read(), clock::now())
    }
}

impl TimedReader<'_> {
    /// Like [`StateReader::read`], but returns `None` if a long command outlasts the limit.
    pub(crate) fn read(&self) -> Option<RwLockReadGuard<'_, State>> {
        self.reader.wait(State::is_settled, self.limit.saturating_sub(self.began.elapsed()))
    }

    pub(crate) fn pin(&self) -> Option<PinnedTree<'_>> {
        Some(PinnedTree { state: &self.reader.state, pin: self.read()?.pin() })
    }

    pub(crate) fn summary(&self) -> StateSummary {
        self.reader.summary()
    }
}

impl PinnedTree<'_> {
    /// Calls `read` under the lock.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> Result<T, QueryError> {
        self.state.read().view_at(&self.pin).map(|view| read(&view)).ok_or(QueryError::Replaced)
    }

    /// Visits the children of a znode in no particular order, and releases the lock after every few thousand.
    pub(crate) fn for_each_child(
        &self,
        parent: ZnodeKey,
        mut visit: impl FnMut(&View<'_>, ZnodeKey),
    ) -> Result<(), QueryError> {
        let mut next = self.read(|view| view.first_child(parent))?;
        while next.is_some() {
            next = self.read(|view| {
                let mut children = std::iter::successors(next, |&child| view.next_sibling(child));
                children.by_ref().take(CHILDREN_AT_ONCE).for_each(|child| visit(view, child));
                children.next()
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::incremental_apply::{StateLock, Suspension, apply_some};
    use ostler_tree::test_writer::{WritingSession, create};
    use ostler_tree::{KeeperOperation, Operation};
    use ostler_types::Slot;

    use super::*;

    #[test]
    fn a_long_listing_shows_the_pinned_children_until_the_state_is_replaced() {
        let state = SharedState::default();
        let reader = StateReader::new(state.clone());
        let mut session = WritingSession::open(&mut state.write(), Slot(1));
        let mut write = |operation: Operation<'_>| _ = state.write().apply(&session.command(operation), None);
        let paths: Vec<String> = (0..=2 * CHILDREN_AT_ONCE).map(|number| format!("/p/{number}")).collect();
        write(create("/p", None));
        paths.iter().for_each(|path| write(create(path, None)));
        let tree = reader.pin().unwrap();
        let parent = tree.read(|view| view.lookup("/p")).unwrap().unwrap();
        write(Operation::Delete { path: &paths[CHILDREN_AT_ONCE], version: -1 });
        write(create("/p/later", None));

        let mut listed = Vec::new();
        tree.for_each_child(parent, |view, child| listed.push(view.path(child))).unwrap();
        assert!(listed == paths);

        *state.write() = State::new();
        assert!(tree.for_each_child(parent, |_, _| ()).is_err());
    }

    /// Suspends a command at its first pause.
    struct Suspending<'s>(&'s mut State);

    impl StateLock for Suspending<'_> {
        fn state(&mut self) -> &mut State {
            self.0
        }

        fn pause(&mut self) {}

        fn released<T>(&mut self, work: impl FnOnce() -> T) -> T {
            work()
        }

        fn is_watched(&self) -> bool {
            false
        }

        fn should_suspend(&self) -> bool {
            !self.0.is_settled()
        }
    }

    #[test]
    fn a_stop_ends_the_wait_for_a_command_that_never_completes() {
        let mut state = State::new();
        let mut session = WritingSession::open(&mut state, Slot(1));
        for path in ["/p".to_owned()].into_iter().chain((0..200).map(|number| format!("/p/{number}"))) {
            state.apply(&session.command(create(&path, None)), None);
        }
        let delete =
            session.command(Operation::Keeper(KeeperOperation::RemoveRecursive { path: "/p", limit: 999 }));
        assert!(
            apply_some(&mut Suspending(&mut state), &delete, &mut Vec::new(), &mut Suspension::default())
                .is_none()
        );
        let reader = StateReader::new(Arc::new(state.into()));

        let waiting = reader.clone();
        let waiting = std::thread::spawn(move || waiting.read().is_err());
        reader.stop();
        assert!(waiting.join().unwrap());

        *reader.state.write() = State::new();
        assert!(reader.read().is_ok(), "a complete state is still read");
    }
}
