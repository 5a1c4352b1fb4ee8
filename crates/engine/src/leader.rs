//! Tasks that only the leader runs: session expiry and the cleaner.

use ostler_fairness::{Run, SessionWork, Tickets};
use ostler_tree::{Command, Moment, Settings, State};
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{NodeId, SessionId, Slot};

use crate::batch::BatchBuilder;
use crate::cleaner::{Cleaner, CleanerSettings};
use crate::command::{CommandBuffer, session_taken_by, split_commands};
use crate::evidence::Findings;
use crate::expiry::{Expiry, ExpirySettings};
use crate::silence::{DetachedSession, Silences};

/// State of the leader's tasks in one term. Created when the first entry of the term is applied, so that all earlier
/// entries are applied too. Unproposed commands are dropped at the end of the term, and the next leader generates its
/// own.
pub(crate) struct Leader {
    pub(crate) expiry: Expiry,
    /// The first inherited session that `expiry` does not track yet.
    next_session: Option<SessionId>,
    cleaner: Cleaner,
    /// The expiries that were decided and are not scheduled yet.
    expiries: CommandBuffer,
    /// The leader's other commands.
    own: CommandBuffer,
}

/// The stream of the expiries in the schedule.
pub(crate) const EXPIRIES: u64 = SessionWork::Expire.stream(Slot::NONE);
/// Maximum number of inherited sessions loaded per iteration, which takes a fraction of a millisecond. Loading a
/// million at once would take almost an election timeout.
const SESSIONS_PER_ITERATION: usize = 1024;

impl Leader {
    /// Starts a term as leader. If the replicated settings differ from this server's, the first command changes them.
    pub(crate) fn new(
        server: Slot,
        settings: &Settings,
        cleaner: CleanerSettings,
        expiry: &ExpirySettings,
        state: &State,
        now: MonoTime,
    ) -> Leader {
        let expiry = Expiry::new(server, expiry, now);
        let next_session = state.sessions().next().map(|(session, _)| session);
        let mut own = CommandBuffer::default();
        if state.settings() != settings {
            own.push_command(&Command::Configure(*settings));
        }
        let (cleaner, expiries) = (Cleaner::new(cleaner, now), CommandBuffer::default());
        let mut leader = Leader { expiry, next_session, cleaner, expiries, own };
        leader.load_sessions(state, now);
        leader
    }

    /// Loads the next inherited sessions into `expiry`.
    fn load_sessions(&mut self, state: &State, now: MonoTime) {
        let Some(next) = self.next_session else { return };
        let mut rows = state.sessions_from(next);
        for (session, row) in rows.by_ref().take(scaled(SESSIONS_PER_ITERATION)) {
            self.expiry.inherit(session, row.generation, row.timeout_ms, row.server, now);
        }
        self.next_session = rows.next().map(|(session, _)| session);
    }

    /// Loads a session ahead of its turn.
    fn load_session(&mut self, state: &State, session: SessionId, now: MonoTime) {
        if self.next_session.is_some()
            && let Some(row) = state.session(session)
        {
            self.expiry.inherit(session, row.generation, row.timeout_ms, row.server, now);
        }
    }

    /// Records the measurements of `node`, which is `server`.
    pub(crate) fn record_silences(
        &mut self,
        state: &State,
        node: NodeId,
        server: Slot,
        silences: &Silences,
        now: MonoTime,
    ) {
        silences.sessions.iter().for_each(|silent| self.load_session(state, silent.session, now));
        self.expiry.record_silences(node, server, silences, now);
    }

    pub(crate) fn record_detached(&mut self, state: &State, sessions: &[DetachedSession], now: MonoTime) {
        for &detached in sessions {
            self.load_session(state, detached.session, now);
            self.expiry.record_detached(detached, now);
        }
    }

    /// Runs the tasks that are due. `time` is the timestamp of the next entry. Expiries are decided only when they can
    /// be proposed, so that a client that is heard meanwhile keeps its session.
    pub(crate) fn tick(
        &mut self,
        state: &parking_lot::RwLock<State>,
        findings: Option<&Findings>,
        may_propose: bool,
        now: MonoTime,
        time: Moment,
    ) {
        if self.next_session.is_some() {
            self.load_sessions(&state.read(), now);
        }
        if !may_propose {
            return;
        }
        self.expiry.propose_due(now, time.time_ms, findings, &mut self.expiries);
        if self.cleaner.next_deadline().is_some_and(|at| at <= now) {
            self.cleaner.propose_due(now, time, &state.read(), &mut self.own);
        }
    }

    /// Returns the time at which [`tick`](Self::tick) next has work.
    pub(crate) fn next_deadline(&self) -> Option<MonoTime> {
        let at_once = self.next_session.map(|_| MonoTime::ZERO);
        [at_once, self.expiry.next_deadline(), self.cleaner.next_deadline()].into_iter().flatten().min()
    }

    /// Kills a session on an operator's request.
    pub(crate) fn kill(&mut self, session: SessionId, now: MonoTime, wall_ms: i64) {
        self.expiry.kill(session, now, wall_ms, &mut self.own);
    }

    /// Queues a command generated by the leader.
    pub(crate) fn propose(&mut self, command: &Command<'_>) {
        self.own.push_command(command);
    }

    /// Takes the expiries for the schedule.
    pub(crate) fn take_expiries(&mut self, state: &parking_lot::RwLock<State>) -> Vec<Run> {
        if self.expiries.is_empty() {
            return Vec::new();
        }
        let (commands, state, mut tickets, mut at) =
            (self.expiries.take_bytes(), state.read(), Tickets::default(), 0);
        for command in split_commands(&commands) {
            let ephemerals = session_taken_by(command).map_or(0, |session| state.ephemeral_count_of(session));
            tickets.add(at..at + command.len(), SessionWork::Expire.ticket(EXPIRIES, ephemerals));
            at += command.len();
        }
        tickets.runs(&commands).collect()
    }

    /// Adds the leader's other commands to the batch.
    pub(crate) fn collect_own(&mut self, batch: &mut BatchBuilder) {
        if !self.own.is_empty() {
            batch.append(&self.own.take_bytes());
            batch.mark_urgent();
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::Millis;

    use super::*;
    use crate::SilentSession;
    use ostler_tree::Outcome;
    use ostler_types::{Generation, LogIndex, Term};

    #[test]
    fn a_session_heard_while_the_disk_is_busy_survives() {
        let state = parking_lot::RwLock::new(State::with_index_seed(7));
        let (cleaner, expiry) = (CleanerSettings::default(), ExpirySettings::default());
        let mut leader =
            Leader::new(Slot(1), &Settings::default(), cleaner, &expiry, &state.read(), MonoTime::ZERO);
        leader.own.take_bytes();
        leader.expiry.add(SessionId(5), Generation(1), 1_000, Slot(1), MonoTime::ZERO);
        let turn = |leader: &mut Leader, now, may_propose| {
            leader.expiry.reported(Slot(1), now, now);
            leader.expiry.confirmed(now);
            leader.tick(&state, None, may_propose, now, Moment { time_ms: 0, witnessed_ms: 0 });
            !leader.expiries.is_empty()
        };
        for now in (0..3_000).step_by(50) {
            assert!(!turn(&mut leader, MonoTime(now), now < 1_000), "{now}");
        }
        leader.expiry.touch(SessionId(5), MonoTime(2_990));
        for now in (3_000..3_950).step_by(50) {
            assert!(!turn(&mut leader, MonoTime(now), true), "{now}");
        }
        assert!(turn(&mut leader, MonoTime(4_000), true));
    }

    #[test]
    fn a_new_leader_loads_sessions_incrementally_and_none_expires_early() {
        const SESSIONS: usize = 2 * SESSIONS_PER_ITERATION + 1;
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
        let mut leader = Leader::new(Slot(1), state.settings(), cleaner, &expiry, &state, MonoTime::ZERO);
        let state = parking_lot::RwLock::new(state);
        let time = Moment { time_ms: 0, witnessed_ms: 0 };
        assert_eq!(leader.expiry.silent_ms(last, MonoTime::ZERO), None);
        assert_eq!(leader.next_deadline(), Some(MonoTime::ZERO));
        let silent = SilentSession {
            session: last,
            generation: Generation(1),
            silent: Millis(500),
            had_outage: false,
        };
        let mut told = Leader::new(
            Slot(1),
            &Settings::default(),
            CleanerSettings::default(),
            &expiry,
            &state.read(),
            MonoTime(900),
        );
        let silences = Silences { sessions: vec![silent], ..Silences::default() };
        told.record_silences(&state.read(), NodeId(1), Slot(1), &silences, MonoTime(900));
        assert_eq!(told.expiry.silent_ms(last, MonoTime(900)), Some(Millis(500)), "loaded ahead of its turn");
        for now in [10, 20] {
            leader.tick(&state, None, true, MonoTime(now), time);
        }
        assert_eq!(
            (leader.expiry.silent_ms(first, MonoTime(20)), leader.expiry.silent_ms(last, MonoTime(20))),
            (Some(Millis(20)), Some(Millis::ZERO))
        );
        assert!(leader.next_deadline() > Some(MonoTime::ZERO));
        // Their server has not reported, so each gets 4/3 of its timeout from the time when it was loaded.
        let ends = leader.expiry.deadlines(MonoTime(20));
        assert_eq!(
            (ends.len(), ends[0].0, ends[SESSIONS - 1].0),
            (SESSIONS, MonoTime(1_333), MonoTime(1_353))
        );
    }
}
