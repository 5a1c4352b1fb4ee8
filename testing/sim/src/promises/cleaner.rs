//! Containers and TTL znodes are deleted when they are due and not earlier, even with wrong clocks (invariant 14;
//! ZooKeeper: container and TTL znodes). This checker uses virtual time and ignores the servers' own time in the log.

use super::model::Model;
use super::{CheckResult, violation};
use crate::Micros;

/// Time that a leader has to delete a due znode: it polls every [`CLEANER_MS`](crate::server::CLEANER_MS), its disk may
/// be slow, and a znode may count as a second younger than it is.
const TIMEOUT_US: Micros = 7_000_000;
/// Maximum drift of a clock that is not stepped, in percent.
const FASTER_PERCENT: i64 = 1;

#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    pub(crate) checks: u64,
}

impl Cleaner {
    /// Checks that the cleaner has not removed a znode too early.
    pub(crate) fn removed(&mut self, lasts_ms: Option<i64>, written: Micros, removed: Micros) -> CheckResult {
        self.checks += 1;
        let lasted_ms = (removed.saturating_sub(written) / 1_000) as i64;
        match lasts_ms {
            Some(lasts_ms) if lasted_ms < lasts_ms - lasts_ms * FASTER_PERCENT / 100 - 1 => {
                violation!(Cleaner, "a znode that lasts {lasts_ms} ms was removed after {lasted_ms} ms")
            }
            _ => Ok(()),
        }
    }

    /// Checks at the end that no due znode remains. The time before this leader may not have been counted. While a
    /// server that may run an older release is missing, ages are differences of wall time, and znodes last longer.
    pub(crate) fn finish(&mut self, led_since: Micros, now: Micros, model: &Model) -> CheckResult {
        if !model.is_witnessed {
            return Ok(());
        }
        let seen = |zxid| model.proposed(zxid).max(led_since).max(model.witnessed_since);
        for (path, znode) in model.znodes.all() {
            let Some(lasts_ms) = znode.lasts_ms(model.rules.never_used_ms) else { continue };
            let lasts = lasts_ms.unsigned_abs() * 1_000;
            let due = (seen(znode.stat.mzxid.0) + lasts).max(seen(znode.stat.pzxid.0.max(znode.counted)));
            if znode.stat.num_children == 0 && due + TIMEOUT_US < now {
                let late_ms = (now - due) / 1_000;
                return violation!(
                    Cleaner,
                    "{path}, which lasts {lasts_ms} ms, should have been removed {late_ms} ms ago but exists: {:?}",
                    znode.stat
                );
            }
        }
        Ok(())
    }
}
