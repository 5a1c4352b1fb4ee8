//! Reads that do not finish in their first step: multiReads, lists and counts of many znodes, and getEphemerals.
//!
//! For such a *long reply* the state is [pinned](ostler_tree::Pin), the watches are set, and
//! the reply reserves its position in the connection's output: later events and pings are held back behind it. The
//! reply is then built in parts, one per iteration of the I/O thread's loop, so that other clients are not delayed.
//! Concurrent writes do not affect it. A pipelined read that finds the output full takes the same path, whatever the length
//! of its reply. Only in that case does a connection have several such replies.
//!
//! A frame starts with its length. The start of a reply is buffered. If there is more, the rest is encoded twice: once
//! to measure it, and once as the client reads it. So the memory for a reply does not depend on its length.

mod long_request;

use std::collections::VecDeque;
use std::sync::Arc;

use ostler_fairness::{FairQueue, Size, Ticket};
use ostler_tree::{Pin, State};
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{AuthId, ErrorCode};
use ostler_wire::keeper::{MAX_REPLY_BYTES, REPLY_HEAD_BYTES, ReplyForm, reply_head};
use ostler_wire::{ReplyWriter, first_path};

use super::{Outline, Part, ReadCursor, Source, is_settled};
use crate::ConnToken;
use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::limits::refusals::RESOURCES_EXHAUSTED;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::{ClientRequest, Reply, RequestContext};
use crate::frontend::stats::incidents;
use crate::frontend::{Drained, Frontend, FrontendSettings};

pub(in crate::frontend) use long_request::LongRequest;
pub use long_request::ReadMemory;

/// The server's value for [`FrontendSettings::children_at_once`](crate::FrontendSettings::children_at_once). At about
/// 70 ns per name, dominated by cache misses, a step delays other clients by less than half a millisecond.
pub const CHILDREN_AT_ONCE: usize = 5_000;
/// Bounds for the size of one part, in bytes. An I/O thread writes up to the upper bound to a socket per iteration.
const PART_BYTES: (usize, usize) = (1 << 10, 256 << 10);
/// Within these bounds, a part is this fraction of the limit for unsent output.
const PARTS_IN_UNSENT: usize = 32;
/// The buffered beginning of a reply is at most this fraction of the limit for unsent output.
const BUFFERS_IN_UNSENT: usize = 16;
/// Maximum number of replies that are built concurrently. Replies that wait for their clients to read do not count.
const MAX_ACTIVE_REPLIES: usize = 4;
/// Old versions of znodes may take this fraction of the spare memory, if that is more than their fixed limit.
const PINNED_IN_HEADROOM: u64 = 4;

/// The long replies of a frontend. Their requests are at the front of their connections' queues.
#[derive(Default)]
pub(in crate::frontend) struct LongReplies {
    /// Replies that have not started, at most one for each connection. Their cost is unknown, so all count the same.
    queued: FairQueue<ReadRequest>,
    /// The first reply in progress of each connection, in round-robin order.
    active: VecDeque<ActiveReply>,
    /// Set while the first queued reply waits for a partially applied command.
    is_blocked: bool,
    /// Connections that wait for memory for a long request, with the request's length.
    arriving: Vec<(ConnToken, usize)>,
}

impl LongReplies {
    pub(in crate::frontend) fn len(&self) -> usize {
        self.queued.streams() + self.active.len()
    }

    /// The connections whose next frame is a reply that has not begun to be sent.
    pub(in crate::frontend) fn preparing(&self) -> impl Iterator<Item = ConnToken> {
        let unsent = self.active.iter().filter(|active| !matches!(active.stage, Stage::Sending { .. }));
        unsent.map(|active| active.request.connection)
    }

    /// The replies that have not started.
    pub(in crate::frontend) fn queued(&self) -> &FairQueue<ReadRequest> {
        &self.queued
    }

    /// Call this when a partially applied command is complete.
    pub(in crate::frontend) fn unblock(&mut self) {
        self.is_blocked = false;
    }

    /// Whether a reply can start or continue now. The frontend has `unsent` bytes of output.
    #[inline]
    pub(in crate::frontend) fn has_work(
        &self,
        connections: &Connections,
        unsent: usize,
        settings: &FrontendSettings,
    ) -> bool {
        self.len() > 0
            && (self.can_start(connections, unsent, settings) || self.next_active(connections).is_some())
    }

    fn can_start(&self, connections: &Connections, unsent: usize, settings: &FrontendSettings) -> bool {
        !self.queued.is_empty()
            && !self.is_blocked
            && !self.wait_for_output(unsent, settings)
            && self.active.iter().filter(|reply| reply.needs_step(connections)).count() < MAX_ACTIVE_REPLIES
    }

    /// Whether queued replies cannot start for lack of memory. They have passed the queue of the output budget already, and get a
    /// margin because the reads still in that queue keep the budget exhausted.
    pub(in crate::frontend) fn wait_for_output(&self, unsent: usize, settings: &FrontendSettings) -> bool {
        let limit = settings.unsent_limit;
        !self.queued.is_empty() && unsent > limit.saturating_add(limit / 8)
    }

    /// Returns the index of the reply that gets the next step.
    fn next_active(&self, connections: &Connections) -> Option<usize> {
        let may_buffer =
            self.active.iter().filter(|reply| reply.stage.has_buffer()).count() < MAX_ACTIVE_REPLIES;
        let is_next = |reply: &ActiveReply| {
            reply.needs_step(connections) && (may_buffer || !matches!(reply.stage, Stage::Waiting))
        };
        self.active.iter().position(is_next)
    }
}

/// A validated request.
pub(in crate::frontend) struct ReadRequest {
    connection: ConnToken,
    request: ClientRequest<'static>,
    outline: Outline,
}

/// A reply in progress, with its pinned state and its position in the output.
struct ActiveReply {
    request: ReadRequest,
    pin: Pin,
    /// The identities at the time of the pin.
    auth: Arc<[AuthId]>,
    /// Positioned after the bytes that are buffered or sent.
    cursor: ReadCursor,
    stage: Stage,
    /// The later replies of the same connection.
    following: VecDeque<ActiveReply>,
}

impl ActiveReply {
    /// The output limit does not stop a reply, because the unsent output may be held back behind it.
    fn needs_step(&self, connections: &Connections) -> bool {
        let token = self.request.connection;
        !connections.is_open(token) || self.stage.has_buffer() || !connections[token.id].output.has_unsent()
    }
}

enum Stage {
    /// A pipelined read waits for the client to read the earlier output.
    Waiting,
    /// The frame so far, with a placeholder for its head.
    Buffering(Vec<u8>),
    /// A second cursor runs ahead to the end. `bytes` includes the buffer.
    Measuring { buffer: Vec<u8>, ahead: ReadCursor, bytes: usize },
    /// The head is in the output.
    Sending { bytes: usize },
}

impl Stage {
    fn buffering() -> Stage {
        Stage::Buffering(vec![0; REPLY_HEAD_BYTES])
    }

    /// Whether the reply holds a buffer outside the output.
    fn has_buffer(&self) -> bool {
        matches!(self, Stage::Buffering(_) | Stage::Measuring { .. })
    }
}

/// The result of a successful step.
enum Progress {
    More,
    /// The whole reply is in the output.
    Done {
        bytes: usize,
    },
}

enum Failure {
    /// The request's single read has failed.
    Read(ErrorCode),
    /// The reply exceeds a limit. The code is sent to clients that recover from errors.
    Limit(ErrorCode),
}

impl Frontend {
    /// Queues the reply to the read that is being served. One from a pin gets its position in the output at once.
    pub(in crate::frontend) fn begin_long_reply(
        &mut self,
        cx: &RequestContext<'_>,
        request: ClientRequest<'_>,
        outline: Outline,
    ) {
        handle!(self, cx.id)
            .update_queue(|queue| queue.begin_reply(request.released(request.held_bytes()), Wait::LongReply));
        let &Connection { token: connection, ref holder, ref output, .. } = &self.connections[cx.id];
        let request = ReadRequest { connection, request: request.into_owned(), outline };
        let Some(pin) = cx.pin else {
            return self.long_replies.queued.push(
                Ticket::new(connection.serial, holder.class(), 1),
                Size::Short,
                request,
            );
        };
        let is_first = output.reserved() == 0;
        let reply = self.activate(request, pin.clone(), Stage::Waiting, cx.state, cx.now);
        let active = &mut self.long_replies.active;
        if is_first {
            active.push_back(reply);
        } else {
            let first = active.iter_mut().rfind(|first| first.request.connection == connection);
            first.expect("a reserved position has a reply").following.push_back(reply);
        }
        // The reply starts when the output is sent, which may now contain notices of its watches.
        if self.connections[cx.id].is_proxied() {
            handle!(self, cx.id).flush();
        }
    }

    /// Starts the next queued reply if possible, and builds one part of one reply.
    pub(in crate::frontend) fn advance_long_replies(&mut self, state: Drained<'_>, now: MonoTime) {
        if self.long_replies.can_start(&self.connections, self.flow.unsent(), &self.settings) {
            self.start_long_reply(state, now);
        }
        let mut next = self
            .long_replies
            .next_active(&self.connections)
            .and_then(|next| self.long_replies.active.remove(next));
        while let Some(active) = next.filter(|active| self.connections.is_open(active.request.connection)) {
            let id = active.request.connection.id;
            next = self.advance_reply(active, &state, now);
            // Short replies of one connection share a step, up to the size of a part.
            if self.connections[id].output.unsent_len() >= self.part_bytes() {
                self.long_replies.active.extend(next.take());
            }
        }
    }

    fn start_long_reply(&mut self, state: Drained<'_>, now: MonoTime) {
        let is_settled = |it: &ReadRequest| is_settled(&it.request, self.settings.limits, &state);
        let Some(request) = self.long_replies.queued.pop_if(Size::Short, is_settled) else {
            self.long_replies.is_blocked = true;
            return;
        };
        if self.connections.is_open(request.connection) {
            let reply = self.activate(request, state.pin(), Stage::buffering(), &state, now);
            self.long_replies.active.push_back(reply);
        }
    }

    /// Sets the watches of a request and reserves its position in the output. The pin is kept for as long as the client takes to
    /// read the reply.
    fn activate(
        &mut self,
        request: ReadRequest,
        pin: Pin,
        stage: Stage,
        state: &State,
        now: MonoTime,
    ) -> ActiveReply {
        let id = request.connection.id;
        let cx = RequestContext::pinned(id, &request.request, state, &pin, now).expect("the pin is in use");
        self.set_read_watches(&cx, &request.request, &request.outline);
        pin.set_limit(self.pinned_limit());
        self.connections[id].output.hold_back();
        let auth = self.connections[id].auth.clone();
        let cursor =
            ReadCursor::new(&request.request, self.connections[id].session.id(), self.settings.limits);
        ActiveReply { request, pin, auth, cursor, stage, following: VecDeque::new() }
    }

    /// Builds one part of a reply. If that completes it, returns the next reply of the connection.
    fn advance_reply(
        &mut self,
        mut active: ActiveReply,
        state: &State,
        now: MonoTime,
    ) -> Option<ActiveReply> {
        let (id, zxid) = (active.request.connection.id, active.pin.zxid());
        if handle!(self, id).close_if_lease_ended(&self.settings.lease, now) {
            return None;
        }
        let ClientRequest { xid, operation, received, .. } = active.request.request;
        let was_sending = matches!(active.stage, Stage::Sending { .. });
        let counted = active.cursor.counted();
        let progress = self.build_part(&mut active, state, now);
        self.shares.charge_visits(handle!(self, id), active.cursor.counted() - counted, now);
        // A client may reject the reply as soon as it has read the length.
        if !was_sending
            && let (Ok(Progress::Done { bytes }), _) | (_, Stage::Sending { bytes }) =
                (&progress, &active.stage)
        {
            let path = first_path(operation.code(), &active.request.request.body);
            incidents::large_reply(
                &self.connections[id],
                &self.settings,
                operation.nearest(),
                path,
                *bytes,
                now,
            );
        }
        if let (Ok(Progress::Done { .. }), Some(_)) | (Err(Failure::Read(ErrorCode::NoAuth)), _) =
            (&progress, active.cursor.denied)
        {
            incidents::denied(
                &self.connections[id],
                &self.settings,
                &active.request.request,
                active.cursor.denied,
                now,
            );
        }
        let is_sending = matches!(active.stage, Stage::Sending { .. });
        let connection = &mut self.connections[id];
        let bytes = match progress {
            Ok(Progress::More) => {
                self.long_replies.active.push_back(active);
                if is_sending {
                    handle!(self, id).flush();
                }
                return None;
            }
            Ok(Progress::Done { bytes }) => bytes,
            Err(Failure::Limit(_)) if is_sending || !recovers_from_errors(connection) => {
                self.close(id, ConnectionEnd::ReadTooLarge);
                return None;
            }
            Err(Failure::Read(error) | Failure::Limit(error)) => {
                debug_assert!(!connection.must_hide(error), "a stock client never gets a refusal");
                let code = connection.error_code(error);
                ReplyWriter::begin_with_code(connection.output.front(), xid, zxid, code);
                REPLY_HEAD_BYTES
            }
        };
        connection.output.release();
        handle!(self, id)
            .update_queue(|queue| queue.end_reply(Wait::LongReply))
            .expect("the request is in its queue");
        self.answered_with(id, Reply { op: operation.nearest(), xid, zxid, received, bytes }, now);
        handle!(self, id).make_runnable();
        let next = active.following.pop_front()?;
        Some(ActiveReply { following: active.following, ..next })
    }

    fn build_part(
        &mut self,
        active: &mut ActiveReply,
        state: &State,
        now: MonoTime,
    ) -> Result<Progress, Failure> {
        let ActiveReply {
            request: ReadRequest { connection, request, outline },
            pin,
            auth,
            cursor,
            stage,
            ..
        } = active;
        let (part_bytes, settings) = (self.part_bytes(), &self.settings);
        let has_capacity = self.flow.unsent() <= settings.unsent_limit / 2;
        let buffer_bytes = if has_capacity { scaled(settings.unsent_limit / BUFFERS_IN_UNSENT) } else { 0 };
        let cx = RequestContext::pinned(connection.id, request, state, pin, now)
            .ok_or(Failure::Limit(RESOURCES_EXHAUSTED))?;
        let may_share = self.connections[connection.id].can_share_output();
        let output = &mut self.connections[connection.id].output;
        if matches!(stage, Stage::Waiting) {
            *stage = Stage::buffering();
        }
        let source = Source::new(&cx, settings, auth, request, outline.form);
        let (form, visits) = (outline.form, settings.children_at_once);
        // Most of a herd has queued behind the reader that recorded the names.
        if matches!(stage, Stage::Buffering(_))
            && may_share
            && form == ReplyForm::Single
            && cursor.may_be_cached()
            && let Some(bytes) =
                ReadCursor::reply_from_cache(&source, cx.xid, output, true, &mut self.lists, 0)
        {
            return Ok(Progress::Done { bytes });
        }
        let mut send = |mut buffer: Vec<u8>, bytes: usize| {
            buffer[..REPLY_HEAD_BYTES].copy_from_slice(&reply_head(cx.xid, cx.view.zxid(), bytes));
            output.append_front(buffer);
        };
        match stage {
            Stage::Waiting => unreachable!("the stage was replaced above"),
            Stage::Buffering(buffer) => {
                let mut part = Part::new(buffer, &mut self.lists, form, part_bytes, visits);
                let is_done = cursor.advance(&source, &mut part).map_err(Failure::Read)?;
                let bytes = buffer.len();
                if is_done {
                    send(std::mem::take(buffer), bytes);
                    return Ok(Progress::Done { bytes });
                }
                if bytes + part_bytes > buffer_bytes {
                    *stage =
                        Stage::Measuring { buffer: std::mem::take(buffer), ahead: cursor.clone(), bytes };
                }
            }
            Stage::Measuring { buffer, ahead, bytes } => {
                let mut scratch = Vec::new();
                let mut part =
                    Part::new(&mut scratch, &mut self.lists, form, part_bytes, visits).without_data();
                let is_done = ahead.advance(&source, &mut part).map_err(Failure::Read)?;
                *bytes = bytes.saturating_add(part.len());
                if *bytes > MAX_REPLY_BYTES {
                    return Err(Failure::Limit(ErrorCode::BadArguments));
                }
                if is_done {
                    send(std::mem::take(buffer), *bytes);
                    *stage = Stage::Sending { bytes: *bytes };
                }
            }
            Stage::Sending { bytes } => {
                let mut part = Part::new(output.front(), &mut self.lists, form, part_bytes, visits);
                if cursor.advance(&source, &mut part).expect("the same reads were measured without an error")
                {
                    return Ok(Progress::Done { bytes: *bytes });
                }
            }
        }
        Ok(Progress::More)
    }

    fn pinned_limit(&self) -> usize {
        let spare = match self.settings.admission.headroom() {
            // Memory is not measured.
            u64::MAX => 0,
            headroom => usize::try_from(headroom / PINNED_IN_HEADROOM).unwrap_or(usize::MAX),
        };
        self.settings.read_memory.pinned_limit().max(spare)
    }

    pub(super) fn part_bytes(&self) -> usize {
        (self.settings.unsent_limit / PARTS_IN_UNSENT).clamp(PART_BYTES.0, PART_BYTES.1)
    }
}

/// Whether the client gets an error for a read that exceeds a limit. ClickHouse would lose its session with its
/// connection, and Ostler's client would retry the read. ZooKeeper clients are disconnected, as by ZooKeeper: only then
/// does Pulsar retry the reads of a batch one by one.
fn recovers_from_errors(connection: &Connection) -> bool {
    connection.keeper.is_recognised() || connection.retains_outcomes
}
