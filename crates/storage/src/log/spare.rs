//! Preallocates the next segment before it is needed.
//!
//! Zeroing 64 MiB takes a large fraction of a second, so it is done before the current segment is full. The zeros are not
//! written if the log needs the segment earlier.
//!
//! [`SegmentAllocator::prepare`] performs one step synchronously, for the simulator and tests. [`SegmentAllocator::run`] is the
//! loop of the background thread on a real disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use super::segment::{self, Spare};
use crate::disk::Disk;
use crate::error::DiskError;
use crate::{Pacer, WriteFailure};

/// Delay before [`SegmentAllocator::run`] retries after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// Preallocates spare segments for one log. The handle can be sent to another thread.
#[derive(Clone)]
pub struct SegmentAllocator {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    state: Mutex<State>,
    changed: Condvar,
    pacer: Arc<Pacer>,
    /// See [`SegmentAllocator::leave_free`].
    may_leave: OnceLock<Box<dyn Fn(u64) -> bool + Send + Sync>>,
}

#[derive(Default)]
struct State {
    wanted: Option<u64>,
    working: bool,
    /// Whether [`SegmentAllocator::run`] has been called.
    has_thread: bool,
    /// Whether the wanted segment is completed without writing its zeros.
    is_hurried: bool,
    /// Purged files that are not needed for a spare. Removing one takes milliseconds.
    discarded: Vec<PathBuf>,
    ready: Option<Spare>,
    free: Vec<PathBuf>,
    last_failure: Option<WriteFailure>,
    closed: bool,
}

impl SegmentAllocator {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, segment_bytes: u64) -> SegmentAllocator {
        let (state, changed, pacer, may_leave) = Default::default();
        let shared = Shared { disk, dir, segment_bytes, state, changed, pacer, may_leave };
        SegmentAllocator { shared: Arc::new(shared) }
    }

    /// The pacer that follows this log. It applies to the zeros that [`run`](Self::run) writes.
    pub fn pacer(&self) -> &Arc<Pacer> {
        &self.shared.pacer
    }

    /// Sets a check on the free bytes that would remain after creating a segment. If `may_leave` rejects them, the disk
    /// counts as full. Only the first call has an effect.
    pub fn leave_free(&self, may_leave: impl Fn(u64) -> bool + Send + Sync + 'static) {
        self.shared.may_leave.get_or_init(|| Box::new(may_leave));
    }

    /// Preallocates the spare if one is requested, and returns whether it did. Blocks on disk I/O, but never on the
    /// log's appends. A failure, such as a full disk, leaves the log unchanged; retry later.
    pub fn prepare(&self) -> Result<bool, DiskError> {
        self.prepare_with(false)
    }

    fn prepare_with(&self, is_paced: bool) -> Result<bool, DiskError> {
        let (seq, recycle) = {
            let mut state = self.state();
            let Some(seq) = state.wanted.filter(|_| !state.working) else { return Ok(false) };
            state.working = true;
            (seq, state.free.pop())
        };
        let mut made = self.make(seq, recycle, is_paced);
        if made.is_err() && self.remove_discarded() {
            made = self.make(seq, None, false);
        }
        let mut state = self.state();
        state.working = false;
        let outcome = match made {
            Ok(spare) => {
                state.wanted = None;
                state.ready = Some(spare);
                state.last_failure = None;
                Ok(true)
            }
            Err(e) => {
                state.last_failure = Some(e.shortage());
                Err(e)
            }
        };
        self.shared.changed.notify_all();
        outcome
    }

    fn make(&self, seq: u64, recycle: Option<PathBuf>, is_paced: bool) -> Result<Spare, DiskError> {
        let Shared { disk, dir, segment_bytes, may_leave, .. } = &*self.shared;
        if let Some(may_leave) = may_leave.get()
            && let Ok(free) = disk.free_bytes(dir)
        {
            let left = if recycle.is_some() { Some(free) } else { free.checked_sub(*segment_bytes) };
            let refusal = match left {
                None => Some("no space left on device"),
                Some(left) => {
                    (!may_leave(left)).then_some("the remaining space is reserved for the next snapshot")
                }
            };
            if let Some(refusal) = refusal {
                // The snapshot needs this space too.
                recycle.inspect(|free| self.remove(free));
                let error = io::Error::new(io::ErrorKind::StorageFull, refusal);
                return Err(DiskError::new("create", &segment::path(dir, seq, "wal"), error));
            }
        }
        let pacer = is_paced.then(|| self.pacer().clone());
        segment::make(&**disk, dir, seq, *segment_bytes, recycle, None, (pacer, &|| self.state().is_hurried))
    }

    /// Preallocates spares on request until the log is closed, retrying once a second after a failure. Needs its own
    /// thread. `on_change` is called with the first failure, with each failure that has a new cause, and with `None` on
    /// recovery.
    pub fn run(&self, mut on_change: impl FnMut(Option<&DiskError>)) {
        self.state().has_thread = true;
        let mut reported: Option<String> = None;
        loop {
            {
                let mut state = self.state();
                if state.last_failure.is_none() && reported.take().is_some() {
                    drop(state);
                    on_change(None);
                    state = self.state();
                }
                while !state.closed && (state.wanted.is_none() || state.working) {
                    if let Some(path) = state.discarded.pop() {
                        drop(state);
                        self.remove(&path);
                        state = self.state();
                    } else {
                        state = self.shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                    }
                }
                if state.closed {
                    return;
                }
            }
            // After a failure, writes may be refused until the segment is ready.
            if let Err(e) = self.prepare_with(self.allocation_failure().is_none()) {
                let reason = Some(e.to_string());
                if reported != reason {
                    reported = reason;
                    on_change(Some(&e));
                }
                let state = self.state();
                // In the meantime the log may have created this segment itself and requested the next.
                let failed = state.wanted;
                let waited =
                    self.shared.changed.wait_timeout_while(state, RETRY, |s| !s.closed && s.wanted == failed);
                drop(waited.unwrap_or_else(PoisonError::into_inner));
            }
        }
    }

    /// Removes the discarded files now. Returns whether there were any.
    pub(crate) fn remove_discarded(&self) -> bool {
        let discarded = std::mem::take(&mut self.state().discarded);
        discarded.iter().for_each(|path| self.remove(path));
        !discarded.is_empty()
    }

    fn remove(&self, purged: &Path) {
        // If the removal fails, the next startup removes the file.
        let _ = self.shared.disk.remove(purged);
    }

    /// Requests the preallocation of segment `seq`, without written zeros if `is_hurried`.
    pub(crate) fn want(&self, seq: u64, is_hurried: bool) {
        let mut state = self.state();
        if state.ready.is_none() && state.wanted.is_none() {
            (state.wanted, state.is_hurried) = (Some(seq), is_hurried);
            self.shared.changed.notify_all();
        }
    }

    /// Returns whether the log should grow by `bytes` rather than [take](Self::take) segment `seq`: the thread has yet to
    /// complete that segment, and the disk has space for both. Cuts the preallocation short.
    pub(crate) fn defer(&self, seq: u64, bytes: u64) -> bool {
        {
            let mut state = self.state();
            if !state.has_thread || state.ready.is_some() || state.last_failure.is_some() {
                return false;
            }
            (state.wanted, state.is_hurried) = (Some(seq), true);
            self.shared.changed.notify_all();
        }
        let Shared { disk, dir, segment_bytes, may_leave, .. } = &*self.shared;
        let Ok(free) = disk.free_bytes(dir) else { return true };
        free.checked_sub(bytes + segment_bytes)
            .is_some_and(|left| may_leave.get().is_none_or(|may_leave| may_leave(left)))
    }

    /// Takes segment `seq`. Cuts a preallocation in progress short, or creates the segment now if there is none:
    /// without written zeros if it is for large appends.
    pub(crate) fn take(&self, seq: u64, is_large: bool) -> Result<Spare, DiskError> {
        self.want(seq, false);
        loop {
            let mut state = self.state();
            state.is_hurried |= is_large || state.working;
            while state.working {
                state = self.shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            if let Some(spare) = state.ready.take() {
                assert_eq!(spare.seq, seq, "the spare is always the next segment");
                return Ok(spare);
            }
            drop(state);
            self.prepare()?;
        }
    }

    /// Stores a spare that was not used, or that was found at startup.
    pub(crate) fn put(&self, spare: Spare) {
        let mut state = self.state();
        state.wanted = None;
        state.ready = Some(spare);
    }

    /// Whether a purged file can be used for the next spare.
    pub(crate) fn can_recycle(&self) -> bool {
        self.state().free.is_empty()
    }

    /// Hands over a purged file for the next spare. If there is one already, [`run`](Self::run) removes the file.
    pub(crate) fn recycle(&self, free: PathBuf) {
        let mut state = self.state();
        if state.free.is_empty() {
            state.free.push(free);
        } else {
            state.discarded.push(free);
            self.shared.changed.notify_all();
        }
    }

    /// Returns the cause if there is no spare because the last preallocation failed.
    pub(crate) fn allocation_failure(&self) -> Option<WriteFailure> {
        let state = self.state();
        if state.ready.is_some() { None } else { state.last_failure.clone() }
    }

    pub(crate) fn close(&self) {
        self.state().closed = true;
        self.shared.changed.notify_all();
    }

    /// Ignores poisoning: the state is plain data that is consistent between any two statements.
    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
