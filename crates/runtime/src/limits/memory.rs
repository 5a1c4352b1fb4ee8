//! The memory that this server may have, and what follows from it.
//!
//! ```text
//!  ostler-memory: Bounds --Room--> Judge --Supply--> Memory <--reads-- Gate (refuses writes that make the tree larger),
//!                                                                      core (tells the other servers), metrics, reports
//! ```
//!
//! The kernel kills a process without memory, and a server that has more znodes than memory would be killed again at each
//! start. So near the limit the tree must not grow. Everything else goes on.

mod bounds;
mod judge;
mod sizes;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ostler_config::MemoryLimit;
use ostler_engine::SharedState;
use ostler_types::ServerId;
use parking_lot::Mutex;

use crate::limits::admission::Gate;
use bounds::Bounds;
use judge::Judge;

pub use bounds::{Room, Whose};
pub use judge::Supply;
pub(crate) use judge::tree_bytes;
pub use sizes::Sizes;
pub use sizes::allocator_environment;

/// Bytes by which memory may grow in a millisecond. It is looked again before the room could be filled.
const FASTEST: i64 = 200_000;
const LOOK_MS: std::ops::RangeInclusive<i64> = 10..=1_000;
/// While the tree cannot grow there is less hurry.
const SHORT_LOOK_MS: i64 = 25;

/// What is known of this server's memory, and of the others'.
#[derive(Debug, Default)]
pub struct Memory {
    /// Unknown if the server is to have no limit.
    bounds: OnceLock<Bounds>,
    /// Read for every write.
    is_short: AtomicBool,
    is_short_elsewhere: AtomicBool,
    /// See [`Judge::is_overdrawn`].
    is_overdrawn: AtomicBool,
    /// As of the last measurement, and 0 before the first.
    reserve: AtomicU64,
    headroom: AtomicU64,
    seen: Mutex<Seen>,
}

/// The last look.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    room: Option<Room>,
    supply: Supply,
    /// Another server for which the tree must not grow.
    elsewhere: Option<ServerId>,
}

impl Memory {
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

    fn measure(&self) -> Option<Room> {
        self.bounds.get().and_then(Bounds::read)
    }

    /// Memory for the old znodes that a snapshot keeps. Writes of this server's clients wait from half of it on.
    ///
    /// Writes through other servers do not wait, and could overflow every attempt while the log grows beyond what a restart can
    /// replay. So the limit doubles with each of the `failures` in a row.
    pub(crate) fn for_stash(&self, failures: u32) -> u64 {
        self.for_replay().saturating_mul(2_u64.saturating_pow(failures.saturating_add(1)))
    }

    /// Memory that a restart will have for the log after the newest snapshot. It takes a few seconds to give that back, in which
    /// the tree should be able to grow.
    pub(crate) fn for_replay(&self) -> u64 {
        let bytes = |room: Room| u64::try_from(room.spare() / 2).unwrap_or(0).max(room.reserve() / 4);
        self.room().map_or(u64::MAX, bytes)
    }

    /// Memory that there is now for a second tree, beside the present one.
    pub(crate) fn for_second_tree(&self) -> u64 {
        self.measure().map_or(u64::MAX, |room| u64::try_from(room.spare()).unwrap_or(0))
    }

    /// The limit that will be met first, and what is used of it. `None` without a limit.
    pub fn room(&self) -> Option<Room> {
        self.seen.lock().room
    }

    pub fn supply(&self) -> Supply {
        self.seen.lock().supply
    }

    /// Another server for which the tree must not grow.
    pub fn elsewhere(&self) -> Option<ServerId> {
        self.seen.lock().elsewhere
    }

    /// The core has heard of such a server, or not any more.
    pub(crate) fn set_elsewhere(&self, server: Option<ServerId>) {
        self.seen.lock().elsewhere = server;
        if server.is_some() == self.is_short_elsewhere.swap(server.is_some(), Ordering::Relaxed) {
            return;
        }
        match server {
            Some(server) => tracing::warn!(
                server = server.get(),
                "a server is short of memory: creates and other writes that make the tree larger are refused on all servers \
                 (THROTTLEDOP, not executed)"
            ),
            None => tracing::info!("no other server is short of memory any more"),
        }
    }

    /// Takes the result of a look, and tells the log what has changed.
    fn set(&self, room: Option<Room>, supply: Supply) {
        let before = {
            let mut seen = self.seen.lock();
            seen.room = room;
            std::mem::replace(&mut seen.supply, supply)
        };
        self.is_short.store(supply == Supply::Short, Ordering::Relaxed);
        let headroom = |room: Room| room.left().saturating_sub(room.reserve() - room.reserve() / 4);
        self.headroom.store(room.map_or(u64::MAX, headroom), Ordering::Relaxed);
        self.reserve.store(room.map_or(0, |room| room.reserve()), Ordering::Relaxed);
        let Some(room) = room.filter(|_| supply != before) else { return };
        let limit = room.whose;
        match supply {
            Supply::Short => tracing::error!(
                used = %room,
                %limit,
                "memory is short: creates and other writes that make the tree larger are refused (THROTTLEDOP, not executed), and \
                 everything else goes on. Delete znodes, or raise the limit"
            ),
            Supply::Low if before == Supply::Enough => {
                tracing::warn!(used = %room, %limit, "memory is low: before the limit is met, the tree must not grow any more")
            }
            Supply::Low => tracing::info!(used = %room, %limit, "there is memory for a larger tree again"),
            Supply::Enough => tracing::info!(used = %room, %limit, "there is enough memory again"),
        }
    }
}

/// The memory of this process's container, if that has a limit.
pub fn of_container() -> Option<Room> {
    Bounds::of(MemoryLimit::Found)?.read().filter(|room| room.whose == Whose::Container)
}

/// Looks at the memory all the time.
pub struct MemoryWatch {
    judge: Judge,
    state: SharedState,
    gate: Arc<Gate>,
}

impl MemoryWatch {
    /// `None` if `ostler.memoryLimit` says that there is no limit.
    pub fn new(limit: MemoryLimit, state: SharedState, gate: Arc<Gate>) -> Option<MemoryWatch> {
        let bounds = Bounds::of(limit)?;
        gate.memory().bounds.get_or_init(|| bounds);
        let mut watch = MemoryWatch { judge: Judge::default(), state, gate };
        // A server that starts again with a tree that is too large must not take one more znode.
        watch.look();
        Some(watch)
    }

    /// Returns when to look again.
    fn look(&mut self) -> Duration {
        let room = self.gate.memory().measure();
        let tree = || self.state.read().footprint();
        let supply = room.as_ref().map_or(Supply::Enough, |room| self.judge.judge(room, tree));
        let is_overdrawn = supply == Supply::Short && self.judge.is_overdrawn();
        self.gate.memory().is_overdrawn.store(is_overdrawn, Ordering::Relaxed);
        self.gate.memory().set(room, supply);
        let pause = match room {
            _ if supply == Supply::Short => SHORT_LOOK_MS,
            Some(room) => room.spare() / FASTEST,
            None => *LOOK_MS.end(),
        };
        Duration::from_millis(pause.clamp(*LOOK_MS.start(), *LOOK_MS.end()) as u64)
    }

    /// Works until the other end of `stop` is gone.
    pub fn run(&mut self, stop: &Receiver<()>) {
        while stop.recv_timeout(self.look()) == Err(RecvTimeoutError::Timeout) {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_writes_use_the_reserve_and_large_ones_need_memory_on_every_server() {
        const MIB: u64 = 1 << 20;
        let memory = Memory::default();
        memory.set(Some(Room { limit: 128 * MIB, used: 114 * MIB, whose: Whose::Container }), Supply::Short);
        assert_eq!(memory.headroom(), 2 * MIB);
        let stash = memory.for_stash(0);
        assert_eq!([2, 100].map(|failures| memory.for_stash(failures)), [4 * stash, u64::MAX]);
        memory.set_elsewhere(Some(2.into()));
        assert!(memory.can_apply(MIB, 3 * MIB) && !memory.can_apply(MIB, 4 * MIB));
        memory.is_overdrawn.store(true, Ordering::Relaxed);
        assert!(memory.can_apply(0, MIB) && !memory.can_apply(1, 0));
    }
}
