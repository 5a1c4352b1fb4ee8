//! Snapshot downloads by clients (protocol, "Snapshots"). The frontend checks permissions and keeps the reply in
//! request order; the server reads the files.

use std::fmt;

use ostler_types::LogIndex;

/// Identifies a snapshot file of a server. Two snapshots at the same index are different files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// Index of the last log entry in the snapshot.
    pub index: LogIndex,
    /// Start time of the snapshot, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}", self.index.0, self.created_ms)
    }
}

/// A super user's request for this server's snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotRead {
    /// Write a snapshot of the current state and describe it.
    New,
    /// Read a part of a file.
    Part {
        /// The file.
        name: SnapshotName,
        /// The part number, from 0.
        part: u64,
    },
}

impl SnapshotRead {
    /// Parses a name below `/zookeeper/ostler/snapshots`.
    pub(in crate::frontend) fn parse(name: &str) -> Option<SnapshotRead> {
        if name == "new" {
            return Some(SnapshotRead::New);
        }
        let (file, part) = name.split_once('/')?;
        let (index, created_ms) = file.split_once('-')?;
        let number = |digits: &str, radix| {
            // `from_str_radix` would accept a sign.
            let is_number = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            u64::from_str_radix(digits, radix).ok().filter(|_| is_number)
        };
        let name = SnapshotName { index: LogIndex(number(index, 16)?), created_ms: number(created_ms, 16)? };
        Some(SnapshotRead::Part { name, part: number(part, 10)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_understood_as_they_are_given() {
        let name = SnapshotName { index: LogIndex(0x1f), created_ms: u64::MAX };
        let read = SnapshotRead::Part { name, part: 10 };
        assert_eq!(SnapshotRead::parse(&format!("{name}/10")), Some(read));
        assert_eq!(SnapshotRead::parse("new"), Some(SnapshotRead::New));
        for wrong in ["", "new/1", "1-2", "1-2/", "1-2/a", "1-2/3/4", "1/2", "+1-2/3", "1-2/+3", "-/0"] {
            assert_eq!(SnapshotRead::parse(wrong), None, "{wrong}");
        }
    }
}
