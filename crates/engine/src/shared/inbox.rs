//! The queue of events from the replica to a frontend, in log order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ostler_tree::{Change, EndCause, PackedChanges, Pin, Verdict};
use ostler_types::{Generation, SessionId, WriteId, Zxid};
use ostler_watches::WatchFilter;
use parking_lot::{Mutex, MutexGuard};

use crate::ConnToken;
use crate::disconnect::Disconnect;
use crate::shared::turnstile::Turnstile;

/// One event. The changes of a command precede its reply.
#[derive(Debug)]
pub enum Published {
    /// A znode has changed. The frontend determines which of its connections watch it.
    Changed(Arc<Change>),
    /// One command has changed many znodes.
    ChangedMany(Arc<PackedChanges>),
    /// The changes so far of a suspended command, which can no longer fail. Their events are due at
    /// [`CommandCompleted`](Self::CommandCompleted).
    Changing(Arc<PackedChanges>),
    /// The state before a write, for the reads that precede it in its session. The write's changes follow.
    BeforeWrite { id: WriteId, pin: Pin },
    /// A write of one of the frontend's sessions has been applied or rejected.
    Replied {
        id: WriteId,
        /// The outcome, with the result for the client.
        verdict: Verdict,
    },
    /// A connection's session has been created or attached.
    SessionReady {
        /// The requesting connection.
        connection: ConnToken,
        session: SessionId,
        /// The generation that now owns the session.
        generation: Generation,
        /// The negotiated session timeout.
        timeout_ms: u32,
    },
    /// A session could not be attached: it has ended, or another connection attached it first.
    AttachRefused {
        /// The requesting connection.
        connection: ConnToken,
        /// Whether the session still exists, so that the client may retry.
        exists: bool,
    },
    /// Another connection owns the session now. Older connections must be closed.
    SessionMoved {
        session: SessionId,
        /// The generation that now owns the session.
        generation: Generation,
    },
    /// This barrier and all earlier ones have passed: every entry that was committed when they were requested is
    /// applied here.
    BarrierPassed(u64),
    /// An incrementally applied command is complete. The znodes that it changed can be read again.
    CommandCompleted,
    /// A snapshot is about to replace the state. All clients that have or await a session must be disconnected.
    SnapshotInstalled,
    /// The snapshot has replaced the state. Read-only sessions opened since
    /// [`SnapshotInstalled`](Self::SnapshotInstalled) must be closed: they saw the old state and missed the events in
    /// between.
    StateReplaced,
    /// The client process that owned a session has restarted. The session must be closed unless it has a connection.
    ProgramStarted {
        /// The session.
        session: SessionId,
        /// The session's generation.
        generation: Generation,
    },
    /// An operator wants the session's connection closed.
    Disconnect(Disconnect),
    /// A session's writes have waited this long in the leader's schedule.
    Waited(SessionId, ostler_types::time::Millis),
    /// A session has ended.
    SessionEnded {
        session: SessionId,
        cause: EndCause,
        /// The zxid of the transaction that ended the session.
        zxid: Zxid,
        /// The client's own request to close the session, if that ended it.
        closed_by: Option<WriteId>,
    },
}

/// The results of a slice of commands, for one frontend.
#[derive(Debug)]
pub struct Publication {
    /// zxid of the state after the slice.
    pub zxid: Zxid,
    /// The events, in order.
    pub items: Vec<Published>,
}

/// The queue from the replica to one frontend. It is unbounded, but every event stems from a write, and the frontends
/// limit their requests in flight.
#[derive(Debug, Default)]
pub struct Inbox {
    waiting: AtomicBool,
    /// Whether the frontend is woken for the waiting publications.
    is_announced: AtomicBool,
    /// Whether the waiting publications were already there at the last [check](Self::poll_unread).
    is_checked: AtomicBool,
    watching: AtomicBool,
    /// The frontend adds watches only under the state's read lock, and empties the inbox before it releases that. So no watch is added
    /// between the test of a change and its handling, unless the frontend is awake.
    pub(crate) filter: Arc<WatchFilter>,
    queue: Mutex<VecDeque<Publication>>,
    /// The frontend takes the state's read lock through this.
    pub(crate) turnstile: Arc<Turnstile>,
}

impl Inbox {
    /// Adds a publication. The caller holds the state's write lock. Returns whether the frontend must be woken.
    pub fn push(&self, publication: Publication) -> bool {
        let _queue = self.enqueue(publication);
        !self.is_announced.swap(true, Ordering::Relaxed)
    }

    /// Like [`push`](Self::push), for changes that can wait until the frontend runs for another reason.
    pub(crate) fn push_unannounced(&self, publication: Publication) {
        drop(self.enqueue(publication));
    }

    #[inline]
    fn enqueue(&self, publication: Publication) -> MutexGuard<'_, VecDeque<Publication>> {
        let mut queue = self.queue.lock();
        queue.push_back(publication);
        self.waiting.store(true, Ordering::Release);
        queue
    }

    /// The caller holds the state's write lock.
    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced.load(Ordering::Relaxed)
    }

    /// Returns the changes that wait without a wake-up.
    #[cfg(feature = "simulation")]
    pub(crate) fn unannounced(&self) -> Vec<Arc<Change>> {
        let queue = self.queue.lock();
        let items = queue.iter().filter(|_| !self.is_announced()).flat_map(|it| &it.items);
        items
            .filter_map(
                |item| if let Published::Changed(change) = item { Some(change.clone()) } else { None },
            )
            .collect()
    }

    #[cfg(test)]
    pub(crate) fn take(&self) -> VecDeque<Publication> {
        self.replace(VecDeque::new())
    }

    /// Takes all publications, and leaves an empty queue whose allocation is reused. The caller holds the state's read lock.
    pub(crate) fn replace(&self, empty: VecDeque<Publication>) -> VecDeque<Publication> {
        let mut queue = self.queue.lock();
        self.waiting.store(false, Ordering::Release);
        self.is_announced.store(false, Ordering::Relaxed);
        self.is_checked.store(false, Ordering::Relaxed);
        std::mem::replace(&mut *queue, empty)
    }

    /// Whether the frontend has any watch, or a pipelined read that may set one. Set under the state's read lock and read under
    /// its write lock: a change is published to every frontend that had a watch before it.
    pub fn is_watching(&self) -> bool {
        self.watching.load(Ordering::Relaxed)
    }

    pub(crate) fn set_watching(&self, watching: bool) {
        self.watching.store(watching, Ordering::Relaxed);
    }

    /// Whether the announced publications that were pending at the previous call still are.
    pub(crate) fn poll_unread(&self) -> bool {
        let _queue = self.queue.lock();
        self.is_checked.swap(self.is_announced.load(Ordering::Relaxed), Ordering::Relaxed)
    }

    /// Whether publications are pending.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }
}
