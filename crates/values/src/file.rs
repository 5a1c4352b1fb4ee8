//! Reads a small file that a user has named, such as a configuration or a secret.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Maximum size of such a file in bytes. Typical ones have a few hundred.
pub const MAX_BYTES: u64 = 1 << 20;

/// Reads a whole file, pipe or device.
///
/// # Errors
/// It cannot be read, or has more than 1 MiB.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        let text = format!("larger than {MAX_BYTES} bytes; check that this is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// Like [`read`], for text as [`decode_strictly`](crate::text::decode_strictly) accepts it.
///
/// # Errors
/// As [`read`], or the file is not text.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    crate::text::decode_strictly(&read(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read_to_string(Path::new("/dev/null")).unwrap(), "");
    }
}
