//! No session expires before its client has been silent for its timeout, not counting stalls of the leader (invariants
//! 8c and 8d). An ended session is served no longer than the lease, and no live session is reported as expired (8b). A
//! session whose client has disappeared does expire, also if short faults repeat (8g).

use std::collections::BTreeMap;

use ostler_types::SessionId;

use super::model::Session;
use super::{CheckResult, violation};
use crate::Micros;
use crate::server::ELECTION_MS;

/// Tolerance for clock drift, and for the checker lagging slightly behind the leader.
const SLACK_PERCENT: u64 = 1;
/// The leader may not detect a pause shorter than this.
const PAUSE_US: Micros = 200_000;

/// Shorter than any session's timeout.
const LONG_US: Micros = 1_500_000;
/// Longest time until a server's report reaches the leader, and until the leader's decision reaches its disk. Links and
/// disks may be slow.
const IN_FLIGHT_US: Micros = 3_000_000;
/// Without faults, an expired session ends within this time after its deadline.
const END_US: Micros = 1_000_000;
/// Under periodic faults, a silent session ends within this many timeouts, or periods if those are longer.
const PERIODIC_TIMEOUTS: u64 = 5;

/// Time since a client's last activity, and the part of it in which the leader was stalled.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since_heard: Micros,
    stalled: Micros,
}

/// The latest time from which a server could count a session's timeout, and the session's number of attaches then.
#[derive(Clone, Copy, Debug, Default)]
struct LastActivity {
    at: Micros,
    attaches: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Expiry {
    signs: BTreeMap<SessionId, LastActivity>,
    /// The latest start of a fault-free period that any poll has seen.
    steady_since: Micros,
    /// The start and the period of the periodic faults.
    periodic: Option<(Micros, Micros)>,
    /// Time of each client's last activity at a server that was allowed to serve it.
    heard: BTreeMap<SessionId, Micros>,
    /// When the first server applied the creation of a session. A client's first silence starts there.
    created: BTreeMap<SessionId, Micros>,
    /// Start and end of each server's pauses, oldest first.
    pauses: BTreeMap<usize, Vec<(Micros, Micros)>>,
    /// The leader, its term, and the start of its leadership.
    leader: Option<(usize, u64, Micros)>,
    /// When the first server applied the end of a session.
    ended: BTreeMap<SessionId, Micros>,
    /// Silences of sessions at the time a leader handed their expiry to its disk. From then on the expiry is decided,
    /// even if the client reconnects before a majority has the entry.
    proposed: BTreeMap<SessionId, Vec<Silence>>,
    /// The last long silence of a client that became active again, and the time it ended.
    violation: BTreeMap<SessionId, (Silence, Micros)>,
    pub(crate) checks: u64,
    pub(crate) ended_checks: u64,
}

impl Expiry {
    pub(crate) fn created(&mut self, session: SessionId, now: Micros) {
        self.created.insert(session, now);
    }

    /// Records that a server has read from a client while its lease was valid.
    pub(crate) fn heard(&mut self, session: SessionId, at: Micros) {
        let last = self.heard.get(&session).or(self.created.get(&session)).copied().unwrap_or(at);
        if at > last + LONG_US {
            let silence = Silence { since_heard: at - last, stalled: self.stalled(last, at) };
            self.violation.insert(session, (silence, at));
        }
        self.heard.insert(session, at.max(last));
    }

    /// Records a pause of a server, replacing an earlier record of it.
    pub(crate) fn pauses(&mut self, server: usize, from: Micros, until: Micros) {
        self.resumes(server, from);
        self.pauses.entry(server).or_default().push((from, until));
    }

    /// Records that a paused server has resumed.
    pub(crate) fn resumes(&mut self, server: usize, now: Micros) {
        for (_, until) in self.pauses.entry(server).or_default() {
            *until = now.min(*until);
        }
    }

    pub(crate) fn leads(&mut self, server: usize, term: u64, now: Micros) {
        if self.leader.is_none_or(|(_, last, _)| last < term) {
            self.leader = Some((server, term, now));
        }
    }

    /// Returns the time at which the leader of the newest term was elected.
    pub(crate) fn led_since(&self) -> Micros {
        self.leader.map_or(0, |(_, _, since)| since)
    }

    /// Returns the total time for which the leader was stalled after `since`.
    fn stalled(&self, since: Micros, now: Micros) -> Micros {
        let Some((leader, _, led_since)) = self.leader else { return 0 };
        let since = since.max(led_since);
        let pauses = self.pauses.get(&leader).into_iter().flatten();
        let within = pauses.map(|&(from, until)| until.min(now).saturating_sub(from.max(since)));
        within.filter(|&length| length > PAUSE_US).sum()
    }

    /// Records that the first server has handed a session's expiry to its disk.
    pub(crate) fn proposed(&mut self, session: SessionId, now: Micros) {
        let Some(&heard) = self.heard.get(&session) else { return };
        let silence = Silence { since_heard: now - heard, stalled: self.stalled(heard, now) };
        // The leader may have decided before the report of the activity reached it.
        let just_broken = self.violation.get(&session).filter(|(_, until)| now < until + IN_FLIGHT_US);
        let silences = [silence].into_iter().chain(just_broken.map(|&(silence, _)| silence));
        self.proposed.entry(session).or_default().extend(silences);
    }

    /// Checks the end of a session in the log.
    pub(crate) fn ended(
        &mut self,
        session: SessionId,
        is_expiry: bool,
        timeout_ms: u32,
        now: Micros,
    ) -> CheckResult {
        self.ended.insert(session, now);
        // There is no data for a session that was never active.
        let Some(silences) = self.proposed.get(&session).filter(|_| is_expiry) else { return Ok(()) };
        self.checks += 1;
        let timeout = Micros::from(timeout_ms) * 1_000;
        let is_long = |silence: &Silence| {
            silence.since_heard.saturating_sub(silence.stalled) + timeout * SLACK_PERCENT / 100 >= timeout
        };
        match silences.first() {
            Some(Silence { since_heard, stalled }) if !silences.iter().any(is_long) => violation!(
                Expiry,
                "session {session} of {timeout_ms} ms was to expire {} ms after its client was heard, of which the \
                 leader was stalled for {}",
                since_heard / 1_000,
                stalled / 1_000
            ),
            _ => Ok(()),
        }
    }

    /// When the first server applied the end of a session.
    pub(crate) fn ended_at(&self, session: SessionId) -> Option<Micros> {
        self.ended.get(&session).copied()
    }

    /// Checks a response that reports a session as expired.
    ///
    /// `is_over` is set if the log contains the end of the session. The server that applied it may have stopped before
    /// it could report it.
    pub(crate) fn reported_expired(&mut self, session: SessionId, is_over: bool) -> CheckResult {
        self.ended_checks += 1;
        if is_over || self.ended.contains_key(&session) {
            Ok(())
        } else {
            violation!(Ended, "live session {session} was reported to its client as expired")
        }
    }

    /// Checks data sent to a session's client. A session may be served for `lease` after its end, whatever the cause.
    pub(crate) fn served(&mut self, session: SessionId, now: Micros, lease: Micros) -> CheckResult {
        let Some(&at) = self.ended.get(&session) else { return Ok(()) };
        self.ended_checks += 1;
        if now > at + lease {
            return violation!(Ended, "session {session} is served {} ms after its end", (now - at) / 1_000);
        }
        Ok(())
    }

    /// Records that a server has input from a session's client, or has sent it a reply. The client is active while it waits for one
    /// (`semantics.md`, "Liveness"). The wait alone does not count here, so that a request that is never answered is found.
    pub(crate) fn may_live(&mut self, session: SessionId, now: Micros) {
        self.signs.entry(session).or_default().at = now;
    }

    /// Records that a server may have been removed, or that the leader has a new link to it. Its sessions then get a
    /// grace period from its last report (8c).
    pub(crate) fn reports_may_end(&mut self, now: Micros) {
        self.steady_since = self.steady_since.max(now);
    }

    /// Records that a fault begins to repeat. It leaves a quorum available for at least three quarters of each period.
    pub(crate) fn periodic_faults_begin(&mut self, period: Micros, now: Micros) {
        self.periodic = Some((now, period));
    }

    pub(crate) fn has_periodic_faults(&self) -> bool {
        self.periodic.is_some()
    }

    /// Checks that no session remains whose client has been silent beyond every grace period. Servers and network have
    /// had no faults since `steady_since`. Slow disks, latency and settings delay the expiry by `delay`.
    pub(crate) fn look(
        &mut self,
        sessions: &BTreeMap<SessionId, Session>,
        steady_since: Micros,
        delay: Micros,
        now: Micros,
    ) -> CheckResult {
        self.steady_since = self.steady_since.max(steady_since).max(self.led_since());
        for (&session, row) in sessions.iter().filter(|(_, row)| row.end.is_none()) {
            let sign = self.signs.entry(session).or_default();
            if sign.attaches != row.attached.len() {
                *sign = LastActivity { at: now, attaches: row.attached.len() };
            }
            let timeout = Micros::from(row.timeout_ms) * 1_000;
            let granted = timeout + (timeout / 3).max(ELECTION_MS.get() * 1_000);
            let steady = sign.at.max(self.steady_since) + granted + granted * SLACK_PERCENT / 100 + END_US;
            let periodic = self.periodic.map_or(Micros::MAX, |(since, period)| {
                sign.at.max(since) + PERIODIC_TIMEOUTS * timeout.max(period)
            });
            if now > steady.min(periodic) + delay {
                return violation!(
                    Expiry,
                    "session {session} (timeout {} ms) still exists {} ms after its client's last activity",
                    row.timeout_ms,
                    (now - sign.at) / 1_000
                );
            }
        }
        Ok(())
    }

    /// Counts a logged write of an ended session that had no effect.
    pub(crate) fn write_was_void(&mut self) {
        self.ended_checks += 1;
    }
}
