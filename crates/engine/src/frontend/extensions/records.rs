//! The virtual subtree `/zookeeper/ostler`. Clients read session records (protocol, "Session records") and the change history
//! there. The super user also reads this server's snapshots and requests subtree restores. None of it is stored in the tree, so it
//! appears in no list of children, count, digest or snapshot, and it cannot be watched.

pub(in crate::frontend) mod api;
pub(in crate::frontend) mod reads;
pub(in crate::frontend) mod snapshots;

use ostler_recorder::{Part, Recorder, SearchDepth, parse_session};
use ostler_tree::{Command, EndCause, EndCondition, Settings, State};
use ostler_types::{ErrorCode, SessionId, Slot, WriteId};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{OpCode, Request, changes, in_doubt, put_back};

use crate::codec::command::CommandBuffer;
use crate::disconnect::Disconnect;
use crate::frontend::connection::Connection;
use crate::frontend::limits::refusals::RESOURCES_EXHAUSTED;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{ClientRequest, Stop};
use crate::frontend::stats::audit;
use crate::frontend::{Admission, FrontendSettings};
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

    /// Appends the command for the write. A delete is answered by a no-op write.
    #[cold]
    pub(in crate::frontend) fn push(
        self,
        write: WriteId,
        request: &ClientRequest<'_>,
        connection: &Connection,
        settings: &FrontendSettings,
        commands: &mut CommandBuffer,
    ) {
        let write = connection.numbered_write(write, request.xid, request.operation.nearest());
        match self.0 {
            Action::RestoreSubtree => return commands.push_restore_subtree(&write, &request.body),
            Action::Disconnect(disconnect) => commands.disconnects.push(disconnect),
            Action::Kill(_) => {}
        }
        commands.push_write(&write, OpCode::Multi, &EMPTY_MULTI);
        audit::kill(connection, settings, request);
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
