//! Takes requests from the bytes that a connection receives, for as long as [flow control](crate::frontend::limits::flow_control) and the
//! [shares](crate::frontend::limits::shares) allow.
//!
//! Most writes do not depend on the replicated state. Those at the start of the input are therefore tried without its lock, and do
//! not wait for the thread that applies entries. That is the same path, with `None` for the state.

use ostler_types::ErrorCode;
use ostler_types::time::MonoTime;

use super::clearance::Clearance;
use crate::ConnId;
use crate::frontend::connection::session_state::Service;
use crate::frontend::connection::{ConnectionEnd, Pause};
use crate::frontend::limits::large_multi::{self, Oversize};
use crate::frontend::limits::refusals::LIMIT_REACHED;
use crate::frontend::request::decoder::{Frame, HEAD_BYTES, Halt, Head, Input, Piece, is_ping};
use crate::frontend::request::operation::Kind;
use crate::frontend::request::{Body, ClientRequest};
use crate::frontend::session::login;
use crate::frontend::stats::audit;
use crate::frontend::{Drained, Effect, Frontend};

impl Frontend {
    /// Processes bytes that were read from a connection's socket.
    pub fn receive(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) {
        self.shares.refresh_fan_out(&self.settings);
        let Some(connection) = self.connections.get_mut(id) else { return };
        if connection.flow.paused().is_none() {
            connection.record_socket_read(bytes);
        }
        if connection.transport.is_some() {
            return self.receive_translated(id, bytes, now);
        }
        self.stats.bytes_received.add(bytes.len() as u64);
        let mut input = connection.decoder.join(bytes);
        let is_write =
            Head::decode(input.rest(), false).is_some_and(|head| head.operation.kind() == Kind::Write);
        if is_write {
            self.record_heartbeat(id, None, now);
            let service = self.heartbeats.renew_session(&mut self.connections[id], &self.settings.lease, now);
            if service == Service::Serve && self.take_frames(id, &mut input, None, now) == Halt::Wait {
                self.keep_input(id, input, now);
                self.stats.outstanding.set(self.flow.outstanding() as u64);
                return self.resume_if_ready(now);
            }
        }
        self.serve_locked(now, |frontend, state| {
            frontend.record_heartbeat(id, Some(&state), now);
            frontend.feed(id, input, state, now);
        });
    }

    /// Like [`receive`](Self::receive), for a TLS connection. `undecrypted` is the length of the incomplete record that the server
    /// still holds. It counts like any other part of a request.
    pub fn receive_decrypted(&mut self, id: ConnId, plaintext: &[u8], undecrypted: usize, now: MonoTime) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let has_changed = self.flow.set_undecrypted(connection, undecrypted);
        if !plaintext.is_empty() {
            self.receive(id, plaintext, now);
        }
        if has_changed {
            self.flow.count_input(&mut self.connections[id], &self.settings, now);
            self.resume_if_ready(now);
        }
    }

    /// Processes a connection's buffered input and resumes reading, unless the connection must stay paused.
    pub(in crate::frontend) fn resume_input(&mut self, id: ConnId, state: Drained<'_>, now: MonoTime) {
        let connection = &self.connections[id];
        if connection.end.is_some() || matches!(connection.flow.paused(), Some(Pause::Closing(_))) {
            return;
        }
        let was_paused = connection.flow.paused().is_some();
        if was_paused {
            if let Some(why) = self.pause_reason(id, connection.decoder.buffer()) {
                return handle!(self, id).pause(why);
            }
            self.flow.resume(&mut self.connections, id, now);
        }
        let input = self.connections[id].decoder.join(&[]);
        self.feed(id, input, state, now);
        self.feed_translated(id, state, now);
        if was_paused && self.wants_read(id) {
            self.effects.push(Effect::Resume(id));
        }
    }

    /// Handles input until the connection is paused, and buffers the rest.
    #[inline(always)]
    pub(in crate::frontend) fn feed(
        &mut self,
        id: ConnId,
        mut input: Input<'_>,
        state: Drained<'_>,
        now: MonoTime,
    ) {
        if !input.rest().is_empty() {
            let service = self.heartbeats.renew_session(&mut self.connections[id], &self.settings.lease, now);
            if service != Service::Serve {
                self.lease_checks.enforce(handle!(self, id), service);
            }
        }
        let connection = &mut self.connections[id];
        // A connection that is about to wait for its turn would hold the buffer meanwhile.
        let may_read = || self.shares.turns().may_read(connection.token.serial, &connection.turn);
        if connection.output.needs_buffer(input.rest().len()) && may_read() {
            connection.output.use_spare_buffer(&mut self.buffer_pool);
        }
        self.take_frames(id, &mut input, Some(state), now);
        self.keep_input(id, input, now);
    }

    #[inline(always)]
    fn keep_input(&mut self, id: ConnId, input: Input<'_>, now: MonoTime) {
        let connection = &mut self.connections[id];
        if connection.end.is_some() {
            return;
        }
        connection.decoder.keep(input);
        if connection.is_at_pre_session_limit() {
            self.flow.pause(connection, Pause::Session);
        }
        self.flow.count_input(connection, &self.settings, now);
    }

    fn take_frames(
        &mut self,
        id: ConnId,
        input: &mut Input<'_>,
        state: Option<Drained<'_>>,
        now: MonoTime,
    ) -> Halt {
        loop {
            let connection = &mut self.connections[id];
            if connection.end.is_some() || !connection.decoder.skip_discarded(input) {
                return Halt::Wait;
            }
            let rest = input.rest();
            if connection.flow.paused().is_some() || rest.is_empty() && state.is_none() {
                return Halt::Wait;
            }
            let taken = match (self.pause_reason(id, rest), state) {
                // The publications in the inbox may free the capacity.
                (Some(_), None) => Err(Halt::NeedsState),
                (Some(why), Some(_)) => self.halt(id, why),
                (None, _) if rest.is_empty() => Err(Halt::Wait),
                (None, _) => self.take_frame(id, rest, state, now),
            };
            match taken {
                Ok(bytes) => input.advance(bytes),
                Err(halt) => return halt,
            }
        }
    }

    /// Returns the reason why a connection cannot take the request at the start of `input` now. Only a queued ping needs capacity.
    #[inline(always)]
    fn pause_reason(&self, id: ConnId, input: &[u8]) -> Option<Pause> {
        let why = self.flow.pause_reason(&self.connections[id], &self.settings, self.long_replies.len());
        why.filter(|&why| {
            why != Pause::Capacity || !is_ping(input) || !self.connections[id].answers_ping_at_once()
        })
    }

    pub(in crate::frontend) fn halt<T>(&mut self, id: ConnId, why: Pause) -> Result<T, Halt> {
        handle!(self, id).pause(why);
        Err(Halt::Wait)
    }

    /// Handles the frame at the start of `rest`. Returns the number of bytes consumed.
    #[inline]
    fn take_frame(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: Option<Drained<'_>>,
        now: MonoTime,
    ) -> Result<usize, Halt> {
        let (connection, locked) = (&self.connections[id], || state.ok_or(Halt::NeedsState));
        match &connection.session {
            session if session.is_established() => {}
            session if session.is_fresh() => {
                return self.take_first_frame(id, rest, &*locked()?, now).ok_or(Halt::Wait);
            }
            // Input that follows a four-letter word is discarded.
            session if session.is_text() => return Ok(rest.len()),
            // Requests that follow the ConnectRequest wait for its response.
            _ => return Err(Halt::Wait),
        }
        if connection.decoder.is_streaming() {
            return self.take_pieces(id, rest, locked()?, now);
        }
        let frame = Frame::scan(rest, self.settings.max_frame, connection.keeper.is_recognised());
        if !self.settings.auth.admits(&connection.auth) && self.refuse_unauthenticated(id, rest, now) {
            return Err(Halt::Wait);
        }
        let (head, body) = match frame {
            Frame::Whole(head, body) => (head, body),
            Frame::Incomplete => return Err(Halt::Wait),
            Frame::Invalid => {
                self.close(id, ConnectionEnd::BadFrame);
                return Err(Halt::Wait);
            }
            Frame::Long(head, start) => {
                let (state, connection) = (locked()?, &self.connections[id]);
                let refusal = match large_multi::admit_frame(
                    connection,
                    head.operation,
                    head.frame_len(),
                    &self.settings,
                ) {
                    Ok(()) if start.len() == head.body_len => None,
                    Ok(()) if self.flow.admits_multi(connection, &self.settings) => return Err(Halt::Wait),
                    Ok(()) => Some(Oversize::Memory(Some(self.settings.server))),
                    Err(why) => Some(why),
                };
                if let Some(why) = refusal {
                    return self.take_head(id, head, start, why, state, now).map(|()| HEAD_BYTES);
                }
                (head, start)
            }
        };
        self.take_whole(id, head, body, state, now).map(|()| HEAD_BYTES + body.len())
    }

    #[inline]
    fn take_whole(
        &mut self,
        id: ConnId,
        head: Head,
        body: &[u8],
        state: Option<Drained<'_>>,
        now: MonoTime,
    ) -> Result<(), Halt> {
        let connection = &self.connections[id];
        let is_too_large = self.flow.is_too_large_now(connection, head.frame_len(), &self.settings);
        let request = head.with_body(Body::Borrowed(body), now);
        let Some(state) = state else {
            let may_try = request.kind() == Kind::Write
                && !is_too_large
                && !connection.session.is_read_only()
                && !connection.must_defer(head.operation, Kind::Write)
                && self.clear_request(id, head.operation, body, None, now) == Clearance::Serve;
            if !may_try || self.submit_write(id, &request, None, now).is_err() {
                return Err(Halt::NeedsState);
            }
            self.count_whole(id, &request);
            return Ok(());
        };
        if is_too_large {
            return self.halt(id, Pause::Capacity);
        }
        // Finding the tenants of a multi decodes it.
        let clearance = match large_multi::reserve_decoding(&request, &self.settings) {
            Ok(_decoding) => self.clear_request(id, head.operation, body, Some(&state), now),
            Err(why) => {
                self.refuse_for_size(id, head, body, why, state, now);
                return Ok(());
            }
        };
        match clearance {
            Clearance::Wait => return Err(Halt::Wait),
            Clearance::Refuse => self.refuse_at_limit(id, &request, state, now),
            Clearance::Serve => {
                self.count_whole(id, &request);
                self.accept(id, request, state, now);
            }
        }
        Ok(())
    }

    /// Decides what becomes of the body of a request that is not received whole. If it is refused, the reason is `why`.
    /// `start` is the part that has arrived.
    #[cold]
    fn take_head(
        &mut self,
        id: ConnId,
        head: Head,
        start: &[u8],
        why: Oversize,
        state: Drained<'_>,
        now: MonoTime,
    ) -> Result<(), Halt> {
        let (operation, request) = (head.operation, head.with_body(Body::Released(0), now));
        // Of the long requests, only a multiRead is served for the client or tenant of its first path.
        let classified = if operation.is_multi_read() { start } else { &[] };
        match self.clear_request(id, operation, classified, Some(&state), now) {
            Clearance::Wait => return Err(Halt::Wait),
            Clearance::Refuse => self.refuse_at_limit(id, &request, state, now),
            Clearance::Serve if operation.is_set_watches() => {
                return self.begin_set_watches(id, head, state, now);
            }
            Clearance::Serve if operation.is_multi_read() && self.takes_long_request(id, head) => {
                return self.begin_long_request(id, head);
            }
            Clearance::Serve if operation.kind() == Kind::Auth => {
                self.count_received(id);
                self.record_oversized(id, operation, start, head.frame_len(), why, now);
                audit::failed_login(
                    &self.connections[id],
                    &self.settings,
                    "the credentials exceed jute.maxbuffer",
                );
                // The Java and Node clients ignore any error but a failed login in such a reply.
                let verdict = login::refusal(operation.nearest(), &self.settings.auth);
                self.answer_authentication(id, operation.nearest(), head.xid, verdict, now);
                return Err(Halt::Wait);
            }
            Clearance::Serve => self.refuse_for_size(id, head, start, why, state, now),
        }
        self.connections[id].decoder.discard(head.body_len);
        Ok(())
    }

    /// Continues a streamed request. Returns the number of bytes consumed.
    #[cold]
    fn take_pieces(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: Drained<'_>,
        now: MonoTime,
    ) -> Result<usize, Halt> {
        let connection = &self.connections[id];
        if connection.decoder.is_restoring_watches() && !state.is_settled() {
            self.barriers.block(connection.token);
            return self.halt(id, Pause::LongRequest);
        }
        let mut available = rest;
        while let Some(piece) = self.connections[id].decoder.next_piece(&mut available, now) {
            match piece {
                Piece::Watch(list, path, since) => self.restore_watch(id, list, &path, since, &state),
                Piece::Complete(request) => self.accept(id, request, state, now),
                // Some watches are already set, and clients ignore an error reply here. They do notice a closed connection.
                Piece::Invalid => self.close(id, ConnectionEnd::BadFrame),
            }
            if self.connections[id].end.is_some() {
                return Err(Halt::Wait);
            }
        }
        let connection = &self.connections[id];
        if connection.output.len() > connection.flow.counted_output() {
            handle!(self, id).flush();
        }
        Some(rest.len() - available.len()).filter(|&taken| taken > 0).ok_or(Halt::Wait)
    }

    #[cold]
    fn refuse_for_size(
        &mut self,
        id: ConnId,
        head: Head,
        start: &[u8],
        why: Oversize,
        state: Drained<'_>,
        now: MonoTime,
    ) {
        self.count_received(id);
        self.record_oversized(id, head.operation, start, head.frame_len(), why, now);
        self.refuse_on_arrival(
            id,
            &head.with_body(Body::Released(0), now),
            ErrorCode::BadArguments,
            state,
            now,
        );
    }

    fn refuse_at_limit(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        state: Drained<'_>,
        now: MonoTime,
    ) {
        self.count_received(id);
        self.shares.count_refusal(handle!(self, id));
        self.refuse_on_arrival(id, request, LIMIT_REACHED, state, now);
    }

    #[inline(always)]
    fn count_whole(&mut self, id: ConnId, request: &ClientRequest<'_>) {
        self.count_received(id);
        self.path_sampler.arrived(
            id,
            request.xid,
            request.operation.nearest(),
            &request.body,
            request.received,
        );
    }

    #[inline]
    pub(in crate::frontend) fn count_received(&mut self, id: ConnId) {
        self.stats.received.add(1);
        self.connections[id].stats.received += 1;
    }
}
