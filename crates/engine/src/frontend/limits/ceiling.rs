//! Memory ceilings for watches and sessions. Clients can create any number of both without making the tree larger.

use ostler_tree::State;
use ostler_types::WatcherKind;
use ostler_watches::WatchTable;

use crate::ConnId;
use crate::frontend::FrontendSettings;

/// Memory of a session on one server, bytes: its row, its deadline, its record and the copies made to save them.
const SESSION_BYTES: u64 = 1 << 10;
/// Minimum margin for sessions. Operators and restarted applications must be able to connect while memory is short.
const SESSION_MARGIN: u64 = 1_000 * SESSION_BYTES;
/// Number of watched paths, and their maximum length in bytes, that every connection is granted regardless of other
/// connections.
const GUARANTEED_WATCHES: (usize, usize) = (16, 256);
/// Memory for the watches that one client may be about to restore, bytes: about a million of them.
const RESTORED_WATCHES: u64 = 64 << 20;

/// Limits one use of memory. The use is unlimited while memory is plentiful, and may grow by a margin once it is not.
#[derive(Debug, Default)]
struct Ceiling {
    /// Set while memory is scarce.
    bytes: Option<u64>,
}

impl Ceiling {
    /// Whether the use may grow from `used` by `more` bytes.
    fn admits(&mut self, used: u64, more: u64, headroom: u64, least_margin: u64) -> bool {
        // A table that grows is copied, which briefly takes about half as much again.
        if headroom > used / 2 + more {
            self.bytes = None;
            return true;
        }
        // The ceiling falls with the usage, because the tree may take the memory that was freed.
        let ceiling = self.bytes.unwrap_or(u64::MAX).min(used + least_margin.max(used / 16));
        self.bytes = Some(ceiling);
        used + more <= ceiling
    }
}

/// The ceilings of a frontend.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Ceilings {
    sessions: Ceiling,
    watches: Ceiling,
}

impl Ceilings {
    /// Whether there is memory for another session. Sessions are replicated, so a shortage on any voter counts.
    pub(in crate::frontend) fn admits_session(&mut self, settings: &FrontendSettings, state: &State) -> bool {
        let admission = &settings.admission;
        let headroom = if admission.growth_allowed() { admission.headroom() } else { 0 };
        let used = state.sessions().len() as u64 * SESSION_BYTES;
        self.sessions.admits(used, SESSION_BYTES, headroom, SESSION_MARGIN)
    }

    /// Whether there is memory for this watch.
    pub(in crate::frontend) fn admits_watch(
        &mut self,
        id: ConnId,
        path: &str,
        watches: &WatchTable,
        settings: &FrontendSettings,
    ) -> bool {
        let (headroom, margin) = (settings.admission.headroom(), settings.held_limit as u64);
        self.watches.admits(watches.bytes() as u64, path.len() as u64, headroom, margin)
            || watches.paths_of(id) < GUARANTEED_WATCHES.0 && path.len() <= GUARANTEED_WATCHES.1
            || watches.holds(id, path, WatcherKind::Any)
    }
}

/// Whether memory is so scarce that a client's next watches may be rejected.
pub(in crate::frontend) fn may_refuse_watches(watches: &WatchTable, settings: &FrontendSettings) -> bool {
    settings.admission.headroom() < watches.bytes() as u64 / 2 + RESTORED_WATCHES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ceiling_grants_one_margin_for_each_shortage() {
        let mut ceiling = Ceiling::default();
        let mut admits = |used, headroom| ceiling.admits(used, 10, headroom, 100);
        assert!(admits(1_000, 600));
        assert!(admits(1_000, 400) && admits(1_090, 0) && !admits(1_091, 0));
        assert!(admits(500, 0) && !admits(600, 0), "freed memory does not stay reserved");
        assert!(admits(600, 400) && admits(690, 0));
    }
}
