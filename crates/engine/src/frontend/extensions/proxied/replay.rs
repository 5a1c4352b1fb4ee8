//! Continues a session's events from the change history (protocol, "Replay"; decision 19).
//!
//! During a replay the connection has a position in the past. Its watches are exempt from live events, and each step triggers them
//! for the transactions that it passes. Reads are served from the pin at that position, so they set their watches there too.
//!
//! If the history or the pin is gone, a proxy's replay continues as far as the znodes prove that they are unchanged.

use ostler_tree::{Aspect, ChangeKind, Pin, State, Unchanged};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, Stat, Xid, Zxid};
use ostler_wire::keeper::{self, Read};
use ostler_wire::proxy::{PROXY_XID, WatchModes};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{OpCode, ReplyWriter, Request, jute};

use crate::ConnId;
use crate::codec::reply::translate_failure;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::extensions::records::is_record;
use crate::frontend::limits::flow_control::OUTPUT_HIGH_WATER;
use crate::frontend::limits::refusals::{ErrorBody, ErrorCodes};
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::{ClientRequest, RequestContext, Stop};

/// Number of znodes that one proof may visit, which takes some tens of milliseconds.
const MAX_VISITS: usize = 1 << 17;
/// Idle connections with watches get a progress notice after the history has advanced by this fraction of its limit.
const NOTICES_PER_HISTORY: usize = 8;
/// They also get one at this interval if the history has advanced by this many bytes, which keeps their replays short.
const PERIODIC_NOTICE: (Millis, u64) = (Millis(1_000), 256 << 10);

/// A replay in progress.
#[derive(Debug)]
pub(super) struct Replay {
    /// The connection has all events up to this transaction, and no later one.
    pub(super) position: Zxid,
    /// Set while reads are served at that position.
    pub(super) reads: Option<EarlierState>,
    /// The connection's watches are proven to have no events up to this transaction.
    quiet_through: Zxid,
}

/// The source of the reads in a replay.
#[derive(Clone, Debug)]
pub(super) enum EarlierState {
    Pinned(Pin),
    /// The current state, for the znodes that have not changed.
    Unchanged,
}

/// Whether a watch with these modes has provably had no event.
pub(super) fn misses_no_event(proof: &mut Unchanged<'_>, path: &str, modes: WatchModes) -> bool {
    let aspects = [
        (WatchModes::DATA.0 | WatchModes::PERSISTENT.0, Aspect::Data),
        (WatchModes::CHILD.0 | WatchModes::PERSISTENT.0, Aspect::Children),
        (WatchModes::RECURSIVE.0, Aspect::Subtree),
    ];
    aspects.into_iter().all(|(watching, aspect)| modes.0 & watching == 0 || proof.proves(path, aspect))
}

impl Connection {
    /// Whether the connection's position is in the past, so that it lacks later events.
    #[inline]
    pub(in crate::frontend) fn is_replaying(&self) -> bool {
        self.replay().is_some()
    }

    /// Whether a read is a step of a proxy's replay. Such a step follows the attach, and is no read of the client.
    #[inline]
    pub(in crate::frontend) fn is_replay_step(&self, xid: Xid) -> bool {
        xid == PROXY_XID && self.is_proxied()
    }

    /// The zxid of replies while reads are served from an earlier state.
    pub(in crate::frontend) fn replayed_read_zxid(&self) -> Option<Zxid> {
        self.replay()?.reads.as_ref().and(self.replay_position())
    }

    /// The zxid up to which a replay has sent the events.
    pub(super) fn replay_position(&self) -> Option<Zxid> {
        Some(self.replay()?.position)
    }

    pub(super) fn replay(&self) -> Option<&Replay> {
        self.resumable.as_ref()?.replay.as_ref()
    }

    fn replay_mut(&mut self) -> Result<&mut Replay, ErrorCode> {
        self.resumable.as_mut().and_then(|resumable| resumable.replay.as_mut()).ok_or(ErrorCode::BadArguments)
    }
}

impl Frontend {
    /// Returns the pin from which a read must be served, if it is part of a replay.
    #[cold]
    pub(in crate::frontend) fn replay_pin(
        &self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
    ) -> Result<Option<Pin>, Stop> {
        let Some(replay) = self.connections[cx.id].replay() else { return Ok(None) };
        let (state, op) = (cx.state, request.operation.nearest());
        let names_record = || Request::path_of(op, &request.body).is_some_and(|path| is_record(&path));
        match replay.reads.as_ref().filter(|_| request.operation.is_keeper() || !names_record()) {
            None => Ok(None),
            Some(EarlierState::Pinned(pin)) => Ok(Some(pin.clone())),
            Some(EarlierState::Unchanged) if !state.is_settled() => Err(Stop::Wait(Wait::Command)),
            Some(EarlierState::Unchanged) => {
                let proof =
                    &mut state.unchanged_since(replay.position, &self.connections[cx.id].auth, MAX_VISITS);
                let mut proves = |read: Read<'_>| match &read {
                    Read::List(list) if list.tells_of_children() => false,
                    Read::ListRecursive { .. } => false,
                    _ => proof.proves(read.path(), Aspect::Read),
                };
                let is_proven = match op {
                    OpCode::Sync | OpCode::AddWatch | OpCode::CheckWatches | OpCode::RemoveWatches => true,
                    _ => request.reads(self.settings.limits).iter().all(|read| read.is_ok_and(&mut proves)),
                };
                // The refusal has the current zxid, by which the proxy sees that the read was not served in its place.
                if is_proven {
                    Ok(Some(state.pin_as_of(replay.position)))
                } else {
                    Err(Stop::Refuse(ErrorCode::NoNode))
                }
            }
        }
    }

    /// Serves one step, or defers it if it needs more than this iteration.
    pub(in crate::frontend) fn serve_replay(
        &mut self,
        cx: RequestContext<'_>,
        step: ReplayStep,
    ) -> Result<(), Stop> {
        let RequestContext { id, xid, state, .. } = cx;
        match self.try_replay(cx, step) {
            Ok(true) => {}
            Ok(false) if self.connections[id].end.is_some() => return Ok(()),
            Ok(false) => return Err(Stop::Wait(Wait::Command)),
            Err(error) => self.connections[id].reply_error(ErrorBody::None, xid, Zxid::ZERO, error),
        }
        let zxid = self.connections[id].replay_position().unwrap_or(state.last_zxid());
        self.answered(id, OpCode::GetData, xid, zxid, cx.received, cx.now);
        Ok(())
    }

    /// Returns whether the step is complete and its reply is in the output.
    fn try_replay(&mut self, cx: RequestContext<'_>, step: ReplayStep) -> Result<bool, ErrorCode> {
        let RequestContext { id, xid, state, .. } = cx;
        let connection = &mut self.connections[id];
        let is_proxied = connection.is_proxied();
        let is_allowed = match step {
            // The client of a proxy must not disturb the proxy's own replay.
            _ if is_proxied => xid == PROXY_XID,
            ReplayStep::Progress | ReplayStep::From(_) | ReplayStep::End => connection.session.is_attached(),
            ReplayStep::Writes | ReplayStep::Before(_) | ReplayStep::Write(_) => false,
        };
        if !is_allowed {
            return Err(ErrorCode::Unimplemented);
        }
        connection.resumable.get_or_insert_default();
        self.proxies.has_connections = true;
        match step {
            ReplayStep::Progress => {}
            ReplayStep::Writes => return self.reply_in_doubt(id, xid, state).map(|()| true),
            ReplayStep::From(position) => self.begin_replay(id, position, state)?,
            ReplayStep::Before(write) => {
                let pin = state
                    .pin_before(connection.session.id(), write)
                    .filter(|pin| state.view_at(pin).is_some());
                let before = pin.map_or(Zxid(write.0 - 1), Pin::zxid);
                if connection.replay_mut()?.position > before || write > state.last_zxid() {
                    return Err(ErrorCode::NoNode);
                }
                if !self.advance_replay(cx, before)? {
                    return Ok(false);
                }
                let replay = self.connections[id].replay_mut()?;
                replay.reads = Some(pin.cloned().map_or(EarlierState::Unchanged, EarlierState::Pinned));
                // The reads may set watches.
                replay.quiet_through = Zxid::ZERO;
            }
            ReplayStep::Write(write) => {
                let reply = self.recorded_reply(cx, write)?;
                let is_done = self.advance_replay(cx, write)?;
                if is_done {
                    self.connections[id].output.bytes().extend(reply);
                }
                return Ok(is_done);
            }
            // Watches that were set during a partially applied command would get only some of its events.
            ReplayStep::End if !state.is_settled() => return Ok(false),
            ReplayStep::End => {
                if !self.advance_replay(cx, state.last_zxid())? {
                    return Ok(false);
                }
                self.connections[id].resumable.get_or_insert_default().replay = None;
                self.watches.set_suspended(id, false);
            }
        }
        let connection = &mut self.connections[id];
        let zxid = connection.replay_position().unwrap_or(state.last_zxid());
        // A position means nothing in another ensemble, which a successor session may have reached.
        let ensemble = self.proxies.support.ensemble.to_be_bytes();
        let has_ensemble = matches!(step, ReplayStep::Progress | ReplayStep::From(_));
        ReplyWriter::begin(connection.output.bytes(), xid, zxid, None)
            .data_and_stat(Some(if has_ensemble { &ensemble } else { &[] }), &Stat::default());
        Ok(true)
    }

    fn begin_replay(&mut self, id: ConnId, position: Zxid, state: &State) -> Result<(), ErrorCode> {
        let connection = &mut self.connections[id];
        if position > state.last_zxid() || connection.replay().is_some() || self.watches.paths_of(id) > 0 {
            return Err(ErrorCode::BadArguments);
        }
        // A client falls back on an ordinary setWatches. A proxy may have no watches, and then needs no history.
        if position < state.history_floor() && !connection.is_proxied() {
            return Err(ErrorCode::NoNode);
        }
        connection.resumable.get_or_insert_default().replay =
            Some(Replay { position, reads: None, quiet_through: Zxid::ZERO });
        self.watches.set_suspended(id, true);
        Ok(())
    }

    /// Sends the events up to `through`. Returns whether it got that far.
    fn advance_replay(&mut self, cx: RequestContext<'_>, through: Zxid) -> Result<bool, ErrorCode> {
        let RequestContext { id, state, now, .. } = cx;
        let replay = self.connections[id].replay_mut()?;
        replay.reads = None;
        replay.position = replay.position.max(through.min(replay.quiet_through));
        let position = replay.position;
        if position < through && self.watches.paths_of(id) > 0 && position < state.history_floor() {
            if self.connections[id].is_proxied() {
                return self.skip_unchanged(cx, through);
            }
            // The client's watches are set, and only a new connection can restore them in another way.
            self.close(id, ConnectionEnd::Throttled);
            return Ok(false);
        }
        for transaction in state.history(position, through) {
            if self.watches.paths_of(id) == 0 {
                break;
            }
            if self.history_budget.must_pause() || self.connections[id].output.len() > OUTPUT_HIGH_WATER {
                self.history_budget.pause();
                return Ok(false);
            }
            self.history_budget.spend(transaction.changes().len());
            for change in transaction.changes() {
                if let ChangeKind::Event(event) = change.kind
                    && self.watches.trigger_for(id, event, change.path)
                {
                    self.watching_changed();
                    self.send_event(id, (transaction.zxid, event, change.path), Some(change.acl), state, now);
                }
            }
            self.connections[id].replay_mut()?.position = transaction.zxid;
        }
        self.connections[id].replay_mut()?.position = position.max(through);
        Ok(self.connections[id].end.is_none())
    }

    /// Like [`advance_replay`](Self::advance_replay), without the history. Fails unless the watches have provably had no event.
    fn skip_unchanged(&mut self, cx: RequestContext<'_>, through: Zxid) -> Result<bool, ErrorCode> {
        let RequestContext { id, state, .. } = cx;
        if !state.is_settled() || self.history_budget.must_pause() {
            return Ok(false);
        }
        let position = self.connections[id].replay_mut()?.position;
        let mut proof = state.unchanged_since(position, &self.connections[id].auth, MAX_VISITS);
        let is_proven =
            self.watches.watches_of(id).all(|(path, modes)| misses_no_event(&mut proof, &path, modes.into()));
        self.history_budget.spend(MAX_VISITS - proof.visits_left());
        if !is_proven {
            return Err(ErrorCode::NoNode);
        }
        let replay = self.connections[id].replay_mut()?;
        (replay.position, replay.quiet_through) = (through, state.last_zxid());
        Ok(true)
    }

    /// Returns the frame that answered the session's write with this zxid, if this server has all of it.
    fn recorded_reply(&self, cx: RequestContext<'_>, write: Zxid) -> Result<Vec<u8>, ErrorCode> {
        let connection = &self.connections[cx.id];
        let record = cx.state.session(connection.session.id()).and_then(|row| row.in_doubt.as_deref());
        let outcome = record.and_then(|record| record.outcomes().find(|outcome| outcome.zxid == write));
        let (error, body) = outcome
            .and_then(|outcome| Some((outcome.error, cx.state.reply_of(outcome)?)))
            .ok_or(ErrorCode::NoNode)?;
        let known = ErrorCode::from_code(error);
        if known.is_some_and(|error| connection.must_hide_outcome(error, cx.state)) {
            return Err(ErrorCode::NoNode);
        }
        let code = known.map_or(error, |error| connection.error_code(error));
        // The write's own error would be indistinguishable from that of this request, so its reply is nested.
        let mut nested = Vec::new();
        jute::Writer::new(&mut nested).int(if body.is_empty() { code } else { 0 });
        nested.extend_from_slice(body);
        // A failed multi has its codes in the body, which is recorded as ZooKeeper's clients expect it.
        if let Some(known) = known.filter(|_| connection.error_codes() == ErrorCodes::Keeper) {
            translate_failure(&mut nested[size_of::<i32>()..], error, keeper::error_code(known));
        }
        let mut reply = Vec::new();
        ReplyWriter::begin(&mut reply, cx.xid, write, None).data_and_stat(Some(&nested), &Stat::default());
        Ok(reply)
    }

    /// Keeps the positions of idle connections within the history.
    pub(in crate::frontend) fn notify_idle_connections(&mut self, now: MonoTime) {
        if self.proxies.has_connections && self.heartbeats.is_report_due(now) {
            self.with_state(|frontend, state| frontend.notify_if_due(state, now));
        }
    }

    fn notify_if_due(&mut self, state: &State, now: MonoTime) {
        let ((at, appended), (interval, bytes)) = (self.proxies.last_notice, PERIODIC_NOTICE);
        let advance = state.history_appended().abs_diff(appended);
        if advance <= (state.history_limits().bytes / NOTICES_PER_HISTORY) as u64
            && (advance < bytes || now.since(at) < interval)
        {
            return;
        }
        self.proxies.last_notice = (now, state.history_appended());
        self.serve_from(state, now, |frontend, _| frontend.flush_idle());
    }

    fn flush_idle(&mut self) {
        let resumable = self.connections.iter().filter(|connection| connection.resumable.is_some());
        let resumable: Vec<_> = resumable.map(|connection| connection.token.id).collect();
        self.proxies.has_connections = !resumable.is_empty();
        for id in resumable {
            if self.watches.paths_of(id) > 0 && self.connections[id].output.len() == 0 {
                handle!(self, id).flush();
            }
        }
    }
}
