//! Continues the events of all watches where the last connection ended (docs/reference/protocol.md, "Replay").
//!
//! All watches share one position. If a server cannot replay from there, they are restored as with ZooKeeper, and have a position
//! again once all of them are set.

use ostler_connection::LossCause;
use ostler_types::{ErrorCode, EventType, Xid, Zxid};
use ostler_wire::proxy::Notice;
use ostler_wire::replay::ReplayStep;
use ostler_wire::{OpCode, ReplyHeader, WatchEvent};

use super::features::data_of_server;
use super::in_doubt::DeliveryState;
use super::requests::{MAX_SENDS, Reply};
use super::serving::Purpose;
use super::{Action, Caller, Machine, Phase};
use crate::error::Error;

/// How far the events of the watches have been delivered. It outlives connections and sessions.
#[derive(Debug, Default)]
pub(super) struct Position {
    /// Never decreases, even on a read-only server that lags.
    zxid: Zxid,
    /// Whether the watchers have all events up to `zxid`, and no later one.
    is_exact: bool,
    /// Number of replays that were requested from `zxid`.
    replays: u32,
    /// The id of the ensemble that `zxid` refers to, once a server has reported it.
    ensemble: Option<Vec<u8>>,
}

impl Position {
    fn advance(&mut self, zxid: Zxid) {
        if zxid > self.zxid {
            (self.zxid, self.replays) = (zxid, 0);
        }
    }
}

/// The state of progress notices and of the replay on one connection.
#[derive(Debug, Default)]
pub(super) struct Progress {
    is_requested: bool,
    /// Whether the server sends progress notices.
    is_enabled: bool,
    /// Set from the server's acceptance of a replay until its end.
    pub(super) is_replaying: bool,
    /// Number of unanswered setWatches requests.
    pub(super) restoring: usize,
    /// The events of a transaction that may have more. The next server would send them again, perhaps in another order.
    held: Vec<(Zxid, EventType, String)>,
}

impl<T: Caller> Machine<T> {
    /// Sets all watches on a new connection, and requests the events that they have missed.
    pub(super) fn restore_watches(&mut self) {
        // A replay that breaks every connection is not retried forever.
        self.position.is_exact &= !self.watches.is_empty() && self.position.replays < MAX_SENDS;
        if self.watches.is_empty() {
            return;
        }
        let is_replay = self.position.is_exact;
        self.position.replays += u32::from(is_replay);
        self.send_replay_step(if is_replay {
            ReplayStep::From(self.position.zxid)
        } else {
            ReplayStep::Progress
        });
        for batch in self.watches.to_arm(self.config.max_watches_bytes) {
            self.set_watches(batch);
        }
        if is_replay {
            self.send_replay_step(ReplayStep::End);
        }
    }

    /// Requests progress notices if the first queued request sets the connection's first watch. Returns whether it did.
    pub(super) fn request_notices(&mut self) -> bool {
        let (Phase::Serving(serving), Some(request)) = (&self.phase, self.queue.front()) else {
            return false;
        };
        let is_due = !serving.progress.is_requested
            && request.sets_watch()
            && matches!(request.delivery, DeliveryState::ToSend)
            && !request.is_cancelled();
        if is_due {
            self.send_replay_step(ReplayStep::Progress);
        }
        is_due
    }

    fn send_replay_step(&mut self, step: ReplayStep) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        serving.progress.is_requested = true;
        let mut frame = Vec::new();
        step.encode(Xid(0), &mut frame);
        self.send(OpCode::GetData, &frame, Purpose::Replay(step));
    }

    pub(super) fn handle_replay_step(&mut self, step: ReplayStep, result: Result<Reply, Error>) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        let progress = &mut serving.progress;
        if step == ReplayStep::End {
            match (progress.is_replaying, &result) {
                // No server would show the next event.
                (true, Err(error)) if error.code() == Some(ErrorCode::NoNode) => self.abandon_replay(error),
                // The server would withhold all further events.
                (true, Err(error)) => self.refused(error),
                _ => progress.is_replaying = false,
            }
            return;
        }
        let ensemble = data_of_server(result);
        let is_accepted = ensemble.is_some();
        if let Some(ensemble) = ensemble
            && *self.position.ensemble.get_or_insert_with(|| ensemble.clone()) != ensemble
        {
            self.position = Position { ensemble: Some(ensemble), ..Position::default() };
            if step != ReplayStep::Progress {
                return self.lose(LossCause::Refused(ErrorCode::BadArguments.code()));
            }
        }
        progress.is_enabled |= is_accepted;
        if let ReplayStep::From(_) = step {
            (progress.is_replaying, self.position.is_exact) = (is_accepted, is_accepted);
        }
    }

    /// Whether the server has accepted a replay that has not ended yet.
    pub(super) fn is_replaying(&self) -> bool {
        matches!(&self.phase, Phase::Serving(serving) if serving.progress.is_replaying)
    }

    /// Leaves a replay that cannot deliver all events. The next connection restores them without one.
    pub(super) fn abandon_replay(&mut self, error: &Error) {
        self.position.is_exact = false;
        self.refused(error);
    }

    /// Handles a frame with the xid of notices.
    pub(super) fn handle_notice(&mut self, header: ReplyHeader, body: &[u8]) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        match Notice::decode(header, body) {
            Ok(Notice::Progress { zxid, .. }) => {
                // A server that refuses a replay sends notices all the same.
                serving.progress.is_enabled = true;
                self.reach(zxid);
            }
            // The other kinds are for proxies.
            Ok(_) => {}
            Err(error) => self.lose(LossCause::Protocol(error.into())),
        }
    }

    /// Delivers an event, or holds it back until its transaction is known to be complete.
    pub(super) fn handle_event(&mut self, zxid: Zxid, event: WatchEvent<'_>) {
        let Phase::Serving(serving) = &self.phase else { return };
        if serving.progress.held.first().is_some_and(|(held, ..)| *held != zxid) {
            self.release_events();
        }
        let Phase::Serving(serving) = &mut self.phase else { return };
        self.position.is_exact &= zxid.0 > 0;
        if self.position.is_exact {
            serving.progress.held.push((zxid, event.kind, event.path.into_owned()));
        } else {
            self.deliver_event(zxid, event.kind, &event.path);
        }
    }

    /// Delivers the held events, because a later frame shows that their transaction has no more.
    pub(super) fn release_events(&mut self) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        for (zxid, kind, path) in std::mem::take(&mut serving.progress.held) {
            self.deliver_event(zxid, kind, &path);
        }
    }

    fn deliver_event(&mut self, zxid: Zxid, kind: EventType, path: &str) {
        self.position.advance(zxid);
        for watcher in self.watches.fire(kind, path) {
            let is_last = !self.watches.has(watcher);
            self.actions.push_back(Action::Event { watcher, zxid, kind, path: path.to_owned(), is_last });
        }
    }

    /// Records that the connection has received all events up to `zxid` for the watches that are set on it.
    pub(super) fn reach(&mut self, zxid: Zxid) {
        self.release_events();
        let Phase::Serving(serving) = &self.phase else { return };
        let Progress { is_enabled, is_replaying, restoring, .. } = serving.progress;
        if is_enabled && (is_replaying || restoring == 0) && zxid.0 > 0 {
            self.position.is_exact |= zxid >= self.position.zxid;
            self.position.advance(zxid);
        }
    }

    /// Marks all watches as lost with the connection.
    pub(super) fn suspend_watches(&mut self) {
        // During a replay, an error reply may have a zxid that the events have not reached.
        let has_position = self.position.is_exact || self.is_replaying();
        self.watches.disarm(if has_position { self.position.zxid } else { self.last_zxid_seen });
    }
}
