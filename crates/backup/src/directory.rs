//! The storage backend for a directory, which may be on a network file system.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ostler_platform::random::random_id;

use crate::PlaceError;
use crate::backend::{FileInfo, Result, StorageBackend};

/// Suffix of files being written. Their name is a random number.
const TEMP_SUFFIX: &str = ".tmp";
/// Time without modification after which a temporary file is considered abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// Size of the copy buffer.
const COPY_BYTES: usize = 1 << 20;
/// Only the owner may read backups, because they contain all data regardless of ACLs.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

pub struct Directory {
    root: PathBuf,
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory { root: root.to_owned() }
    }

    /// Copies to a temporary file, and calls `rename` once that is durable.
    fn copy(
        &self,
        name: &str,
        content: &mut dyn Read,
        rename: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let target = self.root.join(name);
        let folder = target.parent().expect("names have a folder");
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(folder)?;
        let unfinished = folder.join(format!("{:016x}{TEMP_SUFFIX}", random_id()));
        let written = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(&unfinished)
            .and_then(|mut file| {
                io::copy(&mut BufReader::with_capacity(COPY_BYTES, content), &mut file)?;
                file.sync_all()
            })
            .and_then(|()| rename(&unfinished, &target));
        if written.is_err() {
            // The disk may be full.
            let _ = fs::remove_file(&unfinished);
        }
        written?;
        // The parent directories may be new, so sync them too.
        folder.ancestors().take(3).try_for_each(ostler_storage::sync_directory)
    }

    fn entries(&self, folder: &str) -> Result<Vec<fs::DirEntry>> {
        let path = self.root.join(folder);
        match fs::read_dir(&path).and_then(|entries| entries.collect()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries.map_err(|error| PlaceError::failed(&path.display().to_string(), error)),
        }
    }

    fn explain(&self, name: &str, error: io::Error) -> PlaceError {
        let place = self.root.join(name).display().to_string();
        match error.kind() {
            ErrorKind::NotFound => PlaceError::Missing(place),
            _ => PlaceError::failed(&place, error),
        }
    }
}

impl StorageBackend for Directory {
    fn folders(&self) -> Result<Vec<String>> {
        let mut names: Vec<String> = self
            .entries("")?
            .into_iter()
            .filter(|entry| entry.path().is_dir())
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    fn list(&self, folder: &str, after: &str) -> Result<Vec<FileInfo>> {
        let mut files = Vec::new();
        for entry in self.entries(folder)? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if *name > *after && !name.ends_with(TEMP_SUFFIX) {
                // Skip files that were deleted during the listing.
                files.extend(entry.metadata().ok().map(|metadata| FileInfo { name, bytes: metadata.len() }));
            }
        }
        files.sort_unstable();
        Ok(files)
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let read = || {
            let file = File::open(self.root.join(name))?;
            let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
            let mut bytes = vec![0; length as usize];
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(Bytes::from(bytes))
        };
        read().map_err(|error| self.explain(name, error))
    }

    fn write(&self, name: &str, content: &mut dyn Read) -> Result<()> {
        self.copy(name, content, |from, to| fs::rename(from, to)).map_err(|error| self.explain(name, error))
    }

    fn create(&self, name: &str, mut content: &[u8]) -> Result<bool> {
        let mut is_created = true;
        let rename = |from: &Path, to: &Path| match fs::hard_link(from, to) {
            // Some network file systems have no hard links.
            Err(_) if !to.exists() => fs::rename(from, to),
            linked => {
                is_created = linked.is_ok();
                fs::remove_file(from)
            }
        };
        self.copy(name, &mut content, rename).map_err(|error| self.explain(name, error))?;
        Ok(is_created)
    }

    fn remove(&self, name: &str) -> Result<()> {
        match fs::remove_file(self.root.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.explain(name, error)),
            _ => Ok(()),
        }
    }

    fn remove_incomplete(&self, folder: &str) {
        for entry in self.entries(folder).into_iter().flatten() {
            let is_unfinished = entry.file_name().to_string_lossy().ends_with(TEMP_SUFFIX);
            let is_old = |at: SystemTime| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER);
            if is_unfinished && entry.metadata().and_then(|metadata| metadata.modified()).is_ok_and(is_old) {
                // The next cleanup retries.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken;

    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }

    #[test]
    fn files_appear_complete_or_not_at_all() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::new(&root.path().join("new"));
        assert_eq!((directory.folders().unwrap(), directory.list("a/b", "").unwrap()), (vec![], vec![]));
        for name in ["a/b/2", "a/b/1", "a/b/3"] {
            directory.write(name, &mut name.as_bytes()).unwrap();
        }
        directory.write("a/b/4", &mut b"begun".chain(Broken)).unwrap_err();
        let listed = |after| -> Vec<String> {
            directory.list("a/b", after).unwrap().into_iter().map(|file| file.name).collect()
        };
        assert_eq!(
            (listed(""), listed("1")),
            (vec!["1".into(), "2".into(), "3".into()], vec!["2".into(), "3".into()])
        );
        assert_eq!(fs::read_dir(root.path().join("new/a/b")).unwrap().count(), 3, "nothing is left behind");
        assert_eq!(directory.read("a/b/2", 2..100).unwrap(), "b/2");
        directory.remove("a/b/2").unwrap();
        directory.remove("a/b/2").unwrap();
        assert!(matches!(directory.read("a/b/2", 0..1), Err(PlaceError::Missing(_))));
        assert_eq!(directory.folders().unwrap(), ["a"]);
    }

    #[test]
    fn creating_a_file_never_replaces_one() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::new(root.path());
        assert_eq!(
            [b"one", b"two"].map(|content| directory.create("a/b/1", content).unwrap()),
            [true, false]
        );
        assert_eq!(directory.read("a/b/1", 0..3).unwrap(), "one");
        assert_eq!(fs::read_dir(root.path().join("a/b")).unwrap().count(), 1);
    }

    #[test]
    fn only_abandoned_temporary_files_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::new(root.path());
        let old = SystemTime::now() - 2 * ABANDONED_AFTER;
        for (name, is_old) in [("old.tmp", true), ("new.tmp", false), ("old.snap", true)] {
            let file = File::create(root.path().join(name)).unwrap();
            if is_old {
                file.set_modified(old).unwrap();
            }
        }
        directory.remove_incomplete("");
        let mut left: Vec<_> =
            fs::read_dir(root.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
        left.sort_unstable();
        assert_eq!(left, ["new.tmp", "old.snap"]);
    }
}
