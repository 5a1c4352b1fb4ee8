//! Keeps a command from exhausting the memory of its container, in which the kernel would kill the largest process: the server.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ostler_config::MemoryLimit;
use ostler_storage::{RealDisk, SnapshotReader};

use super::bounds::{MemoryLimits, MemoryUsage};

const MIB: u64 = 1 << 20;
/// Every command may use this much if it is free, so that probes and deletes work beside a full server.
const MIN_BUDGET: u64 = 8 * MIB;
/// Memory that a command leaves free even if it is alone, for its growth between two measurements.
const MIN_MARGIN: u64 = 3 * MIB;
/// Other processes with less memory than this, such as a shell, are not a server.
const MIN_SERVER: u64 = 8 * MIB;
/// Assumed maximum growth of a command, in bytes per millisecond: a snapshot that is loaded on several cores.
const MAX_GROWTH_PER_MS: u64 = 2 * MIB;
const MAX_POLL_MS: u64 = 1_000;

/// The reason to stop a command. `Display` gives the cause and the remedy.
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    room: Room,
    /// Estimated bytes of the tree that the command loads, or 0.
    tree: u64,
}

/// A command's view of one cgroup, in bytes.
#[derive(Clone, Copy, Debug)]
struct Room {
    usage: MemoryUsage,
    own: u64,
    others: u64,
}

/// Calls `stop` before this process loads a tree that does not fit beside a server, and as soon as it uses more than its container
/// can spare. Does nothing outside a container with a fatal memory limit.
pub fn guard_command(stop: fn(Shortage) -> !) {
    let Some(limits) = MemoryLimits::of(MemoryLimit::Found)
        .map(MemoryLimits::fatal)
        .filter(|limits| Room::of(limits).is_some())
    else {
        return;
    };
    let stop = move |shortage| -> ! {
        ostler_datadir::remove_temporary_files();
        stop(shortage)
    };
    // A few huge pages would take the whole of a small budget.
    ostler_platform::process::disable_huge_pages();
    // If a measurement comes too late, the kernel should choose this process.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let shared = Arc::new((limits, AtomicU64::new(0)));
    let of_loads = shared.clone();
    ostler_datadir::before_load(move |snapshot| {
        let (limits, latest) = &*of_loads;
        // The load reports an unreadable file.
        let tree =
            SnapshotReader::open(&RealDisk, &snapshot.path).and_then(ostler_node::footprint_of).unwrap_or(0);
        latest.store(tree, Ordering::Relaxed);
        // It is an estimate, so a command that endangers no server may try.
        if let Some(room) = Room::of(limits).filter(|room| room.others >= MIN_SERVER && tree > room.budget())
        {
            stop(Shortage { room, tree });
        }
    });
    let watch = move || {
        while let Some(room) = Room::of(&shared.0) {
            let Some(spare) = room.budget().checked_sub(room.own) else {
                stop(Shortage { room, tree: shared.1.load(Ordering::Relaxed) })
            };
            std::thread::sleep(Duration::from_millis((spare / MAX_GROWTH_PER_MS).clamp(1, MAX_POLL_MS)));
        }
    };
    // Without the thread, the estimate and the kernel's choice still protect the server.
    let _ = std::thread::Builder::new().name("ostler-memory".into()).spawn(watch);
}

impl Room {
    /// Returns the cgroup that leaves the least.
    fn of(limits: &MemoryLimits) -> Option<Room> {
        let (own, groups) = limits.containers();
        let room = |(usage, all): (MemoryUsage, u64)| Room { usage, own, others: all.saturating_sub(own) };
        groups.into_iter().map(room).min_by_key(Room::budget)
    }

    /// Returns the memory that the command may use in all. A server keeps half of its reserve, or most of what is left of it.
    fn budget(&self) -> u64 {
        let free = self.usage.left() + self.own;
        let margin = self.others.min(self.usage.reserve() / 2).max(MIN_MARGIN);
        free.saturating_sub(margin).max(free / 3).max(MIN_BUDGET.min(free.saturating_sub(MIN_MARGIN)))
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortage { room, tree } = self;
        f.write_str("not enough memory: this command needs ")?;
        match *tree > room.own {
            true => write!(f, "about {} MiB", tree.div_ceil(MIB))?,
            false => write!(f, "more than {} MiB", room.own / MIB)?,
        }
        write!(
            f,
            ", and its container can spare {} MiB (the limit is {} MiB, and other processes use {} MiB). Run it on another \
             machine or in a container of its own with more memory, or raise the limit",
            room.budget() / MIB,
            room.usage.limit / MIB,
            room.others / MIB
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::LimitSource;
    use super::*;

    #[test]
    fn a_command_leaves_memory_for_a_server() {
        let budget = |others: u64| {
            let usage = MemoryUsage {
                limit: 512 * MIB,
                used: (others + 2) * MIB,
                sockets: 0,
                whose: LimitSource::Container,
            };
            Room { usage, own: 2 * MIB, others: others * MIB }.budget() / MIB
        };
        assert_eq!([0, 300, 448, 476, 505].map(budget), [509, 180, 32, 12, 4]);
    }
}
