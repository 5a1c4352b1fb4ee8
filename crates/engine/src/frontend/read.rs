//! Serves reads from this server's tree. The caller holds the state's read lock, so the read, its watch and the
//! position of its reply in the output are consistent.
//!
//! Every read of znodes is a [`ReadCursor`]. Nearly all finish in their first step, here, without a pin or an allocation. The others
//! start again as [long replies](long_reply). While a command is [applied incrementally](ostler_tree::long), the reads that
//! it affects wait for its end.
//!
//! This folder holds every kind of read, and the setting of watches. It may use all folders except `write` and `dispatch`, and
//! submits no command.

mod cursor;
mod ephemerals;
pub(super) mod list_cache;
pub(super) mod long_reply;
mod outline;
mod pipelined_reads;
mod replay;
pub(super) mod set_watches;
mod source;

use ostler_recorder::display_name;
use ostler_tree::{Pin, State};
use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_watches::Modes;
use ostler_wire::keeper::{Read, ReplyForm};
use ostler_wire::{OpCode, ReplyWriter, Request, first_path};

use super::extensions::keeper::znodes;
use super::extensions::records::reads::{self, Served};
use super::extensions::records::{is_record, is_record_read};
use super::limits::ceiling::may_refuse_watches;
use super::limits::refusals::{ErrorBody, LIMIT_REACHED, RESOURCES_EXHAUSTED};
use super::request::request_queue::Wait;
use super::request::{ClientRequest, Progress, Reply, RequestContext, Stop};
use super::stats::incidents::{self, LARGE_REPLY_BYTES};
use super::{ConnectionEnd, Frontend};
use crate::ConnId;

pub(super) use cursor::{Part, ReadCursor};
use outline::Query;
pub(super) use outline::{Outline, is_settled};
use set_watches::CATCH_UP_ZXID;
pub(super) use source::Source;
use source::watch_modes;

const UNDECODABLE: Stop = Stop::Refuse(ErrorCode::MarshallingError);

/// The outcome of the first step of a read.
enum Attempt {
    /// The reply is in the output, or a single read has this error.
    Done(Result<(), ErrorCode>),
    /// The output is unchanged.
    Long { may_be_cached: bool },
}

impl Frontend {
    /// Decides whether the read that is next in order may be served now. Returns the pin of its connection's replay, if it must be
    /// served from that. Like a pipelined read, it then needs no barrier.
    #[inline(always)]
    pub(super) fn admit_read(
        &self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
    ) -> Result<Option<Pin>, Stop> {
        let connection = &self.connections[cx.id];
        debug_assert!(!connection.queue().has_writes(), "a read is served after the writes before it");
        if self.flow.is_over_output_limit(&self.settings) && !self.has_small_reply(request, cx.view) {
            return Err(Stop::Wait(Wait::OutputBudget));
        }
        if connection.is_replaying()
            && let Some(pin) = connection.replay_pin(cx, request, self.settings.limits)?
        {
            return Ok(Some(pin));
        }
        if self.needs_barrier(cx.id, request) && !connection.is_replay_step(cx.xid) {
            return Err(Stop::Wait(Wait::Barrier));
        }
        Ok(None)
    }

    #[inline]
    pub(super) fn needs_barrier(&self, id: ConnId, read: &ClientRequest<'_>) -> bool {
        let (connection, lease) = (&self.connections[id], &self.settings.lease);
        // Only the extension of the lease may have admitted the read.
        let may_be_stale = || {
            !lease.holds_for_all(read.received)
                && !connection.session.is_read_only()
                && !lease.holds(connection.session.timeout_ms(), read.received)
        };
        !lease.is_alone()
            && (read.operation.is(OpCode::Sync) || connection.is_linearizable || may_be_stale())
            && read.progress != Progress::HasBarrier
    }

    /// Serves a read from the view of `cx`.
    #[inline]
    pub(super) fn serve_read(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
    ) -> Result<(), Stop> {
        use OpCode::{Exists, GetAcl, GetAllChildrenNumber, GetChildren, GetChildren2, GetData, MultiRead};
        match request.operation.nearest() {
            Exists | GetData | GetChildren | GetChildren2 | GetAcl | GetAllChildrenNumber => {
                self.read_one(cx, request)
            }
            MultiRead => self.read_many(cx, request),
            OpCode::Ping => {
                self.answer_ping(cx);
                Ok(())
            }
            _ => self.read_session(cx, request),
        }
    }

    #[inline]
    pub(super) fn answer_ping(&mut self, cx: &RequestContext<'_>) {
        let connection = &mut self.connections[cx.id];
        // This connection has all events up to the view's zxid, apart from those that its watches have missed while a setWatches is
        // deferred, or that a replay has yet to send.
        let is_behind = connection.awaits_watches() || connection.is_replaying();
        let zxid = if is_behind { Zxid::ZERO } else { cx.view.zxid() };
        ReplyWriter::begin(connection.output.bytes(), Xid::PING, zxid, None);
        self.answered(cx.id, OpCode::Ping, Xid::PING, zxid, cx.received, cx.now);
    }

    fn read_one(&mut self, cx: &RequestContext<'_>, request: &ClientRequest<'_>) -> Result<(), Stop> {
        let Ok(query) = Query::decode(request.reads(self.settings.limits)) else { return Err(UNDECODABLE) };
        self.require_settled(cx, || query.is_settled(cx.state))?;
        let watching = query.as_read().filter(|read| read.wants_watch());
        if let Some(read) = watching {
            self.check_watch(cx, read.path())?;
        }
        let result =
            match self.reply_at_once(cx, request, ReplyForm::Single, Some(&query), ReadCursor::default()) {
                Attempt::Done(result) => result,
                Attempt::Long { may_be_cached } => {
                    return self.read_large(cx, request, &query, watching, may_be_cached);
                }
            };
        // Virtual znodes are looked up only after a miss in the tree, so that ordinary reads do not pay for them.
        if result == Err(ErrorCode::NoNode) && is_record_read(request.operation, query.path()) {
            return self.serve_record(cx, request);
        }
        self.set_watch(cx, watching, result);
        match (query.as_read(), result) {
            (Some(Read::GetData { path, .. }), Ok(())) if znodes::is_virtual(path) => {
                let detects_restarts = self.settings.detects_clickhouse_restarts;
                self.connections[cx.id].keeper.observe_get_data(path, cx.state, detects_restarts);
            }
            (Some(Read::GetData { path, .. }), Err(_)) => self.connections[cx.id].keeper.observe_miss(path),
            _ => {}
        }
        self.answer_read(cx, request, result);
        Ok(())
    }

    /// Serves a single read that did not finish in its first step, if its list is cached.
    #[cold]
    fn read_large(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
        query: &Query<'_>,
        watching: Option<&Read<'_>>,
        may_be_cached: bool,
    ) -> Result<(), Stop> {
        let long_reply =
            |settings| Stop::LongReply(Box::new(Outline::of_query(request.operation, query, settings)));
        if !may_be_cached {
            return Err(long_reply(&self.settings));
        }
        let (bytes, connection) = (self.part_bytes(), &mut self.connections[cx.id]);
        let source = Source::new(cx, &self.settings, &connection.auth, request, ReplyForm::Single);
        let may_share = connection.can_share_output() && connection.output.reserved() == 0;
        let Some(length) = ReadCursor::reply_from_cache(
            &source,
            cx.xid,
            &mut connection.output,
            may_share,
            &mut self.lists,
            bytes,
        ) else {
            return Err(long_reply(&self.settings));
        };
        self.set_watch(cx, watching, Ok(()));
        self.record_reply(cx, request, length);
        Ok(())
    }

    #[inline(always)]
    fn set_watch(
        &mut self,
        cx: &RequestContext<'_>,
        watching: Option<&Read<'_>>,
        result: Result<(), ErrorCode>,
    ) {
        if let Some((read, modes)) = watching.and_then(|read| Some((read, watch_modes(read, result)?))) {
            self.watch(cx.id, read.path(), modes, cx.state);
        }
    }

    fn read_many(&mut self, cx: &RequestContext<'_>, request: &ClientRequest<'_>) -> Result<(), Stop> {
        let Ok(outline) = Outline::of_multi_read(request, &self.settings) else { return Err(UNDECODABLE) };
        self.connections[cx.id].keeper.observe_multi_read(outline.form);
        // All watches are set in one step, so they have the limit of any other request.
        if outline.watch_bytes > self.settings.max_frame {
            return Err(Stop::Refuse(ErrorCode::BadArguments));
        }
        let (reads, mut new) = (request.reads(self.settings.limits), 0);
        let mut watching = outline.watching.iter().filter_map(|&offset| reads.at(offset).ok().flatten());
        let connection = &self.connections[cx.id];
        if self.tenants.applies_to(connection)
            && watching.any(|(read, _)| {
                self.tenants.exceeds_watch_limit(connection, &self.watches, read.path(), &mut new, cx)
            })
        {
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        self.require_settled(cx, || is_settled(request, self.settings.limits, cx.state))?;
        let Attempt::Done(result) =
            self.reply_at_once(cx, request, outline.form, None, ReadCursor::default())
        else {
            return Err(Stop::LongReply(Box::new(outline)));
        };
        self.set_read_watches(cx, request, &outline);
        self.answer_read(cx, request, result);
        Ok(())
    }

    /// Serves a request for the state of the session or its connection.
    fn read_session(&mut self, cx: &RequestContext<'_>, request: &ClientRequest<'_>) -> Result<(), Stop> {
        let (id, op) = (cx.id, request.operation.nearest());
        let Ok(decoded) = Request::decode(op, &request.body, self.settings.limits) else {
            return Err(UNDECODABLE);
        };
        // The other requests read many znodes, or set watches, which would get only some of a command's events.
        self.require_settled(cx, || match &decoded {
            Request::Sync { .. } | Request::WhoAmI => true,
            // Only the ACL of a watched znode affects the reply.
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => {
                !self.watches.holds(id, path, *kind) || cx.state.is_settled_at(path)
            }
            _ => false,
        })?;
        let mut result = Ok(());
        match &decoded {
            Request::GetEphemerals { .. } => {
                let session = self.connections[id].session.id();
                let cursor = ReadCursor::new(request, session, self.settings.limits);
                if cx.state.ephemeral_count_of(session) > self.settings.children_at_once
                    || matches!(
                        self.reply_at_once(cx, request, ReplyForm::Single, None, cursor),
                        Attempt::Long { .. }
                    )
                {
                    return Err(Stop::LongReply(Box::new(Outline::new(request.operation, &self.settings))));
                }
            }
            Request::WhoAmI => {
                let auth = self.connections[id].auth.clone();
                let shown = auth.iter().map(|id| (&*id.scheme, display_name(&id.scheme, &id.id)));
                self.begin_reply(cx).who_am_i(shown);
            }
            // The barrier has passed already. The reply is the path, a string, which may be null: the same bytes as a buffer.
            Request::Sync { path } => self.begin_reply(cx).token(path.as_deref().map(str::as_bytes)),
            Request::AddWatch { path, mode } => {
                self.check_watch(cx, path)?;
                if is_record(path) {
                    return self.serve_record(cx, request);
                }
                self.watch(id, path, (*mode).into(), cx.state);
                // The body is an ErrorResponse with code 0.
                self.begin_reply(cx).int(0);
            }
            _ => result = self.change_watches(cx, &decoded),
        }
        self.answer_read(cx, request, result);
        Ok(())
    }

    /// Serves a read of the virtual subtree.
    #[cold]
    fn serve_record(&mut self, cx: &RequestContext<'_>, request: &ClientRequest<'_>) -> Result<(), Stop> {
        match reads::serve(
            &mut self.connections[cx.id],
            &self.settings,
            &mut self.history_budget,
            cx,
            request,
        )? {
            Served::Reply(result) => self.answer_read(cx, request, result),
            Served::Replay(step) => self.serve_replay(cx, step)?,
        }
        Ok(())
    }

    /// Waits for a partially applied command, unless the read `is_unaffected`. A pin is never within a command.
    #[inline]
    fn require_settled(
        &self,
        cx: &RequestContext<'_>,
        is_unaffected: impl FnOnce() -> bool,
    ) -> Result<(), Stop> {
        let is_settled = cx.state.is_settled() || cx.pin.is_some() || is_unaffected();
        if is_settled { Ok(()) } else { Err(Stop::Wait(Wait::Command)) }
    }

    /// Appends the reply to the output, if it takes only one step. `query` is a single read, decoded.
    #[inline(always)]
    fn reply_at_once(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
        form: ReplyForm,
        query: Option<&Query<'_>>,
        mut cursor: ReadCursor,
    ) -> Attempt {
        let is_short = || matches!(query, Some(Query::Read(Read::Exists { .. }) | Query::Descendants(_)));
        // A read from a pin finds the output full only if the estimates were wrong, or if other connections have filled it since.
        if cx.pin.is_some() && !is_short() && !self.can_reply_at_once(cx.id) {
            return Attempt::Long { may_be_cached: false };
        }
        let (bytes, connection) = (self.part_bytes(), &mut self.connections[cx.id]);
        let source = Source::new(cx, &self.settings, &connection.auth, request, form);
        let result =
            cursor.reply_at_once(query, &source, cx.xid, connection.output.bytes(), &mut self.lists, bytes);
        if cursor.counted() > 0 {
            self.shares.charge_visits(handle!(self, cx.id), cursor.counted(), cx.now);
        }
        if query.is_none() && result == Ok(true) && cursor.denied.is_some() {
            incidents::denied(&self.connections[cx.id], &self.settings, request, cursor.denied, cx.now);
        }
        match result {
            Ok(false) => Attempt::Long { may_be_cached: cursor.may_be_cached() },
            _ => Attempt::Done(result.map(drop)),
        }
    }

    /// Completes a read whose reply is in the output, or whose error is not yet.
    #[inline(always)]
    fn answer_read(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
        result: Result<(), ErrorCode>,
    ) {
        if let Err(error) = result {
            self.connections[cx.id].reply_error(ErrorBody::None, cx.xid, cx.view.zxid(), error);
            if error == ErrorCode::NoAuth {
                incidents::denied(&self.connections[cx.id], &self.settings, request, None, cx.now);
            }
        }
        let connection = &self.connections[cx.id];
        let bytes = connection.output.len().saturating_sub(connection.flow.counted_output());
        self.record_reply(cx, request, bytes);
    }

    #[inline(always)]
    fn record_reply(&mut self, cx: &RequestContext<'_>, request: &ClientRequest<'_>, bytes: usize) {
        let op = request.operation.nearest();
        if bytes > LARGE_REPLY_BYTES {
            incidents::large_reply(
                &self.connections[cx.id],
                &self.settings,
                op,
                first_path(op.code(), &request.body),
                bytes,
                cx.now,
            );
        }
        let reply = Reply { op, xid: cx.xid, zxid: cx.view.zxid(), received: cx.received, bytes };
        self.answered_with(cx.id, reply, cx.now);
    }

    /// Sets the watches of a request. The connection must have the events up to the view of `cx`, and no later ones.
    pub(super) fn set_read_watches(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
        outline: &Outline,
    ) {
        let source = Source::new(cx, &self.settings, &self.connections[cx.id].auth, request, outline.form);
        for (read, modes) in source.watches(&outline.watching) {
            self.watch(cx.id, read.path(), modes, cx.state);
        }
    }

    /// Serves a request that only concerns the connection's watches. Appends the reply to the output, or nothing on error.
    fn change_watches(&mut self, cx: &RequestContext<'_>, request: &Request<'_>) -> Result<(), ErrorCode> {
        let &RequestContext { id, xid, state, .. } = cx;
        match request {
            Request::SetWatches(watches) => self.set_watches(id, watches, state),
            Request::SetWatches2 { one_shot, persistent, persistent_recursive } => {
                self.set_watches(id, one_shot, state);
                persistent.iter().for_each(|path| self.watch(id, path, Modes::PERSISTENT, state));
                persistent_recursive.iter().for_each(|path| self.watch(id, path, Modes::RECURSIVE, state));
            }
            Request::CheckWatches { path, kind } => {
                if !self.shows_watch(id, path, *kind, cx.view) {
                    return Err(ErrorCode::NoWatcher);
                }
            }
            Request::RemoveWatches { path, kind } => {
                if !self.shows_watch(id, path, *kind, cx.view) {
                    return Err(ErrorCode::NoWatcher);
                }
                self.watches.remove(id, path, *kind);
                self.connections[id].report_unwatched(path, *kind);
                self.tenants.count_watch(&mut self.connections[id], &self.watches, path, state);
                self.watching_changed();
            }
            _ => unreachable!("only reads are served from the tree"),
        }
        // Clients restore their watches in batches, and a later batch may be rejected. If this reply had a zxid, the
        // retry would claim a state that the client has not seen for those watches, and their events would be lost.
        let is_batch = matches!(request, Request::SetWatches(_) | Request::SetWatches2 { .. });
        if is_batch
            && (may_refuse_watches(&self.watches, &self.settings) || self.connections[id].is_replaying())
        {
            ReplyWriter::begin(self.connections[id].output.bytes(), xid, CATCH_UP_ZXID, None);
            return Ok(());
        }
        self.begin_reply(cx);
        Ok(())
    }

    /// Begins a successful reply.
    pub(super) fn begin_reply(&mut self, cx: &RequestContext<'_>) -> ReplyWriter<'_> {
        let output = self.connections[cx.id].output.bytes();
        ReplyWriter::begin(output, cx.xid, cx.view.zxid(), None)
    }

    /// Refuses a request that sets a single watch beyond its tenant's limit, or for which there is no memory. Other requests
    /// without memory close the connection in [`watch`](Self::watch).
    fn check_watch(&mut self, cx: &RequestContext<'_>, path: &str) -> Result<(), Stop> {
        if self.tenants.exceeds_watch_limit(&self.connections[cx.id], &self.watches, path, &mut 0, cx) {
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        let has_memory = self.ceilings.admits_watch(cx.id, path, &self.watches, &self.settings);
        if has_memory { Ok(()) } else { Err(Stop::Refuse(RESOURCES_EXHAUSTED)) }
    }

    /// Sets a watch. If there is no memory for it, closes the connection, so that the client does not wait for an event
    /// that never fires.
    pub(super) fn watch(&mut self, id: ConnId, path: &str, modes: Modes, state: &State) {
        if !self.ceilings.admits_watch(id, path, &self.watches, &self.settings) {
            return self.close(id, ConnectionEnd::Throttled);
        }
        self.watches.add(id, path, modes);
        let connection = &mut self.connections[id];
        self.tenants.count_watch(connection, &self.watches, path, state);
        connection.report_watched(path, modes);
        self.watching_changed();
    }
}
