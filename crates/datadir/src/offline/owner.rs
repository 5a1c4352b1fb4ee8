//! Gives the files that a command creates as root to the user that runs the server.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use ostler_storage::SUBDIRECTORY;
use rustix::fs::{CWD, Dir, FileType, Gid, Mode, OFlags, Uid, fchown, fstat, openat};

/// The user and group of a directory.
#[derive(Clone, Copy)]
pub(crate) struct Owner(Uid, Gid);

impl Owner {
    /// Returns the owner of `dir`, if this process runs as root and `dir` belongs to another user.
    pub(crate) fn of(dir: &Path) -> Option<Owner> {
        let found =
            dir.metadata().ok().filter(|found| found.uid() != 0 && rustix::process::geteuid().is_root())?;
        Some(Owner(Uid::from_raw(found.uid()), Gid::from_raw(found.gid())))
    }

    /// Transfers root's files in `dir/ostler`, or in `dir/WORK/ostler`, and that directory. Errors are ignored, because some file
    /// systems have fixed owners.
    ///
    /// The owner controls the contents of `dir`, so no link below it is followed.
    pub(crate) fn adopt(self, dir: &Path, work: Option<&str>) {
        let top = openat(CWD, dir, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok();
        let mut names = work.into_iter().chain([SUBDIRECTORY]);
        let Some(data) = top.and_then(|top| names.try_fold(top, open)) else { return };
        let entries = Dir::read_from(&data).into_iter().flatten().flatten();
        for file in entries.filter_map(|entry| open(&data, entry.file_name())) {
            self.take(file, FileType::RegularFile);
        }
        self.take(data, FileType::Directory);
    }

    fn take(self, file: OwnedFd, kind: FileType) {
        let Ok(stat) = fstat(&file) else { return };
        let has_one_name = kind == FileType::Directory || stat.st_nlink == 1;
        if stat.st_uid == 0 && FileType::from_raw_mode(stat.st_mode) == kind && has_one_name {
            let _ = fchown(file, Some(self.0), Some(self.1));
        }
    }
}

fn open(dir: impl AsFd, name: impl rustix::path::Arg) -> Option<OwnedFd> {
    openat(dir, name, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{chown, symlink};

    use super::*;
    use crate::offline::examine;
    use crate::offline::new_data::NewData;

    /// Creates a directory of another user, or of this one if it is not root. Returns it with its owner.
    fn service_dir() -> (tempfile::TempDir, u32) {
        let dir = tempfile::tempdir().unwrap();
        let _ = chown(&dir, Some(4321), Some(4321));
        let owner = dir.path().metadata().unwrap().uid();
        (dir, owner)
    }

    #[test]
    fn new_and_recovered_data_belongs_to_the_owner_of_the_directory() {
        let [(data, owner), (log, _)] = [(); 2].map(|()| service_dir());
        let assert_owned = || {
            for dir in [&data, &log].map(|dir| dir.path().join(SUBDIRECTORY)) {
                for path in fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path()).chain([dir]) {
                    assert_eq!(path.metadata().unwrap().uid(), owner, "{}", path.display());
                }
            }
        };
        let state = ostler_node::initial_state(Default::default(), 7, 1);
        NewData::begin(data.path(), log.path()).unwrap().fill(state).unwrap();
        assert_owned();
        fs::remove_file(data.path().join("ostler/lock")).unwrap();
        let survivor = examine(data.path(), log.path()).unwrap();
        assert_owned();
        survivor.found_new_cluster().unwrap();
        assert_owned();
    }

    #[test]
    fn links_are_not_followed() {
        let ((dir, _), outside) = (service_dir(), tempfile::tempdir().unwrap());
        let files = ["ostler/a", "b", "c"].map(|name| outside.path().join(name));
        for parent in [dir.path(), outside.path()] {
            fs::create_dir(parent.join(SUBDIRECTORY)).unwrap();
        }
        files.iter().for_each(|file| fs::write(file, "").unwrap());
        symlink(&outside, dir.path().join("work")).unwrap();
        symlink(&files[1], dir.path().join("ostler/symbolic")).unwrap();
        fs::hard_link(&files[2], dir.path().join("ostler/hard")).unwrap();
        let owner = Owner(Uid::from_raw(4321), Gid::from_raw(4321));
        [None, Some("work")].into_iter().for_each(|work| owner.adopt(dir.path(), work));
        assert_eq!(
            files.map(|file| file.metadata().unwrap().uid()),
            [rustix::process::geteuid().as_raw(); 3]
        );
    }
}
