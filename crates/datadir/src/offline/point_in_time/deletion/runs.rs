//! Finds the start of a recursive delete. Most clients delete children first, in many transactions.

use std::collections::HashMap;

use ostler_types::SessionId;

/// The longest pause within a recursive delete. Clients list the next znode's children in between.
const PAUSE_MS: i64 = 2_000;
/// Number of sessions from which ended runs are dropped.
const PRUNE_FROM: usize = 1_024;

/// Consecutive deletes of one session within a subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    /// The zxid of the first delete, or its log index if the outcomes are unknown.
    pub(super) first: i64,
    pub(super) first_ms: i64,
    /// Whether it may have begun before the examined part of the log.
    pub(super) is_open: bool,
}

/// The runs within one part of the log, which is examined oldest first.
#[derive(Default)]
pub(super) struct Runs {
    /// The time at which the part begins. `None` once no earlier delete can belong to a run.
    start_ms: Option<i64>,
    /// Each session's run, unless another write has ended it, and the time of its last write.
    sessions: HashMap<SessionId, (Option<Run>, i64)>,
    prune_at: usize,
}

impl Runs {
    pub(super) fn from(start_ms: i64) -> Runs {
        Runs { start_ms: Some(start_ms), ..Runs::default() }
    }

    /// Adds a delete, and returns the run to which it belongs.
    pub(super) fn delete(&mut self, session: SessionId, position: i64, time_ms: i64) -> Run {
        let recent = self.sessions.get(&session).filter(|(_, last_ms)| time_ms - last_ms <= PAUSE_MS);
        let is_open =
            recent.is_none() && self.start_ms.is_some_and(|start_ms| time_ms - start_ms <= PAUSE_MS);
        let run =
            recent.and_then(|(run, _)| *run).unwrap_or(Run { first: position, first_ms: time_ms, is_open });
        self.note(session, Some(run), time_ms);
        run
    }

    /// Adds another write within the subtree, which ends the session's run.
    pub(super) fn write(&mut self, session: SessionId, time_ms: i64) {
        self.note(session, None, time_ms);
    }

    /// Ends all runs, because the znode in question was created. An earlier state would lack it.
    pub(super) fn end_all(&mut self) {
        *self = Runs::default();
    }

    /// Extends an open run of the following part by its beginning in this one.
    pub(super) fn extend(&self, session: SessionId, run: Run) -> Run {
        match self.sessions.get(&session).filter(|(_, last_ms)| run.first_ms - last_ms <= PAUSE_MS) {
            Some((earlier, _)) => earlier.unwrap_or(Run { is_open: false, ..run }),
            None => Run {
                is_open: self.start_ms.is_some_and(|start_ms| run.first_ms - start_ms <= PAUSE_MS),
                ..run
            },
        }
    }

    fn note(&mut self, session: SessionId, run: Option<Run>, time_ms: i64) {
        if self.sessions.len() >= self.prune_at.max(PRUNE_FROM) {
            self.sessions.retain(|_, (_, last_ms)| time_ms - *last_ms <= PAUSE_MS);
            self.prune_at = 2 * self.sessions.len();
        }
        self.sessions.insert(session, (run, time_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(1);

    #[test]
    fn a_pause_or_another_write_of_the_same_session_ends_a_run() {
        let mut runs = Runs::from(0);
        assert_eq!(runs.delete(SESSION, 1, 10), Run { first: 1, first_ms: 10, is_open: true });
        runs.write(SessionId(2), 20);
        assert_eq!(runs.delete(SESSION, 3, 30).first, 1);
        runs.write(SESSION, 40);
        assert_eq!(runs.delete(SESSION, 5, 50), Run { first: 5, first_ms: 50, is_open: false });
        assert_eq!(runs.delete(SESSION, 6, 51 + PAUSE_MS).first, 6);
        runs.end_all();
        assert_eq!(runs.delete(SESSION, 7, 52 + PAUSE_MS).first, 7);
    }

    #[test]
    fn a_run_continues_across_parts() {
        let later = Run { first: 9, first_ms: 10_000, is_open: true };
        let mut earlier = Runs::from(0);
        assert_eq!(earlier.extend(SESSION, later), Run { is_open: false, ..later });
        assert_eq!(Runs::from(9_990).extend(SESSION, later), later, "a short part decides nothing");
        let run = earlier.delete(SESSION, 7, 9_000);
        assert_eq!(earlier.extend(SESSION, later), run);
    }
}
