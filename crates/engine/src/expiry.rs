//! Decides when a session has been silent for too long (invariant 8). Only the leader does.
//!
//! A late expiry is harmless, an early one is not. So silence counts only
//! * up to the time through which the session's server has processed its sockets. If that server's reports were
//!   interrupted, the timeout and a third count from its last report instead;
//! * up to the start of the last round in which a majority confirmed that this server leads; and
//! * while this server was running: time in which its loop stood still does not count for any session.
//!
//! That third is never less than the shortest serving lease.
//!
//! Sessions whose time is over end in the order of their deadlines, and no more in a second than the operator allows. A
//! session that has to wait is judged again when its turn comes.

mod alarm;
mod pace;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_tree::{Command, EndCause, EndCondition};
use ostler_types::threshold::scaled;
use ostler_types::{Generation, SessionId, Slot};

use crate::Millis;
use crate::command::CommandBuffer;
use crate::deadlines::Deadlines;
use crate::sender_clock::SenderClock;
use alarm::Alarm;
pub use alarm::ExpiryAlarm;
use pace::Pace;

/// A gap in the leader's loop longer than this is a stall: two ticks of 50 ms.
const STALL_MS: Millis = 100;
/// Stalls that are kept for reports that come late.
const STALLS_KEPT: usize = 16;
/// After a stall this long, clients have given up on their connections. They get time to reconnect.
const LONG_STALL_MS: Millis = 1_000;
/// Most ends of sessions proposed per round, so that other commands go in between.
const ROUND_EXPIRIES: usize = 128;
/// Most sessions looked at per round. Those that a new leader knows from before its term come due together.
const ROUND_LOOKS: usize = 1024;
/// A server that has not reported for this long is out of touch: five reports.
const INTERRUPTED_MS: Millis = 500;

/// How sessions expire while this server leads.
#[derive(Clone, Debug, Default)]
pub struct ExpirySettings {
    /// Most sessions that expire in a second (`ostler.sessionExpiriesPerSecond`); up to a twentieth of it, and always
    /// one, at once. `None` is no limit.
    pub per_second: Option<NonZeroU32>,
    /// Each session's deadline is later than necessary by up to this many percent of its timeout, always by the same
    /// for one session (`ostler.sessionTimeoutJitterPercent`). So sessions that fell silent together do not end
    /// together.
    pub jitter_percent: u32,
    /// There is an alarm when this many percent of all sessions, and at least 100, are about to expire
    /// (`ostler.sessionExpiryAlarmPercent`). 0 is never.
    pub alarm_percent: u32,
}

/// Sessions that end or may soon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryStatus {
    /// Sessions with less than a third of their timeout left.
    pub about_to_expire: usize,
    /// Sessions whose time is over and that wait for their turn.
    pub held_back: usize,
    /// Whether there is an alarm.
    pub is_alarm_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Again,
    Over,
}

#[derive(Debug)]
struct Liveness {
    timeout_ms: u32,
    generation: Generation,
    last_heard: Millis,
    /// Total of stalls when last heard.
    stalled_when_heard: Millis,
    /// The server that holds it.
    server: Slot,
    /// Its one place in the queue.
    queued: Millis,
    /// An end has been proposed.
    ending: bool,
    /// Whether it had less than a third of its timeout left at the last look, and has not been heard since.
    is_late: bool,
}

/// The state of a server's reports, in this server's time.
#[derive(Debug)]
struct Reports {
    /// Everything that had arrived there by then has been reported.
    heard_through: Millis,
    last: Millis,
    /// Until when reports were missing, last time they were.
    interrupted_until: Option<Millis>,
}

#[derive(Debug)]
pub(crate) struct Expiry {
    /// This server's slot.
    server: Slot,
    sessions: HashMap<SessionId, Liveness, FixedState>,
    /// When to look at which session.
    deadlines: Deadlines,
    /// Sessions whose time is over, by when it was.
    over: Deadlines,
    pace: Pace,
    jitter_percent: u32,
    alarm: Alarm,
    /// How many sessions are late.
    late: usize,
    reports: BTreeMap<Slot, Reports>,
    clocks: BTreeMap<Slot, SenderClock>,
    last_observed: Millis,
    stalled: Millis,
    /// The last stalls: when each began and when it was over.
    last_stalls: VecDeque<(Millis, Millis)>,
    /// Sessions not heard since then have a timeout and a third from then.
    grace_from: Option<Millis>,
    long_stall: Option<Millis>,
    /// Start of the last confirmed round.
    confirmed: Millis,
    /// Earliest deadline that waits for a later round of confirmation.
    unconfirmed: Option<Millis>,
    /// A server that is out of touch serves every session for so long, even if a third of its timeout is less.
    pub(crate) shortest_lease: Millis,
}

impl Expiry {
    /// For a server that has just begun to lead. All sessions get a timeout and a third from `now`.
    pub(crate) fn new(server: Slot, settings: &ExpirySettings, now: Millis) -> Self {
        Expiry {
            server,
            sessions: HashMap::default(),
            deadlines: Deadlines::default(),
            over: Deadlines::default(),
            pace: Pace::new(settings.per_second, now),
            jitter_percent: settings.jitter_percent,
            alarm: Alarm::new(settings.alarm_percent),
            late: 0,
            reports: BTreeMap::new(),
            clocks: BTreeMap::new(),
            last_observed: now,
            stalled: 0,
            last_stalls: VecDeque::new(),
            grace_from: Some(now),
            long_stall: None,
            confirmed: 0,
            unconfirmed: None,
            shortest_lease: 0,
        }
    }

    /// Sessions not heard since `now` get a timeout and a third from then.
    pub(crate) fn grant_all(&mut self, now: Millis) {
        self.grace_from = Some(now);
    }

    /// A session was created or attached. It counts as heard now.
    pub(crate) fn add(
        &mut self,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        server: Slot,
        now: Millis,
    ) {
        let queued = now + time_to_be_late(timeout_ms);
        let stalled_when_heard = self.stalled;
        self.deadlines.insert(queued, session);
        let before = self.sessions.insert(
            session,
            Liveness {
                timeout_ms,
                generation,
                last_heard: now,
                stalled_when_heard,
                server,
                queued,
                ending: false,
                is_late: false,
            },
        );
        self.late -= usize::from(before.is_some_and(|liveness| liveness.is_late));
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        let before = self.sessions.remove(&session);
        self.late -= usize::from(before.is_some_and(|liveness| liveness.is_late));
    }

    pub(crate) fn touch(&mut self, session: SessionId, at: Millis) {
        if let Some(liveness) = self.sessions.get_mut(&session)
            && liveness.last_heard < at
        {
            liveness.last_heard = at;
            // Reports from before a stall, or from its middle, often come after it.
            let later = self.last_stalls.iter().rev().take_while(|&&(_, over)| over > at);
            let since: Millis = later.map(|&(began, over)| over - began.max(at)).sum();
            liveness.stalled_when_heard = self.stalled - since;
            self.late -= usize::from(std::mem::take(&mut liveness.is_late));
        }
    }

    /// These sessions were heard so many milliseconds before `sent`.
    pub(crate) fn touch_all(&mut self, touches: Vec<(SessionId, u32)>, sent: Millis) {
        for (session, age_ms) in touches {
            self.touch(session, sent.saturating_sub(age_ms.into()));
        }
    }

    /// `server` has reported; everything that had arrived there by `heard_through` is counted.
    pub(crate) fn reported(&mut self, server: Slot, heard_through: Millis, now: Millis) {
        let reports = self.reports.entry(server).or_insert(Reports {
            heard_through,
            last: now,
            interrupted_until: None,
        });
        if now.saturating_sub(reports.last) > INTERRUPTED_MS {
            reports.interrupted_until = Some(now);
        }
        reports.last = now;
        // The new value counts even if it is smaller: the earlier one may have been dated too late.
        reports.heard_through = heard_through;
    }

    /// When a report of `server` was sent, which arrives now, by the clock it carries.
    pub(crate) fn sent_at(&mut self, server: Slot, clock: Millis, now: Millis) -> Millis {
        self.clocks.entry(server).or_insert_with(|| SenderClock::new(clock, now)).sent_at(clock, now)
    }

    /// Reports of `server` may have been lost until now.
    pub(crate) fn interrupted(&mut self, server: Slot, now: Millis) {
        if let Some(reports) = self.reports.get_mut(&server) {
            reports.interrupted_until = Some(now);
        }
    }

    pub(crate) fn silent_ms(&self, session: SessionId, now: Millis) -> Option<u64> {
        Some(now.saturating_sub(self.sessions.get(&session)?.last_heard))
    }

    /// Stalls since `session` was last heard.
    pub(crate) fn stalled_ms_of(&self, session: SessionId) -> Option<u64> {
        Some(self.stalled - self.sessions.get(&session)?.stalled_when_heard)
    }

    /// The loop runs. A gap since the last call is a stall.
    pub(crate) fn observe(&mut self, now: Millis) {
        let gap = now.saturating_sub(self.last_observed);
        self.last_observed = now;
        if gap > STALL_MS {
            if self.last_stalls.len() == STALLS_KEPT {
                self.last_stalls.pop_front();
            }
            self.last_stalls.push_back((now - gap, now));
            self.stalled += gap;
            // Reports that came meanwhile are still unread.
            for reports in self.reports.values_mut() {
                reports.last += gap;
            }
        }
        if gap > LONG_STALL_MS {
            self.grant_all(now);
            self.long_stall = Some(gap);
        }
    }

    pub(crate) fn stalled_ms(&self) -> u64 {
        self.stalled
    }

    /// Takes the last long stall.
    pub(crate) fn take_long_stall(&mut self) -> Option<Millis> {
        self.long_stall.take()
    }

    /// A majority has confirmed, in a round begun at `started`, that this server leads.
    pub(crate) fn confirmed(&mut self, started: Millis) {
        self.confirmed = self.confirmed.max(started);
        if self.unconfirmed.is_some_and(|deadline| deadline <= self.confirmed) {
            self.unconfirmed = None;
        }
    }

    /// Whether a session waits for a round of confirmation begun from now on.
    pub(crate) fn wants_confirmation(&self, now: Millis) -> bool {
        self.unconfirmed.is_some_and(|deadline| deadline <= now)
    }

    /// Proposes the end of sessions whose time is over.
    pub(crate) fn propose_due(&mut self, now: Millis, wall_ms: i64, out: &mut CommandBuffer) {
        self.look(now);
        let mut room = self.pace.room(now).min(ROUND_EXPIRIES);
        while room > 0 {
            let Some((due, session)) = self.over.pop_due(now) else { return };
            // It may have been heard meanwhile.
            if self.judge(due, session, now) != Some(Verdict::Over) {
                continue;
            }
            let Some(liveness) = self.sessions.get_mut(&session) else { continue };
            liveness.ending = true;
            let (generation, server) = (liveness.generation, liveness.server);
            let condition = EndCondition::StillGeneration(generation);
            self.push_end(session, condition, EndCause::Expired, server, now, wall_ms, out);
            self.pace.take();
            room -= 1;
        }
    }

    /// Finds sessions whose time is over, or soon will be.
    fn look(&mut self, now: Millis) {
        for _ in 0..scaled(ROUND_LOOKS) {
            let Some((due, session)) = self.deadlines.pop_due(now) else { return };
            if self.judge(due, session, now) == Some(Verdict::Over)
                && let Some(liveness) = self.sessions.get(&session)
            {
                self.over.insert(liveness.queued, session);
            }
        }
    }

    /// Judges a session that was queued for `due`. If its time is not over it is queued again. `None` if the session is
    /// gone.
    fn judge(&mut self, due: Millis, session: SessionId, now: Millis) -> Option<Verdict> {
        let liveness = self.sessions.get(&session)?;
        if liveness.queued != due || liveness.ending {
            return None;
        }
        let (deadline, judged_through) = self.deadline(session, liveness, now);
        let late_from = deadline - Millis::from(liveness.timeout_ms) / 3;
        let again = if late_from > now {
            // It was heard since it was queued.
            Some(late_from)
        } else if deadline > now {
            Some(deadline)
        } else if deadline > judged_through {
            // Its server has not reported up to the deadline yet.
            Some(now + STALL_MS)
        } else if deadline > self.confirmed {
            self.unconfirmed = Some(self.unconfirmed.map_or(deadline, |other| other.max(deadline)));
            Some(now + STALL_MS / 2)
        } else {
            None
        };
        let liveness = self.sessions.get_mut(&session)?;
        let was_late = std::mem::replace(&mut liveness.is_late, late_from <= now);
        self.late = self.late + usize::from(liveness.is_late) - usize::from(was_late);
        liveness.queued = again.unwrap_or(deadline);
        match again {
            Some(at) => {
                self.deadlines.insert(at, session);
                Some(Verdict::Again)
            }
            None => Some(Verdict::Over),
        }
    }

    /// The alarm, once when it rises, and `None` once when it falls.
    pub(crate) fn take_alarm(&mut self, now: Millis) -> Option<Option<ExpiryAlarm>> {
        let is_up = self.alarm.changes(self.late, self.sessions.len())?;
        Some(is_up.then(|| {
            let late = self.sessions.values().filter(|liveness| liveness.is_late);
            let longest = late.map(|liveness| now.saturating_sub(liveness.last_heard)).max();
            ExpiryAlarm {
                sessions: self.late,
                of: self.sessions.len(),
                longest_silence_ms: longest.unwrap_or(0),
            }
        }))
    }

    pub(crate) fn status(&self) -> ExpiryStatus {
        ExpiryStatus {
            about_to_expire: self.late,
            held_back: self.over.len(),
            is_alarm_up: self.alarm.is_up(),
        }
    }

    /// Writes the end of `session` into `out`.
    #[expect(clippy::too_many_arguments, reason = "the fields of one command")]
    fn push_end(
        &self,
        session: SessionId,
        condition: EndCondition,
        cause: EndCause,
        owner: Slot,
        now: Millis,
        wall_ms: i64,
        out: &mut CommandBuffer,
    ) {
        let last_heard_ms = wall_ms - self.silent_ms(session, now).unwrap_or(0) as i64;
        out.push_command(&Command::EndSession { session, condition, cause, last_heard_ms, owner });
    }

    /// Writes the unconditional end of `session` into `out`.
    pub(crate) fn kill(&self, session: SessionId, now: Millis, wall_ms: i64, out: &mut CommandBuffer) {
        let owner = self.sessions.get(&session).map_or(self.server, |liveness| liveness.server);
        self.push_end(session, EndCondition::Always, EndCause::Killed, owner, now, wall_ms, out);
    }

    /// A proposed end did not apply: the session had a new owner by then.
    pub(crate) fn end_was_void(&mut self, session: SessionId, now: Millis) {
        if let Some(liveness) = self.sessions.get_mut(&session)
            && liveness.ending
        {
            liveness.ending = false;
            liveness.queued = now;
            self.deadlines.insert(now, session);
        }
    }

    /// When a session's time is over, and up to when its silence is known.
    fn deadline(&self, session: SessionId, liveness: &Liveness, now: Millis) -> (Millis, Millis) {
        let timeout = Millis::from(liveness.timeout_ms);
        let mut silent_until = liveness.last_heard + timeout + (self.stalled - liveness.stalled_when_heard);
        let mut judged_through = now;
        let granted = timeout + (timeout / 3).max(self.shortest_lease);
        match self.reports.get(&liveness.server) {
            Some(reports) => {
                let out_of_touch = now.saturating_sub(reports.last) > INTERRUPTED_MS;
                let was_interrupted =
                    reports.interrupted_until.is_some_and(|until| until > liveness.last_heard);
                if out_of_touch || was_interrupted {
                    silent_until += timeout / 3;
                }
                if out_of_touch {
                    // Its client may have been answered for as long as that server had a lease, and said nothing
                    // in the last report because it paused before (found by the model, `lease`).
                    silent_until = silent_until.max(reports.last + granted);
                }
                if !out_of_touch {
                    judged_through = reports.heard_through.min(now);
                }
            }
            // Never heard of since this server leads.
            None => silent_until += granted - timeout,
        }
        // A new or stalled leader knows nothing of the time before. Nor can times be compared that were dated by
        // another clock.
        let clock_since = self.clocks.get(&liveness.server).map(SenderClock::since);
        let grants = [self.grace_from, clock_since].into_iter().flatten();
        let grants = grants.filter(|&from| liveness.last_heard <= from).map(|from| from + granted);
        let earliest = grants.fold(silent_until, Millis::max);
        (earliest + jitter_ms(session, liveness.timeout_ms, self.jitter_percent), judged_through)
    }

    /// When there is something to propose.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        let over = self.over.next().map(|due| due.max(self.pace.next()));
        [self.deadlines.next(), over].into_iter().flatten().min()
    }

    /// Every session and when its time is over.
    pub(crate) fn deadlines(&self, now: Millis) -> Vec<(Millis, SessionId)> {
        let mut deadlines: Vec<_> = self
            .sessions
            .iter()
            .map(|(&session, liveness)| (self.deadline(session, liveness, now).0, session))
            .collect();
        deadlines.sort_unstable();
        deadlines
    }
}

/// How long a session that was just heard cannot be late, milliseconds.
fn time_to_be_late(timeout_ms: u32) -> Millis {
    let timeout = Millis::from(timeout_ms);
    timeout - timeout / 3
}

/// How much later a session expires than necessary, milliseconds: from nothing to `percent` of its timeout.
fn jitter_ms(session: SessionId, timeout_ms: u32, percent: u32) -> Millis {
    // Sessions are numbered in turn: multiplied by the golden ratio they are spread evenly.
    let place = (session.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    let most = u64::from(timeout_ms) * u64::from(percent) / 100;
    ((u128::from(most + 1) * u128::from(place)) >> 32) as Millis
}

#[cfg(test)]
mod tests;
