//! Containers and TTL znodes go when their time has come and not before, also if clocks are wrong (invariant 14;
//! ZooKeeper: container and TTL znodes). The servers' own count of time, which is in the log, means nothing here.

use super::chronicle::Chronicle;
use super::{Verdict, broken};
use crate::Micros;

/// A leader has so long: it looks every [`CLEANER_MS`](crate::server::CLEANER_MS), its disk may be slow, and a znode may
/// count as a second younger than it is.
const PATIENCE_US: Micros = 7_000_000;
/// Clocks that nobody sets run faster than they should by at most this part of the time, in percent.
const FASTER_PERCENT: i64 = 1;

#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    pub(crate) judged: u64,
}

impl Cleaner {
    /// The cleaner has removed a znode.
    pub(crate) fn removed(&mut self, lasts_ms: Option<i64>, written: Micros, removed: Micros) -> Verdict {
        self.judged += 1;
        let lasted_ms = (removed.saturating_sub(written) / 1_000) as i64;
        match lasts_ms {
            Some(lasts_ms) if lasted_ms < lasts_ms - lasts_ms * FASTER_PERCENT / 100 - 1 => {
                broken!(Cleaner, "a znode that lasts {lasts_ms} ms was removed after {lasted_ms} ms")
            }
            _ => Ok(()),
        }
    }

    /// At the end. The time before this leader may not have been counted. While a server is missing that may have an older release,
    /// ages are differences of wall time, and znodes last longer.
    pub(crate) fn finish(&mut self, led_since: Micros, now: Micros, chronicle: &Chronicle) -> Verdict {
        if !chronicle.is_witnessed {
            return Ok(());
        }
        let seen = |zxid| chronicle.proposed(zxid).max(led_since).max(chronicle.witnessed_since);
        for (path, znode) in chronicle.znodes.all() {
            let Some(lasts_ms) = znode.lasts_ms(chronicle.rules.never_used_ms) else { continue };
            let lasts = lasts_ms.unsigned_abs() * 1_000;
            let due = (seen(znode.stat.mzxid.0) + lasts).max(seen(znode.stat.pzxid.0.max(znode.counted)));
            if znode.stat.num_children == 0 && due + PATIENCE_US < now {
                let late_ms = (now - due) / 1_000;
                return broken!(
                    Cleaner,
                    "{path}, which lasts {lasts_ms} ms, should have been removed {late_ms} ms ago and is there: {:?}",
                    znode.stat
                );
            }
        }
        Ok(())
    }
}
