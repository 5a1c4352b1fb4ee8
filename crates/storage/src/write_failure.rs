//! Classification of write failures.

use std::fmt;
use std::io::{self, ErrorKind};

/// The class of a write failure, with its remedy. Many failures prevent the log from growing, and a full disk is only
/// one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFailureKind {
    /// The file system has no space (`ENOSPC`).
    Full,
    /// The disk quota of this user or directory is exceeded (`EDQUOT`).
    Quota,
    /// This process has reached its limit of open files and connections (`EMFILE`).
    ProcessDescriptors,
    /// The system-wide limit of open files is reached (`ENFILE`).
    SystemDescriptors,
    /// The file system is mounted read-only (`EROFS`).
    ReadOnly,
    /// Permission denied (`EACCES`, `EPERM`).
    Forbidden,
    /// Any other error, usually a device failure (`EIO`).
    Failing,
}

/// Error numbers that have no `io::ErrorKind`. They are the same on every Unix.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

impl WriteFailureKind {
    /// Classifies an operating system error.
    pub fn of(error: &io::Error) -> WriteFailureKind {
        match (error.raw_os_error(), error.kind()) {
            (Some(EMFILE), _) => WriteFailureKind::ProcessDescriptors,
            (Some(ENFILE), _) => WriteFailureKind::SystemDescriptors,
            (_, ErrorKind::StorageFull) => WriteFailureKind::Full,
            (_, ErrorKind::QuotaExceeded) => WriteFailureKind::Quota,
            (_, ErrorKind::ReadOnlyFilesystem) => WriteFailureKind::ReadOnly,
            (_, ErrorKind::PermissionDenied) => WriteFailureKind::Forbidden,
            _ => WriteFailureKind::Failing,
        }
    }

    /// Whether removing files would help.
    pub fn is_space(self) -> bool {
        matches!(self, WriteFailureKind::Full | WriteFailureKind::Quota)
    }

    /// Returns the remedy for the operator.
    pub fn remedy(self) -> &'static str {
        match self {
            WriteFailureKind::Full => "free some space",
            WriteFailureKind::Quota => "raise the quota or remove files",
            WriteFailureKind::ProcessDescriptors => {
                "raise the limit on open files (ulimit -n, LimitNOFILE= of a systemd unit)"
            }
            WriteFailureKind::SystemDescriptors => {
                "raise fs.file-max, or stop the programs that hold many open files"
            }
            WriteFailureKind::ReadOnly => {
                "remount it read-write; if it became read-only by itself, check the kernel log for disk \
                 errors"
            }
            WriteFailureKind::Forbidden => "grant write permission to the user that runs ostler",
            WriteFailureKind::Failing => "check the kernel log for disk errors",
        }
    }

    /// Describes the failure as a sentence without a full stop. `directory` is the name of the directory's setting.
    pub fn at(self, directory: &'static str) -> impl fmt::Display {
        struct At(WriteFailureKind, &'static str);
        impl fmt::Display for At {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let At(obstacle, directory) = self;
                match obstacle {
                    WriteFailureKind::Full => write!(f, "the disk of {directory} is full"),
                    WriteFailureKind::Quota => write!(f, "the disk quota for {directory} is exceeded"),
                    WriteFailureKind::ProcessDescriptors => {
                        f.write_str("this process has too many open files")
                    }
                    WriteFailureKind::SystemDescriptors => {
                        f.write_str("this machine has too many open files")
                    }
                    WriteFailureKind::ReadOnly => write!(f, "the file system of {directory} is read-only"),
                    WriteFailureKind::Forbidden => write!(f, "permission denied for {directory}"),
                    WriteFailureKind::Failing => write!(f, "{directory} cannot be written"),
                }
            }
        }
        At(self, directory)
    }
}

/// The cause that prevents a log from growing or a snapshot from being written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteFailure {
    pub obstacle: WriteFailureKind,
    /// The failed operation, the file and the operating system's message.
    pub cause: String,
}

impl fmt::Display for WriteFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_disk_is_called_full() {
        let numbers = [
            (28, WriteFailureKind::Full),
            (24, WriteFailureKind::ProcessDescriptors),
            (23, WriteFailureKind::SystemDescriptors),
            (30, WriteFailureKind::ReadOnly),
            (13, WriteFailureKind::Forbidden),
            (5, WriteFailureKind::Failing),
        ];
        for (number, obstacle) in numbers {
            assert_eq!(WriteFailureKind::of(&io::Error::from_raw_os_error(number)), obstacle);
            let says_full = obstacle.at("dataDir").to_string().contains("full");
            assert_eq!((says_full, obstacle.is_space()), (number == 28, number == 28), "{obstacle:?}");
        }
        assert_eq!(WriteFailureKind::of(&ErrorKind::QuotaExceeded.into()), WriteFailureKind::Quota);
    }

    #[test]
    fn each_failure_kind_has_its_own_remedy() {
        for (obstacle, word) in [
            (WriteFailureKind::Full, "space"),
            (WriteFailureKind::Quota, "quota"),
            (WriteFailureKind::ProcessDescriptors, "ulimit -n"),
            (WriteFailureKind::SystemDescriptors, "fs.file-max"),
            (WriteFailureKind::ReadOnly, "mount"),
            (WriteFailureKind::Forbidden, "user"),
            (WriteFailureKind::Failing, "kernel log"),
        ] {
            assert!(obstacle.remedy().contains(word), "{obstacle:?}: {}", obstacle.remedy());
        }
    }
}
