//! Answers the reads of the virtual subtree.

use ostler_recorder::{ChangeQueryError, Part, SearchDepth, Viewer};
use ostler_tree::State;
use ostler_types::{ErrorCode, Generation, Stat, Xid, ZnodePath};
use ostler_wire::changes::{self, ChangeQuery};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{ReplyWriter, Request, WriteEnd, WritesInDoubt, proxy};

use super::api::ApiRequest;
use super::snapshots::SnapshotRead;
use super::{API, ROOT, SESSIONS, SNAPSHOTS, VirtualZnode, can_restore_subtree, is_record, virtual_znode};
use crate::frontend::connection::Connection;
use crate::frontend::extensions::history_budget::HistoryBudget;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::{ClientRequest, RequestContext, Stop};
use crate::frontend::stats::audit;
use crate::frontend::{Effect, FrontendSettings};

/// The result of a read of the subtree.
pub(in crate::frontend) enum Served {
    /// The reply is in the output, unless the read has failed with this error.
    Reply(Result<(), ErrorCode>),
    /// The read is a step of a replay, which the caller performs.
    Replay(ReplayStep),
}

/// Serves a read whose path is in the subtree.
#[cold]
pub(in crate::frontend) fn serve(
    connection: &mut Connection,
    settings: &FrontendSettings,
    budget: &mut HistoryBudget,
    cx: &RequestContext<'_>,
    request: &ClientRequest<'_>,
) -> Result<Served, Stop> {
    let request = Request::decode(request.operation.nearest(), &request.body, settings.limits);
    let request = request.expect("the request has been decoded before");
    let (znode, wants_more) = record_read(&request).expect("the path is in the subtree");
    // Neither skipACL nor the ACL of a real znode applies, because any client may create znodes below /zookeeper.
    let is_admin = settings.auth.is_admin(&connection.auth);
    let data_path = if let Request::GetData { path, watch: false } = &request { Some(path) } else { None };
    let delegate = |effect| Err(Stop::Delegate(Box::new(effect)));
    let result = match (znode, data_path) {
        (VirtualZnode::Replay(step), Some(_)) => return Ok(Served::Replay(step)),
        (VirtualZnode::Changes, Some(_)) if budget.must_pause() => return Err(Stop::Wait(Wait::Command)),
        (VirtualZnode::Changes, Some(path)) => reply_changes(connection, settings, budget, cx, path),
        (VirtualZnode::Writes, Some(_)) => {
            reply_in_doubt(connection, cx.xid, cx.state).inspect(|()| connection.retains_outcomes = true)
        }
        _ if !is_admin => Err(ErrorCode::NoAuth),
        // Snapshots contain all data, regardless of ACLs.
        (VirtualZnode::Snapshot(read), Some(_)) if connection.is_super() => {
            if read == SnapshotRead::New {
                audit::snapshot(connection, settings);
            }
            return delegate(Effect::Snapshot(connection.token, read));
        }
        (VirtualZnode::Connections, Some(_)) => {
            let FrontendSettings { lease, admission, .. } = settings;
            let is_healthy =
                lease.holds_for_all(cx.now) && admission.writes_allowed() && admission.growth_allowed();
            return delegate(Effect::Connections { connection: connection.token, is_healthy });
        }
        (VirtualZnode::Api, Some(path)) => {
            let (form, identities) = (path[ROOT.len() + API.len() + 2..].into(), connection.auth.clone());
            return delegate(Effect::Api(Box::new(ApiRequest {
                connection: connection.token,
                form,
                identities,
            })));
        }
        // Virtual znodes have no events, so a watch would never fire.
        _ if wants_more || znode == VirtualZnode::Writes => Err(ErrorCode::Unimplemented),
        _ => reply_to_admin(connection, settings, cx, &request, znode),
    };
    Ok(Served::Reply(result))
}

/// Returns the virtual znode that a request reads, if any, and whether the request needs something unsupported: a watch
/// or a count.
fn record_read(request: &Request<'_>) -> Option<(VirtualZnode, bool)> {
    let (path, wants_more) = match request {
        Request::Exists { path, watch }
        | Request::GetData { path, watch }
        | Request::GetChildren { path, watch }
        | Request::GetChildren2 { path, watch } => (path, *watch),
        Request::GetAcl { path } => (path, false),
        Request::GetAllChildrenNumber { path } | Request::AddWatch { path, .. } => (path, true),
        _ => return None,
    };
    if is_record(path) { virtual_znode(path).map(|virtual_znode| (virtual_znode, wants_more)) } else { None }
}

/// Appends the complete reply to the output, or nothing on error.
fn reply_to_admin(
    connection: &mut Connection,
    settings: &FrontendSettings,
    cx: &RequestContext<'_>,
    request: &Request<'_>,
    virtual_znode: VirtualZnode,
) -> Result<(), ErrorCode> {
    let &RequestContext { xid, state, now, .. } = cx;
    let recorder = &settings.recorder;
    let wants_data = matches!(request, Request::GetData { .. });
    let data = match virtual_znode {
        VirtualZnode::Root => recorder.describe_server(now),
        VirtualZnode::Sessions if wants_data => recorder.list(Part::First, state, now),
        VirtualZnode::SessionsFrom(part) if wants_data => recorder.list(part, state, now),
        VirtualZnode::Sessions
        | VirtualZnode::SessionsFrom(_)
        | VirtualZnode::Connections
        | VirtualZnode::Snapshots => Vec::new(),
        VirtualZnode::Snapshot(_) if !connection.is_super() => {
            return Err(ErrorCode::NoAuth);
        }
        VirtualZnode::Snapshot(_) | VirtualZnode::Api => return Err(ErrorCode::Unimplemented),
        VirtualZnode::Session(session) => recorder.describe(session, state, now).ok_or(ErrorCode::NoNode)?,
        VirtualZnode::Deletion(depth) => {
            let Request::GetData { path, .. } = request else { return Err(ErrorCode::Unimplemented) };
            let prefix = match depth {
                SearchDepth::Memory => changes::RECENT_DELETION_PREFIX,
                SearchDepth::All => changes::DELETION_PREFIX,
            };
            let path = &path[prefix.len() - 1..];
            ZnodePath::parse(path).map_err(|_| ErrorCode::BadArguments)?;
            recorder.last_deletion(path, depth).ok_or(ErrorCode::NoNode)?.to_string().into_bytes()
        }
        VirtualZnode::RestoreSubtree if can_restore_subtree(state) => Vec::new(),
        VirtualZnode::RestoreSubtree
        | VirtualZnode::Writes
        | VirtualZnode::Replay(_)
        | VirtualZnode::Changes
        | VirtualZnode::Connection(_)
        | VirtualZnode::Missing => {
            return Err(ErrorCode::NoNode);
        }
    };
    let children = match (request, virtual_znode) {
        (Request::GetChildren { .. } | Request::GetChildren2 { .. }, VirtualZnode::Sessions) => {
            recorder.names(state)
        }
        (_, VirtualZnode::Root) => vec![SESSIONS.to_owned(), SNAPSHOTS.to_owned()],
        _ => Vec::new(),
    };
    let stat =
        Stat { data_length: data.len() as i32, num_children: children.len() as i32, ..Stat::default() };
    // A client with ADMIN may see the hashes in a znode's ACL, because it could also change them. It cannot change
    // this ACL, so the hashes are masked.
    let admins = settings.auth.admins.masked();
    let output = connection.output.bytes();
    let mut reply = ReplyWriter::begin(output, xid, state.last_zxid(), None);
    match request {
        Request::GetData { .. } => reply.data_and_stat(Some(&data), &stat),
        Request::GetChildren { .. } => reply.strings(children.iter()),
        Request::GetChildren2 { .. } => reply.children_and_stat(children.iter(), &stat),
        Request::GetAcl { .. } => reply.acl_and_stat(&admins, &stat),
        _ => reply.stat(&stat),
    }
    Ok(())
}

/// Sends a page of the change history. Every client may ask, and gets the changes that their ACLs allow it to read.
fn reply_changes(
    connection: &mut Connection,
    settings: &FrontendSettings,
    budget: &mut HistoryBudget,
    cx: &RequestContext<'_>,
    path: &str,
) -> Result<(), ErrorCode> {
    let query = ChangeQuery::parse(path).ok_or(ErrorCode::BadArguments)?;
    // A read that precedes a write of its session must not show that write.
    let is_admin = settings.auth.is_admin(&connection.auth);
    let zxid = cx.view.zxid();
    let viewer = Viewer { identities: &connection.auth, is_admin };
    let data = match settings.recorder.change_page_and_work(cx.state, zxid, &query, viewer) {
        Ok((page, work)) => {
            budget.spend(work);
            page.encode()
        }
        Err(ChangeQueryError::Disabled) => return Err(ErrorCode::Unimplemented),
        Err(ChangeQueryError::ForeignCursor) => return Err(ErrorCode::BadVersion),
    };
    // With its zxid in the Stat, a repeated read cannot pass for one of an earlier state.
    let stat = Stat { mzxid: zxid, data_length: data.len() as i32, ..Stat::default() };
    ReplyWriter::begin(connection.output.bytes(), cx.xid, zxid, None).data_and_stat(Some(&data), &stat);
    Ok(())
}

/// Sends a client the outcomes of its session's newest writes (5d). Every client may read its own.
///
/// Writes of older connections cannot be applied any more, because this connection's attach has been applied.
pub(in crate::frontend) fn reply_in_doubt(
    connection: &mut Connection,
    xid: Xid,
    state: &State,
) -> Result<(), ErrorCode> {
    let row = state.session(connection.session.id()).filter(|_| connection.session.is_attached());
    let row = row.filter(|row| row.generation == connection.session.generation()).ok_or(ErrorCode::NoNode)?;
    let record = row.in_doubt.as_deref();
    let writes = record.into_iter().flat_map(|record| record.outcomes()).map(|outcome| WriteEnd {
        xid: proxy::unmarked(outcome.xid),
        zxid: outcome.zxid,
        error: outcome.error,
        reply: outcome.reply.as_deref(),
    });
    let written_in = record.map_or(Generation(0), |record| record.generation());
    let mut data = Vec::new();
    WritesInDoubt { generation: row.generation, written_in, writes: writes.collect() }.encode(&mut data);
    let stat = Stat { data_length: data.len() as i32, ..Stat::default() };
    ReplyWriter::begin(connection.output.bytes(), xid, state.last_zxid(), None)
        .data_and_stat(Some(&data), &stat);
    Ok(())
}
