//! Reads this server's memory limits and usage from the system.
//!
//! A process is killed when its cgroup, an ancestor cgroup or the machine runs out of memory. The kernel drops the page
//! cache first, so that does not count. Active mapped pages do count, such as the hot parts of the executable, because
//! the process would thrash without them. [`MemoryLimits`] supports cgroup v1 and v2.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use ostler_config::MemoryLimit;

use crate::limits::cgroups::{Cgroup, CgroupVersion};

/// A memory limit and the usage that counts towards it, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUsage {
    pub limit: u64,
    pub used: u64,
    /// The part of `used` in socket buffers. Only cgroup v2 counts them.
    pub sockets: u64,
    pub whose: LimitSource,
}

/// The origin of a memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitSource {
    /// `ostler.memoryLimit`.
    Setting,
    /// A control group.
    Container,
    Machine,
}

/// Minimum and maximum of the reserve, which is kept free for sessions, reads, deletes and snapshots.
const RESERVE: (u64, u64) = (8 << 20, 512 << 20);
/// The buffers of a snapshot and of one 1 MB request do not shrink with the limit. This much is reserved for them, up
/// to a fifth of the limit.
const FIXED_BUFFERS: u64 = 12 << 20;
/// The code and the threads of an empty server.
const PROGRAM_BYTES: u64 = 24 << 20;

impl MemoryUsage {
    pub fn left(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Returns the amount of memory that the tree must leave free.
    pub fn reserve(&self) -> u64 {
        (self.limit / 8).max(FIXED_BUFFERS.min(self.limit / 5)).clamp(RESERVE.0, RESERVE.1)
    }

    /// Returns the advice for a shortage, which names the socket buffers if they take half as much as the reserve.
    pub fn remedy(&self) -> String {
        let remedy = format!("delete znodes, or raise {}", self.whose);
        if self.sockets < self.reserve() / 2 {
            return remedy;
        }
        format!(
            "reduce the clients' requests in flight (socket buffers hold {} MiB), {remedy}",
            self.sockets >> 20
        )
    }

    /// Returns the part of the reserve that neither reports nor a regrowing tree may use. It is for allocations that cannot ask first:
    /// the fixed buffers, and the start of a command in the same container.
    pub(super) fn floor(&self) -> u64 {
        (self.reserve() / 2).max(FIXED_BUFFERS.min(self.reserve() * 3 / 4))
    }

    /// Returns a limit for a tree of this footprint, which does not fit into the current one.
    pub(crate) fn limit_for(&self, footprint: u64) -> u64 {
        MemoryUsage::needed_for(footprint).max(self.limit + self.limit / 4)
    }

    /// Returns a limit with which a tree of this footprint can be loaded.
    pub fn needed_for(footprint: u64) -> u64 {
        // The allocator's overhead, the reserve and the buffers, and the program.
        footprint.saturating_add(footprint / 2).saturating_add(PROGRAM_BYTES)
    }

    /// Returns the free memory beyond the reserve; negative if the reserve is in use.
    pub(crate) fn spare(&self) -> i64 {
        self.left() as i64 - self.reserve() as i64
    }
}

/// `55 of 64 MiB`.
impl fmt::Display for MemoryUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} MiB", self.used >> 20, self.limit >> 20)
    }
}

impl fmt::Display for LimitSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LimitSource::Setting => "ostler.memoryLimit",
            LimitSource::Container => "the limit of the container",
            LimitSource::Machine => "the machine's memory",
        })
    }
}

/// All memory limits of this process. Their values may change at run time.
#[derive(Debug)]
pub(crate) struct MemoryLimits {
    /// Root of the file system; a temporary directory in tests.
    root: PathBuf,
    setting: Option<NonZeroU64>,
    /// The process's cgroups and their visible ancestors.
    groups: Vec<Cgroup>,
    /// Whether `memory.high` is a limit.
    counts_high: bool,
}

impl MemoryLimits {
    /// Discovers the limits of this process. Returns `None` if the limit is disabled.
    pub fn of(limit: MemoryLimit) -> Option<MemoryLimits> {
        let setting = match limit {
            MemoryLimit::Found => None,
            MemoryLimit::AtMost(bytes) => Some(bytes),
            MemoryLimit::None => return None,
        };
        Some(MemoryLimits::find(Path::new("/"), setting))
    }

    fn find(root: &Path, setting: Option<NonZeroU64>) -> MemoryLimits {
        MemoryLimits {
            root: root.to_owned(),
            setting,
            groups: Cgroup::find(root, "memory"),
            counts_high: true,
        }
    }

    /// Returns only those limits at which the kernel may kill the process: neither `memory.high`, nor the limit of a cgroup that
    /// may swap. The setting counts only where it may stand for a [hidden](Self::may_be_hidden) limit.
    pub(super) fn fatal(mut self) -> MemoryLimits {
        let setting = self.setting.take().filter(|_| self.may_be_hidden());
        let has_swap = kib(&self.fields("proc/meminfo"), "SwapFree:").is_some_and(|free| free > 0);
        if has_swap && self.groups.iter().all(Cgroup::may_swap) {
            self.groups.clear();
        }
        MemoryLimits { setting, counts_high: false, ..self }
    }

    /// Whether no limit is set or visible, while a cgroup namespace hides ancestors that may have one. Version 1 reports their limits.
    pub(super) fn may_be_hidden(&self) -> bool {
        // Every cgroup of version 2 has this file, except the true root.
        let has_parent = |group: &Cgroup| group.directory.join("cgroup.type").exists();
        self.setting.is_none()
            && !self.groups.is_empty()
            && self.groups.iter().all(has_parent)
            && self.containers().1.is_empty()
    }

    /// Returns the limit that will be reached first, or `None` if none can be read.
    pub fn read(&self) -> Option<MemoryUsage> {
        let machine = self.fields("proc/meminfo");
        let own = kib(&self.fields("proc/self/status"), "VmRSS:").unwrap_or(0);
        let total = kib(&machine, "MemTotal:");
        let setting = self.setting.map(|limit| MemoryUsage {
            limit: limit.get(),
            used: own,
            sockets: 0,
            whose: LimitSource::Setting,
        });
        let groups = self.groups.iter().filter_map(|group| group.read((total, self.counts_high), own));
        let machine = total.map(|total| {
            let free = kib(&machine, "MemAvailable:")
                .map(|free| free + kib(&machine, "SwapFree:").unwrap_or(0))
                .filter(|_| uses_majority(own, total));
            MemoryUsage {
                limit: total,
                used: free.map_or(own, |free| total.saturating_sub(free).max(own)),
                sockets: 0,
                whose: LimitSource::Machine,
            }
        });
        groups.chain(setting).chain(machine).min_by_key(MemoryUsage::spare)
    }

    /// Returns the anonymous memory of this process, and for each cgroup with a limit its usage and anonymous memory.
    pub(super) fn containers(&self) -> (u64, Vec<(MemoryUsage, u64)>) {
        let total = kib(&self.fields("proc/meminfo"), "MemTotal:");
        let groups =
            self.groups.iter().filter_map(|group| group.read_all((total, self.counts_high))).collect();
        (kib(&self.fields("proc/self/status"), "RssAnon:").unwrap_or(0), groups)
    }

    fn fields(&self, file: &str) -> String {
        fs::read_to_string(self.root.join(file)).unwrap_or_default()
    }
}

/// Returns whether this process uses most of the memory. If other processes do, their usage should not stop the tree
/// from growing.
fn uses_majority(own: u64, limit: u64) -> bool {
    own > limit / 2
}

impl Cgroup {
    fn may_swap(&self) -> bool {
        let number =
            |file: &str| fs::read_to_string(self.directory.join(file)).ok()?.trim().parse::<u64>().ok();
        match self.version {
            CgroupVersion::V2 => number("memory.swap.max") != Some(0),
            // The root has no limit, and both numbers are then the largest.
            CgroupVersion::V1 => number("memory.memsw.limit_in_bytes")
                .is_none_or(|both| both >= 1 << 62 || Some(both) > number("memory.limit_in_bytes")),
        }
    }

    /// Returns the cgroup's usage if its limit is below the machine's `total`. This process uses `own` bytes.
    fn read(&self, (total, counts_high): (Option<u64>, bool), own: u64) -> Option<MemoryUsage> {
        let (all, of_processes) = self.read_all((total, counts_high))?;
        let others = if uses_majority(own, all.limit) { 0 } else { of_processes.saturating_sub(own) };
        Some(MemoryUsage { used: all.used.saturating_sub(others), ..all })
    }

    /// Returns the usage of all its processes, and the anonymous memory in it.
    fn read_all(&self, (total, counts_high): (Option<u64>, bool)) -> Option<(MemoryUsage, u64)> {
        let read = |file: &str| fs::read_to_string(self.directory.join(file)).ok();
        let number = |file: &str| read(file)?.trim().parse::<u64>().ok();
        let is_limit = |limit: &u64| total.is_none_or(|total| *limit < total);
        let (limit, taken, stat, names) = match self.version {
            CgroupVersion::V2 => {
                // Above `high`, the kernel throttles the process so much that it cannot serve clients.
                let limit = number("memory.max")
                    .into_iter()
                    .chain(number("memory.high").filter(|_| counts_high))
                    .min();
                (
                    limit.filter(is_limit)?,
                    number("memory.current")?,
                    read("memory.stat")?,
                    ["file", "shmem", "file_mapped", "active_file", "anon"],
                )
            }
            CgroupVersion::V1 => {
                let stat = read("memory.stat")?;
                // Includes the limits of ancestors that are not visible.
                let around = field(&stat, "hierarchical_memory_limit");
                let limit = number("memory.limit_in_bytes").into_iter().chain(around).min();
                let names =
                    ["total_cache", "total_shmem", "total_mapped_file", "total_active_file", "total_rss"];
                (limit.filter(is_limit)?, number("memory.usage_in_bytes")?, stat, names)
            }
        };
        let [all, shared, mapped, active, of_processes] = names.map(|name| field(&stat, name).unwrap_or(0));
        let droppable = all.saturating_sub(shared).saturating_sub(mapped.min(active));
        let droppable = droppable + field(&stat, "slab_reclaimable").unwrap_or(0);
        let used = taken.saturating_sub(droppable);
        let sockets = field(&stat, "sock").unwrap_or(0);
        Some((MemoryUsage { limit, used, sockets, whose: LimitSource::Container }, of_processes))
    }
}

/// The number in a line `name 123`.
fn field(text: &str, name: &str) -> Option<u64> {
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok();
    text.lines().find_map(value)
}

/// The bytes in a line `name   123 kB`.
fn kib(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MACHINE: &str = "MemTotal:       16777216 kB\nMemAvailable:    8388608 kB\nSwapFree:   0 kB\n";
    const MOUNTS: &str = "31 23 0:27 / /sys/fs/cgroup rw,nosuid,nodev - cgroup2 cgroup2 rw,nsdelegate\n\
                          32 23 0:28 / /proc rw - proc proc rw\n";

    /// A file system with a process of 50 MiB.
    struct Root(tempfile::TempDir);

    impl Root {
        fn new() -> Root {
            let root = Root(tempfile::tempdir().unwrap());
            root.with("proc/meminfo", MACHINE)
                .with("proc/self/status", "Name:\tostler\nVmRSS:\t   51200 kB\n")
        }

        fn with(self, file: &str, text: &str) -> Root {
            let path = self.0.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            self
        }

        /// A group of version 2 in this directory.
        fn with_group(self, directory: &str, max: &str, current_mib: u64, stat: &str) -> Root {
            let file = |name: &str| format!("sys/fs/cgroup{directory}/memory.{name}");
            self.with(&file("max"), max)
                .with(&file("current"), &format!("{}\n", current_mib * MIB))
                .with(&file("stat"), stat)
        }

        fn read(&self, setting: Option<u64>) -> Option<MemoryUsage> {
            MemoryLimits::find(self.0.path(), setting.and_then(NonZeroU64::new)).read()
        }
    }

    #[test]
    fn a_container_sees_its_own_limit_and_page_cache_does_not_count() {
        let stat = "anon 41943040\nfile 20971520\nshmem 1048576\nfile_mapped 9437184\nactive_file 5242880\n\
             slab_reclaimable 1048576\n";
        let root = Root::new().with("proc/self/mountinfo", MOUNTS).with("proc/self/cgroup", "0::/\n");
        let root = root.with_group("", "134217728\n", 64, stat).with("sys/fs/cgroup/memory.high", "max\n");
        let room = root.read(None).unwrap();
        // 20 MiB are page cache, of which 1 is shared memory and 5 are mapped and active. Another 1 is reclaimable
        // slab.
        assert_eq!(
            room,
            MemoryUsage { limit: 128 * MIB, used: 49 * MIB, sockets: 0, whose: LimitSource::Container }
        );
        assert_eq!((room.left(), room.reserve(), room.spare()), (79 * MIB, 16 * MIB, 63 * MIB as i64));
        assert_eq!(format!("{room} ({})", room.whose), "49 of 128 MiB (the limit of the container)");
        let slowed = root.with("sys/fs/cgroup/memory.high", "104857600\n");
        assert_eq!(slowed.read(None).unwrap().limit, 100 * MIB, "from here on the process is slowed down");
    }

    #[test]
    fn large_socket_buffers_are_named() {
        let remedy = |mib: u64| {
            let root = Root::new().with("proc/self/mountinfo", MOUNTS).with("proc/self/cgroup", "0::/\n");
            root.with_group("", "67108864", 55, &format!("sock {}\n", mib * MIB)).read(None).unwrap().remedy()
        };
        assert!(remedy(21).contains("socket buffers hold 21 MiB"));
        assert_eq!(remedy(1), "delete znodes, or raise the limit of the container");
    }

    #[test]
    fn only_the_maximum_of_a_group_that_cannot_swap_is_fatal() {
        let root = || Root::new().with("proc/self/mountinfo", MOUNTS).with("proc/self/cgroup", "0::/\n");
        for (swap_free, swap_max, expected_mib) in
            [(0, "max", 128), (1_000, "0", 128), (1_000, "max", 16_384)]
        {
            let root = root()
                .with_group("", "134217728", 64, "")
                .with("sys/fs/cgroup/memory.high", "104857600")
                .with("sys/fs/cgroup/memory.swap.max", swap_max)
                .with("proc/meminfo", &MACHINE.replace("   0 kB", &format!("{swap_free} kB")));
            let limits = MemoryLimits::find(root.0.path(), NonZeroU64::new(MIB)).fatal();
            assert_eq!(limits.read().unwrap().limit, expected_mib * MIB);
        }
    }

    #[test]
    fn the_setting_stands_for_a_limit_outside_the_namespace() {
        let limits = |root: &Root, setting| MemoryLimits::find(root.0.path(), NonZeroU64::new(setting));
        let host = Root::new()
            .with("proc/self/mountinfo", MOUNTS)
            .with("proc/self/cgroup", "0::/a\n")
            .with("sys/fs/cgroup/a/cgroup.type", "domain\n");
        assert!(!limits(&host, 0).may_be_hidden() && !limits(&Root::new(), 0).may_be_hidden());
        let inside = host.with("sys/fs/cgroup/cgroup.type", "domain\n").with_group("", "max", 9, "");
        assert!(limits(&inside, 0).may_be_hidden() && !limits(&inside, 64 * MIB).may_be_hidden());
        assert_eq!(limits(&inside, 64 * MIB).fatal().read().unwrap().limit, 64 * MIB);
        assert!(!limits(&inside.with_group("", "134217728", 9, ""), 0).may_be_hidden());
    }

    #[test]
    fn of_nested_groups_the_one_counts_that_is_full_first() {
        let root = Root::new()
            .with("proc/self/mountinfo", MOUNTS)
            .with("proc/self/cgroup", "0::/system.slice/ostler.service\n")
            .with_group("/system.slice/ostler.service", "1073741824", 100, "file 0\n");
        assert_eq!(root.read(None).unwrap().limit, 1_024 * MIB);
        let full = "file 0\nanon 2097152000\n";
        let root = root.with_group("/system.slice", "2147483648", 2_000, full);
        assert_eq!(root.read(None).unwrap().limit, 1_024 * MIB, "others have filled the one around it");
        let largest = root
            .with_group("/system.slice/ostler.service", "max", 1_500, "file 0\nanon 1572864000\n")
            .with("proc/self/status", "VmRSS: 1536000 kB\n");
        let around = largest.read(None).unwrap();
        assert_eq!((around.limit, around.used), (2_048 * MIB, 2_000 * MIB), "this server has most of it");
    }

    #[test]
    fn groups_of_version_1_are_read_as_well() {
        let memory = |name: &str| format!("sys/fs/cgroup/memory/memory.{name}");
        let stat = "cache 0\nhierarchical_memory_limit 67108864\ntotal_cache 10485760\ntotal_shmem 0\n";
        let root = Root::new()
            .with(
                "proc/self/mountinfo",
                "36 32 0:33 /docker/01ab /sys/fs/cgroup/memory ro,nosuid - cgroup cgroup rw,memory\n\
                 37 32 0:34 /docker/01ab /sys/fs/cgroup/cpu ro,nosuid - cgroup cgroup rw,cpu,cpuacct\n\
                 42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
            )
            .with("proc/self/cgroup", "4:memory:/docker/01ab\n1:cpu,cpuacct:/docker/01ab\n0::/docker/01ab\n")
            .with(&memory("limit_in_bytes"), "9223372036854771712\n")
            .with(&memory("usage_in_bytes"), "41943040\n")
            .with(&memory("stat"), stat);
        let expected =
            MemoryUsage { limit: 64 * MIB, used: 30 * MIB, sockets: 0, whose: LimitSource::Container };
        assert_eq!(root.read(None), Some(expected), "a group outside the container has the limit");
        let own = root.with(&memory("limit_in_bytes"), "50331648\n");
        assert_eq!(own.read(None).unwrap().limit, 48 * MIB);
    }

    #[test]
    fn without_a_group_the_machine_and_the_setting_count() {
        let machine =
            MemoryUsage { limit: 16 << 30, used: 50 * MIB, sockets: 0, whose: LimitSource::Machine };
        assert_eq!(Root::new().read(None), Some(machine), "others use the other half");
        let set = MemoryUsage { limit: 100 * MIB, used: 50 * MIB, sockets: 0, whose: LimitSource::Setting };
        assert_eq!(Root::new().read(Some(100 * MIB)), Some(set));
        // The process with the most memory is the one to be killed.
        let largest = Root::new().with("proc/self/status", "VmRSS: 9437184 kB\n");
        let largest =
            largest.with("proc/meminfo", &MACHINE.replace(" 8388608", " 1048576")).read(None).unwrap();
        assert_eq!((largest.used, largest.left()), (15 << 30, 1 << 30));
        let untold = Root::new()
            .with("proc/self/status", "VmRSS: 9437184 kB\n")
            .with("proc/meminfo", "MemTotal: 16777216 kB\n");
        assert_eq!(untold.read(None).unwrap().used, 9 << 30, "not every kernel tells what is available");
        assert_eq!(Root(tempfile::tempdir().unwrap()).read(None), None, "nothing can be read");
    }
}
