//! The virtual subtree `/zookeeper/ostler`. Clients read session records (protocol, "Session records") and the change history
//! there. The super user also reads this server's snapshots and requests subtree restores. None of it is stored in the tree, so it
//! appears in no list of children, count, digest or snapshot, and it cannot be watched.

pub(in crate::frontend) mod api;
pub(in crate::frontend) mod snapshots;

use ostler_recorder::{ChangeQueryError, Part, Recorder, SearchDepth, Viewer, parse_session};
use ostler_tree::{Command, EndCause, EndCondition, Settings, State};
use ostler_types::{ErrorCode, Generation, SessionId, Slot, Stat, WriteId, Xid, ZnodePath};
use ostler_wire::changes::{self, ChangeQuery};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{OpCode, ReplyWriter, Request, WriteEnd, WritesInDoubt, in_doubt, proxy, put_back};

use crate::ConnId;
use crate::codec::command::CommandBuffer;
use crate::disconnect::Disconnect;
use crate::frontend::connection::Connection;
use crate::frontend::limits::refusals::RESOURCES_EXHAUSTED;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{ClientRequest, RequestContext, Stop};
use crate::frontend::stats::audit;
use crate::frontend::{Admission, Effect, Frontend};
use crate::replica::restore_subtree;

use snapshots::SnapshotRead;

/// The root of the subtree.
const ROOT: &str = "/zookeeper/ostler";
/// The parent of the records of sessions.
const SESSIONS: &str = "sessions";
/// The list of this server's connected clients.
const CONNECTIONS: &str = "connections";
/// The parent of the snapshots.
const SNAPSHOTS: &str = "snapshots";
/// The parent of requests to the HTTP API.
const API: &str = "api";
/// The body of a multi without operations.
const EMPTY_MULTI: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff];

/// A virtual znode in the subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VirtualZnode {
    Root,
    Sessions,
    Session(SessionId),
    /// A later page of the session list.
    SessionsFrom(Part),
    Connections,
    /// The znode that the super user deletes to close a connection.
    Connection(Disconnect),
    /// The outcomes of the session's own writes.
    Writes,
    Replay(ReplayStep),
    /// A page of the change history.
    Changes,
    /// The search for the last deletion of a znode.
    Deletion(SearchDepth),
    Snapshots,
    Snapshot(SnapshotRead),
    Api,
    /// The znode that the super user writes to restore a subtree.
    RestoreSubtree,
    /// A path in the subtree that does not exist.
    Missing,
}

/// Returns the virtual znode at `path`, or `None` if the path is outside the subtree.
fn virtual_znode(path: &str) -> Option<VirtualZnode> {
    let rest = path.strip_prefix(ROOT)?;
    if rest.is_empty() {
        return Some(VirtualZnode::Root);
    }
    if path == in_doubt::PATH {
        return Some(VirtualZnode::Writes);
    }
    if path == put_back::PATH {
        return Some(VirtualZnode::RestoreSubtree);
    }
    let rest = rest.strip_prefix('/')?;
    let virtual_znode = match rest.split_once('/') {
        None if rest == SESSIONS => Some(VirtualZnode::Sessions),
        None if rest == SNAPSHOTS => Some(VirtualZnode::Snapshots),
        Some((SESSIONS, name)) => parse_session(name)
            .map(VirtualZnode::Session)
            .or_else(|| Part::parse(name).map(VirtualZnode::SessionsFrom)),
        None if rest == CONNECTIONS => Some(VirtualZnode::Connections),
        Some((CONNECTIONS, name)) => Disconnect::parse(name).map(VirtualZnode::Connection),
        Some((SNAPSHOTS, name)) => SnapshotRead::parse(name).map(VirtualZnode::Snapshot),
        Some((API, _)) => Some(VirtualZnode::Api),
        _ if path.starts_with(changes::PREFIX) => Some(VirtualZnode::Changes),
        _ if path.starts_with(changes::DELETION_PREFIX) => Some(VirtualZnode::Deletion(SearchDepth::All)),
        _ if path.starts_with(changes::RECENT_DELETION_PREFIX) => {
            Some(VirtualZnode::Deletion(SearchDepth::Memory))
        }
        _ => ReplayStep::parse(path).map(VirtualZnode::Replay),
    };
    Some(virtual_znode.unwrap_or(VirtualZnode::Missing))
}

/// Whether `path` is in the subtree. This runs for every write; nearly all paths are ruled out by their length or by
/// one byte.
#[inline]
pub(in crate::frontend) fn is_record(path: &str) -> bool {
    path.as_bytes().get(ROOT.len() - 1) == ROOT.as_bytes().last() && virtual_znode(path).is_some()
}

/// Whether a read of `path`, which is not in the tree, is served from the subtree. Keeper's requests do not see it.
#[inline]
pub(in crate::frontend) fn is_record_read(operation: Operation, path: &str) -> bool {
    is_record(path) && !operation.is_keeper()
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

/// A valid write to the subtree.
#[derive(Clone, Copy, Debug)]
pub(in crate::frontend) struct RecordsWrite(Action);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Kill this session.
    Kill(SessionId),
    Disconnect(Disconnect),
    /// Restore a subtree.
    RestoreSubtree,
}

/// Whether every member supports subtree restores.
fn can_restore_subtree(state: &State) -> bool {
    state.settings().feature_level >= Settings::RESTORE_SUBTREE
}

impl RecordsWrite {
    /// Validates a write with a path in the subtree.
    #[cold]
    pub(in crate::frontend) fn validate(
        write: &WriteRequest<'_>,
        connection: &Connection,
        recorder: &Recorder,
        state: &State,
    ) -> Result<RecordsWrite, ErrorCode> {
        if !connection.is_super() {
            return Err(ErrorCode::NoAuth);
        }
        let path = match write {
            WriteRequest::ZooKeeper(Request::Delete { path, .. }) => path,
            WriteRequest::ZooKeeper(Request::SetData { path, data: Some(_), .. })
                if path == put_back::PATH && can_restore_subtree(state) =>
            {
                return Ok(RecordsWrite(Action::RestoreSubtree));
            }
            _ => return Err(ErrorCode::Unimplemented),
        };
        match virtual_znode(path) {
            Some(VirtualZnode::Session(session)) if state.session(session).is_some() => {
                Ok(RecordsWrite(Action::Kill(session)))
            }
            Some(VirtualZnode::Connection(it)) if it.session == connection.session.id() => {
                Err(ErrorCode::BadArguments)
            }
            Some(VirtualZnode::Connection(it))
                if recorder.connected_client(it.session, state) == Some(it.client) =>
            {
                Ok(RecordsWrite(Action::Disconnect(it)))
            }
            Some(VirtualZnode::Session(_) | VirtualZnode::Connection(_) | VirtualZnode::Missing) => {
                Err(ErrorCode::NoNode)
            }
            _ => Err(ErrorCode::Unimplemented),
        }
    }

    /// Whether the write has an urgent command, which would overtake the earlier requests of its connection.
    #[inline]
    pub(in crate::frontend) fn is_urgent(self) -> bool {
        matches!(self.0, Action::Kill(_))
    }

    /// A subtree restore may need a lot of memory at once, on every server, and again at each restart.
    #[cold]
    pub(in crate::frontend) fn check_memory(
        self,
        write: &WriteRequest<'_>,
        admission: &dyn Admission,
        state: &State,
    ) -> Result<(), Stop> {
        let (Action::RestoreSubtree, WriteRequest::ZooKeeper(Request::SetData { data: Some(begin), .. })) =
            (self.0, write)
        else {
            return Ok(());
        };
        // An invalid path is rejected when the command is applied.
        let bytes = std::str::from_utf8(begin).map_or(0, |begin| restore_subtree::memory_for(state, begin));
        let has_memory = admission.growth_allowed() && bytes <= admission.memory_left();
        if has_memory { Ok(()) } else { Err(Stop::Refuse(RESOURCES_EXHAUSTED)) }
    }

    /// Appends the urgent command, if there is one: the end of a killed session. A no-op write of the operator's own session must
    /// follow. When that write is answered, the victim has ended.
    #[cold]
    pub(in crate::frontend) fn push_urgent(self, commands: &mut CommandBuffer, state: &State) {
        let Action::Kill(victim) = self.0 else { return };
        commands.push_command(&Command::EndSession {
            session: victim,
            condition: EndCondition::Always,
            cause: EndCause::Killed,
            // A killed session needs no evidence of inactivity.
            last_heard_ms: state.time_ms(),
            owner: state.session(victim).map_or(Slot::NONE, |row| row.server),
        });
    }
}

impl Connection {
    pub(super) fn is_super(&self) -> bool {
        self.auth.iter().any(|id| id.scheme == "super")
    }
}

impl Frontend {
    /// Whether a connection may read the records. Neither skipACL nor the ACL of a real znode applies, because any
    /// client may create znodes below /zookeeper.
    fn may_read_records(&self, id: ConnId) -> bool {
        self.settings.auth.is_admin(&self.connections[id].auth)
    }

    /// Serves a read whose path is in the subtree.
    #[cold]
    pub(in crate::frontend) fn serve_record(
        &mut self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
    ) -> Result<(), Stop> {
        let decoded = Request::decode(request.operation.nearest(), &request.body, self.settings.limits);
        let decoded = decoded.expect("the request has been decoded before");
        let target = record_read(&decoded).expect("the path is in the subtree");
        let is_get = matches!(decoded, Request::GetData { watch: false, .. });
        match target.0 {
            VirtualZnode::Replay(step) if is_get => return self.serve_replay(*cx, step),
            VirtualZnode::Changes if is_get && self.history_budget.must_pause() => {
                return Err(Stop::Wait(Wait::Command));
            }
            // Snapshots contain all data, regardless of ACLs.
            VirtualZnode::Snapshot(read) if is_get && self.connections[cx.id].is_super() => {
                return Err(Stop::Snapshot(read));
            }
            VirtualZnode::Connections if is_get && self.may_read_records(cx.id) => {
                let (lease, admission) = (&self.settings.lease, &self.settings.admission);
                let is_healthy =
                    lease.holds_for_all(cx.now) && admission.writes_allowed() && admission.growth_allowed();
                let connection = self.connections[cx.id].token;
                return Err(Stop::Delegate(Box::new(Effect::Connections { connection, is_healthy })));
            }
            VirtualZnode::Api if self.may_read_records(cx.id) => {
                if let Request::GetData { path, watch: false } = &decoded {
                    let form = path[ROOT.len() + API.len() + 2..].into();
                    return Err(Stop::Delegate(Box::new(self.api_call(cx.id, form))));
                }
            }
            _ => {}
        }
        let result = self.read_records(*cx, &decoded, target);
        self.answer_read(cx, request, result);
        Ok(())
    }

    /// Appends the complete reply to the output, or nothing on error.
    fn read_records(
        &mut self,
        cx: RequestContext<'_>,
        request: &Request<'_>,
        (virtual_znode, wants_more): (VirtualZnode, bool),
    ) -> Result<(), ErrorCode> {
        let RequestContext { id, xid, state, now, .. } = cx;
        if virtual_znode == VirtualZnode::Writes && matches!(request, Request::GetData { watch: false, .. }) {
            self.reply_in_doubt(id, xid, state)?;
            self.connections[id].retains_outcomes = true;
            return Ok(());
        }
        if let (VirtualZnode::Changes, Request::GetData { path, watch: false }) = (virtual_znode, request) {
            return self.reply_changes(cx, path);
        }
        if !self.may_read_records(id) {
            return Err(ErrorCode::NoAuth);
        }
        // Virtual znodes have no events, so a watch would never fire.
        if wants_more || virtual_znode == VirtualZnode::Writes {
            return Err(ErrorCode::Unimplemented);
        }
        let recorder = &self.settings.recorder;
        let wants_data = matches!(request, Request::GetData { .. });
        let data = match virtual_znode {
            VirtualZnode::Root => recorder.describe_server(now),
            VirtualZnode::Sessions if wants_data => recorder.list(Part::First, state, now),
            VirtualZnode::SessionsFrom(part) if wants_data => recorder.list(part, state, now),
            VirtualZnode::Sessions
            | VirtualZnode::SessionsFrom(_)
            | VirtualZnode::Connections
            | VirtualZnode::Snapshots => Vec::new(),
            VirtualZnode::Snapshot(_) if !self.connections[id].is_super() => {
                return Err(ErrorCode::NoAuth);
            }
            VirtualZnode::Snapshot(_) | VirtualZnode::Api => return Err(ErrorCode::Unimplemented),
            VirtualZnode::Session(session) => {
                recorder.describe(session, state, now).ok_or(ErrorCode::NoNode)?
            }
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
        let admins = self.settings.auth.admins.masked();
        let output = self.connections[id].output.bytes();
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
    fn reply_changes(&mut self, cx: RequestContext<'_>, path: &str) -> Result<(), ErrorCode> {
        let query = ChangeQuery::parse(path).ok_or(ErrorCode::BadArguments)?;
        // A read that precedes a write of its session must not show that write.
        let is_admin = self.may_read_records(cx.id);
        let (connection, zxid) = (&mut self.connections[cx.id], cx.view.zxid());
        let viewer = Viewer { identities: &connection.auth, is_admin };
        let data = match self.settings.recorder.change_page_and_work(cx.state, zxid, &query, viewer) {
            Ok((page, work)) => {
                self.history_budget.spend(work);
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
    pub(super) fn reply_in_doubt(&mut self, id: ConnId, xid: Xid, state: &State) -> Result<(), ErrorCode> {
        let connection = &mut self.connections[id];
        let row = state.session(connection.session.id()).filter(|_| connection.session.is_attached());
        let row =
            row.filter(|row| row.generation == connection.session.generation()).ok_or(ErrorCode::NoNode)?;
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

    /// Appends the command for a write to the subtree. A delete is answered by a no-op write.
    pub(in crate::frontend) fn push_records_write(
        &mut self,
        id: ConnId,
        write_id: WriteId,
        request: &ClientRequest<'_>,
        action: RecordsWrite,
    ) {
        let write = self.connections[id].numbered_write(write_id, request.xid, request.operation.nearest());
        match action.0 {
            Action::RestoreSubtree => return self.commands.push_restore_subtree(&write, &request.body),
            Action::Disconnect(disconnect) => self.commands.disconnects.push(disconnect),
            Action::Kill(_) => {}
        }
        self.commands.push_write(&write, OpCode::Multi, &EMPTY_MULTI);
        audit::kill(&self.connections[id], &self.settings, request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_znodes_are_distinguished_from_similar_paths() {
        for (path, expected) in [
            ("/zookeeper/ostler", Some(VirtualZnode::Root)),
            ("/zookeeper/ostler/sessions", Some(VirtualZnode::Sessions)),
            ("/zookeeper/ostler/sessions/0x1ff", Some(VirtualZnode::Session(SessionId(0x1ff)))),
            ("/zookeeper/ostler/sessions/ffffffffffffffff", Some(VirtualZnode::Session(SessionId(-1)))),
            ("/zookeeper/ostler/sessions/0x+1", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/sessions/0x10000000000000000", Some(VirtualZnode::Missing)),
            (
                "/zookeeper/ostler/sessions/live/0x1",
                Some(VirtualZnode::SessionsFrom(Part::Live(SessionId(1)))),
            ),
            (
                "/zookeeper/ostler/sessions/ended/0x2",
                Some(VirtualZnode::SessionsFrom(Part::Ended(SessionId(2)))),
            ),
            ("/zookeeper/ostler/sessions/dead/0x2", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/sessions/", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/sessionsx", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/writes", Some(VirtualZnode::Writes)),
            ("/zookeeper/ostler/writes/", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/snapshots", Some(VirtualZnode::Snapshots)),
            ("/zookeeper/ostler/snapshots/new", Some(VirtualZnode::Snapshot(SnapshotRead::New))),
            ("/zookeeper/ostler/snapshots/1-2", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostler/restore", Some(VirtualZnode::RestoreSubtree)),
            ("/zookeeper/ostler/deletion/app", Some(VirtualZnode::Deletion(SearchDepth::All))),
            ("/zookeeper/ostler/recent-deletion/app", Some(VirtualZnode::Deletion(SearchDepth::Memory))),
            ("/zookeeper/ostler/other", Some(VirtualZnode::Missing)),
            ("/zookeeper/ostlers", None),
            ("/zookeeper", None),
            ("/a/zookeeper/ostler", None),
        ] {
            assert_eq!(virtual_znode(path), expected, "{path}");
            assert_eq!(is_record(path), expected.is_some(), "{path}");
        }
    }
}
