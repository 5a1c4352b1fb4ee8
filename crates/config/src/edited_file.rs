//! Replaces a file that operators and their tools edit at the same time, without a lock.
//!
//! An edit that began before the replacement goes to the old file, so that file stays open and is read again.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

/// The former file at a path.
#[derive(Debug)]
pub(crate) struct Replaced {
    path: PathBuf,
    file: File,
    /// Its text, as far as the new file accounts for it.
    merged: Vec<u8>,
    /// Set once an editor has begun to write it anew. What follows is then no addition.
    is_rewritten: bool,
}

/// Replaces the text `old` of a file with `new`. Returns `None` if it has another text by now. The caller syncs the directory.
pub(crate) fn replace(path: &Path, old: &[u8], new: &[u8]) -> io::Result<Option<Replaced>> {
    with_temporary(path, path, new, |temporary| {
        let mut file = File::open(path)?;
        if text_of(&mut file)? != old {
            return Ok(None);
        }
        // An exchange also catches a file that `sed -i` has just put there. Not all file systems support it.
        match renameat_with(CWD, temporary, CWD, path, RenameFlags::EXCHANGE) {
            Ok(()) => file = File::open(temporary)?,
            Err(_) => fs::rename(temporary, path)?,
        }
        Ok(Some(Replaced { path: path.to_owned(), file, merged: old.to_vec(), is_rewritten: false }))
    })
}

impl Replaced {
    /// Appends to the new file what was appended to the old one. Any other edit is [saved](save_edit).
    pub(crate) fn merge(&mut self) -> io::Result<()> {
        let text = text_of(&mut self.file)?;
        match text.strip_prefix(&self.merged[..]) {
            Some([]) => {}
            Some(added) if !self.is_rewritten && append(&self.path, added).is_ok() => {}
            _ => {
                self.is_rewritten = true;
                save_edit(&self.path, &text, "it was made at the same moment. Repeat it")?;
            }
        }
        self.merged = text;
        Ok(())
    }
}

/// Keeps an operator's version of `file`, and logs the `cause` for which it no longer applies.
pub(crate) fn save_edit(file: &Path, text: &[u8], cause: &str) -> io::Result<()> {
    let saved = write_beside(file, ".edited", text)?;
    tracing::warn!(saved = %saved.display(), "writing the membership has undone an edit of {}: {cause}", file.display());
    Ok(())
}

/// Writes `<file><suffix>` atomically and durably, and returns its path.
pub(crate) fn write_beside(file: &Path, suffix: &str, text: &[u8]) -> io::Result<PathBuf> {
    let path = with_suffix(file, suffix);
    with_temporary(file, &path, text, |temporary| fs::rename(temporary, &path))?;
    sync_parent(file)?;
    Ok(path)
}

/// Removes `<file><suffix>` if it exists.
pub(crate) fn remove_beside(file: &Path, suffix: &str) -> io::Result<()> {
    let path = with_suffix(file, suffix);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove", &path, error)),
        _ => Ok(()),
    }
}

pub(crate) fn sync_parent(file: &Path) -> io::Result<()> {
    let directory = file.parent().unwrap_or(Path::new("/"));
    ostler_storage::sync_directory(directory).map_err(|error| file_error("sync", directory, error))
}

pub(crate) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(crate) fn file_error(what: &str, path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {what} {}: {error}", path.display()))
}

/// Passes `install` a synced file with the new `text` of `path`. It has the permissions of `model`, which may contain secrets.
fn with_temporary<T>(
    model: &Path,
    path: &Path,
    text: &[u8],
    install: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let temporary = with_suffix(path, ".tmp");
    let write = || {
        // A crash after an exchange leaves the operator's file here, which may have another owner.
        remove_beside(path, ".tmp")?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.set_permissions(fs::metadata(model)?.permissions())?;
        file.write_all(text)?;
        file.sync_all()?;
        install(&temporary)
    };
    let result = write();
    // It no longer exists after a rename.
    let _ = fs::remove_file(&temporary);
    result.map_err(|error| file_error("write", path, error))
}

fn append(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).open(path)?;
    file.write_all(text)?;
    file.sync_all()
}

fn text_of(file: &mut File) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    file.rewind()?;
    file.take(ostler_values::file::MAX_BYTES).read_to_end(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_edit_is_lost_before_or_after_the_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let text = |suffix| fs::read_to_string(with_suffix(&path, suffix)).unwrap();
        let mut editor = OpenOptions::new().create(true).append(true).open(&path).unwrap();
        editor.write_all(b"old\nearly\n").unwrap();
        assert!(replace(&path, b"old\n", b"new\n").unwrap().is_none());
        let mut replaced = replace(&path, b"old\nearly\n", b"new\nearly\n").unwrap().unwrap();
        editor.write_all(b"late\n").unwrap();
        for _ in 0..2 {
            replaced.merge().unwrap();
            assert_eq!(text(""), "new\nearly\nlate\n");
        }
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);

        editor.set_len(0).unwrap();
        replaced.merge().unwrap();
        editor.write_all(b"other\n").unwrap();
        replaced.merge().unwrap();
        assert_eq!([text(""), text(".edited")], ["new\nearly\nlate\n", "other\n"]);
    }
}
