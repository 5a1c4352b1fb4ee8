//! The exchange between a program and the simulator: the program's notes for the judges, and the simulator's orders.

use std::sync::Arc;

use ostler_client::{Error, Metrics, SessionId, Stat, State, Status, Succession, WatchEnded, WatchedEvent};
use parking_lot::Mutex;

use crate::Random;
use crate::client::Mark;

/// Marks of one process have connections below that of the next.
const CLIENTS_OF_A_PROCESS: u32 = 10_000;

/// A request of a program.
#[derive(Debug)]
pub(crate) enum Asked {
    /// A write of this mark.
    Write(Mark),
    /// The same through the fence of the lock.
    FencedWrite(Mark),
    /// The end of a znode; of this one if nobody else deletes it, or creates another in its place.
    Delete { own: Option<String> },
    /// Something that changes nothing. The mark gives its place among the writes.
    Read(Mark),
    /// The end of its session, which is or was this one if there is any.
    Close { session: Option<SessionId> },
}

impl Asked {
    /// The mark that it writes.
    pub(crate) fn mark(&self) -> Option<Mark> {
        match self {
            Asked::Write(mark) | Asked::FencedWrite(mark) => Some(*mark),
            Asked::Delete { .. } | Asked::Read(_) | Asked::Close { .. } => None,
        }
    }
}

/// The answer to a request of a program.
#[derive(Debug)]
pub(crate) enum Answer {
    /// Its write is this transaction.
    Wrote(i64),
    /// A znode, with its data if they were asked for.
    Znode { path: String, data: Option<Vec<u8>>, stat: Stat },
    /// Something that has no content.
    Done,
}

/// The kind of event that a watch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Data that change, or the end of the znode.
    Data,
    /// The znode, which is not there.
    Creation,
    /// Children that come or go, or the end of the znode.
    Children,
    /// Everything below, from now on.
    Below,
}

/// Something that a program has been told. Paths are the servers'.
#[derive(Debug)]
pub(crate) enum Note {
    /// The program begins with a new client. With `asks`, the client asks for the outcome of lost writes.
    Begins { asks: bool },
    /// The state of its client, each time it is published.
    Status(Box<Status>),
    /// Another session has taken the place of one that ended.
    Succeeded(Box<Succession>),
    /// An ephemeral is registered, to be created again by each successor.
    Registered(String),
    /// The program ends its session.
    Closes,
    /// The answer to a request. `overtakes` says that one submitted before it still waits, and `losses` how many connections
    /// were lost since it was submitted.
    Answered { asked: Asked, answer: Result<Answer, Error>, overtakes: bool, losses: u64 },
    /// A watch is set. Transactions up to `since` do not fire it.
    Watches { id: u64, wait: Wait, path: String, since: i64 },
    /// A watch reports an event.
    Event { id: u64, event: WatchedEvent },
    /// A watch reports that events may be missing.
    Missed { id: u64 },
    /// After that the program has read everything again, as of `zxid`.
    CaughtUp { id: u64, zxid: i64 },
    /// The program has dropped the watch.
    Unwatched { id: u64 },
    /// A watch reports its end.
    WatchEnded { id: u64, end: WatchEnded },
    /// The program holds the lock.
    Holds { token: i64 },
    /// It does not, or will not believe so from here on.
    LetsGo,
}

#[derive(Debug)]
struct Papers {
    notes: Vec<Note>,
    seed: u64,
    mark: Mark,
    watches: u64,
    /// The newest transaction that an answer has shown.
    shown: i64,
    /// How often the client has said that it is out of touch, and whether it is.
    losses: u64,
    is_lost: bool,
    busy: usize,
    is_quiet: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Desk(Arc<Mutex<Papers>>);

/// Something that is to be done before the program is idle.
#[derive(Debug)]
pub(super) struct Busy(Desk);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.lock().busy -= 1;
    }
}

impl Desk {
    /// An empty desk for this process of `client`.
    pub(super) fn new(client: usize, process: u32, seed: u64) -> Desk {
        let mark = Mark { client, connection: process * CLIENTS_OF_A_PROCESS, number: 0 };
        let papers = Papers {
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
        Desk(Arc::new(Mutex::new(papers)))
    }

    pub(super) fn note(&self, note: Note) {
        let mut papers = self.0.lock();
        if let Note::Answered { answer: Ok(Answer::Wrote(zxid)), .. } = note {
            papers.shown = papers.shown.max(zxid);
        }
        papers.notes.push(note);
    }

    /// Later reads show everything up to this transaction.
    pub(super) fn shown(&self) -> i64 {
        self.0.lock().shown
    }

    /// How many connections were lost so far.
    pub(super) fn losses(&self) -> u64 {
        self.0.lock().losses
    }

    pub(super) fn take_notes(&self) -> Vec<Note> {
        std::mem::take(&mut self.0.lock().notes)
    }

    /// The program begins anew with another client.
    pub(super) fn next_client(&self, asks: bool) {
        let mut papers = self.0.lock();
        papers.mark = Mark { connection: papers.mark.connection + 1, number: 0, ..papers.mark };
        papers.notes.push(Note::Begins { asks });
    }

    /// The mark of the request that is submitted next.
    pub(super) fn next_mark(&self) -> Mark {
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

    /// Whether nothing waits for an answer.
    pub(super) fn is_idle(&self) -> bool {
        self.0.lock().busy == 0
    }

    /// From now on the program begins nothing, or begins again.
    pub(super) fn be_quiet(&self, is_quiet: bool) {
        self.0.lock().is_quiet = is_quiet;
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.0.lock().is_quiet
    }

    /// Another source of chance each time.
    pub(super) fn random(&self) -> Random {
        let mut papers = self.0.lock();
        papers.seed = papers.seed.wrapping_add(1);
        Random::new(papers.seed)
    }
}

impl Metrics for Desk {
    fn status(&self, status: &Status) {
        // It is published anew when an attempt fails.
        let is_lost = status.state == State::Disconnected;
        let mut papers = self.0.lock();
        let was_lost = std::mem::replace(&mut papers.is_lost, is_lost);
        papers.losses += u64::from(is_lost && !was_lost);
        drop(papers);
        self.note(Note::Status(Box::new(status.clone())));
    }
}
