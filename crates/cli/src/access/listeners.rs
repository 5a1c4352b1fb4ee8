//! The listening sockets of this network namespace on Linux. Other systems appear to have none.
//!
//! The kernel lists a table in parts and resumes by position, so it skips or repeats a socket if a neighbour is closed or
//! opened between two parts. Two listings of each table are therefore merged: both must skip a socket for it to be missed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

use ostler_platform::tcp_table::{self, TcpSocket, TcpState};

const LISTINGS: usize = 2;

/// Returns the listening TCP sockets, each possibly more than once.
pub(super) fn tcp() -> Vec<TcpSocket> {
    (0..LISTINGS).flat_map(|_| tcp_table::sockets(&[TcpState::Listen])).collect()
}

/// Returns the paths of the listening Unix sockets.
pub(super) fn unix() -> BTreeSet<PathBuf> {
    unix_in(|| File::open("/proc/net/unix").map(BufReader::new).ok())
}

fn unix_in<R: BufRead>(mut open: impl FnMut() -> Option<R>) -> BTreeSet<PathBuf> {
    let tables = (0..LISTINGS).filter_map(|_| open());
    let lines = tables.flat_map(|table| table.split(b'\n').map_while(Result::ok));
    let path = |line| {
        let line = String::from_utf8(line).ok()?;
        let (fields, path) = line.split_at(line.find(" /")?);
        (fields.split_whitespace().nth(3)? == "00010000").then(|| path[1..].into())
    };
    lines.filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn listening_sockets_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a b.sock");
        let _unix = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let _bound = std::os::unix::net::UnixDatagram::bind(dir.path().join("bound.sock")).unwrap();
        assert_eq!(Vec::from_iter(unix().into_iter().filter(|found| found.starts_with(&dir))), [path]);
    }

    #[test]
    fn a_socket_that_one_listing_skips_or_repeats_is_found_once() {
        let row = |path| format!("0000000000000000: 00000002 00000000 00010000 0001 01 4711 {path}\n");
        let mut tables = [["/a", "/a"], ["/b", "/a"]].map(|paths| paths.map(row).concat()).into_iter();
        assert_eq!(unix_in(|| tables.next().map(std::io::Cursor::new)), ["/a".into(), "/b".into()].into());
    }
}
