//! This server's copy of the ensemble's history, which [threads](crate::history_threads) keep and the handlers read.

pub(crate) mod exchange;
mod lost_sessions;

use ostler_diagnosis::events::{Journal, Observer, Slowdown};
use ostler_platform::clock;
use parking_lot::Mutex;

use self::exchange::Exchange;
use self::lost_sessions::Recorded;

pub(super) use self::exchange::{answer, synchronize};
pub(crate) use self::lost_sessions::RecoveryWatch;
pub(super) use self::lost_sessions::opened_sessions;

/// The journal, and the state of its sources. Lock order: `observer` or `recorded`, then `journal`.
#[derive(Default)]
pub(crate) struct SharedJournal {
    pub(crate) journal: Mutex<Journal>,
    /// Set when the threads start.
    pub(crate) observer: Mutex<Option<Observer>>,
    pub(crate) exchange: Mutex<Exchange>,
    recorded: Mutex<Recorded>,
    /// The slowdowns that the log has reported.
    pub(crate) logged: Mutex<Vec<Slowdown>>,
}

impl SharedJournal {
    /// Returns the time of this server's last reading. Judged by a later time, a stall would look like a lost quorum.
    pub(super) fn now_ms(&self) -> i64 {
        self.observer.lock().as_ref().map_or_else(clock::wall_ms, Observer::now_ms)
    }

    /// Returns the ids of the peers whose release keeps no history.
    pub(super) fn older_peers(&self) -> Vec<i64> {
        self.exchange.lock().older.iter().copied().collect()
    }
}
