//! The flight recorder: what this server knows about its sessions and their connections, for people who ask why a
//! session ended.
//!
//! No decision reads it: neither apply nor a frontend does. So it is not replicated, and servers may know different
//! things ([decision 8](../../../docs/internals/decisions/0008-flight-recorder.md)). It records changes and never requests, so
//! one lock for all threads is enough. A thread that needs the state's lock too takes that one first.
//!
//! Times are Unix milliseconds by this server's wall clock. The ends of sessions have the log's time.

mod connection;
mod ended;
mod names;
mod report;
mod saved;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_tree::{EndCause, State};
use ostler_types::{AuthId, Generation, ServerId, SessionId};
use parking_lot::Mutex;

use crate::{ConnectionEnd, Millis};
use connection::{Connection, Life};
pub(crate) use connection::{ENDS, SERVER_ENDED, place_of};
pub(crate) use ended::Ended;
use names::Names;
pub(crate) use report::Part;
pub use report::{ListedSession, parse_session};

/// A gap in the core's loop longer than this is recorded as a stall of the server. Heartbeats are seconds apart.
const STALL_MS: Millis = 500;
/// The loop may run thousands of times a second; it is looked at no more often than this.
const LOOK_MS: Millis = 20;
/// Stalls remembered.
const STALLS: usize = 64;
/// If the wall clock moves by more than this against the other clock, it was set, milliseconds.
const CLOCK_SET_MS: u64 = 60_000;
/// How long after that the wall clock is not trusted.
const STEADY_MS: Millis = 600_000;

/// How many ended sessions are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecorderSettings {
    /// This server's number.
    pub server: ServerId,
    /// Most sessions (`ostler.endedSessionsKept`).
    pub ended: usize,
    /// For how long, milliseconds (`ostler.endedSessionsKeptHours`).
    pub ended_ms: i64,
}

impl Default for RecorderSettings {
    fn default() -> Self {
        RecorderSettings { server: 1.into(), ended: 10_000, ended_ms: 72 * 3_600_000 }
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Recorder {
    settings: RecorderSettings,
    /// Wall clock minus the clock that runs through suspends.
    offset_ms: AtomicI64,
    /// When the wall clock was last found to have been set, by the other one.
    set_at: AtomicU64,
    /// When the core's loop was last seen to run; 0 before the first time.
    observed: AtomicU64,
    /// When that was first, by the wall clock. Earlier times are known only from a saved record.
    since_ms: AtomicI64,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    /// Live sessions that this server has served.
    lives: HashMap<SessionId, Life, FixedState>,
    ended: HashMap<SessionId, Box<Ended>, FixedState>,
    past: Past,
    names: Names,
    stalls: VecDeque<Stall>,
    changes: u64,
}

/// Ended sessions, oldest first. Sessions that their clients closed are apart: scripts and probes open and close
/// thousands, which must not push out the few that expired.
#[derive(Debug, Default)]
struct Past {
    closed: VecDeque<SessionId>,
    others: VecDeque<SessionId>,
}

/// The server did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stall {
    /// When it was over.
    until_ms: i64,
    for_ms: u32,
}

impl Recorder {
    /// A recorder that knows nothing yet.
    pub fn new(settings: RecorderSettings) -> Recorder {
        Recorder { settings, ..Recorder::default() }
    }

    /// The core's loop runs. Notices when the clock was set, and when the server did not run.
    pub(crate) fn observe(&self, now: Millis, wall_ms: i64) {
        let before = self.observed.load(Ordering::Relaxed);
        let gap = now.saturating_sub(before);
        if gap < LOOK_MS {
            return;
        }
        self.observed.store(now, Ordering::Relaxed);
        let offset_ms = wall_ms - now as i64;
        let moved_ms = offset_ms.abs_diff(self.offset_ms.swap(offset_ms, Ordering::Relaxed));
        if before == 0 || moved_ms > CLOCK_SET_MS {
            self.set_at.store(now, Ordering::Relaxed);
        }
        if before == 0 {
            self.since_ms.store(wall_ms, Ordering::Relaxed);
        }
        let mut records = self.records.lock();
        if gap > STALL_MS && before != 0 {
            if records.stalls.len() == STALLS {
                records.stalls.pop_front();
            }
            records.stalls.push_back(Stall { until_ms: wall_ms, for_ms: clamp(gap) });
        }
        // A wrong clock must not make all ended sessions look old.
        let is_steady = now.saturating_sub(self.set_at.load(Ordering::Relaxed)) >= STEADY_MS;
        records.forget(&self.settings, is_steady.then_some(wall_ms));
    }

    /// The server that it belongs to.
    pub fn server(&self) -> ServerId {
        self.settings.server
    }

    /// How many sessions have expired since then.
    pub fn expired_since(&self, at_ms: i64) -> usize {
        let Records { past: Past { others, .. }, ended, .. } = &*self.records.lock();
        let first = others.partition_point(|session| ended[session].at_ms < at_ms);
        // Without a cause, it may have been closed while this server was away.
        others.range(first..).filter(|session| ended[*session].cause == Some(EndCause::Expired)).count()
    }

    fn wall_ms(&self, now: Millis) -> i64 {
        now as i64 + self.offset_ms.load(Ordering::Relaxed)
    }

    /// Grows with every change that [`save`](Self::save) would show.
    pub fn changes(&self) -> u64 {
        self.records.lock().changes
    }

    /// A connection of this server has got the session.
    pub(crate) fn connected(
        &self,
        session: SessionId,
        generation: Generation,
        peer: SocketAddr,
        timeout_ms: u32,
        auth: &[AuthId],
        now: Millis,
    ) {
        let opened_ms = self.wall_ms(now);
        let records = &mut *self.records.lock();
        let who = records.names.of(auth);
        let connection = Connection::new(generation, peer, timeout_ms, who, opened_ms);
        // The session may have ended already, because apply is ahead of the frontends.
        let life = match records.ended.get_mut(&session) {
            Some(ended) => &mut ended.life,
            None => records.lives.entry(session).or_default(),
        };
        life.add(connection);
        records.changes += 1;
    }

    /// A returning client was disconnected because it has seen a later state than this server. So this is why its
    /// session has no connection, and not the end of its last one.
    pub(crate) fn came_ahead(
        &self,
        session: SessionId,
        generation: Generation,
        peer: SocketAddr,
        timeout_ms: u32,
        now: Millis,
    ) {
        if self.records.lock().connection(session, generation).is_none() {
            self.connected(session, generation, peer, timeout_ms, &[], now);
        }
        self.disconnected(session, generation, ConnectionEnd::ClientAhead, 0, now);
    }

    /// The client has authenticated.
    pub(crate) fn identified(&self, session: SessionId, generation: Generation, auth: &[AuthId]) {
        let records = &mut *self.records.lock();
        let who = records.names.of(auth);
        records.change(session, generation, |connection| connection.who = who);
    }

    /// The client is heard, after a silence of `gap`.
    pub(crate) fn heard(&self, session: SessionId, generation: Generation, gap: Millis, now: Millis) {
        let at_ms = self.wall_ms(now);
        let records = &mut *self.records.lock();
        // A heartbeat alone is no reason to save the record.
        let is_late =
            records.connection(session, generation).is_some_and(|connection| connection.heard(gap, at_ms));
        records.changes += u64::from(is_late);
    }

    /// How many requests of this connection were too large so far, and how many writes were refused for lack of room.
    pub(crate) fn refused(&self, session: SessionId, generation: Generation, oversized: u32, throttled: u32) {
        let clamp = |count| u16::try_from(count).unwrap_or(u16::MAX);
        self.records.lock().change(session, generation, |connection| {
            (connection.oversized, connection.throttled) = (clamp(oversized), clamp(throttled));
        });
    }

    /// A connection is gone.
    pub(crate) fn disconnected(
        &self,
        session: SessionId,
        generation: Generation,
        end: ConnectionEnd,
        silent: Millis,
        now: Millis,
    ) {
        let at_ms = self.wall_ms(now);
        self.records.lock().change(session, generation, |connection| connection.close(end, silent, at_ms));
    }

    /// A session is over.
    pub(crate) fn ended(&self, session: SessionId, end: Ended) {
        let records = &mut *self.records.lock();
        match records.ended.get_mut(&session) {
            // The session was noted as ended before the log gave the cause.
            Some(known) if known.cause.is_none() => {
                let life = std::mem::take(&mut known.life);
                **known = Ended { life, ..end };
            }
            // A replayed log repeats known ends.
            Some(_) => {}
            None => {
                records.add_ended(session, end);
                records.forget(&self.settings, None);
            }
        }
    }

    /// How the last connection of a session to this server ended, as reports name it; nothing while it is open. `None` if no
    /// connection is remembered.
    pub fn last_end(&self, session: SessionId) -> Option<Option<&'static str>> {
        let records = self.records.lock();
        let life = match records.lives.get(&session) {
            Some(life) => life,
            None => &records.ended.get(&session)?.life,
        };
        Some(life.0.last()?.end_name())
    }

    /// A client has asked for a session that is over.
    pub(crate) fn asked_again(&self, session: SessionId, now: Millis) {
        let at_ms = self.wall_ms(now);
        let records = &mut *self.records.lock();
        if let Some(ended) = records.ended.get_mut(&session) {
            ended.asked_again(at_ms);
            records.changes += 1;
        }
    }

    /// The state is up to date. Sessions that ended in entries which a snapshot has replaced are noted without a cause.
    pub(crate) fn caught_up(&self, state: &State) {
        let records = &mut *self.records.lock();
        let gone = records.lives.keys().filter(|&&session| state.session(session).is_none());
        let mut gone: Vec<SessionId> = gone.copied().collect();
        gone.sort_unstable();
        for session in gone {
            records.add_ended(session, Ended::unknown(state.time_ms()));
        }
        records.forget(&self.settings, None);
    }
}

impl Records {
    fn add_ended(&mut self, session: SessionId, mut end: Ended) {
        if let Some(life) = self.lives.remove(&session) {
            end.life = life;
        }
        let is_closed = end.cause == Some(EndCause::Closed);
        if self.ended.insert(session, Box::new(end)).is_none() {
            if is_closed { &mut self.past.closed } else { &mut self.past.others }.push_back(session);
        }
        self.changes += 1;
    }

    /// Drops the oldest ended sessions if there are too many. If the time is known, it also drops sessions that ended
    /// too long ago.
    fn forget(&mut self, settings: &RecorderSettings, now_ms: Option<i64>) {
        let oldest_ms = now_ms.map_or(i64::MIN, |now_ms| now_ms.saturating_sub(settings.ended_ms));
        let Past { closed, others } = &mut self.past;
        for past in [&mut *closed, &mut *others] {
            while let Some(session) = past.pop_front_if(|session| self.ended[session].at_ms < oldest_ms) {
                self.ended.remove(&session);
            }
        }
        while self.ended.len() > settings.ended {
            let fewer = if closed.len() > settings.ended / 2 { &mut *closed } else { &mut *others };
            let Some(session) = fewer.pop_front() else { break };
            self.ended.remove(&session);
        }
    }

    /// Drops names that no recorded connection has. Otherwise a client that authenticates with a thousand names would
    /// be the last one whose name is kept.
    fn drop_unused_names(&mut self) {
        let mut names = Names::default();
        let mut moved = vec![None; self.names.all().len()];
        let ended = self.ended.values_mut().map(|ended| &mut ended.life);
        for connection in self.lives.values_mut().chain(ended).flat_map(|life| &mut life.0) {
            let Some(place) = usize::from(connection.who.0).checked_sub(1) else { continue };
            let Some(text) = self.names.all().get(place) else { continue };
            connection.who = *moved[place].get_or_insert_with(|| names.keep(text));
        }
        self.names = names;
    }

    /// Changes what is known of a connection, whether its session lives or not.
    fn change(&mut self, session: SessionId, generation: Generation, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.connection(session, generation) {
            change(connection);
            self.changes += 1;
        }
    }

    fn connection(&mut self, session: SessionId, generation: Generation) -> Option<&mut Connection> {
        let life = match self.lives.get_mut(&session) {
            Some(life) => life,
            None => &mut self.ended.get_mut(&session)?.life,
        };
        life.connection(generation)
    }
}

impl Past {
    fn oldest_first(&self, ended: &HashMap<SessionId, Box<Ended>, FixedState>) -> Vec<SessionId> {
        let mut all: Vec<SessionId> = self.closed.iter().chain(&self.others).copied().collect();
        all.sort_by_key(|session| ended[session].at_ms);
        all
    }
}

fn clamp(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
