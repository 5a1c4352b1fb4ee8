//! Information about the ensemble that is not part of the replicated state.

use std::sync::atomic::{AtomicBool, Ordering};

use ostler_fairness::Sharing;

/// The load and the capabilities of all servers. The core and the frontends of a server must share one instance.
#[derive(Debug, Default)]
pub struct EnsembleView {
    sharing: Sharing,
    lacks_any_id: AtomicBool,
    is_degraded: AtomicBool,
}

impl EnsembleView {
    /// The load of clients and tenants.
    pub fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    /// Whether clients would be served much better by another server.
    pub fn is_degraded(&self) -> bool {
        self.is_degraded.load(Ordering::Relaxed)
    }

    pub fn set_degraded(&self, is_degraded: bool) {
        self.is_degraded.store(is_degraded, Ordering::Relaxed);
    }

    /// Whether every participating server is believed to support server ids outside 1 to 254.
    pub(crate) fn is_any_id_known(&self) -> bool {
        !self.lacks_any_id.load(Ordering::Relaxed)
    }

    pub(crate) fn set_any_id_known(&self, is_known: bool) {
        self.lacks_any_id.store(!is_known, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_server_id_is_allowed_until_an_older_server_is_seen() {
        let ensemble = EnsembleView::default();
        assert!(ensemble.is_any_id_known());
        ensemble.set_any_id_known(false);
        assert!(!ensemble.is_any_id_known());
    }
}
