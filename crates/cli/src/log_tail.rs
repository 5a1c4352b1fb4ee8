//! Reads the end of a child process's log.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

/// Returns up to `max_lines` lines from the last `max_bytes` of a log, or none if it is unreadable.
pub fn tail(path: &Path, max_lines: usize, max_bytes: u64) -> Vec<String> {
    let read = || -> io::Result<Vec<u8>> {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(max_bytes)))?;
        file.take(max_bytes).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(max_lines)..].iter().map(|line| (*line).to_owned()).collect()
}
