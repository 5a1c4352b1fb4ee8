//! Dispatches the requests of an established connection. Reads are served locally, and writes get a sequence number and
//! are submitted to the log. Either may be deferred or rejected.

use std::ops::ControlFlow;

use ostler_tree::{Command, EndCause, EndCondition, Operation, State, View};
use ostler_types::time::MonoTime;
use ostler_types::{AuthId, ErrorCode, Slot, Xid, Zxid};
use ostler_wire::keeper::KeeperOp;
use ostler_wire::multi::WriteOp;
use ostler_wire::{DecodeError, OpCode, ReplyWriter, Request, RequestHeader, first_path, frame};

use super::blocked_reads::is_settled;
use super::connection::{ConnectionEnd, DeferredKind, InFlight, Phase};
use super::flow_control::LARGE_REQUEST;
use super::growth::{Cost, WriteRequest};
use super::read_only::is_read_only_id;
use super::records::RecordsWrite;
use super::refusals::{LIMIT_REACHED, RESOURCES_EXHAUSTED};
use super::shares::Clearance;
use super::write_rate::Metered;
use super::{Frontend, acl_entries, size_limits};
use crate::ConnId;
use crate::command::NumberedWrite;
use crate::operation::to_operation;
use crate::replica::restore_subtree;

/// The `addauth` scheme that selects the read consistency. It grants no identity.
const OWN_SCHEME: &str = "ostler";
/// Bytes of a request's frame before its body: length, xid, opcode.
const FRAME_HEAD: usize = 12;
/// The close of a session with more ephemeral znodes than this is scheduled like a write.
const URGENT_EPHEMERALS: usize = 256;
/// Limit for the expanded ACLs of a write, as a multiple of `jute.maxbuffer` or 1 MiB, whichever is larger.
const MAX_ACL_EXPANSION: u64 = 64;
/// The zxid in replies to unknown operations.
const NO_ZXID: Zxid = Zxid(-1);

/// The request that is being served, and the state that it is served from.
#[derive(Clone, Copy)]
pub(super) struct RequestContext<'s> {
    pub(super) id: ConnId,
    pub(super) xid: Xid,
    /// Time at which the request was read. Latency is measured from here.
    pub(super) received: MonoTime,
    /// The replicated state. The read lock is held and the inbox is drained.
    pub(super) state: &'s State,
    /// The znodes at the request's place in its session's order. Only for a pipelined read are they older than `state`.
    pub(super) view: View<'s>,
    pub(super) now: MonoTime,
    /// Whether the caller has the request's queue entry, and puts it back if the request is delayed.
    pub(super) has_entry: bool,
}

impl<'s> RequestContext<'s> {
    /// The context of a request that has just arrived.
    pub(super) fn new(id: ConnId, xid: Xid, state: &'s State, now: MonoTime) -> Self {
        RequestContext { id, xid, received: now, state, view: state.view(), now, has_entry: false }
    }
}

/// The way in which an operation is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Through the log.
    Write,
    /// Through the log, and then the connection closes.
    Close,
    /// From this server's tree.
    Read,
    /// Ahead of deferred requests.
    Ping,
    /// Ahead of deferred requests; only the connection's state changes.
    Auth,
    /// Rejected: internal to servers, or unknown.
    Refused,
}

fn kind(op: OpCode) -> Kind {
    match op {
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::Delete
        | OpCode::SetData
        | OpCode::SetAcl
        | OpCode::Multi
        | OpCode::Reconfig => Kind::Write,
        OpCode::CloseSession => Kind::Close,
        OpCode::Exists
        | OpCode::GetData
        | OpCode::GetAcl
        | OpCode::GetChildren
        | OpCode::GetChildren2
        | OpCode::Sync
        | OpCode::CheckWatches
        | OpCode::RemoveWatches
        | OpCode::MultiRead
        | OpCode::SetWatches
        | OpCode::SetWatches2
        | OpCode::GetEphemerals
        | OpCode::GetAllChildrenNumber
        | OpCode::AddWatch
        | OpCode::WhoAmI => Kind::Read,
        OpCode::Ping => Kind::Ping,
        OpCode::Auth | OpCode::Sasl => Kind::Auth,
        // ZooKeeper accepts the last two from clients, although only servers should send them. It then deletes without
        // an ACL check, or replies without a header (docs/reference/compatibility.md).
        OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession => Kind::Refused,
    }
}

/// Whether an operation goes through the log.
pub(super) fn is_write(op: OpCode) -> bool {
    kind(op) == Kind::Write
}

/// Whether an operation is served from this server's tree.
pub(super) fn is_read(op: OpCode) -> bool {
    kind(op) == Kind::Read
}

/// Whether the input starts with a complete ping.
pub(super) fn is_ping(input: &[u8]) -> bool {
    matches!(frame::scan(input, RequestHeader::BYTES), frame::Scan::Frame(range)
        if RequestHeader::decode(&input[range.clone()]).is_ok_and(|(header, _)| header.op == OpCode::Ping.code()))
}

/// Whether a write only deletes, and so frees disk space.
pub(super) fn only_deletes(request: &Request<'_>) -> bool {
    match request {
        Request::Delete { .. } => true,
        Request::Multi(ops) => {
            let is_delete = |op: &WriteOp<'_>| matches!(op, WriteOp::Delete { .. });
            ops.iter().any(is_delete)
                && ops.iter().all(|op| is_delete(op) || matches!(op, WriteOp::Check { .. }))
        }
        _ => false,
    }
}

/// Whether the request is a reconfig with a server id outside 1 to 254.
fn names_any_id(request: &Request<'_>) -> bool {
    matches!(request, Request::Reconfig { .. })
        && matches!(to_operation(request, true), Some(Operation::Reconfig(reconfig)) if reconfig.names_any_id())
}

/// Returns the error for a write whose path is null. ZooKeeper decodes such a request and fails later, so it consumes a
/// zxid.
fn null_path_error(op: OpCode, error: &DecodeError) -> Option<ErrorCode> {
    match (op, error) {
        (OpCode::SetData | OpCode::SetAcl, DecodeError::NullString) => Some(ErrorCode::BadArguments),
        (
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl | OpCode::Delete,
            DecodeError::NullString,
        ) => Some(ErrorCode::MarshallingError),
        _ => None,
    }
}

impl Frontend {
    /// Handles one complete frame.
    pub(super) fn handle_request(&mut self, id: ConnId, payload: &[u8], state: &State, now: MonoTime) {
        self.stats.received.add(1);
        let connection = &mut self.connections[id];
        debug_assert!(connection.end.is_none(), "a closing connection takes no requests");
        connection.stats.received += 1;
        let Ok((header, body)) = RequestHeader::decode(payload) else {
            return self.close(id, ConnectionEnd::BadFrame);
        };
        let xid = header.xid;
        let cx = RequestContext::new(id, xid, state, now);
        if let Some(op) = self.keeper_op(id, header.op) {
            return self.handle_keeper_request(cx, op, body);
        }
        let Some(op) = OpCode::from_code(header.op) else {
            return self.refuse_received(cx, DeferredKind::Unknown);
        };
        self.path_sampler.arrived(id, xid, op, body, now);
        match kind(op) {
            Kind::Ping => {
                let connection = &mut self.connections[id];
                // The inbox is drained, so this connection has all events up to the state's zxid. The exception is
                // events that its watches have missed while a setWatches is deferred, or that a replay has yet to send.
                let is_behind = connection.awaits_watches() || connection.replay().is_some();
                let zxid = if is_behind { Zxid::ZERO } else { state.last_zxid() };
                ReplyWriter::begin(connection.output.bytes(), Xid::PING, zxid, None);
                self.answered(id, op, Xid::PING, zxid, now, now);
            }
            Kind::Auth => self.authenticate(id, xid, op, body, now),
            Kind::Refused => self.refuse_received(cx, DeferredKind::Unknown),
            Kind::Write | Kind::Close | Kind::Read => {
                let session = self.connections[id].session;
                let needs_others = match kind(op) {
                    Kind::Close => !is_read_only_id(session),
                    kind => kind == Kind::Write || op == OpCode::Sync,
                };
                if self.refuse_read_only(cx, op, needs_others) {
                    return;
                }
                if self.connections[id].must_defer(is_read(op)) {
                    self.pipeline_or_defer(cx, DeferredKind::Request(op, body.into()));
                } else {
                    self.serve(cx, op, body);
                }
            }
        }
    }

    /// Rejects an oversized frame in request order and discards its body. A multiRead has a higher limit.
    pub(super) fn take_oversized(
        &mut self,
        id: ConnId,
        rest: &[u8],
        len: usize,
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        if len < RequestHeader::BYTES {
            // Possible only if the limit is below the size of a header.
            self.close(id, ConnectionEnd::BadFrame);
            return Some(rest.len());
        }
        let header = rest.get(frame::LENGTH_BYTES..frame::LENGTH_BYTES + RequestHeader::BYTES)?;
        let (header, _) = RequestHeader::decode(header).expect("a whole header");
        if header.op == OpCode::MultiRead.code() {
            let start = &rest[frame::LENGTH_BYTES..];
            match self.clear_request(id, start, Some(state), now) {
                Clearance::Serve
                    if let ControlFlow::Break(taken) = self.begin_long_request(id, header.xid, len) =>
                {
                    return taken;
                }
                Clearance::Serve => {}
                Clearance::Refuse(op, error) => {
                    self.connections[id].start_discarding(len - RequestHeader::BYTES);
                    self.refuse_uncleared(id, start, (op, error), now);
                    return Some(FRAME_HEAD);
                }
                Clearance::Wait => return None,
            }
        }
        self.stats.received.add(1);
        self.stats.oversized.add(1);
        let connection = &mut self.connections[id];
        connection.stats.received += 1;
        connection.oversized += 1;
        connection.start_discarding(len - RequestHeader::BYTES);
        let count = connection.oversized;
        let body = &rest[frame::LENGTH_BYTES + RequestHeader::BYTES..];
        let request = crate::LargePacket::new(header.op, first_path(header.op, body), len);
        self.effects.push(super::Effect::Oversized(connection.peer, connection.session, request.clone()));
        self.settings.recorder.oversized(connection.session, request, now);
        self.record_refused(id, count);
        let op = OpCode::from_code(header.op).unwrap_or(OpCode::Ping);
        self.queue_refusal(id, header.xid, (op, ErrorCode::BadArguments), now);
        Some(frame::LENGTH_BYTES + RequestHeader::BYTES)
    }

    /// Rejects a request at its tenant's limit.
    pub(super) fn refuse_uncleared(
        &mut self,
        id: ConnId,
        payload: &[u8],
        refusal: (OpCode, ErrorCode),
        now: MonoTime,
    ) {
        let (header, _) = RequestHeader::decode(payload).expect("the request was classified");
        self.stats.received.add(1);
        self.connections[id].stats.received += 1;
        self.count_refusal(id);
        self.queue_refusal(id, header.xid, refusal, now);
    }

    fn queue_refusal(&mut self, id: ConnId, xid: Xid, (op, error): (OpCode, ErrorCode), now: MonoTime) {
        if is_write(op) {
            self.audit_refused(id, op, None, error);
        }
        self.charge_refusal(id, now);
        self.defer(id, xid, DeferredKind::Refused(op, error), now);
        if self.connections[id].flow.in_flight().is_empty() {
            self.make_runnable(id);
        }
    }

    pub(super) fn answer_refused(&mut self, cx: RequestContext<'_>, kind: &DeferredKind) {
        let RequestContext { id, xid, received, view, now, .. } = cx;
        debug_assert!(
            view.is_pinned() || self.connections[id].flow.in_flight().is_empty(),
            "replies are sent in request order"
        );
        let (op, zxid, error) = match kind {
            DeferredKind::Refused(op, error) => (*op, view.zxid(), *error),
            _ => (OpCode::Check, NO_ZXID, ErrorCode::Unimplemented),
        };
        self.charge_refusal(id, now);
        self.connections[id].reply_error(xid, zxid, error);
        self.answered(id, op, xid, zxid, received, now);
    }

    /// Serves a request that is next in order.
    pub(super) fn serve(&mut self, cx: RequestContext<'_>, op: OpCode, body: &[u8]) {
        let RequestContext { id, state, .. } = cx;
        let waiting = || DeferredKind::Request(op, body.into());
        match kind(op) {
            Kind::Close if self.connections[id].is_read_only => self.end_read_only(cx),
            // Replies that wait for the client to read its output would be lost when the connection closes.
            Kind::Close if self.wait_for_reads(cx, op, body) => {}
            Kind::Close => self.submit_close(cx),
            Kind::Write => self.submit_write(cx, op, body),
            Kind::Read if self.wait_for_output_budget(cx, (op.code(), body), waiting) => {}
            Kind::Read
                if let Some(pin) = self.connections[id].replay_pin()
                    && !Request::path_of(op, body).is_some_and(|path| super::records::is_record(&path)) =>
            {
                self.serve_replayed_read(cx, &pin, waiting());
            }
            Kind::Read if self.wait_for_barrier(cx, op == OpCode::Sync, waiting) => {}
            _ if op == OpCode::MultiRead => {
                self.serve_reads(cx, (op, op.code(), false), body, waiting);
            }
            _ => match Request::decode(op, body, self.settings.limits) {
                Ok(request) if !is_settled(&request, state) => self.block_read(cx, waiting()),
                Ok(request)
                    if self.is_long_list(&request, cx.view) && self.watch_refusal(cx, &request).is_none() =>
                {
                    self.serve_reads(cx, (op, op.code(), false), body, waiting);
                }
                Ok(request) => self.serve_read(cx, &request),
                Err(_) => {
                    let refused = DeferredKind::Refused(op, ErrorCode::MarshallingError);
                    self.answer_refused(cx, &refused);
                }
            },
        }
    }

    fn submit_write(&mut self, cx: RequestContext<'_>, op: OpCode, body: &[u8]) {
        let RequestContext { id, xid, received, state, .. } = cx;
        // Requests that cannot be decoded never enter the log, nor do writes for which disk space or memory is lacking.
        let decoded = Request::decode(op, body, self.settings.limits);
        if op == OpCode::Multi && matches!(decoded, Err(DecodeError::OperationNotAllowed(_))) {
            return self.submit_keeper_write(cx, KeeperOp::Multi, body);
        }
        let to_records =
            decoded.as_ref().ok().and_then(|request| self.validate_records_write(id, request, state));
        // The command that kills a session is urgent, and would overtake the earlier requests.
        if matches!(to_records, Some(Ok(RecordsWrite::Kill(_)))) && self.wait_for_writes(cx, op, body) {
            return;
        }
        let write = decoded.as_ref().ok().map(WriteRequest::ZooKeeper);
        let waiting = || DeferredKind::Request(op, body.into());
        let metered = match write {
            Some(write) => Some(self.meter_write(cx, (write, body.len()), waiting)),
            None => self.connections[id].refusals.resume_write(),
        };
        if metered == Some(Metered::Deferred) {
            return;
        }
        let only_deletes = decoded.as_ref().is_ok_and(only_deletes);
        let cost = write.map_or(Cost::default(), |write| self.cost_of(id, write, Some(state)));
        let refusal = if let Err(error) = &decoded
            && null_path_error(op, error).is_none()
        {
            Some(ErrorCode::MarshallingError)
        } else if metered == Some(Metered::Refused) {
            Some(LIMIT_REACHED)
        } else if let Some(Err(error)) = to_records {
            Some(error)
        } else {
            let refusal = self.check_write_capacity(id, only_deletes, write, cost, state);
            refusal.or_else(|| match &decoded {
                Ok(Request::SetData { data: Some(begin), .. })
                    if to_records == Some(Ok(RecordsWrite::RestoreSubtree)) =>
                {
                    self.check_restore_memory(begin, state)
                }
                _ => None,
            })
        };
        if let Some(error) = refusal {
            if self.delay_write(cx, (error, only_deletes), waiting) {
                return;
            }
            self.audit_refused(id, op, decoded.as_ref().ok(), error);
            return self.refuse(cx, DeferredKind::Refused(op, error));
        }
        if let Some(Ok(RecordsWrite::Kill(victim))) = to_records {
            self.push_kill(victim, state);
        }
        let before = self.assign_sequence(id);
        match decoded {
            Ok(_) if to_records == Some(Ok(RecordsWrite::RestoreSubtree)) => {
                let write = self.connections[id].numbered_write(xid, op);
                self.commands.push_restore_subtree(&write, body);
            }
            Ok(request) if let Some(Ok(RecordsWrite::Kill(_))) = to_records => {
                self.audit_kill(id, &request);
                self.push_virtual_delete(id, xid);
            }
            Ok(request) if let Some(Ok(RecordsWrite::Disconnect(disconnect))) = to_records => {
                self.audit_kill(id, &request);
                self.commands.disconnects.push(disconnect);
                self.push_virtual_delete(id, xid);
            }
            Ok(request) => self.push_write(id, xid, op, body, request),
            Err(error) => {
                let error = null_path_error(op, &error).expect("any other error was refused above");
                self.audit_refused(id, op, None, error);
                let write = self.connections[id].newest_write();
                self.commands.push_command(&Command::Refused { id: write, error });
            }
        }
        self.track_in_flight(id, xid, op, received, before, cost);
    }

    pub(super) fn cost_of(&self, id: ConnId, write: WriteRequest<'_>, state: Option<&State>) -> Cost {
        Cost { events: write.events(&self.shares.fan_out), ..write.cost(&self.connections[id].auth, state) }
    }

    fn has_oversized_acls(&self, cost: Cost) -> bool {
        cost.acls / MAX_ACL_EXPANSION > self.settings.max_frame.max(1 << 20) as u64
    }

    fn can_apply(&self, Cost { kept, transient, .. }: Cost) -> bool {
        self.settings.admission.can_apply(kept, transient)
    }

    /// Returns an error if there is no memory for a subtree restore. A restore may need a lot at once, on every server,
    /// and again at each restart.
    fn check_restore_memory(&self, begin: &[u8], state: &State) -> Option<ErrorCode> {
        // An invalid path is rejected when the command is applied.
        let bytes = std::str::from_utf8(begin).map_or(0, |begin| restore_subtree::memory_for(state, begin));
        let admission = &self.settings.admission;
        if admission.growth_allowed() && bytes <= admission.memory_left() {
            return None;
        }
        self.stats.refused_full.add(1);
        Some(RESOURCES_EXHAUSTED)
    }

    /// Returns an error if there is no disk space or memory for a write. The last disk space is reserved for writes
    /// that only delete, and the last memory for writes that do not make the tree larger. For a stock client, this includes the
    /// size limits of tenants.
    pub(super) fn check_write_capacity(
        &mut self,
        id: ConnId,
        only_deletes: bool,
        write: Option<WriteRequest<'_>>,
        cost: Cost,
        state: &State,
    ) -> Option<ErrorCode> {
        if self.has_oversized_acls(cost) {
            return Some(ErrorCode::BadArguments);
        }
        let (admission, has_log) = (&self.settings.admission, self.has_log_space(only_deletes));
        let grows = || write.is_some_and(|write| write.grows(&self.connections[id].auth, state));
        if has_log && self.can_apply(cost) && (cost.kept == 0 || admission.growth_allowed() || !grows()) {
            let write = write?;
            match self.tenants.over_memory_share(write, state).filter(|_| grows()) {
                Some(tenant) => self.effects.push(super::Effect::OverMemoryShare(tenant)),
                None if self.must_predict_size(id, write)
                    && !state.settings().enforce_quota
                    && size_limits::would_exceed(write, &self.connections[id].auth, state) => {}
                None => return None,
            }
            self.count_refusal(id);
            return Some(LIMIT_REACHED);
        }
        if self.connections[id].refusals.is_retry() {
            return Some(RESOURCES_EXHAUSTED);
        }
        self.stats.refused_full.add(1);
        let connection = &mut self.connections[id];
        connection.throttled = connection.throttled.saturating_add(1);
        let count = connection.throttled;
        self.record_refused(id, count);
        Some(RESOURCES_EXHAUSTED)
    }

    pub(super) fn has_log_space(&self, only_deletes: bool) -> bool {
        self.settings.admission.writes_allowed() || only_deletes && self.settings.admission.deletes_allowed()
    }

    fn must_predict_size(&self, id: ConnId, write: WriteRequest<'_>) -> bool {
        self.tenants.is_near_size_limit(write) && self.connections[id].is_stock()
    }

    /// Assigns the session's next sequence number to a write. Returns the offset of its command in the buffer.
    pub(super) fn assign_sequence(&mut self, id: ConnId) -> usize {
        let connection = &mut self.connections[id];
        let follows_reads =
            connection.flow.pipelined().back().is_some_and(|read| read.after == connection.sequence);
        connection.sequence = connection.sequence.next();
        if follows_reads {
            self.commands.pin_before.push(connection.newest_write());
        }
        self.commands.len()
    }

    /// Appends the command for the write with the newest sequence number. `request` is the decoded `body`.
    fn push_write(&mut self, id: ConnId, xid: Xid, op: OpCode, body: &[u8], mut request: Request<'_>) {
        let any_id = self.settings.lease.is_any_id_known() && names_any_id(&request);
        let connection = &mut self.connections[id];
        let introduction = connection.introduction(&request);
        let write = NumberedWrite { any_id, introduction, ..connection.numbered_write(xid, op) };
        if acl_entries::invalidate_acls(&mut request, &self.settings.auth) {
            let mut frame = Vec::new();
            request.encode(xid, &mut frame);
            self.commands.push_write(&write, op, &frame[FRAME_HEAD..]);
        } else {
            self.commands.push_write(&write, op, body);
        }
    }

    /// Registers the write with the newest sequence number as in flight.
    pub(super) fn track_in_flight(
        &mut self,
        id: ConnId,
        xid: Xid,
        op: OpCode,
        received: MonoTime,
        before: usize,
        cost: Cost,
    ) {
        // The size of the command in the log: the request's body and the connection's identities.
        let logged = self.commands.len() - before;
        // Measured memory does not include writes in flight, so a write that expands a lot is charged its expanded
        // size.
        let bytes = if cost.kept > LARGE_REQUEST as u64 { logged.max(cost.kept as usize) } else { logged };
        self.charge_write(id, before, cost, received);
        let connection = &mut self.connections[id];
        let write = InFlight { xid, op, sequence: connection.sequence, received, bytes };
        self.flow.push_in_flight(connection, write);
    }

    /// The fast path: submits the writes at the front of `bytes` that do not depend on the replicated state, as most do
    /// not. It takes no lock, so these writes do not wait for the thread that applies entries. Returns the number of
    /// bytes consumed; [`feed`](Self::feed) handles the rest.
    pub(super) fn take_fast_path_writes(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) -> usize {
        let at = self.submit_fast_path_writes(id, bytes, now);
        if at > 0 {
            self.stats.bytes_received.add(at as u64);
            self.record_heartbeat(id, now);
            self.stats.outstanding.set(self.flow.outstanding() as u64);
        }
        at
    }

    /// The fast path for a write that arrived in several pieces, if `bytes` complete it: decoding a long multi is slow.
    /// Returns whether `bytes` were consumed, even if the write was only buffered.
    pub(super) fn take_long_write(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        let Some((length, rest)) = connection.input.split_first_chunk() else { return false };
        let is_write = RequestHeader::decode(rest)
            .is_ok_and(|(header, _)| OpCode::from_code(header.op).is_some_and(|op| kind(op) == Kind::Write));
        let is_complete =
            usize::try_from(i32::from_be_bytes(*length)).is_ok_and(|len| rest.len() + bytes.len() >= len);
        if !is_write || !is_complete || !matches!(connection.phase, Phase::Established) {
            return false;
        }
        let mut input = std::mem::take(&mut connection.input);
        input.extend_from_slice(bytes);
        self.stats.bytes_received.add(bytes.len() as u64);
        self.record_heartbeat(id, now);
        let at = self.submit_fast_path_writes(id, &input, now);
        if at > 0 {
            input = input[at..].to_vec();
        }
        self.connections[id].input = input;
        true
    }

    fn submit_fast_path_writes(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) -> usize {
        let mut at = 0;
        while self.allows_fast_path(id) {
            let frame::Scan::Frame(range) = frame::scan(&bytes[at..], self.settings.max_frame) else { break };
            let (payload, end) = (&bytes[at..][range.clone()], range.end);
            let Ok((header, body)) = RequestHeader::decode(payload) else { break };
            let Some(op) = OpCode::from_code(header.op).filter(|&op| kind(op) == Kind::Write) else { break };
            let has_capacity =
                !self.flow.is_too_large_now(&self.connections[id], payload.len(), &self.settings);
            let admission = &self.settings.admission;
            // Whether a write makes the tree larger depends on the state.
            if !has_capacity
                || !admission.writes_allowed()
                || !admission.growth_allowed()
                || self.tenants.memory.is_scarce()
            {
                break;
            }
            let decoded = Request::decode(op, body, self.settings.limits);
            let Some(request) = decoded.ok().filter(|request| !super::records::touches(request)) else {
                break;
            };
            let write = WriteRequest::ZooKeeper(&request);
            let cost = self.cost_of(id, write, None);
            if !self.can_apply(cost) || self.has_oversized_acls(cost) || self.must_predict_size(id, write) {
                break;
            }
            if self.clear_request(id, payload, None, now) != Clearance::Serve
                || !self.count_unlimited_write(id, write, now)
            {
                break;
            }
            self.stats.received.add(1);
            self.connections[id].stats.received += 1;
            self.path_sampler.arrived(id, header.xid, op, body, now);
            let before = self.assign_sequence(id);
            self.push_write(id, header.xid, op, body, request);
            self.track_in_flight(id, header.xid, op, now, before, cost);
            at += end;
        }
        at
    }

    /// Whether the next write of a connection can take the fast path.
    fn allows_fast_path(&self, id: ConnId) -> bool {
        self.connections.get(id).is_some_and(|connection| {
            matches!(connection.phase, Phase::Established)
                && connection.end.is_none()
                && connection.flow.paused().is_none()
                && connection.input.is_empty()
                && !connection.discarding()
                && connection.arriving_watches.is_none()
                && connection.arriving_read.is_none()
                && !connection.is_read_only
                && !connection.turn.follows_refusal()
                && !connection.must_defer(false)
        }) && self.is_authenticated(id)
            && self.pause_reason(id).is_none()
    }

    /// Passes the count of rejected requests to the flight recorder. There may be thousands per second, so the count is
    /// recorded only when it doubles, and when the connection closes.
    fn record_refused(&self, id: ConnId, count: u32) {
        if count.is_power_of_two() {
            self.connections[id].record_refused(&self.settings.recorder);
        }
    }

    pub(super) fn submit_close(&mut self, cx: RequestContext<'_>) {
        let RequestContext { id, xid, received, state, .. } = cx;
        self.assess_xids(id);
        let before = self.assign_sequence(id);
        let connection = &mut self.connections[id];
        let sequence = connection.sequence;
        let owner = state.session(connection.session).map_or(Slot::NONE, |row| row.server);
        self.commands.push_command(&Command::EndSession {
            session: connection.session,
            condition: EndCondition::InSequence(connection.generation, sequence),
            cause: EndCause::Closed,
            // The current time on the log's clock.
            last_heard_ms: state.time_ms(),
            owner,
        });
        // A close is urgent unless it must follow writes, or is a large delete.
        let ephemerals = state.ephemeral_count_of(connection.session);
        if !connection.flow.in_flight().is_empty() || ephemerals > URGENT_EPHEMERALS {
            self.charge_write(id, before, Cost { znodes: ephemerals as u64, ..Cost::default() }, cx.now);
        }
        self.flow.push_in_flight(
            &mut self.connections[id],
            InFlight { xid, op: OpCode::CloseSession, sequence, received, bytes: 0 },
        );
    }

    /// Handles `addauth ostler reads=linearizable` and `reads=local`, which select this connection's read consistency
    /// and grant no identity. Returns whether the text is valid.
    fn take_own_auth(&mut self, id: ConnId, text: &[u8]) -> bool {
        let is_linearizable = match text {
            b"reads=linearizable" => true,
            b"reads=local" => false,
            _ => return false,
        };
        self.connections[id].is_linearizable = is_linearizable;
        true
    }

    fn authenticate(&mut self, id: ConnId, xid: Xid, op: OpCode, body: &[u8], now: MonoTime) {
        match Request::decode(op, body, self.settings.limits) {
            Ok(Request::Auth { scheme: Some(scheme), auth }) if &*scheme == OWN_SCHEME => {
                let known = self.take_own_auth(id, auth.unwrap_or_default());
                let error = (!known).then_some(ErrorCode::AuthFailed);
                let output = self.connections[id].output.bytes();
                ReplyWriter::begin(output, xid, Zxid(0), error);
                self.answered(id, op, xid, Zxid(0), now, now);
                if error.is_some() {
                    self.stats.auth_failed.add(1);
                    self.close(id, ConnectionEnd::AuthFailed);
                }
            }
            Ok(Request::Auth { scheme, auth }) => {
                let scheme = scheme.as_deref().unwrap_or_default();
                let ids = self.settings.auth.authenticate(
                    scheme,
                    auth.unwrap_or_default(),
                    self.connections[id].peer.ip(),
                );
                let added = ids.is_some_and(|ids| self.add_identities(id, ids));
                let error = (!added).then_some(ErrorCode::AuthFailed);
                let output = self.connections[id].output.bytes();
                ReplyWriter::begin(output, xid, Zxid(0), error);
                self.answered(id, op, xid, Zxid(0), now, now);
                if error.is_some() {
                    self.audit_login(id, format_args!("addauth {scheme:?} is refused"));
                    self.stats.auth_failed.add(1);
                    self.close(id, ConnectionEnd::AuthFailed);
                }
            }
            Ok(Request::Sasl { token }) => self.take_login(id, xid, token.unwrap_or_default(), now),
            Ok(_) | Err(_) => self.close(id, ConnectionEnd::BadFrame),
        }
    }

    /// Adds authenticated identities. Returns `false` if they exceed the size limit.
    pub(super) fn add_identities(&mut self, id: ConnId, ids: Vec<AuthId>) -> bool {
        let connection = &mut self.connections[id];
        let (before, added) = (connection.auth.len(), connection.add_identities(ids));
        if connection.auth.len() > before && connection.has_replicated_session() {
            let (session, generation) = (connection.session, connection.generation);
            self.settings.recorder.identified(session, generation, &connection.auth);
        }
        added
    }
}
