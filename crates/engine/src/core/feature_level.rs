//! Chooses the feature level that a leader logs.
//!
//! Invariant: the level never decreases, because its features may be in use, and is raised here only to one that every member supports.

use ostler_tree::{Settings, State};

use super::peers::Peers;
use super::settings::CoreSettings;
use crate::codec::batch::BatchBuilder;
use crate::peer::feature_level_of;

/// Returns this server's replicated settings at the level that is needed and possible before `batch`. Those in the state may still be
/// an earlier leader's.
pub(super) fn settings_to_log(
    settings: &CoreSettings,
    peers: &Peers,
    state: &State,
    batch: &BatchBuilder,
) -> Settings {
    let level_of = |node| peers.link(node).map_or(1, |link| feature_level_of(link.version));
    let possible = peers.other_nodes().map(level_of).fold(settings.replicated.feature_level, u32::min);
    let needs_precise_ages = settings.replicated.extended_types_enabled && settings.cleaner.is_frequent();
    // The level of edited lines is set by the first command that needs it.
    let wanted = match possible {
        Settings::BOUNDED_COUNTERS.. if must_bound_counters(state, batch) => Settings::BOUNDED_COUNTERS,
        Settings::PRECISE_AGES.. if needs_precise_ages => Settings::PRECISE_AGES,
        _ => possible.min(Settings::TENANTS),
    };
    Settings { feature_level: state.settings().feature_level.max(wanted), ..settings.replicated }
}

/// Whether a counter may soon wrap.
pub(super) fn must_bound_counters(state: &State, batch: &BatchBuilder) -> bool {
    !state.settings().has_bounded_counters() && (state.has_high_counters() || batch.restores_high_counters())
}
