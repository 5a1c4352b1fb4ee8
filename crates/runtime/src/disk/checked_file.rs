//! Files of diagnostic data that end with the little-endian CRC-32C of their contents.

use std::fs::{self, File};
use std::io::{ErrorKind, Result, Write};
use std::path::Path;

/// Returns the contents, or `None` if there is no such file. A file above `max_bytes` is refused unread.
pub fn read(path: &Path, max_bytes: u64) -> std::result::Result<Option<Vec<u8>>, String> {
    let length = fs::metadata(path).map(|file| file.len());
    if length.as_ref().is_ok_and(|&length| length > max_bytes) {
        return Err("the file is too large".to_owned());
    }
    let mut bytes = match length.and_then(|_| fs::read(path)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let (contents, checksum) = bytes.split_last_chunk::<4>().ok_or("the file is too short")?;
    if crc32c::crc32c(contents).to_le_bytes() != *checksum {
        return Err("checksum mismatch".to_owned());
    }
    bytes.truncate(contents.len());
    Ok(Some(bytes))
}

/// Replaces the file atomically. Unless `must_sync` is set, a power failure may leave it corrupt.
pub fn replace(path: &Path, contents: Vec<u8>, must_sync: bool) -> Result<()> {
    let new = path.with_extension("tmp");
    let written = File::create(&new).and_then(|mut file| {
        file.write_all(&checked(contents))?;
        if must_sync {
            file.sync_data()?;
        }
        fs::rename(&new, path)
    });
    if written.is_err() {
        // A partial file would only take space that the log needs. It may not exist.
        let _ = fs::remove_file(&new);
    }
    written
}

/// Overwrites the file with one write to the page cache, padding the contents with spaces to the file's length. Unlike a
/// rename, this starts no disk write that could delay the log, and works on a full disk.
pub fn overwrite(path: &Path, mut contents: Vec<u8>) -> Result<()> {
    const BLOCK: usize = 4_096;
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    let (old, needed) = (file.metadata()?.len(), (contents.len() + 4).next_multiple_of(BLOCK));
    let length = match usize::try_from(old) {
        Ok(old) if old <= 2 * needed => needed.max(old),
        _ => file.set_len(needed as u64).map(|()| needed)?,
    };
    contents.resize(length - 4, b' ');
    file.write_all(&checked(contents))
}

fn checked(mut contents: Vec<u8>) -> Vec<u8> {
    contents.extend(crc32c::crc32c(&contents).to_le_bytes());
    contents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overwritten_file_has_the_last_contents_and_does_not_stay_large() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for (bytes, length) in [(1, 4_096), (4_093, 8_192), (10, 8_192), (100_000, 102_400), (10, 4_096)] {
            overwrite(&path, vec![b'x'; bytes]).unwrap();
            let contents = read(&path, 1 << 20).unwrap().unwrap();
            assert_eq!((contents.trim_ascii_end(), contents.len() + 4), (&vec![b'x'; bytes][..], length));
        }
    }
}
