//! What only the leader does: end silent sessions and remove idle znodes.

use ostler_tree::{Command, Moment, Settings, State};
use ostler_types::threshold::scaled;
use ostler_types::{SessionId, Slot};

use crate::Millis;
use crate::batch::BatchBuilder;
use crate::cleaner::{Cleaner, CleanerSettings};
use crate::command::CommandBuffer;
use crate::expiry::{Expiry, ExpirySettings};

/// A term of office. It begins when the first entry of the term is applied, so that everything before it is known.
/// Commands that it has not proposed at its end are dropped: the next leader makes its own.
pub(crate) struct Leader {
    pub(crate) expiry: Expiry,
    /// The first session that `expiry` has not been told of.
    next_session: Option<SessionId>,
    cleaner: Cleaner,
    /// The leader's own commands.
    own: CommandBuffer,
}

/// Most sessions that the expiry is told of in a turn: a fraction of a millisecond. A million at once would take almost as long
/// as the other servers wait before they elect another leader.
const SESSIONS_PER_TURN: usize = 1024;

impl Leader {
    /// Takes office. If the replicated settings differ from this server's, the first command changes them.
    pub(crate) fn new(
        server: Slot,
        settings: &Settings,
        cleaner: CleanerSettings,
        expiry: &ExpirySettings,
        state: &State,
        now: Millis,
    ) -> Leader {
        let expiry = Expiry::new(server, expiry, now);
        let next_session = state.sessions().next().map(|(session, _)| session);
        let mut own = CommandBuffer::default();
        if state.settings() != settings {
            own.push_command(&Command::Configure(*settings));
        }
        let mut leader = Leader { expiry, next_session, cleaner: Cleaner::new(cleaner, now), own };
        leader.tell_sessions(state, now);
        leader
    }

    /// Tells the expiry of more sessions from before this term. They count as heard now.
    fn tell_sessions(&mut self, state: &State, now: Millis) {
        let Some(next) = self.next_session else { return };
        let mut rows = state.sessions_from(next);
        for (session, row) in rows.by_ref().take(scaled(SESSIONS_PER_TURN)) {
            self.expiry.add(session, row.generation, row.timeout_ms, row.server, now);
        }
        self.next_session = rows.next().map(|(session, _)| session);
        self.expiry.grant_all(now);
    }

    /// Does what is due. `time` is the stamp of the next entry. Ends of sessions are decided only when they can be
    /// proposed, so that a client that is heard meanwhile keeps its session.
    pub(crate) fn tick(
        &mut self,
        state: &parking_lot::RwLock<State>,
        may_propose: bool,
        now: Millis,
        time: Moment,
    ) {
        if self.next_session.is_some() {
            self.tell_sessions(&state.read(), now);
        }
        if !may_propose {
            return;
        }
        self.expiry.propose_due(now, time.time_ms, &mut self.own);
        if self.cleaner.next_deadline().is_some_and(|at| at <= now) {
            self.cleaner.propose_due(now, time, &state.read(), &mut self.own);
        }
    }

    /// When [`tick`](Self::tick) has something to do next.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        let at_once = self.next_session.map(|_| 0);
        [at_once, self.expiry.next_deadline(), self.cleaner.next_deadline()].into_iter().flatten().min()
    }

    /// Ends a session on an operator's behalf.
    pub(crate) fn kill(&mut self, session: SessionId, now: Millis, wall_ms: i64) {
        self.expiry.kill(session, now, wall_ms, &mut self.own);
    }

    /// Proposes a command of the leader's own.
    pub(crate) fn propose(&mut self, command: &Command<'_>) {
        self.own.push_command(command);
    }

    /// Adds the leader's own commands to the batch.
    pub(crate) fn collect_own(&mut self, batch: &mut BatchBuilder) {
        if !self.own.is_empty() {
            batch.append(&self.own.take_bytes());
            // As a second round they keep further sessions from being ended while the disk stands still.
            batch.hurry();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ostler_tree::Outcome;
    use ostler_types::{Generation, LogIndex, Term};

    #[test]
    fn who_is_heard_while_the_disk_is_busy_keeps_its_session() {
        let state = parking_lot::RwLock::new(State::with_index_seed(7));
        let (cleaner, expiry) = (CleanerSettings::default(), ExpirySettings::default());
        let mut leader = Leader::new(Slot(1), &Settings::default(), cleaner, &expiry, &state.read(), 0);
        leader.own.take_bytes();
        leader.expiry.add(SessionId(5), Generation(1), 1_000, Slot(1), 0);
        let turn = |leader: &mut Leader, now, may_propose| {
            leader.expiry.reported(Slot(1), now, now);
            leader.expiry.confirmed(now);
            leader.tick(&state, may_propose, now, Moment { time_ms: 0, witnessed_ms: 0 });
            !leader.own.is_empty()
        };
        for now in (0..3_000).step_by(50) {
            assert!(!turn(&mut leader, now, now < 1_000), "{now}");
        }
        leader.expiry.touch(SessionId(5), 2_990);
        for now in (3_000..3_950).step_by(50) {
            assert!(!turn(&mut leader, now, true), "{now}");
        }
        assert!(turn(&mut leader, 4_000, true));
    }

    #[test]
    fn of_many_sessions_a_new_leader_learns_little_by_little_and_none_ends_early() {
        const SESSIONS: usize = 2 * SESSIONS_PER_TURN + 1;
        let mut state = State::with_index_seed(7);
        state.begin_entry(Term(1), LogIndex(1), 0);
        state.apply(&Command::RegisterBoot { server: Slot(1), boot: 1, nonce: 0 }, None);
        for number in 1..=SESSIONS as u64 {
            let secret_hash = [0; 32];
            let create =
                Command::CreateSession { server: Slot(1), boot: 1, number, timeout_ms: 1_000, secret_hash };
            assert!(matches!(state.apply(&create, None), Outcome::SessionCreated { .. }));
        }
        let first = state.sessions().next().unwrap().0;
        let last = state.sessions().last().unwrap().0;
        let (cleaner, expiry) = (CleanerSettings::default(), ExpirySettings::default());
        let mut leader = Leader::new(Slot(1), state.settings(), cleaner, &expiry, &state, 0);
        let state = parking_lot::RwLock::new(state);
        let time = Moment { time_ms: 0, witnessed_ms: 0 };
        assert_eq!(leader.expiry.silent_ms(last, 0), None);
        assert_eq!(leader.next_deadline(), Some(0));
        for now in [10, 20] {
            leader.tick(&state, true, now, time);
        }
        assert_eq!(
            (leader.expiry.silent_ms(first, 20), leader.expiry.silent_ms(last, 20)),
            (Some(20), Some(0))
        );
        assert!(leader.next_deadline() > Some(0));
        // All have a timeout and a third from when the last was told.
        let ends = leader.expiry.deadlines(20);
        assert_eq!((ends.len(), ends[0].0), (SESSIONS, 1_353));
    }
}
