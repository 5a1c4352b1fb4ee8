//! Totals and sorted lists of the watches of all I/O threads, for `wchs`, `wchc`, `wchp` and `wcha`.
//!
//! A server may have 100 million watches. So a thread answers only short steps, and a list is read as it is consumed. It is
//! therefore not of one instant, but has every watch that exists throughout.

mod by_path;
mod by_session;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;

use ostler_engine::{ConnId, Modes, WatchTable};
use ostler_runtime::limits::memory::{NoMemory, Permit};
use ostler_runtime::messages::WorkerHandle;
use ostler_types::SessionId;

use crate::handle::{QUERY_TIMEOUT, ServerHandle};
use crate::reports::WatchTotals;

pub(crate) use by_path::{by_path, sessions_by_path};
pub(crate) use by_session::by_session;

/// Number of paths and watchers that an I/O thread visits in one step, which takes about a millisecond.
const STEP_VISITS: usize = if cfg!(test) { 16 } else { 5_000 };

/// The session of each connection of a table.
type SessionOf<'a> = &'a dyn Fn(ConnId) -> Option<SessionId>;

/// The watch tables of a server.
pub(crate) trait Tables {
    fn count(&self) -> usize;

    /// Runs a step on a table. Returns `None` if its thread does not answer.
    fn step<T: Send + 'static>(
        &self,
        table: usize,
        step: impl FnOnce(&WatchTable, SessionOf<'_>) -> T + Send + 'static,
    ) -> Option<T>;

    /// The reason why a report is incomplete so far, if it is.
    fn failure(&self) -> Option<io::Error>;

    /// Returns the bytes for a window of the paths. A smaller one than `wanted` takes more passes.
    fn window(&self, wanted: usize) -> usize;

    /// Asks for the memory of the next step. A refusal is a failure.
    fn take_memory(&self, bytes: usize) -> Option<()>;
}

pub(crate) struct Workers<'a> {
    /// The I/O threads, each with whether it has failed to answer. Such a thread is omitted from the rest of a report.
    threads: Vec<(&'a WorkerHandle, Cell<bool>)>,
    permit: Permit<'a>,
    refusal: Cell<Option<NoMemory>>,
}

impl Workers<'_> {
    pub(crate) fn of(server: &ServerHandle) -> Workers<'_> {
        let threads = server.workers.iter().map(|worker| (worker, Cell::new(false))).collect();
        Workers { threads, permit: server.permit(), refusal: Cell::new(None) }
    }
}

impl Tables for Workers<'_> {
    fn count(&self) -> usize {
        self.threads.len()
    }

    fn step<T: Send + 'static>(
        &self,
        table: usize,
        step: impl FnOnce(&WatchTable, SessionOf<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let (worker, has_failed) = &self.threads[table];
        if has_failed.get() {
            return None;
        }
        let result = worker.run_step(|frontend| step(frontend.watch_table(), &|id| frontend.session_of(id)));
        result.recv_timeout(QUERY_TIMEOUT).inspect_err(|_| has_failed.set(true)).ok()
    }

    fn failure(&self) -> Option<io::Error> {
        let is_late = self.threads.iter().any(|(_, has_failed)| has_failed.get());
        self.refusal.get().map(io::Error::other).or_else(|| is_late.then(|| io::ErrorKind::TimedOut.into()))
    }

    fn window(&self, wanted: usize) -> usize {
        self.permit.take_up_to(wanted as u64) as usize
    }

    fn take_memory(&self, bytes: usize) -> Option<()> {
        self.permit.take(bytes as u64).map_err(|error| self.refusal.set(Some(error))).ok()
    }
}

/// Counts the data watches. ZooKeeper's reports have no other kind.
pub(crate) fn totals(tables: &impl Tables) -> WatchTotals {
    let watchers = data_watchers(tables);
    let sessions: BTreeSet<SessionId> = watchers.iter().map(|watcher| watcher.session).collect();
    // Several tables may have the same path. Hashes take a fraction of the memory of the paths.
    let watching = BTreeSet::from_iter(watchers.iter().map(|watcher| watcher.table));
    let wanted = 1 + path_bound(tables) * 2 * size_of::<u64>();
    let passes = wanted.div_ceil(tables.window(wanted)) as u64;
    let paths_in_pass = |pass| {
        let mut hashes = Vec::new();
        for &table in &watching {
            // A hash costs a tenth of a copy.
            let scan =
                |watches: &WatchTable, from| watches.scan_hashes(Modes::DATA_TABLE, from, 10 * STEP_VISITS);
            let may_repeat = !hashes.is_empty();
            hashes.extend(pages(tables, table, scan).filter(|hash| hash % passes == pass));
            if may_repeat {
                hashes.sort_unstable();
                hashes.dedup();
            }
        }
        hashes.len() as u64
    };
    WatchTotals {
        connections: sessions.len() as u64,
        paths: (0..passes).map(paths_in_pass).sum(),
        watches: watchers.iter().map(|watcher| watcher.paths as u64).sum(),
    }
}

/// An upper bound for the number of watched paths.
fn path_bound(tables: &impl Tables) -> usize {
    (0..tables.count()).filter_map(|table| tables.step(table, |watches, _| watches.path_slots())).sum()
}

/// A connection with data watches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DataWatcher {
    session: SessionId,
    table: usize,
    connection: ConnId,
    paths: usize,
}

fn data_watchers(tables: &impl Tables) -> Vec<DataWatcher> {
    let of_table = |table| {
        tables.step(table, move |watches, session_of| {
            let watcher = |(connection, paths)| {
                Some(DataWatcher { session: session_of(connection)?, table, connection, paths })
            };
            watches.data_watchers().filter_map(watcher).collect::<Vec<_>>()
        })
    };
    (0..tables.count()).filter_map(of_table).flatten().collect()
}

/// The paths of a table on which any of `modes` is held, each with an upper bound for its number of watchers.
fn paths_in(tables: &impl Tables, table: usize, modes: Modes) -> impl Iterator<Item = (String, usize)> {
    pages(tables, table, move |watches, from| watches.scan_paths(modes, from, STEP_VISITS))
}

/// The items of all pages that `scan` reads from a table.
fn pages<T: Send + 'static>(
    tables: &impl Tables,
    table: usize,
    scan: impl Fn(&WatchTable, u32) -> (Vec<T>, Option<u32>) + Copy + Send + 'static,
) -> impl Iterator<Item = T> {
    let mut cursor = Some(0);
    let pages = std::iter::from_fn(move || {
        let from = cursor?;
        let (page, next) = tables.step(table, move |watches, _| scan(watches, from))?;
        cursor = next;
        Some(page)
    });
    pages.flatten()
}

/// Lists the groups of all batches that `next` reads. Ends with an error if the list is incomplete.
fn list<T: Tables, G>(
    tables: T,
    mut next: impl FnMut(&T) -> Option<Vec<G>>,
) -> impl Iterator<Item = io::Result<G>> {
    let (mut tables, mut batch) = (Some(tables), Vec::new().into_iter());
    std::iter::from_fn(move || {
        while batch.len() == 0 {
            match next(tables.as_ref()?) {
                Some(groups) => batch = groups.into_iter(),
                None => return tables.take()?.failure().map(Err),
            }
        }
        batch.next().map(Ok)
    })
}

/// Takes the next items whose weights add up to one step, and at least one if there is any.
fn next_batch<T>(items: &mut impl Iterator<Item = T>, weight: impl Fn(&T) -> usize) -> Vec<T> {
    let (mut batch, mut total) = (Vec::new(), 0);
    while total < STEP_VISITS
        && let Some(item) = items.next()
    {
        total += weight(&item);
        batch.push(item);
    }
    batch
}

#[cfg(test)]
mod tests;
