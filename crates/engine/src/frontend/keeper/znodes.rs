//! The znodes from which Keeper's clients learn what this server can do. They are in no tree and in no list of children.
//! A tree that has a `/keeper` of its own shows that instead.

use ostler_tree::{Settings, State, View};
use ostler_types::{Acl, ErrorCode, Perms, Stat, Xid};
use ostler_wire::keeper::{
    API_VERSION, AVAILABILITY_ZONE, FEATURE_FLAGS, Feature, MAX_REQUEST_SIZE, feature_flags,
};
use ostler_wire::{Request, frame};

use crate::ConnId;
use crate::command::Introduction;
use crate::frontend::{Frontend, FrontendSettings};
use crate::watches::Modes;

/// The parent, which does not exist.
const ROOT: &str = "/keeper";
/// What clients from before the flags may use: filtered lists and multiRead.
const VERSION: &str = "2";

/// Whether the log may have Keeper's writes: every member can apply them.
pub(super) fn has_writes(state: &State) -> bool {
    state.settings().feature_level >= Settings::KEEPER
}

/// What this server does for Keeper's clients.
fn features(state: &State) -> impl Iterator<Item = Feature> {
    let always = [
        Feature::FilteredList,
        Feature::MultiRead,
        Feature::MultiWatches,
        Feature::PersistentWatches,
        Feature::CreateWithStats,
        Feature::ListWithStatAndData,
        Feature::GetChildrenRecursive,
        Feature::MaxRequestSize,
        Feature::CreateContainer,
    ];
    let writes = [
        Feature::CheckNotExists,
        Feature::CreateIfNotExists,
        Feature::RemoveRecursive,
        Feature::CheckStat,
        Feature::TryRemove,
    ];
    let ttl = state.settings().extended_types_enabled.then_some(Feature::CreateTtl);
    always.into_iter().chain(writes.into_iter().filter(|_| has_writes(state))).chain(ttl)
}

/// The data of one of these znodes. To be asked for paths that the tree does not have.
pub(in crate::frontend) fn data_at(
    path: &str,
    view: &View<'_>,
    settings: &FrontendSettings,
    state: &State,
) -> Option<Vec<u8>> {
    if !path.starts_with(ROOT) || view.lookup(ROOT).is_some() {
        return None;
    }
    match path {
        FEATURE_FLAGS => Some(feature_flags(features(state)).into()),
        API_VERSION => Some(VERSION.into()),
        MAX_REQUEST_SIZE => {
            // ClickHouse applies this to all requests. A write beyond `jute.maxbuffer` gets the same error from the server.
            let most = settings.max_read_frame().saturating_add(frame::LENGTH_BYTES);
            Some(most.min(i32::MAX as usize).to_string().into())
        }
        AVAILABILITY_ZONE => settings.availability_zone.as_deref().map(Into::into),
        _ => None,
    }
}

/// The Stat of one of these znodes.
pub(in crate::frontend) fn stat_of(data: &[u8]) -> Stat {
    Stat { data_length: data.len() as i32, ..Stat::default() }
}

impl Frontend {
    /// Answers a read of one of these znodes. Puts the whole reply into the output, or nothing.
    pub(in crate::frontend) fn read_keeper_znode(
        &mut self,
        id: ConnId,
        xid: Xid,
        request: &Request<'_>,
        state: &State,
    ) -> Result<(), ErrorCode> {
        let (Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetChildren2 { path, .. }
        | Request::GetAcl { path }) = request
        else {
            return Err(ErrorCode::NoNode);
        };
        let data = data_at(path, &state.view(), &self.settings, state).ok_or(ErrorCode::NoNode)?;
        let stat = stat_of(&data);
        match request {
            Request::GetData { watch, .. } => {
                // It fires if the tree gets such a znode.
                self.watch_if(*watch, id, path, Modes::DATA);
                self.begin_reply(id, xid, state).data_and_stat(Some(&data), &stat);
            }
            Request::GetChildren { .. } => self.begin_reply(id, xid, state).strings([""; 0]),
            Request::GetChildren2 { .. } => {
                self.begin_reply(id, xid, state).children_and_stat([""; 0], &stat)
            }
            Request::GetAcl { .. } => {
                let acl = [Acl::new(Perms::READ, "world", "anyone")];
                self.begin_reply(id, xid, state).acl_and_stat(&acl, &stat);
            }
            _ => self.begin_reply(id, xid, state).stat(&stat),
        }
        Ok(())
    }

    /// Takes note of a successful read by which Keeper's clients are recognised.
    #[inline]
    pub(in crate::frontend) fn recognise_keeper(&mut self, id: ConnId, request: &Request<'_>, state: &State) {
        let Request::GetData { path, .. } = request else { return };
        if !path.starts_with(ROOT) {
            return;
        }
        let connection = &mut self.connections[id];
        if path == FEATURE_FLAGS || path == API_VERSION {
            connection.is_keeper = true;
            connection.introduction = has_writes(state).then_some(Introduction::Running);
        } else if path == MAX_REQUEST_SIZE && connection.is_newcomer && connection.introduction.is_some() {
            // Releases that ask this tell in each handshake what they have seen, and have seen nothing only when they start.
            // Older ones never tell.
            connection.introduction = Some(Introduction::Started);
        }
    }
}
