//! Admits the writes of clients, and submits them to the log. Every write passes through [`Frontend::admit_write`].
//!
//! This folder may use all others except `dispatch`. It appends commands for the core and queues writes as in flight. Their replies
//! come from `dispatch`.

mod acl_entries;

use ostler_fairness::SessionWork;
use ostler_tree::{Command, EndCause, EndCondition, State};
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, Slot, WriteId};
use ostler_wire::{OpCode, Request, first_path};

use super::extensions::records::{RecordsWrite, is_record};
use super::extensions::tenants::write_rate::Metering;
use super::limits::flow_control::LARGE_REQUEST;
use super::limits::growth::Cost;
use super::limits::large_multi::{self, Oversize, Reservation};
use super::limits::refusals::RESOURCES_EXHAUSTED;
use super::request::decoder::HEAD_BYTES;
use super::request::operation::Operation;
use super::request::request_queue::Wait;
use super::request::write_request::{Step, WriteRequest};
use super::request::{ClientRequest, RequestContext, Stop, require};
use super::stats::{audit, incidents};
use super::{ConnectionEnd, Effect, Frontend};
use crate::codec::command::NumberedWrite;
use crate::codec::operation::to_operation;
use crate::{ConnId, LargePacket};

/// The close of a session with more ephemeral znodes than this is charged to its client.
const UNCHARGED_EPHEMERALS: usize = 256;
/// Limit for the expanded ACLs of a write, as a multiple of `jute.maxbuffer` or 1 MiB, whichever is larger.
const MAX_ACL_EXPANSION: u64 = 64;
/// Bytes of writes in flight that can create about a thousand znodes.
const LARGE_BACKLOG_BYTES: usize = 64 << 10;

/// The most levels of a new znode. Each change of a znode visits all its ancestors, and the end of a session holds up all other writes.
pub const MAX_DEPTH: usize = 1_000;

#[inline]
fn is_too_deep(path: &str) -> bool {
    path.len() > 2 * MAX_DEPTH && path.matches('/').count() > MAX_DEPTH
}

/// Whether the request is a reconfig with a server id outside 1 to 254.
fn names_any_id(request: &Request<'_>) -> bool {
    matches!(request, Request::Reconfig { .. })
        && matches!(to_operation(request, true), Some(ostler_tree::Operation::Reconfig(it)) if it.names_any_id())
}

impl Frontend {
    /// Submits the write that is next in order. Without the state, an attempt that stops has no effect.
    pub(super) fn submit_write(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        state: Option<&State>,
        now: MonoTime,
    ) -> Result<(), Stop> {
        // Counts until the decoded write is dropped.
        let _decoding = large_multi::reserve_decoding(request, &self.settings)
            .map_err(|why| self.refuse_oversized(id, request, why, now))?;
        let Ok(mut write) = WriteRequest::decode(request.operation, &request.body, self.settings.limits)
        else {
            return Err(Stop::Refuse(ErrorCode::MarshallingError));
        };
        let (cost, action, reservation) = self.admit_write(id, request, &write, state, now)?;
        if let Some(action) = action {
            action.push_urgent(&mut self.commands, require(state)?);
        }
        if request.body.len() > self.settings.max_frame / 2 {
            incidents::large_write(&self.connections[id], &self.settings, request, now);
        }
        let (start, write_id) = (self.commands.len(), self.assign_sequence(id));
        if let Some(reservation) = reservation {
            self.large_multis.submitted(write_id, reservation);
        }
        match action {
            None => self.push_write(id, write_id, request, &mut write),
            Some(action) => {
                action.push(write_id, request, &self.connections[id], &self.settings, &mut self.commands)
            }
        }
        // The size of the command in the log: the request's body and the connection's identities.
        let logged = self.commands.len() - start;
        // Measured memory does not include writes in flight, so a write that expands a lot is charged its expanded size.
        let held = if cost.kept > LARGE_REQUEST as u64 { logged.max(cost.kept as usize) } else { logged };
        let ticket = self.shares.charge_write(handle!(self, id), logged, cost, request.received);
        self.commands.tickets.add(start..self.commands.len(), ticket);
        self.flow.push_write(&mut self.connections[id], request.released(held), write_id.sequence);
        Ok(())
    }

    /// Decides whether a write may enter the log. Returns its cost, the action if it is a write to a virtual znode, and the memory if it
    /// is a large multi.
    #[inline]
    fn admit_write(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        write: &WriteRequest<'_>,
        state: Option<&State>,
        now: MonoTime,
    ) -> Result<(Cost, Option<RecordsWrite>, Option<Reservation>), Stop> {
        let mut action = Ok(None);
        if write.any(|step| is_record(step.path())) {
            let (connection, recorder) = (&self.connections[id], &self.settings.recorder);
            action = RecordsWrite::validate(write, connection, recorder, require(state)?).map(Some);
        }
        if matches!(action, Ok(Some(action)) if action.is_urgent())
            && self.connections[id].queue().has_writes()
        {
            return Err(Stop::Wait(Wait::EarlierReplies));
        }
        let unlimited = match self.tenants.meter_write(&self.connections[id], request, write, state)? {
            Metering::Done => None,
            Metering::Unlimited(charges) => Some(charges),
            Metering::Limited(charges) => {
                self.tenants.reserve_rate(
                    handle!(self, id),
                    request,
                    charges,
                    &mut self.shares,
                    &self.settings,
                    now,
                )?;
                None
            }
        };
        if !self.keeper.allows(write) {
            return Err(Stop::Refuse(ErrorCode::Unimplemented));
        }
        let action = action.map_err(Stop::Refuse)?;
        if write.any(|step| matches!(step, Step::Create(create) if is_too_deep(&create.path))) {
            return Err(self.refuse_oversized(id, request, Oversize::Depth, now));
        }
        let cost = self.cost_of(id, write, state)?;
        let mut reservation = None;
        if request.frame_len() > self.settings.max_frame {
            self.large_multis.release_answered(&self.connections);
            let reserved = large_multi::reserve(request.frame_len(), cost, &self.settings, require(state)?);
            reservation = Some(reserved.map_err(|why| self.refuse_oversized(id, request, why, now))?);
        }
        self.check_resources(id, write, cost, state)?;
        self.tenants.check_size(handle!(self, id), write, state)?;
        if let Some(action) = action {
            action.check_memory(write, &*self.settings.admission, require(state)?)?;
        }
        if let Some(charges) = unlimited {
            self.tenants.count_unlimited(&mut self.connections[id], &charges, now);
        }
        Ok((cost, action, reservation))
    }

    #[cold]
    fn refuse_oversized(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        why: Oversize,
        now: MonoTime,
    ) -> Stop {
        self.record_oversized(id, request.operation, &request.body, request.frame_len(), why, now);
        Stop::Refuse(ErrorCode::BadArguments)
    }

    #[inline]
    fn cost_of(&self, id: ConnId, write: &WriteRequest<'_>, state: Option<&State>) -> Result<Cost, Stop> {
        let connection = &self.connections[id];
        let mut cost = write.cost(&connection.auth, self.shares.fan_out());
        if matches!(write, WriteRequest::Keeper(..))
            && write.any(|step| matches!(step, Step::DeleteSubtree { .. }))
        {
            // Only large writes can create a large subtree.
            let may_appear = connection.holder.bytes() > LARGE_BACKLOG_BYTES;
            write.add_removals(&mut cost, require(state)?, self.shares.fan_out(), may_appear);
        }
        Ok(cost)
    }

    /// Checks disk space and memory. The last disk space is reserved for writes that only delete, and the last memory for writes
    /// that do not make the tree larger.
    #[inline]
    fn check_resources(
        &self,
        id: ConnId,
        write: &WriteRequest<'_>,
        cost: Cost,
        state: Option<&State>,
    ) -> Result<(), Stop> {
        if cost.acls / MAX_ACL_EXPANSION > self.settings.max_frame.max(1 << 20) as u64 {
            return Err(Stop::Refuse(ErrorCode::BadArguments));
        }
        let admission = &self.settings.admission;
        let is_exhausted = !self.settings.has_log_space(|| write.only_deletes())
            || !admission.can_apply(cost.kept, cost.transient)
            || cost.kept > 0
                && !admission.growth_allowed()
                && write.grows(&self.connections[id].auth, require(state)?);
        if is_exhausted { Err(Stop::Refuse(RESOURCES_EXHAUSTED)) } else { Ok(()) }
    }

    /// Assigns the session's next sequence number to a write.
    #[inline]
    fn assign_sequence(&mut self, id: ConnId) -> WriteId {
        let connection = &mut self.connections[id];
        let write = connection.session.next_write();
        if connection.queue().ends_with_read() {
            self.commands.pin_before.push(write);
        }
        write
    }

    /// Appends the command for a write. It has the client's bytes, unless an ACL is invalid.
    #[inline]
    fn push_write(
        &mut self,
        id: ConnId,
        write_id: WriteId,
        request: &ClientRequest<'_>,
        write: &mut WriteRequest<'_>,
    ) {
        let (connection, op, mut rewritten) =
            (&mut self.connections[id], request.operation.nearest(), Vec::new());
        let is_rewritten = acl_entries::invalidate_acls(write, &self.settings.auth);
        match write {
            WriteRequest::ZooKeeper(decoded) => {
                let any_id = names_any_id(decoded);
                let introduction = connection.keeper.introduction(decoded);
                let numbered = NumberedWrite {
                    any_id,
                    introduction,
                    ..connection.numbered_write(write_id, request.xid, op)
                };
                if is_rewritten {
                    decoded.encode(request.xid, &mut rewritten);
                }
                self.commands.push_write(&numbered, op, rewritten.get(HEAD_BYTES..).unwrap_or(&request.body));
            }
            WriteRequest::Keeper(keeper_op, writes) => {
                connection.keeper.recognise();
                if is_rewritten {
                    writes.encode_body(&mut rewritten);
                }
                let body = if is_rewritten { &rewritten[..] } else { &request.body };
                self.commands.push_keeper_write(
                    &connection.numbered_write(write_id, request.xid, op),
                    *keeper_op,
                    body,
                );
            }
            &mut WriteRequest::NullPath(error) => {
                self.commands.push_command(&Command::Refused { id: write_id, error });
                audit::refused(connection, &self.settings, request, error);
            }
        }
    }

    /// Serves the close of a session that is next in order.
    pub(super) fn serve_close(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
    ) -> Result<(), Stop> {
        let connection = &self.connections[cx.id];
        if connection.session.is_read_only() {
            self.begin_reply(cx);
            self.answered(cx.id, OpCode::CloseSession, cx.xid, cx.view.zxid(), cx.received, cx.now);
            self.close(cx.id, ConnectionEnd::SessionEnded(EndCause::Closed));
        } else if connection.queue().has_pipelined() {
            // Replies that wait for the client to read its output would be lost when the connection closes.
            return Err(Stop::Wait(Wait::EarlierReplies));
        } else {
            self.submit_close(cx.id, request, cx.state, cx.now);
        }
        Ok(())
    }

    pub(super) fn submit_close(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        state: &State,
        now: MonoTime,
    ) {
        self.connections[id].assess_xids(&self.settings.recorder);
        let (start, WriteId { session, generation, sequence }) =
            (self.commands.len(), self.assign_sequence(id));
        self.commands.push_command(&Command::EndSession {
            session,
            condition: EndCondition::InSequence(generation, sequence),
            cause: EndCause::Closed,
            // The current time on the log's clock.
            last_heard_ms: state.time_ms(),
            owner: state.session(session).map_or(Slot::NONE, |row| row.server),
        });
        let ephemerals = state.ephemeral_count_of(session);
        let command = start..self.commands.len();
        let ticket = if ephemerals > UNCHARGED_EPHEMERALS {
            let cost = Cost { znodes: ephemerals as u64, ..Cost::default() };
            self.shares.charge_write(handle!(self, id), command.len(), cost, now)
        } else {
            SessionWork::Close.ticket(session.0.cast_unsigned(), ephemerals)
        };
        self.commands.tickets.add(command, ticket);
        self.flow.push_write(&mut self.connections[id], request.released(0), sequence);
        self.flow.mark_ending(&mut self.connections[id]);
    }

    /// Records a request of `len` bytes that is refused for its size. `start` is the start of its body.
    #[cold]
    pub(super) fn record_oversized(
        &mut self,
        id: ConnId,
        operation: Operation,
        start: &[u8],
        len: usize,
        why: Oversize,
        now: MonoTime,
    ) {
        self.stats.oversized.add(1);
        let (connection, code) = (&mut self.connections[id], operation.code());
        connection.oversized += 1;
        let (session, request) =
            (connection.session.id(), LargePacket::new(code, first_path(code, start), len));
        self.effects.push(Effect::Oversized(connection.peer, session, request.clone(), why));
        self.settings.recorder.oversized(session, request, now);
        connection.record_refused_if_doubled(connection.oversized, &self.settings.recorder);
    }
}
