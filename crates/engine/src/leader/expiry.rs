//! Session expiry (invariant 8). Runs only on the leader.
//!
//! A late expiry is harmless, an early one is not. So silence counts only
//! * up to the time through which the session's server has processed its sockets. If that server's reports were
//!   interrupted, a session that may still have a connection instead gets 4/3 of its timeout from the last report;
//! * up to the start of the last round in which a majority confirmed that this server leads; and
//! * while this server was running and heard a quorum: stalls of its event loop, and outages that it survives as the leader, do not
//!   count against any session.
//!
//! No session expires while a resume of it waits for its commit.
//!
//! The extra third is the serving lease, and never less than the shortest one. A new leader does not know which servers have
//! answered a client, or still do, so every session gets it after an election. So does one that moves to another server. A client that
//! may have had to reconnect after stalls gets one extra third however many there are (decision 3).
//!
//! Overdue sessions expire in deadline order, subject to the configured rate limit. A session that the limit delays is
//! checked again before it expires.

mod alarm;
mod deadlines;
mod expiry_rate;
mod sender_clock;

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use ostler_tree::{Command, EndCause, EndCondition};
use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Slot};

use crate::Evidence;
use crate::codec::command::CommandBuffer;
use crate::evidence::Findings;
use crate::stalls::{Stall, StallDetector};
use alarm::Alarm;
pub use alarm::ExpiryAlarm;
use deadlines::Deadlines;
use expiry_rate::ExpiryRateLimiter;
use sender_clock::SenderClock;

/// A gap in the leader's loop longer than this is a stall. While there are sessions, the loop runs twice as often.
const STALL_MS: Millis = Millis(100);
/// After a stall this long, clients may have given up on their connections.
const LONG_STALL_MS: Millis = Millis(1_000);
/// A server's reports count as interrupted after this gap, which is five report intervals.
const INTERRUPTED_MS: Millis = Millis(500);
/// Maximum number of expiries proposed per round, so that other commands can be interleaved.
const ROUND_EXPIRIES: usize = 128;
/// Maximum number of sessions checked per round. All sessions that a new leader inherits become due at the same time.
const ROUND_CHECKS: usize = 1024;
/// A session whose server is not reporting is checked this many times per timeout, because a report may bring its
/// deadline forward.
const PROVISIONAL_CHECKS: u64 = 16;

/// Session expiry settings, used while this server leads.
#[derive(Clone, Debug, Default)]
pub struct ExpirySettings {
    /// Maximum number of expiries per second (`ostler.sessionExpiriesPerSecond`), or `None` for no limit. The burst
    /// size is a twentieth of the rate, and at least one.
    pub per_second: Option<NonZeroU32>,
    /// Maximum jitter added to a session's deadline, in percent of its timeout (`ostler.sessionTimeoutJitterPercent`).
    /// The jitter is constant for each session. It spreads the expiry of sessions that fell silent together.
    pub jitter_percent: u32,
    /// Percentage of all sessions that must be about to expire to raise the alarm (`ostler.sessionExpiryAlarmPercent`).
    /// The alarm also needs at least 100 such sessions. 0 disables it.
    pub alarm_percent: u32,
}

/// Counts of sessions that are expiring or about to expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryStatus {
    /// Sessions with less than a third of their timeout left.
    pub about_to_expire: usize,
    /// Overdue sessions that are queued for expiry.
    pub held_back: usize,
    /// Whether the mass expiry alarm is raised.
    pub is_alarm_raised: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpiryCheck {
    Requeued,
    Overdue,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: MonoTime,
    /// The time up to which the session's server has reported, or `None` if it is not reporting.
    known_through: Option<MonoTime>,
}

#[derive(Debug)]
struct Liveness {
    timeout_ms: u32,
    generation: Generation,
    last_heard: MonoTime,
    /// Until this time, the client may be answered by a process whose reports never reach this leader.
    unreported_until: MonoTime,
    /// Total stall time of the leader when the session was last heard.
    stalled_when_heard: Millis,
    /// Set if the session's connection has ended with its server's process. Later processes cannot serve this generation.
    is_detached: bool,
    /// Total stall time of the leader when the session was detached. `unreported_until` includes those stalls.
    stalled_when_detached: Millis,
    /// The server that owns the session.
    server: Slot,
    /// The session's current deadline in the queue. Entries with other deadlines are stale.
    queued: MonoTime,
    /// Number of attaches that were submitted to this leader, and are not applied.
    waiting_resumes: u32,
    /// Set when the expiry has been proposed.
    ending: bool,
    /// Whether the session had less than a third of its timeout left at the last check, and has not been heard since.
    is_late: bool,
}

/// The state of a server's reports, in this server's time.
#[derive(Debug)]
struct Reports {
    /// All client activity on that server up to this time has been reported.
    heard_through: MonoTime,
    first: MonoTime,
    last: MonoTime,
    /// End of the last interruption of reports.
    interrupted_until: Option<MonoTime>,
    /// The first report after the server's last restart.
    restarted: MonoTime,
    /// The number of the last report.
    number: Option<u64>,
}

impl Reports {
    fn new(now: MonoTime) -> Reports {
        let (heard_through, restarted) = (MonoTime::ZERO, MonoTime::ZERO);
        Reports { heard_through, first: now, last: now, interrupted_until: None, restarted, number: None }
    }

    /// Whether an interruption after `since` may have cost clients time. One that ended with a restart has closed their connections,
    /// and they could go to other servers meanwhile.
    fn was_interrupted(&self, since: MonoTime) -> bool {
        self.interrupted_until.is_some_and(|until| until > since.max(self.restarted))
    }
}

/// The leases under which servers answer clients without the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leases {
    /// A server that has lost contact serves every session for this long, even if a third of its timeout is less.
    pub(crate) shortest: Millis,
    /// Set if no other server can hold a lease of an earlier term.
    pub(crate) is_standalone: bool,
}

impl Leases {
    /// Returns the longest time for which a server serves a session after its last contact.
    fn longest(self, timeout_ms: u32) -> Millis {
        (Millis::from(timeout_ms) / 3).max(self.shortest)
    }
}

#[derive(Debug)]
pub(crate) struct Expiry {
    /// This server's slot.
    server: Slot,
    /// A hash table of a million would stall the core each time that it doubles.
    sessions: BTreeMap<SessionId, Liveness>,
    /// Time of the next check of each session.
    deadlines: Deadlines,
    /// Overdue sessions, ordered by deadline.
    over: Deadlines,
    rate_limit: ExpiryRateLimiter,
    jitter_percent: u32,
    alarm: Alarm,
    /// Number of sessions with `is_late` set.
    late: usize,
    reports: BTreeMap<Slot, Reports>,
    clocks: BTreeMap<Slot, SenderClock>,
    stalls: StallDetector,
    /// Total time of the stalls.
    stalled: Millis,
    ongoing_stall: Option<OngoingStall>,
    long_stall: Option<Millis>,
    /// Start of the last confirmed round.
    confirmed: MonoTime,
    /// Earliest deadline that waits for a later round of confirmation.
    unconfirmed: Option<MonoTime>,
    leases: Leases,
}

/// The cause of a stall that lasts until the next iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OngoingStall {
    Command,
    /// It says nothing about this server's machine.
    NoQuorum,
}

impl Expiry {
    /// Creates the tracker of a new leader.
    pub(crate) fn new(server: Slot, settings: &ExpirySettings, leases: Leases, now: MonoTime) -> Self {
        Expiry {
            server,
            sessions: BTreeMap::new(),
            deadlines: Deadlines::default(),
            over: Deadlines::default(),
            rate_limit: ExpiryRateLimiter::new(settings.per_second, now),
            jitter_percent: settings.jitter_percent,
            alarm: Alarm::new(settings.alarm_percent),
            late: 0,
            reports: BTreeMap::new(),
            clocks: BTreeMap::new(),
            stalls: StallDetector::new(now),
            stalled: Millis::ZERO,
            ongoing_stall: None,
            long_stall: None,
            confirmed: MonoTime::ZERO,
            unconfirmed: None,
            leases,
        }
    }

    /// Tracks a session of an earlier term.
    pub(crate) fn inherit(
        &mut self,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        server: Slot,
        now: MonoTime,
    ) {
        if !self.sessions.contains_key(&session) {
            let lease =
                if self.leases.is_standalone { Millis::ZERO } else { self.leases.longest(timeout_ms) };
            self.track(session, (generation, timeout_ms, server), now + lease, now);
        }
    }

    /// Tracks a session that was created or attached. It counts as heard now.
    pub(crate) fn add(
        &mut self,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        server: Slot,
        now: MonoTime,
    ) {
        // The attach may be one that the client has abandoned. Its previous server answers it until that learns of the move.
        let lease_end = now + self.leases.longest(timeout_ms);
        let unreported_until = match self.sessions.get(&session) {
            None if generation == Generation(1) => now,
            Some(before) if before.server == server => before.unreported_until.min(lease_end),
            _ => lease_end,
        };
        self.track(session, (generation, timeout_ms, server), unreported_until, now);
    }

    fn track(
        &mut self,
        session: SessionId,
        (generation, timeout_ms, server): (Generation, u32, Slot),
        unreported_until: MonoTime,
        now: MonoTime,
    ) {
        let queued = now + time_to_be_late(timeout_ms);
        let stalled_when_heard = self.stalled;
        let waiting_resumes = self.sessions.get(&session).map_or(0, |before| before.waiting_resumes);
        self.deadlines.insert(queued, session);
        let before = self.sessions.insert(
            session,
            Liveness {
                timeout_ms,
                generation,
                last_heard: now,
                unreported_until,
                stalled_when_heard,
                is_detached: false,
                stalled_when_detached: Millis::ZERO,
                server,
                queued,
                waiting_resumes,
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

    pub(crate) fn touch(&mut self, session: SessionId, at: MonoTime) {
        if let Some(liveness) = self.sessions.get_mut(&session)
            && liveness.last_heard < at
        {
            liveness.last_heard = at;
            // Reports from before or during a stall often arrive after it.
            let since: Millis = self.stalls.after(at).map(|stall| stall.after(at)).sum();
            liveness.stalled_when_heard = self.stalled - since;
            self.late -= usize::from(std::mem::take(&mut liveness.is_late));
        }
    }

    pub(crate) fn resume_submitted(&mut self, session: SessionId) {
        if let Some(liveness) = self.sessions.get_mut(&session) {
            liveness.waiting_resumes += 1;
        }
    }

    /// Records the apply of an attach. One that is refused counts as activity too: its client has waited, and must try again.
    pub(crate) fn resume_applied(&mut self, session: SessionId, now: MonoTime) {
        // The attach may have been submitted before the session was tracked.
        if let Some(liveness) = self.sessions.get_mut(&session) {
            liveness.waiting_resumes = liveness.waiting_resumes.saturating_sub(1);
        }
        self.touch(session, now);
    }

    /// Records the activity in a report. Each age is in milliseconds before `sent`.
    pub(crate) fn touch_all(&mut self, touches: Vec<(SessionId, u32)>, sent: MonoTime) {
        for (session, age_ms) in touches {
            self.touch(session, sent.saturating_sub(age_ms.into()));
        }
    }

    /// Records the number of a report, before anything else in it. Each process counts from a random number, so a jump shows a
    /// restart.
    pub(crate) fn numbered(&mut self, server: Slot, number: u64, now: MonoTime) {
        let reports = self.reports.entry(server).or_insert(Reports::new(now));
        let last = reports.number.replace(number);
        if last.is_none_or(|last| i32::try_from(number.wrapping_sub(last).cast_signed()).is_ok()) {
            return;
        }
        reports.restarted = now;
        self.clocks.remove(&server);
        // The activity after the last report was lost with the process.
        for liveness in self.sessions.values_mut().filter(|it| it.server == server && !it.is_detached) {
            let lease_end = reports.last + self.leases.longest(liveness.timeout_ms);
            let stalled = self.stalled - liveness.stalled_when_heard;
            liveness.unreported_until = (liveness.unreported_until + stalled).max(now.min(lease_end));
            liveness.is_detached = true;
            liveness.stalled_when_detached = self.stalled;
        }
    }

    /// Records a report of `server` that covers all client activity up to `heard_through`.
    pub(crate) fn reported(&mut self, server: Slot, heard_through: MonoTime, now: MonoTime) {
        let reports = self.reports.entry(server).or_insert(Reports::new(now));
        if now.since(reports.last) > INTERRUPTED_MS {
            reports.interrupted_until = Some(now);
        }
        reports.last = now;
        // The new value counts even if it is smaller: the earlier one may have been dated too late.
        reports.heard_through = heard_through;
    }

    /// Converts the sender's timestamp of a report that arrives now to local time.
    pub(crate) fn sent_at(&mut self, server: Slot, clock: MonoTime, now: MonoTime) -> MonoTime {
        self.clocks.entry(server).or_insert_with(|| SenderClock::new(clock, now)).sent_at(clock, now)
    }

    /// Records that reports of `server` may have been lost until `now`.
    pub(crate) fn interrupted(&mut self, server: Slot, now: MonoTime) {
        if let Some(reports) = self.reports.get_mut(&server) {
            reports.interrupted_until = Some(now);
        }
    }

    pub(crate) fn silent_ms(&self, session: SessionId, now: MonoTime) -> Option<Millis> {
        Some(now.since(self.sessions.get(&session)?.last_heard))
    }

    /// Total stall time since `session` was last heard.
    pub(crate) fn stalled_ms_of(&self, session: SessionId) -> Option<Millis> {
        Some(self.stalled - self.sessions.get(&session)?.stalled_when_heard)
    }

    /// Records an iteration of the event loop. A long gap since the last call is a stall.
    pub(crate) fn observe(&mut self, now: MonoTime) {
        let length = self.record_stall(now).map(Stall::length);
        if self.ongoing_stall.take() != Some(OngoingStall::NoQuorum) {
            self.long_stall = length.filter(|&length| length > LONG_STALL_MS).or(self.long_stall);
        }
    }

    /// Records an iteration during a suspended command. No client can reconnect until its end, so all of it is one stall. It
    /// is counted as it proceeds, so that a session that is heard meanwhile gets credit only for the rest.
    pub(crate) fn observe_suspended(&mut self, now: MonoTime) {
        if self.ongoing_stall.is_some() || self.stalls.pending(self.stall_tolerance(), now).is_some() {
            self.record_stall(now);
            self.ongoing_stall.get_or_insert(OngoingStall::Command);
        }
    }

    /// Records an iteration while the quorum is silent. No client can reconnect then either.
    pub(crate) fn observe_without_quorum(&mut self, now: MonoTime) {
        if self.ongoing_stall.replace(OngoingStall::NoQuorum).is_none() {
            self.stalls.record(Stall { began: self.stalls.due(), ended: now });
        }
        self.record_stall(now);
    }

    fn record_stall(&mut self, now: MonoTime) -> Option<Stall> {
        let gap = now.since(self.stalls.due());
        let stall = if self.ongoing_stall.is_some() {
            self.stalls.prolong(now)?
        } else {
            self.stalls.observe(self.stall_tolerance(), now)?
        };
        self.stalled += gap;
        // Reports that arrived during the stall are still unread.
        for reports in self.reports.values_mut() {
            reports.last += gap;
        }
        Some(stall)
    }

    fn stall_tolerance(&self) -> Millis {
        // Without sessions, the loop may sleep until its next confirmation round.
        if self.sessions.is_empty() { 2 * STALL_MS } else { STALL_MS }
    }

    /// Returns the time by which the loop must run, so that a stall can be told from a sleep.
    pub(crate) fn next_observation(&self) -> Option<MonoTime> {
        (!self.sessions.is_empty()).then(|| self.stalls.due() + STALL_MS / 2)
    }

    pub(crate) fn stalled_ms(&self) -> Millis {
        self.stalled
    }

    /// Takes the last long stall.
    pub(crate) fn take_long_stall(&mut self) -> Option<Millis> {
        self.long_stall.take()
    }

    /// Records that a majority has confirmed this leader in a round that started at `started`.
    pub(crate) fn confirmed(&mut self, started: MonoTime) {
        self.confirmed = self.confirmed.max(started);
        if self.unconfirmed.is_some_and(|deadline| deadline <= self.confirmed) {
            self.unconfirmed = None;
        }
    }

    /// Whether an overdue session needs a new confirmation round.
    pub(crate) fn needs_confirmation(&self, now: MonoTime) -> bool {
        self.unconfirmed.is_some_and(|deadline| deadline <= now)
    }

    /// Proposes the expiry of overdue sessions, with their causes if `findings` is given.
    pub(crate) fn propose_due(
        &mut self,
        now: MonoTime,
        wall_ms: i64,
        findings: Option<&Findings>,
        out: &mut CommandBuffer,
    ) {
        self.check_due(now);
        debug_assert!(self.late <= self.sessions.len(), "invariant 8: only tracked sessions count as late");
        let mut available = self.rate_limit.available(now).min(ROUND_EXPIRIES);
        for _ in 0..scaled(ROUND_CHECKS) {
            let Some((due, session)) = (available > 0).then(|| self.over.pop_due(now)).flatten() else {
                return;
            };
            // The session may have been heard meanwhile.
            if self.check_session(due, session, now) != Some(ExpiryCheck::Overdue) {
                continue;
            }
            let Some(liveness) = self.sessions.get_mut(&session) else { continue };
            let timeout_at =
                liveness.last_heard.max(liveness.unreported_until) + Millis::from(liveness.timeout_ms);
            assert!(timeout_at <= now, "invariant 8: a session never expires early");
            assert!(
                liveness.queued <= self.confirmed,
                "invariant 8c: an expiry needs a confirmation round begun after the deadline"
            );
            liveness.ending = true;
            let (generation, server) = (liveness.generation, liveness.server);
            let condition = EndCondition::StillGeneration(generation);
            let evidence =
                findings.map(|findings| self.evidence(findings, (session, generation), server, now));
            out.push_end(&self.end(session, condition, EndCause::Expired, server, now, wall_ms), evidence);
            self.rate_limit.take();
            available -= 1;
        }
    }

    /// Checks the sessions that are due, and queues the overdue ones for expiry.
    fn check_due(&mut self, now: MonoTime) {
        for _ in 0..scaled(ROUND_CHECKS) {
            let Some((due, session)) = self.deadlines.pop_due(now) else { return };
            if self.check_session(due, session, now) == Some(ExpiryCheck::Overdue)
                && let Some(liveness) = self.sessions.get(&session)
            {
                self.over.insert(liveness.queued, session);
            }
        }
    }

    /// Checks a session that was queued for `due`, and requeues it unless it is overdue. Returns `None` if the queue
    /// entry is stale.
    fn check_session(&mut self, due: MonoTime, session: SessionId, now: MonoTime) -> Option<ExpiryCheck> {
        let liveness = self.sessions.get(&session)?;
        if liveness.queued != due || liveness.ending {
            return None;
        }
        let Deadline { at: deadline, known_through } = self.deadline(session, liveness, now);
        let late_from = deadline - Millis::from(liveness.timeout_ms) / 3;
        let again = if late_from > now {
            // The session was heard after it was queued.
            Some(late_from)
        } else if deadline > now {
            Some(deadline)
        } else if known_through.is_some_and(|through| deadline > through) || liveness.waiting_resumes > 0 {
            // Its server has not reported up to the deadline yet, or its client waits for this one.
            Some(now + STALL_MS)
        } else if deadline > self.confirmed {
            self.unconfirmed = Some(self.unconfirmed.map_or(deadline, |other| other.max(deadline)));
            Some(now + STALL_MS / 2)
        } else {
            None
        };
        let provisional = now + (Millis::from(liveness.timeout_ms) / PROVISIONAL_CHECKS).max(STALL_MS);
        let again = again.map(|at| if known_through.is_none() { at.min(provisional) } else { at });
        let liveness = self.sessions.get_mut(&session)?;
        let was_late = std::mem::replace(&mut liveness.is_late, late_from <= now);
        self.late = self.late + usize::from(liveness.is_late) - usize::from(was_late);
        liveness.queued = again.unwrap_or(deadline);
        match again {
            Some(at) => {
                self.deadlines.insert(at, session);
                Some(ExpiryCheck::Requeued)
            }
            None => Some(ExpiryCheck::Overdue),
        }
    }

    /// Returns a change of the alarm: `Some(Some(_))` when it is raised, `Some(None)` when it is cleared.
    pub(crate) fn take_alarm(&mut self, now: MonoTime) -> Option<Option<ExpiryAlarm>> {
        let is_up = self.alarm.changes(self.late, self.sessions.len())?;
        Some(is_up.then(|| {
            let late = self.sessions.values().filter(|liveness| liveness.is_late);
            let longest = late.map(|liveness| now.since(liveness.last_heard)).max();
            ExpiryAlarm {
                sessions: self.late,
                of: self.sessions.len(),
                longest_silence_ms: longest.unwrap_or(Millis::ZERO),
            }
        }))
    }

    pub(crate) fn status(&self) -> ExpiryStatus {
        ExpiryStatus {
            about_to_expire: self.late,
            held_back: self.over.len(),
            is_alarm_raised: self.alarm.is_up(),
        }
    }

    /// Returns the evidence for the expiry of a session of `server`.
    fn evidence(
        &self,
        findings: &Findings,
        session: (SessionId, Generation),
        server: Slot,
        now: MonoTime,
    ) -> Evidence {
        // A server that has just resumed its reports may not have sent its findings yet.
        let is_out_of_contact = server != self.server
            && self.reports.get(&server).is_none_or(|reports| {
                now.since(reports.last) > INTERRUPTED_MS
                    || reports.interrupted_until.is_some_and(|until| now.since(until) < INTERRUPTED_MS)
            });
        findings.of_expiry(session, server, is_out_of_contact, now)
    }

    /// Returns the command that ends `session`.
    fn end(
        &self,
        session: SessionId,
        condition: EndCondition,
        cause: EndCause,
        owner: Slot,
        now: MonoTime,
        wall_ms: i64,
    ) -> Command<'static> {
        let last_heard_ms = wall_ms - self.silent_ms(session, now).unwrap_or_default().get() as i64;
        Command::EndSession { session, condition, cause, last_heard_ms, owner }
    }

    /// Writes the unconditional end of `session` into `out`.
    pub(crate) fn kill(&self, session: SessionId, now: MonoTime, wall_ms: i64, out: &mut CommandBuffer) {
        let owner = self.sessions.get(&session).map_or(self.server, |liveness| liveness.server);
        out.push_command(&self.end(session, EndCondition::Always, EndCause::Killed, owner, now, wall_ms));
    }

    /// Requeues a session whose proposed expiry had no effect because it was attached again.
    pub(crate) fn end_was_void(&mut self, session: SessionId, now: MonoTime) {
        if let Some(liveness) = self.sessions.get_mut(&session)
            && liveness.ending
        {
            liveness.ending = false;
            liveness.queued = now;
            self.deadlines.insert(now, session);
        }
    }

    fn deadline(&self, session: SessionId, liveness: &Liveness, now: MonoTime) -> Deadline {
        let deadline = self.deadline_without_jitter(liveness, now);
        Deadline {
            at: deadline.at + jitter_ms(session, liveness.timeout_ms, self.jitter_percent),
            ..deadline
        }
    }

    fn deadline_without_jitter(&self, liveness: &Liveness, now: MonoTime) -> Deadline {
        let Liveness { last_heard, unreported_until, server, timeout_ms, .. } = *liveness;
        let timeout = Millis::from(timeout_ms);
        let (third, lease) = (timeout / 3, self.leases.longest(timeout_ms));
        let stalled = self.stalled - liveness.stalled_when_heard;
        let Some(reports) = self.reports.get(&server) else {
            return Deadline {
                at: unreported_until.max(last_heard + lease) + timeout + stalled,
                known_through: None,
            };
        };
        let clock_error =
            self.clocks.get(&server).map_or(Millis::ZERO, |clock| clock.error_of(last_heard, lease));
        // A report that has waited through a stall looks like a jump of the same length.
        let silent_until = last_heard + timeout + stalled.max(clock_error);
        let is_reporting = now.since(reports.last) <= INTERRUPTED_MS;
        let to_reconnect = if !is_reporting || reports.was_interrupted(last_heard) {
            third
        } else {
            let ended_connections =
                |stall: &Stall| stall.after(last_heard) >= third && stall.length() > LONG_STALL_MS;
            let resumed = self.stalls.after(last_heard).find(ended_connections);
            resumed.map_or(Millis::ZERO, |stall| (stall.ended + timeout).since(silent_until).min(third))
        };
        // Before the first report, an earlier process of that server may have served the client.
        let unreported = reports.first.since(last_heard).min(lease);
        let mut at = silent_until + to_reconnect.max(unreported);
        at = at.max(unreported_until + timeout + stalled.min(self.stalled - liveness.stalled_when_detached));
        if !is_reporting && !liveness.is_detached {
            // That server may have served the client until its lease ran out. The client may be missing from the last
            // report only because it was idle just before (see the `lease` model).
            at = at.max(reports.last + lease + timeout);
        }
        Deadline { at, known_through: is_reporting.then_some(reports.heard_through) }
    }

    /// Returns the time of the next check or expiry.
    pub(crate) fn next_deadline(&self) -> Option<MonoTime> {
        let over = self.over.next().map(|due| due.max(self.rate_limit.next()));
        [self.deadlines.next(), over].into_iter().flatten().min()
    }

    pub(crate) fn deadline_of(&self, session: SessionId, now: MonoTime) -> Option<MonoTime> {
        Some(self.deadline(session, self.sessions.get(&session)?, now).at)
    }

    /// Returns all sessions with their deadlines, earliest first.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn deadlines(&self, now: MonoTime) -> Vec<(MonoTime, SessionId)> {
        let mut deadlines: Vec<_> = self
            .sessions
            .iter()
            .map(|(&session, liveness)| (self.deadline(session, liveness, now).at, session))
            .collect();
        deadlines.sort_unstable();
        deadlines
    }
}

/// Silence in milliseconds after which a session counts as late: two thirds of its timeout.
fn time_to_be_late(timeout_ms: u32) -> Millis {
    let timeout = Millis::from(timeout_ms);
    timeout - timeout / 3
}

/// Returns the jitter of a session's deadline in milliseconds, between 0 and `percent` of its timeout.
fn jitter_ms(session: SessionId, timeout_ms: u32, percent: u32) -> Millis {
    // Session ids are sequential. Fibonacci hashing spreads them evenly.
    let place = (session.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    let most = u64::from(timeout_ms) * u64::from(percent) / 100;
    Millis(((u128::from(most + 1) * u128::from(place)) >> 32) as u64)
}

#[cfg(test)]
mod tests;
