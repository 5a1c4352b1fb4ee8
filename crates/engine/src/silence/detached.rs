//! The silence of *detached* sessions, whose connection has ended (decision 3).
//!
//! Such a session is served again only after an attach, which changes its generation. No lease covers it, so every
//! server can keep measuring its silence, whatever happens to the server that had the connection.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_types::time::Millis;
use ostler_types::{Generation, NodeId, SessionId};

/// A session without a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetachedSession {
    pub session: SessionId,
    pub generation: Generation,
    /// A lower bound, in time in service.
    pub silent: Millis,
}

/// The servers that an announcement is for, which may include this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipients {
    All,
    Only(NodeId),
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    generation: Generation,
    silent: Millis,
    /// This server's time in service when the session had been silent for so long.
    at: Millis,
}

impl Measurement {
    fn silent_at(&self, service: Millis) -> Millis {
        (self.silent + service).saturating_sub(self.at)
    }
}

/// The detached sessions of all servers.
#[derive(Debug, Default)]
pub(crate) struct DetachedSessions {
    all: HashMap<SessionId, Measurement, FixedState>,
    unannounced: BTreeMap<Recipients, VecDeque<SessionId>>,
}

impl DetachedSessions {
    /// Records a measurement, unless a longer silence or a later generation is known.
    pub(super) fn record(&mut self, detached: DetachedSession, service: Millis) {
        let new = Measurement { generation: detached.generation, silent: detached.silent, at: service };
        let known = self.all.entry(detached.session).or_insert(new);
        if (known.generation, known.silent_at(service)) < (new.generation, new.silent) {
            *known = new;
        }
    }

    pub(super) fn announce(&mut self, session: SessionId) {
        self.unannounced.entry(Recipients::All).or_default().push_back(session);
    }

    /// Queues all sessions for a new leader, or for a server that may have restarted.
    pub(crate) fn repeat_to(&mut self, node: NodeId) {
        self.unannounced.insert(Recipients::Only(node), self.all.keys().copied().collect());
    }

    /// Takes the next announcements, each of up to `limit` sessions.
    pub(super) fn take_unannounced(
        &mut self,
        service: Millis,
        limit: usize,
    ) -> Vec<(Recipients, Vec<DetachedSession>)> {
        let measure = |session| {
            let known = self.all.get(&session)?;
            Some(DetachedSession { session, generation: known.generation, silent: known.silent_at(service) })
        };
        let mut announcements = Vec::new();
        self.unannounced.retain(|&to, queue| {
            let sessions: Vec<_> = queue.drain(..limit.min(queue.len())).filter_map(measure).collect();
            announcements.extend((!sessions.is_empty()).then_some((to, sessions)));
            !queue.is_empty()
        });
        announcements
    }

    /// Records that a session has reached `generation`. A server that lags behind the log may already know of its end.
    pub(super) fn attached(&mut self, session: SessionId, generation: Generation) {
        if self.all.get(&session).is_some_and(|known| known.generation < generation) {
            self.remove(session);
        }
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.all.remove(&session);
    }

    /// Forgets the sessions for which `is_kept` returns `false`.
    pub(super) fn retain(&mut self, is_kept: impl Fn(SessionId, Generation) -> bool) {
        self.all.retain(|&session, known| is_kept(session, known.generation));
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.all.keys()
    }
}

impl DetachedSession {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_i64(self.session.0);
        out.put_u64(self.generation.0);
        super::put_ms(out, self.silent);
    }

    pub(crate) fn read(bytes: &mut Bytes) -> Option<DetachedSession> {
        Some(DetachedSession {
            session: SessionId(bytes.try_get_i64().ok()?),
            generation: Generation(bytes.try_get_u64().ok()?),
            silent: bytes.try_get_u32().ok()?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: SessionId = SessionId(5);

    fn detached(generation: u64, silent: u64) -> DetachedSession {
        DetachedSession { session: S, generation: Generation(generation), silent: Millis(silent) }
    }

    fn announced(all: &mut DetachedSessions, service: u64) -> Vec<DetachedSession> {
        all.repeat_to(NodeId(1));
        all.take_unannounced(Millis(service), 10).remove(0).1
    }

    #[test]
    fn the_longest_silence_of_the_latest_generation_counts() {
        let mut all = DetachedSessions::default();
        all.record(detached(2, 900), Millis(100));
        all.record(detached(2, 950), Millis(200));
        all.record(detached(1, 5_000), Millis(200));
        assert_eq!(announced(&mut all, 300), [detached(2, 1_100)]);
        all.record(detached(2, 1_200), Millis(300));
        assert_eq!(announced(&mut all, 300), [detached(2, 1_200)]);
        all.record(detached(3, 0), Millis(400));
        assert_eq!(announced(&mut all, 500), [detached(3, 100)]);
    }

    #[test]
    fn only_a_later_attach_ends_a_measurement() {
        let mut all = DetachedSessions::default();
        all.record(detached(2, 0), Millis::ZERO);
        all.attached(S, Generation(2));
        assert_eq!(announced(&mut all, 0).len(), 1);
        all.announce(S);
        all.attached(S, Generation(3));
        assert_eq!(all.take_unannounced(Millis::ZERO, 10), []);
    }
}
