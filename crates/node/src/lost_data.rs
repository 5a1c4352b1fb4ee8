//! Data that a member of an ensemble cannot go on from: it is damaged, or older than what the server had acknowledged.
//!
//! The server takes everything from the others, under a new node id, like one with an empty disk. Two rules keep that safe:
//!
//! * A mark beside the data says that there was some. It is durable before anybody hears of the new node, and goes when the
//!   new data is complete. So the server never passes for a new one, and no empty ensemble begins with it.
//! * The data stays in its place until the ensemble has made the new node a member. That takes a leader, and so more than
//!   half of the voters without this one: they have every acknowledged write. Only then is the data set aside.
//!
//! Nobody has acted as the node of a mark while the mark is there. The mark says first that the old data is *void*: after a
//! crash at any later step, the next start uses none of it and goes on with what is missing.

use std::path::{Path, PathBuf};

use ostler_storage::{
    Disk, DiskError, OpenError, OpenMode, REMEDY, RecoverError, SUBDIRECTORY, SnapshotError,
};

use crate::files::{self, refused};
use crate::{DataError, Home};

/// The mark, in dataDir.
const MARK: &str = "ostler.lost";
/// What the names of directories begin with that hold data set aside.
const ASIDE: &str = "ostler.damaged-";
/// In such a directory: what was wrong.
const REASON: &str = "reason";

/// What the mark says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostData {
    /// The node as which the server comes back.
    pub node: u64,
    /// Whether the data must not be used, even if it can be read.
    pub is_void: bool,
    /// What happened, as a sentence without a full stop.
    pub why: String,
}

impl LostData {
    /// Reads the mark in dataDir, if there is one. `random_id` draws ids that are not 0.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn find(
        disk: &dyn Disk,
        data_dir: &Path,
        random_id: &mut dyn FnMut() -> u64,
    ) -> Result<Option<LostData>, DiskError> {
        let path = data_dir.join(MARK);
        let Some(text) = files::read(disk, &path)? else { return Ok(None) };
        if let Some(lost) = LostData::parse(&text) {
            return Ok(Some(lost));
        }
        // Its presence is what counts. Written again, it has a node that stays.
        let why = format!("{} says so, and is damaged itself", path.display());
        LostData { node: random_id(), is_void: true, why }.write(disk, data_dir).map(Some)
    }

    pub fn is_marked(disk: &dyn Disk, data_dir: &Path) -> bool {
        // What cannot be looked at may be there.
        files::list(disk, data_dir).map_or(true, |names| names.iter().any(|name| name == MARK))
    }

    /// Writes the mark. The node of an earlier one stays, because the ensemble may have made it a member already.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn mark(
        disk: &dyn Disk,
        data_dir: &Path,
        (is_void, why): (bool, &str),
        random_id: &mut dyn FnMut() -> u64,
    ) -> Result<LostData, DiskError> {
        let before = LostData::find(disk, data_dir, random_id)?;
        let node = before.map_or_else(random_id, |before| before.node);
        LostData { node, is_void, why: why.replace('\n', " ") }.write(disk, data_dir)
    }

    fn write(self, disk: &dyn Disk, data_dir: &Path) -> Result<LostData, DiskError> {
        files::write(disk, &data_dir.join(MARK), &self.text())?;
        Ok(self)
    }

    /// The server has data to go on from.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn forget(disk: &dyn Disk, data_dir: &Path) -> Result<(), DiskError> {
        files::remove(disk, &data_dir.join(MARK))
    }

    fn text(&self) -> String {
        let state = if self.is_void { "void" } else { "unusable" };
        format!("node {:016x}\n{state}\n{}\n", self.node, self.why)
    }

    fn parse(text: &str) -> Option<LostData> {
        let mut lines = text.lines();
        let node = u64::from_str_radix(lines.next()?.strip_prefix("node ")?, 16).ok()?;
        let is_void = match lines.next()? {
            "void" => true,
            "unusable" => false,
            _ => return None,
        };
        (node != 0).then_some(LostData { node, is_void, why: lines.next()?.to_owned() })
    }
}

/// Data that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    pub dir: PathBuf,
    /// Whether there was room to keep it. Otherwise only small files are left, which tell what was there.
    pub is_kept: bool,
}

impl SetAside {
    /// Where data was last set aside.
    ///
    /// # Errors
    /// dataDir cannot be read.
    pub fn last(disk: &dyn Disk, data_dir: &Path) -> Result<Option<PathBuf>, DiskError> {
        Ok(all_aside(disk, data_dir)?.pop())
    }

    /// When data was set aside in a directory of this name, as in `20261220T021000Z`.
    pub fn stamp(dir: &Path) -> Option<&str> {
        dir.file_name()?.to_str()?.strip_prefix(ASIDE).filter(|text| is_stamp(text))
    }
}

impl Home {
    /// What is wrong with data that can never be used again, without a remedy: the server has one itself. `None` if the cause may
    /// pass, or needs a person: a disk that is not mounted, files of two servers mixed, or of a later release.
    pub fn fault(&self, error: &DataError) -> Option<String> {
        let is_damage = |error: &OpenError| match error {
            OpenError::Damage(_) | OpenError::MissingSegment { .. } | OpenError::Gap { .. } => true,
            // Where it has a disk of its own, that may not be mounted.
            OpenError::NoLog { .. } => self.data_dir == self.data_log_dir,
            OpenError::Disk(_)
            | OpenError::WrongIdentity { .. }
            | OpenError::Newer { .. }
            | OpenError::SegmentBytes { .. } => false,
        };
        let is_lost = match error {
            DataError::Damaged(error) => match error {
                RecoverError::Log(log) => is_damage(log),
                RecoverError::NoUsableSnapshot { log, unusable } => {
                    is_damage(log) && unusable.iter().all(|error| matches!(error, SnapshotError::Damage(_)))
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

    /// Moves the data out of the way, that of dataDir last. Of earlier data that was set aside nothing stays, and of this only
    /// what leaves room for as much again. `stamp` is the time, as in `20261220T021000Z`.
    pub(crate) fn set_aside(&self, why: &str, stamp: &str) -> Result<Vec<SetAside>, DiskError> {
        let disk = &*self.disk;
        let mut aside = Vec::new();
        for dir in [&self.data_log_dir, &self.data_dir] {
            let current = dir.join(SUBDIRECTORY);
            // An interrupted start leaves nothing but a lock.
            if files::list(disk, &current)?.iter().all(|name| name == "lock") {
                files::remove_dir_all(disk, &current)?;
                continue;
            }
            for older in all_aside(disk, dir)? {
                files::remove_dir_all(disk, &older)?;
            }
            let to = dir.join(format!("{ASIDE}{stamp}"));
            disk.rename(&current, &to).map_err(refused("set aside", &current))?;
            files::sync_parent(disk, &to)?;
            // The log has it too.
            let _ = files::write(disk, &to.join(REASON), &format!("{why}\n"));
            let is_kept = self.has_room_beside(&to)?;
            if !is_kept {
                remove_data(disk, &to)?;
            }
            aside.push(SetAside { dir: to, is_kept });
        }
        Ok(aside)
    }

    /// Whether the disk has room for as much as is in `dir`, and for a log besides.
    fn has_room_beside(&self, dir: &Path) -> Result<bool, DiskError> {
        let length =
            |name: String| self.disk.open(&dir.join(name), OpenMode::Read).and_then(|file| file.len());
        let used: u64 = files::list(&*self.disk, dir)?.into_iter().filter_map(|name| length(name).ok()).sum();
        let free = self.disk.free_bytes(dir).map_err(refused("measure", dir))?;
        Ok(free > used.saturating_add(2 * self.log.segment_bytes))
    }
}

/// The oldest first.
fn all_aside(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    // What else is called like that is not ours to remove.
    let is_ours = |name: &String| name.strip_prefix(ASIDE).is_some_and(is_stamp);
    Ok(files::list(disk, dir)?.into_iter().filter(is_ours).map(|name| dir.join(name)).collect())
}

/// Whether a text is a time as in `20261220T021000Z`.
fn is_stamp(text: &str) -> bool {
    let digits = |part: &str, length| part.len() == length && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.strip_suffix('Z').and_then(|text| text.split_once('T'));
    parts.is_some_and(|(date, time)| digits(date, 8) && digits(time, 6))
}

/// Leaves only small files, which tell what was there.
fn remove_data(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let is_large = |name: &String| [".wal", ".snap", ".free", ".tmp"].iter().any(|kind| name.ends_with(kind));
    for path in files::list(disk, dir)?.into_iter().filter(is_large).map(|name| dir.join(name)) {
        disk.remove(&path).map_err(refused("remove", &path))?;
    }
    disk.sync_dir(dir).map_err(refused("sync", dir))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_storage::{Damage, LogOptions, SimDisk};

    use super::*;

    fn home(disk: &SimDisk, log_dir: &str) -> Home {
        Home {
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
    fn a_mark_keeps_its_node_and_says_at_last_that_the_data_is_void() {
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
        disk.damage(&dir.join(MARK), |bytes| bytes.truncate(3));
        let damaged =
            LostData::find(&disk, dir, &mut random_id).unwrap().expect("there was data all the same");
        assert!(damaged.is_void);
        assert_eq!(LostData::find(&disk, dir, &mut random_id).unwrap(), Some(damaged), "the node stays");
        LostData::forget(&disk, dir).unwrap();
        assert!(!LostData::is_marked(&disk, dir));
        LostData::forget(&disk, dir).unwrap();
    }

    #[test]
    fn one_set_of_data_is_kept_and_an_interrupted_step_is_no_second_one() {
        let disk = SimDisk::new(1);
        let home = home(&disk, "/log");
        let [data, log] = [&home.data_dir, &home.data_log_dir];
        for dir in [data, log] {
            disk.create_dir_all(&dir.join(SUBDIRECTORY)).unwrap();
            files::write(&disk, &dir.join(SUBDIRECTORY).join("1.wal"), "new").unwrap();
        }
        for name in ["20200102T030405Z", "by-hand"] {
            disk.create_dir_all(&data.join(format!("{ASIDE}{name}"))).unwrap();
        }
        let aside = home.set_aside("a bit flipped", "20261220T021000Z").unwrap().pop().unwrap();
        assert!(aside.is_kept);
        assert_eq!(disk.contents(&aside.dir.join("1.wal")).unwrap(), b"new");
        assert_eq!(disk.contents(&aside.dir.join(REASON)).unwrap(), b"a bit flipped\n");
        let left = ["ostler.damaged-20261220T021000Z", "ostler.damaged-by-hand"];
        assert_eq!(names(&disk, data), left);
        assert_eq!(names(&disk, log).len(), 1);
        assert_eq!(SetAside::last(&disk, data).unwrap().as_ref(), Some(&aside.dir));
        assert_eq!(SetAside::stamp(&aside.dir), Some("20261220T021000Z"));

        // A crash came after this, and the next start has locked new directories.
        disk.create_dir_all(&data.join(SUBDIRECTORY)).unwrap();
        files::write(&disk, &data.join(SUBDIRECTORY).join("lock"), "pid 1\n").unwrap();
        assert_eq!(home.set_aside("again", "20261220T021001Z").unwrap(), []);
        assert_eq!(names(&disk, data), left, "the evidence is still there");
    }

    #[test]
    fn data_that_is_set_aside_does_not_come_back_after_a_power_cut() {
        for seed in 0..16 {
            let disk = SimDisk::new(1);
            let home = home(&disk, "/data");
            let ours = home.data_dir.join(SUBDIRECTORY);
            disk.create_dir_all(&ours).unwrap();
            files::write(&disk, &ours.join("1.wal"), "x").unwrap();
            home.set_aside("a bit flipped", "20261220T021000Z").unwrap();
            disk.power_cut(seed);
            assert_eq!(names(&disk, &home.data_dir), ["ostler.damaged-20261220T021000Z"], "seed {seed}");
        }
    }

    #[test]
    fn data_is_removed_where_there_is_no_room_for_more() {
        let disk = SimDisk::new(1);
        let home = home(&disk, "/data");
        let ours = home.data_dir.join(SUBDIRECTORY);
        disk.create_dir_all(&ours).unwrap();
        ["1.wal", "1.snap", "identity"].iter().for_each(|name| {
            files::write(&disk, &ours.join(name), "x").unwrap();
        });
        disk.set_capacity(Some(disk.used() + 1_000));
        let aside = home.set_aside("a bit flipped", "20261220T021000Z").unwrap().pop().unwrap();
        assert!(!aside.is_kept);
        assert_eq!(names(&disk, &aside.dir), ["identity", REASON]);
    }

    #[test]
    fn what_may_pass_or_needs_a_person_is_no_lost_data() {
        let disk = SimDisk::new(1);
        let (together, apart) = (home(&disk, "/data"), home(&disk, "/log"));
        let damaged = |error: OpenError| DataError::Damaged(error.into());
        let no_log = || damaged(OpenError::NoLog { dir: "/log".into() });
        assert!(together.fault(&no_log()).is_some());
        assert_eq!(apart.fault(&no_log()), None, "its disk may not be mounted");
        let newer = OpenError::Newer { file: "/f".into(), offset: 1, what: "x".to_owned() };
        assert_eq!(together.fault(&damaged(newer)), None);
        let gone = damaged(OpenError::MissingSegment { missing: "/log/2.wal".into() });
        let expected = "log segment /log/2.wal is missing, but later ones exist";
        assert_eq!(apart.fault(&gone).as_deref(), Some(expected));
        assert!(apart.fault(&DataError::OtherServer { owner: 2.into(), server: 3.into() }).is_some());
    }

    #[test]
    fn snapshots_are_lost_data_only_if_all_are_damaged_and_the_log_does_not_help() {
        let home = home(&SimDisk::new(1), "/data");
        let damage = || SnapshotError::Damage(Damage { file: "/f".into(), offset: 1, found: "x".to_owned() });
        let newer = || SnapshotError::Newer { file: "/f".into(), version: 9 };
        let is_lost =
            |log, unusable| home.fault(&RecoverError::NoUsableSnapshot { log, unusable }.into()).is_some();
        let gap = || OpenError::Gap { dir: "/data".into(), first: 9, needed: 1 };
        assert!(is_lost(gap(), vec![damage(), damage()]));
        assert!(!is_lost(gap(), vec![damage(), newer()]));
        let later = OpenError::Newer { file: "/f".into(), offset: 1, what: "x".to_owned() };
        assert!(!is_lost(later, vec![damage()]));
        assert!(home.fault(&damage().into()).is_some());
        assert_eq!(home.fault(&newer().into()), None);
    }

    #[test]
    fn data_is_kept_if_there_is_room_for_as_much_again_and_two_segments() {
        let disk = SimDisk::new(1);
        let home = home(&disk, "/data");
        disk.create_dir_all(&home.data_dir).unwrap();
        files::write(&disk, &home.data_dir.join("1.wal"), &"x".repeat(1_000)).unwrap();
        for (free, has_room) in [(1_000 + (128 << 10), false), (1_001 + (128 << 10), true)] {
            disk.set_capacity(Some(disk.used() + free));
            assert_eq!(home.has_room_beside(&home.data_dir).unwrap(), has_room, "{free}");
        }
    }

    #[test]
    fn only_a_whole_time_in_its_name_makes_a_directory_ours() {
        for other in ["20261220T0210Z", "2026T021000Z", "2026122xT021000Z", "20261220T021000"] {
            assert_eq!(SetAside::stamp(Path::new(&format!("/data/{ASIDE}{other}"))), None);
        }
    }

    #[test]
    fn a_mark_is_there_unless_the_disk_says_that_it_is_not() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/data"));
        disk.create_dir_all(dir).unwrap();
        disk.fail_read_at(0);
        assert!(LostData::is_marked(&disk, dir));
        LostData::mark(&disk, dir, (false, "a bit flipped"), &mut || 1).unwrap();
        assert!(LostData::is_marked(&disk, dir));
    }
}
