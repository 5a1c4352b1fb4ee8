//! The listening Unix sockets of this network namespace, from Linux's `/proc/net`. Other systems appear to have none.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;

/// Returns the paths of the listening Unix sockets.
pub(super) fn unix() -> impl Iterator<Item = PathBuf> {
    let file = File::open("/proc/net/unix").map(BufReader::new);
    let lines = file.into_iter().flat_map(|file| file.split(b'\n').map_while(Result::ok));
    lines.filter_map(|line| {
        let line = String::from_utf8(line).ok()?;
        let (fields, path) = line.split_at(line.find(" /")?);
        (fields.split_whitespace().nth(3)? == "00010000").then(|| path[1..].into())
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn listening_sockets_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a b.sock");
        let _unix = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let _client = std::os::unix::net::UnixStream::connect(&path).unwrap();
        assert_eq!(unix().filter(|found| *found == path).count(), 1);
    }
}
