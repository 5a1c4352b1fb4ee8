//! Handling of a member's unusable data: either corrupt, or older than the writes that the server has acknowledged.
//!
//! The server resynchronizes from the other servers under a new node id, as if its disk were empty. Two rules make this
//! safe:
//!
//! * A marker file records that the server had data. It is durable before the new node id is announced, and is removed
//!   when the new data is complete. The server is therefore never mistaken for a new server, and never helps to
//!   bootstrap an empty ensemble.
//! * The old data is set aside only after the ensemble has made the new node a member. That requires a leader, and
//!   hence a majority of the voters without this server, and such a majority has every acknowledged write.
//!
//! The node id in the marker is not used as a member while the marker exists. Before any data is moved, the marker
//! declares the old data *void*: after a crash at any later step, the server ignores that data and completes the
//! remaining steps.

use std::path::{Path, PathBuf};

use ostler_storage::{
    Disk, DiskError, OpenError, OpenMode, REMEDY, RecoverError, SUBDIRECTORY, SnapshotError,
};
use ostler_types::NodeId;

use crate::files::{self, disk_error};
use crate::{DataError, DataPaths};

/// Name of the marker file in dataDir.
const MARKER_FILE: &str = "ostler.lost";
/// Name prefix of the directories that hold data that was set aside.
const SET_ASIDE_PREFIX: &str = "ostler.damaged-";
/// File in such a directory that records why the data was set aside.
const REASON_FILE: &str = "reason";

/// Contents of the lost-data marker file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostData {
    /// Node id under which the server rejoins.
    pub node: NodeId,
    /// Whether the data must not be used, even if it can be read.
    pub is_void: bool,
    /// The cause, as a sentence without a full stop.
    pub why: String,
}

impl LostData {
    /// Reads the marker in dataDir, if it exists. `random_id` generates non-zero ids.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn find(
        disk: &dyn Disk,
        data_dir: &Path,
        random_id: &mut dyn FnMut() -> u64,
    ) -> Result<Option<LostData>, DiskError> {
        let path = data_dir.join(MARKER_FILE);
        let Some(text) = files::read(disk, &path)? else { return Ok(None) };
        if let Some(lost) = LostData::parse(&text) {
            return Ok(Some(lost));
        }
        // A corrupt marker still counts. Rewrite it so that its node id is stable.
        let why = format!("the lost-data marker {} exists but is corrupt", path.display());
        LostData { node: NodeId(random_id()), is_void: true, why }.write(disk, data_dir).map(Some)
    }

    pub fn is_marked(disk: &dyn Disk, data_dir: &Path) -> bool {
        // If the directory cannot be listed, assume that the marker exists.
        files::list(disk, data_dir).map_or(true, |names| names.iter().any(|name| name == MARKER_FILE))
    }

    /// Writes the marker. Keeps the node id of an existing marker, because that node may already be a member.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn mark(
        disk: &dyn Disk,
        data_dir: &Path,
        (is_void, why): (bool, &str),
        random_id: &mut dyn FnMut() -> u64,
    ) -> Result<LostData, DiskError> {
        let existing = LostData::find(disk, data_dir, random_id)?;
        let node = existing.map_or_else(|| NodeId(random_id()), |existing| existing.node);
        LostData { node, is_void, why: why.replace('\n', " ") }.write(disk, data_dir)
    }

    fn write(self, disk: &dyn Disk, data_dir: &Path) -> Result<LostData, DiskError> {
        files::write(disk, &data_dir.join(MARKER_FILE), &self.text())?;
        Ok(self)
    }

    /// Removes the marker once the server has usable data.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn forget(disk: &dyn Disk, data_dir: &Path) -> Result<(), DiskError> {
        files::remove(disk, &data_dir.join(MARKER_FILE))
    }

    fn text(&self) -> String {
        let state = if self.is_void { "void" } else { "unusable" };
        format!("node {:016x}\n{state}\n{}\n", self.node.0, self.why)
    }

    fn parse(text: &str) -> Option<LostData> {
        let mut lines = text.lines();
        let node = NodeId(u64::from_str_radix(lines.next()?.strip_prefix("node ")?, 16).ok()?);
        let is_void = match lines.next()? {
            "void" => true,
            "unusable" => false,
            _ => return None,
        };
        (node != NodeId::NONE).then_some(LostData { node, is_void, why: lines.next()?.to_owned() })
    }
}

/// Data that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    pub dir: PathBuf,
    /// Whether there was enough disk space to keep the data. Otherwise only the small metadata files remain.
    pub is_kept: bool,
}

impl SetAside {
    /// Returns the directory of the data most recently set aside.
    ///
    /// # Errors
    /// Fails if dataDir cannot be read.
    pub fn last(disk: &dyn Disk, data_dir: &Path) -> Result<Option<PathBuf>, DiskError> {
        Ok(set_aside_dirs(disk, data_dir)?.pop())
    }

    /// Returns the timestamp in the name of such a directory, like `20261220T021000Z`.
    pub fn stamp(dir: &Path) -> Option<&str> {
        dir.file_name()?.to_str()?.strip_prefix(SET_ASIDE_PREFIX).filter(|text| is_stamp(text))
    }
}

impl DataPaths {
    /// Returns the reason if `error` means that the data is permanently unusable. The remedy is stripped, because the
    /// server recovers by itself. Returns `None` if the cause may be transient or requires an operator: an unmounted
    /// disk, a mix of two servers' files, or files of a later release.
    pub fn permanent_failure(&self, error: &DataError) -> Option<String> {
        let is_corruption = |error: &OpenError| match error {
            OpenError::Damage(_) | OpenError::MissingSegment { .. } | OpenError::Gap { .. } => true,
            // A separate log disk may just not be mounted.
            OpenError::NoLog { .. } => self.data_dir == self.data_log_dir,
            OpenError::Disk(_)
            | OpenError::WrongIdentity { .. }
            | OpenError::Newer { .. }
            | OpenError::SegmentBytes { .. } => false,
        };
        let is_lost = match error {
            DataError::Damaged(error) => match error {
                RecoverError::Log(log) => is_corruption(log),
                RecoverError::NoUsableSnapshot { log, unusable } => {
                    is_corruption(log)
                        && unusable.iter().all(|error| matches!(error, SnapshotError::Damage(_)))
                }
                RecoverError::LogLostEntries { .. } | RecoverError::IdentityFile { .. } => true,
                RecoverError::Append(_) => false,
            },
            DataError::Read(error) => matches!(error, SnapshotError::Damage(_)),
            DataError::OtherServer { .. } => true,
            _ => false,
        };
        let text = error.to_string();
        let text = text.trim_end_matches(REMEDY).split(" Remedy: ").next().unwrap_or_default();
        is_lost.then(|| text.trim_end_matches(['.', ' ']).to_owned())
    }

    /// Moves the data aside, dataDir last, and deletes any data set aside earlier. The moved data is kept only if the
    /// disk has space for a second copy. `stamp` is the current time, like `20261220T021000Z`.
    pub(crate) fn set_aside(&self, why: &str, stamp: &str) -> Result<Vec<SetAside>, DiskError> {
        let disk = &*self.disk;
        let mut aside = Vec::new();
        for dir in [&self.data_log_dir, &self.data_dir] {
            let current = dir.join(SUBDIRECTORY);
            // An interrupted startup leaves only a lock file.
            if files::list(disk, &current)?.iter().all(|name| name == "lock") {
                files::remove_dir_all(disk, &current)?;
                continue;
            }
            for older in set_aside_dirs(disk, dir)? {
                files::remove_dir_all(disk, &older)?;
            }
            let to = dir.join(format!("{SET_ASIDE_PREFIX}{stamp}"));
            disk.rename(&current, &to).map_err(disk_error("set aside", &current))?;
            files::sync_parent(disk, &to)?;
            // Best effort: the reason is also logged.
            let _ = files::write(disk, &to.join(REASON_FILE), &format!("{why}\n"));
            let is_kept = self.has_space_for_copy(&to)?;
            if !is_kept {
                remove_data(disk, &to)?;
            }
            aside.push(SetAside { dir: to, is_kept });
        }
        Ok(aside)
    }

    /// Whether the disk has space for a second copy of `dir` plus two log segments.
    fn has_space_for_copy(&self, dir: &Path) -> Result<bool, DiskError> {
        let length =
            |name: String| self.disk.open(&dir.join(name), OpenMode::Read).and_then(|file| file.len());
        let used: u64 = files::list(&*self.disk, dir)?.into_iter().filter_map(|name| length(name).ok()).sum();
        let free = self.disk.free_bytes(dir).map_err(disk_error("measure", dir))?;
        Ok(free > used.saturating_add(2 * self.log.segment_bytes))
    }
}

/// Lists the directories of data that was set aside, oldest first.
fn set_aside_dirs(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    // Directories with a similar name were not created by Ostler and must not be removed.
    let is_ours = |name: &String| name.strip_prefix(SET_ASIDE_PREFIX).is_some_and(is_stamp);
    Ok(files::list(disk, dir)?.into_iter().filter(is_ours).map(|name| dir.join(name)).collect())
}

/// Whether `text` is a timestamp like `20261220T021000Z`.
fn is_stamp(text: &str) -> bool {
    let digits = |part: &str, length| part.len() == length && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.strip_suffix('Z').and_then(|text| text.split_once('T'));
    parts.is_some_and(|(date, time)| digits(date, 8) && digits(time, 6))
}

/// Removes the large files and keeps the small metadata files.
fn remove_data(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let is_large = |name: &String| [".wal", ".snap", ".free", ".tmp"].iter().any(|kind| name.ends_with(kind));
    for path in files::list(disk, dir)?.into_iter().filter(is_large).map(|name| dir.join(name)) {
        disk.remove(&path).map_err(disk_error("remove", &path))?;
    }
    disk.sync_dir(dir).map_err(disk_error("sync", dir))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_storage::{Damage, LogOptions, SimDisk};

    use super::*;

    fn paths(disk: &SimDisk, log_dir: &str) -> DataPaths {
        DataPaths {
            disk: Arc::new(disk.clone()),
            data_dir: "/data".into(),
            data_log_dir: log_dir.into(),
            log: LogOptions::with_segment_bytes(64 << 10),
        }
    }

    fn names(disk: &SimDisk, dir: &Path) -> Vec<String> {
        disk.list(dir).unwrap()
    }

    #[test]
    fn marker_keeps_its_node_id_when_the_data_becomes_void() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/data"));
        disk.create_dir_all(dir).unwrap();
        let mut next = 0;
        let mut random_id = || {
            next += 1;
            next
        };
        assert_eq!(LostData::find(&disk, dir, &mut random_id).unwrap(), None);
        let first = LostData::mark(&disk, dir, (false, "a bit\nflipped"), &mut random_id).unwrap();
        assert_eq!((first.is_void, first.why.as_str()), (false, "a bit flipped"));
        let second = LostData::mark(&disk, dir, (true, "old"), &mut random_id).unwrap();
        assert_eq!((second.node, second.is_void), (first.node, true));
        disk.power_cut(1);
        assert_eq!(LostData::find(&disk, dir, &mut random_id).unwrap(), Some(second));
        disk.damage(&dir.join(MARKER_FILE), |bytes| bytes.truncate(3));
        let damaged =
            LostData::find(&disk, dir, &mut random_id).unwrap().expect("there was data all the same");
        assert!(damaged.is_void);
        assert_eq!(LostData::find(&disk, dir, &mut random_id).unwrap(), Some(damaged), "the node stays");
        LostData::forget(&disk, dir).unwrap();
        assert!(!LostData::is_marked(&disk, dir));
        LostData::forget(&disk, dir).unwrap();
    }

    #[test]
    fn only_one_copy_is_kept_even_after_an_interruption() {
        let disk = SimDisk::new(1);
        let paths = paths(&disk, "/log");
        let [data, log] = [&paths.data_dir, &paths.data_log_dir];
        for dir in [data, log] {
            disk.create_dir_all(&dir.join(SUBDIRECTORY)).unwrap();
            files::write(&disk, &dir.join(SUBDIRECTORY).join("1.wal"), "new").unwrap();
        }
        for name in ["20200102T030405Z", "by-hand"] {
            disk.create_dir_all(&data.join(format!("{SET_ASIDE_PREFIX}{name}"))).unwrap();
        }
        let aside = paths.set_aside("a bit flipped", "20261220T021000Z").unwrap().pop().unwrap();
        assert!(aside.is_kept);
        assert_eq!(disk.contents(&aside.dir.join("1.wal")).unwrap(), b"new");
        assert_eq!(disk.contents(&aside.dir.join(REASON_FILE)).unwrap(), b"a bit flipped\n");
        let left = ["ostler.damaged-20261220T021000Z", "ostler.damaged-by-hand"];
        assert_eq!(names(&disk, data), left);
        assert_eq!(names(&disk, log).len(), 1);
        assert_eq!(SetAside::last(&disk, data).unwrap().as_ref(), Some(&aside.dir));
        assert_eq!(SetAside::stamp(&aside.dir), Some("20261220T021000Z"));

        // Simulates a crash at this point, after which the restart has locked new directories.
        disk.create_dir_all(&data.join(SUBDIRECTORY)).unwrap();
        files::write(&disk, &data.join(SUBDIRECTORY).join("lock"), "pid 1\n").unwrap();
        assert_eq!(paths.set_aside("again", "20261220T021001Z").unwrap(), []);
        assert_eq!(names(&disk, data), left, "the evidence is still there");
    }

    #[test]
    fn setting_data_aside_survives_a_power_cut() {
        for seed in 0..16 {
            let disk = SimDisk::new(1);
            let paths = paths(&disk, "/data");
            let ours = paths.data_dir.join(SUBDIRECTORY);
            disk.create_dir_all(&ours).unwrap();
            files::write(&disk, &ours.join("1.wal"), "x").unwrap();
            paths.set_aside("a bit flipped", "20261220T021000Z").unwrap();
            disk.power_cut(seed);
            assert_eq!(names(&disk, &paths.data_dir), ["ostler.damaged-20261220T021000Z"], "seed {seed}");
        }
    }

    #[test]
    fn data_is_removed_when_disk_space_is_low() {
        let disk = SimDisk::new(1);
        let paths = paths(&disk, "/data");
        let ours = paths.data_dir.join(SUBDIRECTORY);
        disk.create_dir_all(&ours).unwrap();
        ["1.wal", "1.snap", "identity"].iter().for_each(|name| {
            files::write(&disk, &ours.join(name), "x").unwrap();
        });
        disk.set_capacity(Some(disk.used() + 1_000));
        let aside = paths.set_aside("a bit flipped", "20261220T021000Z").unwrap().pop().unwrap();
        assert!(!aside.is_kept);
        assert_eq!(names(&disk, &aside.dir), ["identity", REASON_FILE]);
    }

    #[test]
    fn transient_and_operator_errors_are_not_data_loss() {
        let disk = SimDisk::new(1);
        let (together, apart) = (paths(&disk, "/data"), paths(&disk, "/log"));
        let damaged = |error: OpenError| DataError::Damaged(error.into());
        let no_log = || damaged(OpenError::NoLog { dir: "/log".into() });
        assert!(together.permanent_failure(&no_log()).is_some());
        assert_eq!(apart.permanent_failure(&no_log()), None, "its disk may not be mounted");
        let newer = OpenError::Newer { file: "/f".into(), offset: 1, what: "x".to_owned() };
        assert_eq!(together.permanent_failure(&damaged(newer)), None);
        let gone = damaged(OpenError::MissingSegment { missing: "/log/2.wal".into() });
        let expected = "log segment /log/2.wal is missing, but later ones exist";
        assert_eq!(apart.permanent_failure(&gone).as_deref(), Some(expected));
        assert!(
            apart.permanent_failure(&DataError::OtherServer { owner: 2.into(), server: 3.into() }).is_some()
        );
    }

    #[test]
    fn data_is_lost_only_if_all_snapshots_are_corrupt_and_the_log_is_insufficient() {
        let paths = paths(&SimDisk::new(1), "/data");
        let damage = || SnapshotError::Damage(Damage { file: "/f".into(), offset: 1, found: "x".to_owned() });
        let newer = || SnapshotError::Newer { file: "/f".into(), version: 9 };
        let is_lost = |log, unusable| {
            paths.permanent_failure(&RecoverError::NoUsableSnapshot { log, unusable }.into()).is_some()
        };
        let gap = || OpenError::Gap { dir: "/data".into(), first: 9, needed: 1 };
        assert!(is_lost(gap(), vec![damage(), damage()]));
        assert!(!is_lost(gap(), vec![damage(), newer()]));
        let later = OpenError::Newer { file: "/f".into(), offset: 1, what: "x".to_owned() };
        assert!(!is_lost(later, vec![damage()]));
        assert!(paths.permanent_failure(&damage().into()).is_some());
        assert_eq!(paths.permanent_failure(&newer().into()), None);
    }

    #[test]
    fn data_is_kept_if_a_copy_and_two_segments_fit() {
        let disk = SimDisk::new(1);
        let paths = paths(&disk, "/data");
        disk.create_dir_all(&paths.data_dir).unwrap();
        files::write(&disk, &paths.data_dir.join("1.wal"), &"x".repeat(1_000)).unwrap();
        for (free, has_room) in [(1_000 + (128 << 10), false), (1_001 + (128 << 10), true)] {
            disk.set_capacity(Some(disk.used() + free));
            assert_eq!(paths.has_space_for_copy(&paths.data_dir).unwrap(), has_room, "{free}");
        }
    }

    #[test]
    fn set_aside_directory_needs_a_complete_timestamp() {
        for other in ["20261220T0210Z", "2026T021000Z", "2026122xT021000Z", "20261220T021000"] {
            assert_eq!(SetAside::stamp(Path::new(&format!("/data/{SET_ASIDE_PREFIX}{other}"))), None);
        }
    }

    #[test]
    fn marker_is_assumed_present_on_an_io_error() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/data"));
        disk.create_dir_all(dir).unwrap();
        disk.fail_read_at(0);
        assert!(LostData::is_marked(&disk, dir));
        LostData::mark(&disk, dir, (false, "a bit flipped"), &mut || 1).unwrap();
        assert!(LostData::is_marked(&disk, dir));
    }
}
