//! Reads text files as editors save them: strips a byte-order mark and decodes UTF-16 if the mark indicates it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// Limit of the bytes that [`tail`] reads.
const TAIL_BYTES: u64 = 4 << 10;

/// Wraps `file` in a reader that yields UTF-8. Invalid bytes pass through for the caller to reject.
pub(crate) fn decode<R: Read>(file: R) -> DecodeReaderBytes<R, Vec<u8>> {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file)
}

/// Reads a whole file as text.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    decode(File::open(path)?).read_to_string(&mut text)?;
    Ok(text)
}

/// Returns up to `count` lines from the end of a log, or none if it is unreadable.
pub fn tail(path: &Path, count: usize) -> Vec<String> {
    let read = || -> io::Result<Vec<u8>> {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].iter().map(|line| (*line).to_owned()).collect()
}
