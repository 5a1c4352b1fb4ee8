//! Reads text files as editors save them: strips a byte-order mark and decodes UTF-16 if the mark indicates it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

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
