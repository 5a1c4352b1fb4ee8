//! Log rotation with a fixed limit on the total size.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ostler_config::AuditConfig;

/// Buffered lines are flushed at this size, in bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// Writable by the owner, and readable by the group for log collectors.
const MODE: u32 = 0o640;

/// The current file and its rotated predecessors, of which `NAME.1` is the newest.
///
/// If another program, such as logrotate, moves or removes the current file, a new one is created.
pub(super) struct RotatingFile {
    path: PathBuf,
    /// `None` after a failure.
    file: Option<File>,
    /// Set if the path cannot be rotated, such as `/dev/stdout`.
    is_stream: bool,
    /// Size limit of one file.
    max_bytes: u64,
    /// Number of files, including the current one.
    count: u32,
    buffer: Vec<u8>,
    /// Lines in the buffer.
    lines: u64,
    /// Bytes in the file, without those in the buffer.
    written: u64,
}

/// Lines that could not be written, and the error.
#[derive(Debug)]
pub(super) struct LostLines {
    pub(super) lines: u64,
    pub(super) error: io::Error,
}

impl RotatingFile {
    pub(super) fn open(config: &AuditConfig) -> io::Result<RotatingFile> {
        let mut files = RotatingFile {
            path: config.file.clone(),
            file: None,
            is_stream: false,
            max_bytes: config.file_bytes.get(),
            count: config.files.get(),
            buffer: Vec::new(),
            lines: 0,
            written: 0,
        };
        let file = files.reopen()?;
        // The name of a standard stream resolves to a file if the stream is redirected. That file must not be rotated.
        let is_link = files.path.starts_with("/dev") && files.path.is_symlink();
        files.is_stream = is_link || !file.metadata()?.is_file();
        files.file = Some(file);
        Ok(files)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Buffers a line. It is written by the next [`flush`](Self::flush) at the latest.
    pub(super) fn push(&mut self, line: &[u8]) -> Result<(), LostLines> {
        let after = self.written + (self.buffer.len() + line.len()) as u64;
        let is_full = after > self.max_bytes && !self.is_stream;
        let mut result = Ok(());
        if is_full || self.buffer.len() >= BUFFER_BYTES {
            result = self.flush();
        }
        // Another process may have truncated the file meanwhile.
        if is_full && result.is_ok() && self.written + line.len() as u64 > self.max_bytes {
            // If rotation fails, the line is dropped so that the file does not grow.
            self.rotate().map_err(|error| LostLines { lines: 1, error })?;
        }
        self.buffer.extend_from_slice(line);
        self.lines += 1;
        result
    }

    /// Writes all lines. Lines that cannot be written are dropped.
    pub(super) fn flush(&mut self) -> Result<(), LostLines> {
        let lines = std::mem::take(&mut self.lines);
        let result = if self.buffer.is_empty() { Ok(()) } else { self.write() };
        self.buffer.clear();
        self.buffer.shrink_to(2 * BUFFER_BYTES);
        result.map_err(|error| LostLines { lines, error })
    }

    fn write(&mut self) -> io::Result<()> {
        let mut file = self.reopen()?;
        if let Err(error) = file.write_all(&self.buffer) {
            if !self.is_stream {
                // Remove a partially written line.
                let _ = file.set_len(self.written);
            }
            return Err(error);
        }
        self.written += self.buffer.len() as u64;
        self.file = Some(file);
        Ok(())
    }

    /// Returns the file at the path, reopened if it was replaced, and records its size.
    fn reopen(&mut self) -> io::Result<File> {
        let identity = |of: &fs::Metadata| (of.dev(), of.ino());
        let current = self.file.take().filter(|file| {
            self.is_stream
                || matches!((file.metadata(), fs::metadata(&self.path)), (Ok(ours), Ok(there)) if identity(&ours) == identity(&there))
        });
        let file = match current {
            Some(file) => file,
            None => OpenOptions::new().append(true).create(true).mode(MODE).open(&self.path)?,
        };
        self.written = if self.is_stream { 0 } else { file.metadata()?.len() };
        Ok(file)
    }

    /// Rotates the files and removes those beyond the configured number.
    fn rotate(&mut self) -> io::Result<()> {
        self.file = None;
        let oldest = self.count - 1;
        let older = |number: u32| {
            let mut name = self.path.clone().into_os_string();
            name.push(format!(".{number}"));
            PathBuf::from(name)
        };
        for number in oldest.max(1).. {
            match fs::remove_file(older(number)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) => return Err(error),
            }
        }
        for number in (1..oldest).rev() {
            match fs::rename(older(number), older(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if oldest > 0 {
            fs::rename(&self.path, older(1))?
        } else {
            fs::remove_file(&self.path)?
        }
        self.file = Some(self.reopen()?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use ostler_config::AuditFormat;

    use super::*;

    fn open(dir: &Path, file_bytes: u64, files: u32) -> RotatingFile {
        let config = AuditConfig {
            file: dir.join("audit.log"),
            file_bytes: NonZeroU64::new(file_bytes).unwrap(),
            files: files.try_into().unwrap(),
            format: AuditFormat::Text,
        };
        RotatingFile::open(&config).unwrap()
    }

    /// Sizes by name.
    fn sizes(dir: &Path) -> Vec<(String, u64)> {
        let mut all: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .map(|file| file.unwrap())
            .map(|file| (file.file_name().into_string().unwrap(), file.metadata().unwrap().len()))
            .collect();
        all.sort();
        all
    }

    #[test]
    fn total_size_stays_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let sized = |names: &[(&str, u64)]| {
            names.iter().map(|&(name, bytes)| (name.to_owned(), bytes)).collect::<Vec<_>>()
        };
        for run in 0..3 {
            // Appends to the file of the previous run.
            let mut files = open(dir.path(), 100, 3);
            for number in 0..40 {
                files.push(format!("{run} {number:027}\n").as_bytes()).unwrap();
                if number % 7 == 0 {
                    files.flush().unwrap();
                }
            }
            files.flush().unwrap();
            let all = sizes(dir.path());
            assert!(all.len() == 3 && all.iter().all(|&(_, bytes)| bytes <= 100), "{all:?}");
        }
        let newest = fs::read_to_string(dir.path().join("audit.log")).unwrap();
        assert!(newest.ends_with("2 000000000000000000000000039\n"), "{newest}");
        // Fewer files from now on.
        let mut files = open(dir.path(), 100, 1);
        for _ in 0..4 {
            files.push(&[b'x'; 90]).unwrap();
        }
        files.flush().unwrap();
        assert_eq!(sizes(dir.path()), sized(&[("audit.log", 90)]));
    }

    #[test]
    fn a_file_that_cannot_be_rotated_does_not_grow() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = open(dir.path(), 100, 2);
        // A directory blocks the name of the rotated file.
        fs::create_dir(dir.path().join("audit.log.1")).unwrap();
        files.push(&[b'x'; 90]).unwrap();
        for _ in 0..3 {
            assert_eq!(files.push(&[b'y'; 90]).unwrap_err().lines, 1);
        }
        files.flush().unwrap();
        assert_eq!(fs::read(dir.path().join("audit.log")).unwrap(), [b'x'; 90]);
    }

    #[test]
    fn a_moved_file_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = open(dir.path(), 100, 3);
        let mut write = |line: &[u8]| files.push(line).and_then(|()| files.flush()).unwrap();
        write(b"1\n");
        fs::rename(dir.path().join("audit.log"), dir.path().join("moved")).unwrap();
        write(b"2\n");
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!((read("moved"), read("audit.log")), ("1\n".to_owned(), "2\n".to_owned()));
    }
}
