//! The measurements that let a session's silence accumulate across elections (decision 3).
//!
//! Every server measures, in *time in service*, how long its own sessions have been silent, and how long ago it last
//! helped to renew each other server's lease. Time is in service while a confirmed leader acknowledges this server's
//! reports. All results are lower bounds.

mod detached;

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Slot, Term};

pub use detached::DetachedSession;
use detached::DetachedSessions;
pub(crate) use detached::Recipients;

/// A server's reports count as interrupted after this gap, which is five report intervals.
pub(crate) const INTERRUPTED_MS: Millis = Millis(500);

/// One server's measurements, for the leader of `term`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Silences {
    pub term: Term,
    /// Time since the sender may have helped to renew the lease of any server.
    pub any_lease: Millis,
    /// The same for the servers for which it is shorter.
    pub leases: Vec<(Slot, Millis)>,
    /// The sender's sessions that have missed a ping.
    pub sessions: Vec<SilentSession>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SilentSession {
    pub session: SessionId,
    pub generation: Generation,
    pub silent: Millis,
    /// Whether its server has meanwhile been out of service for so long that the client may have had to reconnect.
    pub had_outage: bool,
}

/// A point in time, as the total time in service and out of service before it.
#[derive(Clone, Copy, Debug, Default)]
struct ServiceTime {
    service: Millis,
    outage: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct SilenceTracker {
    /// The arrival of the last acknowledgement, on both clocks.
    acknowledged: (MonoTime, ServiceTime),
    /// Nothing is known about the time before this.
    since: ServiceTime,
    /// The last activity of each session that has been attached to this server since.
    heard: HashMap<SessionId, ServiceTime, FixedState>,
    pub(crate) detached: DetachedSessions,
    any_lease: Millis,
    leases: BTreeMap<Slot, Millis>,
}

impl SilenceTracker {
    /// Records an acknowledgement by a confirmed leader. Returns whether it ends an outage.
    pub(crate) fn acknowledged(&mut self, now: MonoTime) -> bool {
        let (last, time) = &mut self.acknowledged;
        let gap = now.since(std::mem::replace(last, now));
        let is_outage = gap > INTERRUPTED_MS;
        *if is_outage { &mut time.outage } else { &mut time.service } += gap;
        is_outage
    }

    /// Returns the latest reading that `now` can turn out to have.
    fn at(&self, now: MonoTime) -> ServiceTime {
        let (last, time) = self.acknowledged;
        let gap = now.since(last);
        if gap > INTERRUPTED_MS { time } else { ServiceTime { service: time.service + gap, ..time } }
    }

    /// Records that a session was created or attached, on this server if `is_local`.
    pub(crate) fn attached(
        &mut self,
        session: SessionId,
        generation: Generation,
        is_local: bool,
        now: MonoTime,
    ) {
        self.detached.attached(session, generation);
        if is_local {
            self.heard.insert(session, self.at(now));
        } else {
            self.heard.remove(&session);
        }
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        self.heard.remove(&session);
        self.detached.remove(session);
    }

    /// Records that a session of this server has no connection. All its activity must have been recorded.
    pub(crate) fn detach(&mut self, session: SessionId, generation: Generation) {
        let heard = self.heard.get(&session).unwrap_or(&self.since).service;
        self.detached.record(DetachedSession { session, generation, silent: Millis::ZERO }, heard);
        self.detached.announce(session);
    }

    /// Records another server's announcement.
    pub(crate) fn record_detached(&mut self, detached: DetachedSession, now: MonoTime) {
        self.detached.record(detached, self.at(now).service);
    }

    /// Takes the next announcements of up to `limit` detached sessions, with their silence as of the last acknowledgement.
    pub(crate) fn take_unannounced(&mut self, limit: usize) -> Vec<(Recipients, Vec<DetachedSession>)> {
        self.detached.take_unannounced(self.acknowledged.1.service, limit)
    }

    pub(crate) fn touch(&mut self, session: SessionId, now: MonoTime) {
        let time = self.at(now);
        if let Some(heard) = self.heard.get_mut(&session) {
            *heard = time;
        }
    }

    /// Records that this server is part of a majority that may renew the leases of `servers`. A leader of an earlier
    /// release names none, and may renew all.
    pub(crate) fn renewing(&mut self, servers: &[u8], now: MonoTime) {
        let time = self.at(now).service;
        if servers.is_empty() {
            self.any_lease = time;
        }
        self.leases.extend(servers.iter().map(|&server| (Slot(server), time)));
    }

    /// Records a change of the membership. Earlier majorities need not overlap with later ones.
    pub(crate) fn membership_changed(&mut self) {
        self.since = self.at(self.acknowledged.0 + INTERRUPTED_MS);
        self.any_lease = self.since.service;
    }

    /// Continues from a snapshot, which replaces the entries that attach and end sessions.
    pub(crate) fn install(&mut self, state: &State) {
        self.heard.clear();
        self.detached.retain(|session, generation| {
            state.session(session).is_some_and(|row| row.generation <= generation)
        });
        self.membership_changed();
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.heard.keys().chain(self.detached.sessions())
    }

    /// Returns the measurements of `server` as of the last acknowledgement, with at most `limit` sessions. Its frontends
    /// have reported all activity before `heard_through`.
    pub(crate) fn measure(
        &self,
        state: &State,
        server: Slot,
        term: Term,
        heard_through: MonoTime,
        limit: usize,
    ) -> Silences {
        let (now, ServiceTime { service, outage }) = self.acknowledged;
        let own = state.sessions().filter(|(_, row)| row.server == server);
        let sessions = own.filter_map(|(session, row)| {
            let heard = self.heard.get(&session).unwrap_or(&self.since);
            let silent = service.saturating_sub(heard.service + now.since(heard_through));
            let ping_interval = Millis::from(row.timeout_ms) / 3;
            let had_outage = outage - heard.outage >= ping_interval;
            (silent > ping_interval).then_some(SilentSession {
                session,
                generation: row.generation,
                silent,
                had_outage,
            })
        });
        let others = self.leases.iter().map(|(&server, &at)| (server, service.saturating_sub(at)));
        Silences {
            term,
            any_lease: service.saturating_sub(self.any_lease),
            leases: others.filter(|lease| lease.0 != server).chain([(server, Millis::ZERO)]).collect(),
            sessions: sessions.take(limit).collect(),
        }
    }
}

impl Silences {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64(self.term.0);
        put_ms(out, self.any_lease);
        out.put_u16(self.leases.len() as u16);
        for &(server, age) in &self.leases {
            out.put_u8(server.0);
            put_ms(out, age);
        }
        for silent in &self.sessions {
            out.put_i64(silent.session.0);
            out.put_u64(silent.generation.0);
            put_ms(out, silent.silent);
            out.put_u8(silent.had_outage.into());
        }
    }

    pub(crate) fn read(bytes: &mut Bytes) -> Result<Silences, bytes::TryGetError> {
        let (term, any_lease) = (Term(bytes.try_get_u64()?), bytes.try_get_u32()?.into());
        let mut all = Silences { term, any_lease, ..Silences::default() };
        for _ in 0..bytes.try_get_u16()? {
            all.leases.push((Slot(bytes.try_get_u8()?), bytes.try_get_u32()?.into()));
        }
        while bytes.has_remaining() {
            all.sessions.push(SilentSession {
                session: SessionId(bytes.try_get_i64()?),
                generation: Generation(bytes.try_get_u64()?),
                silent: bytes.try_get_u32()?.into(),
                had_outage: bytes.try_get_u8()? != 0,
            });
        }
        Ok(all)
    }
}

pub(crate) fn put_ms(out: &mut BytesMut, time: Millis) {
    out.put_u32(time.get().try_into().unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_known_of_leases_before_a_start_or_a_membership_change() {
        let (mut tracker, state) = (SilenceTracker::default(), State::with_index_seed(7));
        let age = |tracker: &mut SilenceTracker, now| {
            tracker.acknowledged(MonoTime(now));
            tracker.measure(&state, Slot(1), Term(1), MonoTime(now), 1).any_lease.get()
        };
        assert_eq!([60_000, 60_400].map(|now| age(&mut tracker, now)), [0, 400]);
        tracker.membership_changed();
        assert_eq!(age(&mut tracker, 60_800), 0);
    }
}
