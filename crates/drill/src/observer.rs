//! Follows what the application does. Time is passed in as an argument.

mod counters;
mod duplicates;
mod holders;
mod ledger;
mod locks;
mod reads;
mod recovery;
mod rejections;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ostler_types::SessionId;

pub(crate) use counters::{Counting, DoubleCount};
pub(crate) use duplicates::Duplicate;
pub(crate) use holders::{STRAY_OCCASIONS, SplitBrain};
pub(crate) use ledger::{Counts, Ledger};
pub(crate) use locks::Party;
pub(crate) use recovery::Deficits;
pub(crate) use rejections::ReceivedError;

use crate::effect::{Effect, WatchKind};
use crate::names::is_within;
use crate::trap::{Trap, Write, WriteKind};
use counters::Counters;
use duplicates::LostCreates;
use holders::Holders;
use reads::{Reads, Watches};
use recovery::Baseline;
use rejections::Rejections;
use writes::Writes;

/// A write is regular if it has recurred within this many times the minimum age of the baseline.
const REGULAR_WITHIN: u32 = 3;

/// Whether the client has received the frame that reported an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Delivered,
    Lost,
}

#[derive(Debug, Default)]
pub(crate) struct Observer {
    pub(crate) ledger: Ledger,
    pub(crate) holders: Holders,
    pub(crate) counters: Counters,
    pub(crate) reads: Reads,
    /// Those since the last baseline.
    pub(crate) rejections: Rejections,
    /// The replica of each session, if there are several.
    pub(crate) replicas: BTreeMap<SessionId, usize>,
    /// Selects the next write that loses its reply.
    pub(crate) trap: Option<Trap>,
    /// The writes that a trap has caught.
    pub(crate) caught: Vec<Write>,
    /// Number of answered requests, without heartbeats and the requests of a reconnect.
    pub(crate) requests: u64,
    /// Roots of the subtrees that are not checked.
    ignored: Vec<String>,
    writes: Writes,
    lost_creates: LostCreates,
    baseline: Baseline,
}

impl Observer {
    pub(crate) fn new(ignored: Vec<String>) -> Observer {
        Observer { ignored, ..Observer::default() }
    }

    /// Records the effects of one frame. Returns [`Delivery::Lost`] also if the trap has caught it.
    pub(crate) fn record(
        &mut self,
        session: SessionId,
        mut effects: Vec<Effect>,
        mut delivery: Delivery,
        now: Instant,
    ) -> Delivery {
        effects.retain(|effect| {
            !effect.path().is_some_and(|path| self.ignored.iter().any(|root| is_within(path, root)))
        });
        for write in effects.iter().filter_map(Write::of) {
            if delivery == Delivery::Lost {
                break;
            }
            let Some(trap) = self.trap.take_if(|trap| trap.catches(&write)) else {
                self.writes.record_acknowledged(&write, now);
                continue;
            };
            // A registration is only repeated for another session.
            if !matches!(trap, Trap::EphemeralBelow(_)) {
                self.writes.record_interrupted(&write, REGULAR_WITHIN * self.baseline.min_age, now);
            }
            self.caught.push(write);
            delivery = Delivery::Lost;
        }
        for effect in effects {
            match effect {
                Effect::WatchSet(_)
                | Effect::WatchEnded(_)
                | Effect::Listed(_)
                | Effect::Read(_)
                | Effect::Rejected(_)
                    if delivery == Delivery::Lost => {}
                Effect::SessionClosed => self.end_session(session, now),
                Effect::Rejected(rejection) => self.rejections.record(rejection),
                effect => {
                    if self.ledger.credentials(session).is_some() {
                        self.holders.record(self.party(session), &effect, now);
                    }
                    self.counters.record(self.party(session), &effect, delivery, now);
                    self.reads.record(&effect);
                    self.baseline.record(&effect);
                    self.lost_creates.record(session, &effect, delivery, now);
                    self.ledger.record(session, effect, now);
                }
            }
        }
        delivery
    }

    pub(crate) fn end_session(&mut self, session: SessionId, now: Instant) {
        for path in self.ledger.end(session) {
            self.baseline.note_absent(&path);
            self.holders.locks.remove(&path, now);
        }
        self.replicas.remove(&session);
    }

    fn party(&self, session: SessionId) -> Party {
        self.replicas.get(&session).map_or(Party::Session(session), |index| Party::Replica(*index))
    }

    pub(crate) fn sessions_of(&self, party: Party) -> Vec<SessionId> {
        self.ledger.sessions().map(|session| session.id).filter(|id| self.party(*id) == party).collect()
    }

    pub(crate) fn end_learning(&mut self) {
        let parties = self.ledger.connected_sessions().map(|session| self.party(session)).collect();
        let watches = self.ledger.watchers().filter(|(_, watch)| watch.kind == WatchKind::Data);
        let watches: Vec<_> =
            watches.map(|(session, watch)| (self.party(session), watch.path.as_str())).collect();
        self.holders.end_learning(parties, &watches);
    }

    /// The persistent znodes that the application has read and watches.
    pub(crate) fn watched_data(&self) -> Vec<String> {
        self.reads.watched(&self.watches(), |path| self.ledger.is_ephemeral(path))
    }

    /// The changed znodes that the application has read, but no longer watches.
    pub(crate) fn unrenewed_watches(&self) -> Vec<String> {
        self.reads.unrenewed(&self.watches())
    }

    fn watches(&self) -> Watches<'_> {
        Watches::of(self.ledger.watches().map(|(watch, _)| watch))
    }

    /// Records that the drill has deleted an empty container.
    pub(crate) fn remove_container(&mut self, path: &str) {
        self.ledger.remove_container(path);
        self.baseline.note_absent(path);
    }

    /// The kinds of writes that were acknowledged after `time`.
    pub(crate) fn writes_after(&self, time: Instant) -> Vec<WriteKind> {
        self.writes.kinds_after(time).cloned().collect()
    }

    /// From now on, expects the application to hold what it has held for at least `min_age`.
    pub(crate) fn take_baseline(&mut self, min_age: Duration, now: Instant) {
        self.baseline = Baseline::of(&self.ledger, &self.reads, min_age, now);
        self.reads.restart();
        self.holders.restart();
        self.rejections = Rejections::default();
        self.lost_creates.restart();
        self.writes.interrupted = None;
    }

    /// Compares the application with the baseline.
    pub(crate) fn deficits(&self, now: Instant) -> Deficits {
        let stopped_write = self.writes.interrupted.clone();
        let stale = self.reads.stale(|| self.watches());
        Deficits { stopped_write, stale, ..self.baseline.deficits(&self.ledger, &self.lost_creates, now) }
    }
}
