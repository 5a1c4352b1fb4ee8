//! Adds the refusals of tenants to the journal.

use std::collections::BTreeMap;
use std::time::Duration;

use super::journal::History;

/// Longest wait for the state. The event then lacks the limits, until further requests are refused.
const STATE_TIMEOUT: Duration = Duration::from_millis(50);

/// The number of refusals of each tenant that the journal has.
#[derive(Default)]
pub(super) struct RefusalWatch(BTreeMap<String, u64>);

impl RefusalWatch {
    pub(super) fn run(&mut self, history: &History) {
        let server = &history.server;
        let totals = server.metrics.load().by_tenant();
        let refused = totals.named().filter(|(_, load)| load.refused > 0);
        let before = std::mem::replace(
            &mut self.0,
            refused.map(|(name, load)| (name.to_owned(), load.refused)).collect(),
        );
        let reader = server.state.within(STATE_TIMEOUT);
        for (name, &total) in &self.0 {
            // A counter starts again when its tenant regains a row among the totals.
            let count = total.checked_sub(before.get(name).copied().unwrap_or(0)).unwrap_or(total);
            if count == 0 {
                continue;
            }
            let found = server.metrics.tenant_limits([&**name].into_iter(), 1, &reader).unwrap_or_default();
            let limits = found.into_iter().find_map(|(found, limits)| (found == *name).then_some(limits));
            if let Some(observer) = &mut *history.observer.lock() {
                observer.refused(&mut history.journal.lock(), name, count, limits);
            }
        }
    }
}
