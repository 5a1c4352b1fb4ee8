//! Examines one part of the past: the change history of the live state, or that of a replayed one.

use ostler_tree::{Author, ChangeKind, State};
use ostler_types::{EventType, SessionId, Zxid};

use super::runs::{Run, Runs};
use super::{Deletion, Question, Source};

/// Number of changes that are examined under one acquisition of the state's lock, which takes well under a millisecond.
const CHANGES_AT_ONCE: usize = 4_096;

pub(super) struct Part<'q> {
    question: &'q Question,
    source: Source,
    /// The part has every change after this zxid, up to `done`.
    pub(super) floor: Zxid,
    pub(super) floor_ms: i64,
    pub(super) done: Zxid,
    /// Number of examined changes of the transaction after `done`.
    skipped: usize,
    pub(super) runs: Runs,
    /// The last deletion so far.
    pub(super) found: Option<(Deletion, Run)>,
    /// The run of the last deletion of the znode to restore, and its session.
    pub(super) top: Option<(Option<SessionId>, Run)>,
}

impl<'q> Part<'q> {
    pub(super) fn new(question: &'q Question, source: Source, floor: Zxid, floor_ms: i64) -> Part<'q> {
        Part {
            question,
            source,
            floor,
            floor_ms,
            done: floor,
            skipped: 0,
            runs: Runs::from(floor_ms),
            found: None,
            top: None,
        }
    }

    /// Continues after `zxid`, although the changes up to it have not been examined.
    pub(super) fn skip_to(&mut self, zxid: Zxid) {
        (self.done, self.skipped) = (zxid, 0);
    }

    /// Examines some of the changes up to `through`, and returns whether more remain. If the history has dropped the next ones,
    /// the part begins again at its floor.
    pub(super) fn advance(&mut self, state: &State, through: Zxid) -> bool {
        if state.history_floor() > self.done {
            let floor_ms = state.history_oldest_ms().unwrap_or(state.time_ms());
            *self = Part::new(self.question, self.source, state.history_floor(), floor_ms);
        }
        let mut left = CHANGES_AT_ONCE;
        for transaction in state.history(self.done, through.max(self.done)) {
            let (zxid, time_ms) = (transaction.zxid, transaction.time_ms);
            let session = match *transaction.author {
                Author::Request(session, _) => Some(session),
                _ => None,
            };
            while self.skipped < transaction.changes().len() {
                if left == 0 {
                    return true;
                }
                let change = transaction.change(self.skipped);
                (left, self.skipped) = (left - 1, self.skipped + 1);
                if !self.question.is_within(change.path) {
                    continue;
                }
                let is_target = change.path == self.question.path;
                match (change.kind, session) {
                    (ChangeKind::Event(EventType::NodeChildrenChanged), _) => {}
                    (ChangeKind::Event(EventType::NodeCreated), _) if is_target => self.runs.end_all(),
                    (ChangeKind::Event(EventType::NodeDeleted), _) => {
                        let alone = Run { first: zxid.0, first_ms: time_ms, is_open: false };
                        let run = session.map_or(alone, |session| self.runs.delete(session, zxid.0, time_ms));
                        if change.path == self.question.top {
                            self.top = Some((session, run));
                        }
                        if is_target {
                            let (author, is_ephemeral) = (transaction.author.clone(), change.is_ephemeral);
                            let deletion =
                                Deletion { zxid, time_ms, author, is_ephemeral, source: self.source };
                            self.found = Some((deletion, if is_ephemeral { alone } else { run }));
                        }
                    }
                    (_, Some(session)) => self.runs.write(session, time_ms),
                    (_, None) => {}
                }
            }
            (self.done, self.skipped) = (zxid, 0);
        }
        self.done = self.done.max(through);
        false
    }
}
