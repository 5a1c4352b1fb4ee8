//! Performs the steps of a replay, which a client requests as reads of virtual znodes. `extensions::proxied::replay` has the rules.

use ostler_tree::{ChangeKind, Pin};
use ostler_types::{ErrorCode, Stat, Zxid};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{OpCode, ReplyWriter};

use crate::frontend::Frontend;
use crate::frontend::connection::ConnectionEnd;
use crate::frontend::connection::Event;
use crate::frontend::extensions::records::reads::reply_in_doubt;
use crate::frontend::limits::flow_control::OUTPUT_HIGH_WATER;
use crate::frontend::limits::refusals::ErrorBody;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::{RequestContext, Stop};

impl Frontend {
    /// Serves one step, or defers it if it needs more than this iteration.
    pub(super) fn serve_replay(&mut self, cx: &RequestContext<'_>, step: ReplayStep) -> Result<(), Stop> {
        let &RequestContext { id, xid, state, .. } = cx;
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
    fn try_replay(&mut self, cx: &RequestContext<'_>, step: ReplayStep) -> Result<bool, ErrorCode> {
        let &RequestContext { id, xid, state, .. } = cx;
        let connection = &mut self.connections[id];
        connection.admit_replay_step(step, xid)?;
        self.proxies.set_has_connections(true);
        match step {
            ReplayStep::Progress => {}
            ReplayStep::Writes => return reply_in_doubt(connection, xid, state).map(|()| true),
            ReplayStep::From(position) => connection.begin_replay(position, &mut self.watches, state)?,
            ReplayStep::Before(write) => {
                let pin = state
                    .pin_before(connection.session.id(), write)
                    .filter(|pin| state.view_at(pin).is_some());
                let before = pin.map_or(Zxid(write.0 - 1), Pin::zxid);
                if connection.replay_position().ok_or(ErrorCode::BadArguments)? > before
                    || write > state.last_zxid()
                {
                    return Err(ErrorCode::NoNode);
                }
                if !self.advance_replay(cx, before)? {
                    return Ok(false);
                }
                self.connections[id].read_at_position(pin)?;
            }
            ReplayStep::Write(write) => {
                let reply = connection.recorded_reply(cx, write)?;
                let is_done = self.advance_replay(cx, write)?;
                if is_done {
                    self.connections[id].output.bytes().extend(reply);
                }
                return Ok(is_done);
            }
            ReplayStep::End => {
                // Watches that were set during a partially applied command would get only some of its events.
                if !state.is_settled() || !self.advance_replay(cx, state.last_zxid())? {
                    return Ok(false);
                }
                self.connections[id].end_replay(&mut self.watches)?;
            }
        }
        let connection = &mut self.connections[id];
        let zxid = connection.replay_position().unwrap_or(state.last_zxid());
        // A position means nothing in another ensemble, which a successor session may have reached.
        let ensemble = self.proxies.ensemble().to_be_bytes();
        let has_ensemble = matches!(step, ReplayStep::Progress | ReplayStep::From(_));
        ReplyWriter::begin(connection.output.bytes(), xid, zxid, None)
            .data_and_stat(Some(if has_ensemble { &ensemble } else { &[] }), &Stat::default());
        Ok(true)
    }

    /// Sends the events up to `through`. Returns whether it got that far.
    fn advance_replay(&mut self, cx: &RequestContext<'_>, through: Zxid) -> Result<bool, ErrorCode> {
        let (&RequestContext { id, state, now, .. }, connection) = (cx, handle!(self, cx.id));
        let position = connection.leave_position(through)?;
        if position < through && self.watches.paths_of(id) > 0 && position < state.history_floor() {
            if !connection.is_proxied() {
                // The client's watches are set, and only a new connection can restore them in another way.
                connection.close(ConnectionEnd::Throttled);
                return Ok(false);
            }
            if !state.is_settled() || self.history_budget.must_pause() {
                return Ok(false);
            }
            return connection
                .skip_unchanged(through, &self.watches, &mut self.history_budget, state)
                .map(|()| true);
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
            // A client takes the events before an error for whole transactions. A watch of an older session could have shown the name.
            let connection = &self.connections[id];
            let reveals =
                |change| connection.would_reveal(change, &self.watches, &mut self.history_budget, state);
            if transaction.changes().any(reveals)
                && !state.was_open_at(connection.session.id(), transaction.zxid)
            {
                return Err(ErrorCode::NoNode);
            }
            for change in transaction.changes() {
                if let ChangeKind::Event(kind) = change.kind
                    && self.watches.trigger_for(id, kind, change.path)
                {
                    self.watching_changed();
                    let event =
                        Event { zxid: transaction.zxid, kind, path: change.path, acl: Some(change.acl) };
                    self.send_event(id, event, state, now);
                }
            }
            self.connections[id].reach_position(transaction.zxid)?;
        }
        self.connections[id].reach_position(position.max(through))?;
        Ok(self.connections[id].end.is_none())
    }
}
