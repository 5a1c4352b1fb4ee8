//! Random strings for generated passwords and unique names.

use std::fs::File;
use std::io::{self, Read as _};

/// 128 random bits from the operating system, in hexadecimal.
pub(crate) fn random_text() -> io::Result<String> {
    let mut secret = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut secret)?;
    Ok(format!("{:032x}", u128::from_be_bytes(secret)))
}
