//! No session expires before its client was silent for its timeout, and time in which the leader stood still is no
//! silence (invariants 8c and 8d). A session that is over is not served for longer than the lease, and no client is told
//! that its session has expired when it has not (8b). And a session whose client has gone does end.

use std::collections::BTreeMap;

use ostler_types::SessionId;

use super::chronicle::Session;
use super::{Verdict, broken};
use crate::Micros;
use crate::server::ELECTION_MS;

/// Two clocks differ by this much in a second, at most, and a judge is a bit slower than a leader.
const SLACK_PERCENT: u64 = 1;
/// A pause shorter than this may not look like one to the leader.
const PAUSE_US: Micros = 200_000;

/// Shorter than any session's timeout.
const LONG_US: Micros = 1_500_000;
/// Longest time until a server's report reaches the leader, and until the leader's decision reaches its disk. Links and
/// disks may be slow.
const UNDER_WAY_US: Micros = 3_000_000;
/// Without faults, an expired session ends within this time after its deadline.
const END_US: Micros = 1_000_000;

/// Time since a client was heard, and how much of it the leader stood still.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since_heard: Micros,
    stalled: Micros,
}

/// The last moment from which a server could count the timeout of a session, and how often the session had been attached then.
#[derive(Clone, Copy, Debug, Default)]
struct Sign {
    at: Micros,
    attaches: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Expiry {
    signs: BTreeMap<SessionId, Sign>,
    /// The latest time since which all was steady, of any look.
    steady_since: Micros,
    /// When a client was last heard by a server that was allowed to serve it.
    heard: BTreeMap<SessionId, Micros>,
    /// Of each server, when it began to stand still and until when, oldest first.
    pauses: BTreeMap<usize, Vec<(Micros, Micros)>>,
    /// The leader, and since when it leads.
    leader: Option<(usize, u64, Micros)>,
    /// When the first server applied the end of a session.
    ended: BTreeMap<SessionId, Micros>,
    /// Silences of sessions when a leader handed their expiry to its disk. From then on the expiry is decided, also if
    /// the client returns before a majority has it.
    proposed: BTreeMap<SessionId, Vec<Silence>>,
    /// The last long silence of a client that was heard again, and when.
    broken: BTreeMap<SessionId, (Silence, Micros)>,
    pub(crate) judged: u64,
    pub(crate) judged_ended: u64,
}

impl Expiry {
    /// A server has taken bytes from a client while its lease held.
    pub(crate) fn heard(&mut self, session: SessionId, at: Micros) {
        let last = *self.heard.entry(session).or_insert(at);
        if at > last + LONG_US {
            let silence = Silence { since_heard: at - last, stalled: self.stalled(last, at) };
            self.broken.insert(session, (silence, at));
        }
        self.heard.insert(session, at.max(last));
    }

    /// The server pauses until then. This replaces an earlier announcement.
    pub(crate) fn pauses(&mut self, server: usize, from: Micros, until: Micros) {
        self.goes_on(server, from);
        self.pauses.entry(server).or_default().push((from, until));
    }

    /// A server that stood still does not any more.
    pub(crate) fn goes_on(&mut self, server: usize, now: Micros) {
        for (_, until) in self.pauses.entry(server).or_default() {
            *until = now.min(*until);
        }
    }

    pub(crate) fn leads(&mut self, server: usize, term: u64, now: Micros) {
        if self.leader.is_none_or(|(_, last, _)| last < term) {
            self.leader = Some((server, term, now));
        }
    }

    /// When the leader of the newest term began to lead.
    pub(crate) fn led_since(&self) -> Micros {
        self.leader.map_or(0, |(_, _, since)| since)
    }

    /// How long the leader has stood still since.
    fn stalled(&self, since: Micros, now: Micros) -> Micros {
        let Some((leader, _, led_since)) = self.leader else { return 0 };
        let since = since.max(led_since);
        let pauses = self.pauses.get(&leader).into_iter().flatten();
        let within = pauses.map(|&(from, until)| until.min(now).saturating_sub(from.max(since)));
        within.filter(|&length| length > PAUSE_US).sum()
    }

    /// A server is the first to hand the expiry of a session to its disk.
    pub(crate) fn proposed(&mut self, session: SessionId, now: Micros) {
        let Some(&heard) = self.heard.get(&session) else { return };
        let silence = Silence { since_heard: now - heard, stalled: self.stalled(heard, now) };
        // The leader may have decided before it could know.
        let just_broken = self.broken.get(&session).filter(|(_, until)| now < until + UNDER_WAY_US);
        let silences = [silence].into_iter().chain(just_broken.map(|&(silence, _)| silence));
        self.proposed.entry(session).or_default().extend(silences);
    }

    /// A session is over, by the log.
    pub(crate) fn ended(
        &mut self,
        session: SessionId,
        is_expiry: bool,
        timeout_ms: u32,
        now: Micros,
    ) -> Verdict {
        self.ended.insert(session, now);
        // Nothing is known of a session that was never heard.
        let Some(silences) = self.proposed.get(&session).filter(|_| is_expiry) else { return Ok(()) };
        self.judged += 1;
        let timeout = Micros::from(timeout_ms) * 1_000;
        let is_long = |silence: &Silence| {
            silence.since_heard.saturating_sub(silence.stalled) + timeout * SLACK_PERCENT / 100 >= timeout
        };
        match silences.first() {
            Some(Silence { since_heard, stalled }) if !silences.iter().any(is_long) => broken!(
                Expiry,
                "session {session} of {timeout_ms} ms was to expire {} ms after its client was heard, of which the \
                 leader stood still for {}",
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

    /// A client was told that its session has expired.
    ///
    /// `is_over` says whether the log has the end of the session. The server that applied it may have stopped before it
    /// could report it.
    pub(crate) fn told_expired(&mut self, session: SessionId, is_over: bool) -> Verdict {
        self.judged_ended += 1;
        if is_over || self.ended.contains_key(&session) {
            Ok(())
        } else {
            broken!(Ended, "a client was told that session {session} has expired, which it has not")
        }
    }

    /// A server sends something to the client of a session, which may be served `lease` longer than it exists, however it
    /// ended.
    pub(crate) fn served(&mut self, session: SessionId, now: Micros, lease: Micros) -> Verdict {
        let Some(&at) = self.ended.get(&session) else { return Ok(()) };
        self.judged_ended += 1;
        if now > at + lease {
            return broken!(Ended, "session {session} is served {} ms after its end", (now - at) / 1_000);
        }
        Ok(())
    }

    /// A server has a reason to believe that the client of a session lives.
    pub(crate) fn may_live(&mut self, session: SessionId, now: Micros) {
        self.signs.entry(session).or_default().at = now;
    }

    /// A server may have been removed, or the leader has a new link to it. Its sessions are then given time from its last report (8c).
    pub(crate) fn reports_may_end(&mut self, now: Micros) {
        self.steady_since = self.steady_since.max(now);
    }

    /// A look at all sessions. There were no faults of servers and their network since `steady_since`. So no session may be left
    /// whose client gave its last sign so long ago that every extension is over. Slow disks, long ways and settings add `delay` to its end.
    pub(crate) fn look(
        &mut self,
        sessions: &BTreeMap<SessionId, Session>,
        steady_since: Micros,
        delay: Micros,
        now: Micros,
    ) -> Verdict {
        self.steady_since = self.steady_since.max(steady_since).max(self.led_since());
        for (&session, row) in sessions.iter().filter(|(_, row)| row.end.is_none()) {
            let sign = self.signs.entry(session).or_default();
            if sign.attaches != row.attached.len() {
                *sign = Sign { at: now, attaches: row.attached.len() };
            }
            let timeout = Micros::from(row.timeout_ms) * 1_000;
            let granted = timeout + (timeout / 3).max(ELECTION_MS * 1_000);
            if now > sign.at.max(self.steady_since) + granted + granted * SLACK_PERCENT / 100 + END_US + delay
            {
                return broken!(
                    Expiry,
                    "session {session} of {} ms is there {} ms after its client was heard",
                    row.timeout_ms,
                    (now - sign.at) / 1_000
                );
            }
        }
        Ok(())
    }

    /// A write of a session that is over was in the log, and did nothing.
    pub(crate) fn write_was_void(&mut self) {
        self.judged_ended += 1;
    }
}
