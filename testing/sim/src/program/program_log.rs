//! State shared between a program and the simulator: the program's notes for the checkers, and the simulator's
//! commands.

use std::sync::Arc;

use ostler_client::{Error, Metrics, SessionId, Stat, State, Status, Succession, WatchEnded, WatchedEvent};
use parking_lot::Mutex;

use crate::Random;
use crate::client::RequestTag;

/// Range of connection numbers that each process of a program uses in its request tags.
const CLIENTS_OF_A_PROCESS: u32 = 10_000;

/// A request of a program.
#[derive(Debug)]
pub(crate) enum ProgramRequest {
    /// A write with this tag.
    Write(RequestTag),
    /// A write with this tag, fenced by the lock.
    FencedWrite(RequestTag),
    /// A delete. `own` is the path if no other client deletes or recreates the znode.
    Delete { own: Option<String> },
    /// A read. The tag gives its position among the writes.
    Read(RequestTag),
    /// A close of the current or last session, if there is one.
    Close { session: Option<SessionId> },
}

impl ProgramRequest {
    /// Returns the tag that the request writes.
    pub(crate) fn mark(&self) -> Option<RequestTag> {
        match self {
            ProgramRequest::Write(mark) | ProgramRequest::FencedWrite(mark) => Some(*mark),
            ProgramRequest::Delete { .. } | ProgramRequest::Read(_) | ProgramRequest::Close { .. } => None,
        }
    }
}

/// The response to a program's request.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The zxid of a write.
    Wrote(i64),
    /// A znode, with its data if requested.
    Znode { path: String, data: Option<Vec<u8>>, stat: Stat },
    /// An empty response.
    Done,
}

/// The kind of event that a watch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// A data change or the deletion of the znode.
    Data,
    /// The creation of the znode.
    Creation,
    /// A change of the children or the deletion of the znode.
    Children,
    /// All future changes in the subtree.
    Below,
}

/// An observation of a program. Paths include the chroot.
#[derive(Debug)]
pub(crate) enum Note {
    /// The program starts a new client. With `asks`, the client queries the outcomes of writes in doubt.
    Begins { asks: bool },
    /// The state of its client, each time it is published.
    Status(Box<Status>),
    /// A new session has replaced one that ended.
    Succeeded(Box<Succession>),
    /// An ephemeral is registered, to be created again by each successor.
    Registered(String),
    /// The program closes its session.
    Closes,
    /// The response to a request. `overtakes` is set if an earlier request is still pending, and `losses` counts the
    /// connections lost since the request was submitted.
    Answered { asked: ProgramRequest, answer: Result<Answer, Error>, overtakes: bool, losses: u64 },
    /// A watch is set. Transactions up to `since` do not fire it.
    Watches { id: u64, wait: Wait, path: String, since: i64 },
    /// A watch reports an event.
    Event { id: u64, event: WatchedEvent },
    /// A watch reports that events may be missing.
    Missed { id: u64 },
    /// After missed events, the program has reread everything as of `zxid`.
    CaughtUp { id: u64, zxid: i64 },
    /// The program has dropped the watch.
    Unwatched { id: u64 },
    /// A watch reports its end.
    WatchEnded { id: u64, end: WatchEnded },
    /// The program holds the lock.
    Holds { token: i64 },
    /// The program no longer considers itself the lock holder.
    LetsGo,
}

#[derive(Debug)]
struct LogState {
    notes: Vec<Note>,
    seed: u64,
    mark: RequestTag,
    watches: u64,
    /// The highest zxid in any response.
    shown: i64,
    /// Number of disconnects that the client has reported, and whether it is disconnected now.
    losses: u64,
    is_lost: bool,
    busy: usize,
    is_quiet: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ProgramLog(Arc<Mutex<LogState>>);

/// Guard that keeps the program from counting as idle.
#[derive(Debug)]
pub(super) struct Busy(ProgramLog);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.lock().busy -= 1;
    }
}

impl ProgramLog {
    /// Creates the shared state for this process of `client`.
    pub(super) fn new(client: usize, process: u32, seed: u64) -> ProgramLog {
        let mark = RequestTag { client, connection: process * CLIENTS_OF_A_PROCESS, number: 0 };
        let papers = LogState {
            notes: Vec::new(),
            seed,
            mark,
            watches: 0,
            shown: 0,
            losses: 0,
            is_lost: false,
            busy: 0,
            is_quiet: false,
        };
        ProgramLog(Arc::new(Mutex::new(papers)))
    }

    pub(super) fn note(&self, note: Note) {
        let mut papers = self.0.lock();
        if let Note::Answered { answer: Ok(Answer::Wrote(zxid)), .. } = note {
            papers.shown = papers.shown.max(zxid);
        }
        papers.notes.push(note);
    }

    /// Returns the zxid that all later reads must reflect.
    pub(super) fn shown(&self) -> i64 {
        self.0.lock().shown
    }

    /// Returns the number of connections lost so far.
    pub(super) fn losses(&self) -> u64 {
        self.0.lock().losses
    }

    pub(super) fn take_notes(&self) -> Vec<Note> {
        std::mem::take(&mut self.0.lock().notes)
    }

    /// Records that the program starts a new client.
    pub(super) fn next_client(&self, asks: bool) {
        let mut papers = self.0.lock();
        papers.mark = RequestTag { connection: papers.mark.connection + 1, number: 0, ..papers.mark };
        papers.notes.push(Note::Begins { asks });
    }

    /// Returns the tag for the next request.
    pub(super) fn next_mark(&self) -> RequestTag {
        let mut papers = self.0.lock();
        papers.mark.number += 1;
        papers.mark
    }

    pub(super) fn next_watch(&self) -> u64 {
        let mut papers = self.0.lock();
        papers.watches += 1;
        papers.watches
    }

    pub(super) fn busy(&self) -> Busy {
        self.0.lock().busy += 1;
        Busy(self.clone())
    }

    /// Returns whether no request is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.0.lock().busy == 0
    }

    /// Pauses or resumes the program's new requests.
    pub(super) fn be_quiet(&self, is_quiet: bool) {
        self.0.lock().is_quiet = is_quiet;
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.0.lock().is_quiet
    }

    /// Returns a new random generator.
    pub(super) fn random(&self) -> Random {
        let mut papers = self.0.lock();
        papers.seed = papers.seed.wrapping_add(1);
        Random::new(papers.seed)
    }
}

impl Metrics for ProgramLog {
    fn status(&self, status: &Status) {
        // The status is published again after each failed attempt.
        let is_lost = status.state == State::Disconnected;
        let mut papers = self.0.lock();
        let was_lost = std::mem::replace(&mut papers.is_lost, is_lost);
        papers.losses += u64::from(is_lost && !was_lost);
        drop(papers);
        self.note(Note::Status(Box::new(status.clone())));
    }
}
