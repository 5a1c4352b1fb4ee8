//! Turns the replica's publications into replies and watch events, preserving their order (invariants 7 and 7a).

use ostler_tree::{Change, EndCause, MultiResult, OpResult, State, Verdict};
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, Perms, SessionId, WriteId, Xid, Zxid};
use ostler_wire::{OpCode, ReplyWriter, event, keeper};

use crate::codec::command::CommandBuffer;
use crate::codec::reply::{encode_result, to_restore_result};
use crate::disconnect::Disconnect;
use crate::frontend::Frontend;
use crate::frontend::connection::Event;
use crate::frontend::connection::{ConnectionEnd, Pause};
use crate::frontend::limits::refusals::{ErrorBody, ErrorCodes, LIMIT_REACHED};
use crate::frontend::read::set_watches::CATCH_UP_ZXID;
use crate::frontend::request::operation::Kind;
use crate::frontend::request::request_queue::{RequestQueue, Wait};
use crate::frontend::request::{ClientRequest, Reply};
use crate::frontend::session::assessment::Assessor;
use crate::frontend::session::handshake;
use crate::replica::end_of_replaced;
use crate::shared::inbox::Published;
use crate::{ConnId, ConnToken};

/// The queue of a longer backlog is freed instead of reused.
const MAX_SPARE_PUBLICATIONS: usize = 64;

impl Frontend {
    /// Handles everything in the inbox. Afterwards every event up to the state's zxid is in its connection's output.
    #[inline(always)]
    pub(in crate::frontend) fn drain_inbox(&mut self, state: &State, now: MonoTime) {
        if self.inbox.is_waiting() {
            self.handle_publications(state, now);
        }
        self.published = state.last_zxid();
        self.keeper.refresh(state);
        if self.tenants.refresh(state, &*self.settings.admission, now) {
            self.tenants.begin_recount(&mut self.connections, &mut self.watches, state);
        }
    }

    #[inline(never)]
    fn handle_publications(&mut self, state: &State, now: MonoTime) {
        let mut publications = self.inbox.replace(std::mem::take(&mut self.spare_inbox));
        while let Some(publication) = publications.pop_front() {
            for item in publication.items {
                self.handle_published(item, publication.zxid, state, now);
            }
        }
        if publications.capacity() <= MAX_SPARE_PUBLICATIONS {
            self.spare_inbox = publications;
        }
    }

    fn handle_published(&mut self, item: Published, zxid: Zxid, state: &State, now: MonoTime) {
        match item {
            Published::Changed(change) => self.notify(&change, state, now),
            Published::ChangedMany(changes) => {
                changes.unpack().for_each(|change| self.notify(&change, state, now))
            }
            Published::Changing(changes) => self.watched_changes.select(changes, &self.watches),
            Published::BeforeWrite { id, pin } => self.serve_reads_before(id, &pin, state, now),
            Published::Replied { id, verdict } => self.answer_write(id, verdict, state, now),
            Published::SessionReady { connection, session, generation, timeout_ms } => {
                if self.connections.is_open(connection) {
                    self.session_ready(connection.id, session, generation, zxid, state, now);
                } else {
                    // The client has disconnected in the meantime. Its session waits for a reconnect.
                    let assessor = Assessor::new(&self.heartbeats, &self.settings, now);
                    self.assessment.response_lost(
                        connection,
                        &self.connections,
                        session,
                        generation,
                        timeout_ms,
                        assessor,
                    );
                }
            }
            Published::AttachRefused { connection, exists } => self.attach_refused(connection, exists),
            Published::BarrierPassed(ticket) => {
                while let Some(token) = self.barriers.pop_passed(ticket) {
                    self.barrier_passed(token, state);
                }
                self.stats.barriers.set(self.barriers.len() as u64);
            }
            Published::CommandCompleted => {
                self.watched_changes.take().for_each(|change| self.notify(&change, state, now));
                self.wake_blocked_reads();
            }
            Published::SnapshotInstalled => {
                for id in self.connection_ids() {
                    let session = &self.connections[id].session;
                    if session.is_established() || session.is_pending() {
                        self.close(id, ConnectionEnd::SnapshotInstalled);
                    }
                }
                self.connections.unbind_all_sessions();
                self.installs += 1;
                self.commands = CommandBuffer::default();
                self.handshakes.clear();
            }
            Published::StateReplaced => {
                self.watched_changes = Default::default();
                self.lists.invalidate();
                for id in self.read_only.take_all(&self.connections) {
                    self.close(id, ConnectionEnd::SnapshotInstalled);
                }
            }
            Published::SessionMoved { session, generation } => {
                if let Some(id) = self.connections.of_session(session)
                    && self.connections[id].session.generation() < generation
                {
                    self.connections.unbind_session(session);
                    self.close(id, ConnectionEnd::Moved);
                }
            }
            Published::ProgramStarted { session, generation } => {
                // A session that still has a connection belongs to another process with the same name, and is kept.
                if self.connections.of_session(session).is_none() {
                    self.commands.push_command(&end_of_replaced(session, generation, state));
                }
            }
            Published::Waited(session, waited) => {
                if let Some(id) = self.connections.of_session(session) {
                    self.shares.count_held_back(handle!(self, id), waited, now);
                }
            }
            Published::Disconnect(Disconnect { session, client }) => {
                if let Some(id) = self.connections.of_session(session) {
                    self.disconnects.schedule(&self.connections[id], client, now);
                }
            }
            Published::SessionEnded { session, cause, zxid, closed_by } => {
                self.end_session(session, cause, zxid, closed_by, now);
            }
        }
    }

    /// Continues the handshake or read that waited for a barrier.
    fn barrier_passed(&mut self, token: ConnToken, state: &State) {
        if !self.connections.is_open(token) {
            return;
        }
        let connection = &mut self.connections[token.id];
        let Some(mut request) = connection.session.pass_barrier() else {
            return self.wake(token, Wait::Barrier);
        };
        let decision = handshake::resume(&mut request, connection, &mut self.settings, state);
        self.continue_handshake(token.id, request, decision, state);
    }

    /// Sends an event to every connection that watches and may read the znode.
    fn notify(&mut self, change: &Change, state: &State, now: MonoTime) {
        let mut notified = std::mem::take(&mut self.notified);
        self.watches.trigger(change.event, &change.path, &mut notified);
        if !notified.is_empty() {
            self.stats.record_notified(change.event, notified.len(), now);
            self.watching_changed();
            if !self.settings.lease.holds_for_all(now) {
                for &id in &notified {
                    // The watches of a removed connection are swept later.
                    if self.connections.get(id).is_some() {
                        handle!(self, id).close_unless_notifiable(&self.settings.lease, now);
                    }
                }
            }
            let acl = Some(&change.acl).filter(|acl| !acl.allows(Perms::READ, &[]));
            let event = Event { zxid: change.zxid, kind: change.event, path: &change.path, acl };
            for id in notified.drain(..) {
                self.send_event(id, event, state, now);
            }
        }
        self.notified = notified;
    }

    /// Sends the event of a triggered watch, if the connection may read the znode.
    pub(in crate::frontend) fn send_event(
        &mut self,
        id: ConnId,
        Event { zxid, kind, path, acl }: Event<'_>,
        state: &State,
        now: MonoTime,
    ) {
        let connections = self.connections.len();
        let Some(connection) = self.connections.get_mut(id) else { return };
        self.tenants.count_watch(connection, &self.watches, path, state);
        if connection.end.is_some() {
            return;
        }
        // The one-shot watch is used up even if the event is withheld, as in ZooKeeper. A proxy gets no notice of that, because
        // any client can act as one. It sets the watch again after a move, as a client does after a reconnect.
        let may_read =
            state.settings().skip_acl || acl.is_none_or(|acl| acl.allows(Perms::READ, &connection.auth));
        if !may_read {
            return;
        }
        let zxid = if connection.decoder.is_restoring_watches() { CATCH_UP_ZXID } else { zxid };
        event::encode(connection.output.bytes(), zxid, kind, path);
        connection.stats.sent += 1;
        self.stats.sent.add(1);
        let bytes = connection.output.len().saturating_sub(connection.flow.counted_output());
        self.stats.record_frame(bytes, now);
        if self.flow.admit_event(connection, bytes, connections, &self.settings) {
            handle!(self, id).flush();
        } else {
            // The client restores its watches when it reconnects.
            self.close(id, ConnectionEnd::NotReading);
        }
    }

    /// Returns the open connection whose oldest write in flight is this one. There is none if the write is from an older
    /// connection of the session, or was applied out of sequence.
    pub(in crate::frontend) fn awaiting_connection(&self, write: WriteId) -> Option<ConnId> {
        let id = self.connections.of_session(write.session)?;
        let connection = &self.connections[id];
        let is_awaited = connection.session.generation() == write.generation
            && connection.end.is_none()
            && connection.queue().oldest_write().is_some_and(|(sequence, _)| sequence == write.sequence);
        is_awaited.then_some(id)
    }

    fn answer_write(&mut self, write: WriteId, verdict: Verdict, state: &State, now: MonoTime) {
        let Some(id) = self.awaiting_connection(write) else { return };
        let connection = &mut self.connections[id];
        let (zxid, result) = match verdict {
            Verdict::Applied { zxid, result, .. } => (zxid, result),
            // The result arrives when the reconfig completes. Until then the request stays at the front.
            Verdict::Pending => return,
            // The sequence numbers of a current connection are always valid, so another connection must own the session
            // now.
            Verdict::Void(_) => return self.close(id, ConnectionEnd::Moved),
        };
        let ClientRequest { xid, operation, received, .. } =
            self.flow.update_queue(connection, RequestQueue::pop_write).expect("checked above");
        let op = operation.nearest();
        #[cfg(debug_assertions)]
        {
            let previous = std::mem::replace(&mut connection.last_write_zxid, zxid);
            debug_assert!(previous <= zxid, "the zxids of a connection's writes never decrease");
        }
        // The delete of a session's record is a multi in the log.
        let is_kill = op == OpCode::Delete && matches!(result, Ok(OpResult::Multi(_)));
        let is_restore = op == OpCode::SetData && matches!(result, Ok(OpResult::Multi(_)));
        let result = match result {
            _ if is_kill => Ok(OpResult::Deleted),
            result if is_restore => to_restore_result(result, zxid),
            result => result,
        };
        let is_refused = match &result {
            Ok(OpResult::Multi(results)) => results.contains(&MultiResult::Failed(LIMIT_REACHED)),
            result => matches!(result, Err(LIMIT_REACHED)),
        };
        let code =
            if connection.error_codes() == ErrorCodes::Keeper { keeper::error_code } else { ErrorCode::code };
        match &result {
            _ if is_refused && connection.must_hide_outcome(LIMIT_REACHED, state) => {
                connection.reply_error(ErrorBody::of(op, &[]), xid, zxid, LIMIT_REACHED);
            }
            Ok(_) => encode_result(connection.output.bytes(), xid, zxid, &result, code),
            &Err(error) => connection.write_error(ErrorBody::of(op, &[]), xid, zxid, error),
        }
        if is_refused {
            self.shares.count_refusal(handle!(self, id));
        }
        self.answered(id, op, xid, zxid, received, now);
        let connection = &self.connections[id];
        let may_resume = connection.flow.paused() == Some(Pause::Capacity)
            && self.flow.is_within_share(connection, 0, &self.settings);
        if may_resume || connection.due_read().is_some() {
            handle!(self, id).make_runnable();
        } else if !connection.queue().has_writes() {
            if !connection.queue().is_empty()
                || matches!(connection.flow.paused(), Some(Pause::Capacity | Pause::LongRequest))
            {
                handle!(self, id).make_runnable();
            } else {
                handle!(self, id).close_if_stopped();
            }
        }
    }

    fn end_session(
        &mut self,
        session: SessionId,
        cause: EndCause,
        zxid: Zxid,
        closed_by: Option<WriteId>,
        now: MonoTime,
    ) {
        let Some(id) = self.connections.unbind_session(session) else { return };
        let connection = &mut self.connections[id];
        // A closing connection gets no more events, so it must not see a later state.
        if connection.end.is_none()
            && let Some((sequence, &ClientRequest { xid, received, .. })) = connection.queue().oldest_write()
            && closed_by == Some(WriteId { session, generation: connection.session.generation(), sequence })
        {
            ReplyWriter::begin(connection.output.bytes(), xid, zxid, None);
            self.answered(id, OpCode::CloseSession, xid, zxid, received, now);
        }
        // The client's heartbeats may have been stuck in the socket, which was paused because the client read no
        // output.
        let is_full = self.connections[id].flow.paused() == Some(Pause::Output);
        self.close(
            id,
            match cause {
                EndCause::Expired if is_full => ConnectionEnd::NotReading,
                cause => ConnectionEnd::SessionEnded(cause),
            },
        );
    }

    /// Updates the statistics for a reply that was just appended to the output, and schedules a flush.
    pub(in crate::frontend) fn answered(
        &mut self,
        id: ConnId,
        op: OpCode,
        xid: Xid,
        zxid: Zxid,
        received: MonoTime,
        now: MonoTime,
    ) {
        let connection = &self.connections[id];
        let bytes = connection.output.len().saturating_sub(connection.flow.counted_output());
        self.answered_with(id, Reply { op, xid, zxid, received, bytes }, now);
    }

    /// Like [`answered`](Self::answered), for a reply of known length that may be partly sent already.
    pub(in crate::frontend) fn answered_with(
        &mut self,
        id: ConnId,
        Reply { op, xid, zxid, received, bytes }: Reply,
        now: MonoTime,
    ) {
        let connection = handle!(self, id);
        if connection.refusals.has_failed() {
            return self.close(id, ConnectionEnd::Throttled);
        }
        if Kind::of(op) == Kind::Read {
            self.shares.charge_reply(connection, op, bytes, now);
        }
        self.stats.sent.add(1);
        self.path_sampler.answered(id, xid, bytes, now);
        // The exception is a read that closes its own connection because there is no memory for one of its watches.
        debug_assert!(
            matches!(connection.end, None | Some(ConnectionEnd::Throttled)),
            "a closing connection gets no replies"
        );
        connection.stats.answered(op, xid, zxid);
        self.untimed.push(connection.token, op, received);
        // ZooKeeper does not count the handshake response.
        if op != OpCode::CreateSession {
            self.stats.record_frame(bytes, now);
        }
        connection.flush();
    }
}
