//! Monitors memory usage, and refuses growth of the tree near the limit.
//!
//! ```text
//!  ostler-memory: MemoryLimits --MemoryUsage--> PressureDetector --MemoryPressure--> Memory
//!  Memory is read by ResourceLimits (refuses growth), the core (notifies peers), metrics and reports
//! ```
//!
//! The kernel kills a process that runs out of memory, and a server whose tree exceeds its memory would be killed again
//! at every start. So near the limit the tree must not grow. All other operations continue.
//!
//! Outside the request path, work whose memory grows with the state takes a `Permit` before each step. The tables of words, routes and
//! peer queries name a `Demand` for each entry, and their dispatchers take its permit.

mod bounds;
mod command;
mod permit;
mod pressure;
mod sizes;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ostler_config::MemoryLimit;
use ostler_engine::SharedState;
use ostler_types::ServerId;
use parking_lot::Mutex;

use crate::limits::admission::ResourceLimits;
use bounds::MemoryLimits;
use pressure::PressureDetector;

pub use bounds::{LimitSource, MemoryUsage};
pub use command::{Shortage, guard_command};
pub use permit::{NoMemory, Permit, Purpose};
pub use pressure::MemoryPressure;
pub use sizes::{Sizes, allocator_environment, restrict_huge_pages};

/// Assumed maximum growth of memory usage, in bytes per millisecond. The next poll comes before the spare memory could
/// be used up.
const MAX_GROWTH_PER_MS: i64 = 200_000;
const POLL_MS: std::ops::RangeInclusive<i64> = 10..=1_000;
/// Poll interval while the tree cannot grow, which makes polling less urgent.
const SHORT_POLL_MS: i64 = 25;

/// The memory state of this server, and any shortage on other servers.
#[derive(Debug, Default)]
pub struct Memory {
    /// Unset if the memory limit is disabled.
    bounds: OnceLock<MemoryLimits>,
    /// Read for every write.
    is_short: AtomicBool,
    is_short_elsewhere: AtomicBool,
    /// See [`PressureDetector::is_overdrawn`].
    is_overdrawn: AtomicBool,
    /// As of the last measurement, and 0 before the first.
    reserve: AtomicU64,
    headroom: AtomicU64,
    latest: Mutex<Measurement>,
    /// Bytes that [`Permit`]s may be about to allocate.
    granted: Mutex<u64>,
}

/// Result of the last poll.
#[derive(Clone, Copy, Debug, Default)]
struct Measurement {
    room: Option<MemoryUsage>,
    supply: MemoryPressure,
    /// Another server whose memory shortage prevents the tree from growing.
    elsewhere: Option<ServerId>,
    capacity: Option<u64>,
}

impl Memory {
    /// Returns the memory for a recovery. Beyond a limit that is not fatal, a server still starts, and refuses growth.
    pub(crate) fn before_start(limit: MemoryLimit) -> Memory {
        let bounds = MemoryLimits::of(limit);
        if bounds.as_ref().is_some_and(MemoryLimits::may_be_hidden) {
            tracing::warn!(
                "no memory limit is visible in this container, so the machine's memory is assumed. If there is a limit \
                 outside it, such as that of an ECS task, set ostler.memoryLimit, or the kernel may kill the server"
            );
        }
        let bounds = bounds.map(MemoryLimits::fatal);
        Memory { bounds: bounds.map(OnceLock::from).unwrap_or_default(), ..Memory::default() }
    }

    /// Whether the tree may grow.
    pub fn growth_allowed(&self) -> bool {
        !self.is_short.load(Ordering::Relaxed) && !self.is_short_elsewhere.load(Ordering::Relaxed)
    }

    /// Whether this server has no memory for a larger tree.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Memory that watches, sessions and buffers may take in addition: the spare memory and a quarter of the reserve.
    pub(crate) fn headroom(&self) -> u64 {
        if self.reserve.load(Ordering::Relaxed) == 0 {
            u64::MAX
        } else {
            self.headroom.load(Ordering::Relaxed)
        }
    }

    /// Whether a write can be applied that leaves up to `kept` bytes in the tree and needs `transient` more meanwhile.
    pub(crate) fn can_apply(&self, kept: u64, transient: u64) -> bool {
        if kept > 0 && self.is_overdrawn.load(Ordering::Relaxed) {
            return false;
        }
        let (peak, reserve) = (kept + transient, self.reserve.load(Ordering::Relaxed));
        // The reserve is there for ordinary writes. Larger ones are rare enough for a fresh measurement.
        if reserve == 0 || peak <= reserve / 4 {
            return true;
        }
        !self.is_short_elsewhere.load(Ordering::Relaxed)
            && self.measure().is_none_or(|room| peak + room.reserve() / 2 <= room.left())
    }

    /// Returns the footprint of the tree plus the largest write that [can be applied](Self::can_apply) to it.
    pub(crate) fn capacity(&self) -> u64 {
        self.latest.lock().capacity.unwrap_or(u64::MAX)
    }

    pub(crate) fn measure(&self) -> Option<MemoryUsage> {
        self.bounds.get().and_then(MemoryLimits::read)
    }

    /// Returns the memory limit for old znode versions retained by a snapshot. Writes of this server's clients wait
    /// from half of it on.
    ///
    /// Writes through other servers do not wait, and could overflow every attempt while the log grows without a
    /// bound. So the limit doubles with each of the `failures` in a row.
    pub(crate) fn stash_limit(&self, failures: u32) -> u64 {
        self.stash_budget().saturating_mul(2_u64.saturating_pow(failures.saturating_add(1)))
    }

    /// Returns the memory for old znode versions from which writes wait for the running snapshot.
    pub(crate) fn stash_budget(&self) -> u64 {
        let bytes = |room: MemoryUsage| u64::try_from(room.spare() / 2).unwrap_or(0).max(room.reserve() / 4);
        self.usage().map_or(u64::MAX, bytes)
    }

    /// Returns the memory available now for a second tree.
    pub(crate) fn second_tree_limit(&self) -> u64 {
        self.measure().map_or(u64::MAX, |room| u64::try_from(room.spare()).unwrap_or(0))
    }

    /// Returns the usage of the limit that will be reached first, or `None` without a limit.
    pub fn usage(&self) -> Option<MemoryUsage> {
        self.latest.lock().room
    }

    pub fn pressure(&self) -> MemoryPressure {
        self.latest.lock().supply
    }

    /// Returns another server whose memory shortage prevents the tree from growing.
    pub fn elsewhere(&self) -> Option<ServerId> {
        self.latest.lock().elsewhere
    }

    /// Records which other server is short of memory, if any.
    pub(crate) fn set_short_peer(&self, server: Option<ServerId>) {
        self.latest.lock().elsewhere = server;
        if server.is_some() == self.is_short_elsewhere.swap(server.is_some(), Ordering::Relaxed) {
            return;
        }
        match server {
            Some(server) => tracing::warn!(
                server = server.get(),
                "a server is short of memory: creates and other writes that make the tree larger are refused or \
                 delayed on all servers"
            ),
            None => tracing::info!("no other server is short of memory any more"),
        }
    }

    /// Stores the result of a poll, and logs changes.
    fn set(&self, room: Option<MemoryUsage>, supply: MemoryPressure) {
        let before = {
            let mut latest = self.latest.lock();
            latest.room = room;
            std::mem::replace(&mut latest.supply, supply)
        };
        self.is_short.store(supply == MemoryPressure::Short, Ordering::Relaxed);
        let headroom = |room: MemoryUsage| room.left().saturating_sub(room.reserve() - room.reserve() / 4);
        self.headroom.store(room.map_or(u64::MAX, headroom), Ordering::Relaxed);
        self.reserve.store(room.map_or(0, |room| room.reserve()), Ordering::Relaxed);
        let Some(room) = room.filter(|_| supply != before) else { return };
        let limit = room.whose;
        match supply {
            MemoryPressure::Short => tracing::error!(
                used = %room,
                %limit,
                "memory is short: creates and other writes that make the tree larger are refused \
                 or delayed; all other requests are served. Remedy: {}",
                room.remedy()
            ),
            MemoryPressure::Low if before == MemoryPressure::Enough => {
                tracing::warn!(used = %room, %limit, "memory is low: writes that make the tree larger will be refused near the limit")
            }
            MemoryPressure::Low => {
                tracing::info!(used = %room, %limit, "memory has recovered: writes that make the tree larger are accepted again")
            }
            MemoryPressure::Enough => tracing::info!(used = %room, %limit, "there is enough memory again"),
        }
    }
}

/// Returns this process's usage of the limit that it would reach first.
pub fn current_usage(limit: MemoryLimit) -> Option<MemoryUsage> {
    MemoryLimits::of(limit)?.read()
}

/// Returns the limit within which a start with this setting must load its data.
pub fn limit_at_start(limit: MemoryLimit) -> Option<MemoryUsage> {
    MemoryLimits::of(limit)?.fatal().read()
}

/// Returns the memory usage of this process's container, if it has a limit.
pub fn of_container() -> Option<MemoryUsage> {
    MemoryLimits::of(MemoryLimit::Found)?.read().filter(|room| room.whose == LimitSource::Container)
}

/// Polls the memory usage.
pub struct MemoryWatch {
    detector: PressureDetector,
    state: SharedState,
    resources: Arc<ResourceLimits>,
}

impl MemoryWatch {
    /// Returns `None` if `ostler.memoryLimit` disables the limit.
    pub fn new(
        limit: MemoryLimit,
        state: SharedState,
        resources: Arc<ResourceLimits>,
    ) -> Option<MemoryWatch> {
        let bounds = MemoryLimits::of(limit)?;
        resources.memory().bounds.get_or_init(|| bounds);
        let mut watch = MemoryWatch { detector: PressureDetector::default(), state, resources };
        // Poll at once: a server that restarts with an oversized tree must not accept another znode.
        watch.poll();
        Some(watch)
    }

    /// Measures the usage, and returns the delay until the next poll.
    fn poll(&mut self) -> Duration {
        // A poll must not wait for a long write. The previous capacity is still about right.
        let footprint = self.state.try_read().map(|state| state.footprint());
        let room = self.resources.memory().measure();
        if let Some((footprint, room)) = footprint.zip(room) {
            let capacity = footprint + room.left().saturating_sub(room.reserve() / 2);
            self.resources.memory().latest.lock().capacity = Some(capacity);
        }
        let tree = || self.state.read().footprint();
        let supply = room.as_ref().map_or(MemoryPressure::Enough, |room| self.detector.update(room, tree));
        let is_overdrawn = supply == MemoryPressure::Short && self.detector.is_overdrawn();
        self.resources.memory().is_overdrawn.store(is_overdrawn, Ordering::Relaxed);
        self.resources.memory().set(room, supply);
        let pause = match room {
            _ if supply == MemoryPressure::Short => SHORT_POLL_MS,
            Some(room) => room.spare() / MAX_GROWTH_PER_MS,
            None => *POLL_MS.end(),
        };
        Duration::from_millis(pause.clamp(*POLL_MS.start(), *POLL_MS.end()) as u64)
    }

    /// Polls until the sender of `stop` is dropped.
    pub fn run(&mut self, stop: &Receiver<()>) {
        while stop.recv_timeout(self.poll()) == Err(RecvTimeoutError::Timeout) {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_writes_use_the_reserve_and_large_ones_need_memory_on_every_server() {
        const MIB: u64 = 1 << 20;
        let memory = Memory::default();
        memory.set(
            Some(MemoryUsage {
                limit: 128 * MIB,
                used: 114 * MIB,
                sockets: 0,
                whose: LimitSource::Container,
            }),
            MemoryPressure::Short,
        );
        assert_eq!(memory.headroom(), 2 * MIB);
        let stash = memory.stash_limit(0);
        assert_eq!([2, 100].map(|failures| memory.stash_limit(failures)), [4 * stash, u64::MAX]);
        memory.set_short_peer(Some(2.into()));
        assert!(memory.can_apply(MIB, 3 * MIB) && !memory.can_apply(MIB, 4 * MIB));
        memory.is_overdrawn.store(true, Ordering::Relaxed);
        assert!(memory.can_apply(0, MIB) && !memory.can_apply(1, 0));
    }
}
