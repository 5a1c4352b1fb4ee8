//! The journal, and the state of its sources.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ostler_diagnosis::events::{Journal, Observer};
use ostler_platform::clock;
use ostler_types::{SessionId, Term};
use parking_lot::Mutex;

use crate::handle::ServerHandle;
use crate::peer_query::Cursor;

/// Lock order: `observer` or `recorded`, then `journal`.
pub struct History {
    pub(super) server: Arc<ServerHandle>,
    pub(crate) journal: Mutex<Journal>,
    /// Set when the threads start.
    pub(super) observer: Mutex<Option<Observer>>,
    pub(super) exchange: Mutex<Exchange>,
    pub(super) recorded: Mutex<Recorded>,
    /// The slowdowns that the log has reported.
    pub(super) logged: Mutex<super::logged_slowdowns::LoggedSlowdowns>,
}

#[derive(Default)]
pub(super) struct Exchange {
    pub(super) cursors: BTreeMap<i64, Cursor>,
    /// Time of each peer's last reply.
    pub(super) answered_ms: BTreeMap<i64, i64>,
    /// Peers whose last query failed despite a link, with the time of their last reply. A frozen process keeps its links.
    pub(super) silent: BTreeMap<i64, i64>,
    /// The term in which the last completed exchange began.
    pub(super) term: Option<Term>,
}

/// The part of the session records that has been examined.
#[derive(Default)]
pub(super) struct Recorded {
    /// The recorder's count of changes.
    pub(super) changes: Option<u64>,
    pub(super) newest: Option<SessionId>,
    /// Silent sessions that were added without a verdict, with their groups and the time of that.
    pub(super) undecided: Vec<(SessionId, i64, Instant)>,
}

impl History {
    pub(crate) fn new(server: Arc<ServerHandle>) -> History {
        let journal = Mutex::new(Journal::keeping(server.config.cache_entries));
        let (observer, exchange, recorded, logged) = Default::default();
        History { server, journal, observer, exchange, recorded, logged }
    }

    /// Whether the journals have been copied in the current term, so that this server knows the previous leader's work.
    pub(super) fn is_current(&self) -> bool {
        let term = self.server.metrics.status().term;
        self.exchange.lock().term == Some(term)
    }

    /// Returns the time of this server's last reading. Judged by a later time, a stall would look like a lost quorum.
    pub(crate) fn now_ms(&self) -> i64 {
        self.observer.lock().as_ref().map_or_else(clock::wall_ms, Observer::now_ms)
    }
}
