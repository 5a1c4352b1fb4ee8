//! The virtual znodes from which Keeper clients discover this server's features. They are not stored in the tree and
//! appear in no list of children. A real `/keeper` znode hides them.

use ostler_tree::{Settings, State, View};
use ostler_types::Stat;
use ostler_wire::frame;
use ostler_wire::keeper::{
    API_VERSION, AVAILABILITY_ZONE, FEATURE_FLAGS, Feature, MAX_REQUEST_SIZE, feature_flags,
};

use crate::frontend::FrontendSettings;

/// The parent, which does not exist.
const ROOT: &str = "/keeper";
/// The API version for clients that predate the feature flags. It allows filtered lists and multiRead.
const VERSION: &str = "2";

/// Whether every member can apply Keeper's writes, so that they may enter the log.
pub(super) fn has_writes(state: &State) -> bool {
    state.settings().feature_level >= Settings::KEEPER
}

/// Returns the Keeper features that this server supports.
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

/// Whether `path` is that of one of these znodes.
#[inline]
pub(in crate::frontend) fn is_virtual(path: &str) -> bool {
    matches!(path, FEATURE_FLAGS | API_VERSION | MAX_REQUEST_SIZE | AVAILABILITY_ZONE)
}

/// Returns the data of a virtual znode. Call this only for paths that are not in the tree.
pub(in crate::frontend) fn data_at(
    path: &str,
    view: &View<'_>,
    settings: &FrontendSettings,
    state: &State,
) -> Option<Vec<u8>> {
    if !is_virtual(path) || view.lookup(ROOT).is_some() {
        return None;
    }
    match path {
        FEATURE_FLAGS => Some(feature_flags(features(state)).into()),
        API_VERSION => Some(VERSION.into()),
        MAX_REQUEST_SIZE => {
            // ClickHouse applies this to all requests. A write beyond its own, lower limit gets the same error from the server.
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
