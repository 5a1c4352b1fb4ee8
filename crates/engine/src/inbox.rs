//! What the replica tells a frontend, in the order of the log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ostler_tree::{Change, EndCause, Verdict};
use ostler_types::{Generation, SessionId, WriteId, Zxid};
use parking_lot::Mutex;

use crate::ConnToken;
use crate::packed::PackedChanges;

/// One event. The changes that a command makes come before the reply to it.
#[derive(Debug)]
pub enum Published {
    /// A znode has changed. The frontend knows which of its connections watch it.
    Changed(Arc<Change>),
    /// One command has changed many znodes.
    ChangedMany(Arc<PackedChanges>),
    /// Apply has judged a write of one of the frontend's sessions.
    Replied {
        id: WriteId,
        /// The judgement, with the answer.
        verdict: Verdict,
    },
    /// A connection has its session, a new one or its old one.
    SessionReady {
        /// The connection that asked.
        connection: ConnToken,
        session: SessionId,
        /// The generation that now owns it.
        generation: Generation,
        /// Its negotiated timeout.
        timeout_ms: u32,
    },
    /// A session could not be attached: it has ended, or another connection was first.
    AttachRefused {
        /// The connection that asked.
        connection: ConnToken,
        /// Whether the session still exists, so that the client may try again.
        exists: bool,
    },
    /// Another connection has the session now. Older ones are to be closed.
    SessionMoved {
        session: SessionId,
        /// Its owner now.
        generation: Generation,
    },
    /// Everything that was committed anywhere when this barrier was asked for is applied here. The same holds for
    /// earlier ones.
    BarrierPassed(u64),
    /// A command that was applied in steps is complete. The znodes that it changed can be read again.
    Settled,
    /// A snapshot is about to replace the state. All clients with a session, or waiting for one, are to be
    /// disconnected.
    SnapshotInstalled,
    /// The snapshot has replaced the state. Read-only sessions that were opened since
    /// [`SnapshotInstalled`](Self::SnapshotInstalled) are to be closed: they saw the old state, and missed the events
    /// in between.
    StateReplaced,
    /// The program that a session belongs to has started again. The session is to end, unless it has a connection.
    ProgramStarted {
        /// The session.
        session: SessionId,
        /// Its generation.
        generation: Generation,
    },
    /// The session is over.
    SessionEnded {
        session: SessionId,
        cause: EndCause,
        /// zxid of its end.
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
    /// What happened, in order.
    pub items: Vec<Published>,
}

/// The queue from the replica to one frontend. It has no limit of its own. But each event needs a write, and the
/// frontends limit their requests in flight.
#[derive(Debug, Default)]
pub struct Inbox {
    waiting: AtomicBool,
    watching: AtomicBool,
    queue: Mutex<VecDeque<Publication>>,
}

impl Inbox {
    /// Adds a publication, while the state's write lock is held. Returns whether the frontend must be woken.
    pub fn push(&self, publication: Publication) -> bool {
        let mut queue = self.queue.lock();
        queue.push_back(publication);
        !self.waiting.swap(true, Ordering::Release)
    }

    /// Takes everything, while the state's read lock is held.
    pub(crate) fn take(&self) -> VecDeque<Publication> {
        if !self.waiting.load(Ordering::Acquire) {
            return VecDeque::new();
        }
        let mut queue = self.queue.lock();
        self.waiting.store(false, Ordering::Release);
        std::mem::take(&mut *queue)
    }

    /// Whether the frontend has any watch. Set under the state's read lock, read under its write lock: a change
    /// is published to every frontend that had a watch before it.
    pub fn is_watching(&self) -> bool {
        self.watching.load(Ordering::Relaxed)
    }

    pub(crate) fn set_watching(&self, watching: bool) {
        self.watching.store(watching, Ordering::Relaxed);
    }

    /// Whether something is waiting.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }
}
