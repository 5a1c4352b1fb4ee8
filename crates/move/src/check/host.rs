//! Checks the guard, the directories, memory and disk space.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ostler_config::{DataConfig, MemoryLimit};
use ostler_datadir::{deferred_snapshot, recovery};
use ostler_runtime::limits::memory::current_usage;
use ostler_storage::{Disk as _, RealDisk};

use super::{HostReport, Severity};
use crate::context::Context;
use crate::error::{Result, bail};
use crate::layout::{Layout, Lock};
use crate::machine::Goal;

/// Checks the conditions that are verified again immediately before a server is stopped.
pub fn preconditions(context: &Context, goal: Goal) -> Result<()> {
    let (layout, data) = (&context.layout, &context.config.data);
    if goal != Goal::Cut {
        if !layout.is_fenced() {
            bail!("the fence was removed; see \"Manual recovery\" in docs/manual/live-migration.md");
        }
        if !deferred_snapshot::is_complete(data) {
            bail!("Ostler has not written its first snapshot yet; if this persists, see its log");
        }
        return Ok(());
    }
    if let Some(dir) = own_data(data) {
        bail!("{} contains data of an earlier Ostler server; move it away", dir.display());
    }
    if layout.is_fenced() {
        bail!("ZooKeeper's files are already fenced; see \"The fence\" in docs/manual/migration.md");
    }
    same_user(layout)
}

pub fn guard_is_running(layout: &Layout) -> Result<()> {
    if !layout.is_held(Lock::Guard)? {
        bail!(
            "ZooKeeper is not running under the guard; restart it with `ostler move guard FILE -- COMMAND`"
        );
    }
    Ok(())
}

/// Returns a directory that contains Ostler's data.
pub fn own_data(config: &DataConfig) -> Option<PathBuf> {
    let (snapshots, log) = recovery::directories(config);
    [snapshots, log].into_iter().find(|dir| files(dir).any(|(name, _)| name != "lock"))
}

/// Checks that ZooKeeper and its guard can read the files that this process writes.
pub fn same_user(layout: &Layout) -> Result<()> {
    let newest =
        files(&layout.logs()).filter(|(_, file)| file.is_file()).max_by_key(|(_, file)| file.mtime());
    let user = rustix::process::geteuid().as_raw();
    match newest.map(|(_, file)| file.uid()) {
        Some(owner) if owner != user => {
            bail!(
                "ZooKeeper's files belong to uid {owner}, but Ostler runs as uid {user}. {}",
                layout.remedy_for_owner(user)
            )
        }
        _ => Ok(()),
    }
}

/// Refuses a copy that could exhaust the memory that ZooKeeper runs in. A tree takes up to twice its snapshot's size.
pub fn memory_for_copy(context: &Context) -> Result<()> {
    check_memory(context, 2 * snapshot_bytes(&context.layout))
}

/// The size of ZooKeeper's current snapshot.
pub fn snapshot_bytes(layout: &Layout) -> u64 {
    let snapshots = files(&layout.snapshots()).filter(|(name, _)| name.starts_with("snapshot."));
    let mut snapshots: Vec<Metadata> = snapshots.map(|(_, file)| file).collect();
    snapshots.sort_by_key(Metadata::mtime);
    // The newest may be incomplete.
    snapshots.iter().rev().take(2).map(Metadata::len).max().unwrap_or(0)
}

pub fn check_resources(context: &Context, goal: Goal, report: &mut HostReport) {
    let Some(bytes) = report.tree.as_ref().map(|tree| tree.bytes).filter(|_| goal != Goal::Finish) else {
        return;
    };
    let data = &context.config.data;
    if goal == Goal::Back {
        report.require(Severity::Problem, check_disk_for_rollback(&context.layout, bytes));
        return;
    }
    // Ostler's snapshot, the export for a rollback, and the current and next log segments.
    let log = 2 * ostler_runtime::disk::disk_budget::segment_bytes(data).get();
    let disk = check_disk(&data.data_dir, 2 * bytes + log).and_then(|()| check_disk(&data.data_log_dir, log));
    if report.require(Severity::Problem, disk.and_then(|()| check_memory(context, 0))).is_some() {
        report.add(Severity::Note, "memory and disk space are sufficient");
    }
}

/// ZooKeeper writes a snapshot beside the export when it starts. If that fills the disk, the trial cannot resume either.
fn check_disk_for_rollback(layout: &Layout, snapshot_bytes: u64) -> Result<()> {
    check_disk(&layout.snapshots(), 2 * snapshot_bytes)
}

fn check_memory(context: &Context, needed: u64) -> Result<()> {
    let limit = context.config.memory_limit;
    let own = current_usage(limit).map(|usage| usage.left().saturating_sub(usage.reserve()));
    // A server's own limits ignore other processes, such as ZooKeeper.
    let machine = available_memory().filter(|_| limit != MemoryLimit::None);
    match own.into_iter().chain(machine).min() {
        Some(free) if free <= needed => bail!(
            "not enough memory for the copy: {} MiB are free, and more than {} MiB are needed; add memory or raise \
             ostler.memoryLimit",
            free >> 20,
            needed >> 20
        ),
        _ => Ok(()),
    }
}

fn available_memory() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    Some(text.split_once("MemAvailable:")?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

fn check_disk(dir: &Path, needed: u64) -> Result<()> {
    let free = RealDisk.free_bytes(dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new(".")))?;
    if free < needed {
        let (free, needed) = (free >> 20, needed.div_ceil(1 << 20));
        bail!(
            "not enough disk space in {}: {free} MiB are free, {needed} MiB are needed; free some",
            dir.display()
        );
    }
    Ok(())
}

fn files(dir: &Path) -> impl Iterator<Item = (String, Metadata)> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_needs_room_for_zookeepers_first_snapshot_too() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout { data_dir: root.path().to_owned(), log_dir: root.path().to_owned() };
        let quarter = RealDisk.free_bytes(root.path()).unwrap() / 4;
        assert_eq!(check_disk_for_rollback(&layout, quarter), Ok(()));
        assert!(check_disk_for_rollback(&layout, 3 * quarter).is_err());
    }
}
