//! Serves reads from this server's tree. The caller holds the state's read lock, so the read, its watch and the
//! position of its reply in the output are consistent.

use ostler_fairness::cost;
use ostler_recorder::display_name;
use ostler_tree::{View, ZnodeKey};
use ostler_types::{Acl, AuthId, ErrorCode, Perms, Stat};
use ostler_wire::proxy::Notice;
use ostler_wire::{ReplyWriter, Request};

use super::connection::DeferredKind;
use super::records::{VirtualZnode, is_record, record_read};
use super::refusals::RESOURCES_EXHAUSTED;
use super::request::RequestContext;
use super::set_watches::CATCH_UP_ZXID;
use super::{ConnectionEnd, Frontend};
use crate::ConnId;
use ostler_watches::Modes;

impl Frontend {
    pub(super) fn serve_read(&mut self, cx: RequestContext<'_>, request: &Request<'_>) {
        let RequestContext { id, xid, state, view, .. } = cx;
        if let Some(error) = self.watch_refusal(cx, request) {
            if error != RESOURCES_EXHAUSTED {
                self.count_refusal(id);
            }
            if self.delay(cx, error, || DeferredKind::of(request)) {
                return;
            }
            self.connections[id].reply_error(xid, view.zxid(), error);
            return self.answered_locally(cx, request.op());
        }
        let read = match self.try_read(&cx, request) {
            // Virtual znodes are looked up only after a miss in the tree, so that ordinary reads do not pay for them.
            Err(ErrorCode::NoNode) if let Some(target) = record_read(request) => {
                if let (Request::GetData { .. }, (VirtualZnode::Replay(step), false)) = (request, target) {
                    return self.serve_replay(cx, step);
                }
                if target.0 == VirtualZnode::Changes && self.replays.must_pause() {
                    return self.block_request(cx, request);
                }
                if let Some(read) = self.snapshot_read(id, request, target) {
                    return self.fetch_snapshot(cx, read);
                }
                self.read_records(cx, request, target)
            }
            Err(ErrorCode::NoNode) => self.read_keeper_znode(&cx, request),
            read => read,
        };
        match read {
            Ok(()) => self.recognise_keeper(id, request, state),
            Err(error) => self.connections[id].reply_error(xid, view.zxid(), error),
        }
        let connection = &self.connections[id];
        let bytes = connection.output.len().saturating_sub(connection.flow.counted_output());
        if bytes > super::assessment::JAVA_REPLY_BYTES {
            let path = match request {
                Request::GetData { path, .. } | Request::GetAcl { path } => path,
                _ => "",
            };
            self.note_large_reply(id, request.op(), path.as_bytes(), bytes, cx.now);
        }
        self.answered_with(id, (request.op(), bytes), xid, view.zxid(), cx.received, cx.now);
    }

    /// Appends the complete reply to the output, or nothing on error.
    fn try_read(&mut self, cx: &RequestContext<'_>, request: &Request<'_>) -> Result<(), ErrorCode> {
        let (id, view) = (cx.id, &cx.view);
        match request {
            Request::Exists { path, watch } => {
                let stat = self.exists(id, path, *watch, view)?;
                self.begin_reply(cx).stat(&stat);
            }
            Request::GetData { path, watch } => {
                let znode = self.readable(id, path, view)?;
                self.watch_if(*watch, id, path, Modes::DATA);
                self.begin_reply(cx).data_and_stat(view.data(znode), &view.stat(znode));
            }
            Request::GetChildren { path, watch } => {
                let znode = self.readable(id, path, view)?;
                self.watch_if(*watch, id, path, Modes::CHILD);
                self.begin_reply(cx).strings(view.child_names(znode));
            }
            Request::GetChildren2 { path, watch } => {
                let znode = self.readable(id, path, view)?;
                self.watch_if(*watch, id, path, Modes::CHILD);
                self.begin_reply(cx).children_and_stat(view.child_names(znode), &view.stat(znode));
            }
            Request::GetAllChildrenNumber { path } => {
                self.readable(id, path, view)?;
                let count = cx.state.all_descendants_count(path).ok_or(ErrorCode::NoNode)?;
                self.charge_read(id, if path == "/" { 0 } else { cost::of_visits(count) }, cx.now);
                self.begin_reply(cx).int(i32::try_from(count).unwrap_or(i32::MAX));
            }
            Request::GetAcl { path } => {
                let (acl, stat) = read_acl(view, path, &self.connections[id].auth)?;
                self.begin_reply(cx).acl_and_stat(&acl, &stat);
            }
            Request::GetEphemerals { prefix } => {
                let prefix = prefix.as_deref().unwrap_or_default();
                // Java's `trim`: control characters too, but none beyond ASCII.
                let all = matches!(prefix.trim_matches(|c| c <= ' '), "" | "/");
                let paths = cx.state.ephemerals_of(self.connections[id].session);
                self.charge_read(id, cost::of_visits(paths.len()), cx.now);
                let shown = paths.iter().filter(|path| all || path.starts_with(prefix));
                self.begin_reply(cx).strings(shown);
            }
            Request::WhoAmI => {
                let auth = self.connections[id].auth.clone();
                let shown = auth.iter().map(|id| (&*id.scheme, display_name(&id.scheme, &id.id)));
                self.begin_reply(cx).who_am_i(shown);
            }
            // The barrier has passed already. The reply is the path, a string, which may be null: the same bytes as a buffer.
            Request::Sync { path } => {
                self.begin_reply(cx).token(path.as_deref().map(str::as_bytes));
            }
            _ => self.change_watches(cx, request)?,
        }
        Ok(())
    }

    /// Serves a request that only concerns the connection's watches.
    fn change_watches(&mut self, cx: &RequestContext<'_>, request: &Request<'_>) -> Result<(), ErrorCode> {
        let &RequestContext { id, xid, state, .. } = cx;
        match request {
            Request::SetWatches(watches) => self.set_watches(id, watches, state),
            Request::SetWatches2 { one_shot, persistent, persistent_recursive } => {
                self.set_watches(id, one_shot, state);
                persistent.iter().for_each(|path| self.watch(id, path, Modes::PERSISTENT));
                persistent_recursive.iter().for_each(|path| self.watch(id, path, Modes::RECURSIVE));
            }
            Request::AddWatch { path, .. } if is_record(path) => return Err(ErrorCode::NoNode),
            Request::AddWatch { path, mode } => {
                self.watch(id, path, (*mode).into());
                // The body is an ErrorResponse with code 0.
                self.begin_reply(cx).int(0);
                return Ok(());
            }
            Request::CheckWatches { path, kind } => {
                if !self.watches.holds(id, path, *kind) {
                    return Err(ErrorCode::NoWatcher);
                }
            }
            Request::RemoveWatches { path, kind } => {
                if !self.watches.remove(id, path, *kind) {
                    return Err(ErrorCode::NoWatcher);
                }
                self.connections[id]
                    .notify_proxy(&Notice::Unwatched { modes: (*kind).into(), path: path.clone() });
                self.count_watch(id, path);
                self.watching_changed();
            }
            _ => unreachable!("only reads are served from the tree"),
        }
        // Clients restore their watches in batches, and a later batch may be rejected. If this reply had a zxid, the
        // retry would claim a state that the client has not seen for those watches, and their events would be lost.
        let is_batch = matches!(request, Request::SetWatches(_) | Request::SetWatches2 { .. });
        if is_batch && (self.may_refuse_watches() || self.connections[id].replay().is_some()) {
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

    fn exists(&mut self, id: ConnId, path: &str, watch: bool, view: &View<'_>) -> Result<Stat, ErrorCode> {
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        let znode = self.readable(id, path, view);
        // A missing znode is watched for its creation. Virtual znodes are never watched.
        self.watch_if(watch && znode != Err(ErrorCode::NoAuth) && !is_record(path), id, path, Modes::DATA);
        znode.map(|znode| view.stat(znode))
    }

    fn readable(&self, id: ConnId, path: &str, view: &View<'_>) -> Result<ZnodeKey, ErrorCode> {
        lookup(view, path, Perms::READ, &self.connections[id].auth)
    }

    pub(super) fn watch_if(&mut self, is_wanted: bool, id: ConnId, path: &str, modes: Modes) {
        if is_wanted {
            self.watch(id, path, modes);
        }
    }

    /// Sets a watch. If there is no memory for it, closes the connection, so that the client does not wait for an event
    /// that never fires.
    pub(super) fn watch(&mut self, id: ConnId, path: &str, modes: Modes) {
        if !self.admits_watch(id, path) {
            return self.close(id, ConnectionEnd::Throttled);
        }
        self.watches.add(id, path, modes);
        self.count_watch(id, path);
        let connection = &mut self.connections[id];
        // At the start of a replay, the proxy sets the watches that it knows already.
        if connection.is_proxied() && connection.replay().is_none_or(|replay| replay.pin.is_some()) {
            connection.notify_proxy(&Notice::Watched { modes: modes.into(), path: path.into() });
        }
        self.watching_changed();
    }
}

/// Returns the znode at `path` if `auth` has one of the permissions `wanted` on it.
fn lookup(view: &View<'_>, path: &str, wanted: Perms, auth: &[AuthId]) -> Result<ZnodeKey, ErrorCode> {
    let znode = view.lookup(path).ok_or(ErrorCode::NoNode)?;
    if view.allows(znode, wanted, auth) { Ok(znode) } else { Err(ErrorCode::NoAuth) }
}

/// Returns the result of getACL.
pub(super) fn read_acl(view: &View<'_>, path: &str, auth: &[AuthId]) -> Result<(Vec<Acl>, Stat), ErrorCode> {
    let znode = lookup(view, path, Perms::READ | Perms::ADMIN, auth)?;
    Ok((view.acl_shown_to(znode, auth), view.stat(znode)))
}
