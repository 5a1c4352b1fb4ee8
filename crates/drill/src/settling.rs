//! Decides when the application has settled: a busy application never stops changing, but it stops growing.

use std::time::{Duration, Instant};

use crate::observer::{Counts, Ledger};

/// The last sign that the application was still starting or recovering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Sessions,
    Ephemerals,
    Watches,
    Reconnect,
}

#[derive(Debug)]
pub(crate) struct Settling {
    peak: Counts,
    resumed: u64,
    pub(crate) last_change: Option<Change>,
    pub(crate) changed: Instant,
    pub(crate) sessions_grew: Instant,
}

impl Settling {
    pub(crate) fn new(ledger: &Ledger, now: Instant) -> Settling {
        Settling {
            peak: Counts::default(),
            resumed: ledger.resumed,
            last_change: None,
            changed: now,
            sessions_grew: now,
        }
    }

    pub(crate) fn sample(&mut self, ledger: &Ledger, now: Instant) {
        let counts = ledger.counts();
        if std::mem::replace(&mut self.resumed, ledger.resumed) != ledger.resumed {
            (self.last_change, self.changed) = (Some(Change::Reconnect), now);
        }
        if counts.sessions > self.peak.sessions {
            self.sessions_grew = now;
        }
        for (change, peak, count) in [
            (Change::Watches, &mut self.peak.watches, counts.watches),
            (Change::Ephemerals, &mut self.peak.ephemerals, counts.ephemerals),
            (Change::Sessions, &mut self.peak.sessions, counts.sessions),
        ] {
            if count > *peak {
                (*peak, self.last_change, self.changed) = (count, Some(change), now);
            }
        }
    }

    pub(crate) fn is_settled(&self, quiet: Duration, now: Instant) -> bool {
        now - self.changed >= quiet
    }
}
