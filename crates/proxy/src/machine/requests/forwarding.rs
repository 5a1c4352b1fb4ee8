//! Takes requests from the client's input, and decides when each is sent.

use ostler_types::Xid;
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_wire::frame::{self, LENGTH_BYTES};
use ostler_wire::{OpCode, Request, RequestHeader, keeper, proxy};

use super::{Overtaking, Pending, Recovery, append};
use crate::machine::link::Phase;
use crate::machine::relay::{Login, queue_bytes};
use crate::machine::{CloseReason, Relay};

/// Length, xid and opcode.
const HEAD_BYTES: usize = LENGTH_BYTES + RequestHeader::BYTES;
/// The total length of the replies that every server keeps for a session, in bytes.
const LEAST_REPLY_WINDOW: usize = 64 << 10;
/// The xid with which SASL tokens are sent.
const SASL_XID: Xid = Xid(-5);

impl Relay {
    /// Whether there is capacity for more input.
    pub(in crate::machine) fn takes_input(&self) -> bool {
        let has_capacity = self.link.request_left > 0 || !self.is_queue_full();
        has_capacity && (self.input.len() < self.high_water() || self.missing_bytes().is_some())
    }

    fn is_queue_full(&self) -> bool {
        self.requests.is_full(self.allowance) && (!self.must_send() || self.requests.has_unsent())
    }

    fn must_send(&self) -> bool {
        self.link.is_overdue && self.link.output.is_empty()
    }

    fn max_frame(&self) -> usize {
        self.link.welcome.map_or(frame::DEFAULT_MAX_BUFFER, |welcome| welcome.max_frame as usize)
    }

    /// The longest request that is kept until its reply.
    fn max_kept(&self) -> usize {
        let multi = if self.traits.is_keeper { scaled(keeper::MAX_MULTI_BYTES) } else { 0 };
        self.allowance.min(queue_bytes().max(self.max_frame()).max(multi)).max(self.input.capacity())
    }

    /// Whether a frame of this length has credentials. They are needed for every later move, so they are kept at any allowance.
    fn is_login(&self, frame: &[u8], len: usize) -> bool {
        let op = RequestHeader::decode(&frame[LENGTH_BYTES..])
            .ok()
            .and_then(|(header, _)| OpCode::from_code(header.op));
        len <= self.max_frame() && matches!(op, Some(OpCode::Auth | OpCode::Sasl))
    }

    /// The rest of a request that has begun to arrive and will be kept.
    fn missing_bytes(&self) -> Option<usize> {
        let input = self.input.as_slice();
        let len = u32::from_be_bytes(*input.first_chunk()?) as usize;
        let fits = len <= self.max_kept() || self.is_login(input, len);
        let is_kept = self.session.is_some() && self.link.request_left == 0 && fits;
        (LENGTH_BYTES + len).checked_sub(input.len()).filter(|&missing| is_kept && missing > 0)
    }

    /// The time by which the server must get some of the input that is held back. A client that sends requests sends no pings, and
    /// would rely on a session that expires (P3). If the server is silent, the client notices that itself.
    pub(in crate::machine) fn renewal_deadline(&self) -> MonoTime {
        let link = &self.link;
        let is_client_active = self.client_heard > link.wrote || self.has_unread_input;
        let holds_input = self.requests.has_unsent() || !self.input.is_empty() || self.has_unread_input;
        let is_due = matches!(link.phase, Phase::Serving) && !link.is_overdue && link.output.is_empty();
        let deadline = link.wrote + self.session_timeout() / 4;
        let is_responsive = self.reads_server() && deadline < self.silent_at();
        let is_blocked = self.requests.is_waiting() || self.is_candidate_attaching();
        if is_due && is_client_active && holds_input && is_blocked && is_responsive {
            deadline
        } else {
            MonoTime::MAX
        }
    }

    /// Moves complete requests from the input into the queues.
    pub(in crate::machine) fn take_requests(&mut self, now: MonoTime) {
        let max_kept = self.max_kept();
        let mut input = std::mem::take(&mut self.input);
        let mut taken = 0;
        while let Some(len) = self.take_request(&input.as_slice()[taken..], max_kept, now) {
            taken += len;
        }
        input.consume(taken);
        self.input = input;
        if let Some(missing) = self.missing_bytes().filter(|_| !self.is_queue_full()) {
            self.input.reserve_frame(missing);
        }
    }

    /// Returns the number of bytes consumed, or `None` if no progress is possible.
    fn take_request(&mut self, input: &[u8], max_kept: usize, now: MonoTime) -> Option<usize> {
        if input.is_empty() || self.close_reason.is_some() {
            return None;
        }
        if self.is_four_letter_word() && matches!(self.link.phase, Phase::Handshake) {
            // The word stays in the input until a server responds, in case another one has to be tried.
            let unsent = &input[self.link.request_left..];
            self.link.output.push(unsent);
            self.link.request_left += unsent.len();
            return None;
        }
        if matches!(self.link.phase, Phase::Plain) || self.link.request_left > 0 {
            let len = if matches!(self.link.phase, Phase::Plain) {
                input.len()
            } else {
                self.link.request_left.min(input.len())
            };
            if self.link.output.len() >= self.high_water() {
                return None;
            }
            self.link.output.push(&input[..len]);
            self.link.request_left = self.link.request_left.saturating_sub(len);
            return Some(len);
        }
        if self.session.is_none() || self.is_queue_full() {
            return None;
        }
        match frame::scan(input, max_kept) {
            frame::Scan::NeedMore(_) => None,
            frame::Scan::Frame(payload)
                if let Ok((header, body)) = RequestHeader::decode(&input[payload.clone()]) =>
            {
                self.queue_request(header, body, &input[..payload.end], self.max_frame());
                Some(payload.end)
            }
            frame::Scan::TooLong { len } if self.is_login(input, len) => None,
            frame::Scan::TooLong { len } => self.begin_long_request(input.first_chunk()?, len, now),
            frame::Scan::Frame(_) | frame::Scan::Negative(_) => {
                self.send_remaining_requests(now);
                self.close(CloseReason::BadRequest);
                None
            }
        }
    }

    fn queue_request(&mut self, header: RequestHeader, body: &[u8], frame: &[u8], max_frame: usize) {
        let overtaking = match OpCode::from_code(header.op) {
            // A server rejects an oversized frame in order, whatever its operation.
            _ if frame.len() - LENGTH_BYTES > max_frame => None,
            Some(OpCode::Ping) => Some((Xid::PING, Xid::PING)),
            Some(OpCode::Auth) => Some((Xid::AUTH, header.xid)),
            Some(OpCode::Sasl) => Some((SASL_XID, header.xid)),
            _ => None,
        };
        let requests = &mut self.requests;
        if let Some((xid, client_xid)) = overtaking {
            let mut renumbered = Vec::with_capacity(frame.len());
            append(&mut renumbered, frame, xid);
            let frame = renumbered.into();
            requests.overtaking.push_back(Overtaking {
                client_xid,
                frame,
                xid,
                is_sent: false,
                follows: requests.in_order.len(),
                was_sent: false,
            });
        } else {
            requests.in_order.push_back(Pending::new(header, body, frame.len(), max_frame));
            requests.frames.push(frame);
            requests.counter.count(header);
        }
    }

    /// Sends the head of a request that is too long to keep, once all earlier requests are answered.
    fn begin_long_request(&mut self, head: &[u8; HEAD_BYTES], len: usize, now: MonoTime) -> Option<usize> {
        self.send_requests(now);
        let is_idle = self.requests.in_order.is_empty() && !self.is_candidate_attaching();
        let is_next = !self.requests.has_unsent() && (is_idle || self.must_send());
        if !matches!(self.link.phase, Phase::Serving) || !is_next {
            return None;
        }
        let (header, _) = RequestHeader::decode(&head[LENGTH_BYTES..]).ok()?;
        self.requests
            .in_order
            .push_back(Pending { len: 0, ..Pending::new(header, &[], LENGTH_BYTES + len, 0) });
        let xid = self.requests.next_xid(self.traits.queries_outcomes);
        self.requests.mark_sent(xid);
        append(self.link.output.tail(), head, xid);
        self.link.request_left = len - RequestHeader::BYTES;
        Some(HEAD_BYTES)
    }

    /// Sends the queued requests that may be sent now.
    pub(in crate::machine) fn send_requests(&mut self, now: MonoTime) {
        self.send_queued(false, now);
    }

    /// Sends all queued requests of a client that has gone, as they would have reached its server without a proxy.
    pub(in crate::machine) fn send_remaining_requests(&mut self, now: MonoTime) {
        if self.link.is_serving() && self.close_reason.is_none() {
            self.link.phase = Phase::Serving;
            self.send_queued(true, now);
        }
    }

    /// Closes the session of a client whose process has exited, after [`client_closed`](Self::client_closed). Returns whether the
    /// request is in the output. It has no effect if another connection has taken the session over.
    pub fn close_session(&mut self) -> bool {
        let can_close = self.link.is_serving() && self.link.request_left == 0;
        if can_close {
            Request::CloseSession.encode(proxy::PROXY_XID, self.link.output.tail());
        }
        can_close
    }

    /// If `sends_all`, no request waits for a reply, although it may then be impossible to repeat.
    fn send_queued(&mut self, mut sends_all: bool, now: MonoTime) {
        let (Phase::Serving, Some(welcome), 0) =
            (&self.link.phase, self.link.welcome, self.link.request_left)
        else {
            return;
        };
        if !self.requests.is_waiting() {
            self.link.waiting_since = now;
        }
        if self.requests.sent == 0 {
            self.link.oldest_since = now;
        }
        let unsent_bytes = self.requests.frames.len() - self.requests.sent_bytes;
        self.link.output.tail().reserve(unsent_bytes.min(self.allowance).min(64 << 10));
        let reply_window = self.link.reply_window.unwrap_or(LEAST_REPLY_WINDOW);
        while self.send_overtaking(sends_all)
            && let Some(request) = self.requests.in_order.get(self.requests.sent)
        {
            let keeps_order = self.requests.keeps_order(request);
            let may_send = if sends_all {
                // Beyond this count, the record would drop outcomes that a client with its own xids may still query.
                self.requests.writes < Xid::MOST_UNANSWERED
            } else {
                let has_room = self.link.output.len() < self.high_water();
                let spoils_move = request.recovery == Recovery::Impossible && self.is_candidate_attaching();
                has_room && !spoils_move && keeps_order && self.requests.fits(request, reply_window)
                    || self.must_send()
            };
            if !may_send {
                break;
            }
            if !keeps_order {
                self.requests.stop_awaiting();
            }
            self.requests.written_in = welcome.generation;
            let xid = self.requests.next_xid(self.traits.queries_outcomes);
            append(self.link.output.tail(), self.requests.mark_sent(xid), xid);
            // Each request renews the session, so those of a frozen client must not follow one round trip at a time (P3).
            sends_all |= !self.has_unread_input && now.since(self.client_heard) >= self.session_timeout() / 2;
        }
        // Pings do not wait for requests that are held back.
        self.requests.send_pings(self.link.output.tail());
    }

    /// Sends the pings and authentication requests that are next. Returns whether the next request in order may follow.
    ///
    /// Credentials wait for the replies to earlier requests, which would otherwise be repeated with identities that they did not
    /// have (P4).
    fn send_overtaking(&mut self, sends_all: bool) -> bool {
        while let Some(index) = self.requests.overtaking.iter().position(|request| !request.is_sent) {
            let Overtaking { follows, xid, .. } = self.requests.overtaking[index];
            if follows > self.requests.sent {
                break;
            }
            if follows > 0 && xid != Xid::PING || xid == SASL_XID && self.is_candidate_attaching() {
                if !sends_all && !self.must_send() {
                    return false;
                }
                self.requests.stop_awaiting();
            }
            let request = &mut self.requests.overtaking[index];
            self.link.output.push(&request.frame);
            request.is_sent = true;
            if xid == SASL_XID {
                self.login = Login::Incomplete;
            }
        }
        true
    }
}
