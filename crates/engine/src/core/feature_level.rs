//! Chooses the feature level that a leader logs, and keeps counters from wrapping until they are bounded (decision 27).
//!
//! Invariants:
//! * The level never decreases, because its features may be in use.
//! * It is raised here only once every member has had a link to this server. Bounded counters need only links to a majority.

use ostler_tree::{Command, Settings, State};
use ostler_types::NodeId;
use ostler_types::quorum::Quorum;
use ostler_types::time::Millis;

use super::peers::Peers;
use super::proposer::Proposer;
use super::settings::CoreSettings;
use super::view::View;
use crate::codec::batch::BatchBuilder;
use crate::codec::command::{AuthCache, failing_write};
use crate::service::MissingLevels;

/// A new leader reports no missing level for this long, in which the other servers of a new ensemble connect.
pub(super) const LINKING_MS: Millis = Millis(3_000);

/// Returns this server's replicated settings at the level that is needed and possible before `batch`. Those in the state may still be
/// an earlier leader's.
pub(super) fn settings_to_log(
    settings: &CoreSettings,
    peers: &Peers,
    state: &State,
    batch: &BatchBuilder,
) -> Settings {
    let possible = missing(settings, state, batch).rfind(|&level| awaited(level, peers).next().is_none());
    Settings { feature_level: possible.unwrap_or(state.settings().feature_level), ..settings.replicated }
}

/// Whether a counter may soon wrap.
pub(super) fn must_bound_counters(state: &State, batch: &BatchBuilder) -> bool {
    !state.settings().has_bounded_counters() && (state.has_high_counters() || batch.restores_high_counters())
}

/// Raises the level ahead of the commands that are about to be proposed. If that is not possible, fails those that may wrap a counter.
#[cold]
pub(super) fn bound_counters(view: &View<'_>, proposer: &mut Proposer) {
    let state = view.replica.state().read();
    let settings = settings_to_log(view.settings, view.peers, &state, proposer.batch());
    if settings.has_bounded_counters() {
        proposer.prepend(&Command::Configure(settings));
    } else {
        let mut auth = AuthCache::default();
        proposer.batch_mut().replace(|command| failing_write(command, &mut auth, |it| state.may_wrap(it)));
    }
}

/// Returns the levels that wait for other members, if there are any.
pub(super) fn waiting(view: &View<'_>, batch: &BatchBuilder) -> Option<MissingLevels> {
    let state = view.replica.state().read();
    let (levels, members) = (Vec::from_iter(missing(view.settings, &state, batch)), state.membership());
    let slots = awaited(*levels.last()?, view.peers).filter_map(|node| view.peers.slot_of(node, members));
    let servers = Vec::from_iter(slots.map(|slot| members.id_of(slot)));
    (!servers.is_empty()).then_some(MissingLevels { levels, servers })
}

/// Returns the levels that are needed and not set, in ascending order.
fn missing(
    settings: &CoreSettings,
    state: &State,
    batch: &BatchBuilder,
) -> impl DoubleEndedIterator<Item = u32> {
    (state.settings().feature_level + 1..=settings.replicated.feature_level).filter(move |&level| match level
    {
        // The first command that needs this level sets it.
        Settings::EDITED_LINES | Settings::RELOCATIONS => false,
        Settings::PRECISE_AGES => {
            settings.replicated.extended_types_enabled && settings.cleaner.is_frequent()
        }
        Settings::BOUNDED_COUNTERS => must_bound_counters(state, batch),
        _ => true,
    })
}

/// Returns the members that keep this level from being set.
fn awaited(level: u32, peers: &Peers) -> impl Iterator<Item = NodeId> {
    // Locks depend on this level.
    let skips_absent = level == Settings::BOUNDED_COUNTERS
        && Quorum::holds(peers.voters(), |&node| peers.is_own_or_up(node));
    peers.other_nodes().filter(move |&node| !peers.has_linked(node) && !skips_absent)
}
